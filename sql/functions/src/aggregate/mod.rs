//! Aggregate functions. A state accumulates the rows of one group. It can export itself as a list of datums,
//! the *partial state*, which another state merges, so that plan fragments can aggregate separately.
//!
//! `collect` has string_agg, array_agg and the JSON aggregates; `extreme` has min and max; `ordered` has the
//! ordered-set aggregates (WITHIN GROUP); `count` also has the boolean and bitwise aggregates and the sum of
//! `money`.

mod collect;
mod count;
mod extreme;
pub(crate) mod hypothetical;
mod ordered;
mod statistics;
mod sums;
pub(crate) mod transition;

use pontoon_types::oid::Oid;
use pontoon_types::registry::{AggregateImpl, AggregateState};

/// A boxed state.
pub(crate) type State = Box<dyn AggregateState>;

/// The implementation of an aggregate of that name on these argument types.
pub(crate) fn body(name: &str, args: &[Oid]) -> Option<AggregateImpl> {
    count::body(name, args)
        .or_else(|| sums::body(name, args))
        .or_else(|| extreme::body(name, args))
        .or_else(|| collect::body(name, args))
        .or_else(|| statistics::body(name, args))
        .or_else(|| ordered::body(name, args))
}
