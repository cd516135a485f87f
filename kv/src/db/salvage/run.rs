//! [`salvage`]: the steps of a salvage in order, and the [`SalvageReport`] of what may be lost.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pontoon_raft::NodeId;

use super::build::{bounds_in, build};
use super::choice::{Piece, choose};
use super::links::mark_dependent;
use super::replay::replay;
use super::survivor::{Survivor, engine_config, storage_error};
use crate::db::open::Identity;
use crate::error::Error;
use crate::keys::{self, Span};
use crate::shell::copy::copy_store;
use crate::shell::disk::DirectoryVolume;
use crate::shell::integrity::TableScope;
use crate::shell::{DataDirectory, Volume};
use crate::storage::{Engine, FjallEngine, Space};
use crate::timestamp::Timestamp;

/// Free space that the new store needs beyond its rows, for its journal and a compaction.
const SPARE_BYTES: u64 = 256 << 20;

/// What the new store holds, and what it may lack.
#[derive(Clone, Debug)]
pub struct SalvageReport {
    /// The survivors, in the order of their stores.
    pub survivors: Vec<SalvagedNode>,
    /// The other nodes on which the salvaged ranges had voters.
    pub absent: BTreeSet<NodeId>,
    /// All keys, in order.
    pub spans: Vec<SalvagedSpan>,
    /// The number of unresolved transactions that are committed in the new store.
    pub committed: usize,
    /// The number of those that are rolled back.
    pub rolled_back: usize,
}

/// A node whose store was read.
#[derive(Clone, Debug)]
pub struct SalvagedNode {
    /// Its id in the old cluster.
    pub node: NodeId,
    /// Why its Raft log could not be read. Its applied rows are used all the same.
    pub log_failure: Option<String>,
    /// What is wrong with the journal of its engine, which is used only up to there.
    pub journal_damage: Option<String>,
}

/// Keys that come from one replica, or from none.
#[derive(Clone, Debug)]
pub struct SalvagedSpan {
    /// The keys.
    pub span: Span,
    /// `None` if no survivor has them: they are empty in the new store.
    pub source: Option<SpanSource>,
}

/// The replica from which keys come.
#[derive(Clone, Copy, Debug)]
pub struct SpanSource {
    /// Its range in the old cluster.
    pub range: u64,
    /// Its node.
    pub node: NodeId,
    /// Every majority of the range includes a survivor, so no committed entry is missing.
    pub is_complete: bool,
    /// The newest commit among the keys; zero if there is none.
    pub last_commit: Timestamp,
}

impl SalvagedSpan {
    /// Whether the new store is sure to have all committed entries of these keys.
    pub fn is_complete(&self) -> bool {
        self.source.is_some_and(|source| source.is_complete)
    }
}

/// Builds in the new directory `into` the store of a cluster of one node, from the stopped `stores` of one cluster.
/// It only reads those, and leaves copies of them in `work`. Blocks on the disk.
///
/// # Errors
/// [`Error::Storage`] if a store is in use, unreadable or of another cluster, or if none has the catalog.
/// [`Error::DiskFull`].
pub fn salvage(stores: &[PathBuf], work: &Path, into: &Path) -> Result<SalvageReport, Error> {
    let survivors = open_copies(stores, work)?;
    let directory = Arc::new(DataDirectory::open(into)?);
    let free_bytes = DirectoryVolume::open(into).free_bytes();
    let engine = FjallEngine::open_within(directory, engine_config(), &TableScope::Skipped)?;
    let report = salvage_into(&survivors, &engine, free_bytes.unwrap_or(u64::MAX))?;
    Identity::bootstrap().persist(&engine, None)?;
    engine.flush()?;
    Ok(report)
}

fn open_copies(stores: &[PathBuf], work: &Path) -> Result<Vec<Survivor>, Error> {
    let (mut survivors, mut first) = (Vec::<Survivor>::new(), None);
    for (number, store) in stores.iter().enumerate() {
        let refusal = |why: String| storage_error(format!("cannot use {}: {why}", store.display()));
        let copy = work.join(number.to_string());
        let (survivor, cluster) =
            match copy_store(store, &copy).and_then(|()| Survivor::open(&copy)) {
                Err(Error::Storage { message }) => return Err(refusal(message)),
                opened => opened?,
            };
        let (first_cluster, first_store) = *first.get_or_insert((cluster, store));
        if cluster != first_cluster {
            let other = first_store.display();
            return Err(refusal(format!(
                "it belongs to another cluster than {other}"
            )));
        }
        let node = survivor.node_store.node;
        if survivors.iter().any(|other| other.node_store.node == node) {
            return Err(refusal(format!("{node} is given twice")));
        }
        survivors.push(survivor);
    }
    Ok(survivors)
}

/// Fills an empty engine, which has `free_bytes` of disk.
pub(super) fn salvage_into(
    survivors: &[Survivor],
    engine: &dyn Engine,
    free_bytes: u64,
) -> Result<SalvageReport, Error> {
    replay(survivors)?;
    let mut replicas = Vec::new();
    for survivor in survivors {
        replicas.extend(survivor.replicas()?);
    }
    let mut pieces = choose(&replicas);
    mark_dependent(&mut pieces)?;
    check_feasible(&pieces, free_bytes)?;
    let built = build(&pieces, engine)?;
    let mut absent = BTreeSet::new();
    for membership in pieces.iter().filter_map(|piece| piece.source?.membership()) {
        let voters = membership.voters().into_iter();
        let peers = voters.filter_map(|voter| membership.peer(voter));
        absent.extend(peers.map(|peer| peer.node_store.node));
    }
    absent.retain(|node| survivors.iter().all(|other| other.node_store.node != *node));
    let node = |survivor: &Survivor| SalvagedNode {
        node: survivor.node_store.node,
        log_failure: survivor.log.as_ref().err().cloned(),
        journal_damage: survivor.journal_damage.clone(),
    };
    let span = |(piece, last_commit): (&Piece<'_>, Timestamp)| SalvagedSpan {
        span: piece.span.clone(),
        source: piece.source.map(|source| SpanSource {
            range: source.descriptor.range,
            node: source.node_store.node,
            is_complete: piece.is_complete,
            last_commit,
        }),
    };
    let (committed, rolled_back) = built.unresolved.counts();
    Ok(SalvageReport {
        survivors: survivors.iter().map(node).collect(),
        absent,
        spans: pieces.iter().zip(built.last_commits).map(span).collect(),
        committed,
        rolled_back,
    })
}

/// Fails if the catalog is lost, or if the rows do not fit: the engine would wait for space.
fn check_feasible(pieces: &[Piece<'_>], free_bytes: u64) -> Result<(), Error> {
    let (catalog, mut bytes) = (Span::prefix(&keys::catalog_prefix()), SPARE_BYTES);
    for piece in pieces {
        match piece.source {
            Some(source) => {
                for space in [Space::Newest, Space::History] {
                    let [start, end] = bounds_in(space, &piece.span);
                    bytes += source.engine.span_bytes(space, &start, &end)?;
                }
            }
            None if piece.span.intersection(&catalog).is_some() => {
                return Err(storage_error(
                    "none of these nodes has the catalog, without which no row can be read: add the \
                     directory of another node, or restore a backup",
                ));
            }
            None => {}
        }
    }
    match bytes <= free_bytes {
        true => Ok(()),
        false => Err(Error::DiskFull),
    }
}
