//! The stream of changes: the [change records](crate::Txn::record_change) of committed transactions, in the order of
//! their commits. `docs/internals/changes.md` has the argument.
//!
//! A commit writes its record as a *pending* row. A *round* moves the pending rows of one timestamp to the *log*, in
//! which a *position* counts bytes. Any node runs a round when it needs the log to be current.
//!
//! * `log`: the stored forms, and the positions within a record.
//! * `sequence`: rounds. `read`: reads and trims the log.
//!
//! This module knows neither what a record holds nor who reads it.

mod log;
mod read;
mod sequence;

pub use log::{LoggedRecord, POSITION_GAP};
pub use read::{LogPage, RecordPiece, read_log, trim_log, trimmed_up_to};
pub use sequence::{StreamPoint, advance, close_stream, open_stream};
