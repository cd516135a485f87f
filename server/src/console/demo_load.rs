//! The load of the demo: paced transfers between the rows of a table with several ranges, so that the loss of a
//! node interrupts some of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use pontoon_sql::engine::SessionStart;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::answer::{await_ready, run};
use super::caller::ROLES_WAIT;
use super::error::ApiError;
use super::state::Console;
use super::statements::session_settings;
use crate::pgwire::local::LocalClient;

const ACCOUNTS: u32 = 600;
const ACCOUNTS_PER_RANGE: u32 = 100;
const SESSIONS: usize = 4;
/// The time between two transfers of a session.
const PACE: Duration = Duration::from_millis(80);
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// The transfers since the start of the demo.
#[derive(Default)]
pub(super) struct LoadCounts {
    pub(super) commits: AtomicU64,
    pub(super) failures: AtomicU64,
}

/// Opens the sessions of a load.
pub(super) struct DemoLoad {
    pub(super) console: Arc<Console>,
    pub(super) user: String,
    pub(super) database: String,
}

impl DemoLoad {
    async fn connect(&self) -> Result<LocalClient, ApiError> {
        let accounts = self.console.accounts(ROLES_WAIT).await;
        let login = accounts
            .ok_or_else(|| self.console.starting())?
            .into_login(&self.user);
        let start = SessionStart {
            user: self.user.clone(),
            database: self.database.clone(),
            settings: session_settings("pontoon demo"),
            pid: 0,
            endpoints: None,
            encryption: None,
        };
        let mut session = self
            .console
            .sql_listener()?
            .connect_locally(login, start, usize::MAX);
        await_ready(&mut session).await?;
        Ok(session)
    }

    /// Creates the table, unless an earlier load has.
    pub(super) async fn prepare(&self) -> Result<(), ApiError> {
        let mut session = self.connect().await?;
        let bounds = (1..ACCOUNTS / ACCOUNTS_PER_RANGE)
            .map(|range| format!("({})", range * ACCOUNTS_PER_RANGE));
        for sql in [
            "CREATE TABLE IF NOT EXISTS demo_accounts (id integer PRIMARY KEY, balance bigint NOT NULL)".to_owned(),
            format!("INSERT INTO demo_accounts SELECT generate_series(0, {ACCOUNTS} - 1), 1000 ON CONFLICT DO NOTHING"),
            format!("ALTER TABLE demo_accounts SPLIT AT VALUES {}", Vec::from_iter(bounds).join(", ")),
        ] {
            if let Some(error) = run(&mut session, &sql).await {
                return Err(ApiError::of_session(error));
            }
        }
        Ok(())
    }

    /// Never returns.
    pub(super) async fn run(&self, counts: &LoadCounts) {
        let session = async || {
            loop {
                if let Ok(session) = self.connect().await {
                    transfer_until_failure(session, counts).await;
                }
                counts.failures.fetch_add(1, Ordering::Relaxed);
                sleep(RECONNECT_DELAY).await;
            }
        };
        join_all([(); SESSIONS].map(|()| session())).await;
    }
}

async fn transfer_until_failure(mut session: LocalClient, counts: &LoadCounts) {
    let mut ticks = interval(PACE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let from = rand::random_range(0..ACCOUNTS);
        let to = (from + rand::random_range(1..ACCOUNTS)) % ACCOUNTS;
        let transfer = format!(
            "UPDATE demo_accounts SET balance = balance + CASE id WHEN {from} THEN -1 ELSE 1 END WHERE id IN ({from}, {to})"
        );
        for sql in [
            transfer,
            format!("SELECT balance FROM demo_accounts WHERE id = {to}"),
        ] {
            if run(&mut session, &sql).await.is_some() {
                return;
            }
        }
        counts.commits.fetch_add(1, Ordering::Relaxed);
    }
}
