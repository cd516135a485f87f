//! `pontoon_diff`: compares the rows of a table at two timestamps.

use std::cmp::Ordering;
use std::fmt::Write as _;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::Catalogs;
use pontoon_catalog::desc::{RelationKind, TableDesc};
use pontoon_catalog::table::{Layout, key};
use pontoon_kv::{Db, KvBatch, Scan, ScanOptions, Timestamp, TxnOptions, keys};
use pontoon_types::json::parse_value;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, io};

use super::Values;
use super::executor::Executor;
use crate::ExecContext;

/// A scan of a table as of a timestamp, in key order.
struct HistoricalScan {
    table: Arc<TableDesc>,
    /// The positions of the columns that the role may read.
    shown: Vec<usize>,
    layout: Layout,
    /// Length of the table's key prefix, which is left out when the keys of two scans are compared.
    prefix: usize,
    scan: Scan,
    batch: KvBatch,
    /// Index of the next row in `batch`.
    row: usize,
}

impl HistoricalScan {
    /// `None` if the table did not exist at that time.
    async fn open(
        store: &Db,
        table: Oid,
        at: Timestamp,
        cx: &ExecContext,
    ) -> Result<Option<Self>, SqlError> {
        let options = TxnOptions {
            as_of: Some(at),
            ..TxnOptions::default()
        };
        let txn = store.begin(options).await?;
        let catalog = Catalogs::default()
            .of(cx.catalog.database)
            .load(&txn)
            .await?;
        let Some(table) = catalog.tables.get(&table).map(Arc::clone) else {
            return Ok(None);
        };
        if table.is_partitioned() {
            return Err(SqlError::unsupported("pontoon_diff of a partitioned table")
                .with_hint("Compare its partitions."));
        }
        if table.kind != RelationKind::Table {
            let message = format!("\"{}\" is not a table", table.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        let rights = cx.catalog.rights(cx.eval.current_role());
        rights.check_reads_all_history(&table)?;
        let shown = table
            .live_columns()
            .filter(|(_, column)| !rights.is_column_withdrawn(&table, column.attnum));
        let shown = Vec::from_iter(shown.map(|(position, _)| position));
        // The values are printed by the types of the statement's catalog.
        let types = table
            .columns_at(&shown)
            .filter_map(|column| column.ty.oid.underlying_user_type());
        cx.catalog
            .check_reads_values_of(&catalog.dependencies(types.collect()))?;
        let span = key::index_span(table.storage, key::PRIMARY);
        Ok(Some(Self {
            shown,
            layout: Layout::new(&table, &*cx.eval)?,
            prefix: keys::table_span(table.storage).start.len(),
            table,
            scan: txn.scan(span, ScanOptions::default()),
            batch: KvBatch::default(),
            row: 0,
        }))
    }

    /// Fetches the next batch if the current one is exhausted.
    async fn fill(&mut self) -> Result<(), SqlError> {
        if self.row >= self.batch.len() {
            self.batch = self.scan.next_batch().await?.unwrap_or_default();
            self.row = 0;
        }
        Ok(())
    }

    /// Key and value of the next row.
    fn peek(&self) -> Option<(&[u8], &[u8])> {
        let (key, value) = self.batch.row(self.row);
        let key = key.get(self.prefix..)?;
        (self.row < self.batch.len()).then_some((key, value))
    }

    /// The next row as JSON.
    fn json(&self, eval: &dyn EvalContext) -> Result<Option<String>, SqlError> {
        let Some((_, value)) = self.peek() else {
            return Ok(None);
        };
        let row = self.layout.datums(value)?;
        let mut text = String::from("{");
        for (position, column) in self.shown.iter().zip(self.table.columns_at(&self.shown)) {
            if text.len() > 1 {
                text.push(',');
            }
            let value = row.get(*position).unwrap_or(&Datum::Null);
            let _ = write!(text, "{}:", quoted(&column.name));
            text.push_str(&json_of(value, column.ty, eval));
        }
        text.push('}');
        Ok(Some(parse_value(&text)?.to_text()))
    }
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Formats a value as JSON. Types without a JSON equivalent become strings.
fn json_of(value: &Datum, ty: pontoon_types::PgType, eval: &dyn EvalContext) -> String {
    let mut text = String::new();
    match value {
        Datum::Null => return "null".to_owned(),
        Datum::Json(json) => return json.to_string(),
        Datum::Bool(value) => return value.to_string(),
        _ => {
            io::output(value, ty, eval, &mut text);
        }
    }
    let is_number = matches!(
        value,
        Datum::Int2(_)
            | Datum::Int4(_)
            | Datum::Int8(_)
            | Datum::Float4(_)
            | Datum::Float8(_)
            | Datum::Numeric(_)
    );
    if is_number && serde_json::from_str::<serde_json::Number>(&text).is_ok() {
        text
    } else {
        quoted(&text)
    }
}

impl Executor {
    /// The rows of a table that differ between two timestamps, as (change, old row, new row). The second
    /// timestamp defaults to now; one up to a second ahead counts as now. For the memory limit, a result row
    /// with its two JSON texts counts as 12 values.
    pub(super) async fn diff(&self, store: &Db, args: &[Datum]) -> Result<Vec<Values>, SqlError> {
        let eval = self.cx.eval.as_ref();
        let (now, timeline) = (store.now().await?, store.timeline().await?);
        let timestamp_of = |micros: i64| {
            let at = timeline.timestamp_at(micros.div_euclid(1_000).max(0), now)?;
            if at.millis() > now.millis() + 1_000 {
                let message = "pontoon_diff: timestamp is in the future";
                return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
            }
            Ok(at.min(now))
        };
        let (table, from, to) = match args {
            [Datum::Oid(table), Datum::Timestamptz(from)] => (*table, timestamp_of(*from)?, now),
            [
                Datum::Oid(table),
                Datum::Timestamptz(from),
                Datum::Timestamptz(to),
            ] => (*table, timestamp_of(*from)?, timestamp_of(*to)?),
            _ => return Err(SqlError::internal("unexpected function arguments")),
        };
        self.cx
            .catalog
            .rights(eval.current_role())
            .check_history(table)?;
        let mut old = HistoricalScan::open(store, table, from, &self.cx).await?;
        let mut new = HistoricalScan::open(store, table, to, &self.cx).await?;
        if old.is_none() && new.is_none() {
            let message = "pontoon_diff: the table did not exist at either timestamp";
            return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message));
        }
        let mut rows = Vec::new();
        let mut compared = 0_u64;
        loop {
            for side in [&mut old, &mut new].into_iter().flatten() {
                side.fill().await?;
            }
            let before = old.as_ref().and_then(HistoricalScan::peek);
            let after = new.as_ref().and_then(HistoricalScan::peek);
            let order = match (before, after) {
                (None, None) => return Ok(rows),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((before, _)), Some((after, _))) => before.cmp(after),
            };
            if order != Ordering::Equal || before.map(|row| row.1) != after.map(|row| row.1) {
                let json = |side: &Option<HistoricalScan>, has_row: bool| match side {
                    Some(side) if has_row => side.json(eval),
                    _ => Ok(None),
                };
                let old_json = json(&old, order != Ordering::Greater)?;
                let new_json = json(&new, order != Ordering::Less)?;
                let change = match order {
                    Ordering::Less => "delete",
                    Ordering::Greater => "insert",
                    Ordering::Equal => "update",
                };
                // The row may have been rewritten with the same values.
                if old_json != new_json {
                    let json = |text: Option<String>| {
                        text.map_or(Datum::Null, |text| Datum::Json(text.into()))
                    };
                    rows.push(vec![Datum::text(change), json(old_json), json(new_json)]);
                    self.reserve_rows(1, 12)?;
                }
            }
            if order != Ordering::Greater
                && let Some(old) = &mut old
            {
                old.row += 1;
            }
            if order != Ordering::Less
                && let Some(new) = &mut new
            {
                new.row += 1;
            }
            compared += 1;
            if compared.is_multiple_of(1_024) {
                self.pause().await?;
            }
        }
    }
}
