//! The Arrow type of a column, and its arrays from the server's text.
//!
//! Invariant: [`array()`] succeeds for the type that [`Measure`] chooses, since both use the same parsers.

use std::sync::Arc;

use arrow::array::{ArrayRef, BinaryArray, BooleanArray, ListArray, PrimitiveArray, StringArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{
    ArrowPrimitiveType, DECIMAL128_MAX_PRECISION, DataType, Date32Type, Decimal128Type,
    Float32Type, Float64Type, Int16Type, Int32Type, Int64Type, Time64MicrosecondType, TimeUnit,
    TimestampMicrosecondType,
};
use chrono::{Datelike, NaiveDate};
use serde_json::Value;

use crate::files::column_type::ColumnType;
use crate::files::copy_text::array_elements;
use crate::files::error::shown;

const DAY_MICROS: i64 = 86_400_000_000;
/// The number that chrono gives to 1970-01-01.
const EPOCH_DAY: i32 = 719_163;

/// What the values of a column demand of its type.
#[derive(Default, Debug)]
pub(super) struct Measure {
    /// The most digits before and after the decimal point.
    whole_digits: usize,
    scale: usize,
    /// The fewest digits after the point.
    least_scale: Option<usize>,
    /// The first value without an exact form, as a message shows it.
    pub(super) inexact: Option<String>,
}

impl Measure {
    pub(super) fn add(&mut self, column_type: &ColumnType, text: &str) {
        if self.inexact.is_none() && !self.fits(column_type, text) {
            self.inexact = Some(shown(text));
        }
    }

    fn fits(&mut self, column_type: &ColumnType, text: &str) -> bool {
        match column_type {
            ColumnType::Numeric(_) => {
                let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
                self.whole_digits = self
                    .whole_digits
                    .max(whole.trim_start_matches(['-', '0']).len());
                self.scale = self.scale.max(fraction.len());
                self.least_scale = Some(fraction.len().min(self.least_scale.unwrap_or(usize::MAX)));
                text.ends_with(|last: char| last.is_ascii_digit())
                    && self.whole_digits + self.scale <= usize::from(DECIMAL128_MAX_PRECISION)
            }
            ColumnType::Date => days(text).is_some(),
            ColumnType::Time { .. } => clock_micros(text).is_some_and(|micros| micros < DAY_MICROS),
            ColumnType::Timestamp { .. } => timestamp_micros(text).is_some(),
            ColumnType::Array(element) => array_elements(text).is_some_and(|elements| {
                elements.iter().all(|item| {
                    item.as_str()
                        .map_or(item.is_null(), |text| self.fits(element, text))
                })
            }),
            _ => true,
        }
    }

    /// The scale to which some values get trailing zeros.
    pub(super) fn padded_scale(&self) -> Option<usize> {
        (self.inexact.is_none() && self.least_scale? < self.scale).then_some(self.scale)
    }

    /// The type for the values so far; `None` if they are written as text.
    pub(super) fn data_type(&self, column_type: &ColumnType) -> Option<DataType> {
        Some(match column_type {
            _ if self.inexact.is_some() => return None,
            ColumnType::Boolean => DataType::Boolean,
            ColumnType::Integer { bits: 16 } => DataType::Int16,
            ColumnType::Integer { bits: 32 } => DataType::Int32,
            ColumnType::Integer { .. } => DataType::Int64,
            ColumnType::Float { bits: 32 } => DataType::Float32,
            ColumnType::Float { .. } => DataType::Float64,
            ColumnType::Numeric(Some((precision @ 1..=38, scale)))
                if (0..=*precision).contains(scale) =>
            {
                DataType::Decimal128((*precision).try_into().ok()?, (*scale).try_into().ok()?)
            }
            ColumnType::Numeric(_) => {
                DataType::Decimal128(DECIMAL128_MAX_PRECISION, self.scale.try_into().ok()?)
            }
            ColumnType::Date => DataType::Date32,
            ColumnType::Time { .. } => DataType::Time64(TimeUnit::Microsecond),
            ColumnType::Timestamp { has_zone, .. } => {
                DataType::Timestamp(TimeUnit::Microsecond, has_zone.then(|| "UTC".into()))
            }
            ColumnType::Bytes => DataType::Binary,
            // Readers would take a list of documents for a list of JSON strings.
            ColumnType::Array(element) if **element == ColumnType::Json => return None,
            ColumnType::Array(element) => {
                DataType::new_list(self.data_type(element).unwrap_or(DataType::Utf8), true)
            }
            ColumnType::Money | ColumnType::Json | ColumnType::Other => return None,
        })
    }
}

/// The array of these values; `None` if one does not fit the type.
pub(super) fn array(data_type: &DataType, values: &[Option<&str>]) -> Option<ArrayRef> {
    let of = (data_type, values);
    match data_type {
        DataType::Boolean => Some(Arc::new(BooleanArray::from(parsed(values, |text| {
            Some(text == "t")
        })?))),
        DataType::Int16 => primitives::<Int16Type>(of, |text| text.parse().ok()),
        DataType::Int32 => primitives::<Int32Type>(of, |text| text.parse().ok()),
        DataType::Int64 => primitives::<Int64Type>(of, |text| text.parse().ok()),
        DataType::Float32 => primitives::<Float32Type>(of, |text| text.parse().ok()),
        DataType::Float64 => primitives::<Float64Type>(of, |text| text.parse().ok()),
        DataType::Decimal128(_, scale) => {
            primitives::<Decimal128Type>(of, |text| scaled(text, usize::try_from(*scale).ok()?))
        }
        DataType::Date32 => primitives::<Date32Type>(of, days),
        DataType::Time64(_) => primitives::<Time64MicrosecondType>(of, clock_micros),
        DataType::Timestamp(..) => primitives::<TimestampMicrosecondType>(of, timestamp_micros),
        DataType::Binary => Some(Arc::new(BinaryArray::from_iter(parsed(values, bytes)?))),
        DataType::List(element) => {
            let lists = parsed(values, array_elements)?;
            let items = Vec::from_iter(lists.iter().flatten().flatten().map(Value::as_str));
            let offsets = OffsetBuffer::from_lengths(
                lists.iter().map(|list| list.as_ref().map_or(0, Vec::len)),
            );
            let nulls = NullBuffer::from_iter(lists.iter().map(Option::is_some));
            let items = array(element.data_type(), &items)?;
            Some(Arc::new(
                ListArray::try_new(Arc::clone(element), offsets, items, Some(nulls)).ok()?,
            ))
        }
        _ => Some(Arc::new(StringArray::from_iter(values))),
    }
}

fn parsed<T>(values: &[Option<&str>], parse: impl Fn(&str) -> Option<T>) -> Option<Vec<Option<T>>> {
    values
        .iter()
        .map(|value| value.map_or(Some(None), |text| parse(text).map(Some)))
        .collect()
}

fn primitives<T: ArrowPrimitiveType>(
    (data_type, values): (&DataType, &[Option<&str>]),
    parse: impl Fn(&str) -> Option<T::Native>,
) -> Option<ArrayRef> {
    let array = PrimitiveArray::<T>::from_iter(parsed(values, parse)?);
    Some(Arc::new(array.with_data_type(data_type.clone())))
}

/// The number in units of its last decimal at this scale.
fn scaled(text: &str, scale: usize) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    format!("{whole}{fraction:0<scale$}")
        .parse()
        .ok()
        .filter(|_| fraction.len() <= scale)
}

fn bytes(text: &str) -> Option<Vec<u8>> {
    let pairs = text.strip_prefix("\\x")?.as_bytes().chunks(2);
    pairs
        .map(|pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok())
        .collect()
}

/// The days since 1970 of a text that starts with `YYYY-MM-DD` and may end in `BC`.
fn days(text: &str) -> Option<i32> {
    let mut parts = text.split([' ', '-']);
    let (year, month, day) = (
        parts.next()?.parse::<i32>().ok()?,
        parts.next()?,
        parts.next()?,
    );
    let year = if text.ends_with(" BC") {
        1 - year
    } else {
        year
    };
    let date = NaiveDate::from_ymd_opt(year, month.parse().ok()?, day.parse().ok()?)?;
    Some(date.num_days_from_ce() - EPOCH_DAY)
}

/// The microseconds of `HH[:MM[:SS[.F]]]`.
fn clock_micros(text: &str) -> Option<i64> {
    let parts = text.split(':').zip([3_600, 60, 1]);
    parts
        .map(|(part, secs)| Some(i64::try_from(scaled(part, 6)?).ok()? * secs))
        .sum()
}

/// The microseconds since 1970, in UTC if the text has an offset.
fn timestamp_micros(text: &str) -> Option<i64> {
    let time = text.split(' ').nth(1)?;
    let (clock, offset) = time.split_once(['+', '-']).unwrap_or((time, "0"));
    let offset = clock_micros(offset)? * if time.contains('-') { -1 } else { 1 };
    i64::from(days(text)?)
        .checked_mul(DAY_MICROS)?
        .checked_add(clock_micros(clock)? - offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(column_type: &ColumnType, values: &[&str]) -> Option<DataType> {
        let mut measure = Measure::default();
        values
            .iter()
            .for_each(|text| measure.add(column_type, text));
        let data_type = measure.data_type(column_type)?;
        assert!(
            array(
                &data_type,
                &Vec::from_iter(values.iter().copied().map(Some))
            )
            .is_some()
        );
        Some(data_type)
    }

    #[test]
    fn a_column_is_text_if_one_value_has_no_exact_form() {
        let (numeric, nines) = (ColumnType::Numeric(None), "9".repeat(36));
        assert_eq!(
            chosen(&numeric, &["-0.25", &nines]),
            Some(DataType::Decimal128(38, 2))
        );
        assert_eq!(chosen(&numeric, &["0.125", &nines]), None);
        assert_eq!(
            chosen(&ColumnType::Numeric(Some((5, 2))), &["1.00", "NaN"]),
            None
        );
        assert_eq!(chosen(&ColumnType::Date, &["2024-01-31", "infinity"]), None);
        assert_eq!(chosen(&ColumnType::Time { digits: 6 }, &["24:00:00"]), None);
        let dates = ColumnType::Array(Box::new(ColumnType::Date));
        assert_eq!(
            chosen(&dates, &["{}", "{2024-01-31,NULL}"]),
            Some(DataType::new_list(DataType::Date32, true))
        );
        assert_eq!(chosen(&dates, &["{{2024-01-31}}"]), None);
    }

    #[test]
    fn a_timestamp_is_counted_in_utc() {
        assert_eq!(
            timestamp_micros("1970-01-01 05:30:00.5+05:30"),
            Some(500_000)
        );
        assert_eq!(
            timestamp_micros("1969-12-31 23:00:00-00:59:59"),
            Some(-1_000_000)
        );
        assert_eq!(
            timestamp_micros("0001-12-31 00:00:00 BC"),
            Some(-719_163 * DAY_MICROS)
        );
    }
}
