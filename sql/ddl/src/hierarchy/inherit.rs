//! INHERITS, INHERIT and NO INHERIT: the columns and checks that a table takes from its parents, and the link
//! between the two. Partitions use the same link.
//!
//! Invariant: a child has every column of its parent with the same type, and every check that the parent
//! passes on.

use std::sync::Arc;

use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_catalog::desc::{ColumnDesc, Relation, TableDesc};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_parse::statement::Name;
use pontoon_types::defined::domain::CheckDesc;
use pontoon_types::{Oid, format_type};

use crate::execute::Ddl;
use crate::objects::trigger::check_may_inherit;
use crate::tables::create_table::{WantedSequence, check_column_count};

/// Maximum number of levels of an inheritance tree.
const TREE_DEPTH_MAX: usize = 100;

pub(crate) fn wrong_type(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, message.into())
}

pub(crate) fn mismatch(message: String) -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, message)
}

fn inherited_twice(parent: &TableDesc) -> SqlError {
    let message = format!(
        "relation \"{}\" would be inherited from more than once",
        parent.name
    );
    SqlError::new(SqlState::DUPLICATE_TABLE, message)
}

/// A parent's column as a child gets it. The default of a serial column keeps using the parent's sequence.
pub(crate) fn as_inherited(column: &ColumnDesc) -> ColumnDesc {
    let mut copy = column.clone();
    copy.sequence = copy.sequence.filter(|_| copy.identity.is_none());
    (copy.identity, copy.comment) = (None, None);
    (copy.tuning.statistics_target, copy.tuning.options) = (None, Vec::new());
    copy
}

/// Fails unless `child` may inherit from `parent` by INHERITS or INHERIT.
fn check_inheritable(parent: &TableDesc, child: &TableDesc) -> Result<(), SqlError> {
    let name = &parent.name;
    if parent.is_partitioned() {
        return Err(wrong_type(format!(
            "cannot inherit from partitioned table \"{name}\""
        )));
    }
    if parent.is_partition() {
        return Err(wrong_type(format!(
            "cannot inherit from partition \"{name}\""
        )));
    }
    match (parent.schema == TEMPORARY, child.schema == TEMPORARY) {
        (true, false) => Err(wrong_type(format!(
            "cannot inherit from temporary relation \"{name}\""
        ))),
        // Other sessions change the parent without seeing the child.
        (false, true) => Err(SqlError::unsupported(
            "a temporary table that inherits from a permanent one",
        )),
        _ => Ok(()),
    }
}

/// Fails unless an existing table has the columns and checks that a child of `parent` needs.
fn check_has_definition(ddl: &Ddl, child: &TableDesc, parent: &TableDesc) -> Result<(), SqlError> {
    for (_, wanted) in parent.live_columns() {
        let name = &wanted.name;
        let own = child
            .position_of(name)
            .and_then(|position| child.columns.get(position));
        let is_generated_alike = own.is_some_and(|own| {
            ddl.is_same_sql(parent, own.generated.as_ref(), wanted.generated.as_ref())
        });
        return Err(mismatch(match own {
            None => format!("child table is missing column \"{name}\""),
            Some(own) if own.declared_type() != wanted.declared_type() => {
                format!(
                    "child table \"{}\" has different type for column \"{name}\"",
                    child.name
                )
            }
            Some(own) if wanted.not_null && !own.not_null => {
                format!("column \"{name}\" in child table must be marked NOT NULL")
            }
            Some(own) if wanted.generated.is_some() && own.generated.is_none() => {
                format!("column \"{name}\" in child table must be a generated column")
            }
            Some(_) if wanted.generated.is_some() && !is_generated_alike => {
                format!("column \"{name}\" in child table has a conflicting generation expression")
            }
            // An insert through the parent computes only the parent's generated columns.
            Some(_) if parent.is_partitioned() && !is_generated_alike => {
                return Err(SqlError::unsupported(
                    "a generated column that only a partition has",
                ));
            }
            Some(_) => continue,
        }));
    }
    for wanted in parent
        .checks
        .iter()
        .filter(|check| parent.passes_on_check(&check.name))
    {
        let name = &wanted.name;
        match child.checks.iter().find(|own| own.name == *name) {
            None => {
                return Err(mismatch(format!(
                    "child table is missing constraint \"{name}\""
                )));
            }
            Some(own) if !ddl.is_same_sql(child, Some(&own.expr), Some(&wanted.expr)) => {
                let table = &child.name;
                return Err(mismatch(format!(
                    "child table \"{table}\" has different definition for check constraint \"{name}\""
                )));
            }
            Some(own) => check_mergeable(child, own, wanted, "child table")?,
        }
    }
    Ok(())
}

/// Fails unless the check `own` of a table can stand for the equal check `inherited` of its parent.
fn check_mergeable(
    table: &TableDesc,
    own: &CheckDesc,
    inherited: &CheckDesc,
    noun: &str,
) -> Result<(), SqlError> {
    let kind = if table.inheritance.no_inherit_checks.contains(&own.oid) {
        "non-inherited"
    } else if own.is_unenforced && !inherited.is_unenforced {
        "NOT ENFORCED"
    } else if own.not_valid && !inherited.not_valid {
        "NOT VALID"
    } else {
        return Ok(());
    };
    let message = format!(
        "constraint \"{}\" conflicts with {kind} constraint on {noun} \"{}\"",
        own.name, table.name
    );
    Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message))
}

impl Ddl {
    /// The table that a statement names as a parent.
    pub(crate) fn parent_named(&self, name: &Name) -> Result<Arc<TableDesc>, SqlError> {
        match self.find(name)? {
            Some(Relation::Table(table)) if !table.is_materialized() => Ok(table),
            Some(other) => Err(wrong_type(format!(
                "inherited relation \"{}\" is not a table or foreign table",
                other.name()
            ))),
            None => Err(self.missing("relation", name)),
        }
    }

    /// The tables of INHERITS.
    pub(crate) fn inherited_tables(
        &self,
        child: &TableDesc,
        names: &[Name],
    ) -> Result<Vec<Arc<TableDesc>>, SqlError> {
        let mut parents: Vec<Arc<TableDesc>> = Vec::new();
        for name in names {
            let parent = self.parent_named(name)?;
            if parents.iter().any(|other| other.oid == parent.oid) {
                return Err(inherited_twice(&parent));
            }
            check_inheritable(&parent, child)?;
            parents.push(parent);
        }
        Ok(parents)
    }

    fn check_same_type(
        &self,
        subject: &str,
        first: &ColumnDesc,
        second: &ColumnDesc,
    ) -> Result<(), SqlError> {
        let types = [first, second].map(ColumnDesc::declared_type);
        if self
            .catalog()
            .collations_conflict(first.collation, second.collation)
        {
            let name = |oid: Option<Oid>| {
                oid.and_then(|oid| self.catalog().collation(oid))
                    .map_or("default", |c| &c.name)
            };
            let message = format!("{subject} \"{}\" has a collation conflict", first.name);
            let detail = format!(
                "\"{}\" versus \"{}\"",
                name(first.collation),
                name(second.collation)
            );
            return Err(SqlError::new(SqlState::COLLATION_MISMATCH, message).with_detail(detail));
        }
        if types.first() == types.last() {
            return Ok(());
        }
        let [a, b] = types.map(|ty| format_type(ty, self));
        let message = format!("{subject} \"{}\" has a type conflict", first.name);
        Err(mismatch(message).with_detail(format!("{a} versus {b}")))
    }

    /// The columns of the parents, each name once, and the names of those whose defaults conflict.
    fn columns_of_parents(
        &mut self,
        parents: &[Arc<TableDesc>],
    ) -> Result<(Vec<ColumnDesc>, Vec<String>), SqlError> {
        let (mut columns, mut conflicts) = (Vec::<ColumnDesc>::new(), Vec::new());
        let all = parents
            .iter()
            .flat_map(|own| own.live_columns().map(move |(_, c)| (own, c)));
        for (parent, column) in all {
            let (new, name) = (
                ColumnDesc {
                    missing: None,
                    ..as_inherited(column)
                },
                &column.name,
            );
            let Some(known) = columns.iter_mut().find(|known| known.name == *name) else {
                columns.push(new);
                continue;
            };
            let message = format!("merging multiple inherited definitions of column \"{name}\"");
            self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
            self.check_same_type("inherited column", known, &new)?;
            if !self.is_same_sql(parent, known.generated.as_ref(), new.generated.as_ref()) {
                return Err(mismatch(format!(
                    "inherited column \"{name}\" has a generation conflict"
                )));
            }
            known.not_null |= new.not_null;
            if known.default.is_none() {
                (known.default, known.sequence) = (new.default, new.sequence);
            } else if new.default.is_some()
                && !self.is_same_sql(parent, new.default.as_ref(), known.default.as_ref())
            {
                conflicts.push(new.name);
            }
        }
        Ok((columns, conflicts))
    }

    /// Puts the columns of the parents before those of a new table, and merges those of the same name. Updates
    /// the column positions in `wanted`, the sequences to create for serial and identity columns.
    pub(crate) fn inherit_columns(
        &mut self,
        table: &mut TableDesc,
        parents: &[Arc<TableDesc>],
        wanted: &mut [WantedSequence],
    ) -> Result<(), SqlError> {
        let (mut columns, mut conflicts) = self.columns_of_parents(parents)?;
        let (inherited, mut places) = (columns.len(), Vec::new());
        for (written_at, own) in std::mem::take(&mut table.columns).into_iter().enumerate() {
            let found = columns
                .iter_mut()
                .enumerate()
                .find(|(_, c)| c.name == own.name);
            let Some((position, column)) = found else {
                places.push(columns.len());
                columns.push(own);
                continue;
            };
            let has_sequence = wanted.iter().any(|sequence| sequence.column == written_at);
            conflicts.retain(|name| *name != own.name || own.default.is_none() && !has_sequence);
            self.merge_column(column, own, has_sequence, position != written_at)?;
            places.push(position);
        }
        if let Some(name) = conflicts.first() {
            let message = format!("column \"{name}\" inherits conflicting default values");
            return Err(SqlError::new(SqlState::INVALID_COLUMN_DEFINITION, message)
                .with_hint("To resolve the conflict, specify a default explicitly."));
        }
        check_column_count(columns.len())?;
        for ((position, column), attnum) in columns.iter_mut().enumerate().zip(1..) {
            column.attnum = attnum;
            if position < inherited && !places.contains(&position) {
                table.inheritance.inherited_columns.push(attnum);
            }
        }
        for sequence in wanted {
            sequence.column = places
                .get(sequence.column)
                .copied()
                .unwrap_or(sequence.column);
        }
        table.columns = columns;
        Ok(())
    }

    /// Applies a table's own definition of a column to the inherited one.
    fn merge_column(
        &mut self,
        inherited: &mut ColumnDesc,
        own: ColumnDesc,
        has_sequence: bool,
        is_moved: bool,
    ) -> Result<(), SqlError> {
        let name = &own.name;
        let notice = |verb: &str| {
            let message = format!("{verb} column \"{name}\" with inherited definition");
            SqlError::notice(Severity::Notice, SqlState::SUCCESSFUL_COMPLETION, message)
        };
        self.notices.push(match is_moved {
            true => notice("moving and merging").with_detail(
                "User-specified column moved to the position of the inherited column.",
            ),
            false => notice("merging"),
        });
        self.check_same_type("column", inherited, &own)?;
        let has_default = own.default.is_some() || has_sequence;
        if inherited.generated.is_some() && (has_default || own.generated.is_some()) {
            let message = match own.generated {
                Some(_) => format!("child column \"{name}\" specifies generation expression"),
                None => format!(
                    "column \"{name}\" inherits from generated column but specifies default"
                ),
            };
            return Err(SqlError::new(SqlState::INVALID_COLUMN_DEFINITION, message));
        }
        inherited.not_null |= own.not_null;
        inherited.comment = own.comment;
        if has_default || own.generated.is_some() {
            (inherited.default, inherited.generated) = (own.default, own.generated);
            (inherited.identity, inherited.sequence) = (own.identity, None);
        }
        Ok(())
    }

    /// Gives a table a check of its parent, or merges it with an equal one. The caller validates the rows if
    /// this returns true.
    pub(crate) async fn inherit_check(
        &mut self,
        table: &mut TableDesc,
        check: &CheckDesc,
    ) -> Result<bool, SqlError> {
        let name = &check.name;
        if table.constraints().all(|(_, own, _)| own != name) {
            let oid = self.new_oid().await?;
            table.checks.push(CheckDesc {
                oid,
                ..check.clone()
            });
            table.inheritance.inherited_checks.push(oid);
            return Ok(!check.not_valid);
        }
        let same = table.checks.iter().find(|own| {
            own.name == *name && self.is_same_sql(table, Some(&own.expr), Some(&check.expr))
        });
        let own =
            same.ok_or_else(|| crate::tables::constraint::duplicate_constraint(&table.name, name))?;
        check_mergeable(table, own, check, "relation")?;
        if !table.inheritance.inherited_checks.contains(&own.oid) {
            let message = format!("merging constraint \"{name}\" with inherited definition");
            self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
        }
        Ok(false)
    }

    /// Gives a new table the checks of its parents.
    pub(crate) async fn inherit_checks(
        &mut self,
        table: &mut TableDesc,
        parents: &[Arc<TableDesc>],
    ) -> Result<(), SqlError> {
        for parent in parents {
            for check in parent
                .checks
                .iter()
                .filter(|check| parent.passes_on_check(&check.name))
            {
                self.inherit_check(
                    table,
                    &CheckDesc {
                        not_valid: check.is_unenforced,
                        ..check.clone()
                    },
                )
                .await?;
            }
        }
        Ok(())
    }

    /// Writes `child` and `parent` with a link between them.
    pub(crate) fn link(&mut self, mut child: TableDesc, parent: Oid) -> Result<(), SqlError> {
        check_may_inherit(&child)?;
        let mut parent = Arc::unwrap_or_clone(self.table_now(parent)?);
        let catalog = self.catalog();
        if parent.oid == child.oid
            || catalog
                .descendants(&child)
                .iter()
                .any(|t| t.oid == parent.oid)
        {
            let detail = format!(
                "\"{}\" is already a child of \"{}\".",
                parent.name, child.name
            );
            return Err(SqlError::new(
                SqlState::DUPLICATE_TABLE,
                "circular inheritance not allowed",
            )
            .with_detail(detail));
        }
        check_has_definition(self, &child, &parent)?;
        for (_, inherited) in parent.live_columns() {
            for (_, own) in child
                .live_columns()
                .filter(|(_, own)| own.name == inherited.name)
            {
                self.check_inherited_collation(&child.name, own, inherited)?;
            }
        }
        let levels = self.levels(&parent, |t| &t.inheritance.parents)
            + self.levels(&child, |t| &t.inheritance.children);
        if levels > TREE_DEPTH_MAX {
            let message = format!("an inheritance tree can have at most {TREE_DEPTH_MAX} levels");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        child.inheritance.parents.push(parent.oid);
        let place = parent
            .inheritance
            .children
            .partition_point(|oid| *oid < child.oid);
        parent.inheritance.children.insert(place, child.oid);
        self.change.put_table(child)?;
        self.change.put_table(parent).map(drop)
    }

    /// The length of the longest chain of tables that begins with `table` and follows `next`.
    fn levels(&self, table: &TableDesc, next: fn(&TableDesc) -> &Vec<Oid>) -> usize {
        let (mut level, mut count) = (next(table).clone(), 1);
        while !level.is_empty() {
            let tables = level
                .iter()
                .filter_map(|oid| self.catalog().tables.get(oid));
            (level, count) = (
                tables.flat_map(|table| next(table)).copied().collect(),
                count + 1,
            );
            level.sort_unstable();
            level.dedup();
        }
        count
    }

    /// Removes the link between a child and a parent. What the child has inherited becomes its own.
    pub(crate) fn unlink(&mut self, mut child: TableDesc, parent: Oid) -> Result<(), SqlError> {
        child.inheritance.parents.retain(|oid| *oid != parent);
        self.adopt_orphans(&mut child);
        let oid = self.change.put_table(child)?.oid;
        self.change.remove_child(parent, oid)
    }

    /// Makes the inherited columns and checks that no parent has any longer the table's own.
    pub(crate) fn adopt_orphans(&self, table: &mut TableDesc) {
        let (columns, checks) = self.orphans(table);
        let links = &mut table.inheritance;
        links
            .inherited_columns
            .retain(|attnum| columns.iter().all(|c| c.attnum != *attnum));
        links.inherited_checks.retain(|oid| !checks.contains(oid));
    }

    /// The columns and checks that a table has only by inheritance, and that no parent has any longer.
    pub(crate) fn orphans(&self, table: &TableDesc) -> (Vec<ColumnDesc>, Vec<Oid>) {
        let (catalog, links) = (self.catalog(), &table.inheritance);
        let columns = table
            .live_columns()
            .map(|(_, column)| column)
            .filter(|column| {
                links.inherited_columns.contains(&column.attnum)
                    && catalog.column_sources(table, &column.name) == 0
            });
        let checks = table.checks.iter().filter(|check| {
            links.inherited_checks.contains(&check.oid)
                && catalog.check_sources(table, &check.name) == 0
        });
        (
            columns.cloned().collect(),
            checks.map(|check| check.oid).collect(),
        )
    }

    /// ALTER TABLE ... INHERIT, or NO INHERIT unless `is_added`.
    pub(crate) fn change_parent(
        &mut self,
        child: &TableDesc,
        name: &Name,
        is_added: bool,
    ) -> Result<(), SqlError> {
        if child.is_partition() {
            return Err(wrong_type("cannot change inheritance of a partition"));
        }
        if child.is_partitioned() {
            return Err(wrong_type("cannot change inheritance of partitioned table"));
        }
        let parent = self.parent_named(name)?;
        match (child.inheritance.parents.contains(&parent.oid), is_added) {
            (true, true) => Err(inherited_twice(&parent)),
            (true, false) => self.unlink(child.clone(), parent.oid),
            (false, true) => {
                check_inheritable(&parent, child)?;
                self.link(child.clone(), parent.oid)
            }
            (false, false) => {
                let message = format!(
                    "relation \"{}\" is not a parent of relation \"{}\"",
                    parent.name, child.name
                );
                Err(SqlError::new(SqlState::UNDEFINED_TABLE, message))
            }
        }
    }
}
