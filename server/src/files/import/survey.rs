//! The first pass: what the values of each field prove about its type, its decimal mark and its order of dates.
//!
//! A [`Profile`] has a fixed size, and keeps the first value that proves each fact for the messages.

use std::fmt;
use std::ops::{ControlFlow, Range};

use indicatif::ProgressBar;
use serde_json::Value;

use super::dates::{DateOrder, SpelledDate, fits_second_digits, starts_as_iso};
use super::numbers::{self, Likeness, Oddity};
use super::record::{Cell, DeclaredType, Source};
use crate::files::column_type::{ColumnType, SECOND_DIGITS_MAX};
use crate::files::error::{FileError, Position, shown};
use crate::files::format::DecimalMark;
use crate::files::spreadsheet::truth_value;

/// The numbers by which a spreadsheet stores the days from 1927 to 2119.
const SERIAL_DAYS: Range<f64> = 10_000.0..80_000.0;

/// A type with its name in SQL.
pub(super) type NamedType = (&'static str, ColumnType);

const TEXT: NamedType = ("text", ColumnType::Other);
const BIGINT: NamedType = ("bigint", ColumnType::Integer { bits: 64 });
const NUMERIC: NamedType = ("numeric", ColumnType::Numeric(None));

/// A value and its place.
#[derive(Clone, Debug)]
pub(super) struct Example {
    position: Position,
    /// As [`shown`] prints it.
    value: String,
}

impl fmt::Display for Example {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", self.value, self.position)
    }
}

/// A value of the file, before it is known whether a message needs it.
#[derive(Clone, Copy)]
struct Sighting<'a>(Position, &'a str);

impl Sighting<'_> {
    fn example(self) -> Example {
        Example {
            position: self.0,
            value: shown(self.1),
        }
    }

    fn keep_if_first(self, place: &mut Option<Example>) {
        place.get_or_insert_with(|| self.example());
    }
}

/// What the values of a field say about a choice between two conventions.
#[derive(Clone, Debug)]
pub(super) struct Evidence<T> {
    /// The first value that only one convention reads.
    pub(super) proof: Option<(T, Example)>,
    /// The first value that only the other one reads.
    contradiction: Option<Example>,
    /// The first value that the two read differently.
    pub(super) ambiguous: Option<Example>,
    /// The first value that neither reads. Later values are not examined.
    pub(super) misfit: Option<Example>,
    /// The values before the misfit.
    fitting: u64,
}

impl<T> Default for Evidence<T> {
    fn default() -> Self {
        Self {
            proof: None,
            contradiction: None,
            ambiguous: None,
            misfit: None,
            fitting: 0,
        }
    }
}

impl<T: PartialEq> Evidence<T> {
    /// Adds a value with its reading under each convention.
    fn add<R: PartialEq>(&mut self, value: Sighting<'_>, readings: [(T, Option<R>); 2]) {
        match readings {
            [(_, None), (_, None)] => return value.keep_if_first(&mut self.misfit),
            [(_, Some(one)), (_, Some(other))] if one == other => {}
            [(_, Some(_)), (_, Some(_))] => value.keep_if_first(&mut self.ambiguous),
            [(only, Some(_)), _] | [_, (only, Some(_))] => match &self.proof {
                None => self.proof = Some((only, value.example())),
                Some((proven, _)) if *proven != only => {
                    value.keep_if_first(&mut self.contradiction)
                }
                Some(_) => {}
            },
        }
        self.fitting += 1;
    }

    /// The value that keeps one convention from reading the whole field.
    fn obstacle(&self) -> Option<&Example> {
        self.misfit.as_ref().or(self.contradiction.as_ref())
    }

    /// The convention that the whole field proves.
    pub(super) fn verdict(&self) -> Option<&(T, Example)> {
        self.proof.as_ref().filter(|_| self.obstacle().is_none())
    }
}

/// The facts about the values of one field. Empty text counts as a value only for `first`.
#[derive(Clone, Debug, Default)]
pub(super) struct Profile {
    /// The first value other than NULL.
    pub(super) first: Option<Example>,
    has_other_than_truth: bool,
    has_truth: bool,
    /// An object or an array.
    has_nested: bool,
    /// A value that the file marks as text; and one that is not an ISO date either.
    has_text: bool,
    has_text_other_than_iso: bool,

    pub(super) marks: Evidence<DecimalMark>,
    /// The mark that the first ambiguous number is written with.
    pub(super) ambiguous_mark: Option<DecimalMark>,
    has_number: bool,
    code: Option<Example>,
    /// The first number with an oddity and no decimal mark, and its plain digits.
    pub(super) odd_number: Option<(Oddity, Example, String)>,
    /// A number with an oddity has a decimal mark, which shows that the oddity belongs to numbers.
    pub(super) has_odd_fraction: bool,
    /// The file's usual decimal mark is the point. Such files do not group digits by spaces.
    is_point_usual: bool,
    /// The values, and those among them that are plainly numbers or dates, whatever precedes them.
    values: u64,
    plain_numbers: u64,
    plain_dates: u64,
    /// The value that is no number has a unit or a currency.
    has_unit: bool,
    /// A number lies outside [`SERIAL_DAYS`].
    has_other_than_serial: bool,
    /// Under each mark, whether a value is not a `bigint`.
    exceeds_bigint_by_point: bool,
    exceeds_bigint_by_comma: bool,

    pub(super) orders: Evidence<DateOrder>,
    /// A date whose order matters is written otherwise than `01.02.2024`.
    pub(super) has_undotted: bool,
    short_year: Option<Example>,
    has_clock: bool,
    has_offset: bool,
    pub(super) without_offset: Option<Example>,
    /// A time with digits beyond microseconds.
    too_precise: Option<Example>,
}

impl Profile {
    fn add(&mut self, cell: &Cell, position: Position) {
        if *cell == Cell::Null {
            return;
        }
        let text = cell.text();
        let value = Sighting(position, &text);
        value.keep_if_first(&mut self.first);
        match cell {
            Cell::Spelled(_) if text.is_empty() => return,
            Cell::Text(_) | Cell::Typed(Value::String(_)) => {
                self.has_text = true;
                self.has_text_other_than_iso |=
                    matches!(cell, Cell::Text(_)) || !starts_as_iso(&text);
            }
            Cell::Typed(Value::Array(_) | Value::Object(_)) => self.has_nested = true,
            _ => {}
        }
        self.values += 1;
        if text.ends_with(|last: char| last.is_ascii_digit()) {
            self.plain_numbers += u64::from(text.replace(',', ".").parse::<f64>().is_ok());
            self.plain_dates += u64::from(starts_as_iso(&text));
        }
        if !self.has_other_than_truth {
            self.has_truth = true;
            // Spreadsheets write the words of other languages in capitals; `Vero` is a name.
            let is_usual =
                text.to_lowercase().parse::<bool>().is_ok() || text.to_uppercase() == text;
            self.has_other_than_truth = !is_usual || truth_value(&text).is_none();
        }
        if self.marks.misfit.is_none() {
            self.add_number(value, matches!(cell, Cell::Typed(Value::Number(_))));
        }
        if self.orders.misfit.is_none() {
            self.add_date(value);
        }
        if self.too_precise.is_none()
            && matches!(cell, Cell::Typed(_))
            && !fits_second_digits(&text, SECOND_DIGITS_MAX)
        {
            value.keep_if_first(&mut self.too_precise);
        }
    }

    fn add_number(&mut self, value: Sighting<'_>, is_typed: bool) {
        let by_point = numbers::read(value.1, DecimalMark::Point);
        let by_comma = match is_typed || !value.1.contains(['.', ',', '．', '，']) {
            true => by_point.clone(),
            false => numbers::read(value.1, DecimalMark::Comma),
        };
        let exceeds_bigint = |plain: &Option<String>| {
            plain
                .as_ref()
                .is_some_and(|plain| plain.parse::<i64>().is_err())
        };
        let days = by_point
            .as_ref()
            .or(by_comma.as_ref())
            .map(|plain| plain.parse::<f64>());
        self.has_other_than_serial |=
            !matches!(days, Some(Ok(days)) if SERIAL_DAYS.contains(&days));
        self.has_unit = days.is_none() && numbers::has_unit(value.1);
        self.exceeds_bigint_by_point |= exceeds_bigint(&by_point);
        self.exceeds_bigint_by_comma |= exceeds_bigint(&by_comma);
        if let Some((oddity, plain)) =
            numbers::oddity(value.1).zip(by_point.as_ref().or(by_comma.as_ref()))
        {
            if plain.contains('.') {
                self.has_odd_fraction = true;
            } else if self.odd_number.is_none() {
                self.odd_number = Some((oddity, value.example(), plain.clone()));
            }
        }
        self.marks.add(
            value,
            [
                (DecimalMark::Point, by_point),
                (DecimalMark::Comma, by_comma),
            ],
        );
        if self.marks.ambiguous.is_some() && self.ambiguous_mark.is_none() {
            let has_point = value.1.contains(['.', '．']);
            self.ambiguous_mark = Some(if has_point {
                DecimalMark::Point
            } else {
                DecimalMark::Comma
            });
        }
        match numbers::likeness(value.1) {
            _ if self.marks.misfit.is_some() => {}
            Likeness::Code if !is_typed => value.keep_if_first(&mut self.code),
            Likeness::Code | Likeness::Number => self.has_number = true,
            Likeness::Doubtful => {}
        }
    }

    fn add_date(&mut self, value: Sighting<'_>) {
        let Some(date) = SpelledDate::parse(value.1) else {
            return value.keep_if_first(&mut self.orders.misfit);
        };
        // Any century serves here, and this one has a 29 February in the year 00.
        let day = |order| date.day(order, 2000);
        let (day_first, month_first) = match (day(DateOrder::Dmy), day(DateOrder::Mdy)) {
            (None, None) => (day(DateOrder::Ymd), day(DateOrder::Ymd)),
            readings => readings,
        };
        self.has_undotted |= day_first != month_first && !date.is_dotted;
        self.orders.add(
            value,
            [(DateOrder::Dmy, day_first), (DateOrder::Mdy, month_first)],
        );
        if date.has_short_year {
            value.keep_if_first(&mut self.short_year);
        }
        self.has_clock |= date.clock.is_some();
        match date.clock.as_ref().and_then(|clock| clock.offset.as_ref()) {
            Some(_) => self.has_offset = true,
            None => value.keep_if_first(&mut self.without_offset),
        }
        if date
            .clock
            .is_some_and(|clock| !fits_second_digits(&clock.time, SECOND_DIGITS_MAX))
        {
            value.keep_if_first(&mut self.too_precise);
        }
    }

    /// Whether a new column for the field gets a type of numbers.
    pub(super) fn holds_numbers(&self) -> bool {
        self.has_number
            && !self.has_text
            && self.code.is_none()
            && self.marks.obstacle().is_none()
            && self.unlikely_number().is_none()
    }

    /// A value that is more probably something else than the number that it spells.
    fn unlikely_number(&self) -> Option<&Example> {
        let (oddity, example, _) = self.odd_number.as_ref()?;
        let is_unlikely = match oddity {
            Oddity::Brackets => false,
            Oddity::TrailingMinus => true,
            Oddity::Spaces => self.is_point_usual,
        };
        (is_unlikely && !self.has_odd_fraction).then_some(example)
    }

    /// Why a field of nearly numbers is text.
    fn obstacle_to_numbers(&self) -> Option<(&Example, &'static str)> {
        let is_mostly_numbers = !self.has_text && self.plain_numbers * 2 >= self.values;
        Some(match (self.marks.obstacle(), &self.code) {
            (Some(obstacle), None) if self.has_number => {
                (obstacle, "is not a number like those above it")
            }
            (Some(obstacle), None) if self.has_unit && !self.has_text => (obstacle, "has a unit"),
            (Some(obstacle), None) if is_mostly_numbers => {
                (obstacle, "is not a number like those below it")
            }
            (None, Some(code)) if !self.has_text => (code, "looks like a code"),
            (None, None) if !self.has_text => (self.unlikely_number()?, "may not be one number"),
            _ => return None,
        })
    }

    /// The first value, if all could be a spreadsheet's serial numbers of days.
    pub(super) fn serial_day(&self) -> Option<&Example> {
        self.first
            .as_ref()
            .filter(|_| self.holds_numbers() && !self.has_other_than_serial)
    }

    /// The type that holds every value unchanged when numbers are read with `mark`. For text that is nearly
    /// another type, also the reason.
    pub(super) fn inferred_type(
        &self,
        mark: Option<DecimalMark>,
        knows_century: bool,
    ) -> (NamedType, Option<String>) {
        let text = |example: &Example, problem: &str| (TEXT, Some(format!("{example} {problem}")));
        let exceeds_bigint = match mark {
            Some(DecimalMark::Point) => self.exceeds_bigint_by_point,
            Some(DecimalMark::Comma) => self.exceeds_bigint_by_comma,
            None => self.exceeds_bigint_by_point || self.exceeds_bigint_by_comma,
        };
        if self.has_nested {
            return (("jsonb", ColumnType::Json), None);
        } else if self.has_truth && !self.has_other_than_truth && !self.has_text {
            return (("boolean", ColumnType::Boolean), None);
        } else if self.holds_numbers() {
            return (if exceeds_bigint { NUMERIC } else { BIGINT }, None);
        }
        if let Some((example, problem)) = self.obstacle_to_numbers() {
            return text(example, problem);
        }
        let short_year = self.short_year.as_ref().filter(|_| !knows_century);
        let timestamp = |has_zone| ColumnType::Timestamp {
            digits: SECOND_DIGITS_MAX,
            has_zone,
        };
        match (
            self.orders.obstacle(),
            &self.too_precise,
            &self.without_offset,
        ) {
            _ if self.has_text_other_than_iso => (TEXT, None),
            (Some(obstacle), ..)
                if self.orders.fitting == 0 && self.plain_dates * 2 >= self.values =>
            {
                text(obstacle, "is not a date like those below it")
            }
            _ if self.orders.fitting == 0 => (TEXT, None),
            (Some(obstacle), ..) => text(obstacle, "is not a date like those above it"),
            _ if let Some(date) = short_year => text(
                date,
                "needs --first-year and --date-order to be read as a date",
            ),
            (_, Some(precise), _) => text(precise, "has digits beyond microseconds"),
            (_, _, Some(local)) if self.has_offset => {
                text(local, "lacks the time zone that other values have")
            }
            _ if self.has_offset => (("timestamptz", timestamp(true)), None),
            _ if self.has_clock => (("timestamp", timestamp(false)), None),
            _ => (("date", ColumnType::Date), None),
        }
    }

    /// The reason why a type that the file declares cannot hold the values.
    pub(super) fn exceeds(&self, declared: &DeclaredType) -> Option<String> {
        let has_seconds = match declared {
            DeclaredType::Named(name) => name.starts_with("time") || name.starts_with("interval"),
            DeclaredType::BuiltIn { .. } => false,
        };
        let example = self.too_precise.as_ref().filter(|_| has_seconds)?;
        Some(format!("{example} has digits beyond microseconds"))
    }
}

/// Reads the whole file, and returns the profile of each field and the number of records.
pub(super) fn survey(
    source: &mut dyn Source,
    bar: &ProgressBar,
) -> Result<(Vec<Profile>, u64), FileError> {
    let (mut profiles, mut records) = (Vec::<Profile>::new(), 0);
    let empty = Profile {
        is_point_usual: source.usual_mark() == Some(DecimalMark::Point),
        ..Profile::default()
    };
    source.scan(bar, &mut |record| {
        profiles.resize_with(profiles.len().max(record.cells.len()), || empty.clone());
        for (profile, cell) in profiles.iter_mut().zip(&record.cells) {
            profile.add(cell, record.position);
        }
        records += 1;
        Ok(ControlFlow::Continue(()))
    })?;
    profiles.resize_with(source.fields().len(), Profile::default);
    Ok((profiles, records))
}
