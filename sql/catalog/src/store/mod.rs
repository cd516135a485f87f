//! Stores descriptors as rows, and caches their snapshots.
//!
//! * `descriptor`: how each kind is stored, loaded and removed.
//! * `stored_only`: descriptor fields that are stored, but omitted from the plans sent to other nodes.
//! * `rows`: the keys and the encoding of the stored rows. `recent`: the row that lists the latest changes.
//! * `uncommitted`: the changes of an open transaction.
//! * `image`: the rows of the catalog outside the store, as a backup has them.
//! * `shared_map`: a map whose unchanged parts are shared between snapshots.

pub mod cache;
pub mod descriptor;
pub mod image;
pub mod recent;
pub mod rows;
pub mod shared_map;
pub(crate) mod stored_only;
pub mod uncommitted;
