//! Prepares the query of a view for storage. The catalog stores it as text, and each use binds it again.
//!
//! The text must keep its meaning under another search path and after its tables gain columns. So the binder
//! records what each name resolves to, as edits of the text: relations get their schema, columns their table,
//! `*` and NATURAL their lists of columns. Positions count characters from 1; 0 is an unknown position.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use sqlparser::ast::{Ident, ObjectName, TableAlias, TableFactor};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::context::{BindContext, Binder};
use super::deparse::identifier;
use super::names::{Level, NamedColumn};
use super::position_of;
use super::same::same;
use super::tree::Expr;
use super::view_rename::{ColumnKey, ColumnUses};
use crate::catalog::desc::{CatalogSnapshot, Relation};
use crate::catalog::names;
use crate::catalog::temporary::TEMPORARY;
use crate::error::SqlError;
use crate::parse::lexer::char_position;
use crate::parse::{natural_joins, parse_query};
use crate::types::Oid;

/// The stored form of a view's query.
pub struct ViewText {
    /// The edited text.
    pub sql: String,
    /// The tables, views and sequences in its FROM clauses.
    pub reads: Vec<Oid>,
    /// The relations that it reads, the permanent tables, views and sequences that it names in literals, and
    /// the indexes of the primary keys whose presence in GROUP BY permits ungrouped columns.
    pub depends: Vec<Oid>,
    /// The table OID and attnum of each column that it names by position, as in `FROM t AS q (i, j)`.
    pub aliased_columns: BTreeSet<ColumnKey>,
    /// The columns that it references.
    pub used_columns: BTreeSet<ColumnKey>,
}

/// The name of a stored relation in FROM.
pub(super) struct Mention {
    pub(super) oid: Oid,
    pub(super) name: String,
    /// The positions of the name with its qualifiers.
    pub(super) span: Range<usize>,
    pub(super) has_alias: bool,
}

/// What the binder records while it binds the query of a new view.
#[derive(Default)]
pub(crate) struct ViewEdits {
    /// The new text by start and exclusive end. Equal positions mean an insertion.
    replacements: BTreeMap<(usize, usize), String>,
    /// The stored relations in FROM clauses.
    relations: BTreeSet<Oid>,
    /// The literals that name a relation, as in `nextval('s')`: its OID, the quoted literal and its position.
    regclass_literals: Vec<(Oid, String, usize)>,
    /// Each NATURAL JOIN, from that keyword to the end of its right operand, in the order of the text.
    natural_joins: Vec<Range<usize>>,
    /// See [`ViewText::aliased_columns`].
    pub(super) aliased_columns: BTreeSet<ColumnKey>,
    /// Each occurrence of a stored relation's name in FROM, for rewriting the text after a rename.
    pub(super) mentions: Vec<Mention>,
    /// The column references of the query.
    pub(super) uses: ColumnUses,
}

impl ViewEdits {
    pub(super) fn discard_replacements(&mut self) {
        self.replacements.clear();
    }

    /// Qualifies the literals that name a permanent relation, and returns those relations.
    pub(super) fn qualify_literals(
        &mut self,
        catalog: &CatalogSnapshot,
        text: &[char],
    ) -> Vec<Oid> {
        let mut named = Vec::new();
        for (oid, written, position) in std::mem::take(&mut self.regclass_literals) {
            if let Some(literal) = qualified_literal(catalog, oid) {
                named.push(oid);
                if let Some(end) = end_of_literal(text, &written, position) {
                    self.replace(position, end, literal);
                }
            }
        }
        named
    }

    /// Replaces the text from `start` to before `end`. The first edit of a place wins.
    pub(super) fn replace(&mut self, start: usize, end: usize, text: String) {
        self.replacements.entry((start, end)).or_insert(text);
    }

    /// Qualifies the name of a relation with its schema. A catalog table has no `oid` to depend on.
    pub(super) fn qualify_relation(
        &mut self,
        name: &ObjectName,
        schema: &str,
        oid: Option<Oid>,
        has_alias: bool,
    ) {
        self.relations.extend(oid);
        if let Some(table) = name.0.last().and_then(|part| part.as_ident()) {
            let text = format!("{}.{}", identifier(schema), identifier(&table.value));
            let span = names::position(name)..char_position(table.span.end);
            self.replace(span.start, span.end, text);
            let name = table.value.clone();
            self.mentions.extend(oid.map(|oid| Mention {
                oid,
                name,
                span,
                has_alias,
            }));
        }
    }

    /// Qualifies a column reference, unless its table is the only one in scope.
    pub(super) fn qualify_column(&mut self, name: &Ident, bound: &Expr, level: &Level<'_>) {
        if level.visible_tables().nth(1).is_some()
            && let Some(alias) = table_of(&name.value, bound, level)
        {
            let text = format!("{alias}.{}", identifier(&name.value));
            self.replace_name(name, text);
        }
    }

    /// Replaces an identifier.
    pub(super) fn replace_name(&mut self, name: &Ident, text: String) {
        self.replace(
            char_position(name.span.start),
            char_position(name.span.end),
            text,
        );
    }

    /// Replaces a wildcard by its columns. `star` spans the whole select item, or is the keyword of
    /// `TABLE t`.
    pub(super) fn expand_star(
        &mut self,
        star: &TokenWithSpan,
        columns: &[NamedColumn],
        level: &Level<'_>,
    ) {
        let Some(list) = column_list(columns, level) else {
            return;
        };
        let text = match star.token {
            Token::Mul => list,
            _ => format!("SELECT {list} FROM"),
        };
        self.replace(
            char_position(star.span.start),
            char_position(star.span.end),
            text,
        );
    }

    /// Turns the NATURAL JOIN with the right operand `right` into a join on `columns`.
    pub(super) fn expand_natural(&mut self, right: &TableFactor, columns: &[Ident]) {
        let inside = position_within(right);
        let innermost = self
            .natural_joins
            .iter()
            .rfind(|join| join.contains(&inside));
        let Some(Range { start, end }) = innermost.cloned() else {
            return;
        };
        let columns: Vec<String> = columns.iter().map(|c| identifier(&c.value)).collect();
        let condition = match columns.as_slice() {
            [] => " ON true".to_owned(),
            columns => format!(" USING ({})", columns.join(", ")),
        };
        self.replace(start, start + "natural".len(), String::new());
        self.replace(end, end, condition);
    }

    /// Remembers a literal that names a relation.
    pub(super) fn note_regclass(&mut self, relation: Oid, name: &str, position: usize) {
        self.regclass_literals
            .push((relation, literal_of(name), position));
    }

    /// Applies the edits from the back, so that the positions of the others stay valid.
    pub(super) fn apply(&self, mut text: Vec<char>) -> String {
        for (&(start, end), new) in self.replacements.iter().rev() {
            if start == 0 || end < start || end - 1 > text.len() {
                continue;
            }
            let before = start.checked_sub(2).and_then(|i| text.get(i));
            let leading = separator(before.copied(), new.chars().next());
            let trailing = separator(new.chars().next_back(), text.get(end - 1).copied());
            text.splice(
                start - 1..end - 1,
                leading.into_iter().chain(new.chars()).chain(trailing),
            );
        }
        text.into_iter().collect()
    }
}

impl Binder<'_> {
    /// In the query of a new view, records which columns of a table or join its alias renames.
    pub(super) fn note_alias(&mut self, alias: Option<&TableAlias>, columns: &[NamedColumn]) {
        if let (Some(edits), Some(alias)) = (&mut self.view_edits, alias) {
            let renamed = columns.iter().take(alias.columns.len());
            edits
                .aliased_columns
                .extend(renamed.filter_map(|column| column.origin));
        }
    }
}

/// A blank between two characters that would merge into one token, as after an edit of `SELECT*FROM"t"`.
fn separator(left: Option<char>, right: Option<char>) -> Option<char> {
    let is_in_name = |c: char| c.is_alphanumeric() || c == '_' || c == '"';
    (is_in_name(left?) && is_in_name(right?)).then_some(' ')
}

/// A select list of `columns`. `None` if it would be empty or ambiguous; the wildcard then stays.
fn column_list(columns: &[NamedColumn], level: &Level<'_>) -> Option<String> {
    let mut list = Vec::new();
    for NamedColumn { name, expr, .. } in columns {
        let reference = match table_of(name, expr, level) {
            Some(alias) => format!("{alias}.{}", identifier(name)),
            None if columns.iter().filter(|c| c.name == *name).count() > 1 => return None,
            None => identifier(name),
        };
        if list.contains(&reference) {
            return None;
        }
        list.push(reference);
    }
    (!list.is_empty()).then(|| list.join(", "))
}

/// The quoted alias under which `level` reaches the column `name` with the value `bound`. There is none for
/// the merged column of a FULL JOIN, or if an inner table has the same alias.
pub(super) fn table_of(name: &str, bound: &Expr, level: &Level<'_>) -> Option<String> {
    let is_it =
        |c: &NamedColumn| &*c.name == name && same(&c.expr, bound) && c.expr.ty() == bound.ty();
    let table = level
        .visible_tables()
        .find(|t| !t.alias.is_empty() && t.columns.iter().any(is_it))?;
    let alias = identifier(&table.alias);
    if level.resolves_to(None, table) {
        return Some(alias);
    }
    let schema = table.schema.as_deref()?;
    level
        .resolves_to(Some(schema), table)
        .then(|| format!("{}.{alias}", identifier(schema)))
}

/// A position within a FROM item that is outside the right operands of the item's own joins.
fn position_within(mut item: &TableFactor) -> usize {
    while let TableFactor::NestedJoin {
        table_with_joins, ..
    } = item
    {
        item = &table_with_joins.relation;
    }
    match item {
        TableFactor::Table { name, .. } | TableFactor::Function { name, .. } => {
            names::position(name)
        }
        TableFactor::Derived {
            alias: Some(alias), ..
        } => char_position(alias.name.span.start),
        TableFactor::TableFunction { expr, .. } => position_of(expr),
        _ => 0,
    }
}

fn literal_of(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// The schema-qualified name of a permanent table, view or sequence, as a literal.
fn qualified_literal(catalog: &CatalogSnapshot, oid: Oid) -> Option<String> {
    let relation = catalog.relation(oid)?;
    if matches!(relation, Relation::Index(..)) || relation.schema() == TEMPORARY {
        return None;
    }
    let schema = &catalog.schemas.get(&relation.schema())?.name;
    let name = format!("{}.{}", identifier(schema), identifier(relation.name()));
    Some(literal_of(&name))
}

/// The position after a literal, if it starts at `position`. For some literals, such as those in later rows
/// of VALUES, the binder has only the position of the enclosing construct.
fn end_of_literal(text: &[char], literal: &str, position: usize) -> Option<usize> {
    let literal: Vec<char> = literal.chars().collect();
    let rest = text
        .get(position.checked_sub(1)?..)?
        .strip_prefix(literal.as_slice())?;
    (rest.first() != Some(&'\'')).then_some(position + literal.len())
}

/// Fails if qualifying the operators of extensions has regrouped their operands.
fn check_same_meaning(
    cx: &BindContext<'_>,
    unqualified: &str,
    qualified: &str,
) -> Result<(), SqlError> {
    let tree = |sql| {
        let bound = Binder::new(cx)
            .without_policies()
            .query(&*parse_query(sql).ok()?)
            .ok()?;
        Some(crate::parse::depth::with_ample_stack(|| {
            format!("{:?}", bound.rel)
        }))
    };
    if tree(unqualified) == tree(qualified) {
        return Ok(());
    }
    Err(
        SqlError::unsupported("a view that relies on the precedence of an extension's operator")
            .with_hint("Put parentheses around the operation and around its operands."),
    )
}

/// Binds the query of a view, and returns the edits with the binder that has made them.
pub(super) fn edited<'a>(
    cx: &BindContext<'a>,
    sql: &str,
) -> Result<(Box<ViewEdits>, Binder<'a>), SqlError> {
    let query = parse_query(sql)?;
    let mut binder = Binder::new(cx).without_policies();
    binder.view_edits = Some(Box::new(ViewEdits {
        natural_joins: natural_joins(sql)?,
        ..ViewEdits::default()
    }));
    binder.query(&query)?;
    Ok((binder.view_edits.take().unwrap_or_default(), binder))
}

/// Validates the query of a view and returns its stored form.
pub fn view_text(cx: &BindContext<'_>, sql: &str) -> Result<ViewText, SqlError> {
    let (mut edits, binder) = edited(cx, sql)?;
    let chars: Vec<char> = sql.chars().collect();
    let mut depends = &edits.relations | &binder.grouped_primary_keys;
    depends.extend(edits.qualify_literals(cx.catalog, &chars));
    let unqualified = edits.apply(chars.clone());
    let changes_precedence = edits.qualify_members(sql, &binder.member_uses.borrow())?;
    let sql = edits.apply(chars);
    if changes_precedence {
        check_same_meaning(cx, &unqualified, &sql)?;
    }
    Ok(ViewText {
        sql,
        reads: edits.relations.into_iter().collect(),
        depends: depends.into_iter().collect(),
        used_columns: edits.uses.used(),
        aliased_columns: edits.aliased_columns,
    })
}
