//! Tables that a query fills: CREATE TABLE AS, SELECT INTO, materialized views and their REFRESH.

use std::sync::Arc;

use pontoon_base::admission::admit;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::AclClass;
use pontoon_bind::rights::access::check_lookups;
use pontoon_bind::routines::user_function::FunctionCalls;
use pontoon_bind::tree::OutputColumn;
use pontoon_catalog::desc::{CatalogSnapshot, ColumnDesc, Relation, RelationKind, TableDesc};
use pontoon_catalog::relations::temporary::storage_id;
use pontoon_catalog::relations::tuning::TableTuning;
use pontoon_catalog::stored_sql::defined_names::StoredQuery;
use pontoon_engine::run::{Runner, output_of, rows_of};
use pontoon_exec as exec;
use pontoon_parse::Statement;
use pontoon_parse::statement::{CreateTableAs, Refresh};
use pontoon_plan::result::{CommandTag, RowBatch};
use pontoon_types::defined::composite::has_domain;
use pontoon_types::{Datum, format_type};

use super::create_table::{query_columns, row_id_column};
use super::options;
use super::temporary::on_commit_in;
use crate::change::creation_target;
use crate::execute::Ddl;

/// The runner (transaction and settings) and catalog snapshot with which the filling query reads.
type QuerySource = (Runner, Arc<CatalogSnapshot>);

/// The query that fills a table: the client's, or that of a materialized view.
enum FillQuery<'a> {
    Written(&'a Statement),
    Stored(StoredQuery<'a>),
}

impl Ddl {
    pub(crate) async fn create_table_as(
        &mut self,
        create: &CreateTableAs,
    ) -> Result<CommandTag, SqlError> {
        let tag = match create.view_text {
            Some(_) => "CREATE MATERIALIZED VIEW",
            None => "CREATE TABLE AS",
        };
        let (schema, schema_name, name) =
            creation_target(self.catalog(), self.search_path(), &create.name)?;
        if create.if_not_exists && self.change.relation_in(schema, &name).is_some() {
            let message = format!("relation \"{name}\" already exists, skipping");
            self.notice(SqlState::DUPLICATE_TABLE, message);
            return Ok(tag.into());
        }
        self.change.check_free(schema, &name)?;
        let source = self.query_source().await?;
        let (reader, source_catalog) = &source;
        let bound = reader.bind(source_catalog, &create.query, &[])?;
        check_lookups(bound.statement.requirements(), &self.rights())?;
        let output = output_of(&bound.statement).unwrap_or_default();
        if create.columns.len() > output.len() {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "too many column names were specified",
            ));
        }
        let mut columns = query_columns(&output, &create.columns, RelationKind::Table)?;
        if self.runner.source_as_of.is_some() {
            self.check_past_output(source_catalog, &output)?;
        }
        self.inherit_from_query(&mut columns, &output, |column| {
            let (name, ty) = (&column.name, format_type(column.ty, self));
            format!("no collation was derived for column \"{name}\" with collatable type {ty}")
        })?;
        self.mark_nested_domains(&mut columns);
        columns.push(row_id_column());
        let oid = self.new_oid().await?;
        let mut table = TableDesc {
            oid,
            name,
            schema,
            schema_name,
            storage_key: vec![columns.len() - 1],
            columns,
            storage: storage_id(schema, oid),
            on_commit: on_commit_in(schema, create.on_commit)?,
            tuning: TableTuning::new(create.is_unlogged),
            next_index: 2, // Index 1 holds the rows.
            owner: self.user(),
            grants: self.grants_of_new(schema, AclClass::Relation),
            options: options::of_new_table(&create.options)?,
            ..TableDesc::default()
        };
        if let Some(text) = &create.view_text {
            self.store_query(&mut table, text, &source)?;
            table.is_unpopulated = !create.with_data;
        }
        let table = self.change.put_table(table)?;
        self.warn_if_unplaceable(&table);
        if !create.with_data {
            return Ok(tag.into());
        }
        let may_write =
            bound.calls == FunctionCalls::Volatile || !matches!(create.query, Statement::Query(_));
        if may_write && create.view_text.is_none() && self.runner.source_as_of.is_none() {
            self.unfilled = Some(table.oid);
            return Ok(tag.into());
        }
        let count = self
            .fill(&table, FillQuery::Written(&create.query), &source)
            .await?;
        Ok(CommandTag::counted("SELECT", count))
    }

    /// Fails unless the types and collations of a query of the `past` still describe its values.
    fn check_past_output(
        &self,
        past: &CatalogSnapshot,
        output: &[OutputColumn],
    ) -> Result<(), SqlError> {
        let types = output
            .iter()
            .filter_map(|column| column.ty.oid.defining_object());
        let collations = output
            .iter()
            .filter_map(|column| column.collation.resolved_or(past, String::new).ok()?);
        let used = past.dependencies(types.chain(collations).collect());
        let checked = self.catalog().check_reads_values_of(&used);
        checked.map_err(|error| error.with_hint("Cast the column to text in the query."))
    }

    /// Makes writes test the domains within the values of composite columns.
    fn mark_nested_domains(&self, columns: &mut [ColumnDesc]) {
        for column in columns
            .iter_mut()
            .filter(|own| has_domain(own.ty.oid, self))
        {
            column.domain.get_or_insert(column.ty.oid);
        }
    }

    /// Makes `table` a materialized view of the query `text`.
    fn store_query(
        &self,
        table: &mut TableDesc,
        text: &str,
        (reader, source_catalog): &QuerySource,
    ) -> Result<(), SqlError> {
        if self.runner.source_as_of.is_some() {
            return Err(SqlError::unsupported(
                "a materialized view AS OF SYSTEM TIME",
            ));
        }
        let stored = reader.view_text(source_catalog, text)?;
        (table.view, table.depends) = (Some(stored.sql), stored.depends);
        table.view_names = Some(stored.names);
        self.check_permanent(table)
    }

    /// REFRESH MATERIALIZED VIEW writes the rows under a new storage id (key prefix). Readers use the old one
    /// until the commit and never block, so CONCURRENTLY only checks PostgreSQL's preconditions.
    pub(crate) async fn refresh(&mut self, refresh: &Refresh) -> Result<&'static str, SqlError> {
        let old = match self.find(&refresh.name)? {
            Some(Relation::Table(table)) if table.is_materialized() => table,
            Some(other) => {
                let message = format!("\"{}\" is not a materialized view", other.name());
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            None => return Err(self.missing("relation", &refresh.name)),
        };
        if refresh.concurrently {
            check_concurrent(&old, refresh.with_data)?;
        }
        let (reader, catalog) = self.query_source().await?;
        // The stored query does not see the variables of a function.
        let reader = Runner {
            variables: None,
            ..reader
        };
        let source = (reader.as_role(old.owner, &catalog), catalog);
        let new = TableDesc {
            storage: self.new_oid().await?.0,
            is_unpopulated: !refresh.with_data,
            ..TableDesc::clone(&old)
        };
        let new = self.change.put_table(new)?;
        self.change.drop_storage(old.storage)?;
        if let Some(query) = old.query().filter(|_| refresh.with_data) {
            self.fill(&new, FillQuery::Stored(query), &source).await?;
        }
        Ok("REFRESH MATERIALIZED VIEW")
    }

    /// Where the query reads: at its AS OF SYSTEM TIME if it has one, otherwise in this transaction.
    async fn query_source(&mut self) -> Result<QuerySource, SqlError> {
        let past = self.runner.source_runner().await?;
        Ok(past.unwrap_or_else(|| (self.runner.clone(), self.change.snapshot_so_far())))
    }

    /// Inserts the rows of a query into the empty `table`; returns their number.
    async fn fill(
        &mut self,
        table: &Arc<TableDesc>,
        query: FillQuery<'_>,
        (reader, catalog): &QuerySource,
    ) -> Result<u64, SqlError> {
        // The query may end long before its rows are stored.
        let _admission = admit().await?;
        let (mut rows, output_columns) = match query {
            FillQuery::Written(query) => reader.stream_statement(catalog, query).await?,
            FillQuery::Stored(query) => reader.stream_stored(catalog, query).await?,
        };
        let context = self
            .runner
            .context(&self.change.snapshot_so_far(), Arc::from([]));
        // Rows of the past may not satisfy the present constraints of their domains.
        let tested = self.runner.source_as_of.map_or(0, |_| table.columns.len());
        let table = &crate::alteration::rewrite::for_copied_rows(table, &Vec::from_iter(0..tested));
        let mut count = 0;
        while let Some(batch) = rows.next().await? {
            let rows = rows_to_store(batch, &output_columns);
            count += exec::insert_in_batches(table, rows, &context).await?;
        }
        Ok(count)
    }
}

/// The rows of a query for a table with its columns.
pub fn rows_to_store(batch: RowBatch, columns: &[OutputColumn]) -> Vec<Vec<Datum>> {
    let mut rows = rows_of(batch, columns);
    // Such a result is padded to a width that its new column does not have.
    for (at, column) in columns
        .iter()
        .enumerate()
        .filter(|(_, own)| own.ty != own.ty.declared())
    {
        for value in rows.iter_mut().filter_map(|row| row.get_mut(at)) {
            (_, *value) = pontoon_types::record::field(column.ty, std::mem::take(value));
        }
    }
    rows
}

fn check_concurrent(view: &TableDesc, with_data: bool) -> Result<(), SqlError> {
    if view.is_unpopulated {
        let message = "CONCURRENTLY cannot be used when the materialized view is not populated";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    if !with_data {
        let message = "CONCURRENTLY and WITH NO DATA options cannot be used together";
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
    }
    if view
        .indexes
        .iter()
        .any(|index| index.is_unique() && index.all_sql().next().is_none())
    {
        return Ok(());
    }
    let (schema, name) = (&view.schema_name, &view.name);
    let message = format!("cannot refresh materialized view \"{schema}.{name}\" concurrently");
    let hint = "Create a unique index with no WHERE clause on one or more columns of the \
                materialized view.";
    Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint))
}
