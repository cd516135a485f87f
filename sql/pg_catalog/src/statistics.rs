//! The statistics of tables in `pg_stats`, `pg_class` and `pg_stat_user_tables`.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::privileges::Privileges;
use pontoon_catalog::desc::{CatalogSnapshot, IndexDesc, RelationKind, TableDesc};
use pontoon_catalog::listing::Listing;
use pontoon_catalog::statistics::{ColumnStatistics, SampledValue, TableStatistics};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, io};

use crate::row::*;

const PAGE_BYTES: f64 = 8_192.0;
/// The assumed size of an index entry.
const ENTRY_BYTES: f64 = 24.0;

fn statistics(listing: &Listing, table: &TableDesc) -> Option<Arc<TableStatistics>> {
    listing
        .statistics
        .as_ref()
        .filter(|_| table.kind == RelationKind::Table)?
        .of(table.storage)
}

#[expect(clippy::cast_possible_truncation, reason = "an estimate")]
fn real(number: f64) -> Datum {
    Datum::Float4(number as f32)
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "an estimate, which saturates"
)]
fn integer(number: f64) -> Datum {
    Datum::Int4(number as i32)
}

/// `relpages` and `reltuples` of a table that has been sampled, or of one of its indexes.
pub(crate) fn size(
    s: &CatalogSnapshot,
    listing: &Listing,
    table: &TableDesc,
    index: Option<&IndexDesc>,
) -> Option<[Datum; 2]> {
    listing.statistics.as_ref()?;
    if table.is_partitioned() && index.is_none() {
        let rows = s
            .descendants(table)
            .into_iter()
            .filter_map(|partition| Some(statistics(listing, partition)?.rows));
        return Some([Datum::Int4(-1), real(rows.reduce(|sum, more| sum + more)?)]);
    }
    let known = statistics(listing, table)?;
    let (rows, bytes) = match index {
        Some(index) => (
            (known.rows * known.indexes.get(&index.id).map_or(1.0, |own| own.share)).round(),
            ENTRY_BYTES,
        ),
        None => (known.rows, known.row_bytes),
    };
    Some([integer((rows * bytes / PAGE_BYTES).ceil()), real(rows)])
}

/// Values as the text of an array, which stands for PostgreSQL's `anyarray`.
fn array_text<'v>(
    values: impl Iterator<Item = &'v SampledValue>,
    ty: PgType,
    cx: &dyn EvalContext,
) -> Datum {
    let text = |value: &Datum, ty| {
        let mut text = String::new();
        io::output(value, ty, cx, &mut text);
        Datum::text(text)
    };
    let items = Vec::from_iter(values.map(|own| text(&own.value, ty)));
    if items.is_empty() {
        NULL
    } else {
        text(&array(Oid::TEXT, items), PgType::new(Oid::TEXT_ARRAY))
    }
}

fn stats_row(names: [&str; 3], ty: PgType, column: &ColumnStatistics, cx: &dyn EvalContext) -> Row {
    let mut common = Vec::from_iter(&column.common);
    common.sort_by(|a, b| b.1.total_cmp(&a.1));
    let shares = Vec::from_iter(common.iter().map(|(_, share)| real(*share)));
    let mut row = Vec::from(names.map(Datum::text));
    row.extend([
        Datum::Bool(false),
        real(column.null_share),
        integer(column.value_bytes),
        real(column.distinct),
        array_text(common.iter().map(|(value, _)| value), ty, cx),
        if shares.is_empty() {
            NULL
        } else {
            array(Oid::FLOAT4, shares)
        },
        array_text(column.bounds.iter(), ty, cx),
        column.correlation.map_or(NULL, real),
        NULL,
        NULL,
        NULL,
    ]);
    row
}

/// A role sees the columns that it may read, unless policies hide rows from it.
pub(crate) fn pg_stats(
    s: &CatalogSnapshot,
    listing: &Listing,
    cx: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    // The statistics are those of today, and so are the rights to them.
    let s = s.present.as_deref().unwrap_or(s);
    let (rights, mut rows) = (s.rights(cx.current_role()), Vec::new());
    for table in listing.tables(s) {
        let Some(known) =
            statistics(listing, table).filter(|_| !rights.is_subject_to_policies(table))
        else {
            continue;
        };
        for (_, column) in table.live_columns() {
            let readable = known.column(column).filter(|_| {
                rights
                    .check_columns(table, Privileges::SELECT, &[column.attnum])
                    .is_ok()
            });
            rows.extend(readable.map(|own| {
                stats_row(
                    [&table.schema_name, &table.name, &column.name],
                    column.ty,
                    own,
                    cx,
                )
            }));
        }
        for index in table
            .indexes
            .iter()
            .filter(|_| rights.has_privileges_of(table.owner))
        {
            for (at, own) in known
                .indexes
                .get(&index.id)
                .into_iter()
                .flat_map(|own| &own.expressions)
            {
                let key = index
                    .columns
                    .get(*at)
                    .and_then(|key| key.name_and_type(table));
                rows.extend(key.map(|(name, ty)| {
                    stats_row([&table.schema_name, &index.name, name], ty, own, cx)
                }));
            }
        }
    }
    Ok(rows)
}

/// Has the rows and the time of the last sample. The other counters are not tracked, and NULL.
pub(crate) fn pg_stat_tables(
    s: &CatalogSnapshot,
    listing: &Listing,
    _: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    let row = |table: &Arc<TableDesc>| {
        let mut row = vec![
            Datum::Oid(table.oid),
            Datum::text(&*table.schema_name),
            Datum::text(&*table.name),
        ];
        if let Some(known) = statistics(listing, table) {
            row.resize(11, NULL);
            #[expect(clippy::cast_possible_truncation, reason = "a count")]
            row.push(Datum::Int8(known.rows as i64));
            row.resize(17 + usize::from(known.is_automatic), NULL);
            row.push(Datum::Timestamptz(known.sampled_at));
        }
        row.resize(23, NULL);
        row
    };
    Ok(listing
        .tables(s)
        .into_iter()
        .filter(|table| table.kind == RelationKind::Table)
        .map(row)
        .collect())
}
