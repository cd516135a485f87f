//! Applies an UPDATE of `pg_constraint` or `pg_class` to the objects that the selected rows show.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_engine::analyze::holds_rows;
use pontoon_kv::RowChanges;
use pontoon_parse::ddl::catalog_update::{CatalogUpdate, CatalogValue};
use pontoon_plan::result::CommandTag;
use pontoon_types::{Datum, Oid};
use sqlparser::ast::Ident;

use crate::execute::Ddl;

impl Ddl {
    pub(crate) async fn update_catalog(
        &mut self,
        update: &CatalogUpdate,
    ) -> Result<CommandTag, SqlError> {
        let columns = match &update.value {
            CatalogValue::NotValidated => "conrelid, oid".to_owned(),
            CatalogValue::EstimatedRows(rows) => {
                format!("oid, ({rows})::pg_catalog.float4::pg_catalog.float8")
            }
        };
        let (table, condition) = (update.table(), &update.condition);
        if !update.is_qualified && self.find(&Ident::new(table).into())?.is_some() {
            return Err(SqlError::unsupported(
                "this update of a table that has the name of a system catalog",
            )
            .with_hint("Add the schema to its name."));
        }
        let sql = format!("SELECT {columns} FROM pg_catalog.{table} WHERE {condition}");
        let rows = self.runner.query(self.change.before(), &sql).await?;
        for row in &rows {
            let is_done = match row.as_slice() {
                [Datum::Oid(table), Datum::Oid(constraint)] => {
                    self.invalidate(*table, *constraint)?
                }
                [Datum::Oid(table), Datum::Float8(rows)] => {
                    self.estimate_rows(*table, *rows).await?
                }
                _ => false,
            };
            if !is_done {
                return Err(SqlError::unsupported("this update of a system catalog").with_detail(
                    "A foreign key or check of a table can become NOT VALID, and a table can get a number of rows.",
                ));
            }
        }
        Ok(CommandTag::counted("UPDATE", rows.len() as u64))
    }

    /// Makes a foreign key or check NOT VALID; false for another constraint.
    fn invalidate(&mut self, table: Oid, constraint: Oid) -> Result<bool, SqlError> {
        let Ok(mut new) = self.table_now(table).map(Arc::unwrap_or_clone) else {
            return Ok(false);
        };
        let keys = new
            .foreign_keys
            .iter_mut()
            .map(|key| (key.oid, &mut key.not_valid));
        let checks = new
            .checks
            .iter_mut()
            .map(|check| (check.oid, &mut check.not_valid));
        let Some((_, not_valid)) = keys.chain(checks).find(|(own, _)| *own == constraint) else {
            return Ok(false);
        };
        *not_valid = true;
        self.change.put_table(new).map(|_| true)
    }

    /// Tells the planner the size of a table, until it is sampled again; false for another relation.
    async fn estimate_rows(&self, table: Oid, rows: f64) -> Result<bool, SqlError> {
        let table = self.catalog().tables.get(&table);
        let Some(table) = table.filter(|own| holds_rows(own) && rows.is_finite() && rows >= 0.0)
        else {
            return Ok(false);
        };
        let (engine, txn) = (self.engine(), &self.runner.txn);
        let known = engine.node_resources.statistics.of(table.storage);
        let mut statistics = Arc::unwrap_or_clone(known.unwrap_or_default());
        statistics.rows = rows;
        let changes = RowChanges {
            database: self.catalog().database.0,
            ..txn.row_changes(table.storage)
        };
        let is_committed = !txn.has_changed_rows(table.storage) && !self.catalog().is_uncommitted();
        let published =
            engine.publish_statistics(txn, table.storage, statistics, changes, is_committed);
        published.await.map(|()| true)
    }
}
