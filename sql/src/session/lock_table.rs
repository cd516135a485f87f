//! LOCK TABLE.
//!
//! The modes up to ROW EXCLUSIVE conflict only with schema changes, which the commit detects, and take no
//! lock. The others take an advisory lock on the table, for which only another LOCK TABLE waits. Writes of
//! other transactions are not blocked. Instead, the holder's later reads are validated at commit, at every
//! isolation level: the holder commits only if no other transaction has changed what it has read.

use std::sync::Arc;

use super::state::Session;
use super::statement::done;
use crate::catalog::securable::Securable;
use crate::engine::advisory;
use crate::error::{SqlError, SqlState};
use crate::parse::statement::{LockMode, LockTable};
use crate::result::Outcome;
use crate::types::acl::Privileges;
use crate::types::advisory::{AdvisoryCall, AdvisoryLock};

impl Session {
    pub(super) async fn lock_tables(&mut self, lock: &LockTable) -> Result<Outcome, SqlError> {
        self.require_block("LOCK TABLE")?;
        for name in &lock.tables {
            let table = self.table_named(name).await?;
            let (runner, catalog) = self.catalog_for_lookup().await?;
            let mut any_of = Privileges::UPDATE | Privileges::DELETE | Privileges::TRUNCATE;
            if lock.mode == LockMode::Weak {
                any_of = any_of | Privileges::SELECT | Privileges::INSERT;
            }
            runner
                .rights(&catalog)
                .check(&Securable::Relation(Arc::clone(&table)), any_of)?;
            if lock.mode == LockMode::Weak {
                continue;
            }
            let take = AdvisoryCall::Take {
                lock: AdvisoryLock::of_table(table.oid),
                shared: lock.mode == LockMode::Shared,
                in_transaction: true,
                waits: !lock.nowait,
            };
            if !Box::pin(advisory::call(&self.shared, take)).await? {
                let message = format!("could not obtain lock on relation \"{}\"", table.name);
                return Err(SqlError::new(SqlState::LOCK_NOT_AVAILABLE, message));
            }
        }
        done("LOCK TABLE")
    }
}
