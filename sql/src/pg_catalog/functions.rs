//! The rows of user-defined functions in pg_proc and information_schema, and the `pg_get_function*` texts of all
//! functions.

use std::sync::Arc;

use super::definitions::{qualified, quoted};
use super::domains::full_name;
use super::grants::acl_array;
use super::information_schema::catalog;
use super::registered::arguments;
use super::row::*;
use super::tables::sparse_row;
use super::type_shape::shape;
use crate::catalog::desc::CatalogSnapshot;
use crate::catalog::securable::Securable;
use crate::error::SqlError;
use crate::types::acl::Privileges;
use crate::types::load::cataloged_function;
use crate::types::registry::{EvalContext, Function, FunctionBody};
use crate::types::user_function::DEFAULT_COST;
use crate::types::{Datum, FunctionDesc, NoUserTypes, Oid, PgType, format_type};

/// The OID of pg_proc.
pub(super) const PG_PROC: u32 = 1255;
/// The OID of `sql` in pg_language.
const SQL_LANGUAGE: Oid = Oid(14);

type Rows = Result<Vec<Row>, SqlError>;

pub(super) fn pg_proc_row(s: &CatalogSnapshot, f: &FunctionDesc) -> Row {
    let mut row = vec![Datum::Oid(f.oid), Datum::text(&*f.name)];
    row.extend([f.schema, f.owner, SQL_LANGUAGE].map(Datum::Oid));
    row.extend([
        Datum::Float4(f.cost),
        Datum::Float4(0.0),
        INVALID_OID,
        INVALID_OID,
        Datum::text("f"),
    ]);
    row.extend([false, f.is_leakproof, f.is_strict, false].map(Datum::Bool));
    row.extend([f.volatility, f.parallel].map(|letter| Datum::text(letter.to_string())));
    row.extend([
        count_int2(f.parameter_types.len()),
        Datum::Int2(0),
        Datum::Oid(f.result),
    ]);
    let types = vector(
        Oid::OID,
        f.parameter_types.iter().copied().map(Datum::Oid).collect(),
    );
    let names = match f.parameter_names.iter().all(String::is_empty) {
        true => NULL,
        false => array(
            Oid::TEXT,
            f.parameter_names
                .iter()
                .map(|name| Datum::text(&**name))
                .collect(),
        ),
    };
    row.extend([types, NULL, NULL, names, NULL, NULL, Datum::text(&*f.body)]);
    row.extend([NULL, NULL, NULL, acl_array(s, f.grants.acl.as_ref())]);
    row
}

/// The name that tells overloads apart in information_schema.
pub(super) fn specific_name(f: &FunctionDesc) -> Datum {
    Datum::text(format!("{}_{}", f.name, f.oid.0))
}

fn schema_name<'a>(s: &'a CatalogSnapshot, f: &FunctionDesc) -> &'a str {
    s.schemas.get(&f.schema).map_or("", |schema| &schema.name)
}

/// The functions that the current role owns or may call.
fn accessible<'a>(
    s: &'a CatalogSnapshot,
    cx: &dyn EvalContext,
) -> impl Iterator<Item = &'a Arc<FunctionDesc>> {
    let rights = s.rights(cx.current_role());
    s.functions.values().filter(move |f| {
        rights.has_privileges_of(f.owner)
            || rights.has(&Securable::Function(Arc::clone(f)), Privileges::EXECUTE)
    })
}

/// `information_schema.routines`.
pub(super) fn routines(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    let row = |f: &Arc<FunctionDesc>| {
        let (schema, text) = (schema_name(s, f), Datum::text);
        let body = text_or_null(rights.has_privileges_of(f.owner).then_some(&*f.body));
        sparse_row(
            ("information_schema", "routines"),
            &[
                (
                    "specific_catalog",
                    &[catalog(s), text(schema), specific_name(f)],
                ),
                (
                    "routine_catalog",
                    &[catalog(s), text(schema), text(&f.name), text("FUNCTION")],
                ),
                (
                    "data_type",
                    &[Datum::text(shape(PgType::new(f.result)).data_type)],
                ),
                ("type_udt_catalog", &full_name(s, f.result)),
                ("dtd_identifier", &[text("0"), text("SQL"), body]),
                ("external_language", &[text("SQL"), text("GENERAL")]),
                ("is_deterministic", &[yes_or_no(f.volatility == 'i')]),
                ("sql_data_access", &[text("MODIFIES")]),
                ("is_null_call", &[yes_or_no(f.is_strict)]),
                ("schema_level_routine", &[yes_or_no(true), Datum::Int4(0)]),
                ("security_type", &[text("INVOKER")]),
                ("as_locator", &[yes_or_no(false)]),
                ("is_udt_dependent", &[yes_or_no(false)]),
            ],
        )
    };
    Ok(accessible(s, cx).map(row).collect())
}

/// `information_schema.parameters`.
pub(super) fn parameters(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for f in accessible(s, cx) {
        for (number, (name, ty)) in (1..).zip(f.parameter_names.iter().zip(&f.parameter_types)) {
            rows.push(sparse_row(
                ("information_schema", "parameters"),
                &[
                    (
                        "specific_catalog",
                        &[catalog(s), Datum::text(schema_name(s, f)), specific_name(f)],
                    ),
                    ("ordinal_position", &[Datum::Int4(number)]),
                    ("parameter_mode", &["IN", "NO", "NO"].map(Datum::text)),
                    (
                        "parameter_name",
                        &[text_or_null((!name.is_empty()).then_some(&**name))],
                    ),
                    (
                        "data_type",
                        &[Datum::text(shape(PgType::new(*ty)).data_type)],
                    ),
                    ("udt_catalog", &full_name(s, *ty)),
                    ("dtd_identifier", &[Datum::text(number.to_string())]),
                ],
            ));
        }
    }
    Ok(rows)
}

/// Evaluates `pg_get_functiondef` or one of `pg_get_function_*`.
pub(super) fn describe(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    inquiry: &str,
    oid: Oid,
) -> Option<String> {
    let type_name = |ty: &Oid| format_type::without_typmod(*ty, cx.types());
    let (arguments, result) =
        match s.functions.get(&oid) {
            Some(f) => {
                let parameters = f.parameter_names.iter().zip(&f.parameter_types).map(
                    |(name, ty)| match &**name {
                        "" => type_name(ty),
                        name => format!("{} {}", quoted(name), type_name(ty)),
                    },
                );
                (Vec::from_iter(parameters).join(", "), type_name(&f.result))
            }
            None => cataloged_function(oid).map(|f| (function_arguments(f), function_result(f)))?,
        };
    match inquiry {
        "pg_get_function_arguments" | "pg_get_function_identity_arguments" => Some(arguments),
        "pg_get_function_result" => Some(result),
        "pg_get_functiondef" => s.functions.get(&oid).map(|f| {
            let (name, rest) = (qualified(schema_name(s, f), &f.name), options_and_body(f));
            format!("CREATE OR REPLACE FUNCTION {name}({arguments})\n RETURNS {result}\n{rest}")
        }),
        _ => None,
    }
}

fn options_and_body(f: &FunctionDesc) -> String {
    let options = [
        (f.volatility == 'i', " IMMUTABLE"),
        (f.volatility == 's', " STABLE"),
        (f.parallel == 's', " PARALLEL SAFE"),
        (f.parallel == 'r', " PARALLEL RESTRICTED"),
        (f.is_strict, " STRICT"),
        (f.is_leakproof, " LEAKPROOF"),
        (f.cost != DEFAULT_COST, &format!(" COST {}", f.cost)),
    ];
    let mut options = String::from_iter(
        options
            .into_iter()
            .filter_map(|(is_set, text)| is_set.then_some(text)),
    );
    options.extend((!options.is_empty()).then_some('\n'));
    let mut quote = "$function".to_owned();
    while f.body.contains(&quote) {
        quote.push('x');
    }
    format!(" LANGUAGE sql\n{options}AS {quote}${}{quote}$\n", f.body)
}

fn type_text(ty: Oid) -> String {
    format_type(PgType::new(ty), &NoUserTypes)
}

fn function_arguments(f: &'static Function) -> String {
    let args = arguments(f);
    let last = args.len().saturating_sub(1);
    let words = args.iter().enumerate().map(|(i, ty)| {
        let variadic = f.variadic.is_some() && i == last;
        format!(
            "{}{}",
            if variadic { "VARIADIC " } else { "" },
            type_text(*ty)
        )
    });
    let mut words: Vec<String> = words.collect();
    if let FunctionBody::Set { columns, .. } = &f.body
        && columns.len() > 1
    {
        words.extend(
            columns
                .iter()
                .map(|(name, ty)| format!("OUT {} {}", quoted(name), type_text(*ty))),
        );
    }
    words.join(", ")
}

fn function_result(f: &'static Function) -> String {
    match &f.body {
        FunctionBody::Set { columns, .. } if columns.len() > 1 => "SETOF record".to_owned(),
        FunctionBody::Set { .. } => format!("SETOF {}", type_text(f.result)),
        _ => type_text(f.result),
    }
}
