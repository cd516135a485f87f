//! Makes the writers of a database record what a new consumer reads, without holding them up.
//!
//! 1. A change of the catalog covers the tables, under a new generation.
//! 2. The transactions that were writing before it end.
//! 3. A second change fails those that step 2 has missed, as on a node that does not answer.
//!
//! Invariant: every transaction that commits after [`cover`] has recorded all its changes of the covered tables.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::replication::desc::Recording;
use pontoon_engine::Engine;
use pontoon_engine::context::SharedSession;
use pontoon_engine::jobs::NewJob;
use pontoon_kv::stream::{self, StreamPoint};
use pontoon_kv::{Txn, TxnOptions};
use pontoon_types::Oid;
use pontoon_types::acl::POSTGRES_ROLE;

use crate::node::{Question, Replication, STREAM_JOB};
use crate::state::{self, Arrival, StateRow};

/// Interval at which step 2 asks for the open transactions.
const WRITERS_INTERVAL: Duration = Duration::from_millis(20);
/// How often a new consumer tries to get ahead of the trimming.
const POINTS_MAX: u32 = 20;

/// Changes the recording of a database in `txn`, and commits that unless nothing changes. Returns the new recording.
pub(crate) async fn change_recording(
    engine: &Arc<Engine>,
    (txn, database): (Txn, Oid),
    change: impl Fn(&mut Recording),
) -> Result<Recording, SqlError> {
    let catalog = engine.catalogs.of(database).load(&txn).await?;
    let mut recording = catalog.recording().clone();
    change(&mut recording);
    if recording != *catalog.recording() {
        let runner = engine.internal_runner(database, txn)?;
        pontoon_ddl::replication::put_recording(&runner, &catalog, recording.clone()).await?;
    }
    Ok(recording)
}

async fn until_changed(
    engine: &Arc<Engine>,
    database: Oid,
    change: impl Fn(&mut Recording) + Copy,
) -> Result<Recording, SqlError> {
    let mut attempts = 1;
    loop {
        let txn = engine.db.begin(TxnOptions::default()).await?;
        match Box::pin(change_recording(engine, (txn, database), change)).await {
            Err(error) if state::may_retry(&error, attempts) => attempts += 1,
            outcome => return outcome,
        }
    }
}

/// Fails if a session would wait for its own transaction.
pub(crate) fn check_no_writes(shared: &SharedSession, what: &str) -> Result<(), SqlError> {
    if shared.locks.writer().is_none() {
        return Ok(());
    }
    let message = format!("cannot {what} in transaction that has performed writes");
    Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message))
}

/// Has `txn` announce a new consumer. The caller starts the returned job after the commit.
pub(crate) async fn arrive(engine: &Engine, txn: &Txn) -> Result<Option<NewJob>, SqlError> {
    Arrival.put(txn)?;
    stream::open_stream(txn).await?;
    if !Engine::unfinished_jobs(txn, STREAM_JOB).await?.is_empty() {
        return Ok(None);
    }
    let description = "keep the changes for replication slots and watches".to_owned();
    engine
        .create_job(txn, (STREAM_JOB, description), POSTGRES_ROLE, &())
        .await
        .map(Some)
}

impl Replication {
    /// Has the writers record what `widen` adds. The row of the consumer must be stored already.
    pub(crate) async fn cover(
        &self,
        database: Oid,
        widen: impl Fn(&mut Recording) + Sync,
    ) -> Result<(), SqlError> {
        let engine = self.engine()?;
        let raise = |recording: &mut Recording| {
            let before = recording.clone();
            widen(recording);
            recording.generation += u32::from(*recording != before);
        };
        let Recording {
            generation,
            enforced,
            ..
        } = until_changed(&engine, database, &raise).await?;
        if enforced < generation {
            self.await_writers(database).await;
            let enforce = |own: &mut Recording| own.enforced = own.enforced.max(generation);
            until_changed(&engine, database, enforce).await?;
        }
        Ok(())
    }

    async fn await_writers(&self, database: Oid) {
        let writers = async || {
            let of_nodes = self
                .ask_all::<Vec<(i32, u64)>>(&Question::Writers(database))
                .await;
            BTreeSet::from_iter(of_nodes.into_iter().flatten())
        };
        let mut earlier = writers().await;
        while !earlier.is_empty() {
            tokio::time::sleep(WRITERS_INTERVAL).await;
            earlier = &earlier & &writers().await;
        }
    }

    /// Takes a point, and has `store` write it to the row of a consumer before the log is trimmed beyond it.
    pub(crate) async fn start_consuming<F>(
        &self,
        store: impl Fn(Txn, StreamPoint) -> F,
    ) -> Result<StreamPoint, SqlError>
    where
        F: Future<Output = Result<(), SqlError>>,
    {
        let (engine, store) = (self.engine()?, &store);
        for _ in 0..POINTS_MAX {
            let point = self.point(Duration::ZERO).await?;
            let is_kept = state::update(&engine, |txn| async move {
                if stream::trimmed_up_to(&txn).await? > point.position {
                    return Ok(false);
                }
                Arrival.put(&txn)?;
                store(txn, point).await.map(|()| true)
            });
            if is_kept.await? {
                return Ok(point);
            }
        }
        Err(SqlError::new(
            SqlState::CANNOT_CONNECT_NOW,
            "the log of changes is trimmed too fast to start",
        ))
    }
}
