//! Binds the arguments of calls, and converts a whole-row argument of a JSON constructor (`to_json(t)`) to a
//! JSON object built from its columns. Record values cannot be sent between the nodes of the cluster, so this
//! lets other nodes evaluate the call in a distributed plan.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_types::registry::registry;
use pontoon_types::{ArrayValue, Datum, Oid, PgType};
use sqlparser::ast::Expr as Ast;

use crate::context::Binder;
use crate::queries::match_marker::map_row;
use crate::scope::names::Level;
use crate::tree::{CastKind, Expr};

/// Whether the function turns a row into a JSON object. json_agg is excluded: it formats rows differently
/// from JSON values, so it needs the record itself, which carries its column names.
fn makes_json(name: &str) -> bool {
    matches!(
        name,
        "row_to_json"
            | "to_json"
            | "to_jsonb"
            | "jsonb_agg"
            | "json_object_agg"
            | "jsonb_object_agg"
            | "json_build_object"
            | "jsonb_build_object"
            | "json_build_array"
            | "jsonb_build_array"
    )
}

impl Binder<'_> {
    /// Binds the arguments of the function `name`; whole rows become JSON objects if it [`makes_json`].
    pub(crate) fn bind_arguments(
        &mut self,
        name: &str,
        args: &[&Ast],
        level: &Level<'_>,
    ) -> Result<Vec<Expr>, SqlError> {
        let mut bound = self.bind_all(args, level)?;
        if let (Some(first), Some(written)) = (bound.first_mut(), args.first())
            && (name.contains("populate_record") || matches!(name, "pg_typeof" | "array_agg"))
        {
            *first = self.with_row_type(written, first.clone(), level)?;
        }
        if !makes_json(name) || (name == "row_to_json" && args.len() != 1) {
            return Ok(bound);
        }
        let [function] = registry().functions_named("pontoon_json_row") else {
            return Ok(bound);
        };
        for expr in &mut bound {
            let arg = std::mem::replace(expr, Expr::Row(Vec::new(), None));
            *expr = map_row(arg, |items, names| {
                let names = names.iter().map(|n| Datum::Text(Arc::clone(n))).collect();
                let names = ArrayValue::vector(Oid::TEXT, names);
                let mut call = vec![Expr::Const(
                    Datum::Array(Arc::new(names)),
                    PgType::new(Oid::TEXT_ARRAY),
                )];
                call.extend(items.into_iter().map(
                    |item| match function.wants_text_of(item.ty()) {
                        true => self.cast(item, CastKind::InOut, Oid::TEXT, true),
                        false => item,
                    },
                ));
                self.make_call(function, call, PgType::new(Oid::JSON), None)
            });
        }
        Ok(bound)
    }
}

/// The name of the function to call: `to_json` for a `row_to_json` whose row is already a JSON object,
/// otherwise `name`.
pub(crate) fn json_variant<'a>(name: &'a str, args: &[Expr]) -> &'a str {
    match args {
        [one] if name == "row_to_json" && one.ty().oid == Oid::JSON => "to_json",
        _ => name,
    }
}
