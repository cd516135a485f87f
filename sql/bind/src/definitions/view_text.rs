//! Prepares the query of a view for storage. The catalog stores it as text, and each use binds it again.
//!
//! The binder records what each name resolves to: relations, columns and attributes as [`DefinedNames`], the rest as
//! edits of the text. Relations get their schema, columns their table, `*` and NATURAL their lists of columns, and
//! literals their values. Positions count characters from 1; 0 is an unknown position.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::Relation;
use pontoon_catalog::names;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::stored_sql::column_reference::ColumnKey;
use pontoon_catalog::stored_sql::defined_names::{DefinedNames, StoredQuery};
use pontoon_parse::ddl::rule::is_rule;
use pontoon_parse::lexer::char_position;
use pontoon_parse::{natural_joins, parse_query, stored_rule};
use pontoon_types::Oid;
use sqlparser::ast::{Ident, ObjectName, TableFactor};
use sqlparser::tokenizer::Span;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::deparse::identifier;
use super::name_uses::NameUses;
use crate::analysis::same::same;
use crate::context::{BindContext, Binder};
use crate::position_of;
use crate::scope::names::{Level, NamedColumn, NamedTable};
use crate::state::columns::RecordFields;
use crate::state::recording::Recording;
use crate::tree::{BoundStatement, Expr};

/// The stored form of a view's query.
pub struct ViewText {
    /// The edited text.
    pub sql: String,
    /// What the names in it stand for.
    pub names: DefinedNames,
    /// The tables, views and sequences in its FROM clauses.
    pub reads: Vec<Oid>,
    /// The relations that it reads, the permanent tables, views and sequences that it names in literals, and
    /// the indexes of the primary keys whose presence in GROUP BY permits ungrouped columns.
    pub depends: Vec<Oid>,
    /// The columns that the alias of a join or a function names by position, as in `FROM f() AS q (i, j)`.
    pub aliased_columns: BTreeSet<ColumnKey>,
    /// The columns that it references.
    pub used_columns: BTreeSet<ColumnKey>,
}

/// A text with pending replacements.
pub(crate) struct TextEdits {
    source: Vec<char>,
    /// The new text by start and exclusive end. Equal positions mean an insertion.
    replacements: BTreeMap<(usize, usize), String>,
}

/// What the binder records while it binds a definition that is being stored, analyzed or printed.
pub(crate) struct ViewEdits {
    pub(crate) text: TextEdits,
    /// The relations in literals, as in `nextval('s')`.
    pub(crate) named_relations: BTreeSet<Oid>,
    /// Each NATURAL JOIN, from that keyword to the end of its right operand, in the order of the text.
    pub(super) natural_joins: Vec<Range<usize>>,
    /// Each `(row).*` that contains no other, with its fields.
    row_stars: Vec<(Range<usize>, RecordFields)>,
    pub(crate) uses: NameUses,
    /// The string literals, with their positions.
    pub(crate) strings: Vec<(Arc<str>, Span)>,
}

impl ViewEdits {
    pub(crate) fn of(sql: &str) -> Box<Self> {
        Box::new(Self {
            text: TextEdits::of(sql),
            named_relations: BTreeSet::new(),
            natural_joins: Vec::new(),
            row_stars: Vec::new(),
            strings: Vec::new(),
            uses: NameUses::default(),
        })
    }

    /// Qualifies the name of a relation with its schema. A catalog table has no `oid` to depend on.
    pub(crate) fn qualify_relation(&mut self, name: &ObjectName, schema: &str, oid: Option<Oid>) {
        let start = names::position(name);
        self.uses.relation_names.extend(oid.map(|oid| (start, oid)));
        if let Some(table) = name.0.last().and_then(|part| part.as_ident()) {
            let text = format!("{}.{}", identifier(schema), identifier(&table.value));
            self.text
                .replace(start, char_position(table.span.end), text);
        }
    }

    /// Qualifies a column reference, unless its table is the only one in scope.
    pub(crate) fn qualify_column(&mut self, name: &Ident, bound: &Expr, level: &Level<'_>) {
        if level.visible_tables().nth(1).is_some()
            && let Some(alias) = table_of(&name.value, bound, level)
        {
            let text = format!("{alias}.{}", identifier(&name.value));
            self.text.replace_name(name, text);
        }
    }

    /// Replaces a wildcard by its columns. `star` spans the whole select item, or is the keyword of
    /// `TABLE t`.
    pub(crate) fn expand_star(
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
        self.text.replace(
            char_position(star.span.start),
            char_position(star.span.end),
            text,
        );
    }

    /// Turns the NATURAL JOIN with the right operand `right` into a join on `columns`.
    pub(crate) fn expand_natural(&mut self, right: &TableFactor, columns: &[Ident]) {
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
        self.text
            .replace(start, start + "natural".len(), String::new());
        self.text.replace(end, end, condition);
    }

    /// Records a `(row).*` whose fields have distinct names. `star` spans the whole select item.
    pub(crate) fn note_row_star(&mut self, star: &TokenWithSpan, fields: &RecordFields) {
        let span = char_position(star.span.start)..char_position(star.span.end);
        let names = BTreeSet::from_iter(fields.iter().map(|(name, _)| name));
        let is_innermost = self
            .row_stars
            .iter()
            .all(|(other, _)| !span.contains(&other.start));
        if is_innermost && !names.is_empty() && names.len() == fields.len() {
            self.row_stars.push((span, RecordFields::clone(fields)));
        }
    }

    /// The text with only one kind of edit: the fields in place of each recorded `(row).*`.
    fn with_row_fields(mut self) -> String {
        self.text.replacements.clear();
        for (Range { start, end }, fields) in self.row_stars {
            let before_star = self.text.source.iter().take(end.saturating_sub(2));
            let row = String::from_iter(before_star.skip(start.saturating_sub(1)));
            let fields = fields
                .iter()
                .map(|(name, _)| format!("{row}{}", identifier(name)));
            self.text
                .replace(start, end, Vec::from_iter(fields).join(", "));
        }
        self.text.apply()
    }
}

impl TextEdits {
    pub(crate) fn of(sql: &str) -> Self {
        Self {
            source: sql.chars().collect(),
            replacements: BTreeMap::new(),
        }
    }

    /// Replaces the text from `start` to before `end`. The first edit of a place wins.
    pub(crate) fn replace(&mut self, start: usize, end: usize, text: String) {
        self.replacements.entry((start, end)).or_insert(text);
    }

    /// Replaces an identifier.
    pub(crate) fn replace_name(&mut self, name: &Ident, text: String) {
        self.replace(
            char_position(name.span.start),
            char_position(name.span.end),
            text,
        );
    }

    /// Replaces a literal. BETWEEN may read one as a date and as a timestamp; the longer text has both values.
    pub(crate) fn replace_literal(&mut self, start: usize, end: usize, text: String) {
        let known = self.replacements.entry((start, end)).or_default();
        if known.len() < text.len() {
            *known = text;
        }
    }

    /// Whether the unedited text has `expected` at a position.
    pub(crate) fn has_at(&self, position: usize, expected: &str) -> bool {
        let rest = self.source.iter().skip(position.saturating_sub(1));
        rest.copied()
            .take(expected.chars().count())
            .eq(expected.chars())
    }

    /// Applies the edits from the back, so that the positions of the others stay valid.
    pub(crate) fn apply(&self) -> String {
        let mut text = self.source.clone();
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

/// The innermost table that has the column `name` with the value `bound`.
pub(crate) fn table_with<'l>(
    name: &str,
    bound: &Expr,
    level: &'l Level<'_>,
) -> Option<&'l NamedTable> {
    let is_it =
        |c: &NamedColumn| &*c.name == name && same(&c.expr, bound) && c.expr.ty() == bound.ty();
    level
        .visible_tables()
        .find(|t| !t.alias.is_empty() && t.columns.iter().any(is_it))
}

/// The quoted alias under which `level` reaches the column `name` with the value `bound`. There is none for
/// the merged column of a FULL JOIN, or if an inner table has the same alias.
pub(crate) fn table_of(name: &str, bound: &Expr, level: &Level<'_>) -> Option<String> {
    let table = table_with(name, bound, level)?;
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

impl Binder<'_> {
    /// Binds a query, or the body of a rule, as its author has written it.
    fn written_definition(&mut self, sql: &str) -> Result<Vec<BoundStatement>, SqlError> {
        Ok(match is_rule(sql) {
            true => self.rule_definition(&stored_rule(sql)?)?.1,
            false => vec![BoundStatement::Query(self.query(&parse_query(sql)?)?)],
        })
    }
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
            .written_definition(sql)
            .ok()?;
        Some(pontoon_base::stack::with_ample_stack(|| {
            format!(
                "{:?}",
                Vec::from_iter(bound.iter().map(BoundStatement::source))
            )
        }))
    };
    if tree(unqualified) == tree(qualified) {
        return Ok(());
    }
    Err(SqlError::unsupported(
        "a view that relies on the precedence of an operator outside pg_catalog",
    )
    .with_hint("Put parentheses around the operation and around its operands."))
}

/// Binds a query, and returns the edits with the binder that has made them.
fn edited<'a>(
    cx: &BindContext<'a>,
    query: StoredQuery<'_>,
    is_stored: bool,
) -> Result<(Box<ViewEdits>, Binder<'a>), SqlError> {
    let mut binder = Binder::new(cx).without_policies();
    let mut edits = ViewEdits::of(query.sql);
    edits.natural_joins = natural_joins(query.sql)?;
    binder.recording = Recording::Edits(edits);
    match is_stored {
        true => binder.stored_statements(query)?,
        false => binder.written_definition(query.sql)?,
    };
    let edits = binder.recording.take_edits();
    Ok((
        edits.ok_or_else(|| SqlError::internal("the edits of a view are lost"))?,
        binder,
    ))
}

/// Where a stored query has names.
pub(crate) fn stored_uses(
    cx: &BindContext<'_>,
    query: StoredQuery<'_>,
) -> Result<NameUses, SqlError> {
    Ok(edited(cx, query, true)?.0.uses)
}

/// Validates the query of a view and returns its stored form.
pub fn view_text(cx: &BindContext<'_>, sql: &str) -> Result<ViewText, SqlError> {
    let text = analyzed(cx, StoredQuery { sql, names: None }, false)?;
    let rights = cx.catalog.rights(cx.eval.current_role());
    rights.check_types_in(&text.sql).map(|()| text)
}

/// [`view_text`] of a stored query. One that has its names keeps them and its text.
pub fn stored_view_text(
    cx: &BindContext<'_>,
    query: StoredQuery<'_>,
) -> Result<ViewText, SqlError> {
    analyzed(cx, query, true)
}

fn analyzed(
    cx: &BindContext<'_>,
    query: StoredQuery<'_>,
    is_stored: bool,
) -> Result<ViewText, SqlError> {
    let (mut edits, binder) = edited(cx, query, is_stored)?;
    let (sql, names) = match query.names {
        Some(names) => (query.sql.to_owned(), names.clone()),
        None => {
            let unqualified = edits.text.apply();
            let changes_precedence = edits
                .text
                .qualify_members(query.sql, &binder.uses.members())?;
            let mut sql = edits.text.apply();
            if changes_precedence {
                check_same_meaning(cx, &unqualified, &sql)?;
            }
            // A row is repeated for each of its fields, so its own text must be final.
            let bind =
                |sql: &str| edited(cx, StoredQuery { sql, names: None }, true).map(|(own, _)| own);
            while !edits.row_stars.is_empty() {
                sql = bind(&sql)?.with_row_fields();
                edits = bind(&sql)?;
            }
            (
                sql,
                DefinedNames(edits.uses.relations.values().cloned().collect()),
            )
        }
    };
    let reads = BTreeSet::from_iter(edits.uses.relation_names.values().copied());
    let mut depends = &reads | binder.uses.grouped_keys();
    let named = edits
        .named_relations
        .iter()
        .filter_map(|oid| cx.catalog.relation(*oid));
    let named =
        named.filter(|own| !matches!(own, Relation::Index(..)) && own.schema() != TEMPORARY);
    depends.extend(named.map(|own| own.oid()));
    Ok(ViewText {
        sql,
        names,
        reads: reads.into_iter().collect(),
        depends: depends.into_iter().collect(),
        used_columns: edits.uses.used(),
        aliased_columns: edits.uses.counted(),
    })
}
