//! The input and output of `jsonpath`, the `jsonb_path_` functions, and the operators `@?` and ``.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::{InterruptCounter, catch_interrupt};
use pontoon_base::memory_limit::{self, Buffer};
use pontoon_types::body::{Args, DatumResult, Scalar, SetReturning};
use pontoon_types::datum::Datum;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::json::{Json, parse_value};
use pontoon_types::jsonpath::item::Item;
use pontoon_types::jsonpath::parser::parse;
use pontoon_types::jsonpath::tree::{JsonPath, PathExpr};
use pontoon_types::registry::EvalContext;

use super::evaluate::{Evaluated, Halt, PathEvaluator, PathScope, Sink};
use crate::binary;

/// The arguments `(target, path [, vars [, silent]])` of a call, and how it was written.
#[derive(Clone, Copy)]
struct PathCall<'a> {
    cx: &'a dyn EvalContext,
    args: &'a [Datum],
    form: Form,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Function,
    /// A function whose name ends in `_tz`.
    WithZone,
    /// An operator is always silent, and each `$name` in its path is null.
    Operator,
}

impl<'a> PathCall<'a> {
    fn new(cx: &'a dyn EvalContext, args: &'a [Datum], form: Form) -> Self {
        Self { cx, args, form }
    }

    fn is_silent(self) -> bool {
        self.form == Form::Operator || self.args.datum(3).as_bool() == Some(true)
    }

    /// `None` after an error that a silent call suppresses, such as a missing key in strict mode.
    fn run<T>(
        self,
        body: impl FnOnce(&mut PathEvaluator<'_>, &PathExpr, PathScope<'_>) -> Evaluated<T>,
    ) -> Result<Option<T>, SqlError> {
        let text = self.args.stored_text(1)?;
        let (path, with_ids) = (parse(text)?, text.contains(".keyvalue()"));
        let variables = parse_value(self.args.datum(2).as_str().unwrap_or("{}"))?;
        if !matches!(variables, Json::Object(_)) {
            return Err(
                invalid_parameter("\"vars\" argument is not an object").with_detail(
                    "Jsonpath parameters should be encoded as key-value pairs of \"vars\" object.",
                ),
            );
        }
        let variables = Item::of(variables, 1, with_ids);
        let variables = (self.form != Form::Operator).then_some(&variables);
        let root = Item::of(parse_value(self.args.text(0)?)?, 0, with_ids);
        match with_evaluator(
            self.cx,
            &path,
            (&root, variables),
            self.form == Form::WithZone,
            body,
        ) {
            Err(Halt::Mismatch(_)) if self.is_silent() => Ok(None),
            result => result.map(Some).map_err(Halt::into_error),
        }
    }

    /// The results; of a silent call, those before the first error.
    fn items(self) -> Result<Vec<Item>, SqlError> {
        let mut items = Vec::new();
        self.run(|evaluator, path, scope| {
            evaluator.evaluate(path, scope, &mut Sink::All(&mut items))
        })?;
        Ok(items)
    }

    fn exists(self) -> DatumResult {
        let exists = self.run(|evaluator, path, scope| evaluator.exists(path, scope))?;
        Ok(exists.map_or(Datum::Null, Datum::Bool))
    }

    fn matches(self) -> DatumResult {
        match self.items()?.as_slice() {
            [Item::Bool(truth)] => Ok(Datum::Bool(*truth)),
            [Item::Null] => Ok(Datum::Null),
            _ if self.is_silent() => Ok(Datum::Null),
            _ => Err(SqlError::new(
                SqlState::SINGLETON_SQL_JSON_ITEM_REQUIRED,
                "single boolean result is expected",
            )),
        }
    }

    fn first(self) -> DatumResult {
        let text = |item: &Item| Datum::Json(item.to_json().to_text().into());
        Ok(self.items()?.first().map_or(Datum::Null, text))
    }

    fn array(self) -> DatumResult {
        let (mut out, mut steps) = (Buffer::with_capacity(0)?, InterruptCounter::default());
        out.push("[")?;
        for (index, item) in self.items()?.iter().enumerate() {
            let text = item.to_json().to_text();
            steps.steps(text.len())?;
            out.push(if index == 0 { "" } else { ", " })?;
            out.push(&text)?;
        }
        out.push("]")?;
        out.finish().map(Datum::Json)
    }

    fn rows(self) -> Result<Vec<Vec<Datum>>, SqlError> {
        let (mut rows, mut steps) = (Vec::new(), InterruptCounter::default());
        for item in self.items()? {
            let text = catch_interrupt(|| item.to_json().to_text())?;
            steps.steps(text.len())?;
            memory_limit::track_retained(text.len())?;
            memory_limit::push_row(&mut rows, vec![Datum::Json(text.into())])?;
        }
        Ok(rows)
    }
}

/// Runs `body` at the root of a document.
pub(crate) fn with_evaluator<T>(
    cx: &dyn EvalContext,
    path: &JsonPath,
    (root, variables): (&Item, Option<&Item>),
    uses_zone: bool,
    body: impl FnOnce(&mut PathEvaluator<'_>, &PathExpr, PathScope<'_>) -> Evaluated<T>,
) -> Evaluated<T> {
    let mut evaluator = PathEvaluator {
        cx,
        root,
        variables,
        is_lax: path.is_lax,
        uses_zone,
        documents: 1 + i64::from(variables.is_some()),
        depth: 0,
        steps: InterruptCounter::default(),
    };
    let scope = PathScope {
        current: root,
        array_length: 0,
        is_lenient: path.is_lax,
    };
    body(&mut evaluator, &path.root, scope)
}

impl Halt {
    pub(crate) fn into_error(self) -> SqlError {
        match self {
            Self::Mismatch(error) | Self::Error(error) => error,
            Self::Found => SqlError::internal("a jsonpath result without a receiver"),
        }
    }
}

/// A body that calls a method of [`PathCall`].
macro_rules! body {
    ($method:ident, $form:ident) => {
        |cx, args| PathCall::new(cx, args, Form::$form).$method()
    };
}

pub(crate) const SCALARS: &[Scalar] = &[
    ("jsonb_path_exists", body!(exists, Function)),
    ("jsonb_path_exists_tz", body!(exists, WithZone)),
    ("jsonb_path_exists_opr", body!(exists, Operator)),
    ("jsonb_path_match", body!(matches, Function)),
    ("jsonb_path_match_tz", body!(matches, WithZone)),
    ("jsonb_path_match_opr", body!(matches, Operator)),
    ("jsonb_path_query_array", body!(array, Function)),
    ("jsonb_path_query_array_tz", body!(array, WithZone)),
    ("jsonb_path_query_first", body!(first, Function)),
    ("jsonb_path_query_first_tz", body!(first, WithZone)),
    ("jsonpath_send", binary::send_function),
];

pub(crate) const SET_FUNCTIONS: &[SetReturning] = &[
    ("jsonb_path_query", body!(rows, Function), &[]),
    ("jsonb_path_query_tz", body!(rows, WithZone), &[]),
];
