//! Admission control by free disk space. Deletes and metadata writes may use the disk reserve, the space that
//! other writes must leave free. Other writes are also rejected while another voter's full disk blocks the
//! range.

use std::sync::atomic::Ordering;

use pontoon_raft::NodeId;

use crate::error::Error;
use crate::keys;
use crate::range::replica::Replica;
use crate::range::writes::Writes;
use crate::storage::{Lookup, ReserveUse, Space};

impl Replica {
    /// Admits writes that need `bytes` bytes of storage.
    ///
    /// # Errors
    /// [`Error::LowDiskSpace`], [`Error::ReplicaFull`].
    pub(super) fn admit(&self, writes: &Writes, bytes: u64) -> Result<(), Error> {
        // The default id means that no voter blocks writes.
        let node = NodeId(self.state().voter_with_full_disk.load(Ordering::Relaxed));
        if node != NodeId::default() && self.reserve_use(writes)?.is_none() {
            return Err(Error::ReplicaFull { node: node.0 });
        }
        let Err(refusal) = self.disk_budget.admit(bytes) else {
            return Ok(());
        };
        match self.reserve_use(writes)? {
            Some(kind) if self.disk_budget.admits_from_reserve(bytes, kind) => Ok(()),
            _ => Err(refusal),
        }
    }

    /// [`Self::admit`] for new rows of tables, which may not use the reserve.
    pub(super) fn admit_rows(&self, bytes: u64) -> Result<(), Error> {
        match self.state().voter_with_full_disk.load(Ordering::Relaxed) {
            0 => self.disk_budget.admit(bytes),
            node => Err(Error::ReplicaFull { node }),
        }
    }

    /// Why the writes may use the disk reserve; `None` if they put application data, and so may not.
    fn reserve_use(&self, writes: &Writes) -> Result<Option<ReserveUse>, Error> {
        let changes_catalog = writes.contains_key(keys::CATALOG_VERSION);
        // Applications that keep retrying inserts must not use up the reserve that a DROP needs.
        let is_application_key = |key: &[u8]| {
            matches!(
                key.first(),
                Some(&(keys::TABLE | keys::PROBE | keys::SESSION_LOCK))
            ) || (key.starts_with(keys::SEQUENCE_POSITION) && !changes_catalog)
                || key.starts_with(&keys::prepared::PIECE)
        };
        let mut puts = writes.iter().filter(|(_, write)| write.value.is_some());
        if puts.any(|(key, _)| is_application_key(key)) {
            return Ok(None);
        }
        let is_row = |key: &[u8]| key.first() == Some(&keys::TABLE);
        let Some(last) = writes.last_key().filter(|key| is_row(key)) else {
            return Ok(Some(ReserveUse::Metadata));
        };
        let mut rows = Lookup::new(&*self.state().engine, Space::Newest, writes.len(), last);
        let mut bytes = 0;
        for key in writes.keys() {
            bytes += key.len() + rows.get(key)?.map_or(0, |row| row.len());
        }
        Ok(Some(ReserveUse::Deletes(bytes as u64)))
    }
}
