//! Shared binding for INSERT, UPDATE and DELETE: the target table and its alias, defaults and generated columns.
//! A write is bound to a source query and an action on each row.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{ColumnDesc, RelationKind, TableDesc};
use pontoon_parse::lexer::char_position;
use pontoon_types::{Datum, Oid, PgType};
use sqlparser::ast::{Expr as Ast, Ident};

use crate::context::Binder;
use crate::expressions::coerce::{Assignee, Context};
use crate::queries::from::Relation;
use crate::scope::names::{Clause, Level, NamedColumn, NamedTable, Namespace};
use crate::scope::table_oid::TableOid;
use crate::syntax::position::strip_parens;
use crate::tree::{Column, Expr};

/// The tests of a new row, which follow its BEFORE triggers and generated columns. Each is true or raises an error.
#[derive(Clone, Debug, Default)]
pub struct RowTests {
    /// The columns that stand for the row, by position.
    pub row: Vec<(usize, Column)>,
    /// Precedes the constraints.
    pub policies: Option<Expr>,
    /// The CHECK OPTIONs of views, which follow the constraints.
    pub check_options: Vec<Expr>,
}

impl RowTests {
    /// No tests yet, for the row in these columns.
    pub(crate) fn of_row(row: Vec<(usize, Column)>) -> Self {
        Self {
            row,
            ..Self::default()
        }
    }

    /// All tests.
    pub fn iter(&self) -> impl Iterator<Item = &Expr> {
        self.policies.iter().chain(&self.check_options)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        self.policies.iter_mut().chain(&mut self.check_options)
    }

    /// Whether every row passes.
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }
}

pub(crate) fn is_default(e: &Ast) -> bool {
    pontoon_parse::forms::is_default(strip_parens(e))
}

pub(crate) fn column_position(t: &TableDesc, name: &Ident) -> Result<usize, SqlError> {
    t.live_columns()
        .find(|(_, c)| c.name == name.value)
        .map(|(i, _)| i)
        .ok_or_else(|| {
            SqlError::new(
                SqlState::UNDEFINED_COLUMN,
                format!(
                    "column \"{}\" of relation \"{}\" does not exist",
                    name.value, t.name
                ),
            )
            .at(char_position(name.span.start))
        })
}

pub(crate) fn column(t: &TableDesc, position: usize) -> Result<&ColumnDesc, SqlError> {
    t.columns
        .get(position)
        .ok_or_else(|| SqlError::internal("column position"))
}

/// The scope entry for a table under `alias`. `columns` pairs positions in `t.columns` with the bound columns
/// that their names resolve to. The hidden row id (attnum 0) is left out. The position after the table's
/// columns is `tableoid`, as in a scan of the table with its partitions or inheriting tables.
pub(crate) fn scope_entry(
    t: &Arc<TableDesc>,
    alias: &str,
    columns: &[(usize, Column)],
) -> NamedTable {
    NamedTable {
        alias: alias.to_owned(),
        schema: (alias == t.name).then(|| t.schema_name.clone()),
        columns: columns
            .iter()
            .filter_map(|(i, c)| {
                let desc = t.columns.get(*i).filter(|d| d.attnum != 0)?;
                Some(NamedColumn {
                    name: Arc::clone(&c.name),
                    expr: Expr::Column(c.id, c.ty),
                    origin: Some((t.oid, desc.attnum)),
                    watch: None,
                })
            })
            .collect(),
        table: Some(Arc::clone(t)),
        lockable_keys: Vec::new(),
        is_scalar_function: false,
        is_relation: true,
        whole_row: None,
        position: 0,
        table_oid: match columns
            .iter()
            .find(|(position, _)| *position == t.columns.len())
        {
            Some((_, column)) => Some(TableOid::of_column(column, t.oid)),
            None => (!t.is_partitioned()).then(|| TableOid::constant(t.oid)),
        },
        row_version: None,
        match_marker: None,
    }
}

impl Binder<'_> {
    /// Checks that a write may change the table. The tables that it may read or write through partitions and
    /// foreign keys become dependencies of the statement.
    pub(crate) fn writable(&self, relation: Relation) -> Result<Arc<TableDesc>, SqlError> {
        match relation {
            Relation::Table(t) if t.is_materialized() => {
                let message = format!("cannot change materialized view \"{}\"", t.name);
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
            }
            Relation::Table(t) if t.kind == RelationKind::Table => {
                if t.has_checks_after_write() || t.is_in_tree() {
                    self.uses.add_tables(self.cx.catalog.tables_of_write(&t));
                }
                Ok(t)
            }
            Relation::Table(t) if self.cx.catalog.sequences.contains_key(&t.oid) => {
                let message = format!("cannot change sequence \"{}\"", t.name);
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
            }
            // Other commands write through the view.
            Relation::Table(t) => {
                let message = format!("cannot execute MERGE on relation \"{}\"", t.name);
                Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                    .with_detail("This operation is not supported for views."))
            }
            Relation::Virtual(v) => Err(SqlError::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                format!("permission denied: \"{}\" is a system catalog", v.name),
            )),
        }
    }

    /// An expression that casts the parameter `$1` from type `from` to type `to` as an assignment does. Foreign
    /// key checks and actions evaluate it to convert a key value.
    pub fn assigned_parameter(&mut self, from: PgType, to: PgType) -> Result<Expr, SqlError> {
        self.coerce(Expr::Param(0, from), to, Context::Assignment, 0)
    }

    /// The default expression of a column.
    pub fn default_of(&mut self, t: &TableDesc, position: usize) -> Result<Expr, SqlError> {
        let c = column(t, position)?;
        // Reference the sequence by OID, so that renames and the search path do not matter.
        if c.takes_own_sequence()
            && let Some(sequence) = c.sequence
        {
            let arg = Expr::Const(Datum::Oid(sequence), PgType::new(Oid::REGCLASS));
            let call = self.internal_call("nextval", vec![arg], PgType::new(Oid::INT8))?;
            return self.coerce(call, c.ty, Context::Assignment, 0);
        }
        match self.cx.catalog.default_of(c) {
            Some(text) => {
                let ast = pontoon_parse::expression(text)?;
                let level = Level::new(Namespace::default(), None);
                level.clause.set(Clause::Plain("DEFAULT expressions"));
                let bound = self.unrecorded(|binder| {
                    binder.in_stored_sql(|binder| binder.expr(&ast, &level))
                })?;
                let bound = self.coerce_assign(bound, c.ty, 0, Assignee::Default(&c.name));
                bound.map_err(|mut e| {
                    e.0.position = None;
                    e
                })
            }
            None => Ok(Expr::Const(Datum::Null, c.ty)),
        }
    }

    /// The expression of a generated column over these columns of the table.
    pub(crate) fn generated(
        &mut self,
        t: &TableDesc,
        text: &str,
        ty: PgType,
        columns: &[(usize, Column)],
    ) -> Result<Expr, SqlError> {
        let ast = pontoon_parse::expression(text)?;
        let columns: Vec<Column> = columns.iter().map(|(_, c)| c.clone()).collect();
        columns
            .iter()
            .for_each(|column| self.columns.declare_collation(column));
        let level = Level::new(Namespace::of_columns(&t.name, &columns), None);
        level
            .clause
            .set(Clause::Plain("column generation expressions"));
        let bound =
            self.unrecorded(|binder| binder.in_stored_sql(|binder| binder.expr(&ast, &level)))?;
        self.coerce(bound, ty, Context::Assignment, 0)
    }

    /// The positions and expressions of all generated columns, over the columns of the new `row`.
    pub fn generated_values(
        &mut self,
        t: &TableDesc,
        row: &[(usize, Column)],
    ) -> Result<Vec<(usize, Expr)>, SqlError> {
        let mut values = Vec::new();
        for (position, c) in t.live_columns() {
            if let Some(text) = &c.generated {
                values.push((position, self.generated(t, text, c.ty, row)?));
            }
        }
        Ok(values)
    }

    /// A new column for the hidden row id of a table that has one, with its position.
    pub(crate) fn row_id_column(&mut self, t: &TableDesc) -> Option<(usize, Column)> {
        let position = t.row_id()?;
        Some((position, self.table_column(t.columns.get(position)?)))
    }

    /// Notes what the generated columns need and call. The executor computes them.
    pub(crate) fn note_generated(
        &mut self,
        t: &TableDesc,
        row: &[(usize, Column)],
    ) -> Result<(), SqlError> {
        self.generated_values(t, row).map(drop)
    }
}
