//! The view `pontoon_internal.dropped_tables`: the tables of the database that `UNDROP TABLE` finds by name.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_types::Datum;
use pontoon_types::context::stored::DroppedTable;
use pontoon_types::registry::EvalContext;

use crate::row::Row;

/// The view: `c` (pontoon_internal), name, OID, relkind; a tab; `name:type` of each column.
pub(crate) const COLUMNS: &str =
    "c dropped_tables 15010 v\tschema_name:name table_name:name dropped_at:timestamptz";

pub(crate) fn dropped_tables(
    _: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    let row = |table: DroppedTable| {
        vec![
            Datum::text(table.schema),
            Datum::text(table.name),
            Datum::Timestamptz(table.dropped_at),
        ]
    };
    Ok(cx
        .cluster()?
        .dropped_tables()?
        .into_iter()
        .map(row)
        .collect())
}
