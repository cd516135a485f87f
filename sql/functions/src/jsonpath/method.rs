//! The item methods of a path, such as `.size()` and `.datetime()`.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::{interrupt, memory_limit};
use pontoon_types::datetime::StandardTemplate;
use pontoon_types::io::parse_float;
use pontoon_types::json::Json;
use pontoon_types::jsonpath::item::Item;
use pontoon_types::jsonpath::moment::Moment;
use pontoon_types::jsonpath::tree::{Method, PathStep};
use pontoon_types::numeric::Numeric;

use super::evaluate::{Evaluated, Halt, PathEvaluator, PathScope, Sink, mismatch};

fn wrong_type_message(method: &str, kind: &str) -> String {
    format!("jsonpath item method .{method}() can only be applied to {kind}")
}

fn double(item: &Item) -> Evaluated<Item> {
    let parse = |text: &str| {
        let value = parse_float(text, "double precision").ok();
        value.filter(|value| value.is_finite())
    };
    let message = match item {
        Item::Number(number) if parse(&number.to_string()).is_some() => return Ok(item.clone()),
        Item::Number(_) => {
            "numeric argument of jsonpath item method .double() is out of range for type double precision"
        }
        Item::String(text) if let Some(value) = parse(text) => {
            return Ok(Item::Number(Numeric::from_f64(value, f64::DIGITS as usize)));
        }
        Item::String(_) => {
            "string argument of jsonpath item method .double() is not a valid representation of a double \
             precision number"
        }
        _ => &wrong_type_message("double", "a string or numeric value"),
    };
    mismatch(SqlState::NON_NUMERIC_SQL_JSON_ITEM, message)
}

pub(super) fn datetime(item: &Item, template: Option<&str>) -> Evaluated<Item> {
    const STATE: SqlState = SqlState::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION;
    let Item::String(text) = item else {
        return mismatch(STATE, wrong_type_message("datetime", "a string"));
    };
    interrupt::check()?;
    let moment = match template {
        Some(template) => Moment::parse(text, &StandardTemplate::new(template)?),
        None => Moment::recognize(text).ok_or_else(|| {
            SqlError::new(
                STATE,
                format!("datetime format is not recognized: \"{text}\""),
            )
            .with_hint("Use a datetime template argument to specify the input data format.")
        }),
    };
    moment.map(Item::Moment).map_err(Halt::Mismatch)
}

impl PathEvaluator<'_> {
    /// Applies a method, and passes its results through the steps in `rest`.
    pub(super) fn method(
        &mut self,
        method: Method,
        item: &Item,
        rest: &[PathStep],
        scope: PathScope<'_>,
        sink: &mut Sink<'_>,
    ) -> Evaluated {
        let wrong_type_message = |kind| wrong_type_message(method.name(), kind);
        let result = match (method, item) {
            (Method::Type, _) => Item::String(item.type_name().into()),
            (Method::Size, _) if self.is_lax || item.is_array() => {
                Item::Number(Numeric::from_i64(item.elements().len() as i64))
            }
            (Method::Size, _) => {
                return scope.misfit(
                    SqlState::SQL_JSON_ARRAY_NOT_FOUND,
                    wrong_type_message("an array"),
                );
            }
            (Method::Double, _) => double(item)?,
            (Method::Abs, Item::Number(number)) => Item::Number(number.abs()),
            (Method::Ceiling, Item::Number(number)) => Item::Number(number.ceil()),
            (Method::Floor, Item::Number(number)) => Item::Number(number.floor()),
            (Method::Abs | Method::Ceiling | Method::Floor, _) => {
                return mismatch(
                    SqlState::NON_NUMERIC_SQL_JSON_ITEM,
                    wrong_type_message("a numeric value"),
                );
            }
            (Method::KeyValue, Item::Object(pairs, id)) => {
                return pairs.iter().try_for_each(|(key, value)| {
                    let pair = self.pair(*id, key, value)?;
                    self.follow(&pair, rest, scope, sink)
                });
            }
            (Method::KeyValue, _) => {
                return mismatch(
                    SqlState::SQL_JSON_OBJECT_NOT_FOUND,
                    wrong_type_message("an object"),
                );
            }
        };
        self.follow(&result, rest, scope, sink)
    }

    /// A result of `.keyvalue()`: a new document with a copy of the value.
    fn pair(&mut self, id: i64, key: &str, value: &Item) -> Result<Item, SqlError> {
        interrupt::check()?;
        let value = value.to_json();
        memory_limit::track_retained(value.to_text().len() * size_of::<usize>())?;
        let pair = Json::Object(vec![
            ("id".to_owned(), Json::Number(Numeric::from_i64(id))),
            ("key".to_owned(), Json::String(key.to_owned())),
            ("value".to_owned(), value),
        ]);
        self.documents += 1;
        Ok(Item::of(pair, self.documents - 1, true))
    }
}
