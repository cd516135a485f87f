//! The parts of queries that this node runs for others, and how long they live.
//!
//! Invariant: a part computes only while it is in the [`Registry`]. It is removed when its last page is
//! fetched, when it is closed, when a request for its next page is dropped (the connection of the caller
//! has ended), and when its lease expires.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{AbortHandle, abortable};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::error::SqlError;
use crate::exec::context::ExecContext;
use crate::interrupt::{Bounds, CancelHandle};
use crate::threads::LongThreads;

use super::part::Part;
use super::produce::{Piece, Progress, produce};
use super::sessions::{BackendsOf, LocalSessions, SessionsOf, StatisticsOf};
use super::wire::{Page, Reply, decode, encode};

/// Parts that a node runs for others at one time; more are refused, and run where they came from.
const CURSORS_MAX: usize = 1_024;
/// A part ends when no request has named it for so long.
const LEASE: Duration = Duration::from_secs(60);
/// How often the node of the statement renews the lease.
pub(super) const KEPT_EVERY: Duration = Duration::from_secs(15);

/// What another node asks.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Question {
    /// To run a part under this number, and for its first page; if its rows are shuffled,
    /// to be ready.
    Open(Number, Part),
    /// For the next page.
    Next(Number),
    /// To give it up.
    Close(Number),
    /// For the next page of a partition.
    Take(Number, u32),
    /// Whoever has this partition needs no more of it.
    Leave(Number, u32),
    /// To renew its lease.
    Keep(Number),
    /// What became of it, at the end; it is closed then.
    Finish(Number),
    /// Whether it has few groups; it begins now.
    Few(Number),
    /// For the sessions of a database.
    Sessions(SessionsOf),
    /// For what sessions do, or to signal one.
    Backends(BackendsOf),
    /// For the statistics of statements, or to discard them.
    Statistics(StatisticsOf),
}

/// Names a part that is run, among all nodes.
pub type Number = (u64, u64);

/// The parts that a node runs for others.
pub struct Cursors {
    registry: Arc<Mutex<Registry>>,
    threads: Arc<LongThreads>,
}

#[derive(Default)]
struct Registry {
    running: HashMap<Number, Running>,
    /// The last parts that were closed and not running. Requests are handled concurrently, so a `Close`
    /// can overtake its `Open`.
    closed_early: VecDeque<Number>,
}

/// Ends a part when dropped, although requests may still hold its cursor.
struct Running {
    cursor: Arc<Cursor>,
    /// Ends the task that makes the pages where it waits.
    producer: AbortHandle,
    /// A task of its own, since the producer may not yield.
    expiry: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.cursor.cancel.cancel();
        self.producer.abort();
        self.expiry.abort();
    }
}

/// What requests for a part share.
struct Cursor {
    /// One for each partition, or one.
    outlets: Vec<tokio::sync::Mutex<mpsc::Receiver<Piece>>>,
    /// Its rows are shuffled: it stays until it is closed.
    shuffles: bool,
    progress: Arc<Progress>,
    renewed: Mutex<Instant>,
    /// Ends the producer where it computes, and the requests that wait for it.
    cancel: CancelHandle,
}

/// Removes a part when dropped, unless it has more pages for a reader.
struct Removal<'a> {
    registry: &'a Mutex<Registry>,
    number: Option<Number>,
}

impl Drop for Removal<'_> {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.registry.lock().running.remove(&number);
        }
    }
}

impl Cursors {
    /// None yet; they will run on these threads.
    pub fn new(threads: Arc<LongThreads>) -> Self {
        Self {
            registry: Arc::default(),
            threads,
        }
    }

    /// Answers a question; `context` makes what a part is run with, and what ends it.
    pub(crate) async fn answer(
        &self,
        question: &[u8],
        context: impl FnOnce(&Part) -> Result<(ExecContext, Bounds), SqlError>,
        sessions: &impl LocalSessions,
    ) -> Result<Bytes, SqlError> {
        let reply = match decode(question)? {
            Question::Open(number, part) => match context(&part) {
                Ok((cx, bounds)) => match self.open(number, part, cx, bounds) {
                    Ok(cursor) if cursor.shuffles => Reply::Page(Page::default()),
                    Ok(_) => self.next(number, 0).await,
                    Err(refusal) => refusal,
                },
                Err(error) => Reply::Failed(error.into()),
            },
            Question::Sessions(asked) => Reply::Sessions(sessions.count(asked)),
            Question::Backends(asked) => Reply::Backends(sessions.backends(asked)),
            Question::Statistics(asked) => Reply::Statistics(sessions.statistics(asked)),
            Question::Next(number) => self.next(number, 0).await,
            Question::Take(number, partition) => self.next(number, partition).await,
            Question::Close(number) => {
                self.registry.lock().close(number);
                Reply::Page(Page::default())
            }
            Question::Leave(number, partition) => {
                let cursor = self.find(number);
                if let Some(outlet) = cursor.as_ref().and_then(|cursor| cursor.outlet(partition)) {
                    let mut outlet = outlet.lock().await;
                    outlet.close();
                    while outlet.try_recv().is_ok() {}
                }
                Reply::Page(Page::default())
            }
            Question::Keep(number) => {
                if let Some(cursor) = self.find(number) {
                    cursor.renew();
                }
                Reply::Page(Page::default())
            }
            Question::Few(number) => match self.find(number) {
                Some(cursor) => cursor.few().await.map_or_else(given_up, Reply::Few),
                None => given_up(),
            },
            Question::Finish(number) => match self.registry.lock().running.remove(&number) {
                Some(running) => Reply::Finished(*running.cursor.progress.finished.lock()),
                None => given_up(),
            },
        };
        encode(&reply)
    }

    fn find(&self, number: Number) -> Option<Arc<Cursor>> {
        let registry = self.registry.lock();
        Some(Arc::clone(&registry.running.get(&number)?.cursor))
    }

    fn open(
        &self,
        number: Number,
        part: Part,
        cx: ExecContext,
        bounds: Bounds,
    ) -> Result<Arc<Cursor>, Reply> {
        let mut registry = self.registry.lock();
        if registry.running.len() >= CURSORS_MAX {
            return Err(Reply::Refused("it runs too many parts of queries".into()));
        }
        if registry.closed_early.contains(&number) {
            return Err(given_up());
        }
        let partitions = part.work.shuffle().map(|shuffle| shuffle.partitions);
        let channels = (0..partitions.unwrap_or(1)).map(|_| mpsc::channel(1));
        let (senders, outlets): (Vec<_>, Vec<_>) = channels.unzip();
        let cursor = Arc::new(Cursor {
            outlets: outlets.into_iter().map(tokio::sync::Mutex::new).collect(),
            shuffles: partitions.is_some(),
            progress: Arc::default(),
            renewed: Mutex::new(Instant::now()),
            cancel: bounds.cancel.clone(),
        });
        let (work, producer) = abortable(produce(part, cx, senders, Arc::clone(&cursor.progress)));
        self.threads.spawn(async move {
            // An error says that the part was given up.
            let _ = bounds.watched(work).await;
        });
        let (all, leased) = (Arc::clone(&self.registry), Arc::clone(&cursor));
        let expiry = tokio::spawn(async move {
            leased.expired().await;
            all.lock().running.remove(&number);
        });
        let running = Running {
            cursor: Arc::clone(&cursor),
            producer,
            expiry,
        };
        registry.running.insert(number, running);
        Ok(cursor)
    }

    async fn next(&self, number: Number, partition: u32) -> Reply {
        let Some(cursor) = self.find(number) else {
            return given_up();
        };
        let mut removal = Removal {
            registry: &self.registry,
            number: (!cursor.shuffles).then_some(number),
        };
        match cursor.next(partition).await {
            Some(Ok(page)) => {
                removal.number.take_if(|_| page.read.is_none());
                Reply::Page(page)
            }
            Some(Err(failure)) => Reply::Failed(failure),
            None => given_up(),
        }
    }
}

fn given_up() -> Reply {
    Reply::Refused("the part of the query has been given up".into())
}

impl Registry {
    fn close(&mut self, number: Number) {
        if self.running.remove(&number).is_none() {
            self.closed_early.push_front(number);
            self.closed_early.truncate(CURSORS_MAX);
        }
    }
}

impl Cursor {
    fn outlet(&self, partition: u32) -> Option<&tokio::sync::Mutex<mpsc::Receiver<Piece>>> {
        self.outlets.get(usize::try_from(partition).ok()?)
    }

    fn renew(&self) {
        *self.renewed.lock() = Instant::now();
    }

    /// The next page of a partition.
    async fn next(&self, partition: u32) -> Option<Piece> {
        let mut outlet = self.outlet(partition)?.lock().await;
        self.produced(outlet.recv()).await?
    }

    /// Whether there are few groups.
    async fn few(&self) -> Option<bool> {
        let mut few = self.progress.few.subscribe();
        *self.produced(few.wait_for(Option::is_some)).await?.ok()?
    }

    /// Has the part begin and waits for a result of it; `None` when the part ends first.
    async fn produced<T>(&self, result: impl Future<Output = T>) -> Option<T> {
        self.renew();
        self.progress.begin.notify_one();
        let result = tokio::select! {
            result = result => Some(result),
            () = self.cancel.raised() => None,
        };
        self.renew();
        // The `57014` of a producer that was ended here is not the statement's error.
        result.filter(|_| !self.cancel.is_raised())
    }

    /// Waits until the lease has expired. A waiting request renews it, if it comes from the node of the
    /// statement: those for shuffled rows come from other parts, and can outlive that node.
    async fn expired(&self) {
        loop {
            if !self.shuffles && self.outlets.iter().any(|outlet| outlet.try_lock().is_err()) {
                self.renew();
            }
            let until = *self.renewed.lock() + LEASE;
            if until <= Instant::now() {
                return;
            }
            tokio::time::sleep_until(until).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    fn cursor(shuffles: bool) -> (mpsc::Sender<Piece>, Cursor) {
        let (producer, outlet) = mpsc::channel(1);
        let cursor = Cursor {
            outlets: vec![outlet.into()],
            shuffles,
            progress: Arc::default(),
            renewed: Mutex::new(Instant::now()),
            cancel: CancelHandle::default(),
        };
        (producer, cursor)
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_expires_unless_the_statement_waits_for_a_page() {
        for shuffles in [false, true] {
            let (_producer, cursor) = cursor(shuffles);
            let (_, expired) = tokio::join!(
                timeout(LEASE * 4, cursor.next(0)),
                timeout(LEASE * 3, cursor.expired())
            );
            assert_eq!(expired.is_ok(), shuffles);
            assert!(timeout(LEASE * 2, cursor.expired()).await.is_ok());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_requests_end_with_their_part() {
        let (producer, cursor) = cursor(true);
        let end = async {
            tokio::time::sleep(LEASE).await;
            cursor.cancel.cancel();
            let cancelled = Err(crate::interrupt::cancelled().into());
            producer.send(cancelled).await.unwrap();
        };
        let (page, few, ()) = tokio::join!(cursor.next(0), cursor.few(), end);
        assert!(page.is_none() && few.is_none());
    }
}
