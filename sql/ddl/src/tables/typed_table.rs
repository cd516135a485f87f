//! Tables OF a composite type.
//!
//! Invariant: the columns of a typed table are the attributes of its type, by name, type, collation and order.
//! So only ALTER TYPE ... CASCADE changes them.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::type_named;
use pontoon_catalog::desc::{ColumnDesc, TableDesc};
use pontoon_parse::ddl::inheritance::Relink;
use pontoon_parse::ddl::user_type::AlterAttribute;
use pontoon_parse::statement::{AlterAction, ColumnDef, Name};
use pontoon_types::{Oid, PgType, format_type};

use crate::execute::Ddl;
use crate::hierarchy::inherit::wrong_type;

/// Fails if an action would separate a typed table from its type.
pub(crate) fn check_typed_table(table: &TableDesc, action: &AlterAction) -> Result<(), SqlError> {
    Err(wrong_type(match action {
        _ if table.of_type.is_none() => return Ok(()),
        AlterAction::AddColumn { .. } => "cannot add column to typed table",
        AlterAction::DropColumn { .. } => "cannot drop column from typed table",
        AlterAction::RenameColumn(..) => "cannot rename column of typed table",
        AlterAction::SetType { .. } => "cannot alter column type of typed table",
        AlterAction::Relink(Relink::Inherit(_)) => "cannot change inheritance of typed table",
        _ => return Ok(()),
    }))
}

/// Fails unless the columns of `table` are the attributes of `composite`.
fn check_same_columns(table: &TableDesc, composite: &TableDesc) -> Result<(), SqlError> {
    let mismatch = |message: String| Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
    let mut columns = table.live_columns().map(|(_, column)| column);
    for (_, attribute) in composite.live_columns() {
        let name = &attribute.name;
        let Some(column) = columns.next() else {
            return mismatch(format!("table is missing column \"{name}\""));
        };
        if column.name != *name {
            let own = &column.name;
            return mismatch(format!(
                "table has column \"{own}\" where type requires \"{name}\""
            ));
        }
        if column.declared_type() != attribute.declared_type()
            || column.collation != attribute.collation
        {
            let table = &table.name;
            return mismatch(format!(
                "table \"{table}\" has different type for column \"{name}\""
            ));
        }
    }
    match columns.next() {
        Some(extra) => mismatch(format!("table has extra column \"{}\"", extra.name)),
        None => Ok(()),
    }
}

/// The action of ALTER TABLE that follows a change of the table's type.
pub(crate) fn table_action(action: &AlterAttribute) -> AlterAction {
    match action.clone() {
        AlterAttribute::Add(def) => AlterAction::AddColumn {
            if_not_exists: false,
            column: Box::new(ColumnDef {
                collation: def.collation,
                ..ColumnDef::plain(def.name, def.ty)
            }),
        },
        AlterAttribute::Drop { name, if_exists } => AlterAction::DropColumn {
            name,
            if_exists,
            cascade: true,
        },
        AlterAttribute::Retype(def) => AlterAction::SetType {
            name: def.name,
            ty: def.ty,
            collation: def.collation,
            using: None,
        },
        AlterAttribute::Rename(from, to) => AlterAction::RenameColumn(from, to),
    }
}

impl Ddl {
    /// The relation of the type that OF names.
    fn composite_named(&self, name: &Name) -> Result<Arc<TableDesc>, SqlError> {
        let ty = PgType::new(type_named(name, self)?);
        let relation = self.relation_of_type(name);
        relation
            .filter(|found| found.is_composite())
            .ok_or_else(|| {
                wrong_type(format!(
                    "type {} is not a composite type",
                    format_type(ty, self)
                ))
            })
    }

    /// Gives a new table the type `name` and its attributes as columns.
    pub(crate) fn define_typed(&self, table: &mut TableDesc, name: &Name) -> Result<(), SqlError> {
        let composite = self.composite_named(name)?;
        table.of_type = composite.oid.row_type();
        for ((_, attribute), attnum) in composite.live_columns().zip(1..) {
            super::create_table::check_column_name(&[], &attribute.name.as_str().into())?;
            table.columns.push(ColumnDesc {
                domain: attribute.domain,
                collation: attribute.collation,
                ..ColumnDesc::plain(attnum, attribute.name.as_str(), attribute.ty)
            });
        }
        Ok(())
    }

    /// ALTER TABLE ... OF, or NOT OF without a `name`.
    pub(crate) fn set_table_type(
        &mut self,
        table: &TableDesc,
        name: Option<&Name>,
    ) -> Result<(), SqlError> {
        let mut new = table.clone();
        match name {
            Some(name) => {
                let composite = self.composite_named(name)?;
                if !table.inheritance.parents.is_empty() {
                    return Err(wrong_type("typed tables cannot inherit"));
                }
                check_same_columns(table, &composite)?;
                new.of_type = composite.oid.row_type();
            }
            None if new.of_type.take().is_some() => {}
            None => {
                return Err(wrong_type(format!(
                    "\"{}\" is not a typed table",
                    table.name
                )));
            }
        }
        self.change.put_table(new).map(drop)
    }

    /// The type of a table that UNDROP restores, unless that type was dropped or changed since.
    pub(crate) fn surviving_type(&self, table: &TableDesc) -> Option<Oid> {
        let composite = self
            .catalog()
            .tables
            .get(&table.of_type?.relation_of_row_type()?)?;
        check_same_columns(table, composite).ok().and(table.of_type)
    }

    /// Repeats changes of the attributes of `composite` in its typed tables. Fails unless each has CASCADE.
    pub(crate) async fn alter_typed_tables(
        &mut self,
        composite: &TableDesc,
        actions: &[(AlterAttribute, bool)],
    ) -> Result<(), SqlError> {
        let ty = composite.oid.row_type();
        let users = ty.into_iter().flat_map(|ty| self.catalog().users_of(ty));
        let typed = Vec::from_iter(users.filter(|user| user.of_type == ty).map(|user| user.oid));
        if !typed.is_empty() && actions.iter().any(|(_, cascade)| !cascade) {
            let message = format!(
                "cannot alter type \"{}\" because it is the type of a typed table",
                composite.name
            );
            return Err(
                SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .with_hint("Use ALTER ... CASCADE to alter the typed tables too."),
            );
        }
        let actions = Vec::from_iter(actions.iter().map(|(action, _)| table_action(action)));
        for oid in typed {
            let table = self.table_now(oid)?;
            self.check_nothing_deferred(&table, "ALTER TABLE")?;
            self.check_owns_reached(&table)?;
            Box::pin(self.alter_in_passes(oid, &actions, false)).await?;
        }
        Ok(())
    }
}
