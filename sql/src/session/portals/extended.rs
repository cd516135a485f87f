//! The extended protocol: Parse, Bind, Describe, Execute, Close.

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::scheduling;
use pontoon_bind::tree::OutputColumn;
use pontoon_engine::context::now_micros;
use pontoon_engine::cursors::cursor_keys::CursorKey;
use pontoon_engine::cursors::cursor_rows::CursorRows;
use pontoon_engine::cursors::later_rows::{LaterRows, cannot_be_run};
use pontoon_engine::run::ReadyRows;
use pontoon_exec::unlocked::RowDemand;
use pontoon_parse::statement::StatementClass;
use pontoon_parse::{Parsed, Statement};
use pontoon_plan::result::{
    Format, Outcome, ResultStream, StatementDescription, TransactionStatus, WireValue,
};
use pontoon_types::context::backend::ListedCursor;
use pontoon_types::encoding::binary_is_text;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, io};

use super::prepared::{Prepared, explained_or_declared_statement, is_query_or_dml};
use crate::session::portals::prefetch::PipelinedStatement;
use crate::session::state::{Session, StatementToRun};

/// The columns of a portal and the format of each.
type PortalColumns = (Arc<[OutputColumn]>, Vec<Format>);

/// A prepared statement with the parameter values and result formats of a Bind message.
pub(crate) struct Portal {
    pub(in crate::session) prepared: Arc<Prepared>,
    params: Arc<[Datum]>,
    pub(in crate::session) formats: Vec<Format>,
    started: bool,
    /// Keeps a portal with a name in `pg_cursors`.
    _listed: Option<Arc<Mutex<CursorKey>>>,
    /// The rest of its result, after it has reached a row limit.
    pub(in crate::session) suspended: Option<Box<ResultStream>>,
    /// The rows after those, if they wait for their Execute.
    pub(in crate::session) later: Option<LaterRows>,
}

impl Portal {
    /// The portal's statement and parameters.
    pub(in crate::session) fn to_pipelined(&self) -> PipelinedStatement {
        (Arc::clone(&self.prepared), Arc::clone(&self.params))
    }

    /// Whether execution has started.
    pub(in crate::session) fn is_started(&self) -> bool {
        self.started
    }

    fn is_query(&self) -> bool {
        matches!(self.prepared.parsed.statement, Statement::Query(_))
    }
}

/// The row of `pg_cursors` for a portal.
pub(in crate::session) fn listed_portal(name: &str, parsed: &Parsed) -> ListedCursor {
    ListedCursor {
        name: name.to_owned(),
        text: Arc::clone(&parsed.text),
        created: now_micros(),
        is_holdable: false,
        is_binary: false,
        is_scrollable: false,
    }
}

fn no_portal(name: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_CURSOR_NAME,
        if name.is_empty() {
            "portal \"\" does not exist".to_owned()
        } else {
            format!("portal \"{name}\" does not exist")
        },
    )
}

impl Session {
    /// Parse.
    pub async fn prepare(&mut self, name: &str, sql: &str, types: &[Oid]) -> Result<(), SqlError> {
        self.reset_cancel_and_deadline();
        self.report_active(sql, now_micros());
        let interrupts = self.interrupts();
        let result = match self.admit_text(sql).await {
            Ok(()) => interrupts.scope(self.try_prepare(name, sql, types)).await,
            refused => refused,
        };
        if result.is_err() {
            self.abort();
        }
        result
    }

    fn try_prepare<'a>(
        &'a mut self,
        name: &'a str,
        sql: &'a str,
        types: &'a [Oid],
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let mut parsed = self.parse(sql)?;
            if parsed.len() > 1 {
                return Err(SqlError::new(
                    SqlState::SYNTAX_ERROR,
                    "cannot insert multiple commands into a prepared statement",
                ));
            }
            let parsed = parsed.pop().unwrap_or_else(|| {
                Arc::new(Parsed {
                    text: Arc::from(""),
                    fingerprint: 0,
                    statement: Statement::Empty,
                    as_of: None,
                    offset: 0,
                    notices: Vec::new(),
                })
            });
            self.shared.notice_all(&parsed.notices);
            self.check_not_failed(&parsed.statement)?;
            if name.is_empty() {
                self.named.statements.lock().remove("");
            } else if self.named.statement(name).is_some() {
                return Err(SqlError::new(
                    SqlState::DUPLICATE_PREPARED_STATEMENT,
                    format!("prepared statement \"{name}\" already exists"),
                ));
            }
            let prepared = self.make_prepared(parsed, types).await?;
            self.put_statement(name, prepared, None);
            Ok(())
        })
    }

    pub(crate) async fn make_prepared(
        &mut self,
        parsed: Arc<Parsed>,
        types: &[Oid],
    ) -> Result<Prepared, SqlError> {
        if is_query_or_dml(&parsed.statement) {
            return self.bind_first(parsed, types).await;
        }
        let inner = match explained_or_declared_statement(&parsed).map(Arc::new) {
            Some(inner) => Some(self.bind_first(inner, types).await?),
            None => None,
        };
        let output = self.utility_columns(&parsed.statement);
        Ok(Prepared::utility(parsed, output, inner))
    }

    /// Resolves names and types for the first time. Part of Parse, not of the Bind message.
    async fn bind_first(
        &mut self,
        parsed: Arc<Parsed>,
        types: &[Oid],
    ) -> Result<Prepared, SqlError> {
        if let Some(when) = &parsed.as_of
            && let Some((runner, catalog)) = Box::pin(self.past_for_prepare(when)).await
        {
            let types = Self::declared_param_types(types);
            return Prepared::query_or_dml(parsed, None, &types, &runner, &catalog);
        }
        // The runner holds the settings and the transaction of this statement.
        let (mut runner, mut catalog) = self.catalog_for_lookup().await?;
        if self
            .wait_for_target(&parsed.statement, &runner, &catalog)
            .await?
        {
            (runner, catalog) = self.catalog_for_lookup().await?;
        }
        let types = Self::declared_param_types(types);
        self.choose_catalog(&mut runner, &mut catalog, &|runner, catalog| {
            Ok(runner
                .bind(catalog, &parsed.statement, &types)?
                .dependencies)
        })
        .await?;
        let recent = self.recent.of(&parsed);
        let prepared = Prepared::query_or_dml(
            Arc::clone(&parsed),
            recent.as_deref(),
            &types,
            &runner,
            &catalog,
        )?;
        if self.in_block()
            && let Some(used) = prepared.dependencies()
        {
            self.shared.note_partitions_in_use(&runner.txn, &used);
        }
        if !(prepared.is_long() && scheduling::is_on_session_thread()) {
            return Ok(prepared);
        }
        // The statement calls a potentially slow function. The binder does not constant-fold such a call on a
        // thread that serves other sessions, so bind again on the thread pool for long statements.
        scheduling::move_to_pool().await;
        Prepared::query_or_dml(parsed, recent.as_deref(), &types, &runner, &catalog)
    }

    /// Describe of a statement.
    pub fn describe_statement(&mut self, name: &str) -> Result<StatementDescription, SqlError> {
        let prepared = match self.statement_named(name) {
            Ok(prepared) => prepared,
            Err(error) => {
                self.abort();
                return Err(error);
            }
        };
        let columns = prepared
            .output
            .clone()
            .or_else(|| self.utility_columns(&prepared.parsed.statement));
        Ok(StatementDescription {
            parameters: prepared.declared_params(),
            columns,
        })
    }

    /// Bind.
    pub async fn bind(
        &mut self,
        portal: &str,
        statement: &str,
        parameters: Vec<WireValue>,
        result_formats: &[Format],
    ) -> Result<(), SqlError> {
        self.reset_cancel_and_deadline();
        let interrupts = self.interrupts();
        let loaded = self.statement_to_bind(statement).await;
        let result = loaded.and_then(|prepared| {
            interrupts.sync_scope(|| {
                self.try_bind(portal, statement, prepared, parameters, result_formats)
            })
        });
        if result.is_err() {
            self.abort();
        }
        result
    }

    /// Looks a statement up. Loads the current catalog if a parameter has a user-defined type: its value may
    /// be an enum label added since Parse.
    async fn statement_to_bind(&mut self, name: &str) -> Result<Arc<Prepared>, SqlError> {
        let prepared = self.statement_named(name)?;
        self.check_not_failed(&prepared.parsed.statement)?;
        if prepared
            .params
            .iter()
            .any(|ty| ty.underlying_user_type().is_some())
        {
            self.newest_for_lookup().await?;
        }
        Ok(prepared)
    }

    fn try_bind(
        &mut self,
        portal: &str,
        statement: &str,
        prepared: Arc<Prepared>,
        parameters: Vec<WireValue>,
        result_formats: &[Format],
    ) -> Result<(), SqlError> {
        if !portal.is_empty()
            && (self.portals.contains_key(portal) || self.named.has_cursor(portal))
        {
            return Err(SqlError::new(
                SqlState::DUPLICATE_CURSOR,
                format!("cursor \"{portal}\" already exists"),
            ));
        }
        if parameters.len() != prepared.params.len() {
            return Err(SqlError::new(
                SqlState::PROTOCOL_VIOLATION,
                format!(
                    "bind message supplies {} parameters, but prepared statement \"{statement}\" \
                     requires {}",
                    parameters.len(),
                    prepared.params.len()
                ),
            ));
        }
        let params = self.decode_parameters(&prepared, &parameters)?;
        let columns = prepared.output.as_ref().map_or(0, |o| o.len());
        let formats = match result_formats {
            [] => vec![Format::Text; columns],
            [one] => vec![*one; columns],
            many if many.len() == columns || columns == 0 => many.to_vec(),
            many => {
                return Err(SqlError::new(
                    SqlState::PROTOCOL_VIOLATION,
                    format!(
                        "bind message has {} result formats but query has {columns} columns",
                        many.len()
                    ),
                ));
            }
        };
        let bound = Portal {
            _listed: (!portal.is_empty()).then(|| {
                self.shared
                    .cursor_keys
                    .declare(CursorRows::new(listed_portal(portal, &prepared.parsed), &[]).key())
            }),
            prepared,
            params,
            formats,
            started: false,
            suspended: None,
            later: None,
        };
        self.portals.insert(portal.to_owned(), bound);
        Ok(())
    }

    /// Decodes the parameters of a statement.
    pub(in crate::session) fn decode_parameters(
        &self,
        prepared: &Prepared,
        parameters: &[WireValue],
    ) -> Result<Arc<[Datum]>, SqlError> {
        if parameters.is_empty() {
            return Ok(Arc::from([]));
        }
        let eval = self.context_with_fallback_catalog(None);
        let mut values = Vec::with_capacity(parameters.len());
        for (number, (value, oid)) in parameters.iter().zip(&prepared.params).enumerate() {
            values.push(decode(value, *oid, number, eval.as_ref())?);
        }
        Ok(values.into())
    }

    /// Describe of a portal: its columns and their formats, `None` without rows.
    pub fn describe_portal(&mut self, name: &str) -> Result<Option<PortalColumns>, SqlError> {
        let Some(portal) = self.portals.get(name) else {
            if let Some(cursor) = self.named.cursors.lock().get(name) {
                return Ok(Some((
                    Arc::clone(&cursor.rows.columns),
                    cursor.formats.clone(),
                )));
            }
            self.abort();
            return Err(no_portal(name));
        };
        let columns = portal
            .prepared
            .output
            .clone()
            .or_else(|| self.utility_columns(&portal.prepared.parsed.statement));
        Ok(columns.map(|columns| {
            let mut formats = portal.formats.clone();
            let fill = match formats.as_slice() {
                [one] => *one,
                _ => Format::Text,
            };
            formats.resize(columns.len(), fill);
            (columns, formats)
        }))
    }

    /// Execute: starts a portal, once. If it reaches a row limit, the server hands the rest of the result to
    /// [`Self::suspend_portal`]. `is_last` says that Sync follows, and so ends an implicit transaction.
    pub async fn execute(
        &mut self,
        portal: &str,
        rows_max: usize,
        is_last: bool,
    ) -> Result<Outcome, SqlError> {
        self.begin_command();
        let interrupts = self.interrupts();
        self.is_implicit_execute = !self.in_block();
        let demand = match rows_max {
            usize::MAX => RowDemand::All,
            rows if is_last && !self.in_block() => RowDemand::First(rows as u64),
            rows => RowDemand::Portal(rows),
        };
        let running = async {
            let ends =
                |own: &Portal| own.prepared.parsed.statement.class() == StatementClass::EndsBlock;
            if self.has_waiting_portal(Some(portal)) && !self.portals.get(portal).is_none_or(ends) {
                self.start_waiting_portals(Some(portal)).await?;
            }
            let is_whole_txn = is_last && self.is_before_first_statement();
            self.start_portal(portal, demand, is_whole_txn).await
        };
        let result = interrupts.scope(running).await;
        self.is_implicit_execute = false;
        if result.is_err() {
            self.abort();
        }
        result
    }

    /// Keeps the rest of a portal's result for the next Execute or FETCH.
    pub fn suspend_portal(&mut self, name: &str, rest: Box<ResultStream>) {
        if let Some(portal) = self.portals.get_mut(name) {
            portal.suspended = Some(rest);
        }
    }

    /// Execute of a suspended portal, or of a cursor, which moves by at most `rows_max` rows. `None` for any other
    /// portal.
    pub async fn resume_portal(
        &mut self,
        name: &str,
        rows_max: usize,
    ) -> Result<Option<Box<ResultStream>>, SqlError> {
        let Some(portal) = self.portals.get(name) else {
            return match self.named.has_cursor(name) {
                true => self.execute_cursor(name, rows_max).await.map(Some),
                false => Err(no_portal(name)),
            };
        };
        self.check_not_failed(&portal.prepared.parsed.statement)?;
        let Some(portal) = self.portals.get_mut(name) else {
            return Ok(None);
        };
        let (mut rest, mut later) = (portal.suspended.take(), portal.later.clone());
        if let Some(rest) = rest.as_mut().filter(|_| later.is_some()) {
            self.begin_command();
            self.has_open_readers = true;
            let rows = Box::pin(self.fetch_later(name, &mut later, rows_max)).await?;
            rest.source = Box::new(ReadyRows(Some(rows)));
            if let Some(portal) = self.portals.get_mut(name) {
                portal.later = later;
            }
        }
        Ok(rest)
    }

    /// The portals with a name, other than `except`, whose queries have no snapshot yet.
    fn waiting_portals(&self, except: Option<&str>) -> impl Iterator<Item = &String> {
        self.portals.iter().filter_map(move |(name, own)| {
            let is_waiting = !name.is_empty() && !own.started && Some(name.as_str()) != except;
            (is_waiting && own.is_query() && own.prepared.parsed.as_of.is_none()).then_some(name)
        })
    }

    pub(in crate::session) fn has_waiting_portal(&self, except: Option<&str>) -> bool {
        self.waiting_portals(except).next().is_some() && self.status() != TransactionStatus::Failed
    }

    /// Gives them their snapshots before another statement runs, since PostgreSQL takes them at Bind.
    pub(in crate::session) fn start_waiting_portals<'a>(
        &'a mut self,
        except: Option<&'a str>,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let query = Arc::clone(&self.shared.query.lock());
            for name in Vec::from_iter(self.waiting_portals(except).cloned()) {
                let outcome = self
                    .start_portal(&name, RowDemand::Portal(0), false)
                    .await?;
                if let Outcome::Rows { source, tag, .. } = outcome {
                    self.suspend_portal(&name, Box::new(ResultStream::new(source, tag, None)));
                } else if let Some(portal) = self.portals.get_mut(&name) {
                    portal.started = false;
                }
            }
            self.report_active(&query, self.statement_time);
            *self.shared.query.lock() = query;
            Ok(())
        })
    }

    /// Runs the statement of a portal. `demand` concerns only a query.
    pub(in crate::session) fn start_portal<'a>(
        &'a mut self,
        name: &'a str,
        demand: RowDemand,
        is_whole_txn: bool,
    ) -> BoxFuture<'a, Result<Outcome, SqlError>> {
        Box::pin(async move {
            let Some(portal) = self.portals.get_mut(name) else {
                return Err(no_portal(name));
            };
            if std::mem::replace(&mut portal.started, true) {
                return Err(cannot_be_run(name));
            }
            let demand = if portal.is_query() {
                demand
            } else {
                RowDemand::All
            };
            let prepared = Arc::clone(&portal.prepared);
            let params = Arc::clone(&portal.params);
            self.advance_pipeline(&prepared);
            self.has_open_readers = self.has_open_portals(Some(name));
            let parsed = Arc::clone(&prepared.parsed);
            if !is_query_or_dml(&parsed.statement) {
                self.text = Arc::clone(&parsed.text);
            }
            self.report_active(&parsed.text, self.statement_time);
            self.shared.query.lock().clone_from(&parsed.text);
            self.record_and_log_start(&parsed);
            if parsed.as_of.is_some() {
                Box::pin(self.apply_as_of(&parsed, &params, &prepared.params)).await?;
            }
            let work = StatementToRun::Prepared(prepared);
            if is_query_or_dml(&parsed.statement) {
                self.check_not_failed(&parsed.statement)?;
                self.demand = demand;
                let outcome = self.run_bound(&work, params, is_whole_txn).await;
                if let Some(later) = self.take_later()
                    && let Some(portal) = self.portals.get_mut(name)
                {
                    portal.later = Some(later);
                }
                return outcome;
            }
            self.dispatch(&parsed.statement, work, params, is_whole_txn)
                .await
        })
    }

    /// Close of a statement.
    pub fn close_statement(&mut self, name: &str) {
        self.remove_statement(name);
    }

    /// Close of a portal or a cursor.
    pub fn close_portal(&mut self, name: &str) {
        self.portals.remove(name);
        self.named.cursors.lock().remove(name);
    }
}

/// Decodes the parameter at zero-based position `number` as a value of type `oid`.
fn decode(
    value: &WireValue,
    oid: Oid,
    number: usize,
    eval: &dyn EvalContext,
) -> Result<Datum, SqlError> {
    let Some(bytes) = &value.bytes else {
        return Ok(Datum::Null);
    };
    let converted = match eval.client_encoding() {
        Some(encoding) if value.format == Format::Text || binary_is_text(oid)? => {
            Some(encoding.decode(bytes)?)
        }
        _ => None,
    };
    let bytes = converted.as_ref().map_or(&bytes[..], String::as_bytes);
    match value.format {
        Format::Binary => io::receive(bytes, oid, eval)
            .map_err(|e| e.with_context(format!("unnamed portal parameter ${}", number + 1))),
        Format::Text => {
            let text = std::str::from_utf8(bytes).map_err(|e| {
                let bad = bytes.get(e.valid_up_to()).copied().unwrap_or_default();
                SqlError::new(
                    SqlState::CHARACTER_NOT_IN_REPERTOIRE,
                    format!("invalid byte sequence for encoding \"UTF8\": 0x{bad:02x}"),
                )
            })?;
            if text.contains('\0') {
                return Err(SqlError::new(
                    SqlState::CHARACTER_NOT_IN_REPERTOIRE,
                    "invalid byte sequence for encoding \"UTF8\": 0x00",
                ));
            }
            io::input(text, PgType::new(oid), eval).map_err(|e| {
                e.with_context(format!(
                    "unnamed portal parameter ${} = '{text}'",
                    number + 1
                ))
            })
        }
    }
}
