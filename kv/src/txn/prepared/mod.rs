//! Prepared transactions: a transaction is validated and stored now, and any node commits or rolls it back later.
//!
//! ```text
//!  prepare   1 reserve   commit a header and the name
//!            2 claim     each range validates the reads and writes, and stores claims on them
//!            3 store     commit the writes as pieces, and mark the header as prepared
//!  finish    4 commit    one transaction deletes header, name and pieces, and to commit also writes the rows
//!            5 release   remove the claims
//! ```
//!
//! Steps 1, 3 and 4 are ordinary commits, and all write the header. So they decide the transaction's fate, and readers,
//! caches, backups and the stream see nothing but step 4.
//!
//! Invariant: the claims of a transaction are released only when its header is gone. Nothing that it has read or
//! written changes until then, so step 4 equals its own commit at that later timestamp, and cannot fail validation.
//!
//! * `prepare`: steps 1 to 3. `finish`: steps 4 and 5, and listing.
//! * `header`: the stored form, and the removal of a header whose gateway has gone. `claiming`: requests to the ranges.

mod claiming;
mod finish;
mod header;
mod prepare;

pub use finish::{PreparedEnd, PreparedTxns};
pub use header::PreparedTxn;
pub use prepare::{PrepareError, PrepareOptions};
