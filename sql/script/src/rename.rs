//! Gives the tables of a restore, and their partitions, indexes and sequences, names that are free in the target.
//!
//! The result is a copy of the source's snapshot. Stored definitions refer to objects by identity, so they print
//! with the new names.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{CatalogSnapshot, Relation, SchemaDesc, SequenceDesc, TableDesc};
use pontoon_types::Oid;

/// Longest identifier in bytes.
const NAME_BYTES_MAX: usize = 63;

/// A table to restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableChoice {
    /// Its OID in the source.
    pub oid: Oid,
    /// Its schema and name in the target, if they differ from those in the source.
    pub new_name: Option<(String, String)>,
}

struct Renamer<'a> {
    source: &'a CatalogSnapshot,
    target: &'a CatalogSnapshot,
    copy: CatalogSnapshot,
    /// The schema and the name of each relation that has its place in the target.
    assigned: BTreeSet<(String, String)>,
    tables: Vec<TableDesc>,
    sequences: Vec<SequenceDesc>,
    notices: &'a mut Vec<String>,
}

/// The copy of `source` in which the `chosen` tables have their names for `target`, and the extensions their
/// schemas there. Appends a notice for each name that changes because it is taken.
///
/// # Errors
/// `42P07` if the name of a chosen table is taken; `42809` if a chosen relation is not a table.
pub(super) fn renamed(
    source: &CatalogSnapshot,
    chosen: &[TableChoice],
    target: &CatalogSnapshot,
    notices: &mut Vec<String>,
) -> Result<CatalogSnapshot, SqlError> {
    let mut renamer = Renamer {
        source,
        target,
        copy: source.clone(),
        assigned: BTreeSet::new(),
        tables: Vec::new(),
        sequences: Vec::new(),
        notices,
    };
    let mut places = renamer.places_of(chosen)?;
    let mut pending = Vec::from_iter(places.keys().filter_map(|oid| source.tables.get(oid)));
    while let Some(old) = pending.pop() {
        let Some((schema, name)) = places.get(&old.oid).cloned() else {
            continue;
        };
        renamer.place(old, &schema, &name);
        for partition in source.children_of(old).filter(|_| old.is_partitioned()) {
            if let Entry::Vacant(place) = places.entry(partition.oid) {
                // Partitions follow their table into another schema.
                let schema = if schema == old.schema_name {
                    &partition.schema_name
                } else {
                    &schema
                };
                let own = renamer.free_name(schema, (partition.oid, &partition.name), old, &name);
                place.insert((schema.clone(), own));
                pending.push(partition);
            }
        }
    }
    renamer.follow_extensions();
    Ok(renamer.finish())
}

fn chosen_table(source: &CatalogSnapshot, oid: Oid) -> Result<Arc<TableDesc>, SqlError> {
    match source.relation(oid) {
        Some(Relation::Table(table)) if !table.is_materialized() => Ok(table),
        Some(other) => {
            let message = format!("\"{}\" is not a table", other.name());
            Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
        }
        None => {
            let message = format!("relation with OID {} does not exist", oid.0);
            Err(SqlError::new(SqlState::UNDEFINED_TABLE, message))
        }
    }
}

impl Renamer<'_> {
    /// Takes the names of the chosen tables, and returns them by OID.
    fn places_of(
        &mut self,
        chosen: &[TableChoice],
    ) -> Result<BTreeMap<Oid, (String, String)>, SqlError> {
        let mut places = BTreeMap::new();
        for choice in chosen {
            let table = chosen_table(self.source, choice.oid)?;
            let own = || (table.schema_name.clone(), table.name.clone());
            let place = choice.new_name.clone().unwrap_or_else(own);
            let (schema, name) = &place;
            match places.insert(table.oid, place.clone()) {
                Some(earlier) if earlier == place => {}
                Some(_) => {
                    let message = format!("table \"{}\" specified more than once", table.name);
                    return Err(SqlError::new(SqlState::DUPLICATE_ALIAS, message));
                }
                None if self.is_taken(schema, name) => {
                    let message = format!("relation \"{schema}.{name}\" already exists");
                    return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message)
                        .with_hint("Restore the table under another name."));
                }
                None => self.assigned.extend([place]),
            }
        }
        Ok(places)
    }

    fn is_taken(&self, schema: &str, name: &str) -> bool {
        let is_in_target = self.target.schema_named(schema).is_some_and(|schema| {
            let relation = self.target.relation_in(schema, name);
            relation
                .or_else(|| self.target.type_in(schema, name))
                .is_some()
        });
        is_in_target
            || self
                .assigned
                .contains(&(schema.to_owned(), name.to_owned()))
    }

    /// Takes a name for a part of `table`, which is restored as `new_name`. A part that is named after its table
    /// stays so, and a number makes the name free.
    fn free_name(
        &mut self,
        schema: &str,
        (part, name): (Oid, &str),
        table: &TableDesc,
        new_name: &str,
    ) -> String {
        let wanted = match name.strip_prefix(&table.name) {
            Some(rest) if rest.starts_with('_') => format!("{new_name}{rest}"),
            _ => name.to_owned(),
        };
        let numbered = |number: u32| {
            let suffix = if number == 0 {
                String::new()
            } else {
                format!("_{number}")
            };
            let stem = wanted.get(..wanted.floor_char_boundary(NAME_BYTES_MAX - suffix.len()));
            format!("{}{suffix}", stem.unwrap_or_default())
        };
        // The script may create another relation of the source too.
        let in_source = self.source.schema_named(schema);
        let is_free = |name: &String| {
            let other = in_source.and_then(|schema| self.source.relation_in(schema, name));
            other.is_none_or(|other| other == part) && !self.is_taken(schema, name)
        };
        let free = (0..u32::MAX)
            .map(numbered)
            .find(is_free)
            .unwrap_or_default();
        if free != numbered(0) {
            self.notices.push(format!(
                "relation \"{schema}.{name}\" is restored as \"{free}\" because its name is taken"
            ));
        }
        self.assigned.insert((schema.to_owned(), free.clone()));
        free
    }

    /// The schema of that name in the copy. A new one has the owner and the grants of `model`.
    fn schema(&mut self, name: &str, model: Oid) -> Oid {
        if let Some(oid) = self.copy.schema_named(name) {
            return oid;
        }
        // No stored object has such an OID.
        let unused = (0..u32::MAX)
            .rev()
            .map(Oid)
            .find(|oid| !self.copy.schemas.contains_key(oid));
        let oid = unused.unwrap_or_default();
        if let Some(model) = self.source.schemas.get(&model) {
            let schema = SchemaDesc {
                oid,
                name: name.to_owned(),
                comment: None,
                ..SchemaDesc::clone(model)
            };
            self.copy.schemas.insert(oid, Arc::new(schema));
        }
        oid
    }

    /// Moves a table with its indexes and sequences.
    fn place(&mut self, old: &TableDesc, schema_name: &str, name: &str) {
        let (source, schema) = (self.source, self.schema(schema_name, old.schema));
        let mut new = TableDesc {
            name: name.to_owned(),
            schema,
            schema_name: schema_name.to_owned(),
            ..old.clone()
        };
        new.indexes.retain(|index| !index.is_building);
        for index in new.indexes.iter_mut().map(Arc::make_mut) {
            index.name = self.free_name(schema_name, (index.oid, &index.name), old, name);
        }
        self.tables.push(new);
        for sequence in source.sequences_owned_by(old.oid) {
            let name = self.free_name(schema_name, (sequence.oid, &sequence.name), old, name);
            self.sequences.push(SequenceDesc {
                name,
                schema,
                schema_name: schema_name.to_owned(),
                ..SequenceDesc::clone(sequence)
            });
        }
    }

    /// Moves each extension that the target has to its schema there.
    fn follow_extensions(&mut self) {
        let (source, target) = (self.source, self.target);
        for old in source.extensions.values() {
            let installed = target.extensions.get(&old.oid);
            let Some(there) = installed.and_then(|own| target.schemas.get(&own.schema)) else {
                continue;
            };
            let (mut new, schema) = (Arc::clone(old), self.schema(&there.name, old.schema));
            Arc::make_mut(&mut new).schema = schema;
            self.copy.extensions.insert(old.oid, new);
            if let Some(mut domain) = old.domain.and_then(|oid| source.types.get(&oid)).cloned() {
                Arc::make_mut(&mut domain).schema = schema;
                self.copy.types.insert(domain.oid, domain);
            }
        }
    }

    fn finish(mut self) -> CatalogSnapshot {
        // All old names go first, since one table may take the name of another.
        let tables = self.tables.iter().map(|own| own.oid);
        for oid in tables.chain(self.sequences.iter().map(|own| own.oid)) {
            self.copy.remove_relation(oid);
        }
        for table in self.tables {
            self.copy.add_table(Arc::new(table));
        }
        for sequence in self.sequences {
            self.copy.add_sequence(Arc::new(sequence));
        }
        self.copy
    }
}
