//! [`Link`]: a foreign key with both of its tables. It turns the values of one side into keys of the other.
//!
//! The *child* is the referencing table or row, the *parent* the referenced one.

use std::borrow::Cow;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::tree::Expr;
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::relations::foreign_key::{
    ForeignKeyDesc, INTEGERS, casts_implicitly, indexed_as,
};
use pontoon_catalog::table::key;
use pontoon_kv::{ForeignKeyMarkerPrefixes, Key, ScanOptions, Span};
use pontoon_plan::access::Keys;
use pontoon_plan::eval::{NoRow, eval};
use pontoon_types::order::sort_key;
use pontoon_types::{Datum, Oid, PgType};

use crate::context::ExecContext;
use crate::reader::RowReader;
use crate::write::{descend, values_text};

/// The casts between the types of a child's column and its parent's.
struct Casts {
    child: Oid,
    parent: Oid,
    to_parent: Expr,
    /// `None` where there is no such cast.
    to_child: Option<Expr>,
}

impl Casts {
    /// `None` if indexes compare both types with the same operators, so that no cast is needed.
    fn between(child: Oid, parent: Oid, cx: &ExecContext) -> Result<Option<Self>, SqlError> {
        if indexed_as(child) == indexed_as(parent) {
            return Ok(None);
        }
        let stored = cx.for_stored_expressions();
        let cast = |from, to| {
            stored.bind(|binder| binder.assigned_parameter(PgType::new(from), PgType::new(to)))
        };
        Ok(Some(Self {
            child,
            parent,
            to_parent: cast(child, parent)?,
            to_child: cast(parent, child).ok(),
        }))
    }

    /// Whether one value of the child's type at most equals a parent's, so that an index finds all children.
    fn is_one_to_one(&self) -> bool {
        INTEGERS.contains(&self.child)
            && (INTEGERS.contains(&self.parent) || self.parent == Oid::NUMERIC)
    }

    /// The parent's value that equals a child's, if the type has one.
    fn parent_value(&self, value: &Datum, cx: &ExecContext) -> Result<Option<Datum>, SqlError> {
        let converted = cast(&self.to_parent, value, cx)?;
        let (Some(narrow), Some(back), false) = (
            &converted,
            &self.to_child,
            casts_implicitly(self.child, self.parent),
        ) else {
            return Ok(converted);
        };
        let bytes = |value: &Datum| {
            let mut bytes = Vec::new();
            sort_key::append(value, self.child, &mut bytes);
            bytes
        };
        let is_exact = cast(back, narrow, cx)?.is_some_and(|back| bytes(&back) == bytes(value));
        Ok(converted.filter(|_| is_exact))
    }
}

/// `None` if the target type cannot represent the value.
fn cast(cast: &Expr, value: &Datum, cx: &ExecContext) -> Result<Option<Datum>, SqlError> {
    match eval(cast, &NoRow, cx.eval.as_ref(), std::slice::from_ref(value)) {
        Ok(value) => Ok(Some(value)),
        // Class 22 is a data exception. Casting NaN to an integer fails as "not supported" instead.
        Err(e) if e.state.0.starts_with(b"22") || e.state == SqlState::FEATURE_NOT_SUPPORTED => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// The leading columns of an index that belong to a foreign key.
struct IndexPath<'a> {
    index: &'a IndexDesc,
    /// For each of these index columns, its position in the foreign key's column list.
    key_positions: Vec<usize>,
}

impl<'a> IndexPath<'a> {
    fn new(index: &'a IndexDesc, columns: &[usize], is_usable: impl Fn(&usize) -> bool) -> Self {
        let key_position = |column| columns.iter().position(|c| *c == column).filter(&is_usable);
        let key_positions = index
            .columns
            .iter()
            .map_while(|c| key_position(c.column))
            .collect();
        Self {
            index,
            key_positions,
        }
    }

    /// The index key prefix made of `value` at each of `key_positions`; `None` if one of them is `None`.
    fn start(
        &self,
        table: &TableDesc,
        value: impl Fn(usize) -> Result<Option<Datum>, SqlError>,
    ) -> Result<Option<Key>, SqlError> {
        let values: Result<Option<Vec<_>>, _> =
            self.key_positions.iter().map(|p| value(*p)).collect();
        let Some(values) = values? else {
            return Ok(None);
        };
        Ok(Some(match key::is_primary(self.index) {
            true => key::row_start(table, &values)?,
            false => key::index_start(table, self.index, &values)?.into(),
        }))
    }
}

/// `key`, changed to reference `table`, which is its referenced table or a partition of that table.
pub(super) fn key_to<'k>(
    table: &TableDesc,
    key: &'k ForeignKeyDesc,
    cx: &ExecContext,
) -> Result<Cow<'k, ForeignKeyDesc>, SqlError> {
    if key.parent == table.oid {
        return Ok(Cow::Borrowed(key));
    }
    let to_partition = cx.catalog.key_to_partition(key, table).map(Cow::Owned);
    to_partition.ok_or_else(|| SqlError::internal("a partition lacks a referenced index"))
}

/// A foreign key, ready for one check. Lists of values are in the order of its columns.
pub(super) struct Link<'a> {
    pub(super) cx: &'a ExecContext,
    pub(super) desc: &'a ForeignKeyDesc,
    pub(super) child: &'a Arc<TableDesc>,
    pub(super) parent: &'a Arc<TableDesc>,
    /// The key prefixes by which the KV layer detects a parent's removal concurrent with a child's insertion.
    /// A transaction writes a valueless *marker* key, which the other validates at commit: under `r` for a
    /// removed parent, and under `a` for an added child unless an index covers all referencing columns.
    pub(super) relationship: ForeignKeyMarkerPrefixes,
    /// For each column of the foreign key; `None` if it needs no cast.
    casts: Vec<Option<Casts>>,
    parent_path: IndexPath<'a>,
    /// `None` where children are found by a scan of their table.
    child_path: Option<IndexPath<'a>>,
}

impl<'a> Link<'a> {
    pub(super) fn new(
        child: Oid,
        desc: &'a ForeignKeyDesc,
        cx: &'a ExecContext,
    ) -> Result<Self, SqlError> {
        let broken = || SqlError::internal("a foreign key lacks its table or index");
        let table = |oid| cx.catalog.tables.get(&oid).ok_or_else(broken);
        let (child, parent) = (table(child)?, table(desc.parent)?);
        let index = parent.indexes.iter().find(|i| i.oid == desc.parent_index);
        let index = index.ok_or_else(broken)?;
        let pairs = child
            .columns_at(&desc.columns)
            .zip(parent.columns_at(&desc.parent_columns));
        let casts = pairs.map(|(child, parent)| Casts::between(child.ty.oid, parent.ty.oid, cx));
        let casts = casts.collect::<Result<Vec<_>, _>>()?;
        let is_usable = |key_position: &usize| {
            casts
                .get(*key_position)
                .and_then(Option::as_ref)
                .is_none_or(Casts::is_one_to_one)
        };
        let child_path = child
            .indexes
            .iter()
            .filter(|index| index.predicate.is_none() && !index.is_inverted() && !index.is_building)
            .filter(|index| !index.has_equated_keys())
            .map(|index| IndexPath::new(index, &desc.columns, is_usable))
            .filter(|path| !path.key_positions.is_empty())
            .max_by_key(|path| (path.key_positions.len(), key::is_primary(path.index)));
        let is_fully_indexed = child_path
            .as_ref()
            .is_some_and(|path| path.key_positions.len() >= desc.columns.len());
        let markers = |table: &TableDesc, kind: u8| {
            let mut prefix = key::prefix(table.storage, key::MARKERS);
            prefix.push(kind);
            Key::from(prefix)
        };
        Ok(Self {
            relationship: ForeignKeyMarkerPrefixes {
                row_prefix: (!key::is_primary(index))
                    .then(|| key::row_key_of_entry(parent.storage, &[])),
                removals: markers(parent, b'r'),
                additions: (!is_fully_indexed).then(|| markers(child, b'a')),
            },
            parent_path: IndexPath::new(index, &desc.parent_columns, |_| true),
            cx,
            desc,
            child,
            parent,
            casts,
            child_path,
        })
    }

    fn casts_at(&self, key_position: usize) -> Option<&Casts> {
        self.casts.get(key_position)?.as_ref()
    }

    /// The key of a parent in its unique index.
    pub(super) fn key_of_parent(&self, values: &[Datum]) -> Result<Option<Key>, SqlError> {
        self.parent_path.start(self.parent, |key_position| {
            Ok(values.get(key_position).cloned())
        })
    }

    /// The key that a child refers to; `None` if no parent can match.
    pub(super) fn referenced_key(&self, values: &[Datum]) -> Result<Option<Key>, SqlError> {
        self.parent_path.start(self.parent, |key_position| {
            self.parent_value(values, key_position)
        })
    }

    /// One of a child's values in the type of the referenced column; `None` if no parent can match.
    fn parent_value(
        &self,
        values: &[Datum],
        key_position: usize,
    ) -> Result<Option<Datum>, SqlError> {
        match (values.get(key_position), self.casts_at(key_position)) {
            (None | Some(Datum::Null), _) => Ok(None),
            (Some(value), None) => Ok(Some(value.clone())),
            (Some(value), Some(casts)) => casts.parent_value(value, self.cx),
        }
    }

    /// The table that would store a child's parent: a partition of the referenced table, or else that table. A
    /// unique key includes the partition key, so the child's values determine it.
    pub(super) fn table_of_parent(&self, values: &[Datum]) -> Result<Arc<TableDesc>, SqlError> {
        if !self.parent.is_partitioned() {
            return Ok(Arc::clone(self.parent));
        }
        let mut row = vec![Datum::Null; self.parent.columns.len()];
        for (key_position, position) in self.desc.parent_columns.iter().enumerate() {
            match (
                row.get_mut(*position),
                self.parent_value(values, key_position)?,
            ) {
                (Some(place), Some(value)) => *place = value,
                _ => return Ok(Arc::clone(self.parent)),
            }
        }
        let tree = self.cx.tree(self.parent)?;
        Ok(Arc::clone(&descend(&tree, &row, self.cx)?.1.table))
    }

    /// Spans that hold all children with one of these lists of values, and perhaps other rows. With
    /// `of_parents` the values have the parent's column types and are cast to the child's.
    pub(super) fn child_spans(
        &self,
        lists: &[&[Datum]],
        of_parents: bool,
    ) -> Result<Vec<Span>, SqlError> {
        let Some(path) = &self.child_path else {
            return Ok(vec![key::index_span(self.child.storage, key::PRIMARY)]);
        };
        let mut spans = Vec::with_capacity(lists.len());
        for values in lists {
            let value = |key_position| match (
                values.get(key_position),
                self.casts_at(key_position)
                    .and_then(|casts| casts.to_child.as_ref()),
            ) {
                (Some(value), Some(to_child)) if of_parents => cast(to_child, value, self.cx),
                (value, _) => Ok(value.cloned()),
            };
            spans.extend(path.start(self.child, value)?.map(|key| Span::prefix(&key)));
        }
        spans.sort_unstable();
        spans.dedup();
        Ok(spans)
    }

    /// Reads the rows of [`Self::child_spans`], including the transaction's writes so far. The spans do not
    /// enter the read set that the commit validates.
    pub(super) fn read_children(&self, spans: Vec<Span>) -> RowReader {
        let through_index = self
            .child_path
            .as_ref()
            .is_some_and(|path| !key::is_primary(path.index));
        let txn = self.cx.txn.with_current_writes().unvalidated();
        let (storage, keys) = (self.child.storage, Keys::Spans(spans));
        RowReader::new(txn, storage, keys, through_index, ScanOptions::default())
    }

    /// The error for a child without a parent.
    pub(super) fn orphan_error(&self, values: &[Datum]) -> SqlError {
        let (child, name) = (&self.child.name, &self.desc.name);
        let key = values_text(
            self.child,
            &self.desc.columns,
            values,
            self.cx.eval.as_ref(),
        );
        let detail = match values.iter().any(Datum::is_null) {
            true => "MATCH FULL does not allow mixing of null and nonnull key values.".to_owned(),
            false => format!("{key} is not present in table \"{}\".", self.parent.name),
        };
        let message = format!(
            "insert or update on table \"{child}\" violates foreign key constraint \"{name}\""
        );
        self.violation(message, detail)
    }

    /// The error for a removed parent that has children.
    pub(super) fn still_referenced(&self, values: &[Datum]) -> SqlError {
        let (parent, child, name) = (&self.parent.name, &self.child.name, &self.desc.name);
        let key = values_text(
            self.parent,
            &self.desc.parent_columns,
            values,
            self.cx.eval.as_ref(),
        );
        let message = format!(
            "update or delete on table \"{parent}\" violates foreign key constraint \"{name}\" on \
             table \"{child}\""
        );
        let detail = format!("{key} is still referenced from table \"{child}\".");
        let mut error = self.violation(message, detail);
        error.0.shows_referenced_key = true;
        error
    }

    fn violation(&self, message: String, detail: String) -> SqlError {
        SqlError::new(SqlState::FOREIGN_KEY_VIOLATION, message)
            .with_detail(detail)
            .with_constraint(&self.child.schema_name, &self.child.name, &self.desc.name)
    }
}
