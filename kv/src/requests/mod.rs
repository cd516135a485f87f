//! The requests that a range's leader serves.
//!
//! A request is a struct that implements [`Evaluate`], and a variant in `message.rs`. [`crate::routing`] sends
//! any of them and returns its typed reply.

mod commit;
mod lock;
mod message;
mod read;
mod split_merge;

pub use commit::{
    CommitInRange, Decide, FinishPrewrites, HeartbeatTxn, ProbeKey, PushTxn, RaiseMinCommit,
    RemoveRecord, ResolveIntents,
};
pub use lock::{ListBlockers, ReleaseLocks};
pub(crate) use message::{Evaluate, Leader, RangeRequest};
pub use message::{Request, Response};
pub use read::{
    CloseTimestamp, Get, GetMany, LastWritten, MeasureSpan, RowPage, ScanPage, Validate,
};
pub use split_merge::{DecideMerge, Freeze, SplitRange, Unfreeze};
