//! The rows of user-defined functions in pg_proc and information_schema, and the `pg_get_function*` texts of all
//! functions.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::parameter_mode::ParameterMode;
use pontoon_base::privileges::Privileges;
use pontoon_bind::literal;
use pontoon_bind::routines::user_function::variadic_element;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{CatalogSnapshot, INFORMATION_SCHEMA, PG_CATALOG, PONTOON_INTERNAL};
use pontoon_catalog::settings::variables::split_names;
use pontoon_catalog::types::type_scope::shown_sql;
use pontoon_types::context::catalog::FunctionPart;
use pontoon_types::defined::user_function::{DEFAULT_COST, DEFAULT_ROWS, Language, Parameter};
use pontoon_types::load::cataloged_function;
use pontoon_types::registry::{EvalContext, Function, FunctionBody, Volatility};
use pontoon_types::{Datum, FunctionDesc, NoUserTypes, Oid, PgType, format_type};

use crate::definitions::{qualified, quoted};
use crate::domains::full_name;
use crate::information_schema::catalog;
use crate::rights::grants::acl_array;
use crate::row::*;
use crate::system::built_in::{PLPGSQL, SQL};
use crate::system::registered::listed_functions;
use crate::tables::sparse_row;
use crate::type_shape::shape;

/// The OID of pg_proc.
pub(crate) const PG_PROC: u32 = 1255;

type Rows = Result<Vec<Row>, SqlError>;

/// The OID and the name of a function's language.
fn language(f: &FunctionDesc) -> (u32, &'static str) {
    match f.language {
        _ if f.composition.is_some() || f.is_constructor || cataloged_function(f.oid).is_some() => {
            (12, "internal")
        }
        Language::Sql => SQL,
        Language::Plpgsql => PLPGSQL,
    }
}

/// A mode in `proargmodes`, in a definition, and in information_schema.
fn mode_names(mode: ParameterMode) -> (&'static str, &'static str, &'static str) {
    match mode {
        ParameterMode::In => ("i", "", "IN"),
        ParameterMode::Out => ("o", "OUT ", "OUT"),
        ParameterMode::InOut => ("b", "INOUT ", "INOUT"),
        ParameterMode::Variadic => ("v", "VARIADIC ", "IN"),
        ParameterMode::Table => ("t", "", "OUT"),
    }
}

/// prosrc.
fn source(f: &FunctionDesc) -> &str {
    match (&f.composition, &f.bound_body) {
        _ if f.is_constructor => "range_constructor",
        (Some(_), _) => "aggregate_dummy",
        (_, Some(_)) => "",
        _ => &f.body,
    }
}

/// `pg_get_function_sqlbody`.
fn unquoted_body(f: &FunctionDesc, cx: &dyn EvalContext) -> Option<String> {
    let (form, text) = (f.bound_body.as_ref()?, shown_sql(&f.body, cx));
    Some(
        match text.strip_prefix("SELECT ").filter(|_| form.is_expression) {
            Some(value) => format!("RETURN {value}"),
            None if text.is_empty() => "BEGIN ATOMIC\nEND".to_owned(),
            None => format!("BEGIN ATOMIC\n {text};\nEND"),
        },
    )
}

pub(crate) fn pg_proc_row(s: &CatalogSnapshot, f: &FunctionDesc) -> Row {
    let variadic = f.parameter_types.last().filter(|_| f.is_variadic());
    let variadic = variadic
        .and_then(|ty| variadic_element(*ty))
        .unwrap_or_default();
    let mut row = vec![Datum::Oid(f.oid), Datum::text(&*f.name)];
    row.extend([f.schema, f.owner, Oid(language(f).0)].map(Datum::Oid));
    row.extend([f.cost, f.rows].map(Datum::Float4));
    row.extend([
        Datum::Oid(variadic),
        INVALID_OID,
        Datum::text(match f.as_aggregate() {
            Some(_) => "a",
            None if f.is_procedure => "p",
            None => "f",
        }),
    ]);
    row.extend(
        [
            f.is_security_definer,
            f.is_leakproof,
            f.is_strict,
            f.returns_set,
        ]
        .map(Datum::Bool),
    );
    row.extend([f.volatility, f.parallel].map(|letter| Datum::text(letter.to_string())));
    row.extend([f.parameter_types.len(), f.defaults.len()].map(count_int2));
    let inputs = f.parameter_types.iter().copied().map(Datum::Oid);
    let of_all = |is_shown: bool, element, item: fn(Parameter<'_>) -> Datum| match is_shown {
        true => array(element, f.parameters().map(item).collect()),
        false => NULL,
    };
    let (has_modes, has_names) = (
        !f.modes.is_empty(),
        f.parameters().any(|own| !own.name.is_empty()),
    );
    row.extend([
        Datum::Oid(if f.is_procedure && !f.outputs.is_empty() {
            Oid::RECORD
        } else {
            f.result
        }),
        vector(Oid::OID, inputs.collect()),
        of_all(has_modes, Oid::OID, |own| Datum::Oid(own.ty)),
        of_all(has_modes, Oid::CHAR, |own| {
            Datum::text(mode_names(own.mode).0)
        }),
        of_all(has_names, Oid::TEXT, |own| Datum::text(own.name)),
        text_or_null((!f.defaults.is_empty()).then(|| f.defaults.join(", "))),
    ]);
    let settings = f
        .settings
        .iter()
        .map(|(name, value)| Datum::text(format!("{name}={value}")));
    let settings = if f.settings.is_empty() {
        NULL
    } else {
        array(Oid::TEXT, settings.collect())
    };
    row.extend([
        NULL,
        Datum::text(source(f)),
        NULL,
        text_or_null(f.bound_body.as_ref().map(|_| &*f.body)),
        settings,
        acl_array(s, f.grants.acl.as_ref()),
    ]);
    row
}

/// The name that tells overloads apart in information_schema.
pub(crate) fn specific_name(f: &FunctionDesc) -> Datum {
    Datum::text(format!("{}_{}", f.name, f.oid.0))
}

pub(crate) fn schema_name<'a>(s: &'a CatalogSnapshot, f: &FunctionDesc) -> &'a str {
    match f.schema {
        PG_CATALOG => "pg_catalog",
        INFORMATION_SCHEMA => "information_schema",
        PONTOON_INTERNAL => "pontoon_internal",
        other => s.schemas.get(&other).map_or("", |schema| &schema.name),
    }
}

/// A built-in function, as far as information_schema describes it.
fn described_built_in(f: &'static Function, schema: Oid) -> FunctionDesc {
    let parameter_types = f.parameter_types();
    let outputs = match &f.body {
        FunctionBody::Set { columns, .. } if columns.len() > 1 => *columns,
        _ => &[],
    };
    let mut modes = vec![ParameterMode::In; f.args.len()];
    modes.extend(f.variadic.map(|_| ParameterMode::Variadic));
    modes.extend(outputs.iter().map(|_| ParameterMode::Out));
    FunctionDesc {
        oid: f.oid,
        name: f.qualified().1.to_owned(),
        schema,
        owner: Oid(10),
        parameter_names: vec![String::new(); parameter_types.len()],
        parameter_types,
        outputs: outputs
            .iter()
            .map(|(name, ty)| ((*name).to_owned(), *ty))
            .collect(),
        modes,
        result: f.result,
        body: f.qualified().1.to_owned(),
        volatility: if f.volatility == Volatility::Immutable {
            'i'
        } else {
            'v'
        },
        is_strict: f.strict,
        ..FunctionDesc::default()
    }
}

/// The built-in functions, and the routines of a database.
pub(crate) fn all_routines(s: &CatalogSnapshot) -> impl Iterator<Item = Arc<FunctionDesc>> {
    let built_in = listed_functions(s).map(|(f, schema)| Arc::new(described_built_in(f, schema)));
    built_in.chain(s.functions.values().filter(|f| f.is_routine()).cloned())
}

/// The functions that the current role owns or may call.
pub(crate) fn accessible<'a>(
    s: &'a CatalogSnapshot,
    cx: &dyn EvalContext,
) -> impl Iterator<Item = Arc<FunctionDesc>> + 'a {
    let rights = s.rights(cx.current_role());
    all_routines(s).filter(move |f| {
        !s.functions.contains_key(&f.oid)
            || rights.has_privileges_of(f.owner)
            || rights.has(&Securable::Function(Arc::clone(f)), Privileges::EXECUTE)
    })
}

/// `routine_type`, which is NULL for an aggregate or a window function.
fn routine_type(f: &FunctionDesc) -> Datum {
    match cataloged_function(f.oid).map(|built_in| &built_in.body) {
        Some(FunctionBody::Aggregate(_) | FunctionBody::Window { .. }) => NULL,
        _ if f.as_aggregate().is_some() => NULL,
        _ => Datum::text(f.kind_name().to_uppercase()),
    }
}

/// `information_schema.routines`.
pub(crate) fn routines(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    let row = |f: Arc<FunctionDesc>| {
        let f = &*f;
        let (schema, text) = (schema_name(s, f), Datum::text);
        let body = text_or_null(rights.has_privileges_of(f.owner).then_some(source(f)));
        let kind = if language(f) == SQL {
            "SQL"
        } else {
            "EXTERNAL"
        };
        let security = if f.is_security_definer {
            "DEFINER"
        } else {
            "INVOKER"
        };
        let of_function = |value| if f.is_procedure { NULL } else { value };
        sparse_row(
            ("information_schema", "routines"),
            &[
                (
                    "specific_catalog",
                    &[catalog(s), text(schema), specific_name(f)],
                ),
                (
                    "routine_catalog",
                    &[catalog(s), text(schema), text(&f.name), routine_type(f)],
                ),
                (
                    "data_type",
                    &[Datum::text(shape(PgType::new(f.result)).data_type)].map(of_function),
                ),
                ("type_udt_catalog", &full_name(s, f.result).map(of_function)),
                (
                    "dtd_identifier",
                    &[of_function(text("0")), text(kind), body],
                ),
                (
                    "external_language",
                    &[Datum::text(language(f).1.to_uppercase()), text("GENERAL")],
                ),
                ("is_deterministic", &[yes_or_no(f.volatility == 'i')]),
                ("sql_data_access", &[text("MODIFIES")]),
                ("is_null_call", &[of_function(yes_or_no(f.is_strict))]),
                ("schema_level_routine", &[yes_or_no(true), Datum::Int4(0)]),
                ("security_type", &[text(security)]),
                ("as_locator", &[yes_or_no(false)]),
                ("is_udt_dependent", &[yes_or_no(false)]),
            ],
        )
    };
    Ok(accessible(s, cx).map(row).collect())
}

/// `information_schema.parameters`.
pub(crate) fn parameters(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for f in accessible(s, cx) {
        let f = &*f;
        for (
            number,
            Parameter {
                mode,
                name,
                ty,
                default,
            },
        ) in (1..).zip(f.parameters())
        {
            rows.push(sparse_row(
                ("information_schema", "parameters"),
                &[
                    (
                        "specific_catalog",
                        &[catalog(s), Datum::text(schema_name(s, f)), specific_name(f)],
                    ),
                    ("ordinal_position", &[Datum::Int4(number)]),
                    (
                        "parameter_mode",
                        &[mode_names(mode).2, "NO", "NO"].map(Datum::text),
                    ),
                    (
                        "parameter_name",
                        &[text_or_null((!name.is_empty()).then_some(name))],
                    ),
                    (
                        "data_type",
                        &[Datum::text(shape(PgType::new(ty)).data_type)],
                    ),
                    ("udt_catalog", &full_name(s, ty)),
                    ("dtd_identifier", &[Datum::text(number.to_string())]),
                    (
                        "parameter_default",
                        &[text_or_null(default.map(|sql| shown_sql(sql, cx)))],
                    ),
                ],
            ));
        }
    }
    Ok(rows)
}

/// The parameters and the result of a function, as in its definition.
fn heading(f: &FunctionDesc, with_defaults: bool, cx: &dyn EvalContext) -> (String, String) {
    let type_name = |ty| format_type::without_typmod(ty, cx.types());
    let text = |own: Parameter<'_>| {
        let name = (!own.name.is_empty()).then(|| format!("{} ", quoted(own.name)));
        let default = own
            .default
            .filter(|_| with_defaults)
            .map(|sql| format!(" DEFAULT {}", shown_sql(sql, cx)));
        [
            if f.is_procedure && own.mode == ParameterMode::In {
                "IN "
            } else {
                mode_names(own.mode).1
            },
            &name.unwrap_or_default(),
            &type_name(own.ty),
            &default.unwrap_or_default(),
        ]
        .concat()
    };
    let [parameters, columns] = [false, true].map(|of_table| {
        Vec::from_iter(
            f.parameters()
                .filter(|own| (own.mode == ParameterMode::Table) == of_table)
                .map(text),
        )
        .join(", ")
    });
    let result = match f.returns_set {
        true if columns.is_empty() => format!("SETOF {}", type_name(f.result)),
        true => format!("TABLE({columns})"),
        false => type_name(f.result),
    };
    (parameters, result)
}

/// Evaluates `pg_get_functiondef` or one of `pg_get_function_*`.
pub(crate) fn describe(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    inquiry: FunctionPart,
    oid: Oid,
) -> Option<String> {
    let (arguments, result) = match s.functions.get(&oid) {
        Some(f) => heading(f, inquiry != FunctionPart::IdentityArguments, cx),
        None => cataloged_function(oid).map(|f| (function_arguments(f), function_result(f)))?,
    };
    match inquiry {
        FunctionPart::Arguments | FunctionPart::IdentityArguments => Some(arguments),
        FunctionPart::Result => s
            .functions
            .get(&oid)
            .is_none_or(|f| !f.is_procedure)
            .then_some(result),
        FunctionPart::Whole => s
            .functions
            .get(&oid)
            .filter(|f| f.composition.is_none())
            .map(|f| {
                let (name, rest) = (
                    qualified(schema_name(s, f), &f.name),
                    options_and_body(f, cx),
                );
                match f.is_procedure {
                    true => format!("CREATE OR REPLACE PROCEDURE {name}({arguments})\n{rest}"),
                    false => format!(
                        "CREATE OR REPLACE FUNCTION {name}({arguments})\n RETURNS {result}\n{rest}"
                    ),
                }
            }),
        FunctionPart::SqlBody => unquoted_body(s.functions.get(&oid)?, cx),
    }
}

/// The default of the parameter with a number, from 1.
pub(crate) fn default_text(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    function: Oid,
    number: Option<&Datum>,
) -> Option<String> {
    let at = usize::try_from(number?.as_i64()? - 1).ok()?;
    Some(shown_sql(
        s.functions.get(&function)?.parameters().nth(at)?.default?,
        cx,
    ))
}

fn options_and_body(f: &FunctionDesc, cx: &dyn EvalContext) -> String {
    let options = [
        (f.volatility == 'i', " IMMUTABLE"),
        (f.volatility == 's', " STABLE"),
        (f.parallel == 's', " PARALLEL SAFE"),
        (f.parallel == 'r', " PARALLEL RESTRICTED"),
        (f.is_strict, " STRICT"),
        (f.is_security_definer, " SECURITY DEFINER"),
        (f.is_leakproof, " LEAKPROOF"),
        (f.cost != DEFAULT_COST, &format!(" COST {}", f.cost)),
        (
            f.returns_set && f.rows != DEFAULT_ROWS,
            &format!(" ROWS {}", f.rows),
        ),
    ];
    let mut options = String::from_iter(
        options
            .into_iter()
            .filter_map(|(is_set, text)| is_set.then_some(text)),
    );
    options.extend((!options.is_empty()).then_some('\n'));
    for (name, value) in &f.settings {
        let values = split_names(value)
            .into_iter()
            .find(|_| name == "search_path")
            .unwrap_or_else(|| vec![value.clone()]);
        let values = Vec::from_iter(values.iter().map(|value| literal(value))).join(", ");
        options.push_str(&format!(" SET {} TO {values}\n", quoted(name)));
    }
    if let Some(body) = unquoted_body(f, cx) {
        return format!(" LANGUAGE sql\n{options}{body}\n");
    }
    let mut quote = format!("${}", f.kind_name());
    while f.body.contains(&quote) {
        quote.push('x');
    }
    format!(
        " LANGUAGE {}\n{options}AS {quote}${}{quote}$\n",
        language(f).1,
        f.body
    )
}

fn type_text(ty: Oid) -> String {
    format_type(PgType::new(ty), &NoUserTypes)
}

fn function_arguments(f: &'static Function) -> String {
    let args = f.parameter_types();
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
