//! [`Scope`]: what a series of backups covers. It names objects by OID, so it follows renames.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_catalog::database::TEMPLATE0;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::store::rows;
use pontoon_engine::analyze::holds_rows;
use pontoon_types::Oid;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// Every scope includes the roles and the list of databases.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Scope {
    Cluster,
    Databases(BTreeSet<Oid>),
    /// Tables of one database, with their partitions.
    Tables(Oid, BTreeSet<Oid>),
}

impl Scope {
    /// The name of its series: that of the history, and for a part of the cluster a hash of the scope.
    pub(crate) fn series(&self, history: &str) -> String {
        let oids = match self {
            Self::Cluster => return history.to_owned(),
            Self::Databases(all) => Vec::from_iter(all.iter().copied()),
            Self::Tables(database, all) => Vec::from_iter(
                [Oid::INVALID, *database]
                    .into_iter()
                    .chain(all.iter().copied()),
            ),
        };
        let bytes = Vec::from_iter(oids.iter().flat_map(|oid| oid.0.to_be_bytes()));
        format!("{history}-{:08x}", xxh3_64(&bytes) >> 32)
    }

    /// Whether it has the objects of a database, if perhaps not all rows.
    pub(crate) fn has_database(&self, database: Oid) -> bool {
        match self {
            Self::Cluster => database != TEMPLATE0,
            Self::Databases(all) => all.contains(&database),
            Self::Tables(own, _) => *own == database,
        }
    }

    /// Whether it has this row of the catalog. No scope has the rows that only serve caches.
    pub(crate) fn has_catalog_row(&self, key: &[u8]) -> bool {
        match rows::database_of(key) {
            Some((database, _)) => self.has_database(database),
            None => key != rows::version_key() && key != rows::recent_changes_key(),
        }
    }

    /// The databases that it names; none for the cluster.
    pub(crate) fn chosen_databases(&self) -> impl Iterator<Item = Oid> + use<> {
        match self {
            Self::Cluster => BTreeSet::new().into_iter(),
            Self::Databases(all) => all.clone().into_iter(),
            Self::Tables(database, _) => BTreeSet::from([*database]).into_iter(),
        }
    }

    /// The chosen tables, if it does not have all.
    pub(crate) fn chosen_tables(&self) -> Option<Vec<Oid>> {
        match self {
            Self::Tables(_, chosen) => Some(chosen.iter().copied().collect()),
            Self::Cluster | Self::Databases(_) => None,
        }
    }

    /// The tables of one of its databases whose rows it has.
    pub(crate) fn tables<'a>(&self, catalog: &'a CatalogSnapshot) -> Vec<&'a Arc<TableDesc>> {
        match self.chosen_tables() {
            Some(chosen) => with_partitions(catalog, &chosen),
            None => catalog
                .tables
                .values()
                .filter(|own| holds_rows(own))
                .collect(),
        }
    }
}

/// The tables that hold the rows of the chosen ones.
pub(super) fn with_partitions<'a>(
    catalog: &'a CatalogSnapshot,
    chosen: &[Oid],
) -> Vec<&'a Arc<TableDesc>> {
    let mut all = Vec::new();
    for table in chosen.iter().filter_map(|oid| catalog.tables.get(oid)) {
        all.push(table);
        all.extend(
            catalog
                .descendants(table)
                .into_iter()
                .filter(|own| own.is_partition()),
        );
    }
    all.retain(|own| holds_rows(own));
    all.sort_by_key(|own| own.oid);
    all.dedup_by_key(|own| own.oid);
    all
}
