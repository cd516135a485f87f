//! CREATE INDEX and DROP INDEX, and the indexes that LIKE copies or a changed column type affects.

use std::sync::Arc;

use sqlparser::ast::Expr;

use super::change::choose_relation_name;
use super::create_table::check_column_type;
use super::execute::Ddl;
use super::options;
use crate::bind::StoredKind;
use crate::bind::output_name::of_index_key;
use crate::bind::tree::Expr as BoundExpr;
use crate::catalog::desc::{ColumnDesc, IndexColumn, IndexDesc, IndexKind, TableDesc};
use crate::catalog::index::{BoundCache, IndexSql, KeyExpression};
use crate::catalog::names;
use crate::error::{SqlError, SqlState};
use crate::parse::statement::{CreateIndex, Deferral, TableElement};
use crate::pg_catalog::{opclass, opclass_name};
use crate::types::{NoUserTypes, Oid, PgType, format_type};

/// The index to create for a PRIMARY KEY or UNIQUE constraint. Columns are positions in the table.
pub(crate) struct ConstraintIndex {
    pub(crate) name: Option<String>,
    pub(crate) columns: Vec<usize>,
    pub(crate) include: Vec<usize>,
    pub(crate) kind: IndexKind,
    pub(crate) nulls_not_distinct: bool,
    pub(crate) deferral: Deferral,
}

/// Refuses columns of types without an order.
pub(crate) fn check_indexable(column: &ColumnDesc) -> Result<(), SqlError> {
    crate::types::search::check_ordered(column.ty.oid)?;
    if matches!(column.ty.oid, Oid::JSON | Oid::XML | Oid::POINT) {
        return Err(SqlError::new(
            SqlState::UNDEFINED_OBJECT,
            format!(
                "data type {} has no default operator class for access method \"btree\"",
                format_type(column.ty, &NoUserTypes)
            ),
        )
        .with_hint(
            "You must specify an operator class for the index or define a default operator class \
             for the data type.",
        ));
    }
    Ok(())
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

/// Refuses what the access method of a new index lacks. Returns the method if a b-tree replaces it.
fn check_method(create: &CreateIndex) -> Result<Option<&str>, SqlError> {
    let method = match create.method.as_deref() {
        None | Some("btree") => return options::check_index(&create.options).map(|()| None),
        Some(method @ ("hash" | "brin")) => method,
        Some(method @ ("gin" | "gist" | "spgist")) => {
            return Err(SqlError::unsupported(format!(
                "index access method \"{method}\""
            )));
        }
        Some(method) => {
            let message = format!("access method \"{method}\" does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        }
    };
    let keys = &create.columns;
    let lacking = [
        (create.unique, "unique indexes"),
        (!create.include.is_empty(), "included columns"),
        (method == "hash" && keys.len() > 1, "multicolumn indexes"),
        (keys.iter().any(|key| key.descending), "ASC/DESC options"),
        (
            keys.iter().any(|key| key.nulls_first.is_some()),
            "NULLS FIRST/LAST options",
        ),
    ];
    if let Some((_, what)) = lacking.iter().find(|(is_used, _)| *is_used) {
        let message = format!("access method \"{method}\" does not support {what}");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    if !create.options.is_empty() || keys.iter().any(|key| key.class.is_some()) {
        return Err(SqlError::unsupported(format!(
            "an operator class or storage parameter of a {method} index"
        )));
    }
    Ok(Some(method))
}

/// A copy of an index of `source`, over the columns of the same names in `table`.
fn over_columns_of(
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
    fn index_key(
        &mut self,
        table: &TableDesc,
        expr: &Expr,
        name: &str,
    ) -> Result<IndexColumn, SqlError> {
        let key = match expr {
            Expr::Identifier(ident) => IndexColumn::at(position_of(table, &ident.value)?),
            Expr::Collate { .. } => return Err(SqlError::unsupported("COLLATE of an index key")),
            _ => match self.bind_index_sql(expr, StoredKind::IndexKey, table)? {
                (_, BoundExpr::Column(id, _)) => IndexColumn::at(id.0 as usize),
                (sql, bound) => {
                    let (name, ty) = (name.to_owned(), bound.ty().declared());
                    check_column_type(&name, ty)?;
                    IndexColumn::of_expression(KeyExpression { name, ty, sql })
                }
            },
        };
        if let Some((name, ty)) = key.name_and_type(table) {
            check_indexable(&ColumnDesc::plain(0, name, ty))?;
        }
        Ok(key)
    }

    /// The operator class `name` for a key; `None` if it is the default.
    fn key_class(
        &self,
        table: &TableDesc,
        key: &IndexColumn,
        name: &str,
    ) -> Result<Option<Oid>, SqlError> {
        let ty = key.ty(table).map_or(Oid::INVALID, |ty| ty.oid);
        opclass(name, ty, &format_type(PgType::new(ty), self))
    }

    /// The keys of a new index, and the names of all its columns.
    fn index_keys(
        &mut self,
        table: &TableDesc,
        create: &CreateIndex,
    ) -> Result<(Vec<IndexColumn>, Vec<String>), SqlError> {
        let (mut keys, mut key_names) = (Vec::new(), Vec::new());
        for element in &create.columns {
            let name = distinct_name(&of_index_key(&element.expr), &key_names);
            let mut key = self.index_key(table, &element.expr, &name)?;
            if let Some(class) = &element.class {
                let class = names::parts(class).pop().unwrap_or_default();
                key.class = self.key_class(table, &key, &class)?;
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
    pub(super) fn rebind_indexes(
        &mut self,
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
                if let Some(old) = &key.expression {
                    let expr = crate::parse::expression(&old.sql.text)?;
                    let new = self.index_key(table, &expr, &old.name)?;
                    (key.column, key.expression) = (new.column, new.expression);
                }
                if let Some(class) = key.class.and_then(opclass_name) {
                    key.class = self.key_class(table, key, class)?;
                }
            }
            if let Some(old) = &index.predicate {
                let expr = crate::parse::expression(&old.text)?;
                index.predicate = Some(self.index_predicate(table, &expr)?);
            }
            *shared = Arc::new(index);
        }
        table.indexes = indexes;
        Ok(())
    }

    pub(crate) async fn create_index(
        &mut self,
        create: &CreateIndex,
    ) -> Result<&'static str, SqlError> {
        const TAG: &str = "CREATE INDEX";
        let table = self.table(&create.table)?;
        self.check_nothing_deferred(&table, TAG)?;
        let replaced_method = check_method(create)?;
        let predicate = create
            .filter
            .as_ref()
            .map(|filter| self.index_predicate(&table, filter))
            .transpose()?;
        let (columns, column_names) = self.index_keys(&table, create)?;
        let include = create
            .include
            .iter()
            .map(|ident| position_of(&table, &ident.value));
        let include = include.collect::<Result<_, _>>()?;
        let name = match &create.name {
            Some(name) => {
                if create.if_not_exists
                    && self.change.relation_in(table.schema, &name.value).is_some()
                {
                    self.notice(
                        SqlState::DUPLICATE_TABLE,
                        format!("relation \"{}\" already exists, skipping", name.value),
                    );
                    return Ok(TAG);
                }
                self.change.check_free(table.schema, &name.value)?;
                name.value.clone()
            }
            None => self.default_index_name(&table, &column_names),
        };
        if let Some(method) = replaced_method {
            let message =
                format!("index \"{name}\" uses access method \"btree\" instead of \"{method}\"");
            self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
        }
        let kind = match create.unique {
            true => IndexKind::Unique,
            false => IndexKind::Plain,
        };
        let mut new = TableDesc::clone(&table);
        let index = IndexDesc {
            oid: self.new_oid().await?,
            id: new.next_index,
            name,
            columns,
            kind,
            constraint: None,
            nulls_not_distinct: create.nulls_not_distinct,
            include,
            comment: None,
            deferral: Deferral::Never,
            predicate,
            bound: BoundCache::default(),
        };
        new.next_index += 1;
        self.publish_index(&table, new, index).await?;
        Ok(TAG)
    }

    /// Adds to a new table the indexes without a constraint that its LIKE clauses include.
    pub(super) async fn copy_indexes(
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
            for index in indexes.filter(|index| like.indexes && index.constraint.is_none()) {
                let mut copy = over_columns_of(table, &source, index)?;
                let keys = copy
                    .columns
                    .iter()
                    .filter_map(|key| key.name_and_type(table));
                let included = table.columns_at(&copy.include).map(|column| &*column.name);
                let mut column_names = Vec::new();
                for name in keys.map(|(name, _)| name).chain(included) {
                    column_names.push(distinct_name(name, &column_names));
                }
                copy.name = self.default_index_name(table, &column_names);
                (copy.oid, copy.id) = (self.new_oid().await?, table.next_index);
                copy.comment = copy.comment.filter(|_| like.comments);
                table.next_index += 1;
                table.indexes.push(Arc::new(copy));
            }
        }
        Ok(())
    }

    fn default_index_name(&self, table: &TableDesc, columns: &[String]) -> String {
        let taken: Vec<String> = table
            .indexes
            .iter()
            .map(|index| index.name.clone())
            .collect();
        let columns: Vec<&str> = columns.iter().map(String::as_str).collect();
        let joined = names::index_columns(&columns);
        choose_relation_name(
            &self.change,
            table.schema,
            &table.name,
            Some(&joined),
            "idx",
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
        self.remove_index(table, index, cascade).await
    }
}
