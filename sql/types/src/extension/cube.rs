//! The type of the extension cube: a box or a point of up to 100 dimensions.
//!
//! A value sorts by the lower bounds of its dimensions, then by the upper ones. Its spelling is the binary format,
//! which has the two corners as they were given.

use pontoon_base::error::{SqlError, SqlState};

use crate::body::DatumResult;
use crate::errors::wrong_argument;
use crate::io::ExtraDigits;
use crate::io::{parse_float, write_float8};
use crate::order::sort_key;
use crate::other::split_spelling;
use crate::{Datum, Oid, OtherValue, TypeOps};

/// The most dimensions of a cube.
pub const DIMENSIONS_MAX: usize = 100;

/// Marks the number of dimensions in the binary format of a point, which has one corner.
const POINT: u32 = 1 << 31;

pub(crate) const CUBE: TypeOps = TypeOps {
    oid: Oid(0x300e_0002),
    input: parse,
    receive: |bytes| {
        let message = "incorrect binary data format";
        Cube::decode(bytes)
            .ok_or_else(|| SqlError::new(SqlState::INVALID_BINARY_REPRESENTATION, message))?
            .datum()
    },
    output: |bytes| Some(Cube::decode(split_spelling(bytes)?.1)?.text()),
    send: |bytes| Some(split_spelling(bytes)?.1.to_vec()),
};

/// For each dimension, its coordinate in the first and in the second corner.
#[derive(Clone)]
pub struct Cube(pub Vec<[f64; 2]>);

impl Cube {
    /// The cube in a value.
    pub fn of(value: &Datum) -> Result<Self, SqlError> {
        let cube = match value {
            Datum::Other(own) => {
                split_spelling(own.bytes()).and_then(|(_, spelling)| Self::decode(spelling))
            }
            _ => None,
        };
        cube.ok_or_else(|| wrong_argument("cube function"))
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (header, rest) = bytes.split_first_chunk()?;
        let (header, (numbers, [])) = (u32::from_be_bytes(*header), rest.as_chunks()) else {
            return None;
        };
        let numbers = Vec::from_iter(numbers.iter().copied().map(f64::from_be_bytes));
        let (first, second) = numbers.split_at_checked((header & !POINT) as usize)?;
        let second = if header & POINT != 0 && second.is_empty() {
            first
        } else {
            second
        };
        (first.len() == second.len())
            .then(|| Self(first.iter().zip(second).map(|(a, b)| [*a, *b]).collect()))
    }

    /// Whether its corners are equal.
    pub fn is_point(&self) -> bool {
        self.0
            .iter()
            .all(|[a, b]| a == b || a.is_nan() && b.is_nan())
    }

    /// The lower and the upper bound in a dimension; 0 beyond the last.
    pub fn bounds(&self, dimension: usize) -> [f64; 2] {
        self.0
            .get(dimension)
            .map_or([0.0; 2], |&[a, b]| if a > b { [b, a] } else { [a, b] })
    }

    /// The coordinates of its corners; a point has one.
    fn corners(&self) -> Vec<Vec<f64>> {
        let (first, second) = self.0.iter().map(|[a, b]| (*a, *b)).unzip();
        if self.is_point() {
            vec![first]
        } else {
            vec![first, second]
        }
    }

    fn text(&self) -> String {
        let number = |value: &f64| {
            let mut text = String::new();
            write_float8(*value, ExtraDigits::EXACT, &mut text);
            text
        };
        let corner =
            |all: &Vec<f64>| format!("({})", Vec::from_iter(all.iter().map(number)).join(", "));
        Vec::from_iter(self.corners().iter().map(corner)).join(",")
    }

    /// Its value.
    pub fn datum(&self) -> DatumResult {
        let count = u32::try_from(self.0.len())
            .ok()
            .filter(|_| self.0.len() <= DIMENSIONS_MAX)
            .ok_or_else(|| {
                SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "can't extend cube").with_detail(
                    format!("A cube cannot have more than {DIMENSIONS_MAX} dimensions."),
                )
            })?;
        let (lower, upper): (Vec<_>, Vec<_>) =
            (0..self.0.len()).map(|at| self.bounds(at).into()).unzip();
        let mut compared = Vec::new();
        for bound in lower.into_iter().chain(upper) {
            sort_key::append(&Datum::Float8(bound), Oid::FLOAT8, &mut compared);
        }
        let mut spelling =
            Vec::from((count | if self.is_point() { POINT } else { 0 }).to_be_bytes());
        spelling.extend(
            self.corners()
                .concat()
                .into_iter()
                .flat_map(f64::to_be_bytes),
        );
        Ok(OtherValue::with_spelling(CUBE.oid, &compared, &spelling))
    }
}

fn invalid(detail: impl Into<String>) -> SqlError {
    SqlError::new(
        SqlState::INVALID_TEXT_REPRESENTATION,
        "invalid input syntax for cube",
    )
    .with_detail(detail.into())
}

fn numbers(list: &str) -> Result<Vec<f64>, SqlError> {
    let number = |text: &str| match parse_float(text, "double precision") {
        Err(error) if error.state == SqlState::INVALID_TEXT_REPRESENTATION => Err(invalid(
            format!("syntax error at or near \"{}\"", text.trim()),
        )),
        parsed => parsed,
    };
    match list.split(',').count() {
        count if count > DIMENSIONS_MAX => Err(invalid(format!(
            "A cube cannot have more than {DIMENSIONS_MAX} dimensions."
        ))),
        _ => list.split(',').map(number).collect(),
    }
}

/// The coordinates in the parentheses at the start of a text, and the rest.
fn corner(text: &str) -> Result<(Vec<f64>, &str), SqlError> {
    let parts = text
        .trim_start()
        .strip_prefix('(')
        .and_then(|rest| rest.split_once(')'));
    let (list, rest) = parts.ok_or_else(|| invalid("A corner needs parentheses."))?;
    Ok((
        if list.trim().is_empty() {
            Vec::new()
        } else {
            numbers(list)?
        },
        rest.trim(),
    ))
}

fn parse(text: &str) -> DatumResult {
    let bracketed = text
        .trim()
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let text = bracketed.unwrap_or(text).trim();
    let (first, rest) = if text.starts_with('(') {
        corner(text)?
    } else {
        (numbers(text)?, "")
    };
    let (second, rest) = match rest.strip_prefix(',') {
        Some(second) => corner(second)?,
        None if bracketed.is_some() => return Err(invalid("syntax error at or near \"]\"")),
        None => (first.clone(), rest),
    };
    match (rest, first.len() == second.len()) {
        ("", true) => Cube(first.into_iter().zip(second).map(Into::into).collect()).datum(),
        ("", false) => Err(invalid("Different point dimensions.")),
        _ => Err(invalid(format!("syntax error at or near \"{rest}\""))),
    }
}
