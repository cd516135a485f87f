//! Compares the objects of a past snapshot with those of the present one: what a role may still read of them, and
//! whether their values and bodies still mean the same.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_parse::lexer::lex_beginning;
use pontoon_types::{FunctionDesc, Oid, TypeDefinition};
use sqlparser::tokenizer::Token;

use crate::access::rights::{Rights, denied};
use crate::access::role::READ_ALL_DATA;
use crate::access::securable::Securable;
use crate::desc::{CatalogSnapshot, RelationKind, TableDesc};

/// The keywords without which SQL uses no relation.
const SCAN_KEYWORDS: [&str; 6] = ["from", "join", "table", "update", "insert", "merge"];

/// The starts of the keywords and the names of functions that read relations which the text does not name.
const DYNAMIC_READS: [&str; 7] = [
    "execute",
    "crosstab",
    "connectby",
    "ts_stat",
    "ts_rewrite",
    "pontoon_",
    "information_schema",
];

/// The catalogs that show the present at any time.
pub const ROLE_CATALOGS: [&str; 4] = ["pg_roles", "pg_user", "pg_group", "pg_auth_members"];

/// The keywords and identifiers of SQL or PL/pgSQL.
fn words_of(text: &str) -> impl Iterator<Item = String> {
    lex_beginning(text)
        .into_iter()
        .filter_map(|lexed| match lexed.token.token {
            Token::Word(word) => Some(word.value),
            _ => None,
        })
}

/// The error for a read of the past that the present rights do not cover.
pub fn denied_history(object: &Securable, detail: &str) -> SqlError {
    let (kind, name) = object.kind_and_name();
    denied(format!(
        "permission denied for the history of {kind} {name}"
    ))
    .with_detail(detail.to_owned())
}

/// The error for data of the past that depends on `object`, which is no longer as it was.
pub fn changed_since(object: &Securable) -> SqlError {
    let (kind, name) = object.kind_and_name();
    let message = format!("{kind} \"{name}\" has been dropped or changed since that time");
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

fn computes_the_same(then: &FunctionDesc, now: &FunctionDesc) -> bool {
    let (comment, grants) = (then.comment.clone(), then.grants.clone());
    *then
        == FunctionDesc {
            comment,
            grants,
            name: then.name.clone(),
            ..now.clone()
        }
}

impl TableDesc {
    pub(crate) fn has_column(&self, attnum: i16) -> bool {
        self.live_columns().any(|(_, own)| own.attnum == attnum)
    }

    /// Whether a later form of the table has all of its columns and the same policies.
    pub fn shows_no_more_than(&self, later: &Self) -> bool {
        self.row_security == later.row_security
            && self
                .live_columns()
                .all(|(_, own)| later.has_column(own.attnum))
    }

    /// Whether values of its row type are also values of that of `other`.
    fn has_row_type_of(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|table| {
            table
                .live_columns()
                .map(|(_, c)| (c.attnum, c.declared_type()))
        });
        own.eq(other)
    }
}

impl CatalogSnapshot {
    /// This snapshot's form of an object of another one.
    pub fn form_of(&self, object: &Securable) -> Option<Securable> {
        let oid = &object.oid();
        match object {
            Securable::Relation(_) | Securable::Sequence(_) => {
                self.relation(*oid).map(Securable::from)
            }
            Securable::Type(_) => self.types.get(oid).cloned().map(Securable::Type),
            Securable::Schema(_) => self.schemas.get(oid).cloned().map(Securable::Schema),
            Securable::Database(_) => self.databases.0.get(oid).cloned().map(Securable::Database),
            Securable::Collation(_) => self.collations.get(oid).cloned().map(Securable::Collation),
            Securable::Function(_) => self.functions.get(oid).cloned().map(Securable::Function),
            Securable::Extension(_) => self.extensions.get(oid).cloned().map(Securable::Extension),
            Securable::LargeObject(_) => None,
            Securable::Replication(_) => self
                .replication
                .get(oid)
                .cloned()
                .map(Securable::Replication),
        }
    }

    /// The types, collations, functions and extensions among `oids`, and those that they use.
    pub fn dependencies(&self, oids: BTreeSet<Oid>) -> Vec<Securable> {
        let object = |oid: Oid| {
            let relation = oid
                .relation_of_row_type()
                .and_then(|own| self.relation(own));
            (relation.map(Securable::from))
                .or_else(|| self.types.get(&oid).cloned().map(Securable::Type))
                .or_else(|| self.collations.get(&oid).cloned().map(Securable::Collation))
                .or_else(|| self.functions.get(&oid).cloned().map(Securable::Function))
                .or_else(|| self.extensions.get(&oid).cloned().map(Securable::Extension))
        };
        self.with_used_types(oids)
            .into_iter()
            .filter_map(object)
            .collect()
    }

    /// Fails unless values that depend on `objects`, of another snapshot, read the same under this one.
    pub fn check_reads_values_of(&self, objects: &[Securable]) -> Result<(), SqlError> {
        let fits = |object: &Securable| match (object, self.form_of(object)) {
            (Securable::Relation(other), Some(Securable::Relation(own))) => {
                other.has_row_type_of(&own)
            }
            (Securable::Type(other), Some(Securable::Type(own))) => {
                match (&other.definition, &own.definition) {
                    // An enum only gains values.
                    (TypeDefinition::Enum(other), TypeDefinition::Enum(own)) => {
                        other.all().len() <= own.all().len()
                    }
                    _ => true,
                }
            }
            (_, own) => own.is_some(),
        };
        objects
            .iter()
            .find(|object| !fits(object))
            .map_or(Ok(()), |object| Err(changed_since(object)))
    }

    fn overloads<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Oid> + 'a {
        self.functions
            .values()
            .filter(move |own| own.name == name)
            .map(|own| own.oid)
    }

    /// An upper bound for the scans in a function of this snapshot and in those that it calls. `None` if there is
    /// none, or if one of these functions or tables is not the same in `present`.
    ///
    /// A body is bound only when it runs, so each of its words counts as every object of that name.
    pub fn scans_of_function(&self, function: Oid, present: &Self) -> Option<usize> {
        let (mut pending, mut seen, mut scans) = (vec![function], BTreeSet::from([function]), 0);
        while let Some(oid) = pending.pop() {
            let then = self.functions.get(&oid)?;
            present
                .functions
                .get(&oid)
                .filter(|now| computes_the_same(then, now))?;
            // No word of a body names an operator or a cast.
            let unnamed = self.non_routines.keys().copied().chain(then.components());
            pending.extend(
                unnamed.filter(|own| self.functions.contains_key(own) && seen.insert(*own)),
            );
            let words = Vec::from_iter(words_of(&then.body));
            let keywords = words
                .iter()
                .filter(|word| SCAN_KEYWORDS.contains(&word.as_str()))
                .count();
            let mut tables = 0;
            for word in BTreeSet::from_iter(&words) {
                let is_dynamic = DYNAMIC_READS.iter().any(|start| word.starts_with(start));
                if is_dynamic || !self.overloads(word).eq(present.overloads(word)) {
                    return None;
                }
                pending.extend(self.overloads(word).filter(|own| seen.insert(*own)));
                if keywords > 0 {
                    tables += self.unchanged_tables_named(word, present)?;
                }
            }
            if tables > 0 {
                scans += keywords.max(tables);
            }
        }
        Some(scans)
    }

    /// The number of tables that a word may name. `None` if it may name a view, or a table that shows less in
    /// `present`.
    fn unchanged_tables_named(&self, word: &str, present: &Self) -> Option<usize> {
        let is_catalog =
            word.starts_with("pg_") && word != "pg_catalog" && !ROLE_CATALOGS.contains(&word);
        let mut count = usize::from(is_catalog);
        for schema in self.schemas.keys() {
            let Some(oid) = self.relation_in(*schema, word) else {
                continue;
            };
            let is_same = |then: &Arc<TableDesc>| {
                then.kind != RelationKind::View
                    && present
                        .tables
                        .get(&oid)
                        .is_some_and(|now| then.shows_no_more_than(now))
                    && self.lost_descendants(then, present).is_empty()
            };
            if present.relation_in(*schema, word) != Some(oid)
                || !self.tables.get(&oid).is_none_or(is_same)
            {
                return None;
            }
            count += 1;
        }
        Some(count)
    }

    /// The partitions and children that a table has in this snapshot, but not in `present`.
    pub fn lost_descendants(&self, table: &TableDesc, present: &Self) -> Vec<Arc<TableDesc>> {
        let now = present
            .tables
            .get(&table.oid)
            .map(|now| present.descendants(now));
        let kept = BTreeSet::from_iter(now.iter().flatten().map(|own| own.oid));
        let all = self.descendants(table).into_iter();
        all.filter(|own| !kept.contains(&own.oid))
            .cloned()
            .collect()
    }
}

impl Rights<'_> {
    /// Whether the role may read the columns and partitions that a table of the past has lost since.
    pub fn may_read_dropped_parts(&self, then: &TableDesc) -> bool {
        let owns = |table: &TableDesc| self.has_privileges_of(table.owner);
        let now = self.catalog.tables.get(&then.oid);
        self.has_privileges_of(READ_ALL_DATA) || (owns(then) && now.is_some_and(|now| owns(now)))
    }

    /// Whether a column of a table of the past is dropped, and therefore hidden from the role.
    pub fn is_column_withdrawn(&self, then: &TableDesc, attnum: i16) -> bool {
        let now = self.catalog.tables.get(&then.oid);
        then.has_column(attnum)
            && now.is_none_or(|now| !now.has_column(attnum))
            && !self.may_read_dropped_parts(then)
    }

    /// Fails unless the role may name and read a whole table. Only `pg_read_all_data` reads a dropped one.
    pub fn check_history(&self, table: Oid) -> Result<(), SqlError> {
        match self.catalog.tables.get(&table) {
            Some(table) => {
                self.check_schema(table.schema, Privileges::USAGE)?;
                self.check(&Securable::Relation(Arc::clone(table)), Privileges::SELECT)
            }
            None if self.has_privileges_of(READ_ALL_DATA) => Ok(()),
            None => Err(denied(
                "permission denied for the history of a dropped table",
            )),
        }
    }
}
