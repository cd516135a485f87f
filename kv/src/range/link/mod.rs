//! *Links*: two ranges with one leader commit a transaction with one log entry. `docs/internals/links.md` has the argument.
//!
//! ```text
//!  source   commit: own versions + outbox record ------------------------------> forget the record
//!                                        \
//!  target   open the link ............... deliver the records of many commits ......... settle, close
//! ```
//!
//! The *source* is the range of the transaction's first key, and each other written range is a *target*. The target's
//! leader keeps its latches until it has applied the delivery.
//!
//! Invariant: a key has at most one undelivered write. While it has one, it is latched in the term of its link, and the
//! target serves nothing in a later term.
//! Invariant: a record is delivered exactly once: a delivery names the last record of the one before it.
//! Invariant: a source's first key is below its target's, so settlements wait for each other in no cycle.
//! Invariant: a range with links or records is not frozen. They are stored at its first key, which no split moves.
//!
//! * `stored`: the rows and the entries that change them. `active`: the state of a link on its leader.
//! * `leader`: what the leaders of source and target do for a link.
//! * `carrier`: the source that takes the commits of a busy node's other ranges.

mod active;
mod carrier;
mod leader;
mod stored;

pub(crate) use active::{ActiveLink, LinkTask, LinkWork, Links};
pub(crate) use carrier::{Carriage, CarrierChoice};
pub use leader::OutboxPage;
pub use stored::LinkChange;
pub(super) use stored::decode_commits;
pub(crate) use stored::{OutboxRecord, StoredLinks};
