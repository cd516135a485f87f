//! `PREPARE TRANSACTION`, `COMMIT PREPARED` and `ROLLBACK PREPARED`: rights, refusals and PostgreSQL's errors around the
//! store's [prepared transactions](pontoon_kv::PreparedTxns).
//!
//! Invariant: all that a commit does is stored by the preparation, or the transaction is refused. Nothing that lives in
//! this session or on this node takes part in `COMMIT PREPARED`.

use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::Interrupts;
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::settings::values::Settings;
use pontoon_catalog::settings::variables::PREPARED_MAX;
use pontoon_catalog::store::rows::RowKind;
use pontoon_engine::cancel::ambiguous_commit_error;
use pontoon_engine::context::now_micros;
use pontoon_kv::{Feature, LockWait, PrepareError, PrepareOptions, PreparedEnd, Txn};
use pontoon_plan::result::Outcome;
use pontoon_types::Oid;

use super::state::Session;
use super::statement::done;
use super::transaction::{Ending, warning};

/// The longest identifier in bytes, as in PostgreSQL.
const NAME_BYTES_MAX: usize = 199;

type Finishing<'a> = BoxFuture<'a, Result<Outcome, SqlError>>;

fn cannot_prepare(what: &str) -> SqlError {
    let message = format!("cannot PREPARE a transaction that has {what}");
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}

fn does_not_exist(name: &str) -> SqlError {
    let message = format!("prepared transaction with identifier \"{name}\" does not exist");
    SqlError::new(SqlState::UNDEFINED_OBJECT, message)
}

/// `max_prepared_transactions`, as ALTER SYSTEM has last set it.
fn count_max(catalog: &CatalogSnapshot) -> Result<usize, SqlError> {
    let stored = catalog.roles.login.settings.iter();
    let stored = stored.filter(|(name, _)| name == PREPARED_MAX);
    let settings = Settings::new(&Vec::from_iter(stored.cloned()))?;
    let value = settings.current().value(PREPARED_MAX);
    Ok(value.and_then(|own| own.parse().ok()).unwrap_or_default())
}

/// Awaits a step that decides a transaction. As with a commit, only the statement's timeout interrupts it.
async fn until_commit_deadline<T>(
    interrupts: &Interrupts,
    step: impl Future<Output = T>,
) -> Result<T, SqlError> {
    let Some(deadline) = interrupts.deadline else {
        return Ok(step.await);
    };
    let ended = tokio::time::timeout_at(deadline.into(), step).await;
    ended.map_err(|_| ambiguous_commit_error())
}

fn describe(error: PrepareError, options: &PrepareOptions<'_>) -> SqlError {
    match error {
        PrepareError::NameInUse => SqlError::new(
            SqlState::DUPLICATE_OBJECT,
            format!(
                "transaction identifier \"{}\" is already in use",
                options.name
            ),
        ),
        PrepareError::TooMany => SqlError::new(
            SqlState::OUT_OF_MEMORY,
            "maximum number of prepared transactions reached",
        )
        .with_hint(format!(
            "Increase max_prepared_transactions (currently {}).",
            options.count_max
        )),
        PrepareError::TooLarge(bytes) => {
            cannot_prepare(&format!("written more than {} MB", bytes >> 20))
        }
        PrepareError::TooManyLocks => {
            cannot_prepare("locked this many rows with FOR UPDATE or FOR SHARE")
        }
        PrepareError::WritesMetadata => cannot_prepare("changed jobs or the cluster's settings"),
        PrepareError::Store(error) => error.into(),
    }
}

impl Session {
    /// PREPARE TRANSACTION. After an error the transaction is rolled back.
    pub(super) async fn prepare_transaction(&mut self, name: &str) -> Result<Outcome, SqlError> {
        if !self.in_block() {
            self.shared.notice(warning(
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                "there is no transaction in progress",
            ));
        }
        // The earlier statements of a query string are prepared also without a block.
        let ended = match &self.transaction {
            Some(tx) if !tx.failed && (tx.block || tx.has_begun()) => {
                let prepared = self.end_work(Ending::Prepare(name)).await;
                prepared.map(|()| "PREPARE TRANSACTION")
            }
            Some(tx) if tx.failed => {
                self.rollback_work().await;
                Ok("ROLLBACK")
            }
            _ => return done("ROLLBACK"),
        };
        self.drop_portals();
        done(ended?)
    }

    /// One attempt to prepare the open transaction.
    pub(super) async fn prepare_once(&mut self, name: &str) -> Result<(), SqlError> {
        let txn = match self.transaction().txn.clone() {
            Some(txn) => txn,
            None => self.begin_kv_statement().await?.0,
        };
        self.complete_writes(&txn).await?;
        let catalog = self.shared.catalog.latest();
        self.check_preparable(&txn)?;
        let options = PrepareOptions {
            name,
            user: self.shared.values().identity.current().0,
            scope: self.shared.catalog.database.0,
            time_micros: now_micros(),
            count_max: count_max(&catalog)?,
            object_locks: &self.shared.locks.all(),
            fence: &self.shared.advisory.fence_of(&txn)?,
        };
        if name.len() > NAME_BYTES_MAX {
            let message = format!("transaction identifier \"{name}\" is too long");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        if options.count_max == 0 {
            let state = SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;
            return Err(SqlError::new(state, "prepared transactions are disabled")
                .with_hint("Set max_prepared_transactions to a nonzero value."));
        }
        // Other nodes make writers wait for such a lock only while its session renews a mark.
        if (options.object_locks.iter()).any(|(_, mode)| mode.excludes_writers()) {
            return Err(cannot_prepare("locked a table against writers"));
        }
        self.accept_harmless_changes(&txn).await?;
        let prepared = until_commit_deadline(&self.interrupts(), txn.prepare(&options)).await?;
        prepared.map_err(|error| describe(error, &options))
    }

    /// Refuses a transaction whose commit needs its session or its node.
    fn check_preparable(&mut self, txn: &Txn) -> Result<(), SqlError> {
        if !txn.supports(Feature::PreparedTransactions) {
            let message = "prepared transactions need all nodes to run this release";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Finish the upgrade; \"pontoon node status\" names the nodes."));
        }
        let used = self.shared.used_tables.lock().all();
        let tx = self.transaction();
        let is_temporary = |catalog: &CatalogSnapshot| {
            (used.iter()).any(|table| catalog.is_temporary((RowKind::Table, *table)))
        };
        let reads_temporary = tx.catalog.as_deref().is_some_and(is_temporary);
        let changes_schema = tx.has_changed_catalog() || !tx.imports.is_empty();
        let refused = if self.has_new_held_cursor() {
            "created a cursor WITH HOLD"
        } else if reads_temporary || self.shared.temporary.are_changed_by(txn) {
            "operated on temporary objects"
        } else if self.shared.channels.is_used() {
            "executed LISTEN, UNLISTEN, or NOTIFY"
        } else if changes_schema {
            "changed the schema"
        } else if self.shared.advisory.transaction_hold_count() > 0 {
            "acquired a transaction-level advisory lock"
        } else {
            return Ok(());
        };
        Err(cannot_prepare(refused))
    }

    /// Waits for the prepared transaction that has refused a commit. No retry can succeed before it ends.
    pub(super) fn wait_for_claimant<'a>(
        &self,
        txn: &'a Txn,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        let timeout_ms = Some(self.shared.values().lock_timeout_ms).filter(|ms| *ms > 0);
        let interrupts = self.interrupts();
        let waited = async move { Ok(txn.wait_for_claimant(LockWait::Wait(timeout_ms)).await?) };
        Box::pin(async move { interrupts.run(waited).await })
    }

    /// COMMIT PREPARED.
    pub(super) fn commit_prepared<'a>(&'a mut self, name: &'a str) -> Finishing<'a> {
        self.finish_prepared(name, PreparedEnd::Commit).boxed()
    }

    /// ROLLBACK PREPARED.
    pub(super) fn rollback_prepared<'a>(&'a mut self, name: &'a str) -> Finishing<'a> {
        self.finish_prepared(name, PreparedEnd::Rollback).boxed()
    }

    async fn finish_prepared(&mut self, name: &str, end: PreparedEnd) -> Result<Outcome, SqlError> {
        let tag = match end {
            PreparedEnd::Commit => "COMMIT PREPARED",
            PreparedEnd::Rollback => "ROLLBACK PREPARED",
        };
        self.require_nothing_to_commit(tag)?;
        let (runner, catalog) = self.newest_for_lookup().await?;
        let (all, interrupts) = (self.shared.engine.db.prepared(), self.interrupts());
        let found = all.find(name).map(|found| Ok(found?));
        let found = interrupts.run(found).await?;
        let prepared = found.ok_or_else(|| does_not_exist(name))?;
        if Oid(prepared.user) != self.shared.values().identity.current()
            && !runner.rights(&catalog).is_superuser()
        {
            return Err(denied("permission denied to finish prepared transaction")
                .with_hint("Must be superuser or the user that prepared the transaction."));
        }
        // DROP DATABASE can miss a transaction that is being prepared and writes nothing.
        let database = Oid(prepared.scope);
        if database != catalog.database && catalog.databases.0.contains_key(&database) {
            let message = "prepared transaction belongs to another database";
            let hint = "Connect to the database where the transaction was prepared to finish it.";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(hint));
        }
        let finished = until_commit_deadline(&interrupts, all.finish(prepared.id, end)).await??;
        finished.map_or_else(|| Err(does_not_exist(name)), |_| done(tag))
    }

    /// Refuses to drop, rename or copy a database that has prepared transactions. `subject` names it in the error.
    pub(super) async fn check_no_prepared_in(
        &mut self,
        database: Oid,
        subject: &str,
    ) -> Result<(), SqlError> {
        let all = self.shared.engine.db.prepared().list().await?;
        let detail = match all.iter().filter(|txn| txn.scope == database.0).count() {
            0 => return Ok(()),
            1 => "There is 1 prepared transaction using the database.".to_owned(),
            count => format!("There are {count} prepared transactions using the database."),
        };
        let message = format!("{subject} is being accessed by other users");
        Err(SqlError::new(SqlState::OBJECT_IN_USE, message).with_detail(detail))
    }
}
