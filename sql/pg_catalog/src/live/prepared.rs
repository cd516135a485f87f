//! The view `pg_prepared_xacts`: the prepared transactions of all databases, as of the call.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_types::Datum;
use pontoon_types::context::stored::PreparedTransaction;
use pontoon_types::registry::EvalContext;

use crate::row::Row;

pub(crate) fn pg_prepared_xacts(
    catalog: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    let row = |prepared: PreparedTransaction| {
        let owner = catalog.roles.get(prepared.owner);
        let database = catalog.databases.0.get(&prepared.database);
        vec![
            Datum::Oid(prepared.xid),
            Datum::text(prepared.name),
            Datum::Timestamptz(prepared.prepared_at),
            owner.map_or(Datum::Null, |role| Datum::text(&*role.name)),
            database.map_or(Datum::Null, |database| Datum::text(&*database.name)),
        ]
    };
    let all = cx.cluster()?.prepared_transactions()?;
    Ok(all.into_iter().map(row).collect())
}
