//! RENAME and SET SCHEMA. [Stored definitions](crate::definitions) refer to objects by identity, and stay as they
//! are.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{IndexDesc, Relation, SequenceDesc, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_types::Oid;
use sqlparser::ast::Ident;

use super::alter::column;
use crate::change::check_user_schema;
use crate::execute::Ddl;
use crate::tables::create_table::check_column_name;

impl Ddl {
    pub(crate) async fn rename_relation(
        &mut self,
        relation: &Relation,
        to: &Ident,
    ) -> Result<(), SqlError> {
        self.change.check_free(relation.schema(), &to.value)?;
        self.identify_users(&[relation.oid()])?;
        match relation {
            Relation::Table(table) | Relation::View(table) | Relation::Composite(table) => {
                let mut new = Arc::unwrap_or_clone(self.table_now(table.oid)?);
                new.name.clone_from(&to.value);
                self.change.put_table(new)?;
            }
            Relation::Index(table, index) => self.rename_index(table, index, to)?,
            Relation::Sequence(sequence) => {
                let mut new = SequenceDesc::clone(sequence);
                new.name.clone_from(&to.value);
                self.change.put_sequence(new)?;
            }
        }
        Ok(())
    }

    fn rename_index(
        &mut self,
        table: &Arc<TableDesc>,
        index: &Arc<IndexDesc>,
        to: &Ident,
    ) -> Result<(), SqlError> {
        let mut new = Arc::unwrap_or_clone(self.table_now(table.oid)?);
        for each in new.indexes.iter_mut().filter(|i| i.oid == index.oid) {
            Arc::make_mut(each).name.clone_from(&to.value);
        }
        self.change.put_table(new)?;
        Ok(())
    }

    pub(crate) fn rename_column(
        &mut self,
        table: &Arc<TableDesc>,
        from: &Ident,
        to: &Ident,
    ) -> Result<(), SqlError> {
        let position = column(table, from)?;
        self.check_free_column(table, to)?;

        self.identify_users(&[table.oid])?;
        let mut new = Arc::unwrap_or_clone(self.table_now(table.oid)?);
        if let Some(column) = new.columns.get_mut(position) {
            column.name.clone_from(&to.value);
        }
        self.change.put_table(new).map(drop)
    }

    fn check_free_column(&self, table: &TableDesc, to: &Ident) -> Result<(), SqlError> {
        if table.live_columns().any(|(_, c)| c.name == to.value) {
            return Err(SqlError::new(
                SqlState::DUPLICATE_COLUMN,
                format!(
                    "column \"{}\" of relation \"{}\" already exists",
                    to.value, table.name
                ),
            ));
        }
        check_column_name(&table.columns, to)
    }

    pub(crate) fn rename_constraint(
        &mut self,
        table: &Arc<TableDesc>,
        from: &Ident,
        to: &Ident,
    ) -> Result<(), SqlError> {
        let existing = names::constraint_names(table);
        if !existing.contains(&from.value.as_str()) {
            return Err(SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!(
                    "constraint \"{}\" for table \"{}\" does not exist",
                    from.value, table.name
                ),
            ));
        }
        if existing.contains(&to.value.as_str()) {
            return Err(SqlError::new(
                SqlState::DUPLICATE_OBJECT,
                format!(
                    "constraint \"{}\" for relation \"{}\" already exists",
                    to.value, table.name
                ),
            ));
        }
        if let Some(index) = table
            .indexes
            .iter()
            .find(|i| i.constraint.is_some() && i.name == from.value)
        {
            self.change.check_free(table.schema, &to.value)?;
            return self.rename_index(table, &Arc::clone(index), to);
        }
        let mut new = Arc::unwrap_or_clone(self.table_now(table.oid)?);
        for check in new.checks.iter_mut().filter(|c| c.name == from.value) {
            check.name.clone_from(&to.value);
        }
        let of_triggers = new
            .triggers
            .iter_mut()
            .filter_map(|own| Arc::make_mut(own).constraint.as_mut());
        for (_, name) in of_triggers.filter(|(_, name)| *name == from.value) {
            name.clone_from(&to.value);
        }
        for key in new.foreign_keys.iter_mut().filter(|k| k.name == from.value) {
            key.name.clone_from(&to.value);
        }
        self.change.put_table(new)?;
        Ok(())
    }

    pub(crate) fn set_schema(&mut self, relation: &Relation, to: &Ident) -> Result<(), SqlError> {
        let schema = self.catalog().schema_named(&to.value).ok_or_else(|| {
            SqlError::new(
                SqlState::INVALID_SCHEMA_NAME,
                format!("schema \"{}\" does not exist", to.value),
            )
        })?;
        if schema == TEMPORARY || relation.schema() == TEMPORARY {
            let message = "cannot move objects into or out of temporary schemas";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        check_user_schema(schema, &to.value, relation.name())?;
        if schema == relation.schema() {
            return Ok(());
        }
        if self
            .catalog()
            .relation_in(schema, relation.name())
            .is_some()
        {
            return Err(SqlError::new(
                SqlState::DUPLICATE_TABLE,
                format!(
                    "relation \"{}\" already exists in schema \"{}\"",
                    relation.name(),
                    to.value
                ),
            ));
        }
        let owned = self.owned_sequences(relation.oid());
        let moved = Vec::from_iter(
            owned
                .iter()
                .map(|sequence| sequence.oid)
                .chain([relation.oid()]),
        );
        self.identify_users(&moved)?;
        self.put_moved(relation, schema, to)
    }

    fn put_moved(&mut self, relation: &Relation, schema: Oid, to: &Ident) -> Result<(), SqlError> {
        match relation {
            Relation::Table(table) | Relation::View(table) | Relation::Composite(table) => {
                for index in &table.indexes {
                    self.change.check_free(schema, &index.name)?;
                }
                let mut new = Arc::unwrap_or_clone(self.table_now(table.oid)?);
                new.schema = schema;
                new.schema_name.clone_from(&to.value);
                self.change.put_table(new)?;
                for sequence in self.owned_sequences(table.oid) {
                    self.change.check_free(schema, &sequence.name)?;
                    let mut new = SequenceDesc::clone(&sequence);
                    new.schema = schema;
                    new.schema_name.clone_from(&to.value);
                    self.change.put_sequence(new)?;
                }
                Ok(())
            }
            Relation::Sequence(sequence) if sequence.owned_by.is_some() => Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "cannot move an owned sequence into another schema",
            )),
            Relation::Sequence(sequence) => {
                let mut new = SequenceDesc::clone(sequence);
                new.schema = schema;
                new.schema_name.clone_from(&to.value);
                self.change.put_sequence(new)
            }
            Relation::Index(..) => Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("\"{}\" is not a table, view, or sequence", relation.name()),
            )),
        }
    }
}
