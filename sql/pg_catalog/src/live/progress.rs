//! pg_stat_progress_copy and pg_stat_progress_create_index: the long statements of all sessions.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_types::Datum;
use pontoon_types::context::backend::Progress;
use pontoon_types::registry::EvalContext;

use crate::row::*;

fn count(number: u64) -> Datum {
    Datum::Int8(i64::try_from(number).unwrap_or(i64::MAX))
}

/// A row for each session for whose progress `columns` returns values: the session's pid, the OID and name of
/// its database, then those values.
fn rows(
    catalog: &CatalogSnapshot,
    cx: &dyn EvalContext,
    columns: fn(Progress) -> Option<Row>,
) -> Result<Vec<Row>, SqlError> {
    let rights = catalog.rights(cx.current_role());
    let rows = cx
        .cluster()?
        .backends_with_progress()?
        .into_iter()
        .filter_map(|backend| {
            let database = catalog.databases.0.get(&backend.database);
            let mut row = vec![
                Datum::Int4(backend.pid),
                Datum::Oid(backend.database),
                text_or_null(database.map(|database| database.name.as_str())),
            ];
            let is_shown = rights.may_watch(backend.role);
            let values = columns(backend.activity.progress?)?.into_iter();
            row.extend(values.map(|value| if is_shown { value } else { NULL }));
            Some(row)
        });
    Ok(rows.collect())
}

/// The rows of pg_stat_progress_copy, for COPY FROM only. `bytes_total` is 0.
pub(crate) fn copy(catalog: &CatalogSnapshot, cx: &dyn EvalContext) -> Result<Vec<Row>, SqlError> {
    rows(catalog, cx, |progress| match progress {
        Progress::Copy {
            table,
            bytes,
            rows,
            excluded,
        } => {
            let head = [
                Datum::Oid(table),
                Datum::text("COPY FROM"),
                Datum::text("PIPE"),
            ];
            Some(
                head.into_iter()
                    .chain([bytes, 0, rows, excluded].map(count))
                    .collect(),
            )
        }
        Progress::Index { .. } => None,
    })
}

/// The rows of pg_stat_progress_create_index. Of its counters only `tuples_done` is tracked; the others are 0.
pub(crate) fn create_index(
    catalog: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    rows(catalog, cx, |progress| match progress {
        Progress::Index {
            table,
            index,
            rows,
            is_concurrent,
        } => {
            let head = [
                Datum::Oid(table),
                Datum::Oid(index),
                Datum::text(match is_concurrent {
                    true => "CREATE INDEX CONCURRENTLY",
                    false => "CREATE INDEX",
                }),
                Datum::text("building index: scanning table"),
            ];
            Some(
                head.into_iter()
                    .chain([0, 0, 0, 0, 0, 0, rows, 0, 0].map(count))
                    .collect(),
            )
        }
        Progress::Copy { .. } => None,
    })
}
