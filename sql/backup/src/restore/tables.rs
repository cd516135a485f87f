//! Creates restored tables in an existing database, and copies their staged rows.
//!
//! That database has other OIDs than the backup, so the tables are made by their SQL, which finds types, functions and
//! roles by name. All of it is one transaction. If the rows fail an index or a check, another transaction begins
//! without that index, or with that check as NOT VALID.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::settings::values::Settings;
use pontoon_catalog::store::rows;
use pontoon_catalog::store::uncommitted::unique_version;
use pontoon_catalog::table::{Layout, key};
use pontoon_ddl as ddl;
use pontoon_ddl::alteration::rewrite::for_copied_rows;
use pontoon_ddl::salvage::described;
use pontoon_engine::run::Runner;
use pontoon_engine::sequences::Position;
use pontoon_kv::{ScanOptions, Txn};
use pontoon_parse::Statement;
use pontoon_script::{RowValidation, SequencePositions, TableChoice, table_script};
use pontoon_types::defined::catalog_text::{is_oid_alias, string_literal};
use pontoon_types::{Datum, Oid, io};

use super::indexes::is_fault_of_definition;
use super::staging::{RestoreOutcome, Staging};

/// The transaction that creates the tables.
struct TableCreation {
    runner: Runner,
    /// The catalog of the target database, with the changes so far.
    catalog: Arc<CatalogSnapshot>,
}

/// An index or a check that the rows have failed.
struct FailedValidation {
    validation: RowValidation,
    statement: String,
    error: SqlError,
}

pub(super) async fn create_tables(
    staging: &Staging<'_>,
    source: &Arc<CatalogSnapshot>,
    chosen: &[TableChoice],
    database: Oid,
    outcome: RestoreOutcome,
) -> Result<(), SqlError> {
    let (mut source, mut faults) = (Arc::clone(source), Vec::new());
    loop {
        let mut outcome = outcome.clone();
        outcome.add_faults("failed indexes and checks", faults.clone());
        let creating = try_to_create(staging, &source, chosen, database, outcome);
        let Some(failed) = Box::pin(creating).await? else {
            return Ok(());
        };
        let (statement, why) = (&failed.statement, described(&failed.error));
        faults.push(match failed.validation {
            RowValidation::Index(..) => format!("an index is left out: {statement} fails: {why}"),
            RowValidation::Check(..) => format!("a check is NOT VALID: {statement} fails: {why}"),
        });
        source = without(&source, &failed.validation).ok_or(failed.error)?;
    }
}

/// The catalog whose script does not run that validation; `None` if it is no other than `source`.
fn without(source: &CatalogSnapshot, validation: &RowValidation) -> Option<Arc<CatalogSnapshot>> {
    let (RowValidation::Index(table, _) | RowValidation::Check(table, _)) = validation;
    let (table, mut copy, mut is_changed) = (source.tables.get(table)?, source.clone(), false);
    for old in source.descendants(table).into_iter().chain([table]) {
        let mut new = TableDesc::clone(old);
        match validation {
            RowValidation::Index(_, oid) => {
                for index in new.indexes.iter_mut().filter(|index| index.oid == *oid) {
                    is_changed |= !std::mem::replace(&mut Arc::make_mut(index).is_building, true);
                }
            }
            RowValidation::Check(_, name) => {
                for check in new.checks.iter_mut().filter(|check| check.name == *name) {
                    is_changed |= !std::mem::replace(&mut check.not_valid, true);
                }
            }
        }
        copy.add_table(Arc::new(new));
    }
    copy.version = unique_version();
    is_changed.then(|| Arc::new(copy))
}

/// Creates the tables and ends the job, or returns what the rows have failed.
async fn try_to_create(
    Staging { job, map, .. }: &Staging<'_>,
    source: &Arc<CatalogSnapshot>,
    chosen: &[TableChoice],
    database: Oid,
    mut outcome: RestoreOutcome,
) -> Result<Option<FailedValidation>, SqlError> {
    let settings = [("search_path", ""), ("check_function_bodies", "off")];
    let settings =
        Settings::new(&settings.map(|(name, value)| (name.to_owned(), value.to_owned())))?;
    let runner = Runner {
        values: Arc::clone(settings.current()),
        read_only: false,
        ..job.runner(database, job.begin().await?)?
    };
    let (shared, txn) = (Arc::clone(&runner.shared), runner.txn.clone());
    let creating = async {
        let catalog = shared.catalog.load(&txn).await?;
        if !catalog.databases.0.contains_key(&database) {
            return Err(SqlError::new(
                SqlState::INVALID_CATALOG_NAME,
                "the database was dropped during the restore",
            ));
        }
        let positions = positions(&txn.unvalidated_reader(), source).await?;
        let script = table_script(&job.engine, source, &positions, chosen, &catalog).await?;
        let mut creation = TableCreation { runner, catalog };
        let before_rows = creation.run(&script.script.before_rows).await;
        before_rows.map_err(|(_, error)| error)?;
        for (oid, name) in &script.names {
            let old = source
                .tables
                .get(oid)
                .ok_or_else(|| SqlError::internal("a restored table is gone"))?;
            creation.copy_rows(source, old, name).await?;
        }
        if let Err((statement, error)) = creation.run(&script.script.after_rows).await {
            return match script.validations.get(statement).cloned() {
                Some(validation) if is_fault_of_definition(&error) => Ok(Some(FailedValidation {
                    validation,
                    statement: statement.to_owned(),
                    error,
                })),
                _ => Err(error),
            };
        }
        map.drop_all(&txn)?;
        outcome.notices.extend(script.notices);
        job.succeed_in(&txn, outcome.text, outcome.notices).await?;
        ddl::commit_catalog(&creation.runner, Some(&creation.catalog)).await?;
        job.engine.wake_dropped_storage_removal();
        Ok(None)
    };
    let created = Box::pin(creating).await;
    shared.release_locks();
    created
}

/// The positions of the staged sequences.
async fn positions(txn: &Txn, source: &CatalogSnapshot) -> Result<SequencePositions, SqlError> {
    let mut positions = SequencePositions::new();
    for sequence in source.sequences.values() {
        if let Some(counter) = txn.get(&rows::sequence_key(sequence.storage)).await? {
            let Position { last, called } = Position::decode(&counter)?;
            positions.insert(sequence.oid, (last, called));
        }
    }
    Ok(positions)
}

impl TableCreation {
    /// Runs a script: schema changes, queries, and the changes of role around grants. An error comes with its
    /// statement.
    async fn run<'a>(&mut self, statements: &'a [String]) -> Result<(), (&'a str, SqlError)> {
        let mut runner = self.runner.clone();
        for sql in statements {
            let outcome = self.run_statement(sql, &mut runner).await;
            outcome.map_err(|error| (sql.as_str(), error))?;
        }
        Ok(())
    }

    async fn run_statement(&mut self, sql: &str, runner: &mut Runner) -> Result<(), SqlError> {
        for parsed in pontoon_parse::split(sql)? {
            match &parsed.statement {
                Statement::Ddl(change) => {
                    let running = ddl::execute(
                        change,
                        runner.clone(),
                        Arc::clone(&self.catalog),
                        false,
                        true,
                    );
                    if let Some(changed) = Box::pin(running).await?.catalog {
                        self.catalog = changed;
                    }
                }
                Statement::Set(set) if set.name == "role" => {
                    let name = set
                        .values
                        .iter()
                        .flatten()
                        .next()
                        .map_or("", |own| own.text());
                    *runner = self
                        .runner
                        .as_role(self.catalog.roles.named(name)?.oid, &self.catalog);
                }
                Statement::Reset(_) => *runner = self.runner.clone(),
                _ => drop(runner.query(&self.catalog, &parsed.text).await?),
            }
        }
        Ok(())
    }

    /// Copies the staged rows of `old` into the table `name`. Values of users' types pass through their text.
    async fn copy_rows(
        &self,
        source: &Arc<CatalogSnapshot>,
        old: &TableDesc,
        name: &str,
    ) -> Result<(), SqlError> {
        let lookup = format!("SELECT {}::text::regclass::oid", string_literal(name));
        let new = match self
            .runner
            .query(&self.catalog, &lookup)
            .await?
            .concat()
            .first()
        {
            Some(Datum::Oid(oid)) => self.catalog.tables.get(oid),
            _ => None,
        };
        let new = new.ok_or_else(|| SqlError::internal("a restored table was not created"))?;
        let mut columns = Vec::new();
        for (_, column) in new.live_columns() {
            let found = old.live_columns().find(|(_, own)| own.name == column.name);
            let (position, own) =
                found.ok_or_else(|| SqlError::internal("a restored table has another column"))?;
            let is_same = own.ty == column.ty
                && own.ty.oid.underlying_user_type().is_none()
                && !is_oid_alias(own.ty.oid);
            columns.push((position, (!is_same).then_some((own.ty, column.ty))));
        }
        let (old_eval, cx) = (
            self.runner.eval(source),
            self.runner.context(&self.catalog, Arc::from([])),
        );
        let (layout, new) = (Layout::new(old, &*old_eval)?, for_copied_rows(new, &[]));
        let span = key::index_span(old.storage, key::PRIMARY);
        let mut scan = self
            .runner
            .txn
            .unvalidated_reader()
            .scan(span, ScanOptions::default());
        while let Some(batch) = scan.next_batch().await? {
            self.runner.interrupts.check()?;
            let mut rows = Vec::with_capacity(batch.len());
            for (_, stored) in batch.iter() {
                let view = layout.view(stored)?;
                let values = columns.iter().map(|(position, types)| {
                    match (layout.datum(&view, *position)?, types) {
                        (value, Some((from, to))) if !value.is_null() => {
                            io::input(&io::to_text(&value, from.oid, &*old_eval), *to, &*cx.eval)
                        }
                        (value, _) => Ok(value),
                    }
                });
                rows.push(values.collect::<Result<_, SqlError>>()?);
            }
            pontoon_exec::insert_in_batches(&new, rows, &cx).await?;
        }
        Ok(())
    }
}
