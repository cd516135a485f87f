//! Names of output columns that have no alias, as PostgreSQL's FigureColname gives them.

use std::sync::Arc;

use sqlparser::ast::{AccessExpr, DataType, Expr, Query, SelectItem, SetExpr};

use crate::tree::Expr as BoundExpr;

/// The fallback column name.
pub(crate) const UNNAMED: &str = "?column?";
/// Placeholder for the name of a subquery column that comes from `*`; no identifier contains NUL.
const STAR_PLACEHOLDER: &str = "\0";

/// Derives the column name of an expression. It may be a placeholder, which [`after_binding`] resolves.
pub(crate) fn of(e: &Expr) -> String {
    infer_name(e).map_or_else(|| UNNAMED.to_owned(), |(name, _)| name)
}

/// The name of an index's key, as PostgreSQL's FigureIndexColname gives it.
pub fn of_index_key(e: &Expr) -> String {
    infer_name(e).map_or_else(|| "expr".to_owned(), |(name, _)| name)
}

/// Replaces [`STAR_PLACEHOLDER`] by the name of the bound subquery's column; other names are unchanged.
pub(crate) fn after_binding(name: &str, bound: &BoundExpr) -> Arc<str> {
    match (name, bound_column(bound)) {
        (STAR_PLACEHOLDER, Some(name)) => Arc::clone(name),
        (STAR_PLACEHOLDER, None) => Arc::from(UNNAMED),
        (name, _) => Arc::from(name),
    }
}

/// The name and its strength. An enclosing cast or CASE keeps a name of strength 2 (a column, a function) and
/// replaces one of strength 1 (a type, "case") by its own.
fn infer_name(e: &Expr) -> Option<(String, u8)> {
    let strong = |s: &str| Some((s.to_owned(), 2));
    match e {
        Expr::Identifier(i) => strong(&i.value),
        Expr::CompoundIdentifier(parts) => parts.last().and_then(|i| strong(&i.value)),
        Expr::QualifiedWildcard(name, _) => strong(&name.0.last()?.as_ident()?.value),
        Expr::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain.iter().rev().find_map(|a| match a {
                AccessExpr::Dot(Expr::Identifier(i)) => Some(i.value.clone()),
                _ => None,
            });
            match field {
                Some(name) => Some((name, 2)),
                None => infer_name(root),
            }
        }
        Expr::Function(f) => match f.name.0.last().and_then(|p| p.as_ident()) {
            Some(i) => match (i.value.strip_prefix("pontoon_xml_"), i.value.as_str()) {
                (Some("is_document"), _) | (_, "pontoon_is_json") => None,
                (Some("content" | "document"), _) => strong("xmlparse"),
                (Some(form), _) => strong(&format!("xml{form}")),
                (None, name) => strong(name),
            },
            None => None,
        },
        Expr::Cast {
            expr, data_type, ..
        } => match infer_name(expr) {
            Some((name, 2)) => Some((name, 2)),
            _ => type_label(data_type).map(|n| (n, 1)),
        },
        Expr::TypedString(t) => type_label(&t.data_type).map(|n| (n, 1)),
        Expr::Collate { expr, .. } | Expr::Nested(expr) => infer_name(expr),
        Expr::Case { else_result, .. } => match else_result.as_deref().and_then(infer_name) {
            Some((name, 2)) => Some((name, 2)),
            _ => Some(("case".to_owned(), 1)),
        },
        Expr::Array(_) => strong("array"),
        Expr::Tuple(_) | Expr::Struct { .. } => strong("row"),
        Expr::Exists { .. } => strong("exists"),
        Expr::Subquery(q) => Some((subquery(q), 2)),
        _ => None,
    }
}

/// The name of a subquery's first column, or the fallback name.
fn subquery(q: &Query) -> String {
    fn first(body: &SetExpr) -> Option<String> {
        match body {
            SetExpr::Select(s) => match s.projection.first()? {
                SelectItem::ExprWithAlias { alias, .. } => Some(alias.value.clone()),
                SelectItem::UnnamedExpr(e) => Some(of(e)),
                _ => Some(STAR_PLACEHOLDER.to_owned()),
            },
            SetExpr::Query(q) => first(&q.body),
            SetExpr::SetOperation { left, .. } => first(left),
            SetExpr::Values(_) => Some("column1".to_owned()),
            _ => None,
        }
    }
    first(&q.body).unwrap_or_else(|| UNNAMED.to_owned())
}

/// The column name of a bound subquery, looking through casts and ELSE branches.
fn bound_column(e: &BoundExpr) -> Option<&Arc<str>> {
    match e {
        BoundExpr::Subquery(s) => s.columns.first().map(|c| &c.name),
        BoundExpr::Cast { arg, .. } => bound_column(arg),
        BoundExpr::Case { otherwise, .. } => bound_column(otherwise.as_deref()?),
        _ => None,
    }
}

fn type_label(ty: &DataType) -> Option<String> {
    match ty {
        DataType::Custom(name, _) => name
            .0
            .last()
            .and_then(|p| p.as_ident())
            .map(|i| i.value.clone()),
        DataType::Array(sqlparser::ast::ArrayElemTypeDef::SquareBracket(element, _)) => {
            type_label(element)
        }
        _ => None,
    }
}
