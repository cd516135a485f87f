//! Checks the [`Requirement`]s of a statement that reads the past, against the rights of the present.
//!
//! A privilege on a relation covers the earlier versions of its rows. But a policy, a view or a SECURITY DEFINER
//! function can also grant rows by the contents of another table, such as a list of members, or by the body of a
//! function. In the past that would restore access which has been withdrawn, so such a read is refused.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::privileges::Privileges;
use pontoon_catalog::access::rights::{Rights, denied_for};
use pontoon_catalog::access::role::READ_ALL_DATA;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{CatalogSnapshot, RelationKind, TableDesc};
use pontoon_catalog::past::{ROLE_CATALOGS, denied_history};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_types::{FunctionDesc, Oid};

use super::access::{Protected, Requirement, check_relation, role_within};

const REDEFINED: &str =
    "It has been dropped or redefined since the time that the transaction reads.";
const DEPENDENT: &str =
    "What it shows may depend on other rows, or on a definition that has changed since.";

fn is_barrier(view: &TableDesc) -> bool {
    view.is_option_on("security_barrier")
}

/// A statement that was bound under the snapshot `past`.
pub(crate) struct PastRead<'a> {
    pub(crate) past: &'a CatalogSnapshot,
    /// The present rights of the role that runs it.
    pub(crate) own: Rights<'a>,
    pub(crate) all: &'a [Requirement],
}

impl PastRead<'_> {
    pub(crate) fn check(&self) -> Result<(), SqlError> {
        // A superuser may read what the owner of a view no longer may.
        if self.own.is_superuser() {
            return Ok(());
        }
        for (at, requirement) in self.all.iter().enumerate() {
            let of_view = requirement.role.map(|role| self.past.rights(role));
            self.check_one(&requirement.on, of_view.as_ref().unwrap_or(&self.own))?;
            if let Some(table) = requirement.policy.and_then(|oid| self.past.relation(oid))
                && self.scans_of(requirement) != Some(0)
            {
                let detail = "A row-level security policy depends on other rows, or on a function that has changed since.";
                return Err(denied_history(&table.into(), detail));
            }
            self.check_view(at, requirement)?;
        }
        Ok(())
    }

    fn check_one(&self, on: &Protected, rights: &Rights<'_>) -> Result<(), SqlError> {
        match on {
            Protected::Name { schema, object } => {
                let function = || rights.catalog.functions.get(object).map(|now| now.schema);
                let now = rights.catalog.relation(*object).map(|now| now.schema());
                rights.check_schema(now.or_else(function).unwrap_or(*schema), Privileges::USAGE)
            }
            Protected::Catalog(table) => rights.check_catalog(table),
            Protected::Caller | Protected::Rescan => Ok(()),
            Protected::Function(function) => self.check_function(function),
            Protected::Relation(oid, privilege, columns) => {
                if let Some(now) = self.current_form(rights, *oid)? {
                    check_relation(rights, &now, *privilege, columns.as_deref())?;
                }
                let table = self
                    .past
                    .tables
                    .get(oid)
                    .filter(|own| own.schema != TEMPORARY);
                table.map_or(Ok(()), |table| {
                    self.check_parts(rights, table, columns.as_deref().unwrap_or_default())
                })
            }
        }
    }

    /// The relation whose grants decide. One that is now dropped, or a view that is now another, has none; only
    /// `pg_read_all_data` reads it, for which the result is `None`.
    fn current_form(&self, rights: &Rights<'_>, oid: Oid) -> Result<Option<Securable>, SqlError> {
        let seen = self.past.relation(oid).map(Securable::from);
        let seen = seen.ok_or_else(|| SqlError::internal("a bound relation is missing"))?;
        if seen.schema() == Some(TEMPORARY) {
            return Ok(Some(seen));
        }
        let now = rights
            .catalog
            .form_of(&seen)
            .filter(|now| match (now, &seen) {
                (Securable::Relation(now), Securable::Relation(then))
                    if now.kind == RelationKind::View =>
                {
                    now.query() == then.query()
                        && role_within(now) == role_within(then)
                        && (is_barrier(then) || !is_barrier(now))
                }
                _ => true,
            });
        match now {
            None if !rights.has_privileges_of(READ_ALL_DATA) => {
                Err(denied_for(&seen).with_detail(REDEFINED))
            }
            now => Ok(now),
        }
    }

    /// Fails if the policies, the `columns` or the descendants of a table are not those that its grants now cover.
    fn check_parts(
        &self,
        rights: &Rights<'_>,
        table: &Arc<TableDesc>,
        columns: &[i16],
    ) -> Result<(), SqlError> {
        rights.check_past_policies(table)?;
        // A view does not lend its owner's rights on a column or a table that it no longer reads.
        if columns
            .iter()
            .any(|attnum| self.own.is_column_withdrawn(table, *attnum))
        {
            let detail = "The statement reads a column that has been dropped since.";
            return Err(denied_history(
                &Securable::Relation(Arc::clone(table)),
                detail,
            ));
        }
        for lost in self.past.lost_descendants(table, rights.catalog) {
            if rights.catalog.tables.contains_key(&lost.oid)
                || !self.own.may_read_dropped_parts(table)
            {
                self.own.check_history(lost.oid)?;
                self.own.check_reads_all_history(&lost)?;
            }
        }
        Ok(())
    }

    fn check_function(&self, function: &Arc<FunctionDesc>) -> Result<(), SqlError> {
        let (own, object) = (&self.own, Securable::Function(Arc::clone(function)));
        own.check(&object, Privileges::EXECUTE)?;
        let is_dropped =
            function.schema != TEMPORARY && !own.catalog.functions.contains_key(&function.oid);
        if own.has_privileges_of(function.owner) {
            return Ok(());
        }
        if is_dropped {
            return Err(denied_for(&object).with_detail(REDEFINED));
        }
        let scans = || self.past.scans_of_function(function.oid, own.catalog);
        match function.is_security_definer && scans().is_none_or(|scans| scans > 1) {
            true => Err(denied_history(&object, DEPENDENT)),
            false => Ok(()),
        }
    }

    /// The view that a requirement is on, if any.
    fn view_of(&self, requirement: &Requirement) -> Option<&Arc<TableDesc>> {
        let Protected::Relation(oid, ..) = &requirement.on else {
            return None;
        };
        self.past
            .tables
            .get(oid)
            .filter(|own| own.kind == RelationKind::View)
    }

    /// The most scans of past rows that a requirement stands for; `None` if that is unknown, or for a function
    /// that has changed. The scans within a view have their own requirements.
    fn scans_of(&self, requirement: &Requirement) -> Option<usize> {
        match &requirement.on {
            Protected::Name { .. } | Protected::Caller => Some(0),
            Protected::Rescan => Some(1),
            Protected::Catalog(table) => Some(usize::from(!ROLE_CATALOGS.contains(&table.name))),
            Protected::Function(own) => self.past.scans_of_function(own.oid, self.own.catalog),
            Protected::Relation(..) => Some(usize::from(self.view_of(requirement).is_none())),
        }
    }

    /// Fails if the requirement at `at` is on a view that controls access by more than the rows that it shows,
    /// unless the role may read the view's tables itself.
    fn check_view(&self, at: usize, requirement: &Requirement) -> Result<(), SqlError> {
        let lends_rights = |view: &&Arc<TableDesc>| {
            role_within(view).is_some_and(|owner| !self.own.has_privileges_of(owner))
        };
        let Some(view) = self.view_of(requirement).filter(lends_rights) else {
            return Ok(());
        };
        let is_within = |other: &&Requirement| other.depth > requirement.depth;
        let is_scan =
            matches!(&requirement.on, Protected::Relation(_, own, _) if *own == Privileges::SELECT);
        // The requirements of a view's query follow that of its scan. A write binds the view in several parts.
        let within: Vec<&Requirement> = match is_scan {
            true => self.all.iter().skip(at + 1).take_while(is_within).collect(),
            false => self.all.iter().filter(is_within).collect(),
        };
        let is_control = |own: &&Requirement| {
            matches!(own.on, Protected::Function(_) | Protected::Caller)
                || self.view_of(own).is_some_and(|view| is_barrier(view))
        };
        let is_readable = |own: &&Requirement| {
            let is_filtered = matches!(&own.on, Protected::Relation(oid, ..)
                if self.past.tables.get(oid).is_some_and(|table| self.own.is_subject_to_policies(table)));
            !is_filtered && self.check_one(&own.on, &self.own).is_ok()
        };
        let scans: Option<usize> = within
            .iter()
            .chain([&requirement])
            .map(|own| self.scans_of(own))
            .sum();
        let is_safe = scans.is_some_and(|scans| scans <= usize::from(is_scan))
            || !(is_barrier(view) || within.iter().any(is_control))
            || (is_scan && within.iter().all(is_readable));
        match is_safe {
            true => Ok(()),
            false => Err(denied_history(
                &Securable::Relation(Arc::clone(view)),
                DEPENDENT,
            )),
        }
    }
}
