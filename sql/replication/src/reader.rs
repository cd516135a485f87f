//! [`LogReader`]: the transactions of one database in the log, change by change. It holds one page of the log and one
//! piece of a record.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use pontoon_base::error::SqlError;
use pontoon_catalog::replication::record::{
    DescribedTable, Event, OldRow, RecordedValue, RowEvent, TableDescription,
};
use pontoon_catalog::store::rows;
use pontoon_engine::{Engine, transaction_id};
use pontoon_kv::Timestamp;
use pontoon_kv::oracle::Timeline;
use pontoon_kv::stream::{self, LogPage, LoggedRecord, POSITION_GAP};
use pontoon_types::{Datum, Oid, are_identical};

use crate::session::OriginLabel;

/// Number of descriptions at which a reader forgets them.
const DESCRIPTIONS_MAX: usize = 4_096;

/// A committed transaction, with the positions of its messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct Commit {
    pub(crate) begin: u64,
    pub(crate) commit: u64,
    pub(crate) end: u64,
    pub(crate) xid: u32,
    /// Microseconds since 1970.
    pub(crate) time: i64,
    pub(crate) origin: Option<OriginLabel>,
}

pub(crate) type Row = Vec<RecordedValue>;

/// A change of a transaction.
pub(crate) enum Change {
    Row(Arc<TableDescription>, RowEvent),
    Truncate {
        tables: Vec<Arc<TableDescription>>,
        cascades: bool,
        restarts_identity: bool,
    },
    Message {
        is_transactional: bool,
        prefix: Bytes,
        content: Bytes,
    },
    /// A schema change has altered the rows of these watched tables. PostgreSQL's plugins have no message for that.
    Reload(Vec<Oid>),
}

/// What a reader finds next.
pub(crate) enum Step {
    /// A change of [`LogReader::transaction`], and its position.
    Change(u64, Change),
    /// The end of that transaction.
    Commit,
    /// It has advanced without a change.
    Progress,
    /// It has reached the position that it was given.
    End,
    /// The log no longer has its position.
    Trimmed,
}

fn are_same(a: &RecordedValue, b: &RecordedValue) -> bool {
    match (a, b) {
        (RecordedValue::Plain(a), RecordedValue::Plain(b)) => are_identical(a, b),
        (RecordedValue::Printed { binary: a, .. }, RecordedValue::Printed { binary: b, .. }) => {
            a == b
        }
        _ => false,
    }
}

/// The rows of an event as PostgreSQL's log has them: of the old one only the replica identity, and that only if it has
/// changed or is FULL. A watch makes writers record more.
pub(crate) fn identity_rows(
    table: &DescribedTable,
    event: &RowEvent,
) -> Result<[Option<Row>; 2], SqlError> {
    let [mut old, new] = event.rows(table)?;
    if event.old == OldRow::Whole
        && table.identity != 'f'
        && let Some(row) = &mut old
    {
        let mut is_needed = false;
        for (at, (value, column)) in row.iter_mut().zip(&table.columns).enumerate() {
            let stays = new
                .as_ref()
                .and_then(|new| new.get(at))
                .is_some_and(|new| are_same(value, new));
            is_needed |= column.is_key && !stays;
            if !column.is_key {
                *value = RecordedValue::Plain(Datum::Null);
            }
        }
        old.take_if(|_| !is_needed);
    }
    Ok([old, new])
}

/// The record that is being read.
struct OpenRecord {
    record: LoggedRecord,
    /// The rest of the current piece, and its position.
    piece: Bytes,
    at: u64,
}

pub(crate) struct LogReader {
    engine: Arc<Engine>,
    database: Oid,
    /// It has returned all transactions that commit before this position.
    pub(crate) position: u64,
    /// It leaves out the changes before this position, too.
    first_change: u64,
    records: VecDeque<LoggedRecord>,
    open: Option<OpenRecord>,
    /// The transaction of the last step.
    pub(crate) transaction: Commit,
    /// The latest description of each table, with its encoding.
    tables: HashMap<Oid, (Bytes, Arc<TableDescription>)>,
    /// The timeline, and the millisecond of the last commit for which it was read.
    timeline: Option<(Timeline, u64)>,
}

impl LogReader {
    /// Reads the whole transactions that commit at or after `position`.
    pub(crate) fn new(engine: &Arc<Engine>, database: Oid, position: u64) -> Self {
        Self {
            engine: Arc::clone(engine),
            database,
            position,
            first_change: 0,
            records: VecDeque::new(),
            open: None,
            transaction: Commit::default(),
            tables: HashMap::new(),
            timeline: None,
        }
    }

    /// Reads the changes at or after `position`, which may lie within a transaction.
    pub(crate) fn from_change(engine: &Arc<Engine>, database: Oid, position: u64) -> Self {
        Self {
            first_change: position,
            ..Self::new(engine, database, position)
        }
    }

    /// Whether it is between transactions.
    pub(crate) fn is_between(&self) -> bool {
        self.open.is_none()
    }

    /// Takes one step. `end` is a position that the log has reached.
    pub(crate) async fn next(&mut self, end: u64) -> Result<Step, SqlError> {
        let Some(open) = &mut self.open else {
            return Box::pin(self.open_next(end)).await;
        };
        if open.piece.is_empty() {
            if open.at >= open.record.commit_position() {
                (self.position, self.open) = (open.record.end_position(), None);
                return Ok(Step::Commit);
            }
            let Some(piece) = open.record.piece_at(&self.engine.db, open.at).await? else {
                return Ok(Step::Trimmed);
            };
            (open.piece, open.at) = (piece.bytes, piece.position);
        }
        let (at, length) = (open.at, open.piece.len());
        let event = Event::take(&mut open.piece)?;
        open.at += (length - open.piece.len()) as u64;
        let change = self.change_of(event)?.filter(|_| at >= self.first_change);
        Ok(change.map_or(Step::Progress, |change| Step::Change(at, change)))
    }

    fn change_of(&mut self, event: Event) -> Result<Option<Change>, SqlError> {
        let described = |table: &Oid| match self.tables.get(table) {
            Some((_, description)) => Ok(Arc::clone(description)),
            None => Err(SqlError::internal(
                "a change lacks the description of its table",
            )),
        };
        Ok(Some(match event {
            Event::Description(bytes) => {
                let table = TableDescription::table_of(&bytes)?;
                if self
                    .tables
                    .get(&table)
                    .is_none_or(|(known, _)| *known != bytes)
                {
                    let description = Arc::new(TableDescription::decode(&bytes)?);
                    self.tables
                        .insert(table, (Bytes::copy_from_slice(&bytes), description));
                }
                return Ok(None);
            }
            Event::Reload(tables) => Change::Reload(tables),
            Event::Row(row) => Change::Row(described(&row.table)?, row),
            Event::Truncate {
                tables,
                cascades,
                restarts_identity,
            } => Change::Truncate {
                tables: tables.iter().map(described).collect::<Result<_, _>>()?,
                cascades,
                restarts_identity,
            },
            Event::Message {
                is_transactional,
                prefix,
                content,
            } => Change::Message {
                is_transactional,
                prefix,
                content,
            },
        }))
    }

    async fn open_next(&mut self, end: u64) -> Result<Step, SqlError> {
        if self.position.saturating_add(POSITION_GAP) > end {
            self.position = self.position.max(end);
            return Ok(Step::End);
        }
        if self.records.is_empty() {
            match stream::read_log(&self.engine.db, self.position).await? {
                LogPage::Trimmed => return Ok(Step::Trimmed),
                LogPage::Records(records) => self.records = records.into(),
            }
        }
        // Before the record is taken, so that a failed step can be repeated.
        let time = self
            .time_of(self.records.front().map(|record| record.commit))
            .await?;
        let Some(record) = self
            .records
            .pop_front_if(|record| record.end_position() <= end)
        else {
            // Only a consumer's own limit can lie within a record.
            if self.records.is_empty() {
                self.position = end;
            }
            return Ok(Step::End);
        };
        if record.scope() != self.database.0 || record.commit_position() < self.position {
            self.position = record.end_position();
            return Ok(Step::Progress);
        }
        if self.tables.len() >= DESCRIPTIONS_MAX {
            self.tables.clear();
        }
        let label = Some(record.label()).filter(|label| !label.is_empty());
        let origin: Option<OriginLabel> = label.map(|label| rows::decode(label)).transpose()?;
        let time = origin
            .as_ref()
            .and_then(|origin| origin.time)
            .unwrap_or(time);
        self.transaction = Commit {
            begin: record.begin_position(),
            commit: record.commit_position(),
            end: record.end_position(),
            xid: u32::try_from(transaction_id(record.start())? & 0xffff_ffff).unwrap_or_default(),
            time,
            origin,
        };
        let (piece, at) = (Bytes::new(), record.begin_position().max(self.first_change));
        self.open = Some(OpenRecord { record, piece, at });
        Ok(Step::Progress)
    }

    /// The real time of a commit. A reading of the timeline serves the commits of one second.
    async fn time_of(&mut self, commit: Option<Timestamp>) -> Result<i64, SqlError> {
        let Some(commit) = commit else {
            return Ok(0);
        };
        let at_ms = commit.millis();
        let (timeline, _) = match self
            .timeline
            .take()
            .filter(|(_, read_ms)| at_ms < read_ms + 1_000)
        {
            Some(known) => self.timeline.insert(known),
            None => self
                .timeline
                .insert((self.engine.db.timeline().await?, at_ms)),
        };
        Ok(timeline.time_of(commit).saturating_mul(1_000))
    }
}
