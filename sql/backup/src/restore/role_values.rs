//! Makes the `regrole` values of restored databases name the same roles as in the backup.
//!
//! A restore matches roles by name, so a role may get another OID, and its old one may belong to another role. Rows and
//! the constants of stored definitions hold OIDs. This step decides the new ones, and rewrites both before the indexes
//! are built. A number that names no role of the backup names none afterwards either.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::store::descriptor::Descriptor;
use pontoon_catalog::store::uncommitted::unique_version;
use pontoon_catalog::stored_sql::constants::{ROLE_CAST, with_role_numbers};
use pontoon_catalog::table::{Layout, key};
use pontoon_ddl::{RoleValues, match_roles};
use pontoon_engine::analyze::holds_rows;
use pontoon_kv::{Key, ScanOptions, Txn};
use pontoon_types::defined::catalog_text::scalar_of;
use pontoon_types::{Datum, Oid, RecordValue};
use serde_json::Value as Json;

use super::staging::Staging;

const PLAN_NOTE: &[u8] = b"roles";
const TABLE_NOTES: &[u8] = b"role values/";

/// Whether a value of the type may hold a `regrole`.
fn holds_roles(ty: Oid, catalog: &CatalogSnapshot) -> bool {
    let relation = ty
        .underlying_user_type()
        .and_then(Oid::relation_of_row_type);
    let composite = relation.and_then(|own| catalog.tables.get(&own));
    scalar_of(ty) == Oid::REGROLE
        || composite.is_some_and(|own| !role_columns(own, catalog).is_empty())
}

/// The position and type of each column that may hold a `regrole`.
fn role_columns(table: &TableDesc, catalog: &CatalogSnapshot) -> Vec<(usize, Oid)> {
    let columns = table.live_columns().map(|(at, own)| (at, own.ty.oid));
    columns
        .filter(|(_, ty)| holds_roles(*ty, catalog))
        .collect()
}

/// Replaces the roles in a value.
fn map_value(value: &mut Datum, ty: Oid, map: &mut dyn FnMut(Oid) -> Oid) {
    match value {
        Datum::Oid(role) if ty == Oid::REGROLE => *role = map(*role),
        Datum::Array(array) => {
            let array = Arc::make_mut(array);
            for item in &mut array.items {
                map_value(item, array.element, map);
            }
        }
        Datum::Record(record) => {
            let mut fields = record.to_vec();
            for (ty, field) in &mut fields {
                map_value(field, *ty, map);
            }
            *record = Arc::new(RecordValue::of_type(fields, record.ty()));
        }
        _ => {}
    }
}

/// Replaces the roles in the constants of all stored SQL of a descriptor.
fn map_constants(json: &mut Json, map: &mut dyn FnMut(Oid) -> Oid) {
    match json {
        Json::String(sql) if sql.contains(ROLE_CAST) => *sql = with_role_numbers(sql, map),
        Json::Array(items) => items.iter_mut().for_each(|own| map_constants(own, map)),
        Json::Object(fields) => fields.values_mut().for_each(|own| map_constants(own, map)),
        _ => {}
    }
}

/// Sets those of `objects` in `catalog` whose constants `map` changes.
fn map_descriptors<'a, D: Descriptor + 'a>(
    objects: impl Iterator<Item = &'a Arc<D>>,
    catalog: &mut CatalogSnapshot,
    map: &mut dyn FnMut(Oid) -> Oid,
) -> Result<(), SqlError> {
    for object in objects {
        let old = serde_json::to_value(&**object).map_err(SqlError::internal)?;
        let mut new = old.clone();
        map_constants(&mut new, map);
        if new != old {
            let new = serde_json::from_str(&new.to_string()).map_err(SqlError::internal)?;
            D::set(catalog, object.oid(), Some(Arc::new(new)));
        }
    }
    Ok(())
}

fn map_definitions(
    old: &CatalogSnapshot,
    map: &mut dyn FnMut(Oid) -> Oid,
) -> Result<Arc<CatalogSnapshot>, SqlError> {
    let mut new = old.clone();
    new.version = unique_version();
    map_descriptors(old.tables.values(), &mut new, map)?;
    map_descriptors(old.types.values(), &mut new, map)?;
    map_descriptors(old.functions.values(), &mut new, map)?;
    Ok(Arc::new(new))
}

impl Staging<'_> {
    /// Rewrites the staged rows, and the definitions in `catalogs`. Returns what the last transaction must keep true.
    pub(super) async fn renumber_roles(
        &self,
        catalogs: &mut [Arc<CatalogSnapshot>],
        is_cluster: bool,
    ) -> Result<RoleValues, SqlError> {
        let (mut values, mut tables) = (RoleValues::default(), Vec::new());
        for catalog in catalogs.iter() {
            map_definitions(catalog, &mut |role| values.map(role))?;
            let all = catalog.tables.values().filter(|own| own.view.is_none());
            let with_roles = all.filter(|own| !role_columns(own, catalog).is_empty());
            tables.extend(with_roles.map(|table| (Arc::clone(table), Arc::clone(catalog))));
        }
        if tables.is_empty() && values.used.is_empty() {
            return Ok(values);
        }
        values.oids = self.planned_oids(is_cluster).await?;
        for catalog in catalogs {
            *catalog = map_definitions(catalog, &mut |role| values.map(role))?;
        }
        let noted: Vec<(u32, BTreeSet<Oid>)> = self.job.notes(TABLE_NOTES).await?;
        let noted = BTreeMap::from_iter(noted);
        for (table, catalog) in tables {
            self.check_partition_key(&table, &catalog, &values)?;
            match noted.get(&table.storage) {
                Some(used) => values.used.extend(used),
                None if holds_rows(&table) => self.rewrite(&table, &catalog, &mut values).await?,
                None => {}
            }
        }
        Ok(values)
    }

    /// The new OIDs, which a job decides once.
    async fn planned_oids(&self, is_cluster: bool) -> Result<BTreeMap<Oid, Oid>, SqlError> {
        let noted: Option<Vec<(Oid, Oid)>> = self.job.notes(PLAN_NOTE).await?.pop();
        if let Some(noted) = noted {
            return Ok(BTreeMap::from_iter(noted));
        }
        let (engine, roles) = (&self.job.engine, &self.backup.shared.roles);
        let reader = engine.begin_reading().await?;
        let present = engine.catalogs.shared(&reader).await?.roles;
        let floor = present
            .login
            .oid_floor
            .max(self.backup.image.oid_ceiling()?);
        let (all, unplanned) = (Vec::from_iter(roles.all()), BTreeMap::new());
        let mut oids = match_roles(engine, &present, &all, &unplanned, (is_cluster, floor)).await?;
        for other in present.all().filter(|own| roles.get(own.oid).is_none()) {
            oids.insert(other.oid, engine.oids.next(&engine.db, floor).await?);
        }
        let note = Vec::from_iter(oids.clone());
        self.job.save_note(PLAN_NOTE, &note).await.map(|()| oids)
    }

    /// Refuses a table whose rows would belong in other partitions.
    fn check_partition_key(
        &self,
        table: &TableDesc,
        catalog: &CatalogSnapshot,
        values: &RoleValues,
    ) -> Result<(), SqlError> {
        let Some(key) = &table.inheritance.key else {
            return Ok(());
        };
        let mut roles = self.backup.shared.roles.all();
        let moved = roles.find(|own| values.oids.get(&own.oid) != Some(&own.oid));
        let columns = role_columns(table, catalog);
        let Some(moved) = moved.filter(|_| columns.iter().any(|(at, _)| key.depends_on(*at)))
        else {
            return Ok(());
        };
        Err(
            SqlError::unsupported("restoring a table that is partitioned by roles whose OIDs change")
                .with_detail(format!(
                    "Table \"{}\" is partitioned by a regrole, and role \"{}\" gets another OID in this cluster.",
                    table.name, moved.name
                ))
                .with_hint("Restore into a cluster in which no role has been created."),
        )
    }

    /// Rewrites the staged rows of a table in one transaction, with a note of the roles that they name.
    async fn rewrite(
        &self,
        table: &TableDesc,
        catalog: &Arc<CatalogSnapshot>,
        values: &mut RoleValues,
    ) -> Result<(), SqlError> {
        let txn = self.job.begin().await?;
        let runner = self.job.runner(catalog.database, txn.clone())?;
        let layout = Layout::new(table, &*runner.eval(catalog))?;
        let columns = role_columns(table, catalog);
        // The new key of one row may be the old key of another, so all old keys go first.
        if columns.iter().any(|(at, _)| table.storage_key.contains(at)) {
            let remove = |old: &[u8], _: &[Datum]| Ok(txn.delete(Key::copy_from_slice(old))?);
            self.for_changed_rows(&txn, (table, &layout, &columns), values, remove)
                .await?;
        }
        let put = |_: &[u8], row: &[Datum]| {
            Ok(txn.put(key::row_key(table, row)?, layout.encode(row)?.into())?)
        };
        self.for_changed_rows(&txn, (table, &layout, &columns), values, put)
            .await?;
        let name = [TABLE_NOTES, &table.storage.to_be_bytes()].concat();
        let note = (table.storage, &values.used);
        self.job.put_note(&txn, &name, &note)?;
        Ok(txn.commit().await.map(drop)?)
    }

    /// Calls `write` with the old key and the new values of each staged row that changes.
    async fn for_changed_rows(
        &self,
        txn: &Txn,
        (table, layout, columns): (&TableDesc, &Layout, &[(usize, Oid)]),
        values: &mut RoleValues,
        write: impl Fn(&[u8], &[Datum]) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        let span = key::index_span(table.storage, key::PRIMARY);
        let mut scan = txn.unvalidated_reader().scan(span, ScanOptions::default());
        while let Some(batch) = scan.next_batch().await? {
            self.job.interrupts.check()?;
            for at in 0..batch.len() {
                let (old_key, stored) = batch.row(at);
                let (mut row, mut is_changed) = (layout.datums(stored)?, false);
                for (position, ty) in columns {
                    let Some(value) = row.get_mut(*position) else {
                        continue;
                    };
                    map_value(value, *ty, &mut |old| {
                        let new = values.map(old);
                        is_changed |= new != old;
                        new
                    });
                }
                if is_changed {
                    write(old_key, &row)?;
                    txn.spill_if_full().await?;
                }
            }
        }
        Ok(())
    }
}
