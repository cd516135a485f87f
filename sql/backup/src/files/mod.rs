//! The files of backups. Nothing here reads or writes the store.
//!
//! * `location`: parses a URL. `target`: reads and writes the files there. `cipher`: encrypts them.
//! * `folder`: writes files with their modes. `s3`: the time limits and roles of the S3 client.
//! * `names`: the paths of full backups and segments. `inventory`: what a target holds, and can restore.
//! * `manifest`: lists the files of a full backup. `rows`, `versions`: the two forms of Parquet files.
//! * `batch_size`: how many rows of a Parquet file are decoded at once.

pub(super) mod batch_size;
mod cipher;
mod folder;
pub(super) mod inventory;
pub(super) mod location;
pub(super) mod manifest;
pub(super) mod names;
pub(super) mod rows;
mod s3;
pub(super) mod target;
pub(super) mod versions;
