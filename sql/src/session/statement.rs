//! Dispatches statements by kind and implements the simple utility statements.

use std::sync::Arc;

use futures::FutureExt;
use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_base::scheduling;
use pontoon_bind::tree::OutputColumn;
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::access::role::CHECKPOINT;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::settings::modes::{is_mode_variable, transaction_mode};
use pontoon_catalog::settings::table::VARIABLES;
use pontoon_catalog::settings::variables::{self, join_set_values};
use pontoon_engine::identity::is_guarded_variable;
use pontoon_engine::notifications::channels::ChannelChange;
use pontoon_engine::run::ReadyRows;
use pontoon_parse::statement::{
    DiscardWhat, Execute, Name, Prepare, SchemaChange, Set, StatementClass,
};
use pontoon_parse::{Parsed, Statement, normal};
use pontoon_plan::result::{Outcome, RowsTag};
use pontoon_types::{Datum, Oid, PgType};

use super::portals::prepared::Prepared;
use super::portals::recent::RecentStatements;
use super::state::{Session, StatementToRun, read_only_error};

/// A text result column with no source table.
pub(crate) fn text_column(name: &str) -> OutputColumn {
    OutputColumn {
        domain: None,
        name: Arc::from(name),
        ty: PgType::new(Oid::TEXT),
        origin: None,
        collation: pontoon_bind::tree::Derivation::Default,
    }
}

/// The result of a statement that returns only its command tag.
pub(crate) fn done(tag: &'static str) -> Result<Outcome, SqlError> {
    Ok(Outcome::Done(tag.into()))
}

impl Session {
    /// Runs a statement of any kind. `work` is the same statement, in its prepared form if it has one.
    /// `is_whole_txn`: no other query or write shares its implicit transaction, so a write commits at once.
    pub(crate) async fn dispatch(
        &mut self,
        statement: &Statement,
        work: StatementToRun<'_>,
        params: Arc<[Datum]>,
        is_whole_txn: bool,
    ) -> Result<Outcome, SqlError> {
        self.check_not_failed(statement)?;
        self.record_utility_for_replay(statement);
        if statement.class() == StatementClass::Long {
            scheduling::move_to_pool().await;
        }
        match statement {
            Statement::Query(..)
            | Statement::CursorQuery(..)
            | Statement::Insert(..)
            | Statement::Update(..)
            | Statement::Delete(..)
            | Statement::Merge(..)
            | Statement::Call(..)
            | Statement::WithWrites(..) => self.run_bound(&work, params, is_whole_txn).await,
            Statement::Do(_) => {
                self.run_bound(&StatementToRun::Unprepared(statement), params, is_whole_txn)
                    .await
            }
            Statement::Ddl(change) => self.change_schema(change, is_whole_txn).await,
            Statement::Empty => Ok(Outcome::Empty),
            Statement::Begin(modes, tag) => {
                self.begin_block(modes)?;
                done(tag)
            }
            Statement::Commit { chain } => done(self.commit_block(*chain).await?),
            Statement::Rollback { chain } => done(self.rollback_block(*chain).await?),
            Statement::PrepareTransaction(name) => self.prepare_transaction(name).boxed().await,
            Statement::CommitPrepared(name) => self.commit_prepared(name).await,
            Statement::RollbackPrepared(name) => self.rollback_prepared(name).await,
            Statement::Savepoint(name) => {
                self.savepoint(name).await?;
                done("SAVEPOINT")
            }
            Statement::Release(name) => {
                self.release(name)?;
                done("RELEASE")
            }
            Statement::RollbackTo(name) => {
                self.rollback_to(name).boxed().await?;
                done("ROLLBACK")
            }
            Statement::SetTransaction { session, modes } => {
                self.set_transaction(*session, modes)?;
                done("SET")
            }
            Statement::SetSnapshot(id) => {
                self.set_snapshot(id).boxed().await?;
                done("SET")
            }
            Statement::SetConstraints { names, deferred } => {
                self.set_constraints(names, *deferred).boxed().await?;
                done("SET CONSTRAINTS")
            }
            Statement::Set(set) => self.set(set).await,
            Statement::Reset(name) => self.reset(name.as_deref()).await,
            Statement::Show(name) => self.show(name),
            Statement::Prepare(prepare) => self.prepare_sql(prepare).await,
            Statement::Execute(execute) => self.execute_sql(execute, is_whole_txn).await,
            Statement::Deallocate(name) => self.deallocate(name.as_deref()),
            Statement::Declare(declare) => self.declare(declare, &work, params).await,
            Statement::Fetch(fetch) => self.fetch(fetch).await,
            Statement::Close(name) => self.close_cursor(name.as_deref()),
            Statement::Copy(copy) => self.copy(copy, is_whole_txn).await,
            Statement::Explain(explain) => self.explain(explain, &work, params).await,
            Statement::Maintenance(statement) => self.maintain(statement).await,
            Statement::AlterSplitPoints(split) => self.split_at(split).await,
            Statement::Discard(what) => self.discard(*what).await,
            Statement::Lock(lock) => self.lock_tables(lock).await,
            Statement::Checkpoint => self.checkpoint().boxed().await,
            Statement::Backup(statement) => self.run_backup_statement(statement).await,
            Statement::ControlJob(action, id) => self.control_job(*action, *id).await,
            Statement::Listen(channel) => {
                self.change_channels(ChannelChange::Listen(channel.as_str().into()));
                done("LISTEN")
            }
            Statement::Unlisten(channel) => {
                self.change_channels(ChannelChange::Unlisten(channel.as_deref().map(Arc::from)));
                done("UNLISTEN")
            }
            Statement::Notify(channel, payload) => {
                self.notify(channel, payload)?;
                done("NOTIFY")
            }
            Statement::Unsupported(what) => Err(SqlError::unsupported(what)),
        }
    }

    async fn change_schema(
        &mut self,
        statement: &SchemaChange,
        is_whole_txn: bool,
    ) -> Result<Outcome, SqlError> {
        let name = statement.name();
        if self.is_read_only() {
            return Err(read_only_error(name));
        }
        if let Some(command) = statement.refused_in_block() {
            self.require_no_block(command)?;
        }
        if let SchemaChange::Database(database, command) = statement {
            self.prepare_database_command(database, command, name)
                .boxed()
                .await?;
        }
        if let SchemaChange::CreateTableAs(create) = statement
            && let Statement::Execute(execute) = &create.query
        {
            return Box::pin(self.create_table_as_execute(create, execute, is_whole_txn)).await;
        }
        if is_whole_txn
            && matches!(statement, SchemaChange::AlterTable(_))
            && self.rewrite_online(statement).boxed().await?
        {
            return done("ALTER TABLE");
        }
        self.run_ddl(statement, is_whole_txn).await
    }

    /// The result columns of a utility statement.
    pub(crate) fn utility_columns(&self, statement: &Statement) -> Option<Arc<[OutputColumn]>> {
        match statement {
            Statement::Show(name) => Some(show_columns(name)),
            Statement::Backup(_) => Some(super::utility::jobs::job_columns()),
            Statement::Explain(explain) => Some(super::utility::explain::explain_columns(explain)),
            Statement::Execute(e) => self.named.statement(&e.name)?.output.clone(),
            Statement::Fetch(f) if !f.is_move => {
                let of_portal = || self.portals.get(&f.cursor)?.prepared.output.clone();
                let cursors = self.named.cursors.lock();
                let of_cursor = cursors.get(&f.cursor).map(|c| Arc::clone(&c.rows.columns));
                drop(cursors);
                let of_function = || {
                    Some(Arc::clone(
                        &self.shared.state().cursors.find(&f.cursor)?.columns,
                    ))
                };
                of_cursor.or_else(of_function).or_else(of_portal)
            }
            _ => None,
        }
    }

    async fn set(&mut self, set: &Set) -> Result<Outcome, SqlError> {
        let name = set.name.as_str();
        if set.local && !self.in_block() {
            self.shared.notice(SqlError::notice(
                Severity::Warning,
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                "SET LOCAL can only be used in transaction blocks",
            ));
        }
        let value = match &set.values {
            None => None,
            Some(values) => join_set_values(name, values)?,
        };
        match value.as_deref() {
            Some(value) if is_mode_variable(name) => {
                self.set_transaction(false, &transaction_mode(name, value)?)?;
            }
            value => self.assign(name, value, set.local).await?,
        }
        self.shared.note_assignment(name, value.as_deref());
        done("SET")
    }

    async fn assign(
        &mut self,
        name: &str,
        value: Option<&str>,
        local: bool,
    ) -> Result<(), SqlError> {
        let catalog = match is_guarded_variable(name) {
            true => self.newest_for_lookup().await?.1,
            false => self.shared.catalog.latest(),
        };
        // Opens an implicit transaction if there is none, so that a later error in it undoes the SET.
        self.transaction();
        self.shared.assign(name, value, local, &catalog)
    }

    /// Every commit is durable already, so CHECKPOINT only checks the role.
    async fn checkpoint(&mut self) -> Result<Outcome, SqlError> {
        let (runner, catalog) = self.newest_for_lookup().await?;
        match runner.rights(&catalog).has_privileges_of(CHECKPOINT) {
            true => done("CHECKPOINT"),
            false => Err(denied(
                "must be superuser or have privileges of pg_checkpoint to do CHECKPOINT",
            )),
        }
    }

    async fn reset(&mut self, name: Option<&str>) -> Result<Outcome, SqlError> {
        self.transaction();
        match name {
            Some(name) => self.assign(name, None, false).await?,
            None => self.shared.settings().reset_all(),
        }
        done("RESET")
    }

    fn show(&mut self, name: &str) -> Result<Outcome, SqlError> {
        let columns = show_columns(name);
        let rows = if name.eq_ignore_ascii_case("all") {
            let mut rows = Vec::with_capacity(VARIABLES.len());
            for variable in VARIABLES {
                rows.push(vec![
                    Datum::text(variable.name),
                    Datum::text(self.show_value(variable.name)?),
                    Datum::text(variable.description),
                ]);
            }
            rows
        } else {
            vec![vec![Datum::text(self.show_value(name)?)]]
        };
        Ok(Outcome::Rows {
            columns,
            source: Box::new(ReadyRows(Some(rows))),
            tag: RowsTag::Fixed("SHOW"),
        })
    }

    fn show_value(&mut self, name: &str) -> Result<String, SqlError> {
        let values = self.shared.values();
        let mode = match &self.transaction {
            Some(tx) => tx.modes.show(name, self.is_read_only()),
            None => values.modes.show(name, values.read_only),
        };
        mode.or_else(|| self.shared.show(name))
            .ok_or_else(|| variables::unrecognized(name))
    }

    async fn prepare_sql(&mut self, prepare: &Prepare) -> Result<Outcome, SqlError> {
        if self.named.statement(&prepare.name).is_some() {
            return Err(SqlError::new(
                SqlState::DUPLICATE_PREPARED_STATEMENT,
                format!("prepared statement \"{}\" already exists", prepare.name),
            ));
        }
        let (mut types, text) = (
            Vec::with_capacity(prepare.types.len()),
            Arc::clone(&self.text),
        );
        let (runner, catalog) = self.newest_for_lookup().await?;
        let scope = runner.eval(&catalog);
        for ty in &prepare.types {
            let (ty, domain) = pontoon_bind::resolve_with_domain(ty, scope.types())?;
            types.push(domain.unwrap_or(ty.oid));
        }
        let parsed = Arc::new(Parsed {
            text: Arc::from(prepare.text.as_str()),
            fingerprint: normal::fingerprint_of_text(&prepare.text)?,
            statement: prepare.statement.clone(),
            as_of: None,
            offset: 0,
            notices: Vec::new(),
        });
        let prepared = self.make_prepared(parsed, &types).await?;
        self.put_statement(&prepare.name, prepared, Some(text));
        done("PREPARE")
    }

    async fn execute_sql(
        &mut self,
        execute: &Execute,
        is_whole_txn: bool,
    ) -> Result<Outcome, SqlError> {
        let (prepared, params) = self.resolve_execute(execute).await?;
        let parsed = Arc::clone(&prepared.parsed);
        if let Statement::Execute(_) = &parsed.statement {
            return Err(SqlError::unsupported("EXECUTE of an EXECUTE"));
        }
        Box::pin(self.dispatch(
            &parsed.statement,
            StatementToRun::Prepared(prepared),
            params,
            is_whole_txn,
        ))
        .await
    }

    /// The statement and parameters of EXECUTE. Applies that statement's AS OF clause.
    pub(super) async fn resolve_execute(
        &mut self,
        execute: &Execute,
    ) -> Result<(Arc<Prepared>, Arc<[Datum]>), SqlError> {
        let prepared = self.statement_named(&execute.name)?;
        if prepared.params.len() != execute.args.len() {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!(
                    "wrong number of parameters for prepared statement \"{}\"",
                    execute.name
                ),
            )
            .with_detail(format!(
                "Expected {} parameters but got {}.",
                prepared.params.len(),
                execute.args.len()
            )));
        }
        let params = self.arguments(&prepared, &execute.args).await?;
        Box::pin(self.apply_as_of(&prepared.parsed, &params, &prepared.params)).await?;
        Ok((prepared, params))
    }

    /// Evaluates the arguments of EXECUTE.
    async fn arguments(
        &mut self,
        prepared: &Prepared,
        args: &[sqlparser::ast::Expr],
    ) -> Result<Arc<[Datum]>, SqlError> {
        if args.is_empty() {
            return Ok(Arc::from([]));
        }
        let (runner, catalog) = self.newest_for_lookup().await?;
        let eval = runner.eval(&catalog);
        let cx = pontoon_bind::BindContext {
            catalog: &catalog,
            search_path: &runner.values.search_path,
            params: &[],
            eval: eval.as_ref(),
            virtual_table: pontoon_engine::node::virtual_table,
        };
        let mut values = Vec::with_capacity(args.len());
        for (number, (arg, oid)) in (1..).zip(args.iter().zip(&prepared.params)) {
            let expr = cx.bind(|binder| {
                binder.standalone(
                    arg,
                    Some((PgType::new(*oid), pontoon_bind::Assignee::Parameter(number))),
                    "EXECUTE parameters",
                )
            })?;
            // A replay reuses the value, whatever the function would read then.
            if pontoon_bind::routines::user_function::calls_user_function(&expr) {
                self.shared.prevent_replay();
            }
            values.push(pontoon_plan::eval::eval(
                &expr,
                &pontoon_plan::eval::NoRow,
                eval.as_ref(),
                &[],
            )?);
        }
        Ok(values.into())
    }

    fn deallocate(&mut self, name: Option<&str>) -> Result<Outcome, SqlError> {
        match name {
            None => {
                self.clear_statements();
                done("DEALLOCATE ALL")
            }
            Some(name) => match self.remove_statement(name) {
                Some(_) => done("DEALLOCATE"),
                None => Err(no_statement(name)),
            },
        }
    }

    /// A table that a utility statement names. As in PostgreSQL, an error has no position.
    pub(super) async fn table_named(&mut self, name: &Name) -> Result<Arc<TableDesc>, SqlError> {
        let (runner, catalog) = self.newest_for_lookup().await?;
        runner.rights(&catalog).check_qualifier(name)?;
        pontoon_catalog::names::table(&catalog, &runner.values.search_path, name).map_err(
            |mut error| {
                error.0.position = None;
                error
            },
        )
    }

    async fn discard(&mut self, what: DiscardWhat) -> Result<Outcome, SqlError> {
        match what {
            DiscardWhat::All => {
                self.require_nothing_to_commit("DISCARD ALL")?;
                self.rollback_work().await;
                self.shared.temporary.discard();
                self.shared.channels.discard();
                self.portals.clear();
                self.named.cursors.lock().clear();
                self.recent = RecentStatements::default();
                self.clear_statements();
                self.shared.settings().discard_all();
                self.shared.forget_sequences();
                self.shared.advisory.unlock_all().boxed().await;
                done("DISCARD ALL")
            }
            DiscardWhat::Plans => {
                self.recent = RecentStatements::default();
                done("DISCARD PLANS")
            }
            DiscardWhat::Sequences => {
                self.shared.forget_sequences();
                done("DISCARD SEQUENCES")
            }
            DiscardWhat::Temp => {
                self.discard_temporary().boxed().await?;
                done("DISCARD TEMP")
            }
        }
    }

    /// The prepared statement of that name, `26000` if there is none.
    pub(crate) fn statement_named(&self, name: &str) -> Result<Arc<Prepared>, SqlError> {
        self.named.statement(name).ok_or_else(|| no_statement(name))
    }
}

fn no_statement(name: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_SQL_STATEMENT_NAME,
        if name.is_empty() {
            "unnamed prepared statement does not exist".to_owned()
        } else {
            format!("prepared statement \"{name}\" does not exist")
        },
    )
}

fn show_columns(name: &str) -> Arc<[OutputColumn]> {
    if name.eq_ignore_ascii_case("all") {
        return Arc::from([
            text_column("name"),
            text_column("setting"),
            text_column("description"),
        ]);
    }
    let name = variables::find(name).map_or(name, |v| v.name);
    Arc::from([text_column(name)])
}
