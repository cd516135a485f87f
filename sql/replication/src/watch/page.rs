//! One call of `pontoon_watch`.
//!
//! Invariant: the rows of a watch are those of one point of the stream, and its changes are all that follow that point.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{CatalogSnapshot, ColumnDesc, TableDesc};
use pontoon_catalog::replication::capture::stored_parts;
use pontoon_catalog::replication::record::{
    DescribedColumn, OldRow, RecordedValue, RowEvent, TableDescription,
};
use pontoon_catalog::table::{Layout, key};
use pontoon_engine::context::StatementContext;
use pontoon_engine::run::Runner;
use pontoon_kv::stream::{POSITION_GAP, StreamPoint};
use pontoon_kv::{Key, ScanOptions, Span, Timestamp, Txn};
use pontoon_types::context::fixed_settings::FixedSettings;
use pontoon_types::defined::catalog_text::parse_value;
use pontoon_types::{Datum, Oid, PgType, Representation, io};

use super::position::{Position, Seal};
use super::visible::{GivenRow, RowQuery};
use crate::coverage::{arrive, check_no_writes};
use crate::functions::text;
use crate::lsn::Lsn;
use crate::node::Replication;
use crate::reader::{Change, LogReader, Step};
use crate::state::{self, StateRow, WatchedTable};
use crate::upkeep::WATCH_RETENTION;

const WAIT_DEFAULT: Duration = Duration::from_secs(10);
/// Well below [`WATCH_RETENTION`], so that a watch cannot expire within a call.
const WAIT_MAX: Duration = Duration::from_secs(600);
const ROWS_DEFAULT: usize = 1_000;
const ROWS_MAX: usize = 100_000;
/// A page ends after about this many bytes of rows.
const PAGE_BYTES: usize = 8 << 20;
/// How long a call that has caught up waits for more.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// A call notes that its table is in use if the last note is this old.
const RENEWAL_MS: u64 = 60_000;

/// A row or a change, before the rights of the caller are applied.
struct Candidate {
    /// The position after it.
    position: Position,
    /// `None` for a change of a row, whose kind depends on what the caller sees.
    kind: Option<&'static str>,
    /// The indexes of its old and its new row among the given ones.
    rows: [Option<usize>; 2],
    /// The position and the time of its commit.
    commit: Option<(u64, i64)>,
}

#[derive(Default)]
struct Candidates {
    all: Vec<Candidate>,
    rows: Vec<GivenRow>,
    bytes: usize,
}

impl Candidates {
    fn add_row(&mut self, table: Oid, values: Vec<Datum>) -> usize {
        self.bytes += values.iter().map(Datum::memory).sum::<usize>();
        self.rows.push(GivenRow { table, values });
        self.rows.len() - 1
    }

    fn is_full(&self, rows_max: usize) -> bool {
        self.all.len() >= rows_max || self.bytes >= PAGE_BYTES
    }
}

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message.into())
}

fn gone(position: &Position) -> SqlError {
    let message = format!("the changes after position {position} are no longer kept");
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail(format!(
            "A watch can be resumed for {} minutes, within the limit of max_slot_wal_keep_size.",
            WATCH_RETENTION.as_secs() / 60
        ))
        .with_hint(
            "Begin again without a position, and with snapshot => true for the current rows.",
        )
}

fn rewritten(column: &ColumnDesc) -> SqlError {
    let message = format!(
        "the table was rewritten, and earlier rows have no value for column \"{}\"",
        column.name
    );
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("Begin the watch again.")
}

/// A value of a column as it was, and its attnum, name and type then. `None` if its type has lost or gained a part.
type EarlierValue<'a> = (i16, &'a str, PgType, Option<Datum>);

/// The watched table and the caller, as of one catalog.
struct Watcher<'a> {
    cx: &'a StatementContext,
    catalog: Arc<CatalogSnapshot>,
    query: RowQuery,
}

impl<'a> Watcher<'a> {
    /// With the rights and the rows of now, whatever the caller's transaction reads.
    async fn now(
        cx: &'a StatementContext,
        table: Oid,
        filter: Option<&str>,
    ) -> Result<Self, SqlError> {
        let (txn, catalog) = cx.shared.refresh_catalog().await?;
        let runner = Runner {
            txn,
            read_only: true,
            ..cx.runner()?
        };
        let query = RowQuery::new(runner, Arc::clone(&catalog), table, filter)?;
        Ok(Self { cx, catalog, query })
    }

    fn as_now(
        &self,
        (.., ty, value): EarlierValue<'_>,
        column: &ColumnDesc,
    ) -> Result<Datum, SqlError> {
        let cx = &FixedSettings(self.cx);
        let converted = value.and_then(|value| match value.is_null() || ty.oid == column.ty.oid {
            true => Some(value),
            false => io::input(&io::to_text(&value, ty.oid, cx), column.ty, cx).ok(),
        });
        // The value may be one that the caller must not see.
        converted.ok_or_else(|| {
            let message = format!(
                "an earlier value of column \"{}\" does not fit its present type",
                column.name
            );
            SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_hint("Begin the watch again.")
        })
    }

    /// A row of the watched table or of a descendant, in the columns that the watched table has now.
    fn row_now<'v>(
        &self,
        (table, storage): (Oid, u32),
        earlier: impl Iterator<Item = EarlierValue<'v>>,
    ) -> Result<Vec<Datum>, SqlError> {
        let watched = &self.query.table;
        let mut row = vec![None; watched.columns.len()];
        let own = self
            .catalog
            .tables
            .get(&table)
            .filter(|own| own.storage == storage);
        for value in earlier {
            let name = match self.catalog.tables.contains_key(&table) {
                true => self.catalog.column_name((table, value.0)),
                false => Some(value.1),
            };
            let at = name.and_then(|name| watched.position_of(name));
            if let Some((place, column)) =
                at.and_then(|at| row.get_mut(at).zip(watched.columns.get(at)))
            {
                *place = Some(self.as_now(value, column)?);
            }
        }
        // Only the storage of that time knows what a later column holds in its rows.
        let complete = |(value, column): (Option<Datum>, &ColumnDesc)| {
            if value.is_some() || !column.is_live() {
                return Ok(value.unwrap_or_default());
            }
            let added = own.and_then(|own| own.columns.get(own.position_of(&column.name)?));
            let added = added.ok_or_else(|| rewritten(column))?;
            added.missing.as_ref().map_or(Ok(Datum::Null), |missing| {
                parse_value(missing, column.ty, self.cx)
            })
        };
        row.into_iter()
            .zip(&watched.columns)
            .map(complete)
            .collect()
    }

    fn has_rows_of(&self, description: &TableDescription) -> bool {
        let watched = self.query.table.oid;
        description.table.oid == watched || description.ancestors.contains(&watched)
    }

    /// The recorded text is of no use here: a policy would test the labels of that time.
    fn datum_of(&self, column: &DescribedColumn, value: RecordedValue) -> Option<Datum> {
        match value {
            RecordedValue::Plain(value) => Some(value),
            RecordedValue::Printed { stored, .. } => {
                let parts = stored_parts(column.ty.oid, &self.catalog);
                let is_same = column
                    .type_names
                    .as_ref()
                    .is_none_or(|own| own.parts == parts);
                Representation::of(column.ty.oid)
                    .read(&stored)
                    .ok()
                    .filter(|_| is_same)
            }
        }
    }

    fn add_event(
        &self,
        description: &TableDescription,
        event: &RowEvent,
        to: &mut Candidates,
    ) -> Result<[Option<usize>; 2], SqlError> {
        let table = &description.table;
        if event.kind != b'I' && event.old != OldRow::Whole {
            return Err(SqlError::internal(
                "a watched table has recorded a part of an old row",
            ));
        }
        let [old, new] = event.rows(table)?.map(|row| {
            let earlier =
                table.columns.iter().zip(row?).map(|(own, value)| {
                    (own.attnum, &*own.name, own.ty, self.datum_of(own, value))
                });
            Some(self.row_now((table.oid, table.storage), earlier))
        });
        Ok([old.transpose()?, new.transpose()?].map(|row| Some(to.add_row(table.oid, row?))))
    }

    /// The first changes before `end`. Returns the position after them.
    async fn changes(
        &self,
        from: &Position,
        (end, rows_max): (u64, usize),
        to: &mut Candidates,
    ) -> Result<Position, SqlError> {
        let mut reader =
            LogReader::from_change(&self.cx.shared.engine, self.catalog.database, from.lsn);
        loop {
            self.cx.interrupts.check()?;
            let (at, kind, rows) = match reader.next(end).await? {
                Step::Change(at, Change::Row(description, event))
                    if self.has_rows_of(&description) =>
                {
                    (at, None, self.add_event(&description, &event, to)?)
                }
                Step::Change(at, Change::Truncate { tables, .. })
                    if tables.iter().any(|own| self.has_rows_of(own)) =>
                {
                    let is_whole = tables
                        .iter()
                        .any(|own| own.table.oid == self.query.table.oid);
                    (
                        at,
                        Some(if is_whole { "truncate" } else { "reload" }),
                        [None, None],
                    )
                }
                Step::Change(at, Change::Reload(tables))
                    if tables.contains(&self.query.table.oid) =>
                {
                    (at, Some("reload"), [None, None])
                }
                Step::Change(..) | Step::Commit | Step::Progress => continue,
                Step::End => return Ok(Position::at(reader.position)),
                Step::Trimmed => return Err(gone(from)),
            };
            let (position, commit) = (
                Position::at(at + 1),
                Some((reader.transaction.commit, reader.transaction.time)),
            );
            to.all.push(Candidate {
                position,
                kind,
                rows,
                commit,
            });
            if to.is_full(rows_max) {
                return Ok(Position::at(at + 1));
            }
        }
    }

    /// The first rows of a timestamp from a key on. Returns the position after them.
    async fn rows(
        &self,
        lsn: u64,
        (at, first): (Timestamp, &Key),
        rows_max: usize,
        to: &mut Candidates,
    ) -> Result<Position, SqlError> {
        let txn = self.cx.shared.engine.db.fragment_reader(at, false);
        let then = self.cx.shared.catalog.load(&txn).await?;
        let watched = then.tables.get(&self.query.table.oid).into_iter();
        let mut tables =
            Vec::from_iter(watched.flat_map(|own| then.descendants(own).into_iter().chain([own])));
        tables.sort_by_key(|table| table.storage);
        tables.dedup_by_key(|table| table.storage);
        for table in tables {
            let whole = key::index_span(table.storage, key::PRIMARY);
            let span = Span {
                start: whole.start.max(first.clone()),
                end: whole.end,
            };
            if span.start < span.end
                && self
                    .add_stored(&txn, (table, span), (lsn, rows_max), to)
                    .await?
            {
                return Ok(to
                    .all
                    .last()
                    .map_or(Position::at(lsn), |last| last.position.clone()));
            }
        }
        Ok(Position::at(lsn))
    }

    /// Returns whether the page is full.
    async fn add_stored(
        &self,
        txn: &Txn,
        (table, span): (&TableDesc, Span),
        (lsn, rows_max): (u64, usize),
        to: &mut Candidates,
    ) -> Result<bool, SqlError> {
        let layout = Layout::new(table, self.cx)?;
        let mut scan = txn.scan(
            span,
            ScanOptions {
                limit: Some(rows_max as u64),
                ..ScanOptions::default()
            },
        );
        while let Some(batch) = scan.next_batch().await? {
            for (key, stored) in batch.iter() {
                let values = table
                    .columns
                    .iter()
                    .zip(layout.datums(stored)?)
                    .filter(|(own, _)| own.is_live());
                let earlier =
                    values.map(|(own, value)| (own.attnum, &*own.name, own.ty, Some(value)));
                let row = to.add_row(
                    table.oid,
                    self.row_now((table.oid, table.storage), earlier)?,
                );
                let position = Position {
                    lsn,
                    rows: Some((txn.read_timestamp(), [key, &[0]].concat().into())),
                };
                to.all.push(Candidate {
                    position,
                    kind: Some("row"),
                    rows: [None, Some(row)],
                    commit: None,
                });
                if to.is_full(rows_max) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// The result rows of the candidates that the caller sees. An update across the filter is an insert or a delete.
    async fn results(
        &self,
        candidates: Candidates,
        seal: &Seal,
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        let (mut visible, mut results) = (self.query.visible(&candidates.rows).await?, Vec::new());
        for Candidate {
            position,
            kind,
            rows,
            commit,
        } in candidates.all
        {
            let [old, new] = rows.map(|at| visible.get_mut(at?)?.take());
            let kind = match (kind, &old, &new) {
                (Some(kind), _, _) if rows == [None, None] => kind,
                (_, None, None) => continue,
                (Some(kind), ..) => kind,
                (None, None, _) => "insert",
                (None, _, None) => "delete",
                (None, ..) => "update",
            };
            results.push(result_row(&seal.close(position)?, kind, [old, new], commit));
        }
        Ok(results)
    }
}

fn result_row(
    position: &Position,
    kind: &str,
    [old, new]: [Option<Datum>; 2],
    commit: Option<(u64, i64)>,
) -> Vec<Datum> {
    let (lsn, time) = commit
        .map(|(lsn, time)| (Lsn(lsn).datum(), Datum::Timestamptz(time)))
        .unzip();
    let mut row = vec![Datum::text(position.to_string()), Datum::text(kind)];
    row.extend([old, new, lsn, time].map(Option::unwrap_or_default));
    row
}

/// Has a table record its changes for another hour. Returns since when it does, and the seal of its positions.
/// With `resumed`, it must do so already.
async fn hold(
    node: &Replication,
    cx: &StatementContext,
    table: Oid,
    resumed: Option<&Position>,
) -> Result<((Timestamp, u64), Seal), SqlError> {
    let (engine, database) = (&*cx.shared.engine, cx.catalog.database);
    let id = &state::id_of(&[database, table]);
    let (since, secret, upkeep) = state::update(engine, |txn| async move {
        let (stored, now) = (
            state::get::<WatchedTable>(&txn, id).await?,
            txn.read_timestamp(),
        );
        let since = stored.as_ref().and_then(|own| own.since);
        if let Some(position) = resumed.filter(|_| since.is_none()) {
            return Err(gone(position));
        }
        let secret = stored.as_ref().map_or_else(rand::random, |own| own.secret);
        if since.is_none() {
            check_no_writes(&cx.shared, "begin a watch")?;
        }
        if stored
            .as_ref()
            .is_none_or(|own| now.millis() > own.last_used.millis() + RENEWAL_MS)
        {
            WatchedTable {
                database,
                table,
                since,
                secret,
                last_used: now,
            }
            .put(&txn)?;
        }
        match stored {
            Some(_) => Ok((since, secret, None)),
            None => Ok((since, secret, arrive(engine, &txn).await?)),
        }
    })
    .await?;
    if let Some(job) = upkeep {
        engine.start_job(job).await;
    }
    if let Some(since) = since {
        return Ok((since, Seal::new(&secret)?));
    }
    Box::pin(node.cover(database, |recording| recording.watched.extend([table]))).await?;
    let starting = node.start_consuming(|txn, point| async move {
        let stored = state::get::<WatchedTable>(&txn, id).await?;
        let stored = stored.ok_or_else(|| {
            SqlError::new(
                SqlState::QUERY_CANCELED,
                "the watch has expired before it began",
            )
        })?;
        let since = stored.since.or(Some((point.at, point.position)));
        WatchedTable {
            since,
            last_used: point.at,
            ..stored
        }
        .put(&txn)
    });
    let point = Box::pin(starting).await?;
    Ok(((point.at, point.position), Seal::new(&secret)?))
}

/// The arguments of a call.
struct Request<'a> {
    table: Oid,
    after: Option<Position>,
    filter: Option<&'a str>,
    has_rows: bool,
    wait: Duration,
    rows_max: usize,
}

impl<'a> Request<'a> {
    fn of(args: &'a [Datum]) -> Result<Self, SqlError> {
        let Some(Datum::Oid(table)) = args.first() else {
            return Err(SqlError::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                "the table of a watch must not be null",
            ));
        };
        let wait = match args.get(4) {
            Some(Datum::Interval(wait)) => u64::try_from(wait.total_micros())
                .ok()
                .map(Duration::from_micros),
            _ => Some(WAIT_DEFAULT),
        };
        let rows_max = args
            .get(5)
            .and_then(Datum::as_i64)
            .map_or(Some(ROWS_DEFAULT), |rows| usize::try_from(rows).ok());
        Ok(Self {
            table: *table,
            after: text(args, 1).map(str::parse).transpose()?,
            filter: text(args, 2),
            has_rows: args.get(3).and_then(Datum::as_bool) == Some(true),
            wait: wait
                .filter(|wait| *wait <= WAIT_MAX)
                .ok_or_else(|| invalid("wait must be between 0 and 10 minutes"))?,
            rows_max: rows_max
                .filter(|rows| (1..=ROWS_MAX).contains(rows))
                .ok_or_else(|| invalid(format!("max_rows must be between 1 and {ROWS_MAX}")))?,
        })
    }

    /// Where the call begins, given the present point and since when the table is watched.
    fn start(
        &self,
        point: StreamPoint,
        (since_at, since): (Timestamp, u64),
        seal: &Seal,
    ) -> Result<Position, SqlError> {
        let Some(position) = &self.after else {
            return Ok(Position {
                lsn: point.position,
                rows: self.has_rows.then_some((point.at, Key::new())),
            });
        };
        let at = position.rows.as_ref().map(|(at, _)| *at);
        if position.lsn >= point.position + POSITION_GAP || at > Some(point.at) {
            return Err(invalid(format!("position {position} is in the future"))
                .with_hint("It is that of another cluster."));
        }
        match position.lsn < since || at.is_some_and(|at| at < since_at) {
            true => Err(gone(position)),
            false => seal.open(position).ok_or_else(|| gone(position)),
        }
    }
}

/// The next rows or changes that the caller sees, and then a row with the position after them.
pub(crate) async fn watch(
    node: &Arc<Replication>,
    cx: &StatementContext,
    args: &[Datum],
) -> Result<Vec<Vec<Datum>>, SqlError> {
    let (request, began) = (Request::of(args)?, Instant::now());
    cx.shared.engine.require_change_stream()?;
    cx.shared.prevent_replay();
    // A role without rights makes no table record.
    Watcher::now(cx, request.table, request.filter)
        .await?
        .query
        .visible(&[])
        .await?;
    let (since, seal) = Box::pin(hold(node, cx, request.table, request.after.as_ref())).await?;
    let mut point = node.point(Duration::ZERO).await?;
    let (mut position, mut results) = (request.start(point, since, &seal)?, Vec::new());
    // A first call without rows returns at once, so that the client knows from when on it watches.
    let mut may_go_on = request.after.is_some() || request.has_rows;
    while may_go_on {
        let had_rows = position.rows.is_some();
        if had_rows || position.lsn < point.position {
            let (watcher, mut candidates) = (
                Watcher::now(cx, request.table, request.filter).await?,
                Candidates::default(),
            );
            position = match &position.rows {
                Some((at, first)) => {
                    Box::pin(watcher.rows(
                        position.lsn,
                        (*at, first),
                        request.rows_max,
                        &mut candidates,
                    ))
                    .await?
                }
                None => {
                    Box::pin(watcher.changes(
                        &position,
                        (point.position, request.rows_max),
                        &mut candidates,
                    ))
                    .await?
                }
            };
            if !candidates.all.is_empty() {
                results = Box::pin(watcher.results(candidates, &seal)).await?;
            }
        }
        let is_caught_up = position.rows.is_none() && position.lsn >= point.position;
        let has_ended_rows = had_rows && position.rows.is_none();
        may_go_on = results.is_empty()
            && !has_ended_rows
            && !(is_caught_up && began.elapsed() >= request.wait);
        if may_go_on && is_caught_up {
            tokio::time::sleep(POLL_INTERVAL).await;
            point = node.point(POLL_INTERVAL / 2).await?;
        }
    }
    results.push(result_row(
        &seal.close(position)?,
        "position",
        [None, None],
        None,
    ));
    Ok(results)
}
