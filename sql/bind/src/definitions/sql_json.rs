//! Prints the internal function of SQL/JSON in the syntax from which the binder has made its call.

use pontoon_base::error::SqlError;
use pontoon_types::defined::catalog_text::{self, string_literal};
use pontoon_types::{Datum, Oid, PgType};

use super::deparse::{Deparser, identifier};
use crate::tree::Expr;

impl Deparser<'_> {
    pub(super) fn sql_json_call(&self, args: &[Expr]) -> Result<String, SqlError> {
        let [
            Expr::Const(Datum::Text(form), _),
            Expr::Const(Datum::Oid(oid), _),
            Expr::Const(Datum::Int4(typmod), _),
            Expr::Const(Datum::Text(clauses), _),
            operands @ ..,
        ] = args
        else {
            return Err(SqlError::internal("the arguments of SQL/JSON"));
        };
        let returning = format!(
            "RETURNING {}",
            catalog_text::type_name(PgType::with_typmod(*oid, *typmod))
        );
        let returning =
            (!matches!(&**form, "JSON" | "JSON_SCALAR" | "JSON_EXISTS")).then_some(returning);
        let clauses = clauses.split_terminator(',');
        let mut words = Vec::new();
        match (&**form, operands) {
            (
                "JSON_EXISTS" | "JSON_QUERY" | "JSON_VALUE",
                [document, path, on_empty, on_error, _, variables @ ..],
            ) => {
                let path = match path {
                    Expr::Const(value @ Datum::Other(_), _) => string_literal(
                        &catalog_text::value_text(value, PgType::new(Oid::JSONPATH), self.cx),
                    ),
                    other => self.print(other)?,
                };
                words.push(format!("{}, {path}", self.operand(document)?));
                for (at, [name, value]) in variables.as_chunks().0.iter().enumerate() {
                    let (Expr::Const(Datum::Text(name), _), Some(text)) = (name, words.last_mut())
                    else {
                        continue;
                    };
                    let before = if at == 0 { " PASSING " } else { ", " };
                    text.extend([before, &self.operand(value)?, " AS ", &identifier(name)]);
                }
                words.extend(returning);
                for clause in clauses {
                    words.push(match clause {
                        "DEFAULT ON EMPTY" => format!("DEFAULT {} ON EMPTY", self.print(on_empty)?),
                        "DEFAULT ON ERROR" => format!("DEFAULT {} ON ERROR", self.print(on_error)?),
                        other => other.to_owned(),
                    });
                }
            }
            (form, _) => {
                let mut parts = Vec::new();
                for group in operands.chunks(if form == "JSON_OBJECT" { 2 } else { 1 }) {
                    let texts = group.iter().map(|operand| match operand {
                        Expr::Const(Datum::Text(text), ty) if ty.oid == Oid::TEXT => {
                            Ok(string_literal(text))
                        }
                        other => self.operand(other),
                    });
                    parts.push(texts.collect::<Result<Vec<_>, _>>()?.join(" : "));
                }
                words.extend((!parts.is_empty()).then(|| parts.join(", ")));
                words.extend(clauses.map(str::to_owned).chain(returning));
            }
        }
        Ok(format!("{form}({})", words.join(" ")))
    }
}
