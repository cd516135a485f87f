//! Creates, validates and drops constraints. Also backfills and removes indexes, with or without a
//! constraint.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{IndexColumn, IndexDesc, IndexKind, TableDesc};
use pontoon_catalog::names::{self, ident_position};
use pontoon_catalog::relations::foreign_key::ForeignKeyDesc;
use pontoon_exec as exec;
use pontoon_parse::statement::{Constraint, ConstraintKind, TemporalKey};
use pontoon_types::defined::domain::CheckDesc;
use pontoon_types::order::opclass::IndexMethod;
use sqlparser::ast::Ident;

use super::create_table::row_id_column;
use super::options;
use crate::change::choose_relation_name;
use crate::execute::Ddl;
use crate::indexes::index::ConstraintIndex;
use crate::objects::trigger::required_by;

/// Id of the primary index, which holds the rows. Its key, the *storage key*, is the non-deferrable primary
/// key given in CREATE TABLE, or else a hidden row id; any other primary key is a secondary index.
pub(crate) const PRIMARY_INDEX_ID: u32 = 1;

/// The error for a stored row that has NULL in a NOT NULL column.
pub(crate) fn contains_nulls(table: &TableDesc, column: &str) -> SqlError {
    let message = format!(
        "column \"{column}\" of relation \"{}\" contains null values",
        table.name
    );
    let mut error = SqlError::new(SqlState::NOT_NULL_VIOLATION, message);
    error.0.schema = Some(table.schema_name.clone());
    error.0.table = Some(table.name.clone());
    error.0.column = Some(column.to_owned());
    error
}

/// The error for a stored row that breaks a CHECK.
pub(crate) fn violated_check(table: &TableDesc, check: &str) -> SqlError {
    let name = &table.name;
    let message =
        format!("check constraint \"{check}\" of relation \"{name}\" is violated by some row");
    SqlError::new(SqlState::CHECK_VIOLATION, message).with_constraint(
        &table.schema_name,
        name,
        check,
    )
}

/// `42710`.
pub(crate) fn duplicate_constraint(table: &str, name: &str) -> SqlError {
    SqlError::new(
        SqlState::DUPLICATE_OBJECT,
        format!("constraint \"{name}\" for relation \"{table}\" already exists"),
    )
}

/// Positions of the columns of a key. `what` is "primary key" or "unique", for messages.
pub(crate) fn key_columns(
    table: &TableDesc,
    columns: &[Ident],
    what: &str,
) -> Result<Vec<usize>, SqlError> {
    let mut positions = Vec::with_capacity(columns.len());
    for ident in columns {
        let position = table
            .live_columns()
            .find(|(_, c)| c.name == ident.value)
            .map(|(p, _)| p)
            .ok_or_else(|| {
                SqlError::new(
                    SqlState::UNDEFINED_COLUMN,
                    format!("column \"{}\" named in key does not exist", ident.value),
                )
                .at(ident_position(ident))
            })?;
        if positions.contains(&position) {
            return Err(SqlError::new(
                SqlState::DUPLICATE_COLUMN,
                format!(
                    "column \"{}\" appears twice in {what} constraint",
                    ident.value
                ),
            )
            .at(ident_position(ident)));
        }
        positions.push(position);
    }
    Ok(positions)
}

fn is_primary_key(kind: &ConstraintKind) -> bool {
    match kind {
        ConstraintKind::Exclude(index) => index.temporal == Some(TemporalKey::Primary),
        kind => matches!(kind, ConstraintKind::PrimaryKey { .. }),
    }
}

/// Makes the columns of a primary key NOT NULL, and returns their positions.
fn set_key_not_null(table: &mut TableDesc, index: &IndexDesc) -> Vec<usize> {
    let mut positions = index.positions();
    positions.retain(|_| index.declared_kind() == IndexKind::Primary);
    for (position, column) in table.columns.iter_mut().enumerate() {
        column.not_null |= positions.contains(&position);
    }
    positions
}

/// The index that a PRIMARY KEY or UNIQUE constraint asks for.
fn new_key(table: &TableDesc, constraint: &Constraint) -> Result<ConstraintIndex, SqlError> {
    let (columns, include, kind, what, nulls_not_distinct) = match &constraint.kind {
        ConstraintKind::PrimaryKey { columns, include } => {
            (columns, include, IndexKind::Primary, "primary key", false)
        }
        ConstraintKind::Unique {
            columns,
            include,
            nulls_not_distinct,
        } => (
            columns,
            include,
            IndexKind::UniqueConstraint,
            "unique",
            *nulls_not_distinct,
        ),
        _ => return Err(SqlError::internal("a constraint without an index")),
    };
    Ok(ConstraintIndex {
        name: constraint.name.as_ref().map(|n| n.value.clone()),
        columns: key_columns(table, columns, what)?,
        include: key_columns(table, include, what)?,
        kind,
        nulls_not_distinct,
        deferral: constraint.deferral,
        options: options::changed(&[], &constraint.options),
    })
}

impl Ddl {
    /// Adds the constraints of a new table, which has no rows to validate.
    pub(crate) async fn add_initial_constraints(
        &mut self,
        table: &mut TableDesc,
        constraints: &[Constraint],
    ) -> Result<(), SqlError> {
        let is_primary = |c: &&Constraint| is_primary_key(&c.kind);
        if constraints.iter().filter(is_primary).count() > 1 {
            return Err(multiple_primary_keys(&table.name));
        }
        // PostgreSQL makes the primary key's index first.
        let (primary, others): (Vec<_>, Vec<_>) = constraints.iter().partition(is_primary);
        for constraint in primary.iter().chain(&others) {
            options::check_index("btree", &constraint.options)?;
            match &constraint.kind {
                ConstraintKind::PrimaryKey { .. } | ConstraintKind::Unique { .. } => {
                    let new = new_key(table, constraint)?;
                    self.add_initial_key(table, new).await?;
                }
                ConstraintKind::Check(expr) => {
                    let check = self.new_check(table, constraint, expr).await?;
                    table
                        .inheritance
                        .no_inherit_checks
                        .extend(constraint.no_inherit.then_some(check.oid));
                    table.checks.push(check);
                }
                ConstraintKind::Exclude(definition) => {
                    let index = self.exclusion_index(table, constraint, definition).await?;
                    set_key_not_null(table, &index);
                    table.indexes.push(Arc::new(index));
                }
                // Foreign keys are added once the table exists, since they may reference it.
                ConstraintKind::ForeignKey(_) => {}
                ConstraintKind::UsingIndex { .. } => {
                    let message = "cannot use an existing index in CREATE TABLE";
                    return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
                }
            }
        }
        if table.storage_key.is_empty() {
            table.storage_key = vec![table.columns.len()];
            table.columns.push(row_id_column());
        }
        Ok(())
    }

    /// Adds a PRIMARY KEY or UNIQUE constraint to a table that is being created. Skips an unnamed one that
    /// repeats an earlier key, unless it has INCLUDE or NULLS NOT DISTINCT.
    async fn add_initial_key(
        &mut self,
        table: &mut TableDesc,
        new: ConstraintIndex,
    ) -> Result<(), SqlError> {
        let is_plain = new.name.is_none() && new.include.is_empty() && !new.nulls_not_distinct;
        let same = |i: &Arc<IndexDesc>| {
            i.is_unique() && i.positions() == new.columns && i.deferral == new.deferral
        };
        if is_plain && table.indexes.iter().any(same) {
            return Ok(());
        }
        let is_primary = new.kind == IndexKind::Primary;
        for (position, column) in table.columns.iter_mut().enumerate() {
            column.not_null |= is_primary && new.columns.contains(&position);
        }
        // A storage key has no duplicates even for a while, and consists of the values themselves.
        let is_equated = (table.columns_at(&new.columns))
            .any(|column| self.catalog().equating_locale(column.collation).is_some());
        let id = if is_primary && !new.deferral.is_deferrable() && !is_equated {
            table.storage_key.clone_from(&new.columns);
            PRIMARY_INDEX_ID
        } else {
            table.take_index_id()
        };
        let mut used = vec![table.name.clone()];
        used.extend(table.indexes.iter().map(|i| i.name.clone()));
        let index = self.constraint_index(table, new, id, &used).await?;
        table.indexes.push(Arc::new(index));
        Ok(())
    }

    /// A CHECK, named and bound.
    async fn new_check(
        &mut self,
        table: &TableDesc,
        constraint: &Constraint,
        expr: &sqlparser::ast::Expr,
    ) -> Result<CheckDesc, SqlError> {
        let (text, bound) = self.with_table_visible(table, |ddl| {
            ddl.bind_check(expr, &table.name, &table.columns)
        })?;
        let existing = names::constraint_names(table);
        let name = match &constraint.name {
            Some(name) if existing.contains(&name.value.as_str()) => {
                return Err(duplicate_constraint(&table.name, &name.value));
            }
            Some(name) => name.value.clone(),
            None => {
                let used: Vec<_> = bound.columns().into_iter().collect();
                let column = match used.as_slice() {
                    [one] => table.columns.get(one.0 as usize).map(|c| c.name.as_str()),
                    _ => None,
                };
                names::choose(&table.name, column, "check", |n| existing.contains(&n))
            }
        };
        self.check_enforceability(constraint.is_unenforced)?;
        Ok(CheckDesc {
            oid: self.new_oid().await?,
            name,
            expr: text,
            not_valid: constraint.is_unenforced,
            is_unenforced: constraint.is_unenforced,
        })
    }

    /// Fails for NOT ENFORCED while a node of an earlier release would enforce the constraint.
    pub(crate) fn check_enforceability(&self, is_unenforced: bool) -> Result<(), SqlError> {
        match is_unenforced {
            true => self.require_feature(pontoon_kv::Feature::UnenforcedConstraints),
            false => Ok(()),
        }
    }

    /// The index of a PRIMARY KEY or UNIQUE constraint. `used` has the relation names that the statement has
    /// taken and the catalog lacks so far.
    pub(crate) async fn constraint_index(
        &mut self,
        table: &TableDesc,
        new: ConstraintIndex,
        id: u32,
        used: &[String],
    ) -> Result<IndexDesc, SqlError> {
        for position in &new.columns {
            if let Some(column) = table.columns.get(*position) {
                self.key_class(IndexMethod::Btree, column.ty.oid, None)?;
            }
        }
        let name = match &new.name {
            Some(name) => {
                self.check_constraint_index_name(table, name, used)?;
                name.clone()
            }
            None if new.kind == IndexKind::Primary => {
                choose_relation_name(&self.change, table.schema, &table.name, None, "pkey", used)
            }
            None => {
                let columns: Vec<&str> = new
                    .columns
                    .iter()
                    .chain(&new.include)
                    .filter_map(|p| table.columns.get(*p))
                    .map(|c| c.name.as_str())
                    .collect();
                choose_relation_name(
                    &self.change,
                    table.schema,
                    &table.name,
                    Some(&names::index_columns(&columns)),
                    "key",
                    used,
                )
            }
        };
        let mut index = IndexDesc {
            oid: self.new_oid().await?,
            id,
            name,
            columns: new.columns.iter().copied().map(IndexColumn::at).collect(),
            kind: new.kind,
            constraint: Some(self.new_oid().await?),
            nulls_not_distinct: new.nulls_not_distinct,
            include: new.include,
            comment: None,
            deferral: new.deferral,
            options: new.options,
            ..IndexDesc::default()
        };
        self.equate_keys(table, &mut index)?;
        Ok(index)
    }

    /// Fails if a constraint of the table, a relation or one of the `used` names has this name.
    pub(crate) fn check_constraint_index_name(
        &self,
        table: &TableDesc,
        name: &str,
        used: &[String],
    ) -> Result<(), SqlError> {
        if names::constraint_names(table).contains(&name) {
            return Err(duplicate_constraint(&table.name, name));
        }
        if used.iter().any(|taken| taken == name) {
            return Err(SqlError::new(
                SqlState::DUPLICATE_TABLE,
                format!("relation \"{name}\" already exists"),
            ));
        }
        self.change.check_free(table.schema, name)
    }

    /// ADD CONSTRAINT. Checks the existing rows unless the constraint is NOT VALID.
    pub(crate) async fn add_constraint(
        &mut self,
        table: &Arc<TableDesc>,
        constraint: &Constraint,
    ) -> Result<(), SqlError> {
        options::check_index("btree", &constraint.options)?;
        let index = match &constraint.kind {
            ConstraintKind::Check(expr) => {
                let mut check = self.new_check(table, constraint, expr).await?;
                check.not_valid |= constraint.not_valid;
                if !check.not_valid {
                    self.validate_check(table, &check).await?;
                }
                let mut new = TableDesc::clone(table);
                new.inheritance
                    .no_inherit_checks
                    .extend(constraint.no_inherit.then_some(check.oid));
                new.checks.push(check);
                crate::hierarchy::partition::check_all_inherited(&new)?;
                self.change.put_table(new)?;
                return Ok(());
            }
            kind if is_primary_key(kind) && table.declared_primary_key().is_some() => {
                return Err(multiple_primary_keys(&table.name));
            }
            ConstraintKind::PrimaryKey { .. } | ConstraintKind::Unique { .. } => {
                new_key(table, constraint)?
            }
            ConstraintKind::UsingIndex { primary, index } => {
                return self.adopt_index(table, constraint, *primary, index).await;
            }
            ConstraintKind::Exclude(definition) => {
                let mut new = TableDesc::clone(table);
                let index = self
                    .exclusion_index(&mut new, constraint, definition)
                    .await?;
                for position in set_key_not_null(&mut new, &index) {
                    self.validate_not_null(table, position).await?;
                }
                return self.publish_index(table, new, index).await;
            }
            ConstraintKind::ForeignKey(def) => {
                return self
                    .add_foreign_key(table.oid, constraint, def, constraint.not_valid)
                    .await;
            }
        };
        let mut new = TableDesc::clone(table);
        if index.kind == IndexKind::Primary {
            for position in &index.columns {
                self.validate_not_null(table, *position).await?;
                if let Some(column) = new.columns.get_mut(*position) {
                    column.not_null = true;
                }
            }
        }
        let id = new.take_index_id();
        let index = self.constraint_index(table, index, id, &[]).await?;
        self.publish_index(table, new, index).await
    }

    /// Fails with 23514 when a row breaks a CHECK.
    pub(crate) async fn validate_check(
        &mut self,
        table: &TableDesc,
        check: &CheckDesc,
    ) -> Result<(), SqlError> {
        let sql = format!(
            "SELECT 1 FROM ONLY {} WHERE NOT ({}) LIMIT 1",
            names::quote_qualified(&table.schema_name, &table.name),
            check.expr
        );
        let is_enforced = table
            .checks
            .iter()
            .any(|own| own.oid == check.oid && own.not_valid);
        if self.any_violation(table.oid, &sql, is_enforced).await? {
            return Err(violated_check(table, &check.name));
        }
        Ok(())
    }

    /// VALIDATE CONSTRAINT: checks existing rows against a constraint that was added NOT VALID.
    pub(crate) async fn validate_constraint(
        &mut self,
        table: &Arc<TableDesc>,
        name: &Ident,
    ) -> Result<(), SqlError> {
        let keys = table
            .foreign_keys
            .iter()
            .map(|key| (&key.name, key.is_unenforced));
        let mut all = keys.chain(
            table
                .checks
                .iter()
                .map(|check| (&check.name, check.is_unenforced)),
        );
        if all.any(|(own, is_unenforced)| is_unenforced && *own == name.value) {
            let message = "cannot validate NOT ENFORCED constraint";
            return Err(SqlError::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                message,
            ));
        }
        if let Some(key) = table.foreign_keys.iter().find(|key| key.name == name.value) {
            let valid = ForeignKeyDesc {
                not_valid: false,
                ..key.clone()
            };
            return match key.not_valid {
                true => self.put_foreign_key(table.oid, valid).await,
                false => Ok(()),
            };
        }
        let Some(position) = table.checks.iter().position(|c| c.name == name.value) else {
            return Err(no_constraint(table, &name.value, "a foreign key or check"));
        };
        let mut new = TableDesc::clone(table);
        let Some(check) = new.checks.get_mut(position).filter(|c| c.not_valid) else {
            return Ok(());
        };
        self.validate_check(table, check).await?;
        check.not_valid = false;
        self.change.put_table(new)?;
        Ok(())
    }

    /// Writes the entries of an index for the rows of `table`, and checks its constraint.
    pub(crate) async fn backfill(
        &mut self,
        table: &TableDesc,
        index: &IndexDesc,
    ) -> Result<(), SqlError> {
        self.lock_out_writers(table.oid).await?;
        // As in PostgreSQL, the functions of an index never get the rights of another role than the table's owner.
        let catalog = self.change.snapshot_so_far();
        let context = self
            .runner
            .as_role(table.owner, &catalog)
            .context(&catalog, Arc::from([]));
        exec::backfill_index(table, index, &context).await
    }

    /// Backfills `index` from the rows of `old`, adds it to `new`, the table's next descriptor, and writes
    /// that.
    pub(crate) async fn publish_index(
        &mut self,
        old: &Arc<TableDesc>,
        mut new: TableDesc,
        index: IndexDesc,
    ) -> Result<(), SqlError> {
        crate::hierarchy::partition::check_partitioned_index(old, &index)?;
        self.backfill(old, &index).await?;
        new.indexes.push(Arc::new(index));
        self.change.put_table(new)?;
        Ok(())
    }

    /// ADD CONSTRAINT ... USING INDEX.
    async fn adopt_index(
        &mut self,
        table: &Arc<TableDesc>,
        constraint: &Constraint,
        primary: bool,
        name: &Ident,
    ) -> Result<(), SqlError> {
        let Some(position) = table.indexes.iter().position(|i| i.name == name.value) else {
            return Err(SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!("index \"{}\" does not exist", name.value),
            ));
        };
        let mut new = TableDesc::clone(table);
        let Some(index) = new.indexes.get_mut(position) else {
            return Err(SqlError::internal("an index vanished"));
        };
        check_adoptable(index)?;
        let of_column = |key: &IndexColumn| table.columns.get(key.column)?.collation;
        let equates_otherwise = |key: &IndexColumn| {
            self.catalog().equating_locale(of_column(key)) != key.equating_locale.as_deref()
        };
        if let Some(at) = index.columns.iter().position(equates_otherwise) {
            let message = format!(
                "index \"{}\" column number {} does not have default sorting behavior",
                index.name,
                at + 1
            );
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        if primary && table.declared_primary_key().is_some() {
            return Err(multiple_primary_keys(&table.name));
        }
        let mut adopted = IndexDesc::clone(index);
        adopted.kind = if primary {
            IndexKind::Primary
        } else {
            IndexKind::UniqueConstraint
        };
        adopted.constraint = Some(self.new_oid().await?);
        if let Some(to) = &constraint.name
            && to.value != adopted.name
        {
            self.change.check_free(table.schema, &to.value)?;
            self.notice(
                SqlState::SUCCESSFUL_COMPLETION,
                format!(
                    "ALTER TABLE / ADD CONSTRAINT USING INDEX will rename index \"{}\" to \"{}\"",
                    adopted.name, to.value
                ),
            );
            adopted.name.clone_from(&to.value);
        }
        if constraint.deferral.is_deferrable() {
            (adopted.id, adopted.deferral) = (new.next_index, constraint.deferral);
            new.next_index += 1;
            self.equate_keys(table, &mut adopted)?;
            self.rebuild_as_deferrable(table, index.id, &adopted)
                .await?;
        }
        let columns = adopted.positions();
        *index = Arc::new(adopted);
        if primary {
            for position in columns {
                self.validate_not_null(table, position).await?;
                if let Some(column) = new.columns.get_mut(position) {
                    column.not_null = true;
                }
            }
        }
        self.change.put_table(new)?;
        Ok(())
    }

    /// Rebuilds the index with id `old` as the deferrable index `new`, which has a different key encoding.
    async fn rebuild_as_deferrable(
        &mut self,
        table: &TableDesc,
        old: u32,
        new: &IndexDesc,
    ) -> Result<(), SqlError> {
        if self
            .catalog()
            .references_to(table)
            .any(|(_, key)| key.parent_index == new.oid)
        {
            return Err(SqlError::unsupported(
                "DEFERRABLE for an index that a foreign key uses",
            ));
        }
        self.backfill(table, new).await?;
        self.change.drop_index_storage(table.storage, old)
    }

    /// Fails with 23502 when a row has NULL in a column.
    pub(crate) async fn validate_not_null(
        &mut self,
        table: &TableDesc,
        position: usize,
    ) -> Result<(), SqlError> {
        let Some(column) = table.columns.get(position).filter(|c| !c.not_null) else {
            return Ok(());
        };
        let sql = format!(
            "SELECT 1 FROM ONLY {} WHERE {} IS NULL LIMIT 1",
            names::quote_qualified(&table.schema_name, &table.name),
            names::always_quoted(&column.name)
        );
        if self.any_row(table.oid, &sql).await? {
            return Err(contains_nulls(table, &column.name));
        }
        Ok(())
    }

    /// DROP CONSTRAINT.
    pub(crate) async fn drop_constraint(
        &mut self,
        table: &Arc<TableDesc>,
        name: &Ident,
        if_exists: bool,
        cascade: bool,
    ) -> Result<(), SqlError> {
        if let Some(key) = table.foreign_keys.iter().find(|key| key.name == name.value) {
            self.check_nothing_deferred(&*self.table_now(key.parent)?, "ALTER TABLE")?;
            return self.remove_foreign_key(table.oid, key.oid);
        }
        let mut new = TableDesc::clone(table);
        if let Some(position) = new.checks.iter().position(|c| c.name == name.value) {
            new.checks.remove(position);
            self.change.put_table(new)?;
            return Ok(());
        }
        if let Some(trigger) = table.triggers.iter().find(|own| {
            own.constraint
                .as_ref()
                .is_some_and(|(_, own)| *own == name.value)
        }) {
            return Err(required_by(
                &self.constraint_text(table, &name.value),
                &self.trigger_text(table, trigger),
            ));
        }
        let of_constraint = |i: &Arc<IndexDesc>| i.constraint.is_some() && i.name == name.value;
        let Some(index) = table
            .indexes
            .iter()
            .find(|i| of_constraint(i))
            .map(Arc::clone)
        else {
            let message = format!(
                "constraint \"{}\" of relation \"{}\" does not exist",
                name.value, table.name
            );
            if if_exists {
                self.notice(
                    SqlState::SUCCESSFUL_COMPLETION,
                    format!("{message}, skipping"),
                );
                return Ok(());
            }
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        };
        self.remove_index(table, &index, cascade).await
    }

    /// Removes an index from a table. If it is the primary index, the table is rewritten.
    pub(crate) async fn remove_index(
        &mut self,
        table: &Arc<TableDesc>,
        index: &IndexDesc,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let on = format!("index {}", index.name);
        let dropped = match index.constraint {
            Some(_) => self.constraint_text(table, &index.name),
            None => on.clone(),
        };
        self.drop_views_of(&dropped, &self.dependent_views(index.oid), cascade)?;
        self.drop_references(table, (&dropped, &on), cascade, |key| {
            key.parent_index == index.oid
        })?;
        let table = &self.table_now(table.oid)?;
        let mut new = TableDesc::clone(table);
        new.indexes.retain(|i| i.oid != index.oid);
        if index.id != PRIMARY_INDEX_ID {
            self.change.put_table(new)?;
            return self.change.drop_index_storage(table.storage, index.id);
        }
        new.storage_key = vec![new.columns.len()];
        new.columns.push(row_id_column());
        self.rewrite(new).await
    }
}

/// Fails unless ADD CONSTRAINT ... USING INDEX can take this index.
fn check_adoptable(index: &IndexDesc) -> Result<(), SqlError> {
    let name = &index.name;
    if index.is_building {
        let message = format!("index \"{name}\" is not valid");
        return Err(SqlError::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            message,
        ));
    }
    let message = if index.kind != IndexKind::Unique {
        format!("\"{name}\" is not a unique index")
    } else if index.columns.iter().any(|key| key.expression.is_some()) {
        format!("index \"{name}\" contains expressions")
    } else if index.predicate.is_some() {
        format!("\"{name}\" is a partial index")
    } else {
        return Ok(());
    };
    let detail = "Cannot create a primary key or unique constraint using such an index.";
    Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).with_detail(detail))
}

/// `42P16`.
fn multiple_primary_keys(table: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_TABLE_DEFINITION,
        format!("multiple primary keys for table \"{table}\" are not allowed"),
    )
}

/// The error for a name that is no constraint of the table, or not `wanted` ("a foreign key").
pub(crate) fn no_constraint(table: &TableDesc, name: &str, wanted: &str) -> SqlError {
    let what = format!("constraint \"{name}\" of relation \"{}\"", table.name);
    match names::constraint_names(table).contains(&name) {
        true => SqlError::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("{what} is not {wanted} constraint"),
        ),
        false => SqlError::new(SqlState::UNDEFINED_OBJECT, format!("{what} does not exist")),
    }
}
