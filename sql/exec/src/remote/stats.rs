//! [`FragmentStats`]: placement and execution statistics of a statement's plan fragments, for EXPLAIN (DIST).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pontoon_kv::NodeId;

/// Statistics of a statement's plan fragments.
#[derive(Debug, Default)]
pub struct FragmentStats {
    /// Fragments are only assigned to nodes, not run.
    pub is_dry_run: bool,
    distributions: Mutex<Vec<Arc<DistributionReport>>>,
}

/// Statistics of one distributed scan, join, aggregate or top-N.
#[derive(Debug)]
pub struct DistributionReport {
    /// "Scan of t", "Aggregate over t".
    pub title: String,
    /// This node.
    pub me: NodeId,
    /// Ids of the ranges that this node reads itself.
    pub local_ranges: Vec<u64>,
    /// Rows read by all fragments.
    read: Arc<AtomicUsize>,
    remote_fragments: Mutex<Vec<Arc<FragmentReport>>>,
}

/// Statistics of one remote fragment.
#[derive(Debug)]
pub struct FragmentReport {
    /// The node it is assigned to.
    pub node: NodeId,
    /// Ids of the ranges it reads.
    pub ranges: Vec<u64>,
    begun: Mutex<Option<Instant>>,
    measured: Mutex<Measured>,
}

/// Measurements of a fragment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Measured {
    /// Pages received.
    pub pages: u64,
    /// Rows received.
    pub rows: u64,
    /// Bytes received.
    pub bytes: u64,
    /// Time to the first page.
    pub first: Option<Duration>,
    /// Time to the last page; `None` if it was never requested.
    pub last: Option<Duration>,
    /// Table rows read by the remote node, reported at the end.
    pub read: Option<u64>,
    /// Rows and bytes that it sent to a shuffle, if any.
    pub shuffled: Option<(u64, u64)>,
    /// Why it fell back to local execution.
    pub fallback: Option<String>,
}

impl FragmentStats {
    /// Creates empty statistics. With `is_dry_run`, fragments are only assigned, not run.
    pub fn new(is_dry_run: bool) -> Arc<Self> {
        Arc::new(Self {
            is_dry_run,
            ..Self::default()
        })
    }

    /// Registers a distributed operator whose fragments count their rows in `read`.
    pub fn open(
        &self,
        title: String,
        me: NodeId,
        local_ranges: Vec<u64>,
        read: &Arc<AtomicUsize>,
    ) -> Arc<DistributionReport> {
        let distributed = Arc::new(DistributionReport {
            title,
            me,
            local_ranges,
            read: Arc::clone(read),
            remote_fragments: Mutex::default(),
        });
        self.distributions.lock().push(Arc::clone(&distributed));
        distributed
    }

    /// All registered operations, in registration order.
    pub fn distributions(&self) -> Vec<Arc<DistributionReport>> {
        self.distributions.lock().clone()
    }
}

impl DistributionReport {
    /// Registers a remote fragment.
    pub fn add_fragment(&self, node: NodeId, ranges: Vec<u64>) -> Arc<FragmentReport> {
        let fragment = Arc::new(FragmentReport {
            node,
            ranges,
            begun: Mutex::default(),
            measured: Mutex::default(),
        });
        self.remote_fragments.lock().push(Arc::clone(&fragment));
        fragment
    }

    /// The remote fragments.
    pub fn fragments(&self) -> Vec<Arc<FragmentReport>> {
        self.remote_fragments.lock().clone()
    }

    /// Rows read on this node, including by fragments that fell back to it.
    pub fn read_here(&self) -> u64 {
        let fragments = self.remote_fragments.lock();
        let read_remotely: u64 = fragments
            .iter()
            .filter_map(|fragment| fragment.measured().read)
            .sum();
        let all = self.read.load(Ordering::Relaxed) as u64;
        all.saturating_sub(read_remotely)
    }
}

impl FragmentReport {
    /// Records the time of the first request.
    pub fn begin(&self) {
        *self.begun.lock() = Some(Instant::now());
    }

    /// Records a received page. The last one carries `read`, the number of table rows read.
    pub fn page(&self, rows: u64, bytes: u64, read: Option<u64>) {
        let took = self.begun.lock().map(|begun| begun.elapsed());
        let mut measured = self.measured.lock();
        measured.pages += 1;
        measured.rows += rows;
        measured.bytes += bytes;
        measured.first = measured.first.or(took);
        if read.is_some() {
            measured.read = read;
            measured.last = took;
        }
    }

    /// Records a shuffle producer's totals: rows and bytes sent, and table rows read.
    pub fn shuffled(&self, rows: u64, bytes: u64, read: u64) {
        let took = self.begun.lock().map(|begun| begun.elapsed());
        let mut measured = self.measured.lock();
        measured.shuffled = Some((rows, bytes));
        measured.read = Some(read);
        measured.last = took;
    }

    /// Records a fallback to local execution.
    pub fn fallback(&self, reason: &str) {
        self.measured.lock().fallback = Some(reason.to_owned());
    }

    /// The measurements so far.
    pub fn measured(&self) -> Measured {
        self.measured.lock().clone()
    }
}
