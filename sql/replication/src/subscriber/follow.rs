//! Follows the stream of a publisher. A local transaction takes as many of its transactions as have arrived.
//!
//! Invariant: the publisher is told a position only when all transactions before it are committed here.

use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes};
use futures::FutureExt;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::store::uncommitted::schema_conflict;
use pontoon_engine::context::now_micros;
use pontoon_engine::jobs::is_transient;
use pontoon_kv::EventKind;

use super::message::{Logical, Streamed, malformed};
use super::publisher::{self, failed, in_quotes, literal};
use super::worker::{Fault, Worker};
use super::writer::{Failure, Writer};
use crate::lsn::{Lsn, PROTOCOL_EPOCH_MICROS};
use crate::origins;
use crate::session::OriginLabel;
use crate::source::Source;
use crate::state::StateRow;

/// A local transaction takes no further one of the publisher after this many changes, or this time.
const BATCH_CHANGES: usize = 4_096;
const BATCH_TIME: Duration = Duration::from_millis(100);
/// The least time between two reports of progress to the publisher, and the most between any two.
const FEEDBACK_INTERVAL: Duration = Duration::from_millis(100);
const STATUS_INTERVAL: Duration = Duration::from_secs(5);
/// `wal_receiver_timeout`.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The open local transaction.
struct Batch {
    began: Instant,
    changes: usize,
    /// The commit of its first transaction.
    first: u64,
    /// The commit, the end and the time of its last whole one.
    last: Option<(u64, u64, i64)>,
}

struct Follower<'w, 'a> {
    worker: &'w mut Worker<'a>,
    source: Box<dyn Source>,
    writer: Writer,
    /// The stored progress of the origin.
    progress: u64,
    /// All transactions before this position are committed here.
    flushed: u64,
    /// All transactions before this position have arrived.
    passed: u64,
    /// The commit of the transaction that is arriving.
    arriving: Option<u64>,
    batch: Option<Batch>,
    /// The transactions up to this commit do not share a local one.
    careful_until: u64,
    /// The last position that the publisher was told, and when.
    told: (u64, Instant),
    last_message: Instant,
}

fn lost_stream(error: &SqlError) -> Fault {
    Fault::Publisher(failed("receive data from WAL stream", error))
}

impl Worker<'_> {
    /// Returns only after an error.
    pub(super) async fn follow(&mut self, careful_until: u64) -> Result<(), Fault> {
        let subscription = self.subscription;
        let progress = async {
            origins::progress(
                &self.job.engine.begin_reading().await?,
                &subscription.origin,
            )
            .await
        };
        let progress = progress.await.map_err(Fault::Apply)?;
        let mut source = publisher::connect(self.node, &self.desc.name, subscription)
            .await
            .map_err(Fault::Publisher)?;
        let publications =
            Vec::from_iter(subscription.publications.iter().map(|name| in_quotes(name))).join(",");
        let command = format!(
            "START_REPLICATION SLOT {} LOGICAL {} (proto_version '1', publication_names {}, binary '{}')",
            in_quotes(subscription.slot.as_deref().unwrap_or_default()),
            Lsn(progress),
            literal(&publications),
            subscription.is_binary,
        );
        let started = tokio::time::timeout(SILENCE_MAX, source.begin_copy(&command)).await;
        started
            .unwrap_or_else(|_| {
                Err(SqlError::new(
                    SqlState::CONNECTION_FAILURE,
                    "it does not answer",
                ))
            })
            .map_err(|error| Fault::Publisher(failed("start WAL streaming", &error)))?;
        self.report();
        let mut follower = Follower {
            worker: self,
            source,
            writer: Writer::default(),
            progress,
            flushed: progress,
            passed: progress,
            arriving: None,
            batch: None,
            careful_until,
            told: (0, Instant::now()),
            last_message: Instant::now(),
        };
        // Only the answer tells how far the publisher is.
        follower.send_feedback(true).await?;
        loop {
            follower.step().await?;
        }
    }
}

impl Follower<'_, '_> {
    /// The next message; `None` if there is none for a while. Before it waits, it commits what is whole.
    async fn receive(&mut self) -> Result<Option<Bytes>, Fault> {
        let received = match self.source.receive().now_or_never() {
            Some(received) => received,
            None => {
                if self.arriving.is_none() {
                    self.commit().await?;
                }
                let wait = if self.told.0 < self.flushed {
                    FEEDBACK_INTERVAL
                } else {
                    STATUS_INTERVAL
                };
                match tokio::time::timeout(wait, self.source.receive()).await {
                    Ok(received) => received,
                    Err(_) => return Ok(None),
                }
            }
        };
        let ended = || {
            SqlError::new(
                SqlState::CONNECTION_FAILURE,
                "the publisher has ended the stream",
            )
        };
        received
            .and_then(|message| message.ok_or_else(ended))
            .map(Some)
            .map_err(|error| lost_stream(&error))
    }

    async fn step(&mut self) -> Result<(), Fault> {
        let Some(message) = self.receive().await? else {
            if self.last_message.elapsed() > SILENCE_MAX {
                let message = "terminating logical replication worker due to timeout";
                return Err(Fault::Publisher(SqlError::new(
                    SqlState::CONNECTION_FAILURE,
                    message,
                )));
            }
            return self
                .send_feedback(self.last_message.elapsed() >= STATUS_INTERVAL)
                .await;
        };
        let Streamed {
            position,
            sent_at,
            data,
            asks_reply,
        } = Streamed::decode(message).map_err(Fault::Publisher)?;
        let status = &mut self.worker.status;
        status.received = status.received.max(Some(position));
        status.last_message = Some((sent_at, now_micros()));
        match data {
            Some(data) => self.apply(data).await?,
            None if self.arriving.is_some() => {}
            None => {
                self.worker.status.latest_end = Some((position, sent_at));
                self.passed = self.passed.max(position);
                // A publisher that has caught up sends one after each transaction, so it must not end a batch.
                if self.batch.is_none() {
                    self.flushed = self.flushed.max(position);
                    self.mark_ready().await?;
                }
            }
        }
        self.last_message = Instant::now();
        let interval = if self.told.0 < self.flushed {
            FEEDBACK_INTERVAL
        } else {
            STATUS_INTERVAL
        };
        match asks_reply || self.last_message - self.told.1 >= interval {
            true => self.send_feedback(false).await,
            false => Ok(()),
        }
    }

    async fn send_feedback(&mut self, asks_reply: bool) -> Result<(), Fault> {
        let mut message = vec![b'r'];
        message.put_u64(self.worker.status.received.unwrap_or(0).max(self.flushed));
        message.put_u64(self.flushed);
        message.put_u64(self.flushed);
        message.put_i64(now_micros() - PROTOCOL_EPOCH_MICROS);
        message.push(asks_reply.into());
        self.told = (self.flushed, Instant::now());
        self.worker.report();
        let status = format!("following; applied up to {}", Lsn(self.flushed));
        // A run that is about to meet its predecessor's conflict leaves that in the view.
        if self.flushed > self.careful_until {
            self.worker.job.report(|progress| progress.status = status);
        }
        self.source
            .send(message.into())
            .await
            .map_err(|error| lost_stream(&error))
    }

    /// The fault for a change that has failed.
    fn fault(&self, (error, commit): Failure) -> Fault {
        match &self.batch {
            _ if error.state == SqlState::PROTOCOL_VIOLATION => Fault::Publisher(error),
            Some(batch) if batch.first < commit && !is_transient(&error) => {
                Fault::SharedTransaction(commit)
            }
            _ => Fault::Apply(error),
        }
    }

    async fn begin(&mut self, commit: u64) -> Result<(), SqlError> {
        if self.batch.is_none() {
            self.worker.begin().await?;
            self.writer
                .use_catalog(self.worker.catalog().await?, self.worker);
            self.batch = Some(Batch {
                began: Instant::now(),
                changes: 0,
                first: commit,
                last: None,
            });
        }
        self.arriving = Some(commit);
        Ok(())
    }

    async fn apply(&mut self, message: Logical) -> Result<(), Fault> {
        // A publisher may repeat a transaction that is applied.
        let last = self.batch.as_ref().and_then(|batch| batch.last);
        let applied_end = last.map_or(0, |(_, end, _)| end).max(self.progress);
        let is_skipped = self.arriving.is_some_and(|commit| {
            commit < applied_end || commit == self.worker.subscription.skip_lsn
        });
        let applied = match (message, self.arriving) {
            (Logical::Other, _) => Ok(()),
            (Logical::Relation(relation), commit) => {
                Box::pin(
                    self.writer
                        .describe(relation, self.worker, commit.unwrap_or(0)),
                )
                .await
            }
            (Logical::Begin { commit }, None) => {
                return Box::pin(self.begin(commit)).await.map_err(Fault::Apply);
            }
            (Logical::Commit { end, time }, Some(commit)) => {
                return self.end_transaction((commit, end, time)).await;
            }
            (Logical::Begin { .. }, Some(_)) | (_, None) => {
                return Err(Fault::Publisher(malformed("it is out of order")));
            }
            _ if is_skipped => Ok(()),
            (
                Logical::Row {
                    kind,
                    relation,
                    old,
                    new,
                },
                Some(commit),
            ) => {
                self.batch.iter_mut().for_each(|batch| batch.changes += 1);
                self.writer
                    .change((kind, relation, commit), [old, new], self.worker)
                    .await
            }
            (
                Logical::Truncate {
                    relations,
                    restarts_identity,
                },
                Some(commit),
            ) => {
                // Its locks should not last for a whole batch.
                self.careful_until = self.careful_until.max(commit);
                Box::pin(
                    self.writer
                        .truncate((&relations, restarts_identity), commit, self.worker),
                )
                .await
            }
        };
        applied.map_err(|failure| self.fault(failure))
    }

    async fn end_transaction(&mut self, (commit, end, time): (u64, u64, i64)) -> Result<(), Fault> {
        self.arriving = None;
        let Some(batch) = self.batch.as_mut().filter(|_| end > commit) else {
            return Err(Fault::Publisher(malformed(
                "a transaction ends before its commit",
            )));
        };
        batch.last = batch.last.max(Some((commit, end, time)));
        let skip_lsn = self.worker.subscription.skip_lsn;
        let ends_skip = skip_lsn > 0 && commit >= skip_lsn;
        if batch.changes >= BATCH_CHANGES
            || batch.began.elapsed() >= BATCH_TIME
            || commit <= self.careful_until
            || ends_skip
        {
            self.commit().await?;
        }
        if ends_skip {
            let name = &self.worker.desc.name;
            let outcome = if commit == skip_lsn {
                "has skipped the"
            } else {
                "has found no"
            };
            let message = format!(
                "subscription \"{name}\" {outcome} transaction finished at {}",
                Lsn(skip_lsn)
            );
            self.worker
                .job
                .engine
                .db
                .record_event(EventKind::ReplicationFault, message);
            let sql = format!("ALTER SUBSCRIPTION {} SKIP (lsn = NONE)", in_quotes(name));
            Box::pin(self.worker.run(&sql))
                .await
                .map_err(Fault::Apply)?;
            // The next worker has the changed subscription.
            return Err(Fault::Apply(schema_conflict()));
        }
        Ok(())
    }

    /// Commits the open local transaction, if there is one, with the position of its last transaction.
    async fn commit(&mut self) -> Result<(), Fault> {
        let Some((commit, end, time)) = self.batch.as_ref().and_then(|batch| batch.last) else {
            return Ok(());
        };
        Box::pin(self.writer.flush(self.worker))
            .await
            .map_err(|failure| self.fault(failure))?;
        let (worker, progress) = (&mut *self.worker, self.progress);
        let committing = async {
            let txn = worker.guarded().await?;
            let origin = worker.origin(&txn).await?;
            if origins::progress(&txn, &origin.name).await? != progress {
                return Err(schema_conflict());
            }
            OriginLabel {
                remote_lsn: end,
                time: Some(time),
                ..origin
            }
            .write(&txn)
            .await?;
            worker.run("COMMIT").await
        };
        let context = |error: SqlError| {
            error.called_from(format!(
                "at the commit of the transaction finished at {}",
                Lsn(commit)
            ))
        };
        Box::pin(committing)
            .await
            .map_err(|error| self.fault((context(error), commit)))?;
        (self.batch, self.progress) = (None, progress.max(end));
        self.flushed = self.flushed.max(end).max(self.passed);
        self.mark_ready().await
    }

    /// Stores that the stream has passed the copies of tables.
    async fn mark_ready(&mut self) -> Result<(), Fault> {
        let (worker, flushed) = (&mut *self.worker, self.flushed);
        let passed = worker
            .tables
            .values_mut()
            .filter(|own| !own.is_ready && own.copied_at.is_some_and(|at| at <= flushed));
        let passed = Vec::from_iter(passed.map(|own| {
            own.is_ready = true;
            own.clone()
        }));
        if passed.is_empty() {
            return Ok(());
        }
        let storing = async {
            worker.begin().await?;
            let txn = worker.guarded().await?;
            passed.iter().try_for_each(|table| table.put(&txn))?;
            worker.run("COMMIT").await.map(drop)
        };
        Box::pin(storing).await.map_err(Fault::Apply)
    }
}
