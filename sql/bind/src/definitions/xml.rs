//! Prints the functions that build XML in the syntax from which the parser has made their calls.

use pontoon_base::error::SqlError;
use pontoon_parse::identifier_of_xml_name;
use pontoon_types::Datum;

use super::deparse::{Deparser, identifier};
use crate::tree::Expr;

/// The value of a text constant.
fn constant(e: &Expr) -> Option<&str> {
    match e {
        Expr::Const(Datum::Text(text), _) => Some(text),
        _ => None,
    }
}

fn name(e: &Expr) -> String {
    identifier(&identifier_of_xml_name(constant(e).unwrap_or_default()))
}

impl Deparser<'_> {
    /// Names and values in turn, as `value AS name, ...`.
    fn named_values(&self, items: &[Expr]) -> Result<String, SqlError> {
        let pairs = items.as_chunks().0.iter();
        let pairs =
            pairs.map(|[label, value]| Ok(format!("{} AS {}", self.operand(value)?, name(label))));
        Ok(pairs.collect::<Result<Vec<_>, SqlError>>()?.join(", "))
    }

    /// The call of the internal function whose name ends with `form`.
    pub(super) fn xml_call(&self, form: &str, args: &[Expr]) -> Result<Option<String>, SqlError> {
        let mut parts = Vec::new();
        match (form, args) {
            ("concat", _) => parts.push(self.list(args, ", ")?),
            ("element", [label, Expr::Row(attributes, _), Expr::Row(content, _)]) => {
                parts.push(format!("NAME {}", name(label)));
                if !attributes.is_empty() {
                    parts.push(format!("XMLATTRIBUTES({})", self.named_values(attributes)?));
                }
                parts.push(self.list(content, ", ")?);
            }
            ("forest", [Expr::Row(items, _)]) => parts.push(self.named_values(items)?),
            ("pi", [label, value @ ..]) => {
                parts.extend([format!("NAME {}", name(label)), self.list(value, "")?]);
            }
            ("root", [value, version, standalone]) => {
                let version = match version {
                    Expr::Const(Datum::Null, _) => "NO VALUE".to_owned(),
                    _ => self.print(version)?,
                };
                parts.extend([self.operand(value)?, format!("VERSION {version}")]);
                parts.extend(
                    constant(standalone).map(|own| format!("STANDALONE {}", own.to_uppercase())),
                );
            }
            _ => return Ok(None),
        }
        parts.retain(|part| !part.is_empty());
        Ok(Some(format!(
            "XML{}({})",
            form.to_uppercase(),
            parts.join(", ")
        )))
    }
}
