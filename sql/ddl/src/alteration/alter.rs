//! ALTER TABLE, and its forms for views, indexes and sequences. [`super::alter_passes`] orders the actions.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::analysis::walk::is_volatile;
use pontoon_bind::definitions::stored::check_calls;
use pontoon_catalog::desc::{ColumnDesc, Relation, TableDesc};
use pontoon_catalog::names;
use pontoon_parse::ddl::tuning::Tune;
use pontoon_parse::statement::{AlterAction, AlterTable, ColumnDef, ObjectKind};
use pontoon_plan::eval;
use pontoon_types::defined::catalog_text;
use sqlparser::ast::Ident;

use super::alter_column::cast_for_rewrite;
use super::rewrite::ColumnSource;
use crate::execute::Ddl;
use crate::tables::constraint::{PRIMARY_INDEX_ID, contains_nulls};
use crate::tables::tuning::key_number;

/// Position of the column of that name in `table.columns`; `42703` if there is none or it is dropped.
pub fn column(table: &TableDesc, name: &Ident) -> Result<usize, SqlError> {
    table
        .live_columns()
        .find(|(_, c)| c.name == name.value)
        .map(|(p, _)| p)
        .ok_or_else(|| {
            SqlError::new(
                SqlState::UNDEFINED_COLUMN,
                format!(
                    "column \"{}\" of relation \"{}\" does not exist",
                    name.value, table.name
                ),
            )
        })
}

impl Ddl {
    pub(crate) async fn alter_table(
        &mut self,
        alter: &AlterTable,
    ) -> Result<&'static str, SqlError> {
        let (tag, word) = match alter.kind {
            ObjectKind::Table
            | ObjectKind::Schema
            | ObjectKind::Type
            | ObjectKind::Domain
            | ObjectKind::Collation
            | ObjectKind::Extension => ("ALTER TABLE", "relation"),
            ObjectKind::View => ("ALTER VIEW", "relation"),
            ObjectKind::MaterializedView => ("ALTER MATERIALIZED VIEW", "relation"),
            ObjectKind::Index => ("ALTER INDEX", "relation"),
            ObjectKind::Sequence => ("ALTER SEQUENCE", "relation"),
        };
        let Some(relation) = self.find(&alter.name)? else {
            let error = self.missing(word, &alter.name);
            if alter.if_exists {
                self.notice(
                    SqlState::SUCCESSFUL_COMPLETION,
                    format!("{}, skipping", error.message),
                );
                return Ok(tag);
            }
            return Err(error);
        };
        if let Relation::Composite(composite) = &relation {
            let message = format!("\"{}\" is a composite type", composite.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                .with_hint("Use ALTER TYPE instead."));
        }
        let expected = match alter.kind {
            ObjectKind::Table
            | ObjectKind::Schema
            | ObjectKind::Type
            | ObjectKind::Domain
            | ObjectKind::Collation
            | ObjectKind::Extension => None,
            ObjectKind::View => Some("view"),
            ObjectKind::MaterializedView => Some("materialized view"),
            ObjectKind::Index => Some("index"),
            ObjectKind::Sequence => Some("sequence"),
        };
        if let Some(expected) = expected
            && relation.kind_name() != expected
            // PostgreSQL renames any relation by ALTER INDEX.
            && !(alter.kind == ObjectKind::Index && matches!(alter.actions[..], [AlterAction::Rename(_)]))
        {
            let article = if expected == "index" { "an" } else { "a" };
            return Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("\"{}\" is not {article} {expected}", relation.name()),
            ));
        }
        if let Relation::Table(table) = &relation
            && self.reports_later_version()
            && let Some(changed) = self.with_not_null_actions(alter, table)?
        {
            return Box::pin(self.alter_table(&changed)).await;
        }
        let is_rename = |action: &AlterAction| {
            matches!(
                action,
                AlterAction::Rename(_)
                    | AlterAction::RenameColumn(..)
                    | AlterAction::RenameConstraint(..)
                    | AlterAction::SetSchema(_)
            )
        };
        if let Relation::Table(table) = &relation
            && !alter.actions.iter().all(is_rename)
        {
            self.check_nothing_deferred(table, tag)?;
        }
        if let Relation::Table(table) = &relation {
            for action in &alter.actions {
                crate::tables::typed_table::check_typed_table(table, action)?;
            }
        }
        Box::pin(self.alter_in_passes(relation.oid(), &alter.actions, alter.only)).await?;
        Ok(tag)
    }

    /// Runs an action on one relation, without its children.
    pub(crate) async fn alter_one(
        &mut self,
        relation: Relation,
        action: &AlterAction,
    ) -> Result<(), SqlError> {
        match action {
            AlterAction::Rename(to) => return self.rename_relation(&relation, to).await,
            AlterAction::SetSchema(to) => return self.set_schema(&relation, to),
            AlterAction::Owner(role) => return self.change_relation_owner(relation, role),
            AlterAction::Ignored => return Ok(()),
            AlterAction::Tune(action) => {
                return match (&relation, action) {
                    (Relation::Table(table), _) => self.tune(table, action),
                    (Relation::Sequence(_), Tune::Unlogged(_)) => Ok(()),
                    (Relation::Index(table, index), Tune::Key(number, action)) => {
                        self.tune_key((table, index), *number, action)
                    }
                    (Relation::Index(table, index), Tune::Column(name, action)) => {
                        self.tune_key((table, index), key_number(table, index, name)?, action)
                    }
                    (other, _) => Err(not_a_table(other)),
                };
            }
            AlterAction::SetOptions(options) => return self.set_options(&relation, options),
            AlterAction::ResetOptions(options) => return self.reset_options(&relation, options),
            AlterAction::RenameColumn(from, to) => {
                return match &relation {
                    Relation::Table(table) => self.rename_column(table, from, to),
                    Relation::View(view) => self.rename_column(view, from, to),
                    other => Err(not_a_table(other)),
                };
            }
            _ => {}
        }
        let table = match relation {
            Relation::Table(table) if !table.is_materialized() => table,
            Relation::View(view)
                if matches!(
                    action,
                    AlterAction::SetDefault(..) | AlterAction::DropDefault(_)
                ) =>
            {
                view
            }
            other => return Err(not_a_table(&other)),
        };
        match action {
            AlterAction::AddColumn {
                if_not_exists,
                column,
            } => self.add_column(&table, *if_not_exists, column).await,
            AlterAction::DropColumn {
                name,
                if_exists,
                cascade,
            } => self.drop_column(&table, name, *if_exists, *cascade).await,
            AlterAction::RenameConstraint(from, to) => self.rename_constraint(&table, from, to),
            AlterAction::AddConstraint(constraint) => self.add_constraint(&table, constraint).await,
            AlterAction::DropConstraint {
                name,
                if_exists,
                cascade,
            } => {
                self.drop_constraint(&table, name, *if_exists, *cascade)
                    .await
            }
            AlterAction::AlterConstraint(name, change) => {
                self.alter_constraint(&table, &name.value, *change).await
            }
            AlterAction::EnableRule(name, mode) => self.enable_rule(&table, &name.value, *mode),
            AlterAction::RowSecurity(action) => self.set_row_security(&table, *action),
            AlterAction::EnableTriggers(triggers, mode) => {
                self.enable_triggers(&table, triggers, *mode)
            }
            AlterAction::SetDefault(name, expr) => self.set_default(&table, name, Some(expr)),
            AlterAction::DropDefault(name) => self.set_default(&table, name, None),
            AlterAction::SetNotNull(at, own) => self.set_not_null(&table, at, own.as_ref()).await,
            AlterAction::DropNotNull(name) => self.drop_not_null(&table, name),
            AlterAction::SetType {
                name,
                ty,
                collation,
                using,
            } => {
                self.set_type(&table, name, (ty, collation.as_ref()), using.as_ref())
                    .await
            }
            AlterAction::AddIdentity(name, def) => self.add_identity(&table, name, def).await,
            AlterAction::SetIdentity {
                name,
                always,
                options,
            } => self.set_identity(&table, name, *always, options).await,
            AlterAction::DropIdentity(name, if_exists) => {
                self.drop_identity(&table, name, *if_exists)
            }
            AlterAction::DropExpression(name, if_exists) => {
                self.drop_expression(&table, name, *if_exists)
            }
            AlterAction::ValidateConstraint(name) => self.validate_constraint(&table, name).await,
            _ => Err(SqlError::internal("unexpected ALTER TABLE action")),
        }
    }

    /// ADD COLUMN, without the constraints, which belong to later passes.
    async fn add_column(
        &mut self,
        table: &Arc<TableDesc>,
        if_not_exists: bool,
        def: &ColumnDef,
    ) -> Result<(), SqlError> {
        if table.live_columns().any(|(_, c)| c.name == def.name.value) {
            let message = format!(
                "column \"{}\" of relation \"{}\" already exists",
                def.name.value, table.name
            );
            if if_not_exists {
                self.notice(SqlState::DUPLICATE_COLUMN, format!("{message}, skipping"));
                return Ok(());
            }
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
        }

        let mut new_sequences = Vec::new();
        let mut column = self
            .new_column(&table.name, &table.columns, def, &mut new_sequences)
            .await?;

        let needs_rewrite = match &def.default {
            // The rewrite tests the domain's constraints.
            _ if column.domain.is_some() => true,
            Some(expr) => !self.set_missing(&mut column, expr)?,
            None => !new_sequences.is_empty() || def.generated.is_some(),
        };
        let (mut new, place) = with_column(table, column);
        for sequence in &mut new_sequences {
            sequence.column = place;
        }
        if let Some(expr) = &def.generated {
            let text = self.bind_generated(expr, &new.name, place, &new.columns)?;
            if let Some(column) = new.columns.get_mut(place) {
                column.generated = Some(text);
                column.tuning.is_virtual = def.is_virtual;
            }
        }
        self.add_sequences(&mut new, new_sequences).await?;
        self.fill_column(table, new, place, needs_rewrite).await
    }

    /// Replaces `table` with `new`, which has a new column at `place`. Without a rewrite, existing rows have
    /// the column's `missing` value.
    pub(crate) async fn fill_column(
        &mut self,
        table: &Arc<TableDesc>,
        new: TableDesc,
        place: usize,
        needs_rewrite: bool,
    ) -> Result<(), SqlError> {
        let source = self.column_source(&new, place)?;
        let changes = self.column_changes()?;
        changes.fill(table.oid, place, source);
        changes.rewritten.extend(needs_rewrite.then_some(table.oid));
        if !changes.rewritten.contains(&table.oid)
            && let Some(column) = new
                .columns
                .get(place)
                .filter(|c| c.not_null && c.missing.is_none())
        {
            self.check_no_rows(table, &column.name).await?;
        }
        self.change.put_table(new).map(drop)
    }

    /// Evaluates a new column's default once, as the value of the existing rows (PostgreSQL's
    /// `attmissingval`). Returns false, and sets nothing, if the default is volatile.
    fn set_missing(
        &mut self,
        column: &mut ColumnDesc,
        default: &sqlparser::ast::Expr,
    ) -> Result<bool, SqlError> {
        let (_, bound) = self.bind_default(default, &column.name, column.ty)?;
        check_calls(&bound, &self.rights())?;
        if is_volatile(&bound) {
            return Ok(false);
        }
        let cx = self.runner.eval(&self.change.snapshot_so_far());
        let value = eval::eval(&bound, &eval::NoRow, &*cx, &[])?;
        column.missing =
            (!value.is_null()).then(|| catalog_text::value_text(&value, column.ty, &*cx));
        Ok(true)
    }

    /// Fails if a new NOT NULL column without a default would hold a NULL.
    async fn check_no_rows(&mut self, table: &TableDesc, column: &str) -> Result<(), SqlError> {
        let sql = format!(
            "SELECT 1 FROM ONLY {} LIMIT 1",
            names::quote_qualified(&table.schema_name, &table.name)
        );
        if self.any_row(table.oid, &sql).await? {
            return Err(contains_nulls(table, column));
        }
        Ok(())
    }

    /// The expression that fills a new column in existing rows.
    fn column_source(&self, table: &TableDesc, position: usize) -> Result<ColumnSource, SqlError> {
        let column = table
            .columns
            .get(position)
            .ok_or_else(|| SqlError::internal("column position out of range"))?;
        if let Some(text) = &column.generated {
            return Ok(ColumnSource::Generated(cast_for_rewrite(text, column.ty)));
        }
        let default = crate::tables::expression::default_text(self.catalog(), column)?;
        let text = default.as_deref().unwrap_or("NULL");
        Ok(ColumnSource::OldRow(cast_for_rewrite(text, column.ty)))
    }

    /// DROP COLUMN.
    pub(crate) async fn drop_column(
        &mut self,
        table: &Arc<TableDesc>,
        name: &Ident,
        if_exists: bool,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let position = match column(table, name) {
            Ok(position) => position,
            Err(error) if if_exists => {
                self.notice(
                    SqlState::SUCCESSFUL_COMPLETION,
                    format!("{}, skipping", error.message),
                );
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        super::alter_tree::check_not_in_partition_key(table, position, "drop")?;
        if let Some(column) = table.columns.get(position) {
            self.drop_views_of_column(table, column, cascade)?;
            self.drop_bodies_of_column(table, column, cascade).await?;
        }
        self.drop_foreign_keys_of_column(
            &*self.table_now(table.oid)?,
            position,
            &name.value,
            cascade,
        )?;
        self.drop_sequences_of_column(&*self.table_now(table.oid)?, position, cascade)?;
        let table = &self.table_now(table.oid)?;
        self.check_no_generated_use(table, position, name)?;
        let mut new = TableDesc::clone(table);
        let mut checks = Vec::new();
        for check in &table.checks {
            if !self.columns_used(&check.expr, table)?.contains(&position) {
                checks.push(check.clone());
            }
        }
        new.checks = checks;
        let touches = |i: &pontoon_catalog::desc::IndexDesc| {
            i.depends_on(position) || i.include.contains(&position)
        };
        let dropped_indexes: Vec<_> = new.indexes.extract_if(.., |i| touches(i)).collect();
        let Some(column) = new.columns.get_mut(position) else {
            return Err(SqlError::internal("column position out of range"));
        };
        let name = format!("........pg.dropped.{}........", column.attnum);
        *column = ColumnDesc {
            dropped: true,
            ..ColumnDesc::plain(column.attnum, name, column.ty)
        };
        // The primary index holds the rows. It is also dropped with one of its INCLUDE columns.
        let drops_primary = dropped_indexes.iter().any(|i| i.id == PRIMARY_INDEX_ID);
        if drops_primary || table.storage_key.contains(&position) {
            new.storage_key = vec![new.columns.len()];
            new.columns
                .push(crate::tables::create_table::row_id_column());
            return self.rewrite(new).await;
        }
        self.change.put_table(new)?;
        for index in dropped_indexes {
            self.change.drop_index_storage(table.storage, index.id)?;
        }
        Ok(())
    }

    /// A generated column that is computed from the column at `position`.
    pub(crate) fn generated_from<'t>(
        &mut self,
        table: &'t TableDesc,
        position: usize,
    ) -> Result<Option<&'t ColumnDesc>, SqlError> {
        for (_, column) in table.live_columns() {
            if let Some(text) = &column.generated
                && self.columns_used(text, table)?.contains(&position)
            {
                return Ok(Some(column));
            }
        }
        Ok(None)
    }

    /// Fails if a generated column is computed from the column at `position`.
    fn check_no_generated_use(
        &mut self,
        table: &TableDesc,
        position: usize,
        name: &Ident,
    ) -> Result<(), SqlError> {
        if let Some(other) = self.generated_from(table, position)? {
            return Err(SqlError::new(
                SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
                format!(
                    "cannot drop column {} of table {} because other objects depend on it",
                    name.value, table.name
                ),
            )
            .with_detail(format!(
                "column {} of table {} depends on column {} of table {}",
                other.name, table.name, name.value, table.name
            ))
            .with_hint("Drop the dependent column first."));
        }
        Ok(())
    }

    /// Drops the foreign keys from a column and to it; the latter require CASCADE.
    fn drop_foreign_keys_of_column(
        &mut self,
        table: &TableDesc,
        position: usize,
        name: &str,
        cascade: bool,
    ) -> Result<(), SqlError> {
        for key in table
            .foreign_keys
            .iter()
            .filter(|key| key.columns.contains(&position))
        {
            self.remove_foreign_key(table.oid, key.oid)?;
        }
        let column = format!("column {name} of table {}", table.name);
        self.drop_references(table, (&column, &column), cascade, |key| {
            let mut indexes = table.indexes.iter();
            key.parent_columns.contains(&position)
                || indexes.any(|i| i.oid == key.parent_index && i.include.contains(&position))
        })
    }
}

/// A copy of `table` with a new column, and that column's position. The hidden row id, the key of a table not
/// stored by a primary key, stays the last column.
pub(crate) fn with_column(table: &TableDesc, column: ColumnDesc) -> (TableDesc, usize) {
    let (mut new, place) = (table.clone(), table.row_id().unwrap_or(table.columns.len()));
    new.columns.insert(place, column);
    for position in new
        .storage_key
        .iter_mut()
        .filter(|position| **position >= place)
    {
        *position += 1;
    }
    (new, place)
}

pub(crate) fn not_a_table(relation: &Relation) -> SqlError {
    SqlError::new(
        SqlState::WRONG_OBJECT_TYPE,
        format!("\"{}\" is not a table", relation.name()),
    )
}
