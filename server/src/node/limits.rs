//! The file descriptor budget: raises the process's limit and divides it among the store, the sessions and
//! everything else, so that none starves another.
//!
//! Running out of descriptors is fatal to the store, since it cannot recover a failed write. So its share is
//! fixed at startup, and connections beyond their share are refused.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// SSTable files that a store keeps open at most.
const STORE_FILES_MAX: usize = 900;
/// The store's smallest share: with fewer open SSTables, nearly every read would have to open a file.
const STORE_FILES_MIN: usize = 64;
/// Raft log segments, the storage engine's write-ahead logs, spilled rows, connections to other nodes,
/// listeners, connections to the admin port, certificates.
const OTHER_FILES: usize = 128;
/// For the session thread of each processor: its I/O reactor, and the files that it opens briefly.
const FILES_PER_PROCESSOR: usize = 4;
/// Connections that have not started a session yet.
const CONNECTING_MAX: usize = 1_000;
/// Under a low limit, the store gets the limit divided by this.
const STORE_DIVISOR: usize = 4;
/// Under a low limit, connections that have not started a session get the limit divided by this.
const CONNECTING_DIVISOR: usize = 16;

/// The file descriptor budget of one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FileShares {
    /// SSTable files of the store.
    pub(crate) store: usize,
    /// Sessions of clients.
    pub(crate) sessions: usize,
    /// Connections that have not started a session yet.
    pub(crate) connecting: usize,
}

impl FileShares {
    /// Divides `limit` descriptors on a machine with `processors` processors.
    ///
    /// `Invariant:` the shares plus the fixed overhead fit within the limit, unless it is too small to run a
    /// node at all.
    fn of(limit: usize, processors: usize) -> Self {
        let others = OTHER_FILES.saturating_add(processors.saturating_mul(FILES_PER_PROCESSOR));
        let store = (limit / STORE_DIVISOR).clamp(STORE_FILES_MIN, STORE_FILES_MAX);
        let connecting = (limit / CONNECTING_DIVISOR).clamp(1, CONNECTING_MAX);
        let taken = others.saturating_add(store).saturating_add(connecting);
        Self {
            store,
            sessions: limit.saturating_sub(taken),
            connecting,
        }
    }
}

/// Raises the process's limit of open files as far as the system allows, and divides it.
pub(crate) fn share_open_files() -> FileShares {
    let limit = raise_open_files();
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    FileShares::of(limit, processors)
}

/// Raises the soft limit to the hard one; returns the effective limit.
fn raise_open_files() -> usize {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    let in_force = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(error) => {
            tracing::warn!("could not raise the limit of open files: {error}");
            limit.current
        }
    };
    in_force.map_or(usize::MAX, |files| {
        usize::try_from(files).unwrap_or(usize::MAX)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_descriptor_shares_fit_the_open_file_limit() {
        for limit in [256, 512, 1_024, 4_096, 65_536, 524_288, 1 << 30] {
            for processors in [1, 2, 16] {
                let shares = FileShares::of(limit, processors);
                let others = OTHER_FILES + processors * FILES_PER_PROCESSOR;
                let all = shares.store + shares.sessions + shares.connecting + others;
                assert!(
                    all <= limit || shares.sessions == 0,
                    "{limit}: {shares:?} and {others}"
                );
            }
        }
    }

    #[test]
    fn a_low_open_file_limit_leaves_the_largest_share_to_sessions() {
        let shares = FileShares::of(1_024, 2);
        assert!(shares.sessions > 500, "{shares:?}");
        assert_eq!(FileShares::of(1 << 20, 2).store, STORE_FILES_MAX);
    }

    #[test]
    fn the_soft_open_file_limit_is_raised_to_the_hard_limit() {
        let hard = getrlimit(Resource::Nofile).maximum;
        let lower = Rlimit {
            current: Some(hard.map_or(1 << 20, |files| files - 1)),
            maximum: hard,
        };
        setrlimit(Resource::Nofile, lower).unwrap();
        raise_open_files();
        assert_eq!(getrlimit(Resource::Nofile).current, hard);
    }
}
