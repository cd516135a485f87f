//! Background jobs that return space to the file system: unused files when free space runs low, expired
//! MVCC versions when the disk is nearly full, and discarded spans, such as those of dropped tables. The
//! last two jobs write before they free anything, so they may need the space of the *ballast*, a
//! preallocated file that the disk monitor then deletes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::error::Error;
use crate::keys::Span;
use crate::range::erase;
use crate::store::Store;
use crate::timestamp::Timestamp;

/// The interval between garbage collections while space is short.
const COLLECT_EVERY: Duration = Duration::from_secs(10);
/// The minimum pause after a collection, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 3;
/// The time that the disk monitor needs to take a sample and, if necessary, release the ballast file.
const BALLAST_RELEASE_DELAY: Duration = Duration::from_millis(500);
/// How long a job waits for free space to stop falling.
const FILLING_WAIT_MAX: Duration = Duration::from_secs(15);
/// The polling interval of that wait.
const FILLING_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A span counts as being discarded for this long after the last request, which its caller repeats until all nodes
/// have erased it.
const DISCARDING_FOR: Duration = Duration::from_secs(3_600);

/// State shared by the jobs.
#[derive(Debug, Default)]
pub(crate) struct Reclaim {
    /// Spans to erase, each with a timestamp that a replica's GC safe point, the oldest readable timestamp, must
    /// have reached first.
    to_erase: Mutex<BTreeMap<Span, Timestamp>>,
    erase_requested: Notify,
    /// The spans that are being discarded, each with the time of its last request.
    discarding: Mutex<BTreeMap<Span, Duration>>,
    file_removal_requested: Notify,
    /// Number of jobs inside `Store::with_space`.
    running: AtomicUsize,
    /// Allows one compaction that frees space at a time, since each may use all free disk space for its output.
    shrinking: Mutex<()>,
}

impl Reclaim {
    /// Schedules the removal of a span's versions from the replicas whose safe point has reached `at` when
    /// the job runs.
    pub(super) fn request_erase(&self, span: Span, at: Timestamp) {
        self.to_erase.lock().insert(span, at);
        self.erase_requested.notify_one();
    }

    /// Notes a request to discard a span, which makes its replicas differ until all have erased it.
    pub(super) fn note_discarding(&self, span: Span, now: Duration) {
        let mut discarding = self.discarding.lock();
        discarding.retain(|_, at| now < *at + DISCARDING_FOR);
        discarding.insert(span, now);
    }

    /// Whether some keys of `span` are being discarded.
    pub(super) fn is_discarding(&self, span: &Span, now: Duration) -> bool {
        let discarding = self.discarding.lock();
        let mut recent = discarding
            .iter()
            .filter(|(_, at)| now < **at + DISCARDING_FOR);
        recent.any(|(discarded, _)| discarded.intersection(span).is_some())
    }

    /// Schedules the removal of unused Raft log and engine files.
    pub(super) fn request_file_removal(&self) {
        self.file_removal_requested.notify_one();
    }

    /// Whether a job runs, which may use the ballast.
    pub(super) fn is_running(&self) -> bool {
        self.running.load(Ordering::Acquire) > 0
    }
}

/// Removes unused files on request, until the node is dropped. The log and the engine otherwise
/// free them during later writes, which a full disk rejects.
pub(super) async fn remove_unused_files(store: Weak<Store>) {
    while let Some(reclaim) = store.upgrade().map(|store| Arc::clone(&store.reclaim)) {
        reclaim.file_removal_requested.notified().await;
        let Some(store) = store.upgrade() else { return };
        store.log.shrink();
        let engine = Arc::clone(&store.engine);
        if let Some(Err(error)) = store.runtime.blocking(move || engine.release_stale()).await {
            tracing::warn!("could not yet reclaim space of unused files: {error}");
        }
    }
}

/// Erases discarded spans on request, until the node is dropped.
pub(super) async fn erase_discarded(store: Weak<Store>) {
    while let Some(reclaim) = store.upgrade().map(|store| Arc::clone(&store.reclaim)) {
        reclaim.erase_requested.notified().await;
        let Some(store) = store.upgrade() else { return };
        let spans = std::mem::take(&mut *reclaim.to_erase.lock());
        match store.with_space(store.erase(spans)).await {
            Err(Error::DiskFull) => tracing::warn!(
                "cannot reclaim the space of dropped tables: that needs free space, and the disk \
                 reserve is exhausted. Remove other files, or enlarge the disk."
            ),
            Err(error) => tracing::warn!("could not yet reclaim dropped tables: {error}"),
            Ok(()) => {}
        }
    }
}

/// Frees expired history while space is short, until the node is dropped.
pub(super) async fn reclaim_on_low_space(store: Weak<Store>) {
    let mut pause = COLLECT_EVERY;
    while let Some(runtime) = store.upgrade().map(|store| store.runtime.clone()) {
        runtime.sleep(pause).await;
        let Some(store) = store.upgrade() else { return };
        let began = runtime.monotonic();
        // Nearly full: commits are rejected, or the last rejected one still lacks room. Exhausted: the reserve
        // that commits leave free is used up too, or another process has filled the disk. Collection is then
        // skipped if its own writes do not fit (`is_tight`): the job would release the ballast, and such a
        // process would take that space too.
        let disk_stats = store.disk_budget.stats();
        if disk_stats.is_nearly_full && !(disk_stats.is_exhausted && store.disk_budget.is_tight()) {
            match store.with_space(Box::pin(store.free_expired())).await {
                // The full disk is logged already.
                Ok(()) | Err(Error::DiskFull) => {}
                Err(error) => {
                    tracing::warn!("could not yet reclaim expired history: {error}")
                }
            }
        }
        pause = COLLECT_EVERY.max(runtime.monotonic().saturating_sub(began) * PAUSE_FACTOR);
    }
}

impl Store {
    /// Runs a job that writes before it frees space, releasing the ballast file if necessary.
    ///
    /// # Errors
    /// [`Error::DiskFull`] when even that is too little.
    async fn with_space(&self, job: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
        // A process that is filling the disk could take the last byte during the job's compaction.
        let deadline = self.runtime.monotonic() + FILLING_WAIT_MAX;
        while self.disk_budget.is_filling() && self.runtime.monotonic() < deadline {
            self.runtime.sleep(FILLING_POLL_INTERVAL).await;
        }
        if self.disk_budget.is_tight_after_ballast_release() {
            return Err(Error::DiskFull);
        }
        self.reclaim.running.fetch_add(1, Ordering::AcqRel);
        if self.disk_budget.stats().refuses {
            self.runtime.sleep(BALLAST_RELEASE_DELAY).await;
        }
        let done = match self.disk_budget.is_tight() {
            true => Err(Error::DiskFull),
            false => job.await,
        };
        self.reclaim.running.fetch_sub(1, Ordering::AcqRel);
        done
    }

    async fn erase(&self, spans: BTreeMap<Span, Timestamp>) -> Result<(), Error> {
        let replicas = self.router.replicas();
        let erase_all = move || {
            let mut has_erased = false;
            for (span, at) in &spans {
                let states = replicas.iter().map(|replica| replica.state());
                for state in states.filter(|state| span.covers(&state.descriptor().span)) {
                    has_erased |= erase(state, span, *at)?;
                }
            }
            Ok::<_, Error>(has_erased)
        };
        if self
            .runtime
            .blocking(erase_all)
            .await
            .unwrap_or(Ok(false))?
        {
            self.shrink().await?;
        }
        Ok(())
    }

    async fn free_expired(&self) -> Result<(), Error> {
        let elsewhere = self.oldest_read_elsewhere().await;
        for replica in self.router.replicas() {
            if let Err(error) = self.collect(&replica, elsewhere).await {
                tracing::debug!(%error, "garbage collection postponed");
            }
        }
        self.shrink().await
    }

    /// Compacts the engine, as far as the free space allows, so that removed versions leave its files.
    async fn shrink(&self) -> Result<(), Error> {
        let (engine, disk_budget) = (Arc::clone(&self.engine), Arc::clone(&self.disk_budget));
        let reclaim = Arc::clone(&self.reclaim);
        let shrink = move || {
            let _guard = reclaim.shrinking.lock();
            engine.shrink(disk_budget.spare_bytes())
        };
        self.runtime.blocking(shrink).await.unwrap_or(Ok(()))
    }
}
