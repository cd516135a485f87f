//! Rewrites that keep the result. `tests/golden` has a file of plans for each.
//!
//! | rule | does |
//! |---|---|
//! | `parameters` | drops the arms of an OR that parameters decide |
//! | `pushdown`, `leakproof` | moves conditions and orders below an operator or a barrier |
//! | `outer_joins` | makes a join inner if a condition rejects its padded rows |
//! | `semi` | turns EXISTS and IN into joins |
//! | `decorrelation` | lets a correlated filter switch to a hash table |
//! | `extremes` | reads `min` and `max` from the ends of an index |
//! | `postpone`, `late_projection` | runs the subqueries of a select list after joins, and after a limit |
//! | `claims` | marks the scans that find the candidates of SKIP LOCKED |
//! | `volatile_order` | sorts before a volatile filter |
//! | `call_order` | marks the operators that take one row at a time for the sake of their calls |
//! | `guards` | tests conditions before the keys and conditions that they protect |
//! | `early_end` | moves a recursive CTE into the EXISTS that reads it |
//! | `empty` | removes joins without rows |

pub(crate) mod call_order;
pub(crate) mod claims;
pub(crate) mod decorrelation;
pub(crate) mod early_end;
pub(crate) mod empty;
mod extremes;
pub(crate) mod guards;
pub(crate) mod late_projection;
mod leakproof;
pub(crate) mod outer_joins;
mod parameters;
pub(crate) mod postpone;
pub(crate) mod pushdown;
pub(crate) mod semi;
pub(crate) mod volatile_order;
