//! Fills the table of CREATE TABLE AS from a query that may write. It runs as a statement of its own, once the table
//! exists, and is read like a cursor, so that its rows need not fit into memory.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::store::uncommitted::schema_conflict;
use pontoon_exec::{insert_in_batches, is_rerun};
use pontoon_parse::Statement;
use pontoon_plan::result::Outcome;
use pontoon_types::Oid;

use super::calls::{table_in_use, with_cursor_calls};
use super::state::{Session, StatementToRun};
use crate::ddl::rows_to_store;

impl Session {
    /// Returns the number of rows.
    pub(super) async fn fill_table(
        &mut self,
        table: Oid,
        query: &Statement,
    ) -> Result<u64, SqlError> {
        // For retries, the query is a part of the schema change.
        let tx = self.transaction();
        let (statements, log) = (tx.statements, tx.replay_log.take());
        let filled = self.insert_result(table, query).await;
        let tx = self.transaction();
        (tx.statements, tx.replay_log) = (statements, log);
        // The table exists now, so the statement cannot run again in this transaction.
        filled.map_err(|error| {
            if is_rerun(&error) {
                schema_conflict()
            } else {
                error
            }
        })
    }

    async fn insert_result(&mut self, table: Oid, query: &Statement) -> Result<u64, SqlError> {
        let (runner, catalog) = self.catalog_for_lookup().await?;
        let table = catalog.tables.get(&table);
        let table = table.ok_or_else(|| SqlError::internal("a new table is missing"))?;
        let query = match query {
            Statement::Query(query) => &Statement::CursorQuery(query.clone()),
            with_writes => with_writes,
        };
        let work = StatementToRun::Unprepared(query);
        let Outcome::Rows {
            columns,
            mut source,
            ..
        } = self.run_with_retries(&work, Arc::default(), false).await?
        else {
            return Err(SqlError::internal("a query without rows"));
        };
        let (context, mut count) = (runner.context(&catalog, Arc::default()), 0);
        while let Some(batch) = with_cursor_calls(self.transaction.as_mut(), source.next()).await? {
            let now = self.transaction().call_effects()?.catalog;
            if now.tables.get(&table.oid) != Some(table) {
                return Err(table_in_use("ALTER TABLE", table));
            }
            let mut rows = rows_to_store(batch, &columns);
            // The columns of a cursor's key follow those of the table.
            let width = table.live_columns().count();
            rows.iter_mut().for_each(|row| row.truncate(width));
            count += insert_in_batches(table, rows, &context).await?;
        }
        Ok(count)
    }
}
