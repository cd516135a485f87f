//! The requests that a range's leader serves.
//!
//! A request is a struct that implements [`Evaluate`], and a variant in `message.rs`. [`crate::routing`] sends
//! any of them and returns its typed reply.
//!
//! * `Leader`: the replica that evaluates a request, with its source of timestamps.
//! * `Validate`: checks that a read set is unchanged.
//! * `CheckCurrent`: does so without a timestamp. `CombinedRead`: a read with that check, or with the rows of its index entries.
//! * `CommitWithReads`, `JointPrewrite`: commits that validate reads in other ranges under their latches.
//! * `CloseLink`, `HasLink`: settle a link between two ranges.
//! * `Decide`: commits a multi-range transaction by writing its record. `CleanUp`: the steps after many such commits.
//! * `PushTxn`: queries a transaction's status, and may roll the transaction back.
//! * `ProbeKey`: finds an intent of an async commit (committed once all its intents are written), or prevents
//!   that intent from being written.
//! * `RaiseMinCommit`: raises a transaction's minimum commit timestamp, so that reads below skip its intents.
//! * `Freeze`: stops a range from serving before a merge.
//! * `DecideMerge`: returns the outcome of a merge, and aborts the merge if it is undecided.
//! * `FinishPrewrites`: records that a transaction too large for memory has written all its intents.
//! * `ListBlockers`: the transactions for which a lock request waits, for deadlock detection.
//! * `ListWriters`: the locks of open writers under a prefix, for exclusion constraints.
//! * `LastWritten`: the last commit timestamp of each key. `MeasureSpan`: estimates a span's storage size.

mod cleanup;
mod combined;
mod commit;
mod latched;
mod link;
mod lock;
mod message;
mod read;
mod split_merge;

pub use cleanup::CleanUp;
pub(crate) use cleanup::CleanupStep;
pub(crate) use combined::ReadExtras;
pub use combined::{CheckCurrent, CombinedRead, CombinedReply};
pub use commit::{
    CommitInRange, Decide, FinishPrewrites, HeartbeatTxn, ProbeKey, PushTxn, RaiseMinCommit,
    RemoveRecord, ResolveIntents, TimedPrewrite,
};
pub(crate) use latched::OtherRanges;
pub use latched::{CommitReceipt, CommitWithReads, JointPrewrite, LockedRanges};
pub use link::{CloseLink, HasLink};
pub use lock::{ListBlockers, ListWriters, ReleaseLocks};
pub(crate) use message::{Evaluate, Leader, RangeRequest};
pub use message::{Request, Response};
pub(crate) use read::FollowerRead;
pub use read::{
    CloseTimestamp, Get, GetMany, GetWriter, LastWritten, ListCommitted, ListWritten, MeasureSpan,
    ReadOrClose, RowPage, SampleSpan, ScanPage, ScanPages, Validate,
};
pub use split_merge::{DecideMerge, Freeze, SplitRange, Unfreeze};
