//! The statement COPY: chooses its direction and runs it in the session's transaction.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::routines::user_function::FunctionCalls;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::names;
use pontoon_engine::dependencies::Dependencies;
use pontoon_engine::jobs::ImportJob;
use pontoon_engine::run::Runner;
use pontoon_parse::Statement;
use pontoon_parse::statement::{Copy, CopySubject, Name};
use pontoon_plan::result::Outcome;

use crate::copy::{CopyOptions, CopyOut, copied_table, copy_columns, copy_in};
use crate::session::{Session, StatementToRun, read_only_error};

/// What the description of a job keeps of the option JOB.
const JOB_SOURCE_CHARS_MAX: usize = 200;

/// The job of a COPY FROM that asks for one.
async fn begin_job(
    runner: &Runner,
    catalog: &CatalogSnapshot,
    name: &Name,
    options: &CopyOptions,
) -> Result<Option<Arc<ImportJob>>, SqlError> {
    let Some(source) = &options.job else {
        return Ok(None);
    };
    let (database, table) = (
        catalog.database_name(),
        copied_table(catalog, runner, name, "to")?,
    );
    let source = String::from_iter(source.chars().take(JOB_SOURCE_CHARS_MAX));
    let description = format!(
        "import of {source} into {database}.{}.{}",
        table.schema_name, table.name
    );
    let owner = runner.values.identity.current();
    let beginning = ImportJob::begin(&runner.shared.engine, description, owner, options.job_rows);
    runner.interrupts.run(Box::pin(beginning)).await
}

impl Session {
    /// COPY. `is_whole_txn`: it is the only statement of an implicit transaction.
    pub(crate) async fn copy(
        &mut self,
        copy: &Copy,
        is_whole_txn: bool,
    ) -> Result<Outcome, SqlError> {
        if copy.file.is_some() {
            return Err(
                SqlError::unsupported("COPY with a server-side file").with_hint(
                    "Use COPY FROM STDIN or COPY TO STDOUT; psql's \\copy does it for you.",
                ),
            );
        }
        let options = CopyOptions::read(&copy.options, copy.from, self.client_encoding())?;
        match &copy.subject {
            CopySubject::Query(statement) => self.copy_out(statement, options, is_whole_txn).await,
            CopySubject::Table(name, columns) if copy.from => {
                self.copy_in(name, columns, options, copy.filter.as_ref())
                    .await
            }
            CopySubject::Table(name, columns) => {
                let (mut runner, mut catalog) = self.catalog_for_lookup().await?;
                self.choose_catalog(&mut runner, &mut catalog, &|runner, catalog| {
                    let table = copied_table(catalog, runner, name, "from")?;
                    copy_columns(&table, columns, &options)?;
                    Ok(Arc::new(Dependencies::of_scan(catalog, table.oid)))
                })
                .await?;
                let table = copied_table(&catalog, &runner, name, "from")?;
                if table.is_partitioned() {
                    let message = format!("cannot copy from partitioned table \"{}\"", table.name);
                    return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                        .with_hint("Try the COPY (SELECT ...) TO variant."));
                }
                let positions = copy_columns(&table, columns, &options)?;
                let list: Vec<String> = positions
                    .iter()
                    .filter_map(|p| table.columns.get(*p))
                    .map(|c| names::always_quoted(&c.name))
                    .collect();
                let sql = format!(
                    "SELECT {} FROM ONLY {}",
                    list.join(", "),
                    names::quote_qualified(&table.schema_name, &table.name)
                );
                let mut parsed = pontoon_parse::split(&sql)?;
                let Some(parsed) = parsed.pop() else {
                    return Err(SqlError::internal("empty internal statement"));
                };
                self.copy_out(&parsed.statement, options, is_whole_txn)
                    .await
            }
        }
    }

    async fn copy_out(
        &mut self,
        statement: &Statement,
        options: CopyOptions,
        is_whole_txn: bool,
    ) -> Result<Outcome, SqlError> {
        // With the flag set, a write would commit before the check for RETURNING below can reject it.
        let is_whole_txn = is_whole_txn && matches!(statement, Statement::Query(_));
        let outcome = self
            .run_bound(
                &StatementToRun::Unprepared(statement),
                Arc::from([]),
                is_whole_txn,
            )
            .await?;
        let Outcome::Rows {
            columns, source, ..
        } = outcome
        else {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "COPY query must have a RETURNING clause",
            ));
        };
        let out = CopyOut::new(source, columns, options, self.output_context())?;
        Ok(Outcome::CopyOut(Box::new(out)))
    }

    async fn copy_in(
        &mut self,
        name: &Name,
        columns: &[sqlparser::ast::Ident],
        options: CopyOptions,
        filter: Option<&sqlparser::ast::Expr>,
    ) -> Result<Outcome, SqlError> {
        let (mut runner, catalog) = Box::pin(self.begin_locked(&|runner, catalog| {
            if runner.read_only {
                return Err(read_only_error("COPY FROM"));
            }
            Ok(Arc::new(Dependencies::of_load(
                catalog,
                &*copied_table(catalog, runner, name, "to")?,
            )))
        }))
        .await?;
        let used = Arc::new(Dependencies::of_load(
            &catalog,
            &*copied_table(&catalog, &runner, name, "to")?,
        ));
        let nesting = self.nesting_within(Some((&used, &catalog)));
        let caller = self.begin_calls(&mut runner, nesting, FunctionCalls::Volatile)?;
        let job = Box::pin(begin_job(&runner, &catalog, name, &options)).await?;
        let outcome = copy_in(
            &runner,
            &catalog,
            name,
            columns,
            (options, job.clone()),
            filter,
        )?;
        let tx = self.transaction();
        tx.imports.extend(job);
        tx.statements += 1;
        tx.copy_effects.clone_from(&caller.effects);
        Ok(outcome)
    }

    /// Called after COPY FROM has succeeded. Takes over what its triggers and functions have changed.
    pub fn end_copy(&mut self) {
        if let Some(tx) = &mut self.transaction
            && let Some(effects) = tx.copy_effects.take()
        {
            tx.take_over(&effects.lock());
        }
    }
}
