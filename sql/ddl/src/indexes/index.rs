//! CREATE INDEX and DROP INDEX, and the indexes that LIKE copies or a changed column type affects.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::StoredKind;
use pontoon_bind::expressions::equated::not_for_nondeterministic;
use pontoon_bind::syntax::output_name::of_index_key;
use pontoon_bind::tree::Expr as BoundExpr;
use pontoon_catalog::desc::{IndexColumn, IndexDesc, IndexKind, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::relations::index::{IndexSql, KeyExpression};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_kv::Feature;
use pontoon_parse::statement::{
    Constraint, CreateIndex, Deferral, IndexDefinition, TableElement, TemporalKey,
};
use pontoon_types::collation::DEFAULT_COLLATION;
use pontoon_types::defined::catalog_text;
use pontoon_types::order::opclass::IndexMethod;
use pontoon_types::{Oid, RangeType};
use sqlparser::ast::{Expr, Ident};

use super::index_method::{method_of, signature_bytes};
use crate::alteration::alter_tree::Reach;
use crate::change::choose_relation_name;
use crate::execute::Ddl;
use crate::tables::constraint::{PRIMARY_INDEX_ID, key_columns};
use crate::tables::create_table::check_column_type;
use crate::tables::options;

/// The index to create for a PRIMARY KEY or UNIQUE constraint. Columns are positions in the table.
pub(crate) struct ConstraintIndex {
    pub(crate) name: Option<String>,
    pub(crate) columns: Vec<usize>,
    pub(crate) include: Vec<usize>,
    pub(crate) kind: IndexKind,
    pub(crate) nulls_not_distinct: bool,
    pub(crate) deferral: Deferral,
    pub(crate) options: Vec<String>,
}

fn no_column(name: &str) -> SqlError {
    SqlError::new(
        SqlState::UNDEFINED_COLUMN,
        format!("column \"{name}\" does not exist"),
    )
}

fn position_of(table: &TableDesc, name: &str) -> Result<usize, SqlError> {
    table
        .live_columns()
        .find(|(_, c)| c.name == name)
        .map(|(p, _)| p)
        .ok_or_else(|| no_column(name))
}

fn key_type(table: &TableDesc, key: &IndexColumn) -> Oid {
    key.ty(table).map_or(Oid::INVALID, |ty| ty.oid)
}

/// A copy of an index of `source`, over the columns of the same names in `table`.
pub(crate) fn over_columns_of(
    table: &TableDesc,
    source: &TableDesc,
    index: &IndexDesc,
) -> Result<IndexDesc, SqlError> {
    let mut copy = index.clone();
    let keys = copy
        .columns
        .iter_mut()
        .flat_map(|key| match &mut key.expression {
            Some(expression) => expression.sql.columns.as_mut_slice(),
            None => std::slice::from_mut(&mut key.column),
        });
    let predicate = copy.predicate.iter_mut().flat_map(|sql| &mut sql.columns);
    for position in keys.chain(predicate).chain(&mut copy.include) {
        let name = source.columns.get(*position).map_or("", |c| &c.name);
        *position = position_of(table, name)?;
    }
    Ok(copy)
}

/// Gives the checks and keys that a table has copied from `source` their comments.
fn copy_constraint_comments(table: &mut TableDesc, source: &TableDesc) {
    let comment_of = |oid| {
        source
            .constraint_comments
            .iter()
            .find(|(of, _)| Some(*of) == oid)
    };
    for check in &table.checks {
        let original = source.checks.iter().find(|own| own.name == check.name);
        let comment = comment_of(original.map(|own| own.oid));
        table
            .constraint_comments
            .extend(comment.map(|(_, text)| (check.oid, text.clone())));
    }
    for original in source.indexes.iter().filter(|own| own.constraint.is_some()) {
        let keys = over_columns_of(table, source, original).map(|own| own.columns);
        let is_copy = |own: &&mut Arc<IndexDesc>| {
            own.kind == original.kind && keys.as_ref().is_ok_and(|keys| *keys == own.columns)
        };
        if let Some(copy) = table.indexes.iter_mut().find(is_copy) {
            Arc::make_mut(copy).comment.clone_from(&original.comment);
        }
    }
}

/// `name`, or with the lowest number appended that is not `taken`.
fn distinct_name(name: &str, taken: &[String]) -> String {
    let numbered = (1..).map(|number: u32| format!("{name}{number}"));
    let mut candidates = std::iter::once(name.to_owned()).chain(numbered);
    candidates
        .find(|name| !taken.contains(name))
        .unwrap_or_default()
}

impl Ddl {
    /// An ascending key of the default operator class. `name` is its name if it is not a column.
    pub(crate) fn index_key(
        &mut self,
        table: &TableDesc,
        expr: &Expr,
        name: &str,
    ) -> Result<IndexColumn, SqlError> {
        Ok(match expr {
            Expr::Identifier(ident) => IndexColumn::at(position_of(table, &ident.value)?),
            Expr::Nested(inner) if matches!(**inner, Expr::Collate { .. }) => {
                self.index_key(table, inner, name)?
            }
            Expr::Collate {
                expr: inner,
                collation,
            } => {
                // Rejects a type without collations.
                self.bind_index_sql(expr, StoredKind::IndexKey, table)?;
                let mut key = self.index_key(table, inner, name)?;
                let collation = self
                    .catalog()
                    .collation_named(self.search_path(), collation)?
                    .oid;
                let of_column = table
                    .columns
                    .get(key.column)
                    .map(|column| column.collation.unwrap_or(DEFAULT_COLLATION));
                let uses_only_default =
                    || table.live_columns().all(|(_, own)| own.collation.is_none());
                let inherent =
                    of_column.or_else(|| uses_only_default().then_some(DEFAULT_COLLATION));
                key.collation = Some(collation).filter(|own| Some(*own) != inherent);
                key
            }
            _ => match self.bind_index_sql(expr, StoredKind::IndexKey, table)? {
                (_, BoundExpr::Column(id, _)) => IndexColumn::at(id.0 as usize),
                (sql, bound) => {
                    let (name, ty) = (name.to_owned(), bound.ty().declared());
                    check_column_type(&name, ty)?;
                    IndexColumn::of_expression(KeyExpression {
                        name,
                        ty,
                        sql,
                        statistics_target: None,
                    })
                }
            },
        })
    }

    /// The keys of a new index, and the names of all its columns.
    fn index_keys(
        &mut self,
        table: &TableDesc,
        create: &IndexDefinition,
        method: IndexMethod,
    ) -> Result<(Vec<IndexColumn>, Vec<String>), SqlError> {
        let (mut keys, mut key_names) = (Vec::new(), Vec::new());
        for element in &create.columns {
            let name = distinct_name(&of_index_key(&element.expr), &key_names);
            let mut key = self.index_key(table, &element.expr, &name)?;
            let class = element
                .class
                .as_ref()
                .map(|name| self.class_named(method, name));
            key.class = self.key_class(method, key_type(table, &key), class.transpose()?)?;
            key.signature_bytes = signature_bytes(method, &key, &element.class_options)?;
            if key.signature_bytes.is_some() {
                self.require_feature(Feature::ShownProperties)?;
            }
            key.descending = element.descending;
            key.nulls_first = element.nulls_first.unwrap_or(element.descending);
            keys.push(key);
            key_names.push(name);
        }
        for included in &create.include {
            key_names.push(distinct_name(&included.value, &key_names));
        }
        Ok((keys, key_names))
    }

    fn index_predicate(&mut self, table: &TableDesc, expr: &Expr) -> Result<IndexSql, SqlError> {
        Ok(self
            .bind_index_sql(expr, StoredKind::IndexPredicate, table)?
            .0)
    }

    /// Binds again the indexes that depend on the column at `position`, whose type has changed in `table`.
    pub(crate) fn rebind_indexes(
        &mut self,
        before: &TableDesc,
        table: &mut TableDesc,
        position: usize,
    ) -> Result<(), SqlError> {
        let mut indexes = table.indexes.clone();
        for shared in indexes
            .iter_mut()
            .filter(|index| index.depends_on(position))
        {
            // A copy, so that the bound form is discarded.
            let mut index = IndexDesc::clone(shared);
            for key in &mut index.columns {
                let class = key.explicit_class(before);
                if let Some(old) = &key.expression {
                    let expr = pontoon_parse::stored_expression(&old.sql.text)?;
                    let new = self.index_key(table, &expr, &old.name)?;
                    (key.column, key.expression) = (new.column, new.expression);
                }
                key.class = self.key_class(index.method, key_type(table, key), class)?;
            }
            let operators = index
                .exclusion_operators()
                .map(|o| catalog_text::built_in_name(o.oid, o.name.to_owned()));
            index.exclusion =
                self.exclusion_operators(table, &index, &Vec::from_iter(operators))?;
            if let Some(old) = &index.predicate {
                let expr = pontoon_parse::stored_expression(&old.text)?;
                index.predicate = Some(self.index_predicate(table, &expr)?);
            }
            self.equate_keys(table, &mut index)?;
            if index.has_equated_keys() && index.id == PRIMARY_INDEX_ID {
                return Err(
                    not_for_nondeterministic("a changed column of a primary key").with_hint(
                        "Drop the primary key, change the column, and add the key again.",
                    ),
                );
            }
            *shared = Arc::new(index);
        }
        table.indexes = indexes;
        Ok(())
    }

    /// Checks the columns of a key WITHOUT OVERLAPS.
    fn check_temporal_key(&self, table: &TableDesc, key: &IndexDefinition) -> Result<(), SqlError> {
        self.require_feature(Feature::TemporalKeys)?;
        if key.nulls_not_distinct {
            return Err(SqlError::unsupported(
                "NULLS NOT DISTINCT with WITHOUT OVERLAPS",
            ));
        }
        let named = Vec::from_iter(key.columns.iter().filter_map(|own| match &own.expr {
            Expr::Identifier(name) => Some(name.clone()),
            _ => None,
        }));
        let what = match key.temporal {
            Some(TemporalKey::Primary) => "primary key",
            _ => "unique",
        };
        let positions = key_columns(table, &named, what)?;
        match table.columns_at(&positions).zip(&named).last() {
            Some((column, name)) if RangeType::of(column.ty.oid).is_none() => {
                let message = format!(
                    "column \"{}\" in WITHOUT OVERLAPS is not a range or multirange type",
                    column.name
                );
                Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message)
                    .at(names::ident_position(name)))
            }
            _ => Ok(()),
        }
    }

    /// The descriptor of a new index of `table`, without an id. The caller checks that a given `name` is free.
    async fn new_index(
        &mut self,
        table: &TableDesc,
        name: Option<&Ident>,
        definition: &IndexDefinition,
    ) -> Result<IndexDesc, SqlError> {
        let method = method_of(table, definition)?;
        if definition.temporal.is_some() {
            self.check_temporal_key(table, definition)?;
        }
        let predicate = definition
            .filter
            .as_ref()
            .map(|filter| self.index_predicate(table, filter))
            .transpose()?;
        let (columns, column_names) = self.index_keys(table, definition, method)?;
        let include = definition
            .include
            .iter()
            .map(|ident| position_of(table, &ident.value));
        let mut index = IndexDesc {
            include: include.collect::<Result<_, _>>()?,
            columns,
            kind: if definition.unique {
                IndexKind::Unique
            } else {
                IndexKind::Plain
            },
            nulls_not_distinct: definition.nulls_not_distinct,
            predicate,
            method,
            temporal: definition.temporal,
            ..IndexDesc::default()
        };
        index.oid = self.new_oid().await?;
        index.exclusion = self.exclusion_operators(table, &index, &definition.exclusion)?;
        self.equate_keys(table, &mut index)?;
        index.name = name.map_or_else(
            || self.default_index_name(table, &index, &column_names),
            |name| name.value.clone(),
        );
        match definition
            .method
            .as_deref()
            .filter(|written| *written != method.name())
        {
            Some(written) => {
                let message = format!(
                    "index \"{}\" uses access method \"{}\" instead of \"{written}\"",
                    index.name,
                    method.name()
                );
                self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
            }
            None => index.options = options::changed(&[], &definition.options),
        }
        Ok(index)
    }

    pub(crate) async fn create_index(
        &mut self,
        create: &CreateIndex,
    ) -> Result<&'static str, SqlError> {
        const TAG: &str = "CREATE INDEX";
        let table = self.table(&create.table)?;
        self.check_nothing_deferred(&table, TAG)?;
        if create.concurrently && table.is_partitioned() {
            let message = format!(
                "cannot create index on partitioned table \"{}\" concurrently",
                table.name
            );
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let mut index = self
            .new_index(&table, create.name.as_ref(), &create.definition)
            .await?;
        match self.change.check_free(table.schema, &index.name) {
            Err(error) if create.if_not_exists => {
                self.notice(error.state, format!("{}, skipping", error.message));
                return Ok(TAG);
            }
            checked => checked?,
        }
        let mut new = TableDesc::clone(&table);
        index.id = new.take_index_id();
        if create.concurrently && self.is_whole_txn && table.schema != TEMPORARY {
            return self.begin_build(new, index).await.map(|()| TAG);
        }
        self.publish_index(&table, new, index).await?;
        Box::pin(self.propagate(
            table,
            Reach {
                only: create.only,
                cascade: false,
            },
        ))
        .await?;
        Ok(TAG)
    }

    /// The index of a new exclusion constraint. It takes its id from `table`.
    pub(crate) async fn exclusion_index(
        &mut self,
        table: &mut TableDesc,
        constraint: &Constraint,
        definition: &IndexDefinition,
    ) -> Result<IndexDesc, SqlError> {
        let index = self
            .new_index(table, constraint.name.as_ref(), definition)
            .await?;
        self.check_constraint_index_name(table, &index.name, std::slice::from_ref(&table.name))?;
        Ok(IndexDesc {
            id: table.take_index_id(),
            constraint: Some(self.new_oid().await?),
            deferral: constraint.deferral,
            ..index
        })
    }

    /// Adds to a new table the indexes that its LIKE clauses include, except primary and unique keys.
    pub(crate) async fn copy_indexes(
        &mut self,
        table: &mut TableDesc,
        elements: &[TableElement],
    ) -> Result<(), SqlError> {
        for element in elements {
            let TableElement::Like(like) = element else {
                continue;
            };
            let source = self.like_source(like)?;
            let indexes = source.indexes.iter();
            for index in indexes.filter(|index| {
                like.indexes && (index.constraint.is_none() || index.is_exclusion())
            }) {
                let copy = self
                    .copy_of_index(table, &source, index, like.comments)
                    .await?;
                table.indexes.push(Arc::new(copy));
            }
            if like.comments {
                copy_constraint_comments(table, &source);
            }
        }
        Ok(())
    }

    /// A new index for `table` like one of `source`. It takes its id from `table`.
    pub(crate) async fn copy_of_index(
        &mut self,
        table: &mut TableDesc,
        source: &TableDesc,
        index: &IndexDesc,
        with_comment: bool,
    ) -> Result<IndexDesc, SqlError> {
        let mut copy = over_columns_of(table, source, index)?;
        let keys = copy
            .columns
            .iter()
            .filter_map(|key| key.name_and_type(table));
        let included = table.columns_at(&copy.include).map(|column| &*column.name);
        let mut column_names = Vec::new();
        for name in keys.map(|(name, _)| name).chain(included) {
            column_names.push(distinct_name(name, &column_names));
        }
        copy.name = self.default_index_name(table, &copy, &column_names);
        if copy.constraint.is_some() {
            copy.constraint = Some(self.new_oid().await?);
        }
        (copy.oid, copy.id) = (self.new_oid().await?, table.take_index_id());
        copy.is_building = false;
        copy.comment = copy.comment.filter(|_| with_comment);
        Ok(copy)
    }

    fn default_index_name(
        &self,
        table: &TableDesc,
        index: &IndexDesc,
        columns: &[String],
    ) -> String {
        let taken: Vec<String> = table
            .indexes
            .iter()
            .map(|index| index.name.clone())
            .collect();
        let columns: Vec<&str> = columns.iter().map(String::as_str).collect();
        let joined = names::index_columns(&columns);
        let (columns, label) = match index.temporal {
            Some(TemporalKey::Primary) => (None, "pkey"),
            Some(TemporalKey::Unique) => (Some(joined.as_str()), "key"),
            None if index.is_exclusion() => (Some(joined.as_str()), "excl"),
            None => (Some(joined.as_str()), "idx"),
        };
        choose_relation_name(
            &self.change,
            table.schema,
            &table.name,
            columns,
            label,
            &taken,
        )
    }

    /// DROP INDEX of one index.
    pub(crate) async fn drop_index(
        &mut self,
        table: &Arc<TableDesc>,
        index: &IndexDesc,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let above = table.inheritance.attached_to(index.oid);
        if let Some(above) = above.and_then(|oid| self.catalog().relation(oid)) {
            let (name, above) = (&index.name, above.name());
            let message = format!("cannot drop index {name} because index {above} requires it");
            return Err(
                SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .with_hint(format!("You can drop index {above} instead.")),
            );
        }
        if index.constraint.is_some() {
            return Err(SqlError::new(
                SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
                format!(
                    "cannot drop index {0} because constraint {0} on table {1} requires it",
                    index.name, table.name
                ),
            )
            .with_hint(format!(
                "You can drop constraint {} on table {} instead.",
                index.name, table.name
            )));
        }
        self.remove_index(table, index, cascade).await?;
        Box::pin(self.propagate(
            Arc::clone(table),
            Reach {
                only: false,
                cascade,
            },
        ))
        .await
    }
}
