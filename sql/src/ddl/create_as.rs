//! CREATE TABLE AS and SELECT INTO.

use std::sync::Arc;

use super::create_table::{query_columns, row_id_column};
use super::execute::Ddl;
use super::{names, options};
use crate::catalog::cache::POSTGRES_ROLE;
use crate::catalog::desc::{RelationKind, TableDesc};
use crate::error::{SqlError, SqlState};
use crate::exec;
use crate::parse::Statement;
use crate::parse::statement::CreateTableAs;
use crate::session::run::{output_of, rows_of};

impl Ddl {
    pub(crate) async fn create_table_as(
        &mut self,
        create: &CreateTableAs,
    ) -> Result<String, SqlError> {
        let (schema, schema_name, name) =
            names::creation(self.catalog(), self.search_path(), &create.name)?;
        if self.change.relation_in(schema, &name).is_some() {
            if create.if_not_exists {
                self.notice(
                    SqlState::DUPLICATE_TABLE,
                    format!("relation \"{name}\" already exists, skipping"),
                );
                return Ok("CREATE TABLE AS".to_owned());
            }
            self.change.check_free(schema, &name)?;
        }
        let query = Statement::Query(create.query.clone());
        let past = self.runner.in_the_past().await?;
        let before = match &past {
            Some((_, catalog)) => Arc::clone(catalog),
            None => self.change.published(),
        };
        let reader = past.as_ref().map_or(&self.runner, |(reader, _)| reader);
        let bound = reader.bind(&before, &query, &[])?.statement;
        let output = output_of(&bound).unwrap_or_else(|| Arc::from([]));
        if create.columns.len() > output.len() {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "too many column names were specified",
            ));
        }
        let mut columns = query_columns(&output, &create.columns, RelationKind::Table)?;
        columns.push(row_id_column());
        let oid = self.new_oid().await?;
        let table = TableDesc {
            oid,
            name,
            schema,
            schema_name,
            kind: RelationKind::Table,
            version: 0,
            storage_key: vec![columns.len() - 1],
            columns,
            storage: oid.0,
            indexes: Vec::new(),
            next_index: 2,
            checks: Vec::new(),
            owner: POSTGRES_ROLE,
            view: None,
            depends: Vec::new(),
            comment: None,
            options: options::of_new_table(&create.options)?,
            ..TableDesc::default()
        };
        let table = self.change.put_table(table)?;
        self.warn_of_places(&table);
        if !create.with_data {
            return Ok("CREATE TABLE AS".to_owned());
        }
        let after = self.change.published();
        let reader = past.as_ref().map_or(&self.runner, |(reader, _)| reader);
        let (mut source, shown) = reader.stream_statement(&before, &query).await?;
        let context = self.runner.context(&after, Arc::from([]));
        let mut count = 0;
        while let Some(batch) = source.next().await? {
            count += exec::insert_in_batches(&table, rows_of(batch, &shown), &context).await?;
        }
        Ok(format!("SELECT {count}"))
    }
}
