//! ALTER TABLE of a table with parents or children: refuses what would separate a child from its parent's
//! definition, and carries changes down the tree.
//!
//! An action on an existing column is repeated for each descendant. Columns, constraints and indexes that an
//! action adds or removes are found by comparing the table's descriptors before and after it.
//!
//! As in PostgreSQL, the role must own each descendant whose columns or checks change. The indexes and foreign
//! keys of a partition follow those of its parent under any owner.

use std::collections::VecDeque;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{ColumnDesc, Relation, TableDesc};
use pontoon_parse::ddl::tuning::{Tune, TuneColumn};
use pontoon_parse::statement::{AlterAction, ConstraintKind, Triggers};
use pontoon_types::Oid;
use sqlparser::ast::Ident;

use super::alter::with_column;
use crate::execute::Ddl;
use crate::hierarchy::inherit::{as_inherited, mismatch, wrong_type};
use crate::hierarchy::partition_bound::invalid_table;

const WITHOUT_ONLY: &str = "Do not specify the ONLY keyword.";

/// The clauses of a statement that affect the children of its table.
#[derive(Clone, Copy, Default)]
pub(crate) struct Reach {
    /// ONLY.
    pub(crate) only: bool,
    /// CASCADE.
    pub(crate) cascade: bool,
}

/// Whether each descendant gets the same action, unless the statement has ONLY.
fn is_repeated(action: &AlterAction, table: &TableDesc) -> bool {
    let column = match action {
        AlterAction::SetDefault(name, _)
        | AlterAction::DropDefault(name)
        | AlterAction::SetNotNull(name, _)
        | AlterAction::DropNotNull(name)
        | AlterAction::SetType { name, .. }
        | AlterAction::RenameColumn(name, _)
        | AlterAction::DropExpression(name, _)
        | AlterAction::Tune(Tune::Column(
            name,
            TuneColumn::Statistics(_) | TuneColumn::Storage(_),
        )) => name,
        AlterAction::EnableTriggers(Triggers::Named(name), _) => {
            return table.is_partitioned()
                && table
                    .triggers
                    .iter()
                    .any(|own| own.name == name.value && own.clauses.is_for_row);
        }
        AlterAction::EnableTriggers(..) => return table.is_partitioned(),
        _ => return false,
    };
    table.position_of(&column.value).is_some()
}

/// Fails if ONLY would leave the children of `table` without a change that they need.
fn check_only(table: &TableDesc, action: &AlterAction) -> Result<(), SqlError> {
    let is_inherited_check = |name: &Ident| table.passes_on_check(&name.value);
    let of_partitioned = |what: &str| {
        let message =
            format!("cannot {what} from only the partitioned table when partitions exist");
        invalid_table(message).with_hint(WITHOUT_ONLY)
    };
    Err(match action {
        AlterAction::AddColumn { .. } => invalid_table("column must be added to child tables too"),
        AlterAction::AddConstraint(new) => match &new.kind {
            ConstraintKind::Check(_) if !new.no_inherit => {
                invalid_table("constraint must be added to child tables too")
            }
            _ => return Ok(()),
        },
        AlterAction::RenameColumn(name, _) => invalid_table(format!(
            "inherited column \"{}\" must be renamed in child tables too",
            name.value
        )),
        AlterAction::SetType { name, .. } => invalid_table(format!(
            "type of inherited column \"{}\" must be changed in child tables too",
            name.value
        )),
        AlterAction::RenameConstraint(name, _) if is_inherited_check(name) => {
            invalid_table(format!(
                "inherited constraint \"{}\" must be renamed in child tables too",
                name.value
            ))
        }
        AlterAction::ValidateConstraint(name) if is_inherited_check(name) => {
            invalid_table("constraint must be validated on child tables too")
        }
        AlterAction::DropExpression(..) => SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "ALTER TABLE / DROP EXPRESSION must be applied to child tables too",
        ),
        _ if !table.is_partitioned() => return Ok(()),
        AlterAction::DropColumn { .. } => of_partitioned("drop column"),
        AlterAction::DropNotNull(_) => of_partitioned("remove constraint"),
        AlterAction::DropConstraint { name, .. } if is_inherited_check(name) => {
            of_partitioned("remove constraint")
        }
        _ => return Ok(()),
    })
}

/// Refuses the constraints that a partitioned table cannot have.
fn check_partitioned_constraint(
    table: &TableDesc,
    action: &AlterAction,
    only: bool,
) -> Result<(), SqlError> {
    let AlterAction::AddConstraint(new) = action else {
        return Ok(());
    };
    let on = |key: &pontoon_parse::statement::ForeignKeyDef| {
        let referenced = pontoon_catalog::names::parts(&key.parent)
            .pop()
            .unwrap_or_default();
        format!(
            "foreign key on partitioned table \"{}\" referencing relation \"{referenced}\"",
            table.name
        )
    };
    Err(match &new.kind {
        ConstraintKind::UsingIndex { .. } => SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "ALTER TABLE / ADD CONSTRAINT USING INDEX is not supported on partitioned tables",
        ),
        ConstraintKind::ForeignKey(key) if only => {
            wrong_type(format!("cannot use ONLY for {}", on(key)))
        }
        ConstraintKind::ForeignKey(key) if new.not_valid => {
            wrong_type(format!("cannot add NOT VALID {}", on(key)))
                .with_detail("This feature is not yet supported on partitioned tables.")
        }
        _ => return Ok(()),
    })
}

/// Fails if the partition key of `table` uses the column at `position`. `verb` is "drop" or "alter".
pub(crate) fn check_not_in_partition_key(
    table: &TableDesc,
    position: usize,
    verb: &str,
) -> Result<(), SqlError> {
    match (&table.inheritance.key, table.columns.get(position)) {
        (Some(key), Some(column)) if key.depends_on(position) => Err(invalid_table(format!(
            "cannot {verb} column \"{}\" because it is part of the partition key of relation \"{}\"",
            column.name, table.name
        ))),
        _ => Ok(()),
    }
}

impl Ddl {
    /// A table, followed by its descendants.
    pub(crate) fn with_descendants(&self, table: Oid) -> Result<Vec<Arc<TableDesc>>, SqlError> {
        let table = self.table_now(table)?;
        let below = self.catalog().descendants(&table).into_iter();
        Ok(std::iter::once(&table).chain(below).cloned().collect())
    }

    /// Fails unless the role owns a table that a change of its parent or its type reaches.
    pub(crate) fn check_owns_reached(&self, table: &Arc<TableDesc>) -> Result<(), SqlError> {
        self.rights()
            .check_owner(&Securable::Relation(Arc::clone(table)))
    }

    /// Runs one action of ALTER TABLE on a table of an inheritance tree.
    pub(crate) async fn alter_in_tree(
        &mut self,
        table: Arc<TableDesc>,
        action: &AlterAction,
        only: bool,
    ) -> Result<(), SqlError> {
        self.check_not_inherited(&table, action)?;
        if only && table.has_children() {
            check_only(&table, action)?;
        }
        if table.is_partitioned() {
            check_partitioned_constraint(&table, action, only)?;
        }
        let mut targets = vec![Arc::clone(&table)];
        if is_repeated(action, &table) && !only {
            targets = self.with_descendants(table.oid)?;
            if !matches!(action, AlterAction::EnableTriggers(..)) {
                targets
                    .iter()
                    .skip(1)
                    .try_for_each(|child| self.check_owns_reached(child))?;
            }
            self.check_single_source(&targets, action)?;
        }
        for target in targets.iter().rev() {
            if target.oid != table.oid {
                self.check_nothing_deferred(target, "ALTER TABLE")?;
            }
            Box::pin(self.alter_one(Relation::Table(self.table_now(target.oid)?), action)).await?;
        }
        let cascade = matches!(
            action,
            AlterAction::DropColumn { cascade: true, .. }
                | AlterAction::DropConstraint { cascade: true, .. }
        );
        Box::pin(self.propagate(table, Reach { only, cascade })).await
    }

    /// Fails if an action would change what a parent defines.
    fn check_not_inherited(&self, table: &TableDesc, action: &AlterAction) -> Result<(), SqlError> {
        let catalog = self.catalog();
        let is_column = |name: &Ident| catalog.column_sources(table, &name.value) > 0;
        let is_check = |name: &Ident| catalog.check_sources(table, &name.value) > 0;
        let is_attached = |name: &Ident| {
            let indexes = table
                .indexes
                .iter()
                .filter(|i| i.constraint.is_some())
                .map(|i| (i.oid, &i.name));
            let mut all = indexes.chain(table.foreign_keys.iter().map(|key| (key.oid, &key.name)));
            all.any(|(oid, own)| *own == name.value && table.inheritance.attached_to(oid).is_some())
        };
        let is_required = |name: &Ident| {
            let mut columns = catalog
                .partition_ancestors(table)
                .flat_map(|parent| parent.live_columns());
            columns.any(|(_, column)| column.name == name.value && column.not_null)
        };
        let column =
            |verb: &str, name: &Ident| format!("cannot {verb} inherited column \"{}\"", name.value);
        Err(invalid_table(match action {
            AlterAction::AddColumn { .. } if table.is_partition() => {
                return Err(wrong_type("cannot add column to a partition"));
            }
            AlterAction::AddColumn { column, .. }
                if column.identity.is_some() && table.has_children() =>
            {
                "cannot recursively add identity column to table that has child tables".to_owned()
            }
            AlterAction::DropColumn { name, .. } if is_column(name) => column("drop", name),
            AlterAction::RenameColumn(name, _) if is_column(name) => column("rename", name),
            AlterAction::SetType { name, .. } if is_column(name) => column("alter", name),
            AlterAction::DropExpression(name, _) if is_column(name) => {
                "cannot drop generation expression from inherited column".to_owned()
            }
            AlterAction::DropNotNull(name) if is_required(name) => {
                format!(
                    "column \"{}\" is marked NOT NULL in parent table",
                    name.value
                )
            }
            AlterAction::DropConstraint { name, .. } if is_check(name) || is_attached(name) => {
                format!(
                    "cannot drop inherited constraint \"{}\" of relation \"{}\"",
                    name.value, table.name
                )
            }
            AlterAction::RenameConstraint(name, _) if is_check(name) => {
                format!("cannot rename inherited constraint \"{}\"", name.value)
            }
            AlterAction::AlterConstraint(name, _) if is_attached(name) => {
                let message = format!(
                    "cannot alter constraint \"{}\" on relation \"{}\"",
                    name.value, table.name
                );
                return Err(SqlError::new(
                    SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    message,
                ));
            }
            _ => return Ok(()),
        }))
    }

    /// Fails if a column that is renamed or retyped in all of `tree` is also inherited from another table.
    fn check_single_source(
        &self,
        tree: &[Arc<TableDesc>],
        action: &AlterAction,
    ) -> Result<(), SqlError> {
        let (verb, name) = match action {
            AlterAction::RenameColumn(name, _) => ("rename", &name.value),
            AlterAction::SetType { name, .. } => ("alter", &name.value),
            _ => return Ok(()),
        };
        let shared = tree
            .iter()
            .filter(|table| table.inheritance.parents.len() > 1);
        let mut parents = shared.flat_map(|table| self.catalog().parents_of(table));
        match parents.any(|parent| {
            parent.position_of(name).is_some() && tree.iter().all(|t| t.oid != parent.oid)
        }) {
            true => Err(invalid_table(format!(
                "cannot {verb} inherited column \"{name}\""
            ))),
            false => Ok(()),
        }
    }

    /// Carries down the tree what a table has gained or lost since its descriptor was `before`. With ONLY,
    /// its children keep what it has lost, and its new indexes are invalid until each partition has one.
    pub(crate) async fn propagate(
        &mut self,
        before: Arc<TableDesc>,
        mut reach: Reach,
    ) -> Result<(), SqlError> {
        let mut pending = VecDeque::from([before]);
        while let Some(before) = pending.pop_front() {
            self.runner.interrupts.check()?;
            let now = self.table_now(before.oid)?;
            if !passes_on_change(&before, &now) {
                continue;
            }
            for child in &now.inheritance.children {
                pending.push_back(self.table_now(*child)?);
                self.follow_columns(*child, (&before, &now), reach).await?;
                self.follow_checks(*child, (&before, &now), reach).await?;
                if now.is_partitioned() {
                    self.follow_keys(*child, (&before, &now), reach).await?;
                }
            }
            if reach.only && now.is_partitioned() && now.has_children() {
                let mut table = Arc::unwrap_or_clone(self.table_now(now.oid)?);
                let new = now
                    .indexes
                    .iter()
                    .filter(|i| before.indexes.iter().all(|old| old.oid != i.oid));
                table
                    .inheritance
                    .invalid_indexes
                    .extend(new.map(|index| index.oid));
                self.change.put_table(table)?;
            }
            reach.only = false;
        }
        Ok(())
    }

    /// Applies a parent's added columns, new NOT NULL constraints and dropped columns to `child`.
    async fn follow_columns(
        &mut self,
        child: Oid,
        (before, now): Versions<'_>,
        Reach { only, cascade }: Reach,
    ) -> Result<(), SqlError> {
        for (_, column) in now.live_columns() {
            let (table, name) = (self.table_now(child)?, Ident::new(&column.name));
            match before
                .columns
                .iter()
                .find(|old| old.attnum == column.attnum)
            {
                None => self.inherit_column(&table, column).await?,
                Some(old) if old.not_null || !column.not_null => {}
                Some(_)
                    if table
                        .live_columns()
                        .any(|(_, own)| own.name == column.name && own.not_null) => {}
                Some(_) if !only => {
                    self.check_owns_reached(&table)?;
                    self.set_not_null(&table, &name, None).await?;
                }
                Some(_) if now.is_partitioned() => {
                    let detail = format!(
                        "Column \"{}\" of relation \"{}\" is not already NOT NULL.",
                        column.name, table.name
                    );
                    return Err(
                        invalid_table("constraint must be added to child tables too")
                            .with_detail(detail)
                            .with_hint(WITHOUT_ONLY),
                    );
                }
                Some(_) => {}
            }
        }
        for column in self
            .orphans(&*self.table_now(child)?)
            .0
            .iter()
            .filter(|_| !only)
        {
            let (table, name) = (self.table_now(child)?, Ident::new(&column.name));
            self.check_nothing_deferred(&table, "ALTER TABLE")?;
            self.check_owns_reached(&table)?;
            self.drop_column(&table, &name, false, cascade).await?;
        }
        Ok(())
    }

    /// Adds a parent's new column to a child, or merges it with the child's column of that name.
    async fn inherit_column(
        &mut self,
        table: &Arc<TableDesc>,
        column: &ColumnDesc,
    ) -> Result<(), SqlError> {
        self.check_owns_reached(table)?;
        let (name, child) = (&column.name, &table.name);
        if let Some((_, own)) = table.live_columns().find(|(_, own)| own.name == *name) {
            if own.declared_type() != column.declared_type() {
                return Err(mismatch(format!(
                    "child table \"{child}\" has different type for column \"{name}\""
                )));
            }
            self.check_inherited_collation(child, own, column)?;
            let message = format!("merging definition of column \"{name}\" for child \"{child}\"");
            self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
            return Ok(());
        }
        let attnum = crate::tables::create_table::next_attnum(&table.columns)?;
        let is_computed = column.default.is_some() && column.missing.is_none();
        let needs_rewrite = is_computed || column.domain.is_some() || column.generated.is_some();
        let (mut new, place) = with_column(
            table,
            ColumnDesc {
                attnum,
                ..as_inherited(column)
            },
        );
        new.inheritance.inherited_columns.push(attnum);
        self.fill_column(table, new, place, needs_rewrite).await
    }

    /// Applies a parent's added, renamed, validated and dropped checks to `child`.
    async fn follow_checks(
        &mut self,
        child: Oid,
        (before, now): Versions<'_>,
        Reach { only, .. }: Reach,
    ) -> Result<(), SqlError> {
        let stored = self.table_now(child)?;
        let mut table = TableDesc::clone(&stored);
        for check in now
            .checks
            .iter()
            .filter(|check| now.passes_on_check(&check.name))
        {
            let old = before.checks.iter().find(|old| old.oid == check.oid);
            if old.is_none_or(|old| old.name != check.name) {
                self.check_owns_reached(&stored)?;
            }
            let own = old.and_then(|old| table.checks.iter_mut().find(|own| own.name == old.name));
            let needs_validation = match own {
                None => self.inherit_check(&mut table, check).await?,
                Some(own) => {
                    let is_validated = own.not_valid && !check.not_valid;
                    (own.name, own.not_valid) =
                        (check.name.clone(), own.not_valid && check.not_valid);
                    is_validated
                }
            };
            if needs_validation {
                self.validate_check(&stored, check).await?;
            }
        }
        let (_, orphans) = self.orphans(&table);
        if !only && !orphans.is_empty() {
            self.check_owns_reached(&stored)?;
        }
        table
            .checks
            .retain(|check| only || !orphans.contains(&check.oid));
        self.adopt_orphans(&mut table);
        if table != *stored {
            self.change.put_table(table)?;
        }
        Ok(())
    }

    /// Adds, changes and removes the indexes and foreign keys of a partition.
    async fn follow_keys(
        &mut self,
        child: Oid,
        (before, now): Versions<'_>,
        Reach { only, cascade }: Reach,
    ) -> Result<(), SqlError> {
        for old in before
            .indexes
            .iter()
            .filter(|old| now.indexes.iter().all(|i| i.oid != old.oid))
        {
            let table = self.table_now(child)?;
            let own = table.inheritance.attached_under(old.oid);
            if let Some(own) = table.indexes.iter().find(|index| Some(index.oid) == own) {
                self.remove_index(&table, own, cascade).await?;
            }
        }
        for index in now
            .indexes
            .iter()
            .filter(|i| !only && before.indexes.iter().all(|old| old.oid != i.oid))
        {
            self.inherit_index(child, now, index).await?;
        }
        for old in &before.foreign_keys {
            let table = self.table_now(child)?;
            let own = table.inheritance.attached_under(old.oid);
            let Some(own) = table.foreign_keys.iter().find(|key| Some(key.oid) == own) else {
                continue;
            };
            match now.foreign_keys.iter().find(|key| key.oid == old.oid) {
                None => self.remove_foreign_key(child, own.oid)?,
                Some(key)
                    if (key.deferral, key.is_unenforced) != (own.deferral, own.is_unenforced) =>
                {
                    let change = pontoon_parse::statement::ConstraintChange {
                        deferral: Some(key.deferral),
                        is_enforced: Some(!key.is_unenforced),
                    };
                    self.alter_constraint(&table, &own.name, change).await?;
                }
                Some(_) => {}
            }
        }
        for key in now
            .foreign_keys
            .iter()
            .filter(|key| before.foreign_keys.iter().all(|old| old.oid != key.oid))
        {
            self.inherit_foreign_key(child, now, key).await?;
        }
        Ok(())
    }
}

/// The descriptors of a parent before and after a change.
type Versions<'a> = (&'a TableDesc, &'a TableDesc);

/// Whether a change of a table may concern its children.
fn passes_on_change(before: &TableDesc, now: &TableDesc) -> bool {
    before.columns != now.columns
        || before.checks != now.checks
        || before.indexes != now.indexes
        || before.foreign_keys != now.foreign_keys
}
