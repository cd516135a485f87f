//! [`Applying`]: the job of a subscription. It starts a new worker after each error and each change of the subscription, and
//! ends when that no longer names it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::replication::desc::ReplicationDesc;
use pontoon_engine::jobs::{Job, JobKind, is_transient};
use pontoon_kv::EventKind;

use super::publisher::in_quotes;
use super::statement::WITHDRAWAL_INTERVAL;
use super::worker::{Fault, SUBSCRIPTION_JOB, Work, Worker};
use crate::node::Replication;
use crate::state::{self, StateRow, SubscriptionErrors};

/// Interval at which the job reads its subscription.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The first and the longest wait after an error.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// A failure to reach the publisher is an event when it has lasted this long.
const PATIENCE: Duration = Duration::from_secs(10);

/// The kind of the job.
pub(crate) struct Applying(pub(crate) Arc<Replication>);

impl JobKind for Applying {
    fn name(&self) -> &'static str {
        SUBSCRIPTION_JOB
    }

    fn run<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let mut supervisor = Supervisor {
                node: &self.0,
                job,
                work: job.work()?,
                careful_until: 0,
                backoff: BACKOFF_MIN,
                failing_since: None,
            };
            loop {
                match Box::pin(supervisor.run_once()).await {
                    Ok(true) => return Ok(()),
                    Ok(false) => {}
                    // A job that has failed would leave its subscription enabled and idle.
                    Err(error) => {
                        job.interrupts.check()?;
                        job.report(|progress| {
                            progress.status = format!("trying again after: {error}")
                        });
                        tokio::time::sleep(BACKOFF_MAX).await;
                    }
                }
            }
        })
    }

    /// ALTER SUBSCRIPTION ... DISABLE ends it.
    fn is_cancellable(&self) -> bool {
        false
    }
}

/// An error on one line, with its detail and what was being done.
fn described(error: &SqlError) -> String {
    let more = [&error.detail, &error.context, &error.hint]
        .into_iter()
        .flatten();
    more.fold(error.message.to_string(), |text, line| {
        format!("{text}; {}", line.replace('\n', "; "))
    })
}

struct Supervisor<'a> {
    node: &'a Arc<Replication>,
    job: &'a Job,
    work: Work,
    careful_until: u64,
    backoff: Duration,
    /// Since when the publisher cannot be reached.
    failing_since: Option<Instant>,
}

impl Supervisor<'_> {
    /// The subscription, while it names this job.
    async fn subscription(&self) -> Result<Option<Arc<ReplicationDesc>>, SqlError> {
        let engine = &self.job.engine;
        let catalog = engine
            .catalogs
            .of(self.work.database)
            .load(&engine.begin_reading().await?)
            .await?;
        let names_job = |own: &&Arc<ReplicationDesc>| {
            own.as_subscription()
                .is_some_and(|own| own.job == Some(self.job.record().id))
        };
        Ok(catalog
            .replication
            .get(&self.work.subscription)
            .filter(names_job)
            .cloned())
    }

    async fn changed(&self, known: &ReplicationDesc) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if self
                .subscription()
                .await
                .is_ok_and(|now| now.as_deref() != Some(known))
            {
                return;
            }
        }
    }

    /// Returns when DROP SUBSCRIPTION wants the slot.
    async fn withdrawn(&self) {
        let (mut withdrawals, own) = (
            self.node.withdrawals.subscribe(),
            (self.work.database, self.work.subscription),
        );
        while withdrawals.recv().await != Ok(own) {}
    }

    async fn work(&self, desc: &ReplicationDesc) -> Result<(), Fault> {
        let Some(subscription) = desc.as_subscription() else {
            return Ok(());
        };
        let mut worker = Worker::new(self.node, self.job, (desc, subscription))
            .await
            .map_err(Fault::Apply)?;
        Box::pin(worker.copy_tables()).await?;
        Box::pin(worker.follow(self.careful_until)).await
    }

    /// Runs one worker. Returns whether the job has ended.
    async fn run_once(&mut self) -> Result<bool, SqlError> {
        let Some(desc) = self.subscription().await? else {
            return self
                .job
                .succeed("the subscription is disabled or dropped".to_owned())
                .await
                .map(|()| true);
        };
        let began = Instant::now();
        let fault = tokio::select! {
            ended = Box::pin(self.work(&desc)) => ended.err(),
            () = self.changed(&desc) => return Ok(false),
            () = self.withdrawn() => None,
        };
        if began.elapsed() > BACKOFF_MAX {
            (self.backoff, self.failing_since) = (BACKOFF_MIN, None);
        }
        let Some(fault) = fault else {
            let pause = async {
                while tokio::time::timeout(3 * WITHDRAWAL_INTERVAL, self.withdrawn())
                    .await
                    .is_ok()
                {}
            };
            tokio::select! {
                () = pause => {}
                () = self.changed(&desc) => {}
            }
            return Ok(false);
        };
        if Box::pin(self.note_fault(&desc, fault)).await? {
            return Ok(true);
        }
        drop(tokio::time::timeout(self.backoff, self.changed(&desc)).await);
        self.backoff = BACKOFF_MAX.min(self.backoff * 2);
        Ok(false)
    }

    /// Shows, counts and logs a fault. Returns whether it has disabled the subscription, and so ended the job.
    async fn note_fault(&mut self, desc: &ReplicationDesc, fault: Fault) -> Result<bool, SqlError> {
        let (error, is_local, is_of_copy) = match fault {
            Fault::SharedTransaction(commit) => {
                (self.careful_until, self.backoff) = (commit, BACKOFF_MIN);
                return Ok(false);
            }
            Fault::Apply(error) | Fault::Copy(error)
                if is_transient(&error) || error.state == SqlState::OUT_OF_MEMORY =>
            {
                self.job
                    .report(|progress| progress.status = format!("trying again after: {error}"));
                return Ok(false);
            }
            Fault::Publisher(error) => (error, false, false),
            Fault::Copy(error) => (error, true, true),
            Fault::Apply(error) => (error, true, false),
        };
        let text = described(&error);
        self.job
            .report(|progress| progress.status = format!("stopped, and trying again: {text}"));
        if !is_local
            && self
                .failing_since
                .get_or_insert_with(Instant::now)
                .elapsed()
                < PATIENCE
        {
            return Ok(false);
        }
        let (
            Work {
                database,
                subscription,
            },
            text,
        ) = (self.work, &text);
        state::update(&self.job.engine, |txn| async move {
            let stored = state::get(&txn, state::id_of(&[database, subscription])).await?;
            let mut errors = stored.unwrap_or(SubscriptionErrors {
                database,
                subscription,
                of_apply: 0,
                of_copy: 0,
                last: String::new(),
            });
            *if is_of_copy {
                &mut errors.of_copy
            } else {
                &mut errors.of_apply
            } += 1;
            if std::mem::replace(&mut errors.last, text.clone()) != *text {
                let message = format!("subscription \"{}\" has stopped: {text}", desc.name);
                txn.record_event(EventKind::ReplicationFault, None, &message)
                    .await?;
            }
            errors.put(&txn)
        })
        .await?;
        let Some(subscription) = desc
            .as_subscription()
            .filter(|own| own.disables_on_error && is_local)
        else {
            return Ok(false);
        };
        let mut worker = Worker::new(self.node, self.job, (desc, subscription)).await?;
        Box::pin(worker.run(&format!(
            "ALTER SUBSCRIPTION {} DISABLE",
            in_quotes(&desc.name)
        )))
        .await?;
        self.job
            .succeed(format!(
                "the subscription is disabled after an error: {text}"
            ))
            .await
            .map(|()| true)
    }
}
