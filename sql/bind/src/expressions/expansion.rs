//! Expands `t.*`, `variable.*` and `(value).*` in a row constructor or in VALUES to one item for each field.

use std::borrow::Cow;
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::names::position;
use pontoon_parse::lexer::char_position;
use sqlparser::ast::{AccessExpr, Expr as Ast, Ident};

use crate::context::Binder;
use crate::definitions::deparse::identifier;
use crate::position_of;
use crate::scope::names::Level;
use crate::syntax::position::strip_parens;

pub(crate) fn is_expansion(item: &Ast) -> bool {
    match strip_parens(item) {
        Ast::CompoundFieldAccess { root, access_chain } => {
            matches!(
                strip_parens(root),
                Ast::Identifier(_) | Ast::CompoundIdentifier(_) | Ast::Value(_)
            ) && matches!(access_chain.as_slice(), [AccessExpr::Dot(Ast::Wildcard(_))])
        }
        other => matches!(other, Ast::QualifiedWildcard(..)),
    }
}

impl Binder<'_> {
    pub(crate) fn expanded<'q>(
        &mut self,
        items: &'q [Ast],
        level: &Level<'_>,
    ) -> Result<Cow<'q, [Ast]>, SqlError> {
        let Some(first) = items.iter().find(|item| is_expansion(item)) else {
            return Ok(items.into());
        };
        let refusal =
            || SqlError::unsupported("a row expansion in this place").at(position_of(first));
        // A stored query keeps the fields of its definition, which only the text of `t.*` can list.
        let is_of_table = |item| !is_expansion(item) || matches!(item, Ast::QualifiedWildcard(..));
        if self.recording.has_edits() && !items.iter().all(is_of_table) {
            return Err(refusal());
        }
        let (mut all, ident) = (Vec::new(), |name: &Arc<str>| {
            Ident::with_quote('"', &**name)
        });
        for item in items {
            match strip_parens(item) {
                Ast::QualifiedWildcard(name, star) => {
                    let (columns, mut list) = (self.star_columns(name, level)?, Vec::new());
                    let parts = || name.0.iter().filter_map(|part| part.as_ident().cloned());
                    for column in columns {
                        let parts = Vec::from_iter(parts().chain([ident(&column.name)]));
                        let words = Vec::from_iter(parts.iter().map(|own| identifier(&own.value)));
                        list.push(words.join("."));
                        all.push(Ast::CompoundIdentifier(parts));
                    }
                    if let Some(edits) = self.recording.edits() {
                        let (start, end) = (position(name), char_position(star.0.span.end));
                        if start == 0 || end <= start || list.is_empty() {
                            return Err(refusal());
                        }
                        edits.text.replace(start, end, list.join(", "));
                    }
                }
                Ast::CompoundFieldAccess { root, .. } if is_expansion(item) => {
                    let value = self.expr(root, level)?;
                    for (name, _) in self.record_fields(&value).ok_or_else(refusal)?.iter() {
                        all.push(Ast::CompoundFieldAccess {
                            root: root.clone(),
                            access_chain: vec![AccessExpr::Dot(Ast::Identifier(ident(name)))],
                        });
                    }
                }
                _ => all.push(item.clone()),
            }
        }
        Ok(all.into())
    }
}
