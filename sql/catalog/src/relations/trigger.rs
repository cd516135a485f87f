//! [`TriggerDesc`]: a trigger of a table or a view, and the search for the triggers that a write can fire.
//!
//! WHEN is a stored expression over two values of the relation's row type, `old` and `new`. So `NEW.price` is stored
//! as an attribute, `(new).pg_field_16400_2`, and follows renames as any other.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_parse::ddl::trigger::{TriggerClauses, TriggerEvent, TriggerMode, TriggerTiming};
use pontoon_parse::lexer::lex_beginning;
use pontoon_parse::statement::ReferentialAction;
use pontoon_types::registry::registry;
use pontoon_types::{Oid, PgType};
use serde::{Deserialize, Serialize};
use sqlparser::tokenizer::Token;

use crate::desc::{CatalogSnapshot, ColumnDesc, TableDesc};
use crate::stored_sql::column_reference::columns_in;
use crate::types::type_scope::types_in;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TriggerDesc {
    pub oid: Oid,
    pub name: String,
    pub clauses: TriggerClauses,
    /// A user-defined function, a built-in one or one of an extension.
    pub function: Oid,
    /// The attnums of UPDATE OF.
    pub columns: Vec<i16>,
    /// WHEN.
    pub condition: Option<String>,
    pub mode: TriggerMode,
    /// The OID and the name of a constraint trigger's constraint.
    pub constraint: Option<(Oid, String)>,
    /// FROM of a constraint trigger.
    pub referenced: Option<Oid>,
    /// For a partition, the trigger of the parent that this one copies.
    pub parent: Option<Oid>,
    pub comment: Option<String>,
}

impl TriggerDesc {
    /// Whether it fires in a session that `is_replica`, or in any other.
    pub fn is_enabled(&self, is_replica: bool) -> bool {
        self.mode.is_enabled(is_replica)
    }

    pub fn has_transition_tables(&self) -> bool {
        self.clauses.transition_tables.iter().any(Option::is_some)
    }

    /// The functions, types, extensions and relations without which it cannot exist.
    pub fn required_types(&self) -> impl Iterator<Item = Oid> {
        let function = self.function.extension().or(registry()
            .function(self.function)
            .is_none()
            .then_some(self.function));
        self.condition
            .iter()
            .flat_map(|sql| types_in(sql))
            .chain(function)
    }

    /// The attnums of its relation that UPDATE OF and WHEN name.
    pub fn used_columns(&self, relation: Oid) -> BTreeSet<i16> {
        let named = self.condition.iter().flat_map(|sql| columns_in(sql));
        let named = named.filter_map(|((own, attnum), _)| (own == relation).then_some(attnum));
        named.chain(self.columns.iter().copied()).collect()
    }
}

impl TableDesc {
    pub fn triggers_on(&self, event: TriggerEvent) -> impl Iterator<Item = &Arc<TriggerDesc>> {
        self.triggers
            .iter()
            .filter(move |own| own.clauses.events.contains(&event))
    }

    pub fn has_row_trigger(&self, timing: TriggerTiming, event: TriggerEvent) -> bool {
        self.triggers_on(event)
            .any(|own| own.clauses.is_for_row && own.clauses.timing == timing)
    }

    /// The columns over which WHEN is bound.
    pub fn condition_columns(&self) -> [ColumnDesc; 2] {
        let ty = PgType::new(self.oid.row_type().unwrap_or(Oid::RECORD));
        [
            ColumnDesc::plain(1, "old", ty),
            ColumnDesc::plain(2, "new", ty),
        ]
    }
}

impl CatalogSnapshot {
    /// The tables that a write may change, each with the kind of change: through partitions, moves between them,
    /// and the actions of foreign keys.
    pub fn reached_by<'a>(
        &'a self,
        table: &'a TableDesc,
        event: TriggerEvent,
    ) -> Vec<(&'a TableDesc, TriggerEvent)> {
        use TriggerEvent::{Delete, Insert, Update};
        let (mut pending, mut seen, mut reached) =
            (vec![(table, event)], BTreeSet::new(), Vec::new());
        while let Some((table, event)) = pending.pop() {
            if !seen.insert((table.oid, event)) {
                continue;
            }
            reached.push((table, event));
            for child in table
                .inheritance
                .children
                .iter()
                .filter_map(|oid| self.tables.get(oid))
            {
                pending.push((child, event));
                if table.is_partitioned() && event == Update {
                    pending.extend([(&**child, Delete), (&**child, Insert)]);
                }
            }
            for (child, key) in self.references_to_rows(table) {
                match event {
                    Delete if key.on_delete == ReferentialAction::Cascade => {
                        pending.push((child, Delete))
                    }
                    Delete if key.on_delete.writes() => pending.push((child, Update)),
                    Update if key.on_update.writes() => pending.push((child, Update)),
                    _ => {}
                }
            }
        }
        reached
    }
}

/// A printed WHEN as PostgreSQL has it: `new.price` for `(new).price`, and `new.*` for `new`.
pub fn with_row_names(shown: &str) -> String {
    let (mut text, tokens) = (shown.to_owned(), lex_beginning(shown));
    let token = |at: usize| tokens.get(at).map(|own| &own.token.token);
    for (at, lexed) in tokens.iter().enumerate().rev() {
        let row = match &lexed.token.token {
            Token::Word(word) if matches!(&*word.value, "old" | "new") => &word.value,
            _ => continue,
        };
        match [at.wrapping_sub(1), at + 1, at + 2].map(token) {
            [Some(Token::Period), ..] | [_, Some(Token::Period), _] => {}
            [
                Some(Token::LParen),
                Some(Token::RParen),
                Some(Token::Period),
            ] => text.replace_range(lexed.start - 1..=lexed.end, row),
            _ => text.insert_str(lexed.end, ".*"),
        }
    }
    text
}
