//! [`Requirement`]: a privilege that a statement needs. The binder collects them, and each execution checks them,
//! so that a prepared statement follows changes of the role and of grants.
//!
//! Every relation that a name resolves to adds one. Its columns are *watched*: resolving a name to one of them
//! records the read. Within a view, the requirements are on the view's owner.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::access::rights::Rights;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::virtual_tables::VirtualTable;
use pontoon_parse::statement::SetClause;
use pontoon_types::{FunctionDesc, Oid};
use sqlparser::ast::{Ident, ObjectName};

use super::access_past::PastRead;
use crate::context::Binder;
use crate::queries::from::Relation;
use crate::scope::names::NamedColumn;

/// Stands for the system columns, which need the privilege on the whole table.
const SYSTEM_ATTNUM: i16 = -1;

/// The attnums of the columns that a statement reads through one mention of a relation.
#[derive(Clone, Debug, Default)]
pub(crate) struct ColumnReads(Arc<Mutex<BTreeSet<i16>>>);

impl ColumnReads {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Records the read of a column; `None` for one that needs the privilege on the whole relation.
    pub(crate) fn note(&self, attnum: Option<i16>) {
        self.0.lock().insert(attnum.unwrap_or(SYSTEM_ATTNUM));
    }

    /// Records here when one of the columns is read.
    pub(crate) fn watch(&self, columns: &mut [NamedColumn]) {
        for column in columns {
            column.watch = column
                .origin
                .map(|(_, attnum)| ColumnWatch(self.clone(), attnum));
        }
    }
}

/// Where the read of a column is recorded, and its attnum.
#[derive(Clone, Debug)]
pub(crate) struct ColumnWatch(ColumnReads, i16);

impl ColumnWatch {
    /// The watch of the system columns of the same relation.
    pub(crate) fn of_system_columns(&self) -> Self {
        Self(self.0.clone(), SYSTEM_ATTNUM)
    }
}

impl NamedColumn {
    pub(crate) fn note_read(&self) {
        if let Some(ColumnWatch(reads, attnum)) = &self.watch {
            reads.0.lock().insert(*attnum);
        }
    }
}

/// A privilege that a statement needs.
#[derive(Debug)]
pub struct Requirement {
    /// The role that needs it; `None` for the one that runs the statement.
    pub role: Option<Oid>,
    pub on: Protected,
    /// The number of views, policies and inlined functions around the SQL that needs it.
    pub depth: usize,
    /// The table whose policy needs it.
    pub(crate) policy: Option<Oid>,
}

/// All that a statement needs. Only its binder can produce this.
#[derive(Debug)]
pub struct Requirements(Vec<Requirement>);

impl Requirement {
    pub fn is_on(&self, relation: Oid) -> bool {
        matches!(self.on, Protected::Relation(own, ..) if own == relation)
    }
}

#[derive(Debug)]
pub enum Protected {
    /// USAGE of the schema of a relation or a function that the statement names.
    Name { schema: Oid, object: Oid },
    /// SELECT on a virtual table.
    Catalog(&'static VirtualTable),
    /// EXECUTE on a user-defined function.
    Function(Arc<FunctionDesc>),
    /// A privilege on a relation, or else on the columns with these attnums; on any column, if there are none.
    Relation(Oid, Privileges, Option<Vec<i16>>),
    /// No privilege: a view calls a built-in function by which it may show each reader other rows.
    Caller,
    /// No privilege: a view reads a WITH query again, whose tables have only one requirement.
    Rescan,
}

/// A requirement whose columns are known only when the whole statement is bound.
struct OpenRequirement {
    requirement: Requirement,
    reads: Option<ColumnReads>,
    /// It applies only if a column is read.
    is_conditional: bool,
}

/// The role on which the requirements within a view are.
pub(crate) fn role_within(view: &TableDesc) -> Option<Oid> {
    (!view.is_option_on("security_invoker")).then_some(view.owner)
}

/// The attnums of those of the names that are columns of `table`.
pub(crate) fn attnums<'a>(table: &TableDesc, names: impl Iterator<Item = &'a Ident>) -> Vec<i16> {
    let column = |name: &Ident| table.live_columns().find(|(_, c)| c.name == name.value);
    names.filter_map(column).map(|(_, c)| c.attnum).collect()
}

/// The columns that SET assigns.
pub(crate) fn assigned_names(set: &[SetClause]) -> impl Iterator<Item = &Ident> {
    set.iter().flat_map(|clause| match clause {
        SetClause::One(name, _) | SetClause::Part(name, ..) => std::slice::from_ref(name),
        SetClause::Many(names, _) => names.as_slice(),
    })
}

/// The privileges that the SQL bound so far needs. Only this file adds one.
#[derive(Default)]
pub(crate) struct OpenRequirements(Vec<OpenRequirement>);

impl OpenRequirements {
    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Drops the requirements after the first `count`, for SQL whose bound form is discarded.
    pub(crate) fn truncate(&mut self, count: usize) {
        self.0.truncate(count);
    }

    /// Whether a requirement after the first `count` is on a stored relation.
    pub(crate) fn uses_relation_since(&self, count: usize) -> bool {
        self.0
            .iter()
            .skip(count)
            .any(|open| matches!(open.requirement.on, Protected::Relation(..)))
    }

    /// The requirements of what has been bound.
    pub(crate) fn take(&mut self) -> Requirements {
        let complete = |mut open: OpenRequirement| {
            if let (Some(reads), Protected::Relation(.., columns)) =
                (open.reads, &mut open.requirement.on)
            {
                let reads = reads.0.lock();
                if open.is_conditional && reads.is_empty() {
                    return None;
                }
                columns
                    .iter_mut()
                    .for_each(|columns| columns.extend(reads.iter()));
            }
            Some(open.requirement)
        };
        Requirements(self.0.drain(..).filter_map(complete).collect())
    }
}

impl Binder<'_> {
    fn require(&mut self, role: Option<Oid>, on: Protected, reads: Option<(&ColumnReads, bool)>) {
        self.requirements.0.push(OpenRequirement {
            requirement: Requirement {
                role,
                on,
                depth: self.text.depth(),
                policy: self.policies.innermost(),
            },
            reads: reads.map(|(reads, _)| reads.clone()),
            is_conditional: reads.is_some_and(|(_, is_conditional)| is_conditional),
        });
    }

    /// Records a fact about a view that decides who may read its past.
    pub(crate) fn note_within_view(&mut self, fact: Protected) {
        if self.text.depth() > 0 {
            self.require(None, fact, None);
        }
    }

    /// Requires what the resolution of a name needs, and qualifies it in a text that is being stored. As in
    /// PostgreSQL, a view needs no USAGE once it exists.
    pub(crate) fn note_lookup(&mut self, name: &ObjectName, relation: &Relation) {
        if let Some(edits) = self.recording.edits() {
            match relation {
                Relation::Virtual(v) => edits.qualify_relation(name, v.schema, None),
                Relation::Table(t) => edits.qualify_relation(name, &t.schema_name, Some(t.oid)),
            }
        }
        match relation {
            Relation::Virtual(table) => {
                self.require(self.text.role(), Protected::Catalog(table), None)
            }
            Relation::Table(table) => self.require_name(table.schema, table.oid),
        }
    }

    fn require_name(&mut self, schema: Oid, object: Oid) {
        if !self.text.is_stored() {
            self.require(None, Protected::Name { schema, object }, None);
        }
    }

    /// pg_dump forbids views, so that one that replaces a table cannot run functions with its rights.
    pub(crate) fn check_view_allowed(&self, view: &TableDesc) -> Result<(), SqlError> {
        let kinds = self
            .cx
            .eval
            .setting("restrict_nonsystem_relation_kind")
            .unwrap_or_default();
        let is_run =
            self.policies.are_applied() && !self.cx.catalog.sequences.contains_key(&view.oid);
        if is_run && kinds.to_ascii_lowercase().contains("view") {
            let message = format!("access to non-system view \"{}\" is restricted", view.name);
            return Err(SqlError::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                message,
            ));
        }
        Ok(())
    }

    /// Requires what a call needs. Also within a view, the role that runs the statement needs it.
    pub(crate) fn require_call(&mut self, function: &Arc<FunctionDesc>) {
        self.require_name(function.schema, function.oid);
        self.require(None, Protected::Function(Arc::clone(function)), None);
    }

    /// Requires that `role` may execute the function `oid`, if that is a user's.
    pub(crate) fn require_execute_for(&mut self, role: Oid, oid: Oid) {
        if let Some(function) = self.cx.catalog.functions.get(&oid) {
            self.require(Some(role), Protected::Function(Arc::clone(function)), None);
        }
    }

    /// Requires SELECT on a relation that is scanned, or on the columns whose reads the result records.
    pub(crate) fn require_scan(&mut self, relation: &TableDesc) -> ColumnReads {
        let reads = ColumnReads::default();
        let on = Protected::Relation(relation.oid, Privileges::SELECT, Some(Vec::new()));
        self.require(self.text.role(), on, Some((&reads, false)));
        reads
    }

    /// Requires a privilege on a relation, or else on `columns`.
    pub(crate) fn require_privilege(
        &mut self,
        (relation, role): (Oid, Option<Oid>),
        privilege: Privileges,
        columns: Option<Vec<i16>>,
    ) {
        self.require(
            role,
            Protected::Relation(relation, privilege, columns),
            None,
        );
    }

    /// Requires SELECT on the target of a write if `reads` records a read. With `by_column`, SELECT on those
    /// columns suffices.
    pub(crate) fn require_if_read(
        &mut self,
        (relation, role): (Oid, Option<Oid>),
        reads: &ColumnReads,
        by_column: bool,
    ) {
        let on = Protected::Relation(relation, Privileges::SELECT, by_column.then(Vec::new));
        self.require(role, on, Some((reads, true)));
    }

    /// Drops the requirements on relations, for a query that a schema change runs on its own table.
    pub fn waive_relation_privileges(&mut self) {
        self.requirements
            .0
            .retain(|open| matches!(open.requirement.on, Protected::Function(_)));
    }

    /// Fails unless the current role may look up the names of what has been bound, which is all that a definition
    /// needs.
    pub(crate) fn check_lookups(mut self) -> Result<(), SqlError> {
        let rights = self.cx.catalog.rights(self.cx.eval.current_role());
        check_lookups(&self.requirements.take(), &rights)
    }
}

impl std::ops::Deref for Requirements {
    type Target = [Requirement];

    fn deref(&self) -> &[Requirement] {
        &self.0
    }
}

/// Fails unless a role may run a statement that was bound under `catalog`.
pub fn check(all: &[Requirement], catalog: &CatalogSnapshot, role: Oid) -> Result<(), SqlError> {
    let own = catalog.rights(role);
    if catalog.present.is_some() {
        return PastRead {
            past: catalog,
            own,
            all,
        }
        .check();
    }
    let is_superuser = own.is_superuser();
    for Requirement { role, on, .. } in all {
        let of_view = role.map(|role| catalog.rights(role));
        let rights = match &of_view {
            None if is_superuser => continue,
            of_view => of_view.as_ref().unwrap_or(&own),
        };
        match on {
            Protected::Name { schema, .. } => rights.check_schema(*schema, Privileges::USAGE)?,
            Protected::Catalog(table) => rights.check_catalog(table)?,
            Protected::Caller | Protected::Rescan => {}
            Protected::Function(seen) if !seen.is_routine() => {}
            Protected::Function(seen) => {
                let now = rights.catalog.functions.get(&seen.oid).unwrap_or(seen);
                rights.check(&Securable::Function(Arc::clone(now)), Privileges::EXECUTE)?;
            }
            Protected::Relation(oid, privilege, columns) => {
                let relation = catalog
                    .relation(*oid)
                    .ok_or_else(|| SqlError::internal("a bound relation is missing"))?;
                check_relation(rights, &relation.into(), *privilege, columns.as_deref())?;
            }
        }
    }
    Ok(())
}

/// Fails unless a role may resolve the names of a statement, as CREATE VIEW does.
pub fn check_lookups(all: &[Requirement], rights: &Rights<'_>) -> Result<(), SqlError> {
    all.iter().try_for_each(|requirement| match requirement.on {
        Protected::Name { schema, .. } => rights.check_schema(schema, Privileges::USAGE),
        _ => Ok(()),
    })
}

/// Fails unless a role has a privilege on a relation, or else on `columns`.
pub(crate) fn check_relation(
    rights: &Rights<'_>,
    relation: &Securable,
    privilege: Privileges,
    columns: Option<&[i16]>,
) -> Result<(), SqlError> {
    match (relation, columns) {
        (Securable::Relation(table), Some(columns)) => {
            rights.check_columns(table, privilege, columns)
        }
        _ => rights.check(relation, privilege),
    }
}
