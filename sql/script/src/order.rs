//! Sorts the entries of a script so that it loads: by [`Section`], and each entry after those that it needs.
//!
//! The order depends on the text of the statements and not on OIDs, so a restored database prints the same script.
//! An entry that one of an earlier section needs moves forward, also before the rows. A cycle is broken by the
//! [`Placeholder`] of one of its views or functions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use pontoon_types::Oid;

/// The settings under which the statements of a script mean what they meant in the catalog.
pub(super) const SETTINGS: &str = "\
SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET default_transaction_read_only = off;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SET intervalstyle = postgres;
SET xmloption = content;
SET search_path = '';
SET check_function_bodies = off;
SET client_min_messages = warning;
";

/// The statements that create a schema, one in each string and without a semicolon.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SchemaScript {
    /// All that must exist to load rows.
    pub before_rows: Vec<String>,
    /// Positions of sequences, rights, indexes, constraints, triggers, policies, comments and REFRESH.
    pub after_rows: Vec<String>,
}

impl SchemaScript {
    /// The text of a file for psql. A comment marks the place of the rows.
    pub fn text(&self) -> String {
        let [before, after] = [&self.before_rows, &self.after_rows].map(|all| file_text(all));
        format!("{SETTINGS}{before}\n-- The rows are loaded here.\n{after}")
    }
}

/// Statements as a file has them, each after an empty line.
pub(super) fn file_text(statements: &[String]) -> String {
    String::from_iter(statements.iter().flat_map(|own| ["\n", own, ";\n"]))
}

/// The parts of a script, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Section {
    Schemas,
    Extensions,
    Collations,
    /// As early as possible, since a definition does not record the casts that it uses.
    Casts,
    Types,
    Routines,
    Sequences,
    Tables,
    Attachments,
    /// The links between sequences and columns. Only a later default makes a column serial.
    SequenceLinks,
    Views,
    /// Defaults and checks of domains that are not part of a CREATE statement. No child inherits such a default.
    Defaults,
    /// The first section after the rows.
    Positions,
    /// Rights precede indexes and REFRESH, which call functions as the owner of the relation.
    Owners,
    SchemaGrants,
    Grants,
    Checks,
    Indexes,
    ForeignKeys,
    /// PostgreSQL adds a constraint for each referenced partition, under a name that is still free.
    KeysToPartitionedTables,
    Triggers,
    Policies,
    /// Properties of what the earlier sections have created, also in partitions and children.
    Properties,
    Comments,
    /// After all objects, to which they must not apply.
    DefaultPrivileges,
    Refreshes,
    /// After all statements that would fire one.
    EventTriggers,
}

/// What an entry provides to others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Prerequisite {
    /// The object exists. A row type has the OID of its relation.
    Object(Oid),
    /// The partition is attached.
    Attachment(Oid),
    /// The materialized view has its rows.
    Refresh(Oid),
}

/// A view or a function with the right signature and no content, which its definition replaces later.
pub(super) struct Placeholder {
    pub(super) statement: String,
    pub(super) needs: Vec<Prerequisite>,
    pub(super) replacement: String,
}

/// Statements that stay together.
pub(super) struct Entry {
    section: Section,
    /// The level of its table in an inheritance tree. In a section the deepest come first, so that the constraint
    /// of a parent merges with those of its children.
    pub(super) depth: usize,
    statements: Vec<String>,
    pub(super) provides: Vec<Prerequisite>,
    /// Those that no entry provides exist already.
    pub(super) needs: Vec<Prerequisite>,
    pub(super) placeholder: Option<Placeholder>,
}

impl Entry {
    pub(super) fn new(section: Section, statements: Vec<String>) -> Self {
        Self {
            section,
            depth: 0,
            statements,
            provides: Vec::new(),
            needs: Vec::new(),
            placeholder: None,
        }
    }

    pub(super) fn creates(&mut self, object: Oid) -> &mut Self {
        self.provides.push(Prerequisite::Object(object));
        self
    }

    pub(super) fn uses(&mut self, objects: impl IntoIterator<Item = Oid>) -> &mut Self {
        self.needs.extend(objects.into_iter().map(object));
        self
    }
}

/// The relation of a row type; any other object itself.
pub(super) fn object_of(used: Oid) -> Oid {
    used.relation_of_row_type().unwrap_or(used)
}

/// The prerequisite that an object or a row type exists.
pub(super) fn object(used: Oid) -> Prerequisite {
    Prerequisite::Object(object_of(used))
}

/// A depth-first search that keeps its path on the heap, since a chain of dependencies has no limit.
struct Sorter {
    /// `None` once an entry is written.
    entries: Vec<Option<Entry>>,
    providers: BTreeMap<Prerequisite, usize>,
    /// The entries that wait for the next one, each with the providers that it has not visited yet.
    path: Vec<(usize, Vec<usize>)>,
    /// The place of each entry of `path`.
    places: BTreeMap<usize, usize>,
    /// The definitions that replace the placeholders written so far.
    replacements: Vec<Entry>,
}

impl Sorter {
    /// The providers of `needs`, the first in the script last.
    fn providers_of(&self, needs: &[Prerequisite]) -> Vec<usize> {
        let found = needs.iter().filter_map(|need| self.providers.get(need));
        let mut found = Vec::from_iter(found.copied());
        found.sort_unstable_by_key(|at| Reverse(*at));
        found
    }

    fn enter(&mut self, at: usize) {
        if let Some(Some(entry)) = self.entries.get(at) {
            let providers = self.providers_of(&entry.needs);
            self.places.insert(at, self.path.len());
            self.path.push((at, providers));
        }
    }

    /// Writes an entry after all that it needs.
    fn write(&mut self, first: usize, out: &mut Vec<String>) {
        self.enter(first);
        while let Some((at, providers)) = self.path.last_mut() {
            let (at, next) = (*at, providers.pop());
            match next.map(|next| (next, self.places.get(&next).copied())) {
                Some((_, Some(place))) => self.break_cycle(place),
                Some((next, None)) => self.enter(next),
                None => {
                    self.path.pop();
                    self.places.remove(&at);
                    let entry = self.entries.get_mut(at).and_then(Option::take);
                    out.extend(entry.into_iter().flat_map(|entry| entry.statements));
                }
            }
        }
    }

    /// Breaks the cycle that the path forms from `start` on. Without a placeholder that helps, the last entry of
    /// the path precedes the first.
    fn break_cycle(&mut self, start: usize) {
        let cycle = Vec::from_iter(self.path.iter().skip(start).map(|(at, _)| *at));
        let helps = |(at, next): (&usize, &usize)| {
            let entry = self.entries.get(*at).and_then(Option::as_ref);
            let placeholder = entry.and_then(|entry| entry.placeholder.as_ref());
            placeholder.is_some_and(|own| !self.providers_of(&own.needs).contains(next))
        };
        let successors = cycle.iter().cycle().skip(1);
        let Some(offset) = cycle.iter().zip(successors).position(helps) else {
            return;
        };
        let abandoned = self.path.split_off(start + offset);
        for (at, _) in &abandoned {
            self.places.remove(at);
        }
        if let Some(&(at, _)) = abandoned.first()
            && let Some(Some(entry)) = self.entries.get_mut(at)
            && let Some(placeholder) = entry.placeholder.take()
        {
            entry.statements = vec![placeholder.statement];
            self.replacements.push(Entry {
                needs: std::mem::replace(&mut entry.needs, placeholder.needs),
                ..Entry::new(entry.section, vec![placeholder.replacement])
            });
            self.enter(at);
        }
    }

    /// The statements of some entries, and of the replacements that they cause.
    fn statements(&mut self, entries: std::ops::Range<usize>) -> Vec<String> {
        let mut out = Vec::new();
        entries.for_each(|at| self.write(at, &mut out));
        while let Some(replacement) = self.replacements.pop() {
            self.entries.push(Some(replacement));
            self.write(self.entries.len() - 1, &mut out);
        }
        out
    }
}

/// The script that consists of `entries`.
pub(super) fn sorted(mut entries: Vec<Entry>) -> SchemaScript {
    entries.sort_by(|a, b| {
        (a.section, b.depth, &a.statements).cmp(&(b.section, a.depth, &b.statements))
    });
    let rows_at = entries.partition_point(|entry| entry.section < Section::Positions);
    let (count, mut providers) = (entries.len(), BTreeMap::new());
    for (at, entry) in entries.iter().enumerate() {
        providers.extend(entry.provides.iter().map(|provided| (*provided, at)));
    }
    let mut sorter = Sorter {
        entries: entries.into_iter().map(Some).collect(),
        providers,
        path: Vec::new(),
        places: BTreeMap::new(),
        replacements: Vec::new(),
    };
    SchemaScript {
        before_rows: sorter.statements(0..rows_at),
        after_rows: sorter.statements(rows_at..count),
    }
}
