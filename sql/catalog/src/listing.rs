//! [`Listing`]: the objects for which a catalog table computes its rows. A query that fixes a *key column*, such
//! as `pg_class.oid`, needs the rows of few objects, however many the database has.
//!
//! Invariant: a listing has at least the objects whose rows have one of the given values in the key column. The
//! query still tests its condition.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_types::{Datum, Oid};

use crate::desc::{CatalogSnapshot, SequenceDesc, TableDesc};
use crate::statistics::StatisticsCache;
use crate::virtual_tables::VirtualTable;

/// What the values of a key column stand for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyKind {
    /// The OID of a relation, an index, a constraint, a type or a function.
    Object,
    /// The name of a relation, an index, a type or a function, in any schema.
    Name,
    /// The OID of a table or index, of which the children are listed.
    Parent,
    /// The OID of a table, of which the referencing tables are listed.
    Referenced,
    /// The name of a schema, of which the tables are listed. Any other key is preferred.
    Schema,
}

/// Some or all objects of a snapshot.
#[derive(Default)]
pub struct Listing {
    /// The OIDs of the listed objects, and of the tables that they belong to; `None` for all objects.
    oids: Option<BTreeSet<Oid>>,
    /// The key values, if they are names. Built-in objects are found by them.
    names: BTreeSet<Arc<str>>,
    /// Set if the query reads a column that shows statistics.
    pub statistics: Option<Arc<StatisticsCache>>,
}

impl Listing {
    /// The objects whose rows may have one of `values` in a key column of that kind.
    pub fn of(s: &CatalogSnapshot, kind: KeyKind, values: &[Datum]) -> Self {
        let (mut oids, mut names) = (BTreeSet::new(), BTreeSet::new());
        for value in values {
            match (kind, value) {
                (_, Datum::Null) => {}
                (KeyKind::Name, Datum::Text(name)) => {
                    for schema in s.schemas.keys() {
                        oids.extend(s.relation_in(*schema, name));
                        oids.extend(s.row_type_in(*schema, name));
                    }
                    names.insert(Arc::clone(name));
                }
                (KeyKind::Schema, Datum::Text(name)) => {
                    if names.insert(Arc::clone(name)) {
                        oids.extend(
                            s.tables
                                .values()
                                .filter(|table| *table.schema_name == **name)
                                .map(|table| table.oid),
                        );
                    }
                }
                (KeyKind::Object, Datum::Oid(oid)) => drop(oids.insert(*oid)),
                (KeyKind::Parent, Datum::Oid(oid)) => {
                    let parent = s.tables.get(oid).or(s.owning_table(*oid));
                    oids.extend(parent.into_iter().flat_map(|t| &t.inheritance.children));
                }
                // Every constraint but a foreign key refers to OID 0.
                (KeyKind::Referenced, Datum::Oid(oid)) if oid.0 != 0 => {
                    oids.extend(
                        s.tables
                            .get(oid)
                            .into_iter()
                            .flat_map(|t| &t.referencing_tables),
                    );
                }
                _ => return Self::default(),
            }
        }
        let owner = |oid: &Oid| {
            let of_type = oid
                .underlying_user_type()
                .and_then(Oid::relation_of_row_type);
            of_type.or(s.owning_tables.get(oid).copied())
        };
        oids.extend(Vec::from_iter(oids.iter().filter_map(owner)));
        Self {
            oids: Some(oids),
            statistics: None,
            names,
        }
    }

    /// Whether an object that is not a user's relation is listed.
    pub fn has(&self, oid: Oid, name: &str) -> bool {
        (self.oids.as_ref()).is_none_or(|oids| oids.contains(&oid) || self.names.contains(name))
    }

    /// Those of the virtual tables `all` that are listed.
    pub fn among<'a>(
        &'a self,
        s: &'a CatalogSnapshot,
        all: &'a [VirtualTable],
    ) -> impl Iterator<Item = &'a VirtualTable> {
        all.iter().filter(|table| {
            (self.has(table.oid, table.name) || self.names.contains(table.schema))
                && s.lists_virtual(table)
        })
    }

    /// The listed tables, views and composite types, in OID order.
    pub fn tables<'a>(&self, s: &'a CatalogSnapshot) -> Vec<&'a Arc<TableDesc>> {
        let listed = |oid| s.tables.get(oid).filter(|own| own.is_listed());
        match &self.oids {
            Some(oids) => oids.iter().filter_map(listed).collect(),
            None => s.listed_tables().collect(),
        }
    }

    /// The OIDs of the listed objects; `None` for all.
    pub fn oids(&self) -> Option<Vec<Oid>> {
        Some(self.oids.as_ref()?.iter().copied().collect())
    }

    /// The listed sequences, in OID order.
    pub fn sequences<'a>(&self, s: &'a CatalogSnapshot) -> Vec<&'a Arc<SequenceDesc>> {
        match &self.oids {
            Some(oids) => oids.iter().filter_map(|oid| s.sequences.get(oid)).collect(),
            None => s.sequences.values().collect(),
        }
    }
}
