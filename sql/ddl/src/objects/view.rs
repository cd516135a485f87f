//! CREATE VIEW. A view is stored as its query text, what the names in it stand for, and its columns.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::{AclClass, Privileges};
use pontoon_bind::ViewText;
use pontoon_bind::expressions::collation::indeterminate;
use pontoon_bind::rights::access::check_lookups;
use pontoon_catalog::desc::{ColumnDesc, Relation, RelationKind, TableDesc};
use pontoon_engine::run::output_of;
use pontoon_parse::Statement;
use pontoon_parse::statement::CreateView;
use pontoon_types::{Oid, UserTypes, format_type};

use crate::execute::Ddl;
use crate::tables::create_table::query_columns;

impl Ddl {
    pub(crate) async fn create_view(
        &mut self,
        create: &CreateView,
    ) -> Result<&'static str, SqlError> {
        const TAG: &str = "CREATE VIEW";
        let catalog = self.change.snapshot_so_far();
        let query = Statement::Query(create.query.clone());
        let bound = self
            .runner
            .bind_without_policies(&catalog, &query)?
            .statement;
        let ViewText {
            sql,
            names,
            reads,
            depends,
            ..
        } = self.runner.view_text(&catalog, &create.query_text)?;
        let (schema, schema_name, name) = self.view_creation_target(&create.name, &reads)?;
        check_lookups(bound.requirements(), &self.rights())?;
        let replaced = self.replaced_view(create, schema, &name)?;
        let output = output_of(&bound).unwrap_or_else(|| Arc::from([]));
        if create.columns.len() > output.len() {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "CREATE VIEW specifies more column names than columns",
            ));
        }
        let mut columns = query_columns(&output, &create.columns, RelationKind::View)?;
        self.inherit_from_query(&mut columns, &output, |column| {
            indeterminate(&format!("view column \"{}\"", column.name))
        })?;
        if let Some(old) = &replaced {
            check_replacement(old, &columns, self)?;
            for (column, old_column) in columns.iter_mut().zip(&old.columns) {
                column.comment.clone_from(&old_column.comment);
                column.default.clone_from(&old_column.default);
            }
        }
        let oid = match &replaced {
            Some(view) => view.oid,
            None => self.new_oid().await?,
        };
        if reads.contains(&oid) {
            return Err(SqlError::new(
                SqlState::INVALID_OBJECT_DEFINITION,
                format!("infinite recursion detected in rules for relation \"{name}\""),
            ));
        }
        let view = TableDesc {
            oid,
            name,
            schema,
            schema_name,
            kind: RelationKind::View,
            version: replaced.as_ref().map_or(0, |v| v.version),
            columns,
            next_index: 2, // As for a table, where ids 0 and 1 are reserved.
            owner: replaced.as_ref().map_or(self.user(), |v| v.owner),
            grants: replaced.as_ref().map_or_else(
                || self.grants_of_new(schema, AclClass::Relation),
                |v| v.grants.clone(),
            ),
            view: Some(sql),
            view_names: Some(names),
            depends,
            triggers: replaced.iter().flat_map(|v| v.triggers.clone()).collect(),
            rules: replaced.iter().flat_map(|v| v.rules.clone()).collect(),
            comment: replaced.as_ref().and_then(|v| v.comment.clone()),
            ..TableDesc::default()
        };
        self.put_view(view, &create.options)?;
        Ok(TAG)
    }

    /// The view that OR REPLACE replaces. Fails if the name is taken otherwise.
    fn replaced_view(
        &self,
        create: &CreateView,
        schema: Oid,
        name: &str,
    ) -> Result<Option<Arc<TableDesc>>, SqlError> {
        self.rights().check_schema(schema, Privileges::CREATE)?;
        Ok(match self.change.relation_in(schema, name) {
            None => None,
            Some(Relation::View(view)) if create.replace => {
                self.rights()
                    .check_owner(&Relation::View(Arc::clone(&view)).into())?;
                Some(view)
            }
            Some(other) if create.replace => {
                return Err(SqlError::new(
                    SqlState::WRONG_OBJECT_TYPE,
                    format!("\"{}\" is not a view", other.name()),
                ));
            }
            Some(_) => {
                self.change.check_free(schema, name)?;
                None
            }
        })
    }
}

/// CREATE OR REPLACE may only add columns.
fn check_replacement(
    old: &TableDesc,
    new: &[ColumnDesc],
    scope: &dyn UserTypes,
) -> Result<(), SqlError> {
    let invalid = |message: String| SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message);
    if new.len() < old.columns.len() {
        return Err(invalid("cannot drop columns from view".to_owned()));
    }
    for (old, new) in old.columns.iter().zip(new) {
        if old.name != new.name {
            return Err(invalid(format!(
                "cannot change name of view column \"{}\" to \"{}\"",
                old.name, new.name
            ))
            .with_hint(
                "Use ALTER VIEW ... RENAME COLUMN ... to change name of view column instead.",
            ));
        }
        if old.ty != new.ty {
            return Err(invalid(format!(
                "cannot change data type of view column \"{}\" from {} to {}",
                old.name,
                format_type(old.ty, scope),
                format_type(new.ty, scope)
            )));
        }
    }
    Ok(())
}
