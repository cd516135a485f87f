//! [`NameUses`]: where a text names relations, columns and attributes, and what each name resolves to. The binder
//! records this only for a definition that is being stored, analyzed or printed.
//!
//! Positions count characters from 1. An item of FROM is identified by a position in it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::stored_sql::column_reference::ColumnKey;
use pontoon_catalog::stored_sql::defined_names::DefinedRelation;
use pontoon_parse::lexer::char_position;
use pontoon_parse::{NodeId, SyntaxNode};
use pontoon_types::Oid;
use sqlparser::ast::{Expr as Ast, Ident, ObjectName, Select, TableAlias, TableFactor};

use super::view_text::table_with;
use crate::context::Binder;
use crate::scope::names::{Level, NamedColumn, NamedTable, Namespace};
use crate::tree::{ColId, Expr};

/// The names of a query or an expression.
#[derive(Default)]
pub(crate) struct NameUses {
    /// The relations in FROM and the composite types whose attributes are named, as they are now.
    pub(crate) relations: BTreeMap<Oid, DefinedRelation>,
    /// The stored relation whose name starts at each position.
    pub(crate) relation_names: BTreeMap<usize, Oid>,
    pub(crate) items: BTreeMap<usize, FromItem>,
    /// The columns of those relations, and the attributes that a function in FROM returns as columns.
    sources: BTreeMap<ColId, ColumnKey>,
    /// In binding order.
    pub(crate) references: Vec<NameUse>,
    /// Each attribute, with its name.
    pub(crate) fields: Vec<(ColumnKey, Ident)>,
    /// The fields of the whole rows that subqueries return. A field is identified by the address of its name.
    row_fields: Vec<(Arc<str>, ColumnKey)>,
    /// The positions of the identifiers that are a whole argument of a call.
    pub(crate) arguments: BTreeSet<usize>,
    /// The select items without an alias, with their derived names.
    pub(crate) unnamed_items: Vec<(Ast, String)>,
    /// The positions of the names of the relations that a rule writes, each with whether the text needs no alias for it.
    pub(crate) written_relations: Vec<(Range<usize>, bool)>,
    /// The columns of those relations, and of `old` and `new`.
    pub(crate) written_columns: BTreeSet<ColId>,
    /// The SELECTs that are being bound, outermost first.
    selects: Vec<NodeId>,
}

/// The syntax of an item of FROM.
pub(crate) enum ItemKind {
    /// A relation or a WITH query, with the positions of its name.
    Named(Range<usize>),
    /// A subquery or a join.
    Nested,
    /// A function, whose alias may also name its column.
    Function,
}

/// An item of FROM that has a name.
pub(crate) struct FromItem {
    pub(crate) kind: ItemKind,
    /// The name by which the text refers to it.
    pub(crate) name: String,
    pub(crate) alias: Option<TableAlias>,
    /// Its SELECT, after the enclosing ones.
    pub(crate) selects: Vec<NodeId>,
    /// The name of each column in the text, and its source.
    pub(crate) columns: Vec<(Arc<str>, Option<ColumnKey>)>,
    /// The names in USING of the joins that it is part of.
    pub(crate) join_names: BTreeSet<String>,
}

/// A reference to a column or to a whole row.
#[derive(Default)]
pub(crate) struct NameUse {
    pub(crate) column: Option<ColId>,
    /// Its item of FROM; 0 if it has none.
    pub(crate) item: usize,
    /// The positions of the item's name, if that is written.
    pub(crate) qualifier: Option<Range<usize>>,
    /// The name of the column, if that is written.
    pub(crate) name: Option<Ident>,
}

/// The positions of a name of one or more parts.
pub(crate) fn span_of<'i>(parts: impl IntoIterator<Item = &'i Ident>) -> Option<Range<usize>> {
    let spans = parts.into_iter().map(|part| part.span);
    let whole = spans.reduce(|a, b| a.union(&b))?;
    Some(char_position(whole.start)..char_position(whole.end))
}

fn idents(name: &ObjectName) -> impl Iterator<Item = &Ident> {
    name.0.iter().filter_map(|part| part.as_ident())
}

fn id_of(e: &Expr) -> Option<ColId> {
    match e {
        Expr::Column(id, _) => Some(*id),
        _ => None,
    }
}

impl NameUses {
    pub(crate) fn source_of(&self, column: Option<ColId>) -> Option<ColumnKey> {
        self.sources.get(&column?).copied()
    }

    /// The columns and attributes that the text uses. A whole-row reference, as in `SELECT t FROM t`, adds none.
    pub(crate) fn used(&self) -> BTreeSet<ColumnKey> {
        let columns = (self.references.iter()).filter_map(|own| self.source_of(own.column));
        columns
            .chain(self.fields.iter().map(|(key, _)| *key))
            .collect()
    }

    /// The columns that the alias of a join or a function names by position.
    pub(crate) fn counted(&self) -> BTreeSet<ColumnKey> {
        let items = (self.items.values()).filter(|item| !matches!(item.kind, ItemKind::Named(_)));
        let columns = items.flat_map(|item| {
            let count = item.alias.as_ref().map_or(0, |alias| alias.columns.len());
            item.columns.iter().take(count)
        });
        columns.filter_map(|(_, source)| *source).collect()
    }

    /// Whether two texts of one query resolve each reference to the same column of the same item.
    pub(crate) fn resolves_like(&self, other: &Self) -> bool {
        let targets = |uses: &Self| {
            let target = |own: &NameUse| {
                (
                    uses.items.range(..=own.item).count(),
                    uses.source_of(own.column),
                )
            };
            let (columns, others): (Vec<_>, Vec<_>) =
                uses.references.iter().partition(|own| own.column.is_some());
            let fields = Vec::from_iter(uses.fields.iter().map(|(key, _)| *key));
            (
                Vec::from_iter(columns.into_iter().map(target)),
                others.len(),
                fields,
            )
        };
        targets(self) == targets(other)
    }

    fn add_relation(&mut self, relation: &TableDesc) {
        let entry = self.relations.entry(relation.oid);
        entry.or_insert_with(|| DefinedRelation::of(relation));
    }
}

impl Binder<'_> {
    fn name_uses(&mut self) -> Option<&mut NameUses> {
        self.recording.edits().map(|edits| &mut edits.uses)
    }

    /// Runs `bind` for a SELECT, or for its WITH queries.
    pub(crate) fn in_select<T>(&mut self, select: &Select, bind: impl FnOnce(&mut Self) -> T) -> T {
        let id = select.id();
        let entered = self
            .name_uses()
            .filter(|uses| uses.selects.last() != Some(&id));
        let is_entered = entered.map(|uses| uses.selects.push(id)).is_some();
        let bound = bind(self);
        if let Some(uses) = self.name_uses().filter(|_| is_entered) {
            uses.selects.pop();
        }
        bound
    }

    /// Records a table or view in FROM.
    pub(crate) fn note_relation(&mut self, relation: &TableDesc, columns: &[NamedColumn]) {
        if let Some(uses) = self.name_uses() {
            uses.add_relation(relation);
            let sources = columns.iter().filter_map(|c| id_of(&c.expr).zip(c.origin));
            uses.sources.extend(sources);
        }
    }

    /// Records the name of a relation that a write changes.
    pub(crate) fn note_written_relation(&mut self, name: &ObjectName, is_named: bool) {
        if let Some((uses, span)) = self.name_uses().zip(span_of(idents(name))) {
            uses.written_relations.push((span, is_named));
        }
    }

    pub(crate) fn note_written_columns(&mut self, columns: &[NamedColumn]) {
        if let Some(uses) = self.name_uses() {
            (uses.written_columns).extend(columns.iter().filter_map(|own| id_of(&own.expr)));
        }
    }

    /// Records that a function in FROM returns the attributes of the type `ty` as its first `columns`.
    pub(crate) fn note_result(&mut self, ty: Oid, columns: &[NamedColumn]) {
        let catalog = self.cx.catalog;
        let relation = ty
            .relation_of_row_type()
            .and_then(|oid| catalog.tables.get(&oid));
        if let (Some(relation), Some(uses)) = (relation, self.name_uses()) {
            uses.add_relation(relation);
            let keys = relation
                .live_columns()
                .map(|(_, c)| (relation.oid, c.attnum));
            let ids = columns.iter().filter_map(|c| id_of(&c.expr));
            uses.sources.extend(ids.zip(keys));
        }
    }

    /// Records an item of FROM, and gives its position to the table of `ns`.
    pub(crate) fn note_item(&mut self, factor: &TableFactor, ns: &mut Namespace) {
        let (Some(uses), [table]) = (self.name_uses(), ns.tables.as_mut_slice()) else {
            return;
        };
        let (kind, name, alias) = match factor {
            TableFactor::Table { name, alias, .. } => {
                let span = span_of(idents(name)).unwrap_or_default();
                (ItemKind::Named(span), Some(name), alias)
            }
            TableFactor::Derived { alias, .. } | TableFactor::NestedJoin { alias, .. } => {
                (ItemKind::Nested, None, alias)
            }
            TableFactor::Function { name, alias, .. } => (ItemKind::Function, Some(name), alias),
            TableFactor::UNNEST { alias, .. } | TableFactor::TableFunction { alias, .. } => {
                (ItemKind::Function, None, alias)
            }
            _ => return,
        };
        let written = name.into_iter().flat_map(idents);
        let Some(span) = span_of(written.chain(alias.iter().map(|alias| &alias.name))) else {
            return;
        };
        let column = |c: &NamedColumn| (Arc::clone(&c.name), uses.source_of(id_of(&c.expr)));
        let item = FromItem {
            kind,
            name: table.alias.clone(),
            alias: alias.clone(),
            selects: uses.selects.clone(),
            columns: table.columns.iter().map(column).collect(),
            join_names: BTreeSet::new(),
        };
        table.position = span.start;
        uses.items.insert(span.start, item);
    }

    /// Records that a join of `tables` is on the columns with these names.
    pub(crate) fn note_join(&mut self, tables: &[NamedTable], names: &[Ident]) {
        let Some(uses) = self.name_uses() else { return };
        for table in tables {
            if let Some(item) = uses.items.get_mut(&table.position) {
                (item.join_names).extend(names.iter().map(|name| name.value.clone()));
            }
        }
    }

    /// Records the use of a column by `*` or USING.
    pub(crate) fn note_implied(&mut self, bound: &Expr) {
        if let Some(uses) = self.name_uses() {
            uses.references.push(NameUse {
                column: id_of(bound),
                ..NameUse::default()
            });
        }
    }

    /// Records the name of a column, or an unqualified one of a whole row.
    pub(crate) fn note_reference(&mut self, parts: &[Ident], bound: &Expr, level: &Level<'_>) {
        let (Some(uses), Some((name, qualifier))) = (self.name_uses(), parts.split_last()) else {
            return;
        };
        let named = |schema: Option<&Ident>, alias: &Ident| {
            let found = level.star_table(schema.map(|own| &*own.value), alias);
            found.map_or(0, |(_, table)| table.position)
        };
        let (item, qualifier, name) = match (qualifier.split_last(), bound) {
            (Some((alias, rest)), _) => (named(rest.last(), alias), qualifier, Some(name)),
            (None, Expr::Row(..) | Expr::Case { .. }) => (named(None, name), parts, None),
            (None, _) => {
                let table = table_with(&name.value, bound, level);
                (table.map_or(0, |own| own.position), qualifier, Some(name))
            }
        };
        uses.references.push(NameUse {
            column: id_of(bound),
            item,
            qualifier: span_of(qualifier),
            name: name.cloned(),
        });
    }

    /// Records a name that stands for an item of FROM, as before `.*`.
    pub(crate) fn note_qualifier(&mut self, name: &ObjectName, level: &Level<'_>) {
        if let Some(uses) = self.name_uses()
            && let Ok((schema, alias)) = crate::queries::from::name_parts(name)
            && let Ok((_, table)) = level.star_table(schema, alias)
        {
            uses.references.push(NameUse {
                item: table.position,
                qualifier: span_of(idents(name)),
                ..NameUse::default()
            });
        }
    }

    /// Records an argument of a call.
    pub(crate) fn note_argument(&mut self, argument: &Ast, level: &Level<'_>) {
        match (argument, self.name_uses()) {
            (Ast::Identifier(name), Some(uses)) => {
                uses.arguments.insert(char_position(name.span.start));
            }
            (Ast::QualifiedWildcard(name, _), Some(_)) => self.note_qualifier(name, level),
            _ => {}
        }
    }

    /// Records the use of an attribute.
    pub(crate) fn note_field(&mut self, key: ColumnKey, name: &Ident) {
        let catalog = self.cx.catalog;
        if let Some(uses) = self.name_uses()
            && let Some(relation) = catalog.tables.get(&key.0)
        {
            uses.add_relation(relation);
            uses.fields.push((key, name.clone()));
        }
    }

    /// Records that a subquery returns `column` as the field `name` of a whole row.
    pub(crate) fn note_row_field(&mut self, column: &Expr, name: &Arc<str>) {
        if let Some(uses) = self.name_uses()
            && let Some(key) = uses.source_of(id_of(column))
        {
            uses.row_fields.push((Arc::clone(name), key));
        }
    }

    /// Records the use of a field of a record, if that is the whole row of a relation.
    pub(crate) fn note_record_field(&mut self, field: &Arc<str>, name: &Ident) {
        if let Some(uses) = self.name_uses()
            && let Some((_, key)) =
                (uses.row_fields.iter()).find(|(own, _)| Arc::ptr_eq(own, field))
        {
            uses.fields.push((*key, name.clone()));
        }
    }

    /// Records a select item whose name is derived from its expression.
    pub(crate) fn note_unnamed_item(&mut self, item: &Ast, name: &str) {
        if let Some(uses) = self.name_uses() {
            uses.unnamed_items.push((item.clone(), name.to_owned()));
        }
    }
}
