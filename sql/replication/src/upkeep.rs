//! [`Upkeep`]: the job that trims the log, ends the consumers that are gone or too far behind, and stops the recording
//! that none needs. It ends with the last consumer.
//!
//! Invariant: it takes nothing from a consumer that its transaction has not seen, since it reads [`Arrival`].

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_catalog::replication::desc::Recording;
use pontoon_catalog::settings::values::Settings;
use pontoon_catalog::settings::variables::SLOT_LAG_MAX;
use pontoon_catalog::store::rows;
use pontoon_engine::Engine;
use pontoon_engine::jobs::{Job, JobKind};
use pontoon_kv::stream::{self, StreamPoint};
use pontoon_kv::{EventKind, Txn};
use pontoon_types::Oid;

use crate::coverage::change_recording;
use crate::node::{Replication, STREAM_JOB};
use crate::plugins::PluginName;
use crate::state::{self, Arrival, Slot, StateRow, WatchedTable};

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a watch can be resumed.
pub(crate) const WATCH_RETENTION: Duration = Duration::from_secs(3_600);
/// A slot may always lag this far, unless `max_slot_wal_keep_size` says otherwise.
const LAG_MAX_LEAST: u64 = 64 << 20;

/// How many bytes of the log one consumer may hold: by default, half of what the disk still has.
pub(crate) async fn lag_max(engine: &Engine, txn: &Txn) -> Result<u64, SqlError> {
    let roles = engine.catalogs.shared(txn).await?.roles;
    let stored = roles
        .login
        .settings
        .iter()
        .filter(|(name, _)| name == SLOT_LAG_MAX);
    let settings = Settings::new(&Vec::from_iter(stored.cloned()))?;
    let megabytes = settings
        .current()
        .value(SLOT_LAG_MAX)
        .and_then(|own| own.parse::<u64>().ok());
    let free_bytes = engine.db.disk_stats().free_bytes.unwrap_or(u64::MAX);
    Ok(
        megabytes.map_or(LAG_MAX_LEAST.max(free_bytes / 2), |megabytes| {
            megabytes << 20
        }),
    )
}

/// Has `txn` mark a slot as lost, and record that as an event.
pub(crate) async fn lose(txn: &Txn, mut slot: Slot, reason: &str) -> Result<(), SqlError> {
    let message = format!(
        "replication slot \"{}\" is lost, because {reason}",
        slot.name
    );
    txn.record_event(EventKind::ReplicationFault, None, &message)
        .await?;
    slot.loss = Some(reason.to_owned());
    slot.put(txn)
}

/// The consumers that need changes.
struct Consumers {
    slots: Vec<Slot>,
    watches: Vec<WatchedTable>,
}

impl Consumers {
    /// As `txn` sees them. It then commits only if none has arrived since.
    async fn read(txn: &Txn) -> Result<Self, SqlError> {
        state::get::<Arrival>(txn, []).await?;
        let reader = txn.unvalidated();
        let mut slots: Vec<Slot> = state::all(&reader, &[]).await?;
        slots.retain(|slot| slot.loss.is_none());
        let watches = state::all(&reader, &[]).await?;
        Ok(Self { slots, watches })
    }

    /// Removes from the recording of a database what they do not read.
    fn narrow(&self, database: Oid, recording: &mut Recording) {
        let slots = self.slots.iter().filter(|slot| slot.database == database);
        let kinds = BTreeSet::from_iter(
            slots.map(|slot| PluginName::of(&slot.plugin).ok() == Some(PluginName::Pgoutput)),
        );
        recording.has_published &= kinds.contains(&true);
        recording.has_all &= kinds.contains(&false);
        let is_watched = |table: &Oid| {
            self.watches
                .iter()
                .any(|own| (own.database, own.table) == (database, *table))
        };
        recording.watched.retain(is_watched);
    }
}

/// The kind of the job.
pub(crate) struct Upkeep(pub(crate) Arc<Replication>);

impl JobKind for Upkeep {
    fn name(&self) -> &'static str {
        STREAM_JOB
    }

    fn run<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let mut earlier = VecDeque::new();
            loop {
                match Box::pin(self.pass(job, &mut earlier)).await {
                    Ok(true) => return Ok(()),
                    Ok(false) => {}
                    // A job that has failed would leave the log to grow.
                    Err(error) => {
                        job.interrupts.check()?;
                        job.report(|progress| {
                            progress.status = format!("trying again after: {error}")
                        });
                    }
                }
                tokio::time::sleep(INTERVAL).await;
            }
        })
    }

    fn is_cancellable(&self) -> bool {
        false
    }

    fn answer(
        &self,
        _: Arc<Engine>,
        task: Vec<u8>,
    ) -> BoxFuture<'static, Result<Vec<u8>, SqlError>> {
        let question =
            serde_json::from_slice(&task).map_err(|_| rows::damaged("the question of a node"));
        Box::pin(std::future::ready(
            question.and_then(|question| self.0.answer(&question)),
        ))
    }
}

impl Upkeep {
    /// Returns whether the job has ended. `earlier` has the ends of the log in the earlier passes.
    async fn pass(
        &self,
        job: &Job,
        earlier: &mut VecDeque<(Instant, u64)>,
    ) -> Result<bool, SqlError> {
        let (engine, point) = (&job.engine, self.0.point(INTERVAL / 10).await?);
        let lag_max = lag_max(engine, &engine.begin_reading().await?).await?;
        self.end_consumers(job, point, lag_max).await?;
        let is_recording = self.narrow_recordings(job).await?;
        let previous = earlier.back().map_or(0, |(_, end)| *end);
        earlier.push_back((Instant::now(), point.position));
        let is_expired = |own: Option<&(Instant, u64)>| {
            own.is_some_and(|(at, _)| at.elapsed() > WATCH_RETENTION)
        };
        while is_expired(earlier.get(1)) {
            earlier.pop_front();
        }
        let expired = earlier
            .front()
            .filter(|own| is_expired(Some(own)))
            .map_or(0, |(_, end)| *end);
        let for_watches = expired.max(point.position.saturating_sub(lag_max));
        loop {
            let txn = job.begin().await?;
            let Consumers { slots, watches } = Consumers::read(&txn).await?;
            let watched = watches
                .iter()
                .filter_map(|own| Some(own.since?.1.max(for_watches)));
            let needed = slots
                .iter()
                .filter_map(|slot| slot.confirmed)
                .chain(watched)
                .min();
            let is_unused = slots.is_empty() && watches.is_empty() && !is_recording;
            let up_to = if is_unused {
                u64::MAX
            } else {
                needed.unwrap_or(previous).min(previous)
            };
            let has_more = stream::trim_log(&txn, up_to).await?;
            if is_unused && !has_more {
                stream::close_stream(&txn).await?;
                job.succeed_in(&txn, "no slot or watch is left".to_owned(), Vec::new())
                    .await?;
            }
            txn.commit().await?;
            if !has_more {
                let kept = needed.map_or(0, |needed| point.position.saturating_sub(needed)) >> 20;
                let status = format!(
                    "{} slots and {} watched tables hold {kept} MiB",
                    slots.len(),
                    watches.len()
                );
                job.report(|progress| progress.status = status);
                return Ok(is_unused);
            }
        }
    }

    /// Removes the slots and watches that have ended, and marks the slots that lag too far as lost.
    async fn end_consumers(
        &self,
        job: &Job,
        point: StreamPoint,
        lag_max: u64,
    ) -> Result<(), SqlError> {
        let txn = job.begin().await?;
        let reader = txn.unvalidated();
        for slot in state::all::<Slot>(&reader, &[]).await? {
            let lag = slot
                .confirmed
                .map_or(0, |confirmed| point.position.saturating_sub(confirmed));
            if !self.0.exists(&slot, &reader).await? {
                slot.delete(&txn)?;
            } else if slot.loss.is_none() && lag > lag_max {
                lose(&txn, slot, "it exceeded the maximum reserved size").await?;
            }
        }
        for watched in state::all::<WatchedTable>(&reader, &[]).await? {
            let idle_ms = point.at.millis().saturating_sub(watched.last_used.millis());
            let catalog = job.engine.catalogs.of(watched.database).load(&txn).await?;
            if Duration::from_millis(idle_ms) > WATCH_RETENTION
                || !catalog.tables.contains_key(&watched.table)
            {
                watched.delete(&txn)?;
            }
        }
        Ok(txn.commit().await.map(drop)?)
    }

    /// Returns whether any table still records.
    async fn narrow_recordings(&self, job: &Job) -> Result<bool, SqlError> {
        let engine = &job.engine;
        let databases = engine
            .catalogs
            .shared(&engine.begin_reading().await?)
            .await?
            .databases;
        let mut is_recording = false;
        for database in databases.0.values().filter(|own| own.recording.is_on()) {
            let txn = job.begin().await?;
            let consumers = Consumers::read(&txn).await?;
            let narrow = |recording: &mut Recording| consumers.narrow(database.oid, recording);
            is_recording |= Box::pin(change_recording(engine, (txn, database.oid), narrow))
                .await?
                .is_on();
        }
        Ok(is_recording)
    }
}
