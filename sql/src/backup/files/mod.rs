//! The files of backups. Nothing here reads or writes the store.
//!
//! * `location`: parses a URL. `target`: reads and writes the files there. `cipher`: encrypts them.
//! * `names`: the paths of full backups and segments. `inventory`: what a target holds, and can restore.
//! * `manifest`: lists the files of a full backup. `rows`, `versions`: the two forms of Parquet files.

mod cipher;
pub(super) mod inventory;
pub(super) mod location;
pub(super) mod manifest;
pub(super) mod names;
pub(super) mod rows;
pub(super) mod target;
pub(super) mod versions;
