//! [`Reading`]: the conventions by which one field is read, and the conversion of its values to the server's text.
//!
//! A convention comes from, in this order: its option, the field's own values, the other fields if they agree,
//! and the column's type with what is usual for the file. Without one, a value that needs it is an error.

use std::borrow::Cow;

use serde_json::Value;

use super::columns::Assignment;
use super::dates::{Clock, DateOrder, SpelledDate, fits_second_digits, starts_as_iso};
use super::numbers;
use super::options::ImportOptions;
use super::record::Cell;
use super::survey::{Evidence, Example};
use crate::files::column_type::ColumnType;
use crate::files::copy_text::array_element;
use crate::files::error::shown;
use crate::files::format::DecimalMark;
use crate::files::report::Report;
use crate::files::spreadsheet::truth_value;

/// The scale of `money`.
const MONEY_SCALE: i32 = 2;
const NULL_ADVICE: &str = "If it means that there is no value, name it with --null.";
const ROUND_ADVICE: &str = "To accept the loss, add --round.";

/// A convention and its reason, which completes "with a decimal comma, ...".
pub(super) type Decision<T> = Option<(T, String)>;

/// The convention that a field's own values prove, or else all fields that prove one.
fn proven<'a, T: Copy + PartialEq + 'a>(
    own: &Evidence<T>,
    all: impl Iterator<Item = &'a Evidence<T>>,
) -> Decision<T> {
    let like = |(convention, example): &(T, Example)| (*convention, format!("like {example}"));
    let mut verdicts = all.filter_map(Evidence::verdict);
    let common = verdicts
        .next()
        .filter(|(first, _)| verdicts.all(|(other, _)| other == first));
    own.proof.as_ref().or(common).map(like)
}

/// The decimal mark of a field that holds numbers. `usual` is the mark of files of this form.
pub(super) fn decide_mark(
    of: &Assignment<'_>,
    all: &[Assignment<'_>],
    usual: Option<DecimalMark>,
    options: &ImportOptions,
    report: Report,
) -> Decision<DecimalMark> {
    let is_number = |field: &&Assignment<'_>| match &field.given_type {
        Some(given) => given.is_number(),
        None => field.profile.holds_numbers(),
    };
    if let Some(mark) = options.decimal.filter(|_| is_number(&of)) {
        return Some((mark, "as --decimal says".to_owned()));
    }
    let own = &of.profile.marks;
    let ambiguous = own
        .ambiguous
        .as_ref()
        .filter(|_| is_number(&of) && own.proof.is_none());
    let Some(ambiguous) = ambiguous else {
        return proven(own, std::iter::empty());
    };
    let by_type = || {
        let written = of.profile.ambiguous_mark?;
        let as_usual = |mark| Some((mark, "as is usual for such a file".to_owned()));
        match (&of.given_type, usual) {
            (Some(ColumnType::Integer { .. }), _) => (usual != Some(written)).then(|| {
                let reason = "since the column holds whole numbers";
                (written.other(), reason.to_owned())
            }),
            // Files with semicolons also come from countries with a decimal point.
            (_, Some(DecimalMark::Point)) => as_usual(DecimalMark::Point),
            _ if usual == Some(written) => as_usual(written),
            _ => None,
        }
    };
    let others = all
        .iter()
        .filter(is_number)
        .map(|field| &field.profile.marks);
    let (mark, reason) = proven(own, others).or_else(by_type)?;
    report.note(&format!(
        "{ambiguous} is read with a decimal {}, {reason} (--decimal)",
        mark.name()
    ));
    Some((mark, reason))
}

/// The order of the dates in a field; `dated` are all fields whose columns hold dates.
pub(super) fn decide_order(
    of: &Assignment<'_>,
    dated: &[&Assignment<'_>],
    options: &ImportOptions,
    report: Report,
) -> Decision<DateOrder> {
    if let Some(order) = options.date_order {
        return Some((order, "as --date-order says".to_owned()));
    }
    let own = &of.profile.orders;
    let is_dated = dated.iter().any(|field| field.at == of.at);
    let Some(ambiguous) = own
        .ambiguous
        .as_ref()
        .filter(|_| is_dated && own.proof.is_none())
    else {
        return proven(own, std::iter::empty());
    };
    let by_dots =
        (!of.profile.has_undotted).then(|| (DateOrder::Dmy, "as is usual with dots".to_owned()));
    // A spelling with dots says nothing about one with slashes.
    let alike = dated
        .iter()
        .filter(|field| field.profile.has_undotted == of.profile.has_undotted);
    let (order, reason) = proven(own, alike.map(|field| &field.profile.orders)).or(by_dots)?;
    report.note(&format!(
        "{ambiguous} is read with {}, {reason} (--date-order)",
        order.description()
    ));
    Some((order, reason))
}

/// How the values of one field become those of its column.
#[derive(Debug)]
pub(super) struct Reading {
    /// The index of the field.
    pub(super) at: usize,
    pub(super) column: String,
    pub(super) column_type: ColumnType,
    pub(super) mark: Decision<DecimalMark>,
    pub(super) order: Decision<DateOrder>,
    pub(super) first_year: Option<i32>,
    pub(super) rounds: bool,
}

impl Reading {
    /// The text that the server reads as the cell's value; `None` is NULL.
    ///
    /// # Errors
    /// The problem with the value, and the remedy.
    pub(super) fn convert<'a>(&self, cell: &'a Cell) -> Result<Option<Cow<'a, str>>, String> {
        self.convert_to(&self.column_type, cell).map_err(|problem| {
            format!(
                "column {}: {} {problem}",
                shown(&self.column),
                shown(&cell.text())
            )
        })
    }

    fn convert_to<'a>(
        &self,
        to: &ColumnType,
        cell: &'a Cell,
    ) -> Result<Option<Cow<'a, str>>, String> {
        let text = cell.text();
        let has_no_empty_value = to.is_number()
            || to.is_dated()
            || matches!(to, ColumnType::Boolean | ColumnType::Time { .. });
        let converted = match (to, cell) {
            (_, Cell::Null) => return Ok(None),
            _ if has_no_empty_value && text.trim().is_empty() => return Ok(None),
            _ if text.contains('\0') => {
                return Err("has a NUL character, which the database cannot store".to_owned());
            }
            (ColumnType::Json, Cell::Typed(value)) => value.to_string(),
            (ColumnType::Array(element), Cell::Typed(Value::Array(values))) => {
                self.array(element, values)?
            }
            (_, Cell::Typed(Value::Number(_))) if to.is_number() => {
                let plain = numbers::read(&text, DecimalMark::Point);
                self.fitted(to, plain.ok_or("has too large an exponent")?)?
            }
            _ if to.is_number() => self.fitted(to, self.number(to, &text)?)?,
            _ if to.is_dated() => self.date(to, text.trim())?,
            (ColumnType::Time { digits }, _) => self
                .check_seconds(&text, *digits)
                .map(|()| text.into_owned())?,
            (ColumnType::Boolean, _) => {
                truth_value(&text).map_or_else(|| text.into_owned(), |truth| truth.to_string())
            }
            _ => return Ok(Some(text)),
        };
        Ok(Some(Cow::Owned(converted)))
    }

    fn array(&self, element: &ColumnType, values: &[Value]) -> Result<String, String> {
        let elements = values.iter().map(|value| match value {
            Value::Null => Ok(array_element(None)),
            Value::Array(inner) if *element != ColumnType::Json => self.array(element, inner),
            _ => Ok(array_element(
                self.convert_to(element, &Cell::Typed(value.clone()))?
                    .as_deref(),
            )),
        });
        Ok(format!(
            "{{{}}}",
            elements.collect::<Result<Vec<_>, String>>()?.join(",")
        ))
    }

    fn number(&self, to: &ColumnType, text: &str) -> Result<String, String> {
        if *to == ColumnType::Money && text.contains('$') {
            let plain = numbers::read(&text.replacen('$', "", 1), DecimalMark::Point);
            return plain.ok_or_else(|| "is not an amount of money".to_owned());
        }
        let read = |mark| numbers::read(text, mark);
        let not_a_number = || match numbers::has_unit(text) {
            true => "has a unit\nSave the column as plain numbers.".to_owned(),
            false => format!("is not a number\n{NULL_ADVICE}"),
        };
        if let Some((mark, reason)) = &self.mark {
            return read(*mark).ok_or_else(|| match read(mark.other()) {
                Some(_) => format!("is not a number with a decimal {}, {reason}", mark.name()),
                None => not_a_number(),
            });
        }
        match (read(DecimalMark::Point), read(DecimalMark::Comma)) {
            (Some(by_point), Some(by_comma)) if by_point != by_comma => Err(format!(
                "is ambiguous\nAdd --decimal point to read it as {by_point}, or --decimal comma to read it as {by_comma}."
            )),
            (by_point, by_comma) => by_point.or(by_comma).ok_or_else(not_a_number),
        }
    }

    /// Refuses a number that the column would round.
    fn fitted(&self, to: &ColumnType, plain: String) -> Result<String, String> {
        let scale = match to {
            ColumnType::Integer { .. } => 0,
            ColumnType::Numeric(Some((_, scale))) => *scale,
            ColumnType::Money => MONEY_SCALE,
            _ => return Ok(plain),
        };
        if !self.rounds && !numbers::fits_scale(&plain, scale) {
            return Err(format!(
                "has more decimals than the column keeps\n{ROUND_ADVICE}"
            ));
        }
        // The server rounds a numeric, but refuses any fraction of an integer.
        Ok(match (to, plain.split_once('.')) {
            (ColumnType::Integer { .. }, Some((whole, fraction))) => match whole.parse::<i128>() {
                Ok(toward_zero) if fraction >= "5" => toward_zero
                    .saturating_add(if whole.starts_with('-') { -1 } else { 1 })
                    .to_string(),
                _ => whole.to_owned(),
            },
            _ => plain,
        })
    }

    fn check_seconds(&self, time: &str, digits: usize) -> Result<(), String> {
        match self.rounds || fits_second_digits(time, digits) {
            true => Ok(()),
            false => Err(format!(
                "has more digits of a second than the column keeps\n{ROUND_ADVICE}"
            )),
        }
    }

    fn date(&self, to: &ColumnType, text: &str) -> Result<String, String> {
        let Some(date) = SpelledDate::parse(text) else {
            return unparsed_date(to, text);
        };
        let day = self.day(&date)?;
        let Some(Clock { time, offset }) = &date.clock else {
            return Ok(day);
        };
        let is_zero = |text: &str| !text.contains(|c| matches!(c, '1'..='9'));
        let offset = offset.as_deref().unwrap_or_default();
        match to {
            ColumnType::Timestamp {
                has_zone: false, ..
            } if !is_zero(offset) => Err(DROPS_ZONE.to_owned()),
            ColumnType::Timestamp { digits, .. } => self
                .check_seconds(time, *digits)
                .map(|()| format!("{day} {time}{offset}")),
            _ if is_zero(time) || self.rounds => Ok(day),
            _ => Err(format!(
                "has a time of day, which a date does not keep\n{ROUND_ADVICE}"
            )),
        }
    }

    fn day(&self, date: &SpelledDate) -> Result<String, String> {
        if date.has_short_year && self.first_year.is_none() {
            return Err("has a year of two digits\n\
                Add the earliest year that it may be and the order of the parts, such as --first-year 1950 \
                --date-order dmy."
                .to_owned());
        }
        let day = |order| date.day(order, self.first_year.unwrap_or_default());
        let day = match (&self.order, day(DateOrder::Dmy), day(DateOrder::Mdy)) {
            (Some((order, reason)), ..) => day(*order)
                .ok_or_else(|| format!("is not a date with {}, {reason}", order.description()))?,
            (None, Some(day_first), Some(month_first)) if day_first != month_first => {
                return Err(format!(
                    "is ambiguous\nAdd --date-order dmy to read it as {day_first}, or \
                     --date-order mdy to read it as {month_first}."
                ));
            }
            (None, day_first, month_first) => day_first
                .or(month_first)
                .ok_or("is not a day of the calendar")?,
        };
        Ok(day.to_string())
    }
}

const DROPS_ZONE: &str =
    "has a time zone, which the column does not keep\nLoad it into a column of type timestamptz.";

/// Passes on what the server reads without an assumption: years BC, names of time zones, infinity, `20240131`.
fn unparsed_date(to: &ColumnType, text: &str) -> Result<String, String> {
    let is_digits = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_digit());
    let without_era = text.strip_suffix(" BC").unwrap_or(text);
    let time = without_era
        .split_once([' ', 'T'])
        .map_or("", |(_, time)| time);
    let has_zone = time.contains(|c: char| !c.is_ascii_digit() && !":.".contains(c));
    let is_infinite = text
        .trim_start_matches('-')
        .eq_ignore_ascii_case("infinity");
    match to {
        _ if is_infinite || (text.len() == 8 && is_digits(text)) => Ok(text.to_owned()),
        ColumnType::Timestamp { has_zone: false, .. } if starts_as_iso(text) && has_zone => Err(DROPS_ZONE.to_owned()),
        _ if starts_as_iso(text) && (time.is_empty() || *to != ColumnType::Date) => Ok(text.to_owned()),
        _ if text.replace(',', ".").parse::<f64>().is_ok_and(f64::is_finite) => Err(
            "is a number, not a date\n\
             A serial number or an epoch does not say from which day it counts. Save the column as dates."
                .to_owned(),
        ),
        _ => Err(format!("is not a date in a known spelling, such as 2024-01-31 13:45:00\n{NULL_ADVICE}")),
    }
}
