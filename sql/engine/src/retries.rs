//! [`RetryWatch`]: notices applications that do not run a transaction again after a serialization failure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pontoon_base::keywords::quoted;
use pontoon_kv::EventKind;
use pontoon_types::Oid;

use crate::node::Engine;

/// How long an application has to run a transaction again.
const PATIENCE: Duration = Duration::from_secs(10);
/// The least time between two events about one application.
const REPORT_INTERVAL: Duration = Duration::from_secs(3_600);
/// Further failures, and those of further applications, are not followed.
const AWAITED_MAX: usize = 1_024;
const APPLICATIONS_MAX: usize = 256;

/// A database, and an `application_name`.
pub type Application = (Oid, String);

/// Equal for the runs of one transaction.
pub type Signature = u64;

#[derive(Default)]
struct Conduct {
    /// The failures whose next run has not come, each with its number.
    awaited: BTreeMap<Signature, u64>,
    repeated: u64,
    abandoned: u64,
    reported: Option<Instant>,
}

#[derive(Default)]
struct Applications {
    all: BTreeMap<Application, Conduct>,
    awaited: BTreeSet<u64>,
    last_number: u64,
}

impl Applications {
    fn repeat(&mut self, application: &Application, signature: Signature) {
        if let Some(conduct) = self.all.get_mut(application)
            && let Some(number) = conduct.awaited.remove(&signature)
        {
            conduct.repeated += 1;
            self.awaited.remove(&number);
        }
    }

    /// Returns the number of the failure, if it is followed.
    fn fail(
        &mut self,
        application: &Application,
        signature: Signature,
        now: Instant,
    ) -> Option<u64> {
        self.repeat(application, signature);
        if self.all.len() >= APPLICATIONS_MAX && !self.all.contains_key(application) {
            self.all
                .retain(|_, own| !own.awaited.is_empty() || own.is_reported(now));
        }
        let has_room = self.all.len() < APPLICATIONS_MAX || self.all.contains_key(application);
        if !has_room || self.awaited.len() >= AWAITED_MAX {
            return None;
        }
        self.last_number += 1;
        let conduct = self.all.entry(application.clone()).or_default();
        conduct.awaited.insert(signature, self.last_number);
        self.awaited.insert(self.last_number);
        Some(self.last_number)
    }

    /// Ends the wait for a failure. Returns how many were abandoned, if an event is due.
    fn expire(&mut self, application: &Application, number: u64, now: Instant) -> Option<u64> {
        let conduct = self
            .all
            .get_mut(application)
            .filter(|_| self.awaited.remove(&number))?;
        conduct.awaited.retain(|_, own| *own != number);
        conduct.abandoned += 1;
        // An application that retries also gives up at times, or takes another course.
        if conduct.abandoned <= conduct.repeated || conduct.is_reported(now) {
            return None;
        }
        (conduct.reported, conduct.repeated) = (Some(now), 0);
        Some(std::mem::take(&mut conduct.abandoned))
    }
}

impl Conduct {
    fn is_reported(&self, now: Instant) -> bool {
        self.reported.is_some_and(|at| now - at < REPORT_INTERVAL)
    }
}

/// The serialization failures that the clients of a node have received.
#[derive(Default)]
pub struct RetryWatch {
    applications: Mutex<Applications>,
    is_waiting: AtomicBool,
}

impl RetryWatch {
    /// Whether [`Self::note_run`] can have an effect.
    pub fn is_waiting(&self) -> bool {
        self.is_waiting.load(Ordering::Relaxed)
    }

    /// Notes that a transaction has come as far as its signature says.
    pub fn note_run(&self, application: &Application, signature: Signature) {
        self.change(|all| all.repeat(application, signature));
    }

    fn change<T>(&self, change: impl FnOnce(&mut Applications) -> T) -> T {
        let mut applications = self.applications.lock();
        let result = change(&mut applications);
        self.is_waiting
            .store(!applications.awaited.is_empty(), Ordering::Relaxed);
        result
    }
}

impl Engine {
    /// Notes a serialization failure that a client receives, and records an event if no further run follows.
    pub fn await_retry(
        self: &Arc<Self>,
        application: Application,
        database: String,
        signature: Signature,
    ) {
        let failing = |all: &mut Applications| all.fail(&application, signature, Instant::now());
        let Some(number) = self.retries.change(failing) else {
            return;
        };
        let engine = Arc::downgrade(self);
        tokio::spawn(async move {
            tokio::time::sleep(PATIENCE).await;
            let expiring =
                |all: &mut Applications| all.expire(&application, number, Instant::now());
            if let Some(engine) = engine.upgrade()
                && let Some(count) = engine.retries.change(expiring)
            {
                let message = advice(&application.1, &database, count);
                engine.db.record_event(EventKind::NotRetried, message);
            }
        });
    }
}

fn advice(application: &str, database: &str, count: u64) -> String {
    let who = match application {
        "" => "an application without a name".to_owned(),
        name => format!("application \"{name}\""),
    };
    let plural = if count > 1 { "s" } else { "" };
    format!(
        "{who} has not retried {count} transaction{plural} after error 40001 in database \"{database}\"; \
         if it is written for PostgreSQL's default, run ALTER DATABASE {} SET default_transaction_isolation = 'read committed'",
        quoted(database)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_application_is_reported_hourly_once_it_abandons_most_failures() {
        let (mut all, app, now) = (
            Applications::default(),
            (Oid(1), String::new()),
            Instant::now(),
        );
        let first = all.fail(&app, 1, now).unwrap();
        all.repeat(&(Oid(2), String::new()), 1);
        // The second run fails too, and a third does not come.
        let second = all.fail(&app, 1, now).unwrap();
        assert_eq!(all.expire(&app, first, now), None);
        assert_eq!(all.expire(&app, second, now), None);
        let mut abandon = |at| {
            let number = all.fail(&app, 2, at).unwrap();
            all.expire(&app, number, at)
        };
        assert_eq!(abandon(now), Some(2));
        assert_eq!(abandon(now), None);
        assert_eq!(abandon(now + REPORT_INTERVAL), Some(2));
        assert!(all.awaited.is_empty());
    }
}
