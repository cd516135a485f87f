//! [`Properties`]: what pg_proc does not say about a built-in function, but a decision depends on.
//!
//! This file derives them from the names, once. The layers above read a property, so a new function that needs
//! one is added here.

use crate::load::FunctionRow;
use crate::oid::Oid;
use crate::registry::{Comparison, Effect, Volatility};

/// The properties of one function.
#[derive(Clone, Copy, Debug)]
pub struct Properties {
    /// What it is recognised as.
    pub meaning: Meaning,
    /// Whether the order of its calls among others matters.
    pub effect: Effect,
    /// For which arguments it can fail.
    pub failure: Failure,
    /// It reads settings or the catalog, although PostgreSQL declares it immutable.
    pub reads_session: bool,
    /// It runs statements in the session, which only one thread may do.
    pub runs_statements: bool,
    /// It changes large objects, so its statement must be able to undo that.
    pub writes_rows: bool,
    /// Its result can tell the roles or sessions that call it apart.
    pub identifies_caller: bool,
    /// It stands for syntax, and PostgreSQL has no function of its name.
    pub is_internal: bool,
    pub(crate) printing: Printing,
}

/// The functions that the binder, the planner or an executor treats in a way of their own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Meaning {
    /// None of the following.
    Other,
    /// The function of a comparison operator, whatever the sort keys of its operands are.
    Comparison(Comparison),
    /// The function of an operator on two integers.
    Arithmetic(Arithmetic),
    /// A cast to an integer type.
    IntegerCast,
    /// LIKE on `text`.
    Like,
    /// LIKE on `name`.
    NameLike,
    /// `~` on `name`.
    NameRegex,
    /// NOT LIKE, `!~` and their variants.
    NegatedMatch,
    /// `starts_with`.
    StartsWith,
    /// The aggregate `min`.
    Min,
    /// The aggregate `max`.
    Max,
    /// `row_number`, `rank` and `dense_rank`, which need no later row.
    Numbering,
    /// `lag`.
    Lag,
    /// `lead`.
    Lead,
    /// `first_value`.
    FirstValue,
    /// `last_value` and `nth_value`.
    LaterValue,
    /// `generate_series`.
    Series,
    /// `unnest`.
    Unnest,
    /// `json_populate_record` and its variants.
    PopulateRecord,
    /// `set_config`.
    SetConfig,
    /// `age`.
    Age,
    /// `current_user` and `session_user`, which are written without parentheses.
    RoleKeyword,
    /// A row's `xmin`.
    Xmin,
    /// A row's `ctid`.
    Ctid,
    /// A `tid` as the bound of a range. A row's `ctid` stays as it is.
    CtidBound,
    /// Calls the function whose OID is its first argument, with the elements of its last.
    Spread,
    /// A constructor or a query of SQL/JSON.
    SqlJson,
}

/// An operator on two integers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Arithmetic {
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
    /// `%`
    Remainder,
}

/// For which arguments a function can fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// For none.
    Never,
    /// Only for its second, the pattern.
    ForPattern,
    /// For any.
    Possible,
}

/// Whether a function uses the text form of its arguments, or the padding of a `char(n)`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Printing {
    None,
    AsText,
    AsJson,
}

impl Properties {
    /// Those of a function about which nothing is known.
    pub(crate) const NONE: Self = Self {
        meaning: Meaning::Other,
        effect: Effect::None,
        failure: Failure::Possible,
        reads_session: false,
        runs_statements: false,
        writes_rows: false,
        identifies_caller: false,
        is_internal: false,
        printing: Printing::None,
    };

    /// `operator` is the name of the operator that the function implements.
    pub(crate) fn of(row: &FunctionRow, volatility: Volatility, operator: Option<&str>) -> Self {
        Self {
            meaning: meaning_of(row, operator),
            effect: effect_of(row.name, volatility),
            failure: failure_of(row),
            reads_session: reads_session(row),
            runs_statements: row.name.contains("_to_xml"),
            writes_rows: [
                "lo_creat",
                "lo_from_bytea",
                "lo_put",
                "lo_truncate",
                "lo_unlink",
                "lowrite",
            ]
            .iter()
            .any(|start| row.name.starts_with(start)),
            identifies_caller: identifies_caller(row.name),
            is_internal: row.name.starts_with("pontoon_"),
            printing: printing_of(row.name),
        }
    }
}

fn meaning_of(row: &FunctionRow, operator: Option<&str>) -> Meaning {
    if let Some(comparison) = row.comparison {
        return Meaning::Comparison(comparison);
    }
    let is_integer = |ty: &Oid| matches!(*ty, Oid::INT2 | Oid::INT4 | Oid::INT8);
    let is_on_integers = row.args.len() == 2 && row.args.iter().all(is_integer);
    match (operator, row.name) {
        (Some("+"), _) if is_on_integers => Meaning::Arithmetic(Arithmetic::Add),
        (Some("-"), _) if is_on_integers => Meaning::Arithmetic(Arithmetic::Subtract),
        (Some("*"), _) if is_on_integers => Meaning::Arithmetic(Arithmetic::Multiply),
        (Some("/"), _) if is_on_integers => Meaning::Arithmetic(Arithmetic::Divide),
        (Some("%"), _) if is_on_integers => Meaning::Arithmetic(Arithmetic::Remainder),
        (Some("!~~" | "!~~*" | "!~" | "!~*"), _) => Meaning::NegatedMatch,
        (_, "int2" | "int4" | "int8") => Meaning::IntegerCast,
        (_, "textlike") => Meaning::Like,
        (_, "namelike") => Meaning::NameLike,
        (_, "nameregexeq") => Meaning::NameRegex,
        (_, "starts_with") => Meaning::StartsWith,
        (_, "min") => Meaning::Min,
        (_, "max") => Meaning::Max,
        (_, "row_number" | "rank" | "dense_rank") => Meaning::Numbering,
        (_, "lag") => Meaning::Lag,
        (_, "lead") => Meaning::Lead,
        (_, "first_value") => Meaning::FirstValue,
        (_, "last_value" | "nth_value") => Meaning::LaterValue,
        (_, "generate_series") => Meaning::Series,
        (_, "unnest") => Meaning::Unnest,
        (_, "set_config") => Meaning::SetConfig,
        (_, "age") => Meaning::Age,
        (_, "current_user" | "session_user") => Meaning::RoleKeyword,
        (_, "pontoon_xmin") => Meaning::Xmin,
        (_, "pontoon_ctid") => Meaning::Ctid,
        (_, "pontoon_ctid_bound") => Meaning::CtidBound,
        (_, "pontoon_spread" | "pontoon_spread_immutable") => Meaning::Spread,
        (_, "pontoon_sql_json" | "pontoon_sql_json_stable") => Meaning::SqlJson,
        (_, name) if name.contains("populate_record") => Meaning::PopulateRecord,
        _ => Meaning::Other,
    }
}

/// pg_proc does not tell a volatile function that changes something from one that only observes.
fn effect_of(name: &str, volatility: Volatility) -> Effect {
    const CHANGING: [&str; 10] = [
        "set",
        "pg_advisory_",
        "pg_try_advisory_",
        "pg_notify",
        "pg_sleep",
        "lo_",
        "loread",
        "lowrite",
        "query_to_xml",
        "cursor_to_xml",
    ];
    match (name, volatility) {
        ("nextval" | "currval" | "lastval" | "setval", _) => Effect::UsesSequence,
        (_, Volatility::Volatile) if CHANGING.iter().any(|start| name.starts_with(start)) => {
            Effect::Changes
        }
        (_, Volatility::Volatile | Volatility::Stable) => Effect::Observes,
        (_, Volatility::Immutable) => Effect::None,
    }
}

fn failure_of(row: &FunctionRow) -> Failure {
    match row.name {
        "btrim" | "char_length" | "lower" | "starts_with" | "upper" => Failure::Never,
        "cardinality" | "json_typeof" | "jsonb_typeof" => Failure::Never,
        "jsonb_contains" | "jsonb_exists" => Failure::Never,
        "jsonb_object_field" | "jsonb_object_field_text" => Failure::Never,
        "length" if row.args.len() == 1 => Failure::Never,
        "textlike" | "textnlike" | "texticlike" | "texticnlike" => Failure::ForPattern,
        "textregexeq" | "textregexne" | "texticregexeq" | "texticregexne" => Failure::ForPattern,
        _ => Failure::Possible,
    }
}

fn reads_session(row: &FunctionRow) -> bool {
    match row.name {
        "age" => row.args.contains(&Oid::TIMESTAMPTZ),
        "hstore" => row.args.contains(&Oid::RECORD),
        "quote_ident" | "acldefault" | "makeaclitem" | "pg_partition_root" => true,
        _ => false,
    }
}

fn identifies_caller(name: &str) -> bool {
    match name {
        "current_user" | "session_user" | "getpgusername" | "pg_has_role" => true,
        "current_setting" | "inet_client_addr" => true,
        _ => name.ends_with("_privilege"),
    }
}

fn printing_of(name: &str) -> Printing {
    match name {
        "anytextcat" | "textanycat" | "concat" | "concat_ws" | "format" => Printing::AsText,
        "quote_literal" | "quote_nullable" | "octet_length" => Printing::AsText,
        "bpcharlike" | "bpcharnlike" | "bpchariclike" | "bpcharicnlike" => Printing::AsText,
        "bpcharregexeq" | "bpcharregexne" => Printing::AsText,
        "bpcharicregexeq" | "bpcharicregexne" => Printing::AsText,
        "json_agg" | "json_object_agg" | "jsonb_agg" | "jsonb_object_agg" => Printing::AsJson,
        "json_build_array" | "json_build_object" => Printing::AsJson,
        "jsonb_build_array" | "jsonb_build_object" => Printing::AsJson,
        "to_json" | "to_jsonb" | "pontoon_json_row" => Printing::AsJson,
        _ if name.contains("json") && name.contains("_agg") || name.contains("_sql_json") => {
            Printing::AsJson
        }
        _ => Printing::None,
    }
}

/// Whether one call may run long even on short arguments, by building large values or by searching.
pub(crate) fn is_long(name: &str, args: &[Oid]) -> bool {
    match name {
        "array_fill" | "factorial" | "format" | "lpad" | "repeat" | "replace" | "rpad" => true,
        _ if name.starts_with("pgp_sym_") || name.starts_with("lo_") => true,
        "loread" | "lowrite" => true,
        "crypt" | "xmlexists" | "xpath" | "xpath_exists" => true,
        "exp" | "ln" | "log" | "pow" | "power" | "round" | "sqrt" => args.contains(&Oid::NUMERIC),
        _ => name.contains("regex") || name == "substring" && *args == [Oid::TEXT, Oid::TEXT],
    }
}
