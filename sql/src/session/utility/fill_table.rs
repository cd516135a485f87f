//! The forms of CREATE TABLE AS that need the session: from a prepared statement, and from a query that may write.
//!
//! Such a query runs as a statement of its own, once the table exists, and is read like a cursor, so that its rows
//! need not fit into memory.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::routines::variable::{VariableType, Variables};
use pontoon_catalog::store::uncommitted::schema_conflict;
use pontoon_ddl::rows_to_store;
use pontoon_exec::unlocked::RowDemand;
use pontoon_exec::{insert_in_batches, is_rerun};
use pontoon_parse::Statement;
use pontoon_parse::plpgsql::dynamic_statements;
use pontoon_parse::plpgsql::tree::{Embedded, NameConflict};
use pontoon_parse::statement::{CreateTableAs, Execute, SchemaChange};
use pontoon_plan::result::{Outcome, RowBatch};
use pontoon_types::{Oid, PgType};

use crate::session::functions::calls::table_in_use;
use crate::session::state::{Session, StatementToRun};

impl Session {
    /// CREATE TABLE AS EXECUTE: the prepared query takes the place of EXECUTE, with its parameters as constants.
    pub(in crate::session) async fn create_table_as_execute(
        &mut self,
        create: &CreateTableAs,
        execute: &Execute,
        is_whole_txn: bool,
    ) -> Result<Outcome, SqlError> {
        let (prepared, params) = self.resolve_execute(execute).await?;
        let is_select = |own: &Embedded| match &own.parsed.statement {
            Statement::WithWrites(with) => matches!(with.body, Statement::Query(_)),
            other => matches!(other, Statement::Query(_)),
        };
        let sql = dynamic_statements(&prepared.parsed.text, params.len())?.pop();
        let sql = sql.filter(is_select).ok_or_else(|| {
            let message = "prepared statement is not a SELECT";
            SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
        })?;
        let (declared, mut types, mut values) = (prepared.declared_params(), vec![], vec![]);
        for &slot in &sql.slots {
            let given = prepared.params.get(slot).zip(params.get(slot));
            let (&base, value) =
                given.ok_or_else(|| SqlError::internal("a parameter is missing"))?;
            types.push(VariableType {
                ty: PgType::new(base),
                domain: declared.get(slot).copied().filter(|own| *own != base),
                fields: None,
                collation: None,
                field_collations: None,
            });
            values.push(value.clone());
        }
        let outer = self.variables.replace(Arc::new(Variables {
            references: sql.references,
            types,
            tables: Vec::new(),
            conflict: NameConflict::Error,
            collation: None,
            constants: Some(values.into()),
            is_in_bound_body: false,
        }));
        let change = SchemaChange::CreateTableAs(Box::new(CreateTableAs {
            query: sql.parsed.statement.clone(),
            ..create.clone()
        }));
        let outcome = self.run_ddl(&change, is_whole_txn).await;
        self.variables = outer;
        // A replay has only the text, and the name may mean another query by then.
        if let Some(tx) = &mut self.transaction {
            tx.replay_log = None;
        }
        outcome
    }

    /// Returns the number of rows.
    pub(in crate::session) async fn fill_table(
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
        self.demand = RowDemand::Fetched;
        let outcome = self.run_with_retries(&work, Arc::default(), false).await;
        let mut later = self.take_later();
        let Outcome::Rows {
            columns,
            mut source,
            ..
        } = outcome?
        else {
            return Err(SqlError::internal("a query without rows"));
        };
        let (context, mut count) = (runner.context(&catalog, Arc::default()), 0);
        loop {
            let batch = match later {
                Some(_) => Some(RowBatch::Rows(self.fetch_later("", &mut later, 1).await?)),
                None => source.next().await?,
            };
            let Some(batch) = batch else { break };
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
