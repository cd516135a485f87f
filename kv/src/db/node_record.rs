//! [`NodeRecord`]: what a node must know when its engine does not open: its identity, the addresses of the other
//! nodes, and whether its store is known to be damaged. It is a copy; an engine that opens overrules it.

use std::path::PathBuf;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::cluster::{decode_row, encode_row};
use crate::error::Error;
use crate::shell::store_files::StoreFiles;

/// What an earlier run has found out about the store.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) enum StoreCondition {
    /// Nothing.
    #[default]
    Sound,
    /// The table at this path within the engine's directory has failed its check. The next start checks it again,
    /// since the operator may have put an intact copy back.
    Suspect(PathBuf),
    /// The store must not be opened again, for this reason.
    Unusable(String),
}

/// The content of the record.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct RecordedNode {
    /// As the engine stores it.
    pub(super) identity: Bytes,
    /// As [`crate::cluster::ViewCache::encode`] writes it.
    pub(super) view: Bytes,
    pub(super) cluster_version: u32,
    pub(super) condition: StoreCondition,
}

/// The record of a store.
#[derive(Debug)]
pub(super) struct NodeRecord {
    pub(super) files: StoreFiles,
    stored: Mutex<Option<RecordedNode>>,
}

impl NodeRecord {
    /// Reads the record. Blocks on the disk.
    pub(super) fn open(files: StoreFiles) -> Self {
        let stored = files
            .read_node()
            .and_then(|stored| decode_row(&stored).ok());
        let stored = Mutex::new(stored);
        Self { files, stored }
    }

    /// `None` for a new store, one of an earlier release, and a damaged record.
    pub(super) fn read(&self) -> Option<RecordedNode> {
        self.stored.lock().clone()
    }

    /// Changes the record durably. Blocks on the disk.
    pub(super) fn change(&self, change: impl FnOnce(&mut RecordedNode)) -> Result<(), Error> {
        let mut stored = self.stored.lock();
        let mut changed = stored.clone().unwrap_or_default();
        change(&mut changed);
        if stored.as_ref() != Some(&changed) {
            self.files.write_node(&encode_row(&changed)?)?;
            *stored = Some(changed);
        }
        Ok(())
    }

    /// Changes only the condition. Blocks on the disk.
    pub(super) fn set_condition(&self, condition: StoreCondition) -> Result<(), Error> {
        self.change(|recorded| recorded.condition = condition)
    }
}
