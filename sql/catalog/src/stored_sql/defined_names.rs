//! The objects that the names in a stored query stand for.
//!
//! Invariant: the text of a view or a policy never changes, and the binder looks up none of its relations,
//! columns or attributes in the catalog by name. It finds their OIDs and attnums in [`DefinedNames`].

use std::sync::Arc;

use pontoon_types::Oid;
use serde::{Deserialize, Serialize};

use crate::access::policy::StoredCondition;
use crate::desc::{CatalogSnapshot, TableDesc};

/// The relations and composite types of a query, as they were named when it was defined.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DefinedNames(pub Arc<[DefinedRelation]>);

/// A table, view, sequence or composite type at the time of a definition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DefinedRelation {
    pub oid: Oid,
    pub schema_name: String,
    pub name: String,
    /// The attnum and name of each column, in attnum order.
    pub columns: Vec<(i16, Arc<str>)>,
}

/// The query of a view or a policy.
#[derive(Clone, Copy)]
pub struct StoredQuery<'a> {
    pub sql: &'a str,
    /// `None` in the form of earlier releases, whose text has the current names.
    pub names: Option<&'a DefinedNames>,
}

impl DefinedRelation {
    pub fn of(relation: &TableDesc) -> Self {
        let columns = relation.live_columns();
        Self {
            oid: relation.oid,
            schema_name: relation.schema_name.clone(),
            name: relation.name.clone(),
            columns: Vec::from_iter(columns.map(|(_, c)| (c.attnum, c.name.as_str().into()))),
        }
    }

    /// The name of a column; `None` if it was added later.
    pub fn column(&self, attnum: i16) -> Option<&Arc<str>> {
        let at = self.columns.binary_search_by_key(&attnum, |(own, _)| *own);
        self.columns.get(at.ok()?).map(|(_, name)| name)
    }

    /// Whether `now` has the same columns under the same names.
    pub fn has_columns_of(&self, now: &TableDesc) -> bool {
        let own = self.columns.iter().map(|(attnum, name)| (*attnum, &**name));
        own.eq(now.live_columns().map(|(_, c)| (c.attnum, &*c.name)))
    }
}

impl DefinedNames {
    pub fn relation(&self, oid: Oid) -> Option<&DefinedRelation> {
        self.0.iter().find(|own| own.oid == oid)
    }

    pub fn oid_of(&self, schema: &str, name: &str) -> Option<Oid> {
        let mut all = self.0.iter();
        let found = all.find(|own| own.name == name && own.schema_name == schema);
        found.map(|own| own.oid)
    }

    /// Whether the text means the same if its names are looked up in `catalog`.
    pub fn are_current(&self, catalog: &CatalogSnapshot) -> bool {
        self.0.iter().all(|own| {
            let now = catalog.readable(own.oid);
            now.is_some_and(|now| DefinedRelation::of(&now) == *own)
        })
    }
}

impl StoredQuery<'_> {
    /// The relations and composite types that its names stand for.
    pub(crate) fn relations(self) -> impl Iterator<Item = Oid> {
        let all = self.names.into_iter().flat_map(|names| names.0.iter());
        all.map(|own| own.oid)
    }
}

impl CatalogSnapshot {
    /// A relation that has columns; a sequence is presented as a view.
    pub(crate) fn readable(&self, oid: Oid) -> Option<Arc<TableDesc>> {
        let of_sequence = || Some(Arc::new(self.sequences.get(&oid)?.as_view()));
        self.tables.get(&oid).cloned().or_else(of_sequence)
    }
}

impl TableDesc {
    /// The query of a view or a materialized view.
    pub fn query(&self) -> Option<StoredQuery<'_>> {
        Some(StoredQuery {
            sql: self.view.as_deref()?,
            names: self.view_names.as_ref(),
        })
    }

    /// Its own query, and those of its policies and rules.
    pub fn queries(&self) -> impl Iterator<Item = StoredQuery<'_>> {
        let conditions = self.held_queries();
        conditions.map(StoredCondition::query).chain(self.query())
    }
}

impl StoredCondition {
    pub fn query(&self) -> StoredQuery<'_> {
        StoredQuery {
            sql: &self.sql,
            names: self.names.as_ref(),
        }
    }
}

/// A query from before its migration equals the migrated one.
impl PartialEq for StoredQuery<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.sql == other.sql && self.names.zip(other.names).is_none_or(|(a, b)| a == b)
    }
}

impl PartialEq for StoredCondition {
    fn eq(&self, other: &Self) -> bool {
        self.query() == other.query() && self.depends == other.depends
    }
}
