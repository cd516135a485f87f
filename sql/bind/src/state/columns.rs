//! [`ColumnFacts`]: what a reference to a column, which has only an id and a type, does not say about it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use pontoon_types::{Oid, PgType};

use crate::tree::{ColId, Column, Derivation};

/// The names and types of the fields of a record.
pub(crate) type RecordFields = Arc<[(Arc<str>, PgType)]>;

/// Holds only the exceptions, so an ordinary column has no entry.
#[derive(Default)]
pub(crate) struct ColumnFacts {
    records: HashMap<ColId, RecordFields>,
    collations: HashMap<ColId, Derivation>,
    domains: HashMap<ColId, Oid>,
    defined_names: BTreeMap<ColId, Option<Arc<str>>>,
}

impl ColumnFacts {
    pub(crate) fn declare_fields(&mut self, id: ColId, fields: Option<RecordFields>) {
        self.records.extend(fields.map(|fields| (id, fields)));
    }

    /// The fields of a column that is a record.
    pub(crate) fn fields(&self, id: ColId) -> Option<RecordFields> {
        self.records.get(&id).cloned()
    }

    pub(crate) fn declare_domain(&mut self, id: ColId, domain: Option<Oid>) {
        self.domains.extend(domain.map(|domain| (id, domain)));
    }

    pub(crate) fn domain(&self, id: ColId) -> Option<Oid> {
        self.domains.get(&id).copied()
    }

    /// Gives a column the domain that all of its sources have.
    pub(crate) fn inherit_domain(&mut self, id: ColId, sources: &[ColId]) {
        self.declare_domain(
            id,
            common_domain(sources.iter().map(|own| self.domain(*own))),
        );
    }

    /// Makes the references to a column have its collation.
    pub(crate) fn declare_collation(&mut self, column: &Column) {
        if column.collation != Derivation::Default {
            self.collations.insert(column.id, column.collation);
        }
    }

    pub(crate) fn collation(&self, id: ColId) -> Derivation {
        self.collations.get(&id).copied().unwrap_or_default()
    }

    /// Records the name that a stored query has for a column of a changed relation; `None` for a later column.
    pub(crate) fn declare_defined_name(&mut self, id: ColId, name: Option<Arc<str>>) {
        self.defined_names.insert(id, name);
    }

    /// The name that the text has for the column that is now called `current`, if it knows the column.
    pub(crate) fn defined_name(&self, id: ColId, current: &Arc<str>) -> Option<Arc<str>> {
        self.defined_names
            .get(&id)
            .map_or(Some(current), Option::as_ref)
            .cloned()
    }
}

/// The domain of a result that passes on one of several values: as in PostgreSQL, only one that all of them have.
pub(crate) fn common_domain(mut all: impl Iterator<Item = Option<Oid>>) -> Option<Oid> {
    all.next()?
        .filter(|first| all.all(|own| own == Some(*first)))
}
