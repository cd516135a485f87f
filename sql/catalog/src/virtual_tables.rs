//! Tables that are computed when they are read: pg_catalog, information_schema and
//! pontoon_internal.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use pontoon_base::error::SqlError;
use pontoon_kv::cluster::Overview;
use pontoon_kv::concurrency::LockInfo;
use pontoon_kv::events::Event;
use pontoon_types::acl::POSTGRES_ROLE;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType};

use crate::desc::{
    CatalogSnapshot, ColumnDesc, INFORMATION_SCHEMA, PG_CATALOG, PONTOON_INTERNAL, TableDesc,
};
use crate::listing::{KeyKind, Listing};
use crate::settings::variables::reports_later_version;

/// Computes rows from the catalog snapshot of the transaction.
pub type CatalogRowsFn =
    fn(&CatalogSnapshot, &dyn EvalContext) -> Result<Vec<Vec<Datum>>, SqlError>;
/// Computes the rows of the listed objects of the catalog snapshot.
pub type ListedRowsFn =
    fn(&CatalogSnapshot, &Listing, &dyn EvalContext) -> Result<Vec<Vec<Datum>>, SqlError>;

/// The names and kinds of a table's key columns.
pub type KeyColumns = &'static [(&'static str, KeyKind)];

/// Computes rows from the cluster as the coordinator, the node that collects heartbeats, sees it.
pub type ClusterRowsFn =
    fn(&Overview, &CatalogSnapshot, &dyn EvalContext) -> Result<Vec<Vec<Datum>>, SqlError>;

/// Computes rows from the cluster's row locks that have waiters.
pub type LockRowsFn =
    fn(&[LockInfo], &CatalogSnapshot, &dyn EvalContext) -> Result<Vec<Vec<Datum>>, SqlError>;

/// The source of a virtual table's rows.
#[derive(Clone, Copy)]
pub enum VirtualRowSource {
    /// The catalog and the evaluation context.
    Catalog(CatalogRowsFn),
    /// The same for a table with key columns.
    Listed(ListedRowsFn, KeyColumns),
    /// Also the cluster state, fetched from the coordinator when the table is read.
    Cluster(ClusterRowsFn),
    /// The locks, fetched from all nodes when the table is read.
    Locks(LockRowsFn),
    /// The event log, as it is when the table is read.
    Events(fn(Vec<Event>) -> Vec<Vec<Datum>>),
}

/// A virtual table.
pub struct VirtualTable {
    /// Its OID; PostgreSQL's, if the table has a fixed one there.
    pub oid: Oid,
    /// "pg_catalog", "information_schema" or "pontoon_internal".
    pub schema: &'static str,
    /// Its name.
    pub name: &'static str,
    /// relkind in PostgreSQL: r for a table, v for a view.
    pub kind: char,
    /// Names and types of its columns.
    pub columns: &'static [(&'static str, Oid)],
    /// Computes its rows.
    pub rows: VirtualRowSource,
    /// Its form for sessions that report PostgreSQL 18, if that differs. It has the same columns, and then the new ones.
    pub later: Option<&'static VirtualTable>,
    /// In such a form, what completes the rows.
    pub upgrade: Option<UpgradeFn>,
}

/// Changes the rows of PostgreSQL 15 into those of a table's later form.
pub type UpgradeFn = fn(
    &VirtualTable,
    &mut Vec<Vec<Datum>>,
    &CatalogSnapshot,
    &Listing,
    &dyn EvalContext,
) -> Result<(), SqlError>;

/// The virtual tables of a crate above this one, which `inventory::submit!` registers before `main`.
pub struct VirtualTables(pub fn() -> &'static [VirtualTable]);

inventory::collect!(VirtualTables);

/// By OID, a descriptor of each virtual table, from which its row type derives.
pub static VIRTUAL_RELATIONS: LazyLock<BTreeMap<Oid, Arc<TableDesc>>> = LazyLock::new(|| {
    let all = inventory::iter::<VirtualTables>().flat_map(|own| own.0());
    all.map(|own| (own.oid, Arc::new(own.descriptor())))
        .collect()
});

impl VirtualTable {
    /// The form that a session has.
    pub fn as_seen_by(&'static self, cx: &dyn EvalContext) -> &'static Self {
        self.later
            .filter(|_| reports_later_version(cx))
            .unwrap_or(self)
    }

    /// The OID of its schema.
    pub fn schema_oid(&self) -> Oid {
        match self.schema {
            "pg_catalog" => PG_CATALOG,
            "pontoon_internal" => PONTOON_INTERNAL,
            _ => INFORMATION_SCHEMA,
        }
    }

    fn descriptor(&self) -> TableDesc {
        let columns = (1..)
            .zip(self.columns)
            .map(|(attnum, (name, ty))| ColumnDesc::plain(attnum, *name, PgType::new(*ty)));
        TableDesc {
            oid: self.oid,
            name: self.name.to_owned(),
            schema: self.schema_oid(),
            schema_name: self.schema.to_owned(),
            owner: POSTGRES_ROLE,
            columns: columns.collect(),
            ..TableDesc::default()
        }
    }

    /// Whether the rows, or the columns at these positions, depend on [`Listing::statistics`].
    pub fn shows_statistics(&self, positions: &[usize]) -> bool {
        let mut read = positions.iter().filter_map(|at| self.columns.get(*at));
        self.name == "pg_stats"
            || read.any(|(name, _)| {
                matches!(
                    *name,
                    "reltuples" | "relpages" | "n_live_tup" | "last_analyze" | "last_autoanalyze"
                )
            })
    }

    /// The kind of the column at `position`, if it is a key column.
    pub fn key_kind(&self, position: usize) -> Option<KeyKind> {
        let (VirtualRowSource::Listed(_, keys), (name, _)) =
            (self.rows, self.columns.get(position)?)
        else {
            return None;
        };
        keys.iter()
            .find(|(key, _)| key == name)
            .map(|(_, kind)| *kind)
    }
}

impl std::fmt::Debug for VirtualTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.schema, self.name)
    }
}
