//! Converts Arrow's arrays to JSON values: numbers with all their digits, lists as arrays, structures and maps as
//! objects, and everything else as the text that the server reads.

use arrow::array::{Array, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{
    DataType, Int64Type, IntervalDayTimeType, IntervalUnit, IntervalYearMonthType, TimeUnit,
};
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use chrono::{DateTime, Datelike};
use serde_json::Value;

const DAY_SECS: i64 = 86_400;

/// One value for each element of the array.
pub(super) fn values(array: &dyn Array) -> Result<Vec<Value>, ArrowError> {
    use DataType as T;
    let mut all: Vec<Value> = match array.data_type() {
        T::Null => vec![Value::Null; array.len()],
        T::Dictionary(_, plain) => return values(&cast(array, plain)?),
        T::Float16 => return values(&cast(array, &T::Float32)?),
        T::List(element) | T::FixedSizeList(element, _) => {
            return values(&cast(array, &T::LargeList(std::sync::Arc::clone(element)))?);
        }
        T::LargeList(_) => {
            let lists = array.as_list::<i64>().iter();
            lists
                .map(|list| list.map_or(Ok(Value::Null), |list| values(&list).map(Value::Array)))
                .collect::<Result<_, _>>()?
        }
        T::Struct(fields) => {
            let mut objects = vec![serde_json::Map::new(); array.len()];
            for (field, column) in fields.iter().zip(array.as_struct().columns()) {
                for (object, value) in objects.iter_mut().zip(values(column)?) {
                    object.insert(field.name().clone(), value);
                }
            }
            objects.into_iter().map(Value::Object).collect()
        }
        T::Map(..) => (0..array.len())
            .map(|at| object(array.as_map().value(at).columns()))
            .collect::<Result<_, _>>()?,
        T::Boolean => array
            .as_boolean()
            .values()
            .iter()
            .map(Value::Bool)
            .collect(),
        T::Date32 => counts(array, |days| match days.abs() >= i64::from(i32::MAX) {
            true => infinity(days),
            false => moment(days * DAY_SECS, None, ""),
        })?,
        T::Date64 => counts(array, |millis| moment(millis.div_euclid(1_000), None, ""))?,
        T::Timestamp(unit, zone) => counts(array, |count| match split_seconds(count, *unit) {
            _ if count.unsigned_abs() >= i64::MAX.unsigned_abs() => infinity(count),
            (secs, nanos) => moment(secs, Some(nanos), if zone.is_some() { "+00" } else { "" }),
        })?,
        T::Time32(unit) | T::Time64(unit) | T::Duration(unit) => {
            counts(array, |count| span(count, *unit))?
        }
        T::Interval(IntervalUnit::YearMonth) => {
            let months = array
                .as_primitive::<IntervalYearMonthType>()
                .values()
                .iter();
            months
                .map(|months| format!("{months} months").into())
                .collect()
        }
        T::Interval(IntervalUnit::DayTime) => {
            let parts = array.as_primitive::<IntervalDayTimeType>().values().iter();
            parts
                .map(|part| {
                    format!(
                        "{} days {}",
                        part.days,
                        span(part.milliseconds.into(), TimeUnit::Millisecond)
                    )
                    .into()
                })
                .collect()
        }
        other => {
            let formatter = ArrayFormatter::try_new(array, &FormatOptions::new())?;
            let is_binary = matches!(
                other,
                T::Binary | T::LargeBinary | T::BinaryView | T::FixedSizeBinary(_)
            );
            let value = |text: String| match other.is_numeric() {
                // NaN and the infinities stay text.
                true => text.parse().map_or(Value::String(text), Value::Number),
                false if is_binary => Value::String(format!("\\x{text}")),
                false => Value::String(text),
            };
            (0..array.len())
                .map(|at| formatter.value(at).try_to_string().map(value))
                .collect::<Result<_, _>>()?
        }
    };
    for (_, value) in all
        .iter_mut()
        .enumerate()
        .filter(|(at, _)| array.is_null(*at))
    {
        *value = Value::Null;
    }
    Ok(all)
}

/// The object with the keys and values of one map.
fn object(entries: &[arrow::array::ArrayRef]) -> Result<Value, ArrowError> {
    let [keys, items] = entries else {
        return Err(ArrowError::SchemaError(
            "a map needs keys and values".to_owned(),
        ));
    };
    let keys = values(keys)?.into_iter().map(|key| match key {
        Value::String(text) => text,
        other => other.to_string(),
    });
    Ok(Value::Object(keys.zip(values(items)?).collect()))
}

/// The text of each element of an array that counts days or parts of seconds.
fn counts(array: &dyn Array, text: impl Fn(i64) -> String) -> Result<Vec<Value>, ArrowError> {
    let counts = match array.data_type() {
        DataType::Date32 | DataType::Time32(_) => {
            cast(&cast(array, &DataType::Int32)?, &DataType::Int64)?
        }
        _ => cast(array, &DataType::Int64)?,
    };
    let counts = counts.as_primitive::<Int64Type>().values().iter();
    Ok(counts.map(|count| Value::String(text(*count))).collect())
}

/// DuckDB writes the infinities as the extreme numbers.
fn infinity(sign: i64) -> String {
    if sign < 0 { "-infinity" } else { "infinity" }.to_owned()
}

/// The whole seconds, rounded down, and the nanoseconds beyond them.
fn split_seconds(count: i64, unit: TimeUnit) -> (i64, i64) {
    let per_second = match unit {
        TimeUnit::Second => 1,
        TimeUnit::Millisecond => 1_000,
        TimeUnit::Microsecond => 1_000_000,
        TimeUnit::Nanosecond => 1_000_000_000,
    };
    (
        count.div_euclid(per_second),
        count.rem_euclid(per_second) * (1_000_000_000 / per_second),
    )
}

/// `HH:MM:SS.F`, with any number of hours.
fn clock(secs: i64, nanos: i64) -> String {
    let fraction = format!(".{nanos:09}");
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    format!(
        "{:02}:{:02}:{:02}{fraction}",
        secs / 3_600,
        secs / 60 % 60,
        secs % 60
    )
}

fn span(count: i64, unit: TimeUnit) -> String {
    let (secs, nanos) = split_seconds(count.saturating_abs(), unit);
    format!("{}{}", if count < 0 { "-" } else { "" }, clock(secs, nanos))
}

/// The day at `secs` since 1970, with its time if there are `nanos`. Beyond the calendar, a text that no date
/// column accepts.
fn moment(secs: i64, nanos: Option<i64>, offset: &str) -> String {
    let Some(day) = DateTime::from_timestamp(secs, 0) else {
        return format!("{secs} seconds after 1970");
    };
    let (is_common_era, year) = day.year_ce();
    let time = nanos.map(|nanos| format!(" {}{offset}", clock(secs.rem_euclid(DAY_SECS), nanos)));
    let era = if is_common_era { "" } else { " BC" };
    format!(
        "{year:04}-{:02}-{:02}{}{era}",
        day.month(),
        day.day(),
        time.unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use arrow::array::{
        Date32Array, Decimal128Array, DurationMillisecondArray, Float64Array, ListArray,
        TimestampNanosecondArray,
    };
    use arrow::datatypes::UInt64Type;

    use super::*;

    fn json(array: &dyn Array) -> String {
        Value::Array(values(array).unwrap()).to_string()
    }

    #[test]
    fn numbers_keep_their_digits() {
        let decimals = Decimal128Array::from(vec![Some(-10_i128.pow(30) - 10), None]);
        let decimals = decimals.with_precision_and_scale(38, 2).unwrap();
        assert_eq!(json(&decimals), "[-10000000000000000000000000000.10,null]");
        assert_eq!(
            json(&Float64Array::from(vec![0.1, f64::NAN])),
            r#"[0.1,"NaN"]"#
        );
        let lists = ListArray::from_iter_primitive::<UInt64Type, _, _>([
            Some(vec![Some(u64::MAX), None]),
            None,
            Some(vec![]),
        ]);
        assert_eq!(json(&lists), "[[18446744073709551615,null],null,[]]");
    }

    #[test]
    fn times_are_written_as_the_server_reads_them() {
        let days = Date32Array::from(vec![0, -719_163, i32::MAX]);
        assert_eq!(json(&days), r#"["1970-01-01","0001-12-31 BC","infinity"]"#);
        let moments = TimestampNanosecondArray::from(vec![-1]).with_timezone("Asia/Tokyo");
        assert_eq!(json(&moments), r#"["1969-12-31 23:59:59.999999999+00"]"#);
        assert_eq!(
            json(&DurationMillisecondArray::from(vec![-90_000_500])),
            r#"["-25:00:00.5"]"#
        );
    }
}
