//! COPY ... FROM STDIN: resolves the table, and inserts the decoded rows in batches.

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pontoon_base::admission::Admission;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::Interrupts;
use pontoon_base::privileges::Privileges;
use pontoon_base::scheduling;
use pontoon_bind::BindContext;
use pontoon_bind::definitions::stored::position_columns;
use pontoon_bind::routines::user_function::FunctionCalls;
use pontoon_bind::tree::Column;
use pontoon_catalog::desc::{CatalogSnapshot, Relation, TableDesc};
use pontoon_catalog::names;
use pontoon_ddl::column_default;
use pontoon_engine::jobs::ImportJob;
use pontoon_engine::node::virtual_table;
use pontoon_engine::run::Runner;
use pontoon_exec::write::{RowChange, RowWriter};
use pontoon_exec::{self as exec, ExecContext};
use pontoon_parse::ddl::trigger::{TriggerEvent, TriggerTiming};
use pontoon_parse::statement::Name;
use pontoon_plan::result::{CopySink, Outcome};
use pontoon_types::context::backend::Progress;

use super::convert::{RowConverter, shown};
use super::options::{CopyFormat, CopyOptions};
use super::reader::{Batch, Reader};

/// Input beyond this size is converted on another thread, and this much is collected for it: several batches.
const READ_AHEAD_BYTES: usize = 2 << 20;
/// Input beyond this size makes COPY a long statement, which waits for memory.
const LONG_BYTES: usize = 16 << 10;

/// Receives COPY data.
struct CopyIn {
    table: Arc<TableDesc>,
    /// The number of columns, and whether the format is binary.
    shape: (usize, bool),
    context: ExecContext,
    interrupts: Interrupts,
    /// Shared with the thread that reads ahead, during an insert only.
    reader: Arc<Mutex<Reader>>,
    /// A batch that was read ahead and is not inserted yet.
    ready: Option<Batch>,
    /// Rows inserted so far.
    count: u64,
    /// Bytes received so far.
    bytes: usize,
    /// Set if triggers or volatile functions must see each row in turn.
    writer: Option<Box<RowWriter>>,
    /// It calls functions that may run for long.
    is_long: bool,
    job: Option<Arc<ImportJob>>,
    /// From [`LONG_BYTES`] to the end.
    admission: Admission,
}

impl CopyIn {
    /// Adds the line to an error, with its text unless that is empty.
    fn at_line(&self, error: SqlError, (line, text): (u64, &str)) -> SqlError {
        let name = &self.table.name;
        error.called_from(match text {
            "" => format!("COPY {name}, line {line}"),
            _ => format!("COPY {name}, line {line}: \"{}\"", shown(text)),
        })
    }

    async fn insert_rows(&self, rows: &mut [RowChange]) -> Result<(), SqlError> {
        loop {
            let attempt = exec::insert_rows(&self.table, rows, &self.context);
            match self.interrupts.run(Box::pin(attempt)).await {
                // The read timestamp advanced and nothing was written: retry with the same rows.
                Err(error) if exec::is_rerun(&error) => {}
                other => return other,
            }
        }
    }

    async fn insert(&mut self, mut batch: Batch) -> Result<(), SqlError> {
        let Some(last) = batch.rows.len().checked_sub(1) else {
            return Ok(());
        };
        if let Some(writer) = &mut self.writer {
            let row = batch
                .rows
                .pop()
                .and_then(|only| only.new)
                .unwrap_or_default();
            let loaded = self.interrupts.run(writer.load(row)).await;
            self.count += u64::from(loaded.map_err(|error| self.at_line(error, batch.line(last)))?);
            return Ok(());
        }
        match self.insert_rows(&mut batch.rows).await {
            Ok(()) => {
                self.count += batch.rows.len() as u64;
                Ok(())
            }
            Err(error) if error.context.is_some() => Err(error),
            // Some rows may already be written, so a row-by-row retry would report the wrong one.
            Err(error) if !is_caused_by_row(&error) => {
                Err(self.at_line(error, (batch.line(last).0, "")))
            }
            Err(error) => {
                // The transaction fails in any case; find the row for the message.
                for at in 0..=last {
                    let row = batch.rows.get_mut(at..=at).unwrap_or_default();
                    if let Err(found) = self.insert_rows(row).await {
                        return Err(self.at_line(found, batch.line(at)));
                    }
                }
                Err(error)
            }
        }
    }

    /// Inserts a batch while another thread converts the next one. The error of the insert has precedence,
    /// because its line is the earlier one.
    async fn insert_and_read_ahead(&mut self, batch: Batch) -> Result<Option<Batch>, SqlError> {
        scheduling::move_to_pool().await;
        let (reader, interrupts) = (Arc::clone(&self.reader), self.interrupts.clone());
        let read = move || interrupts.sync_scope(|| reader.lock().next_full_batch());
        let next = tokio::task::spawn_blocking(read);
        let inserted = self.insert(batch).await;
        let next = next.await;
        inserted?;
        next.map_err(|error| SqlError::internal(format!("could not read COPY data: {error}")))?
    }

    /// Inserts the full batches of the input so far, as long as `keeps_unread` bytes of it remain.
    async fn insert_full_batches(&mut self, keeps_unread: usize) -> Result<(), SqlError> {
        if self.is_long {
            scheduling::move_to_pool().await;
        }
        let reads_ahead = self.reads_ahead();
        while self.reader.lock().unread_bytes() >= keeps_unread {
            self.wait_for_memory().await?;
            let batch = match self.ready.take() {
                None => self.reader.lock().next_full_batch()?,
                ready => ready,
            };
            match batch {
                None => break,
                Some(batch) if reads_ahead => {
                    self.ready = Box::pin(self.insert_and_read_ahead(batch)).await?;
                }
                Some(batch) => Box::pin(self.insert(batch)).await?,
            }
        }
        Ok(())
    }

    async fn wait_for_memory(&mut self) -> Result<(), SqlError> {
        match self.bytes > LONG_BYTES {
            true => self.interrupts.run(Box::pin(self.admission.renew())).await,
            false => Ok(()),
        }
    }

    fn reads_ahead(&self) -> bool {
        self.bytes >= READ_AHEAD_BYTES
            && self.writer.is_none()
            && self.reader.lock().can_read_ahead()
    }

    async fn consume_chunk(&mut self, chunk: &[u8]) -> Result<(), SqlError> {
        self.interrupts.check()?;
        self.bytes += chunk.len();
        self.wait_for_memory().await?;
        self.reader.lock().push(Some(chunk))?;
        let keeps_unread = if self.reads_ahead() {
            READ_AHEAD_BYTES
        } else {
            0
        };
        self.insert_full_batches(keeps_unread).await?;
        let (held, excluded) = self.reader.lock().held_and_excluded();
        let ready = self.ready.as_ref().map_or(0, |batch| batch.rows.len());
        self.context
            .eval
            .writes()?
            .report_progress(Some(Progress::Copy {
                table: self.table.oid,
                bytes: self.bytes as u64,
                rows: self.count + ready as u64 + held,
                excluded,
            }));
        if let Some(job) = &self.job {
            self.interrupts.run(Box::pin(job.poll(self.count))).await?;
        }
        Ok(())
    }

    async fn consume_rest(&mut self) -> Result<(), SqlError> {
        self.interrupts.check()?;
        self.reader.lock().push(None)?;
        self.insert_full_batches(0).await?;
        let last = self.reader.lock().take_batch();
        Box::pin(self.insert(last)).await?;
        self.context.eval.writes()?.report_progress(None);
        self.reader.lock().report_skipped()
    }
}

/// Whether a row's values caused the error (SQLSTATE classes 22 and 23).
fn is_caused_by_row(error: &SqlError) -> bool {
    error.state.0.starts_with(b"22") || error.state.0.starts_with(b"23")
}

impl CopySink for CopyIn {
    fn shape(&self) -> (usize, bool) {
        self.shape
    }

    fn data<'a>(&'a mut self, chunk: &'a [u8]) -> BoxFuture<'a, Result<(), SqlError>> {
        let interrupts = self.interrupts.clone();
        Box::pin(async move { interrupts.scope(self.consume_chunk(chunk)).await })
    }

    fn done(mut self: Box<Self>) -> BoxFuture<'static, Result<String, SqlError>> {
        Box::pin(async move {
            let interrupts = self.interrupts.clone();
            interrupts.scope(self.consume_rest()).await?;
            if let Some(writer) = &self.writer {
                writer.end()?;
            }
            interrupts
                .run(exec::integrity::run_actions_and_checks(&self.context))
                .await?;
            if let Some(job) = &self.job {
                let ending = job.succeed_in(&self.context.txn, self.count);
                interrupts.run(Box::pin(ending)).await?;
            }
            Ok(format!("COPY {}", self.count))
        })
    }
}

/// Positions of the columns that a COPY names; without a list, of all but the generated ones. Checks that they
/// include those of the FORCE options.
pub(crate) fn copy_columns(
    table: &TableDesc,
    names: &[sqlparser::ast::Ident],
    options: &CopyOptions,
) -> Result<Vec<usize>, SqlError> {
    let positions = if names.is_empty() {
        let plain = table.live_columns().filter(|(_, c)| c.generated.is_none());
        plain.map(|(p, _)| p).collect()
    } else {
        positions_of(table, names.iter().map(|name| &name.value))?
    };
    for (option, names) in options.forced() {
        let forced = positions_of(table, names.iter())?;
        if let Some((name, _)) = (names.iter().zip(forced)).find(|(_, p)| !positions.contains(p)) {
            let message = format!("{option} column \"{name}\" not referenced by COPY");
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
    }
    Ok(positions)
}

/// Resolves a list of columns, that of the statement or of an option.
fn positions_of<'a>(
    table: &TableDesc,
    names: impl Iterator<Item = &'a String>,
) -> Result<Vec<usize>, SqlError> {
    let mut positions = Vec::new();
    for name in names {
        let Some((position, column)) = table.live_columns().find(|(_, c)| c.name == *name) else {
            return Err(SqlError::new(
                SqlState::UNDEFINED_COLUMN,
                format!(
                    "column \"{name}\" of relation \"{}\" does not exist",
                    table.name
                ),
            ));
        };
        if column.generated.is_some() {
            return Err(SqlError::new(
                SqlState::INVALID_COLUMN_REFERENCE,
                format!("column \"{}\" is a generated column", column.name),
            )
            .with_detail("Generated columns cannot be used in COPY."));
        }
        if positions.contains(&position) {
            return Err(SqlError::new(
                SqlState::DUPLICATE_COLUMN,
                format!("column \"{}\" specified more than once", column.name),
            ));
        }
        positions.push(position);
    }
    Ok(positions)
}

/// Resolves the table of a COPY. `direction` is relative to the table: "to" for COPY FROM, "from" for COPY
/// TO.
pub(crate) fn copied_table(
    catalog: &CatalogSnapshot,
    runner: &Runner,
    name: &Name,
    direction: &str,
) -> Result<Arc<TableDesc>, SqlError> {
    let (schema, relation) = names::split(catalog, name)?;
    runner.rights(catalog).check_qualifier(name)?;
    match names::find(
        catalog,
        &runner.values.search_path,
        schema.as_deref(),
        &relation,
    ) {
        Some(Relation::Table(table)) if !table.is_materialized() => Ok(table),
        Some(Relation::View(view))
            if direction == "to"
                && view.has_row_trigger(TriggerTiming::InsteadOf, TriggerEvent::Insert) =>
        {
            Ok(view)
        }
        Some(other) => {
            let error = SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!(
                    "cannot copy {direction} {} \"{}\"",
                    other.kind_name(),
                    other.name()
                ),
            );
            Err(match (&other, direction) {
                (Relation::View(_), "from") => {
                    error.with_hint("Try the COPY (SELECT ...) TO variant.")
                }
                (Relation::View(_), _) => error.with_hint(
                    "To enable copying to a view, provide an INSTEAD OF INSERT trigger.",
                ),
                _ => error,
            })
        }
        None => Err(names::missing(
            catalog,
            "relation",
            schema.as_deref(),
            &relation,
        )),
    }
}

/// Starts COPY FROM STDIN in the transaction of `runner`.
pub(crate) fn copy_in(
    runner: &Runner,
    catalog: &Arc<CatalogSnapshot>,
    name: &Name,
    columns: &[sqlparser::ast::Ident],
    (options, job): (CopyOptions, Option<Arc<ImportJob>>),
    filter: Option<&sqlparser::ast::Expr>,
) -> Result<Outcome, SqlError> {
    let table = copied_table(catalog, runner, name, "to")?;
    let positions = copy_columns(&table, columns, &options)?;
    let attnums = Vec::from_iter(table.columns_at(&positions).map(|column| column.attnum));
    runner
        .rights(catalog)
        .check_columns(&table, Privileges::INSERT, &attnums)?;
    if runner.rights(catalog).is_subject_to_policies(&table) {
        let message = "COPY FROM not supported with row-level security";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Use INSERT statements instead."));
    }
    let eval = runner.eval(catalog);
    let path = Arc::clone(&runner.values.search_path);
    let row = position_columns(&table);
    let visible: Vec<Column> = row.iter().map(|(_, c)| c.clone()).collect();
    let cx = BindContext {
        catalog,
        search_path: &path,
        params: &[],
        eval: eval.as_ref(),
        virtual_table,
    };

    let (generated, is_row_by_row, is_long) = cx.bind(|binder| {
        for (position, _) in table
            .live_columns()
            .filter(|(at, _)| !positions.contains(at))
        {
            binder.default_of(&table, position)?;
        }
        match binder.note_write_of(&table, TriggerEvent::Insert)
            || binder.uses().function_calls() == FunctionCalls::Volatile
        {
            true => Ok((Vec::new(), true, true)),
            false => Ok((
                binder.generated_values(&table, &row)?,
                false,
                binder.uses().has_long_call(),
            )),
        }
    })?;
    let mut defaults = Vec::new();
    for (position, column) in table.live_columns() {
        if column.generated.is_none()
            && !positions.contains(&position)
            && let Some(default) = column_default(catalog, &path, eval.as_ref(), column)?
        {
            defaults.push((position, default));
        }
    }
    let filter = filter.map(|expr| {
        let clause = "COPY FROM WHERE conditions";
        cx.bind(|binder| {
            binder.condition_over_columns(expr, &table.name, &visible, clause, "WHERE")
        })
    });
    let filter = filter.transpose()?;
    let mut context = runner.context(catalog, Arc::from([]));
    context.triggers = is_row_by_row.then(Arc::default);
    context.collect_events(&table);
    let writer = is_row_by_row
        .then(|| RowWriter::begin_load(&table, &context).map(Box::new))
        .transpose()?;
    let shape = (positions.len(), options.format == CopyFormat::Binary);
    let reader = Reader::new(RowConverter {
        table: Arc::clone(&table),
        columns: positions,
        defaults,
        generated,
        filter,
        options,
        eval: Arc::clone(&context.eval),
        header_seen: false,
        is_row_by_row,
        excluded: 0,
        skipped: 0,
    });
    Ok(Outcome::CopyIn(Box::new(CopyIn {
        table,
        shape,
        context,
        interrupts: runner.interrupts.clone(),
        reader: Arc::new(Mutex::new(reader)),
        ready: None,
        count: 0,
        bytes: 0,
        writer,
        is_long,
        job,
        admission: Admission::default(),
    })))
}
