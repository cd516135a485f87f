//! Prints a stored query with the names that its relations, columns and attributes have now.
//!
//! Aliases keep the text unambiguous, as in PostgreSQL: a name that an enclosing query uses gets a number, a
//! column of USING keeps its name in a column list, and so does the output of a select item. The printed text
//! is bound again, and must resolve each reference as the stored one does.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use pontoon_base::error::SqlError;
use pontoon_catalog::stored_sql::column_reference::ColumnKey;
use pontoon_catalog::stored_sql::defined_names::StoredQuery;
use pontoon_catalog::types::function::functions_in;
use pontoon_parse::lexer::{Lexed, char_position, lex};
use pontoon_parse::list_items;
use sqlparser::ast::{Expr as Ast, Ident};
use sqlparser::tokenizer::Token;

use super::deparse::identifier;
use super::name_uses::{FromItem, ItemKind, NameUses, span_of};
use super::view_text::{TextEdits, stored_uses};
use crate::context::BindContext;
use crate::position_of;

/// Bytes of a name before the number that makes it unique.
const STEM_BYTES_MAX: usize = 58;

/// The names that the printed references have. Each choice fits more queries than the one before.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Naming {
    Current,
    /// Those of the definition, by aliases.
    Aliases,
    /// Those of the definition, by subqueries that also hide later columns.
    Subqueries,
}

/// A current column of an item of FROM.
struct PrintedColumn {
    /// Its name in the stored text; `None` if it was added later.
    written: Option<String>,
    /// Its name without a column list.
    own: String,
    printed: String,
}

struct PrintedItem {
    name: String,
    columns: Vec<PrintedColumn>,
}

struct NamePrinter<'a> {
    cx: &'a BindContext<'a>,
    query: StoredQuery<'a>,
    tokens: &'a [Lexed],
    uses: &'a NameUses,
    naming: Naming,
    /// The table of a policy, which can have no alias.
    subject: Option<usize>,
}

/// `name`, or with the lowest number appended with which it is not taken.
fn unique(name: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let stem = name.get(..name.floor_char_boundary(STEM_BYTES_MAX));
    let numbered = (1..u32::MAX).map(|number| format!("{}_{number}", stem.unwrap_or(name)));
    let mut all = std::iter::once(name.to_owned()).chain(numbered);
    all.find(|name| !is_taken(name)).unwrap_or_default()
}

fn name_list<'n>(names: impl Iterator<Item = &'n String>) -> String {
    Vec::from_iter(names.map(|name| identifier(name))).join(", ")
}

fn is_word(lexed: &Lexed, word: &str) -> bool {
    matches!(&lexed.token.token, Token::Word(own) if own.value == word)
}

impl NamePrinter<'_> {
    fn naming_of(&self, position: usize) -> Naming {
        match self.subject == Some(position) {
            true => Naming::Current,
            false => self.naming,
        }
    }

    /// The schema and name that the relation at a position has now.
    fn relation_at(&self, position: usize) -> Option<(&str, &str)> {
        let now = (self.uses.relations).get(self.uses.relation_names.get(&position)?)?;
        Some((&now.schema_name, &now.name))
    }

    /// Chooses the names of all items, outer queries first.
    fn items(&self) -> BTreeMap<usize, PrintedItem> {
        let is_function = |item: &FromItem| matches!(item.kind, ItemKind::Function);
        let mut order = Vec::from_iter(&self.uses.items);
        order.sort_by_key(|(_, item)| (!is_function(item), item.selects.len()));
        let mut chosen: Vec<(usize, &FromItem, String)> = Vec::new();
        for (&position, item) in order {
            let is_current = self.naming_of(position) == Naming::Current;
            let wanted = match self.relation_at(position) {
                Some((_, now)) if is_current && item.alias.is_none() => now,
                _ => &item.name,
            };
            let is_fixed = is_function(item) || self.subject == Some(position);
            let is_taken = |name: &str| {
                let mut equal = chosen.iter().filter(|(.., own)| own == name);
                !is_fixed && equal.any(|(_, other, _)| item.selects.starts_with(&other.selects))
            };
            let name = unique(wanted, is_taken);
            chosen.push((position, item, name));
        }
        let printed = chosen.into_iter().map(|(position, item, name)| {
            let columns = self.columns(item, self.naming_of(position));
            (position, PrintedItem { name, columns })
        });
        printed.collect()
    }

    /// The columns that follow `key` in its relation, if the query knows none of them.
    fn added_after(&self, (oid, attnum): ColumnKey) -> Vec<String> {
        let defined = self.query.names.and_then(|names| names.relation(oid));
        let now = self.uses.relations.get(&oid).into_iter();
        let later = now
            .flat_map(|now| &now.columns)
            .skip_while(|(own, _)| *own <= attnum);
        let added =
            later.take_while(|(own, _)| defined.is_some_and(|all| all.column(*own).is_none()));
        added.map(|(_, name)| name.to_string()).collect()
    }

    fn columns(&self, item: &FromItem, naming: Naming) -> Vec<PrintedColumn> {
        if matches!(item.kind, ItemKind::Nested) {
            return Vec::new();
        }
        let mut listed = item.alias.iter().flat_map(|alias| &alias.columns);
        let (mut columns, mut taken) = (Vec::new(), item.join_names.clone());
        for (written, source) in &item.columns {
            let own = source.and_then(|key| self.cx.catalog.column_name(key));
            let is_kept = listed.any(|column| column.name.value == **written)
                || item.join_names.contains(&**written)
                || own.is_none()
                || matches!(item.kind, ItemKind::Function)
                || naming != Naming::Current;
            taken.extend(is_kept.then(|| written.to_string()));
            let own = own.unwrap_or(written).to_owned();
            columns.push((Some(written.to_string()), own, is_kept));
            let added = source.iter().flat_map(|key| self.added_after(*key));
            columns.extend(added.map(|own| (None, own, false)));
        }
        let is_in_text = |name: &str| self.tokens.iter().any(|lexed| is_word(lexed, name));
        let print = |(written, own, is_kept): (Option<String>, String, bool)| {
            let is_taken =
                |name: &str| taken.contains(name) || naming != Naming::Current && is_in_text(name);
            let kept = written.clone().filter(|_| is_kept);
            let printed = kept.unwrap_or_else(|| unique(&own, is_taken));
            taken.insert(printed.clone());
            PrintedColumn {
                written,
                own,
                printed,
            }
        };
        columns.into_iter().map(print).collect()
    }

    /// The tokens before a position, and the others.
    fn split_at(&self, position: usize) -> (&[Lexed], &[Lexed]) {
        let is_before = |lexed: &Lexed| char_position(lexed.token.span.start) < position;
        self.tokens.split_at(self.tokens.partition_point(is_before))
    }

    /// The end of the first parentheses after a position, and of a WITH ORDINALITY that follows.
    fn end_of_list(&self, position: usize) -> Option<usize> {
        let (mut tokens, mut depth) = (self.split_at(position).1.iter(), 0);
        let close = tokens.find(|lexed| {
            let token = &lexed.token.token;
            depth += i32::from(*token == Token::LParen) - i32::from(*token == Token::RParen);
            *token == Token::RParen && depth == 0
        })?;
        let last = match tokens.as_slice() {
            [with, last, ..] if is_word(with, "with") && is_word(last, "ordinality") => last,
            _ => close,
        };
        Some(char_position(last.token.span.end))
    }

    /// The positions of the alias of an item, `with_list` also of its columns; or the place for one.
    fn alias_span(
        &self,
        position: usize,
        item: &FromItem,
        with_list: bool,
    ) -> Option<Range<usize>> {
        let end = match (&item.alias, &item.kind) {
            (Some(alias), _) if with_list && !alias.columns.is_empty() => {
                let name = span_of([&alias.name])?;
                return Some(name.start..self.end_of_list(name.end)?);
            }
            (Some(alias), _) => return span_of([&alias.name]),
            (None, ItemKind::Named(name)) => match self.split_at(name.end).1.first() {
                Some(star) if star.token.token == Token::Mul => char_position(star.token.span.end),
                _ => name.end,
            },
            (None, _) => self.end_of_list(position)?,
        };
        Some(end..end)
    }

    fn print_item(
        &self,
        position: usize,
        printed: &PrintedItem,
        edits: &mut TextEdits,
    ) -> Option<()> {
        let (item, columns) = (self.uses.items.get(&position)?, &printed.columns);
        let has_list = item.alias.iter().any(|alias| !alias.columns.is_empty());
        let is_of_relation = !columns.is_empty() && item.columns.iter().any(|own| own.1.is_some());
        let mut list = (has_list && is_of_relation || columns.iter().any(|c| c.own != c.printed))
            .then(|| name_list(columns.iter().map(|c| &c.printed)));
        // A function may have another name by now.
        let mut implied_name = match item.kind {
            ItemKind::Function => "",
            _ => &*item.name,
        };
        if let (Some((schema, name)), ItemKind::Named(span)) =
            (self.relation_at(position), &item.kind)
        {
            let (mut start, mut text) = (
                span.start,
                format!("{}.{}", identifier(schema), identifier(name)),
            );
            implied_name = name;
            let has_added = columns.last().is_none_or(|c| c.written.is_none());
            if self.naming_of(position) == Naming::Subqueries && has_added {
                if let Some(only) = self
                    .split_at(start)
                    .0
                    .last()
                    .filter(|own| is_word(own, "only"))
                {
                    (start, text) = (char_position(only.token.span.start), format!("ONLY {text}"));
                }
                let known = || columns.iter().filter(|c| c.written.is_some());
                text = format!(
                    "(SELECT {} FROM {text})",
                    name_list(known().map(|c| &c.own))
                );
                list = Some(name_list(known().map(|c| &c.printed))).filter(|list| !list.is_empty());
                implied_name = "";
            }
            edits.replace(start, span.end, text);
        }
        if item.alias.is_some() || list.is_some() || printed.name != implied_name {
            let span = self.alias_span(position, item, list.is_some())?;
            let blank = if span.is_empty() { " " } else { "" };
            let list = list.map(|list| format!("({list})")).unwrap_or_default();
            edits.replace(
                span.start,
                span.end,
                format!("{blank}{}{list}", identifier(&printed.name)),
            );
        }
        Some(())
    }

    /// Prints the references. Returns the positions of those that would give a select item another name.
    fn print_references(
        &self,
        items: &BTreeMap<usize, PrintedItem>,
        edits: &mut TextEdits,
    ) -> BTreeSet<usize> {
        let mut renamed = BTreeSet::new();
        let mut rename = |edits: &mut TextEdits, old: &Ident, prefix: &str, new: &str| {
            renamed.extend((old.value != new).then(|| char_position(old.span.start)));
            edits.replace_name(old, format!("{prefix}{}", identifier(new)));
        };
        for (key, old) in &self.uses.fields {
            if let Some(new) = self.cx.catalog.column_name(*key) {
                rename(edits, old, "", new);
            }
        }
        let mut rows = Vec::new();
        for reference in &self.uses.references {
            let column = (reference.column).filter(|id| self.uses.written_columns.contains(id));
            if let Some((key, old)) = self.uses.source_of(column).zip(reference.name.as_ref())
                && let Some(new) = self.cx.catalog.column_name(key)
            {
                rename(edits, old, "", new);
            }
            let Some(item) = items.get(&reference.item) else {
                continue;
            };
            let alias = identifier(&item.name);
            if let Some(old) = &reference.name {
                let column = (item.columns.iter()).find(|c| c.written.as_ref() == Some(&old.value));
                let prefix = match reference.qualifier {
                    Some(_) => String::new(),
                    None => format!("{alias}."),
                };
                rename(
                    edits,
                    old,
                    &prefix,
                    column.map_or(&old.value, |c| &c.printed),
                );
            }
            if let Some(Range { start, end }) = reference.qualifier {
                let is_argument = self.uses.arguments.contains(&start);
                rows.extend((reference.name.is_none() && !is_argument).then_some(start));
                edits.replace(start, end, alias + if is_argument { ".*" } else { "" });
            }
        }
        renamed.extend(rows);
        renamed
    }

    /// The positions of the names of user-defined functions that have been renamed.
    fn renamed_functions(&self) -> impl Iterator<Item = usize> {
        functions_in(self.query.sql)
            .into_iter()
            .filter_map(|(oid, bytes)| {
                let name = self.tokens.iter().find(|lexed| lexed.end == bytes.end)?;
                let now = &self
                    .cx
                    .catalog
                    .functions
                    .get(&oid)
                    .filter(|own| own.is_routine())?
                    .name;
                (!is_word(name, now)).then(|| char_position(name.token.span.start))
            })
    }

    /// Gives an alias to each select item that has one of the `renamed` references.
    fn keep_output_names(
        &self,
        renamed: &BTreeSet<usize>,
        edits: &mut TextEdits,
    ) -> Result<(), SqlError> {
        if renamed.is_empty() {
            return Ok(());
        }
        for (parsed, span) in list_items(self.query.sql)? {
            let is_it = |item: &Ast| position_of(item) == position_of(&parsed) && *item == parsed;
            let is_written = |name: &str| {
                let mut tokens = renamed
                    .range(span.clone())
                    .filter_map(|at| self.split_at(*at).1.first());
                tokens.any(|lexed| is_word(lexed, name))
            };
            let mut unnamed = self.uses.unnamed_items.iter();
            if let Some((_, name)) = unnamed.find(|(item, name)| is_written(name) && is_it(item)) {
                edits.replace(span.end, span.end, format!(" AS {}", identifier(name)));
            }
        }
        Ok(())
    }

    /// Prints the relations that a rule writes. One that is renamed keeps its earlier name as an alias.
    fn print_written_relations(&self, edits: &mut TextEdits) {
        for (span, is_named) in &self.uses.written_relations {
            let Some((schema, name)) = self.relation_at(span.start) else {
                continue;
            };
            let mut text = format!("{}.{}", identifier(schema), identifier(name));
            if let Some(Token::Word(old)) =
                self.split_at(span.end).0.last().map(|own| &own.token.token)
                && !is_named
                && old.value != name
            {
                text += &format!(" AS {}", identifier(&old.value));
            }
            edits.replace(span.start, span.end, text);
        }
    }

    fn print(&self) -> Result<String, SqlError> {
        let (items, mut edits) = (self.items(), TextEdits::of(self.query.sql));
        self.print_written_relations(&mut edits);
        for (position, item) in &items {
            self.print_item(*position, item, &mut edits);
        }
        let mut renamed = self.print_references(&items, &mut edits);
        renamed.extend(self.renamed_functions());
        self.keep_output_names(&renamed, &mut edits)?;
        Ok(edits.apply())
    }
}

/// The text of a stored query that needs no [`DefinedNames`](pontoon_catalog::stored_sql::defined_names::DefinedNames). In
/// the query of a policy, the first table gets no alias.
///
/// # Errors
/// `0A000` if no aliases preserve its meaning.
pub fn current_text(
    cx: &BindContext<'_>,
    query: StoredQuery<'_>,
    is_policy: bool,
) -> Result<String, SqlError> {
    let (uses, tokens) = (&stored_uses(cx, query)?, &lex(query.sql)?);
    let subject = uses.items.keys().next().copied().filter(|_| is_policy);
    for naming in [Naming::Current, Naming::Aliases, Naming::Subqueries] {
        let sql = NamePrinter {
            cx,
            query,
            tokens,
            uses,
            naming,
            subject,
        }
        .print()?;
        let printed = stored_uses(
            cx,
            StoredQuery {
                sql: &sql,
                names: None,
            },
        );
        // A subquery has the defined columns and no others, so no name can resolve differently.
        if printed.is_ok_and(|own| naming == Naming::Subqueries || own.resolves_like(uses)) {
            return Ok(sql);
        }
        if query
            .names
            .is_none_or(|names| names.are_current(cx.catalog))
        {
            return Ok(query.sql.to_owned());
        }
    }
    Err(SqlError::unsupported(
        "the text of this query under the current names",
    ))
}
