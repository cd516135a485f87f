//! Puts the named arguments of a call (`silent => true`) in the order of the function's parameters.
//!
//! The registry has no parameter names, so [`SIGNATURES`] lists the functions that take named arguments.

use std::sync::{Arc, LazyLock};

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::FunctionDesc;
use sqlparser::ast::{Expr as Ast, Value};

/// The default of a parameter, for a call that names a later one.
type DefaultArgument = &'static LazyLock<Ast>;

static ZERO: LazyLock<Ast> = LazyLock::new(|| constant(Value::Number("0".to_owned(), false)));
static NULL: LazyLock<Ast> = LazyLock::new(|| constant(Value::Null));
static FALSE: LazyLock<Ast> = LazyLock::new(|| constant(Value::Boolean(false)));
static TRUE: LazyLock<Ast> = LazyLock::new(|| constant(Value::Boolean(true)));
static EMPTY_OBJECT: LazyLock<Ast> =
    LazyLock::new(|| constant(Value::SingleQuotedString("{}".to_owned())));

fn constant(value: Value) -> Ast {
    Ast::Value(value.with_empty_span())
}

/// Functions that share their parameters, and those parameters in order; both separated by blanks.
const SIGNATURES: &[(&str, &str)] = &[
    ("make_interval", "years months weeks days hours mins secs"),
    ("make_date", "year month day"),
    ("make_time", "hour min sec"),
    ("make_timestamp", "year month mday hour min sec"),
    ("make_timestamptz", "year month mday hour min sec timezone"),
    ("jsonb_set", "jsonb_in path replacement create_if_missing"),
    (
        "jsonb_set_lax",
        "jsonb_in path replacement create_if_missing null_value_treatment",
    ),
    ("jsonb_insert", "jsonb_in path replacement insert_after"),
    (
        "json_strip_nulls jsonb_strip_nulls",
        "target strip_in_arrays",
    ),
    ("array_sort", "array descending nulls_first"),
    ("random", "min max"),
    ("random_normal", "mean stddev"),
    (
        "regexp_like regexp_match regexp_matches regexp_split_to_array regexp_split_to_table",
        "string pattern flags",
    ),
    ("regexp_count", "string pattern start flags"),
    ("uuidv7", "shift"),
    ("parse_ident", "str strict"),
    (
        "pontoon_watch",
        "relation after filter snapshot wait max_rows",
    ),
    (
        "pg_create_logical_replication_slot",
        "slot_name plugin temporary twophase",
    ),
    (
        "jsonb_path_exists jsonb_path_match jsonb_path_query jsonb_path_query_array \
         jsonb_path_query_first jsonb_path_exists_tz jsonb_path_match_tz jsonb_path_query_tz \
         jsonb_path_query_array_tz jsonb_path_query_first_tz",
        "target path vars silent",
    ),
];

fn default_of(function: &str, parameter: &str) -> Option<DefaultArgument> {
    match (function, parameter) {
        ("make_interval", _) | ("random_normal", "mean") => Some(&ZERO),
        ("pontoon_watch", _) => Some(&NULL),
        (_, "temporary") => Some(&FALSE),
        (_, "create_if_missing") => Some(&TRUE),
        (_, "vars") => Some(&EMPTY_OBJECT),
        _ => None,
    }
}

/// The arguments of a call, as they are written.
#[derive(Default)]
pub(crate) struct WrittenArguments<'q> {
    positional: Vec<&'q Ast>,
    named: Vec<(&'q str, &'q Ast)>,
}

impl<'q> WrittenArguments<'q> {
    /// Adds the next argument. `position` is that of the call in the SQL text.
    pub(crate) fn push(
        &mut self,
        name: Option<&'q str>,
        value: &'q Ast,
        position: usize,
    ) -> Result<(), SqlError> {
        let error = |message: String| SqlError::new(SqlState::SYNTAX_ERROR, message).at(position);
        match name {
            None if self.named.is_empty() => self.positional.push(value),
            None => {
                return Err(error(
                    "positional argument cannot follow named argument".into(),
                ));
            }
            Some(name) if self.named.iter().any(|(known, _)| *known == name) => {
                return Err(error(format!(
                    "argument name \"{name}\" used more than once"
                )));
            }
            Some(name) => self.named.push((name, value)),
        }
        Ok(())
    }

    /// The arguments as written and the names of the last, if one of the user-defined `overloads` has all those
    /// names. Otherwise [`Self::in_order`].
    pub(crate) fn arranged(
        mut self,
        function: &str,
        overloads: &[&Arc<FunctionDesc>],
        position: usize,
    ) -> Result<(Vec<&'q Ast>, Vec<&'q str>), SqlError> {
        let has_all = |names: &[String]| {
            self.named
                .iter()
                .all(|(name, _)| names.iter().any(|own| own == name))
        };
        if !overloads.iter().any(|own| has_all(&own.parameter_names)) {
            return Ok((self.in_order(function, position)?, Vec::new()));
        }
        let (names, values): (_, Vec<_>) = self.named.into_iter().unzip();
        self.positional.extend(values);
        Ok((self.positional, names))
    }

    /// The arguments in the order of the parameters, up to the last one that is written.
    pub(crate) fn in_order(
        self,
        function: &str,
        position: usize,
    ) -> Result<Vec<&'q Ast>, SqlError> {
        let (mut args, mut named) = (self.positional, self.named);
        if named.is_empty() {
            return Ok(args);
        }
        let mut signatures = SIGNATURES.iter();
        let signature = signatures.find(|(names, _)| names.split(' ').any(|name| name == function));
        let parameters = signature.map_or("", |(_, parameters)| parameters);
        let mut parameters = parameters.split(' ').skip(args.len());
        while let Some(&(pending, _)) = named.first() {
            let parameter = parameters.next().unwrap_or_default();
            args.push(
                match named.iter().position(|(name, _)| *name == parameter) {
                    Some(index) => named.remove(index).1,
                    None => match default_of(function, parameter) {
                        Some(default) if !parameter.is_empty() => LazyLock::force(default),
                        _ => return Err(no_match(function, pending).at(position)),
                    },
                },
            );
        }
        Ok(args)
    }
}

fn no_match(function: &str, name: &str) -> SqlError {
    SqlError::new(
        SqlState::UNDEFINED_FUNCTION,
        format!("function {function}({name} => unknown) does not exist"),
    )
    .with_hint(
        "No function matches the given name and argument types. You might need to add explicit type \
         casts.",
    )
}
