//! Expressions that descriptors hold as text: defaults, checks, generated columns. They are bound when they
//! are declared, so that a wrong one is refused then. Also compares such texts, and finds the columns that
//! they use.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::definitions::stored::{
    are_equivalent, check_calls, table_columns, without_spellings,
};
use pontoon_bind::tree::{Column, Expr};
use pontoon_bind::{BindContext, StoredKind, bind_stored_expression, canonical, default_value};
use pontoon_catalog::desc::{CatalogSnapshot, ColumnDesc, TableDesc};
use pontoon_catalog::relations::index::IndexSql;
use pontoon_catalog::stored_sql::syntax::has_syntax;
use pontoon_engine::node::virtual_table;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Oid, PgType};
use sqlparser::ast;

use crate::definitions::DefinitionForm;
use crate::execute::Ddl;

/// The value that a column gets when none is given, bound: its default, or the next value of its
/// identity sequence; `None` for NULL and for generated columns.
pub fn column_default(
    catalog: &CatalogSnapshot,
    search_path: &[String],
    eval: &dyn EvalContext,
    column: &ColumnDesc,
) -> Result<Option<Expr>, SqlError> {
    let Some(text) = default_text(catalog, column)? else {
        return Ok(None);
    };
    let cx = BindContext {
        catalog,
        search_path,
        params: &[],
        eval,
        virtual_table,
    };
    default_value(&cx, &text, column).map(Some)
}

/// The default of a column as text that means the same under any search path.
pub(crate) fn default_text(
    catalog: &CatalogSnapshot,
    column: &ColumnDesc,
) -> Result<Option<String>, SqlError> {
    match column.sequence {
        Some(sequence) if column.takes_own_sequence() => {
            match catalog.sequences.contains_key(&sequence) {
                true => Ok(Some(serial_default(sequence))),
                false => Err(SqlError::internal("a column without its sequence")),
            }
        }
        _ => Ok(catalog.default_of(column).cloned()),
    }
}

/// The default of a serial column.
pub(crate) fn serial_default(Oid(sequence): Oid) -> String {
    format!("nextval('{sequence}'::regclass)")
}

impl Ddl {
    /// Whether two stored expressions mean the same over the columns of `table`, or are both absent.
    pub(crate) fn is_same_sql(
        &self,
        table: &TableDesc,
        a: Option<&String>,
        b: Option<&String>,
    ) -> bool {
        a == b
            || a.zip(b).is_some_and(|(a, b)| {
                let catalog = Arc::new(self.catalog().clone());
                self.runner
                    .with_bind_context(&catalog, |cx| are_equivalent(cx, [a, b], &table.columns))
            })
    }

    /// Binds an expression for storage; also returns the text to store.
    pub(crate) fn bind_stored(
        &mut self,
        expr: &ast::Expr,
        kind: StoredKind<'_>,
        table: &str,
        columns: &[Column],
    ) -> Result<(Expr, String), SqlError> {
        let catalog = self.change.snapshot_so_far();
        let eval = self.runner.eval(&catalog);
        let cx = BindContext {
            catalog: &catalog,
            search_path: &self.runner.values.search_path,
            params: &[],
            eval: eval.as_ref(),
            virtual_table,
        };
        let (bound, mut text) = canonical(&cx, expr, kind, table, columns)?;
        if matches!(
            kind,
            StoredKind::Generated(..) | StoredKind::IndexKey | StoredKind::IndexPredicate
        ) {
            check_calls(&bound, &self.rights())?;
        }
        // When an earlier release renames the column `days`, it replaces both words of `days => days`.
        if self.stored_form() == DefinitionForm::Names
            && kind != StoredKind::DomainCheck
            && has_syntax(&text, "=>")
        {
            text = without_spellings(&cx, &bound, columns)?;
        }
        Ok((bound, text))
    }

    /// Runs `bind` so that a `regclass` constant can name `table` even if it is not yet written.
    pub(crate) fn with_table_visible<T>(
        &mut self,
        table: &TableDesc,
        bind: impl FnOnce(&mut Self) -> T,
    ) -> T {
        if self.catalog().tables.contains_key(&table.oid) {
            return bind(self);
        }
        self.change
            .set_unwritten(table.oid, Some(Arc::new(table.clone())));
        let bound = bind(self);
        self.change.set_unwritten(table.oid, None);
        bound
    }

    /// Binds a DEFAULT; returns the text to store and the bound expression.
    pub(crate) fn bind_default(
        &mut self,
        expr: &ast::Expr,
        column: &str,
        ty: PgType,
    ) -> Result<(String, Expr), SqlError> {
        let (bound, text) = self.bind_stored(expr, StoredKind::Default(column, ty), "", &[])?;
        Ok((text, bound))
    }

    /// Binds a CHECK; returns the text to store and the bound expression.
    pub(crate) fn bind_check(
        &mut self,
        expr: &ast::Expr,
        table: &str,
        columns: &[ColumnDesc],
    ) -> Result<(String, Expr), SqlError> {
        let columns = table_columns(columns);
        let (bound, text) = self.bind_stored(expr, StoredKind::Check, table, &columns)?;
        Ok((text, bound))
    }

    /// Binds a key expression or the predicate of an index; returns its stored and its bound form.
    pub(crate) fn bind_index_sql(
        &mut self,
        expr: &ast::Expr,
        kind: StoredKind<'_>,
        table: &TableDesc,
    ) -> Result<(IndexSql, Expr), SqlError> {
        let columns = table_columns(&table.columns);
        let (bound, text) = self.bind_stored(expr, kind, &table.name, &columns)?;
        // The owner builds the index.
        check_calls(&bound, &self.catalog().rights(table.owner))?;
        let columns = bound.columns().iter().map(|id| id.0 as usize).collect();
        Ok((IndexSql { text, columns }, bound))
    }

    /// Binds the conversion expression of ALTER COLUMN TYPE; also returns its text.
    pub(crate) fn bind_transform(
        &mut self,
        expr: &ast::Expr,
        column: &str,
        ty: PgType,
        table: &TableDesc,
    ) -> Result<(Expr, String), SqlError> {
        let columns = table_columns(&table.columns);
        self.bind_stored(
            expr,
            StoredKind::Transform(column, ty),
            &table.name,
            &columns,
        )
    }

    /// Binds the expression of a generated column; returns the text to store.
    pub(crate) fn bind_generated(
        &mut self,
        expr: &ast::Expr,
        table: &str,
        column: usize,
        columns: &[ColumnDesc],
    ) -> Result<String, SqlError> {
        let visible = table_columns(columns);
        let target = columns
            .get(column)
            .ok_or_else(|| SqlError::internal("a generated column is not in its table"))?;
        let kind = StoredKind::Generated(&target.name, target.ty);
        let (bound, text) = self.bind_stored(expr, kind, table, &visible)?;
        for used in bound.columns() {
            let position = used.0 as usize;
            let Some(used) = columns.get(position) else {
                continue;
            };
            if used.generated.is_some() || position == column {
                return Err(SqlError::new(
                    SqlState::INVALID_OBJECT_DEFINITION,
                    format!(
                        "cannot use generated column \"{}\" in column generation expression",
                        used.name
                    ),
                )
                .with_detail("A generated column cannot reference another generated column."));
            }
        }
        Ok(text)
    }

    /// The positions of columns that a stored expression uses.
    pub(crate) fn columns_used(
        &mut self,
        text: &str,
        table: &TableDesc,
    ) -> Result<Vec<usize>, SqlError> {
        let columns = table_columns(&table.columns);
        let catalog = self.change.snapshot_so_far();
        let eval = self.runner.eval(&catalog);
        let cx = BindContext {
            catalog: &catalog,
            search_path: &self.runner.values.search_path,
            params: &[],
            eval: eval.as_ref(),
            virtual_table,
        };
        let bound = bind_stored_expression(&cx, text, &columns)?;
        Ok(bound.columns().into_iter().map(|c| c.0 as usize).collect())
    }
}
