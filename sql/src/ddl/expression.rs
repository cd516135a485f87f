//! Expressions that descriptors hold as text: defaults, checks, generated columns. They are bound when they
//! are declared, so that a wrong one is refused then. Also renames a column in such text, and finds the
//! columns that it uses.

use sqlparser::ast;
use sqlparser::tokenizer::Token;

use super::execute::Ddl;
use crate::bind::stored::table_columns;
use crate::bind::tree::{Column, Expr};
use crate::bind::{BindContext, StoredKind, bind_stored_expression, canonical, default_value};
use crate::catalog::desc::{CatalogSnapshot, ColumnDesc, TableDesc};
use crate::catalog::index::IndexSql;
use crate::catalog::named_relations::to_store;
use crate::catalog::names;
use crate::engine::node::virtual_table;
use crate::error::{SqlError, SqlState};
use crate::parse::keywords::quoted;
use crate::parse::lexer::{Lexed, lex};
use crate::types::PgType;
use crate::types::registry::{EvalContext, Volatility};

/// Whether the expression calls a volatile function.
pub(crate) fn is_volatile(expr: &Expr) -> bool {
    calls(expr, &|v| v == Volatility::Volatile)
}

/// Whether the expression calls a function whose volatility satisfies `wanted`.
fn calls(expr: &Expr, wanted: &dyn Fn(Volatility) -> bool) -> bool {
    let own = match expr {
        Expr::Call { function, .. } => wanted(function.volatility),
        Expr::Cast {
            kind: crate::bind::tree::CastKind::Function(f),
            ..
        } => wanted(f.volatility),
        _ => false,
    };
    if own {
        return true;
    }
    let mut found = false;
    expr.for_each_child(&mut |child| found |= calls(child, wanted));
    found
}

/// The value that a column gets when none is given, bound: its default, or the next value of its
/// identity sequence; `None` for NULL and for generated columns.
pub(crate) fn column_default(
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
    let serial = column
        .default
        .as_ref()
        .is_some_and(|text| text.starts_with("nextval("));
    match column.sequence {
        Some(sequence) if serial || column.identity.is_some() => {
            let sequence = catalog
                .sequences
                .get(&sequence)
                .ok_or_else(|| SqlError::internal("a column without its sequence"))?;
            let name =
                names::quote_qualified(&sequence.schema_name, &sequence.name).replace('\'', "''");
            Ok(Some(format!("nextval('{name}'::regclass)")))
        }
        _ => Ok(catalog.default_of(column).cloned()),
    }
}

/// The displayed default of a serial column; execution references the sequence by OID.
pub(crate) fn serial_default(schema: &str, sequence: &str) -> String {
    let name = match schema {
        "public" => quoted(sequence).into_owned(),
        _ => format!("{}.{}", quoted(schema), quoted(sequence)),
    }
    .replace('\'', "''");
    format!("nextval('{name}'::regclass)")
}

impl Ddl {
    /// Binds an expression for storage; also returns the text to store.
    pub(super) fn bind_stored(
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
        canonical(&cx, expr, kind, table, columns)
    }

    /// Binds a DEFAULT; returns the text to store and the bound expression.
    pub(crate) fn bind_default(
        &mut self,
        expr: &ast::Expr,
        column: &str,
        ty: PgType,
    ) -> Result<(String, Expr), SqlError> {
        let (bound, text) = self.bind_stored(expr, StoredKind::Default(column, ty), "", &[])?;
        Ok((to_store(&text, self.catalog(), self.search_path()), bound))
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

/// Whether the token at `at` is the word `name` and can be a column: not a function name or a qualifier.
fn may_be_column(tokens: &[Lexed], at: usize, name: &str) -> bool {
    let token = |at: usize| tokens.get(at).map(|lexed| &lexed.token.token);
    matches!(token(at), Some(Token::Word(word)) if word.value == name)
        && !matches!(token(at + 1), Some(Token::LParen | Token::Period))
}

/// Renames a column in the canonical text of an expression, the form that the binder prints for storage.
pub(crate) fn rename_in_text(text: &str, old: &str, new: &str) -> Result<String, SqlError> {
    let tokens = lex(text)?;
    let (mut found, mut is_in_type) = (Vec::new(), false);
    for (at, lexed) in tokens.iter().enumerate() {
        let written = text.get(lexed.start..lexed.end).unwrap_or_default();
        let rest = text.get(lexed.end..).unwrap_or_default();
        match &lexed.token.token {
            Token::DoubleColon => is_in_type = true,
            // A keyword, which ends a type name: the lexer folds words to lower case, and canonical text has
            // upper case only in keywords outside type names.
            Token::Word(word) if word.quote_style.is_none() && word.value != written => {
                is_in_type = false
            }
            // `with time zone` continues a type name after a typmod, as in `timestamp(3) with time zone`.
            Token::Word(_) if rest.starts_with(" time zone") => is_in_type = true,
            Token::Word(_) if matches!(written, "true" | "false") => {}
            _ if !is_in_type && may_be_column(&tokens, at, old) => {
                found.push(lexed.start..lexed.end)
            }
            Token::Word(_) | Token::Period => {}
            _ => is_in_type = false,
        }
    }
    let (mut renamed, new) = (text.to_owned(), quoted(new));
    for bytes in found.into_iter().rev() {
        renamed.replace_range(bytes, &new);
    }
    Ok(renamed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_stored_text_follow_a_rename() {
        assert_eq!(
            rename_in_text("a > 0 AND lower(a) <> 'a'", "a", "B c").unwrap(),
            "\"B c\" > 0 AND lower(\"B c\") <> 'a'"
        );
        assert_eq!(rename_in_text("a(1) + x", "a", "b").unwrap(), "a(1) + x");
    }
}
