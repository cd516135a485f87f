//! Resolves the names of columns.
//!
//! * `names`: name resolution. `table_oid`: the system column `tableoid`.
//! * `suggestion`: the hint for a misspelled column. `system_column`: `ctid`, `xmin` and `xmax`.

pub(crate) mod names;
mod suggestion;
pub(crate) mod system_column;
pub(crate) mod table_oid;
