//! Repairs what is derived from the catalog or counted in it: OIDs, index ids, sequences and placement rules.
//!
//! A catalog that is behind its tables would issue ids again under which rows exist.

use std::collections::BTreeMap;
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{CatalogSnapshot, RelationKind, SequenceDesc, TableDesc};
use pontoon_catalog::relations::placement::{cluster_rule, default_replicas, stored_rule};
use pontoon_catalog::{names, oids};
use pontoon_engine::sequences::Position;
use pontoon_kv::cluster::Rule;
use pontoon_kv::{Key, ScanOptions, Span, TxnOptions, keys};
use pontoon_types::{Datum, Oid};

use super::checker::{Checker, Finding};

impl Checker {
    /// For each storage id that has keys and is not dropped, its highest index id.
    async fn used_ids(&self) -> Result<BTreeMap<u32, u32>, SqlError> {
        let dropped = self.engine.dropped_spans().await?;
        let txn = self.engine.begin_reading().await?;
        let (mut rest, mut used) = (Span::prefix(&[keys::TABLE]), BTreeMap::new());
        loop {
            let options = ScanOptions {
                limit: Some(1),
                ..ScanOptions::default()
            };
            let batch = txn.scan(rest.clone(), options).next_batch().await?;
            let Some((mut key, _)) = batch.as_ref().and_then(|batch| batch.iter().next()) else {
                return Ok(used);
            };
            let ids = keys::decode_table_prefix(&mut key);
            let (storage, index) = ids.map_err(pontoon_kv::Error::from)?;
            let span = keys::index_span(storage, index);
            if storage != keys::stream::STREAM_TABLE
                && !dropped.iter().any(|dropped| dropped.covers(&span))
            {
                used.insert(storage, index);
            }
            rest.start = span.end;
        }
    }

    /// Keeps new tables and indexes away from the keys of those that the catalog does not know.
    pub(super) async fn reserve_used_ids(
        &mut self,
        catalogs: &[Arc<CatalogSnapshot>],
    ) -> Result<(), SqlError> {
        let mut used = self.used_ids().await?;
        if let Some((highest, _)) = used.last_key_value() {
            oids::skip_past(&self.engine.db, *highest).await?;
        }
        for catalog in catalogs {
            let tables = catalog.tables.values();
            for table in tables.filter(|table| table.kind == RelationKind::Table) {
                let highest = used.remove(&table.storage);
                if let Some(index) = highest.filter(|index| *index >= table.next_index) {
                    let step = self.begin((catalog.database, table.oid)).await?;
                    let new = TableDesc {
                        next_index: index + 1,
                        ..TableDesc::clone(&step.table)
                    };
                    step.commit(new, None).await?;
                    let remedy = "Create the index again.".to_owned();
                    self.report(&step, "the definition of an index is lost", Some(remedy));
                }
            }
        }
        for storage in used.into_keys() {
            self.result.findings.push(Finding {
                text: format!(
                    "table {storage}: its definition is lost, so its rows cannot be read"
                ),
                remedy: Some("Repeat the latest schema changes.".to_owned()),
            });
        }
        Ok(())
    }

    /// Makes the placement rules in the system range, which may be lost or differ in age, those of the catalog.
    pub(super) async fn rewrite_rules(
        &self,
        catalogs: &[Arc<CatalogSnapshot>],
    ) -> Result<(), SqlError> {
        let mut rules = BTreeMap::new();
        for catalog in catalogs {
            let of_cluster = default_replicas(&catalog.roles.login.settings);
            rules.extend(of_cluster.map(|replicas| (Rule::OF_CLUSTER, cluster_rule(replicas))));
            let database = catalog.databases.0.get(&catalog.database);
            let of_database = database.and_then(|database| default_replicas(&database.settings));
            let tables = catalog.tables.values();
            let rule_of = |table| stored_rule(table, catalog.database, of_database);
            rules.extend(tables.filter_map(|table| Some((table.storage, rule_of(table)?))));
        }
        let txn = self.engine.db.begin(TxnOptions::default()).await?;
        let mut stored = Vec::new();
        let mut scan = txn.scan(keys::placement_rule_span(), ScanOptions::default());
        while let Some(batch) = scan.next_batch().await? {
            stored.extend(batch.iter().map(|(key, _)| Key::copy_from_slice(key)));
        }
        stored.into_iter().try_for_each(|key| txn.delete(key))?;
        for (storage, rule) in rules {
            txn.put(keys::placement_rule_key(storage).into(), rule.encode()?)?;
        }
        Ok(txn.commit().await.map(drop)?)
    }

    /// Moves each sequence that an integer column owns past the values in that column.
    pub(super) async fn advance_sequences(
        &mut self,
        catalog: &CatalogSnapshot,
    ) -> Result<(), SqlError> {
        for sequence in catalog.sequences.values().filter(|own| !own.cycle) {
            let Some((table, position)) = sequence.owned_by else {
                continue;
            };
            let step = self.begin((catalog.database, table)).await?;
            let column = step.table.columns.get(position);
            let integers = [Oid::INT2, Oid::INT4, Oid::INT8];
            let Some(column) = column.filter(|column| integers.contains(&column.ty.oid)) else {
                continue;
            };
            let SequenceDesc { min, max, .. } = **sequence;
            let ascends = sequence.increment > 0;
            let sql = format!(
                "SELECT pg_catalog.{}({column})::int8 FROM {} \
                 WHERE {column} BETWEEN '{min}'::int8 AND '{max}'::int8",
                if ascends { "max" } else { "min" },
                step.quoted(&step.table.name),
                column = names::always_quoted(&column.name),
            );
            let rows = step.runner.query(&step.catalog, &sql).await?;
            let Some(&Datum::Int8(used)) = rows.first().and_then(|row| row.first()) else {
                continue;
            };
            let (db, sequences) = (&self.engine.db, &self.engine.sequences);
            let Position { last, called } = sequences.position(db, sequence).await?;
            let is_behind = if used == last {
                !called
            } else {
                (used > last) == ascends
            };
            if is_behind {
                let (last, called) = (used, true);
                let position = Position { last, called };
                sequences.initialize(db, sequence, position).await?;
                let what = format!("sequence {} now continues after {used}", sequence.name);
                self.report(&step, &what, None);
            }
        }
        Ok(())
    }
}
