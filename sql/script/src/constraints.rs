//! Prints the indexes and constraints of a relation.
//!
//! CREATE TABLE has the primary key that orders the rows, and the valid checks that use no function or relation.
//! All else follows the rows. An index that is still being built is left out.

use std::collections::BTreeSet;

use pontoon_base::error::SqlError;
use pontoon_base::keywords::quoted;
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::relations::foreign_key::ForeignKeyDesc;
use pontoon_catalog::table::key::PRIMARY;
use pontoon_types::Oid;
use pontoon_types::context::catalog::CatalogFunction;
use pontoon_types::defined::domain::CheckDesc;

use super::order::{Entry, Prerequisite, Section};
use super::printer::{Printer, RowValidation, name_of, qualified, with_clause};

/// The primary key that orders the rows of a table.
pub(super) fn storage_index(table: &TableDesc) -> Option<&IndexDesc> {
    let found = table.indexes.iter().find(|index| index.id == PRIMARY);
    found.map(AsRef::as_ref)
}

impl Printer<'_> {
    fn constraint_clause(&self, name: &str, constraint: Oid) -> Result<String, SqlError> {
        let definition = self.definition(CatalogFunction::ConstraintDefinition, constraint)?;
        Ok(format!("CONSTRAINT {} {definition}", quoted(name)))
    }

    /// The constraint of an index. `pg_get_constraintdef` has the storage parameters only for EXCLUDE.
    fn key_clause(&self, index: &IndexDesc, constraint: Oid) -> Result<String, SqlError> {
        let mut clause = self.constraint_clause(&index.name, constraint)?;
        if !index.is_exclusion() || index.temporal.is_some() {
            let end_of_columns = clause.rfind(')').map_or(clause.len(), |at| at + 1);
            clause.insert_str(end_of_columns, &with_clause(&index.options));
        }
        Ok(clause)
    }

    pub(super) fn constraint_comment(&mut self, table: &TableDesc, constraint: Oid, name: &str) {
        let mut comments = table.constraint_comments.iter();
        if let Some((_, text)) = comments.find(|(own, _)| *own == constraint) {
            let subject = format!("CONSTRAINT {} ON {}", quoted(name), name_of(table));
            self.comment(&subject, Some(text));
        }
    }

    /// The length of the longest chain of parents above a table.
    fn depth(&self, table: &TableDesc) -> usize {
        let (mut level, mut depth) = (self.parents(table), 0);
        while !level.is_empty() {
            let mut seen = BTreeSet::new();
            let above = level.iter().flat_map(|own| self.parents(own));
            (level, depth) = (
                above.filter(|own| seen.insert(own.oid)).collect(),
                depth + 1,
            );
        }
        depth
    }

    /// Whether a table has a check only because a parent has it.
    fn is_inherited(&self, table: &TableDesc, check: &CheckDesc) -> bool {
        let mut parents = self.parents(table).into_iter();
        table.inheritance.inherited_checks.contains(&check.oid)
            && parents.any(|parent| parent.passes_on_check(&check.name))
    }

    /// Whether a check is part of CREATE TABLE. A partition needs those of its parent to be attached.
    fn is_initial(&self, table: &TableDesc, check: &CheckDesc) -> bool {
        !check.not_valid
            && (table.is_partition() || !self.is_inherited(table, check))
            && self.is_self_contained(&check.expr)
    }

    /// The constraints in CREATE TABLE. Appends the objects that they use to `used`.
    pub(super) fn initial_constraints(
        &self,
        table: &TableDesc,
        used: &mut Vec<Oid>,
    ) -> Result<Vec<String>, SqlError> {
        let mut clauses = Vec::new();
        for check in table
            .checks
            .iter()
            .filter(|own| self.is_initial(table, own))
        {
            clauses.push(self.constraint_clause(&check.name, check.oid)?);
            used.extend(self.used_by(&check.expr));
        }
        clauses.sort();
        if let Some(index) = storage_index(table)
            && let Some(constraint) = index.constraint
        {
            clauses.insert(0, self.key_clause(index, constraint)?);
        }
        Ok(clauses)
    }

    pub(super) fn later_checks(&mut self, table: &TableDesc) -> Result<(), SqlError> {
        for check in &table.checks {
            self.constraint_comment(table, check.oid, &check.name);
            if self.is_initial(table, check) {
                continue;
            }
            let alter = format!("ALTER TABLE {}", name_of(table));
            if !self.is_inherited(table, check) {
                let clause = self.constraint_clause(&check.name, check.oid)?;
                let statement = format!("{alter} ADD {clause}");
                let validation = RowValidation::Check(table.oid, check.name.clone());
                self.validations.insert(statement.clone(), validation);
                let mut entry = Entry::new(Section::Checks, vec![statement]);
                entry.uses(self.used_by(&check.expr)).depth = self.depth(table);
                self.entries.push(entry);
                continue;
            }
            let mut sources = self.parents(table).into_iter().flat_map(|own| &own.checks);
            if !check.not_valid && sources.any(|own| own.name == check.name && own.not_valid) {
                let statement = format!("{alter} VALIDATE CONSTRAINT {}", quoted(&check.name));
                self.add(Section::Properties, statement);
            }
        }
        Ok(())
    }

    pub(super) fn indexes(&mut self, table: &TableDesc) -> Result<(), SqlError> {
        for index in table.indexes.iter().filter(|own| !own.is_building) {
            let subject = format!("INDEX {}", qualified(&table.schema_name, &index.name));
            self.comment(&subject, index.comment.as_deref());
            if let Some(constraint) = index.constraint {
                self.constraint_comment(table, constraint, &index.name);
            }
            if index.id != PRIMARY {
                self.index(&subject, table, index)?;
            }
        }
        Ok(())
    }

    /// Creates an index, and attaches to it those of the partitions, which makes it valid.
    fn index(
        &mut self,
        subject: &str,
        table: &TableDesc,
        index: &IndexDesc,
    ) -> Result<(), SqlError> {
        let create = match index.constraint {
            Some(constraint) => {
                let clause = self.key_clause(index, constraint)?;
                format!("ALTER TABLE ONLY {} ADD {clause}", name_of(table))
            }
            None => self.definition(CatalogFunction::IndexDefinition, index.oid)?,
        };
        let validation = RowValidation::Index(table.oid, index.oid);
        self.validations.insert(create.clone(), validation);
        let (mut attachments, mut needs) = (Vec::new(), Vec::new());
        for partition in self.children(table) {
            needs.push(Prerequisite::Attachment(partition.oid));
            let attached = partition.inheritance.attached_under(index.oid);
            let mut finished = partition.indexes.iter().filter(|own| !own.is_building);
            if let Some(own) = finished.find(|own| Some(own.oid) == attached) {
                let name = qualified(&partition.schema_name, &own.name);
                attachments.push(format!("ALTER {subject} ATTACH PARTITION {name}"));
                needs.push(Prerequisite::Object(own.oid));
            }
        }
        attachments.sort();
        attachments.insert(0, create);
        let mut entry = Entry::new(Section::Indexes, attachments);
        entry.needs = needs;
        entry
            .creates(index.oid)
            .uses([table.oid])
            .uses(index.required_types());
        entry.uses(
            index
                .exclusion
                .iter()
                .filter_map(|operator| operator.extension()),
        );
        self.entries.push(entry);
        Ok(())
    }

    /// Whether the foreign key of a partition's parent creates `key`, with its name.
    fn is_copied_key(&self, table: &TableDesc, key: &ForeignKeyDesc) -> bool {
        let original = table.inheritance.attached_to(key.oid);
        let mut of_parent = self
            .parents(table)
            .into_iter()
            .flat_map(|own| &own.foreign_keys);
        of_parent.any(|own| Some(own.oid) == original && own.name == key.name)
    }

    /// Adds the foreign keys to chosen tables, and those of [`Printer::keys_to_target`] as NOT VALID. A partitioned
    /// table cannot have such a key, so only its partitions get it.
    pub(super) fn foreign_keys(&mut self, table: &TableDesc) -> Result<(), SqlError> {
        for key in &table.foreign_keys {
            let is_to_target = self.keys_to_target.contains(&key.oid) && !table.is_partitioned();
            if !is_to_target && !self.is_chosen(key.parent) {
                continue;
            }
            self.constraint_comment(table, key.oid, &key.name);
            if !is_to_target && self.is_copied_key(table, key) {
                continue;
            }
            let clause = self.constraint_clause(&key.name, key.oid)?;
            let mut statement = format!("ALTER TABLE {} ADD {clause}", name_of(table));
            statement.extend((is_to_target && !key.not_valid).then_some(" NOT VALID"));
            let section = match self.catalog.tables.get(&key.parent) {
                Some(parent) if parent.is_partitioned() => Section::KeysToPartitionedTables,
                _ => Section::ForeignKeys,
            };
            let mut entry = Entry::new(section, vec![statement]);
            entry.depth = self.depth(table);
            self.entries.push(entry);
        }
        Ok(())
    }
}
