//! Tracks the columns that a view's query uses, and rewrites its stored text after the relations or columns
//! that it names get new names.
//!
//! The text is bound with the catalog before the change, and each name is replaced by the one after it. The
//! new text must then resolve each reference to the same column as the old one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use sqlparser::ast::{Expr as Ast, Ident};

use super::context::{BindContext, Binder};
use super::deparse::identifier;
use super::names::NamedColumn;
use super::position_of;
use super::tree::{ColId, Expr};
use super::view_text::{ViewEdits, edited};
use crate::catalog::desc::{CatalogSnapshot, Relation};
use crate::catalog::names::always_quoted;
use crate::error::SqlError;
use crate::parse::lexer::char_position;
use crate::parse::list_items;
use crate::types::Oid;

/// A column of a table or view: its relation and attnum.
pub type ColumnKey = (Oid, i16);

/// The column references of a query.
#[derive(Default)]
pub(super) struct ColumnUses {
    /// The columns of the relations in FROM.
    sources: BTreeMap<ColId, ColumnKey>,
    /// Each reference in binding order, with its identifier if it has one.
    references: Vec<(ColId, Option<Ident>)>,
    /// The select items without an alias, with their derived names.
    unnamed_items: Vec<(Ast, String)>,
}

impl ColumnUses {
    /// The columns of relations that the query uses. A whole-row reference, as in `SELECT t FROM t`, adds none.
    pub(super) fn used(&self) -> BTreeSet<ColumnKey> {
        let sources = self
            .references
            .iter()
            .filter_map(|(id, _)| self.sources.get(id));
        sources.copied().collect()
    }

    fn resolves_to_same_columns(&self, other: &Self) -> bool {
        let ids = |uses: &Self| Vec::from_iter(uses.references.iter().map(|(id, _)| *id));
        self.sources == other.sources && ids(self) == ids(other)
    }
}

impl Binder<'_> {
    fn column_uses(&mut self) -> Option<&mut ColumnUses> {
        self.view_edits.as_mut().map(|edits| &mut edits.uses)
    }

    /// In the query of a new view, records the columns of a table or view in FROM.
    pub(super) fn note_sources(&mut self, columns: &[NamedColumn]) {
        let Some(uses) = self.column_uses() else {
            return;
        };
        for column in columns {
            if let (Expr::Column(id, _), Some(key)) = (&column.expr, column.origin) {
                uses.sources.insert(*id, key);
            }
        }
    }

    /// In the query of a new view, records a reference to a column.
    pub(super) fn note_reference(&mut self, bound: &Expr, name: Option<&Ident>) {
        if let (Some(uses), Expr::Column(id, _)) = (self.column_uses(), bound) {
            uses.references.push((*id, name.cloned()));
        }
    }

    /// In the query of a new view, records a select item whose name is derived from its expression.
    pub(super) fn note_unnamed_item(&mut self, item: &Ast, name: &str) {
        if let Some(uses) = self.column_uses() {
            uses.unnamed_items.push((item.clone(), name.to_owned()));
        }
    }
}

impl ViewEdits {
    /// Gives the columns their names in `after`. The select items keep their names.
    fn rename_columns(&mut self, sql: &str, after: &CatalogSnapshot) -> Result<(), SqlError> {
        let name_of = |id: &ColId| {
            let key = self
                .uses
                .sources
                .get(id)
                .filter(|key| !self.aliased_columns.contains(key))?;
            let columns = &after.tables.get(&key.0)?.columns;
            columns
                .iter()
                .find(|column| column.attnum == key.1)
                .map(|column| &column.name)
        };
        let named = self
            .uses
            .references
            .iter()
            .filter_map(|(id, old)| Some((old.clone()?, name_of(id)?)));
        let renamed = Vec::from_iter(named.filter(|(old, new)| old.value != **new));
        for (old, new) in &renamed {
            self.replace_name(old, identifier(new));
        }
        let (items, unnamed) = (
            list_items(sql)?,
            std::mem::take(&mut self.uses.unnamed_items),
        );
        for (item, name) in unnamed
            .iter()
            .filter(|(_, name)| renamed.iter().any(|(old, _)| old.value == *name))
        {
            let is_it = |parsed: &Ast| parsed == item && position_of(parsed) == position_of(item);
            if let Some((_, span)) = items.iter().find(|(parsed, _)| is_it(parsed))
                && renamed
                    .iter()
                    .any(|(old, _)| span.contains(&char_position(old.span.start)))
            {
                self.replace(span.end, span.end, format!(" AS {}", identifier(name)));
            }
        }
        Ok(())
    }

    /// Gives the relations without an alias their names in `after` where they qualify a column.
    fn rename_qualifiers(&mut self, text: &[char], after: &CatalogSnapshot) {
        let mut edits = Vec::new();
        for mention in self.mentions.iter().filter(|mention| !mention.has_alias) {
            let Some(table) = after
                .tables
                .get(&mention.oid)
                .filter(|table| table.name != mention.name)
            else {
                continue;
            };
            let is_own = |id| {
                self.uses
                    .sources
                    .get(id)
                    .is_some_and(|key| key.0 == table.oid)
            };
            let own = self.uses.references.iter().filter(|(id, _)| is_own(id));
            let columns =
                own.filter_map(|(_, name)| Some(char_position(name.as_ref()?.span.start)));
            let qualifiers = columns.filter_map(|at| qualifier_before(text, at, &mention.name));
            edits.extend(qualifiers.map(|span| (span, identifier(&table.name))));
        }
        for (span, name) in edits {
            self.replace(span.start, span.end, name);
        }
    }

    /// Gives the relations their names in `after`. With `old_name_as_alias`, the old name of a relation becomes its
    /// alias.
    fn rename_relations(&mut self, after: &CatalogSnapshot, old_name_as_alias: bool) {
        for mention in std::mem::take(&mut self.mentions) {
            let Some(table) = after.relation(mention.oid) else {
                continue;
            };
            let schema = match &table {
                Relation::Table(t)
                | Relation::View(t)
                | Relation::Composite(t)
                | Relation::Index(t, _) => &t.schema_name,
                Relation::Sequence(sequence) => &sequence.schema_name,
            };
            let mut text = format!("{}.{}", identifier(schema), identifier(table.name()));
            if old_name_as_alias && !mention.has_alias && table.name() != mention.name {
                text = format!("{text} {}", identifier(&mention.name));
            }
            self.replace(mention.span.start, mention.span.end, text);
        }
    }
}

/// The positions of the qualifier `table` before the column name at `column`, if it is written there.
fn qualifier_before(text: &[char], column: usize, table: &str) -> Option<Range<usize>> {
    let before = String::from_iter(text.get(..column.checked_sub(1)?)?);
    let before = before.trim_end().strip_suffix('.')?.trim_end();
    let forms = [always_quoted(table), identifier(table)];
    let written = forms.iter().find(|form| {
        let start = before.len().saturating_sub(form.len());
        before
            .get(start..)
            .is_some_and(|end| end.eq_ignore_ascii_case(form))
    })?;
    let end = before.chars().count() + 1;
    Some(end - written.chars().count()..end)
}

/// The stored query `sql` for the catalog of `after`; `None` if edits cannot preserve its meaning. With
/// `may_add_aliases`, a relation may keep its old name as an alias.
pub fn renamed_view_text(
    (before, after): (&BindContext<'_>, &BindContext<'_>),
    sql: &str,
    may_add_aliases: bool,
) -> Result<Option<String>, SqlError> {
    let defaults = [before, after].map(|cx| cx.eval.with_default_styles());
    let [before, after] =
        &[(before, &defaults[0]), (after, &defaults[1])].map(|(cx, eval)| BindContext {
            eval: eval.as_deref().unwrap_or(cx.eval),
            ..*cx
        });
    // A view of an earlier release may still have wildcards and unqualified names.
    let sql = super::view_text(before, sql)?.sql;
    let chars: Vec<char> = sql.chars().collect();
    for old_name_as_alias in [false].into_iter().chain(may_add_aliases.then_some(true)) {
        let (mut edits, _) = edited(before, &sql)?;
        edits.discard_replacements();
        edits.rename_columns(&sql, after.catalog)?;
        if !old_name_as_alias {
            edits.rename_qualifiers(&chars, after.catalog);
        }
        edits.rename_relations(after.catalog, old_name_as_alias);
        edits.qualify_literals(after.catalog, &chars);
        let renamed = edits.apply(chars.clone());
        if edited(after, &renamed)
            .is_ok_and(|(now, _)| now.uses.resolves_to_same_columns(&edits.uses))
        {
            return Ok(Some(renamed));
        }
    }
    Ok(None)
}
