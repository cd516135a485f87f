//! The snapshot's index of dependencies: for an object, the relations that use it. With it, a schema change does
//! not read the descriptors of unrelated relations.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use pontoon_types::Oid;

use crate::desc::{CatalogSnapshot, SequenceDesc, TableDesc};
use crate::stored_sql::constants::aliases_in;
use crate::stored_sql::defined_names::StoredQuery;

/// What stands for a relation that SQL of an earlier release names, as in `nextval('public.s'::regclass)`: a hash
/// of the last word of its name. Relations may share a key, also with the OID of an unrelated object.
fn name_key(name: &str) -> Oid {
    let mut hasher = DefaultHasher::new();
    let mut words = name.trim_end_matches('"').rsplit(['\'', '"', '.']);
    words.next().hash(&mut hasher);
    Oid(u32::try_from(hasher.finish() >> 32).unwrap_or_default())
}

impl TableDesc {
    /// What the index lists it under: the relations, types, functions, collations and extensions that its columns and
    /// definitions use.
    pub(crate) fn used_objects(&self) -> Vec<Oid> {
        let mut used = self.depends.clone();
        used.extend(self.used_types());
        used.extend(self.triggers.iter().filter_map(|own| own.referenced));
        used.extend(self.held_queries().flat_map(|own| &own.depends));
        used.extend(self.queries().flat_map(StoredQuery::relations));
        used.extend(self.columns.iter().filter_map(|column| column.sequence));
        let constants = self.stored_sql().flat_map(|sql| aliases_in(sql));
        let names =
            constants.filter(|(text, ty)| *ty == Oid::REGCLASS && text.parse::<u32>().is_err());
        used.extend(names.map(|(name, _)| name_key(&name)));
        used
    }
}

impl CatalogSnapshot {
    fn listed_under(&self, used: Oid) -> impl Iterator<Item = Oid> {
        let from = self.users.keys_from(&(used, Oid::INVALID));
        from.map_while(move |(own, user)| (*own == used).then_some(*user))
    }

    /// The tables, views and composite types that may use a relation, a type or an extension, in OID order. The
    /// caller tests how each one uses it.
    pub fn users_of(&self, used: Oid) -> impl Iterator<Item = &Arc<TableDesc>> {
        self.listed_under(used)
            .filter_map(|oid| self.tables.get(&oid))
    }

    /// The tables whose defaults may use a sequence, in OID order.
    pub fn users_of_sequence(&self, sequence: &SequenceDesc) -> Vec<&Arc<TableDesc>> {
        self.users_of_relation(sequence.oid, &sequence.name)
    }

    /// [`Self::users_of`] a relation, and the tables that may have its name in a constant.
    pub fn users_of_relation(&self, oid: Oid, name: &str) -> Vec<&Arc<TableDesc>> {
        let mut users = Vec::from_iter(self.users_of(oid).chain(self.users_of(name_key(name))));
        users.sort_by_key(|table| table.oid);
        users.dedup_by_key(|table| table.oid);
        users
    }

    /// The sequences that the columns of a table own.
    pub fn sequences_owned_by(&self, table: Oid) -> impl Iterator<Item = &Arc<SequenceDesc>> {
        self.listed_under(table)
            .filter_map(|oid| self.sequences.get(&oid))
    }
}
