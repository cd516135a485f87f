//! *Claims*: what a [prepared transaction](crate::txn::PreparedTxn) has read, written and locked in a range.
//!
//! Every replica stores them, so they outlast leaders and restarts. They refuse commits and lock requests. Readers do
//! not look at them.
//!
//! Invariant: from a read or a write of the transaction until the release of its claim, the key gets no version and no
//! intent, except by the commit whose primary key is that transaction's header.
//!
//! * `set`: the claims of one request. `stored`: their rows, and the index of a replica.
//! * `evaluate`: placing and releasing claims at the leader, and its checks of other requests.

mod evaluate;
mod set;
mod stored;

pub use evaluate::{ClaimRequest, ReleaseClaims};
pub(crate) use set::{ClaimSet, ClaimedKey};
pub use stored::ClaimRows;
pub(crate) use stored::{Claims, stage_split};
