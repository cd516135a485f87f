//! The item methods of PostgreSQL 17 that give an item another type, such as `.integer()` and `.date()`.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::call::call_built_in;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::jsonpath::item::Item;
use pontoon_types::jsonpath::moment::Moment;
use pontoon_types::jsonpath::tree::Conversion;
use pontoon_types::numeric::Numeric;
use pontoon_types::{Datum, Oid, PgType, io, typmod};

use super::evaluate::{Evaluated, PathEvaluator, mismatch};

/// The digits of a second.
const PRECISION_MAX: i32 = 6;

impl PathEvaluator<'_> {
    /// `digits` are the arguments: a precision, and for `.decimal()` a scale.
    pub(super) fn converted(&self, item: &Item, to: Conversion, digits: &[i32]) -> Evaluated<Item> {
        let (ty, takes) = match to {
            Conversion::Boolean => (Oid::BOOL, "a boolean, string, or numeric value"),
            Conversion::Integer => (Oid::INT4, "a string or numeric value"),
            Conversion::Bigint => (Oid::INT8, "a string or numeric value"),
            Conversion::Number | Conversion::Decimal => (Oid::NUMERIC, "a string or numeric value"),
            Conversion::String => (Oid::TEXT, "a boolean, string, numeric, or datetime value"),
            _ => return self.moment(item, to, digits.first().copied()),
        };
        let name = to.name();
        let invalid = |text: &str| {
            let ty = pontoon_types::format_type(PgType::new(ty), self.cx.types());
            let message = format!(
                "argument \"{text}\" of jsonpath item method .{name}() is invalid for type {ty}"
            );
            mismatch(SqlState::NON_NUMERIC_SQL_JSON_ITEM, message)
        };
        let (text, read) = match (item, ty) {
            (Item::Bool(_), Oid::BOOL) | (Item::String(_), Oid::TEXT) => return Ok(item.clone()),
            (Item::Bool(truth), Oid::TEXT) => return Ok(Item::String(truth.to_string().into())),
            (Item::Number(number), Oid::TEXT) => {
                return Ok(Item::String(number.to_string().into()));
            }
            (Item::Moment(moment), Oid::TEXT) => return Ok(Item::String(moment.to_text().into())),
            (Item::Number(number), Oid::BOOL) => {
                return match number.to_string().parse::<i32>() {
                    Ok(whole) => Ok(Item::Bool(whole != 0)),
                    Err(_) => invalid(&number.to_string()),
                };
            }
            (Item::Number(number), Oid::INT4 | Oid::INT8) => {
                (number.to_string(), number.round(0).to_string())
            }
            (Item::Number(number), _) => (number.to_string(), number.to_string()),
            (Item::String(text), _) => (text.to_string(), text.to_string()),
            _ => {
                let message =
                    format!("jsonpath item method .{name}() can only be applied to {takes}");
                return mismatch(SqlState::NON_NUMERIC_SQL_JSON_ITEM, message);
            }
        };
        let modifier = match *digits {
            [] => -1,
            [precision, ..] if !(1..=1000).contains(&precision) => {
                return Err(invalid_parameter(format!(
                    "NUMERIC precision {precision} must be between 1 and 1000"
                ))
                .into());
            }
            [_, scale] if !(-1000..=1000).contains(&scale) => {
                return Err(invalid_parameter(format!(
                    "NUMERIC scale {scale} must be between -1000 and 1000"
                ))
                .into());
            }
            [precision, ref scale @ ..] => {
                typmod::numeric(precision, scale.first().copied().unwrap_or(0))
            }
        };
        let value = io::input(&read, PgType::new(ty), self.cx);
        match value.and_then(|value| typmod::apply(value, PgType::with_typmod(ty, modifier), true))
        {
            Ok(Datum::Bool(truth)) => Ok(Item::Bool(truth)),
            Ok(Datum::Numeric(number)) if number.is_finite() => Ok(Item::Number(number)),
            Ok(Datum::Numeric(_)) => mismatch(
                SqlState::NON_NUMERIC_SQL_JSON_ITEM,
                format!("NaN or Infinity is not allowed for jsonpath item method .{name}()"),
            ),
            Ok(whole) if let Some(whole) = whole.as_i64() => {
                Ok(Item::Number(Numeric::from_i64(whole)))
            }
            _ => invalid(&text),
        }
    }

    fn moment(&self, item: &Item, to: Conversion, precision: Option<i32>) -> Evaluated<Item> {
        const STATE: SqlState = SqlState::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION;
        let name = to.name();
        let Item::String(text) = item else {
            return mismatch(
                STATE,
                format!("jsonpath item method .{name}() can only be applied to a string"),
            );
        };
        let unrecognized = || {
            mismatch(
                STATE,
                format!("{name} format is not recognized: \"{text}\""),
            )
        };
        let Some(read) = Moment::recognize(text) else {
            return unrecognized();
        };
        let (target, ty) = match to {
            Conversion::Date => ("date", Oid::DATE),
            Conversion::Time => ("time", Oid::TIME),
            Conversion::TimeTz => ("timetz", Oid::TIMETZ),
            Conversion::Timestamp => ("timestamp", Oid::TIMESTAMP),
            _ => ("timestamptz", Oid::TIMESTAMPTZ),
        };
        let (source, is_possible) = match read {
            Moment::Date(_) => ("date", !matches!(ty, Oid::TIME | Oid::TIMETZ)),
            Moment::Time(_) => ("time", matches!(ty, Oid::TIME | Oid::TIMETZ)),
            Moment::TimeTz(..) => ("timetz", matches!(ty, Oid::TIME | Oid::TIMETZ)),
            Moment::Timestamp(_) => ("timestamp", ty != Oid::TIMETZ),
            Moment::TimestampTz(..) => ("timestamptz", true),
        };
        if !is_possible {
            return unrecognized();
        } else if source.ends_with("tz") != target.ends_with("tz") && !self.uses_zone {
            let message =
                format!("cannot convert value from {source} to {target} without time zone usage");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Use *_tz() function for time zone support.")
                .into());
        }
        let mut value = read.datum(false, self.cx);
        if source != target {
            value = call_built_in(target, &[value], self.cx)?;
        }
        if let Some(precision) = precision {
            value = typmod::apply(
                value,
                PgType::with_typmod(ty, precision.min(PRECISION_MAX)),
                true,
            )?;
        }
        match (value, read) {
            (Datum::Timestamptz(micros), Moment::TimestampTz(_, offset)) => {
                Ok(Item::Moment(Moment::TimestampTz(micros, offset)))
            }
            (value, _) => {
                Moment::of(&value, self.cx).map_or_else(unrecognized, |own| Ok(Item::Moment(own)))
            }
        }
    }
}
