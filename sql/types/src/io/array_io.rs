//! Text input and output of arrays, int2vector and oidvector, and text output of records.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::{self, InterruptCounter, push_escaped};
use pontoon_base::memory_limit::{self, GrowthCheck, OutputCheck};

use super::{ExtraDigits, is_space};
use crate::array::ArrayValue;
use crate::datum::Datum;
use crate::io;
use crate::oid::{Oid, PgType};
use crate::registry::{EvalContext, TypeInfo};

const DIMS_MAX: usize = 6;

/// The character between the elements of an array. The text of a box has commas of its own.
fn delimiter(element: Oid) -> char {
    if element == Oid::BOX { ';' } else { ',' }
}

fn malformed(text: &str, detail: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_TEXT_REPRESENTATION,
        format!("malformed array literal: \"{text}\""),
    )
    .with_detail(detail.to_owned())
}

struct Parser<'a> {
    text: &'a str,
    /// Byte offset of the next character in `text`.
    at: usize,
    element: PgType,
    delimiter: char,
    cx: &'a dyn EvalContext,
    items: Vec<Datum>,
    steps: InterruptCounter,
    /// Checks the memory limit as `items` grows.
    growth: GrowthCheck,
    /// The length of each dimension, known once its first pair of braces closes.
    lengths: Vec<Option<i32>>,
    /// Nesting depth of the elements; `None` before the first one.
    element_depth: Option<usize>,
}

/// Input of an array type.
pub(crate) fn parse(
    text: &str,
    ty: &TypeInfo,
    typmod: i32,
    cx: &dyn EvalContext,
) -> Result<Datum, SqlError> {
    let element = PgType::with_typmod(ty.element, typmod);
    let mut parser = Parser {
        text,
        at: 0,
        element,
        delimiter: delimiter(element.oid),
        cx,
        items: Vec::new(),
        steps: InterruptCounter::default(),
        growth: GrowthCheck::default(),
        lengths: Vec::new(),
        element_depth: None,
    };
    let declared_bounds = parser.bounds()?;
    parser.space();
    if parser.peek() != Some(b'{') {
        let detail = if declared_bounds.is_empty() {
            "Array value must start with \"{\" or dimension information."
        } else {
            "Array contents must start with \"{\"."
        };
        return Err(malformed(text, detail));
    }
    parser.level(0)?;
    parser.space();
    if parser.at < text.len() {
        return Err(malformed(text, "Junk after closing right brace."));
    }
    let Parser { items, lengths, .. } = parser;
    let mut dims: Vec<(i32, i32)> = if items.is_empty() {
        Vec::new()
    } else {
        lengths.into_iter().map(|l| (l.unwrap_or(0), 1)).collect()
    };
    if !declared_bounds.is_empty() {
        apply_bounds(&declared_bounds, &mut dims, text)?;
    }

    Ok(Datum::Array(Arc::new(ArrayValue {
        element: ty.element,
        dims,
        items,
    })))
}

/// Copies the lower bounds from `bounds` (lower, upper) into `dims` (length, lower). Fails, quoting `text`,
/// if the lengths disagree.
fn apply_bounds(
    bounds: &[(i32, i32)],
    dims: &mut [(i32, i32)],
    text: &str,
) -> Result<(), SqlError> {
    let lengths = bounds
        .iter()
        .map(|(lower, upper)| i64::from(*upper) - i64::from(*lower) + 1);
    if !lengths.eq(dims.iter().map(|(length, _)| i64::from(*length))) {
        return Err(malformed(
            text,
            "Specified array dimensions do not match array contents.",
        ));
    }
    for (dim, (lower, _)) in dims.iter_mut().zip(bounds) {
        dim.1 = *lower;
    }
    crate::array::check_bounds(dims)
}

impl Parser<'_> {
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn space(&mut self) {
        while self.peek().is_some_and(is_space) {
            self.at += 1;
        }
    }

    /// Parses an optional "[1:2][0:3]=" before the braces into pairs of lower and upper bound.
    fn bounds(&mut self) -> Result<Vec<(i32, i32)>, SqlError> {
        let mut out = Vec::new();
        loop {
            self.space();
            if self.peek() != Some(b'[') {
                break;
            }
            let rest = self.text.get(self.at + 1..).unwrap_or("");
            let end = rest
                .find(']')
                .ok_or_else(|| malformed(self.text, "Missing \"]\" after array dimensions."))?;
            let body = rest.get(..end).unwrap_or("");
            let number = |t: &str| {
                t.trim().parse::<i32>().map_err(|_| {
                    malformed(
                        self.text,
                        "\"[\" must introduce explicitly-specified array dimensions.",
                    )
                })
            };
            let (lower, upper) = match body.split_once(':') {
                Some((l, u)) => (number(l)?, number(u)?),
                None => (1, number(body)?),
            };
            if upper < lower {
                return Err(SqlError::new(
                    SqlState::ARRAY_SUBSCRIPT_ERROR,
                    "upper bound cannot be less than lower bound",
                ));
            }
            out.push((lower, upper));
            self.at += end + 2;
        }
        if !out.is_empty() {
            if self.peek() != Some(b'=') {
                return Err(malformed(
                    self.text,
                    "Missing \"=\" after array dimensions.",
                ));
            }
            self.at += 1;
        }
        Ok(out)
    }

    /// Parses one pair of braces and its content. `depth` is 0 for the outermost pair.
    fn level(&mut self, depth: usize) -> Result<(), SqlError> {
        if depth >= DIMS_MAX {
            return Err(SqlError::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                format!(
                    "number of array dimensions ({}) exceeds the maximum allowed ({DIMS_MAX})",
                    depth + 1
                ),
            ));
        }
        if self.lengths.len() <= depth {
            self.lengths.push(None);
        }
        self.at += 1;
        let mut count = 0;
        self.space();
        if self.peek() == Some(b'}') {
            if depth > 0 {
                return Err(malformed(self.text, "Unexpected \"}\" character."));
            }
            self.at += 1;
            return self.close(depth, 0);
        }
        loop {
            self.space();
            if self.peek() == Some(b'{') {
                if self
                    .element_depth
                    .is_some_and(|element_depth| element_depth <= depth)
                {
                    return Err(self.ragged());
                }
                self.level(depth + 1)?;
            } else {
                if self.lengths.len() > depth + 1 {
                    return Err(self.ragged());
                }
                self.element_depth = Some(depth);
                self.item()?;
            }
            count += 1;
            self.space();
            match self.peek() {
                Some(c) if char::from(c) == self.delimiter => self.at += 1,
                Some(b'}') => {
                    self.at += 1;
                    return self.close(depth, count);
                }
                Some(_) => return Err(malformed(self.text, "Unexpected array element.")),
                None => return Err(malformed(self.text, "Unexpected end of input.")),
            }
        }
    }

    fn ragged(&self) -> SqlError {
        malformed(
            self.text,
            "Multidimensional arrays must have sub-arrays with matching dimensions.",
        )
    }

    /// Records that a pair of braces at `depth` held `count` items; all pairs at one depth must agree.
    fn close(&mut self, depth: usize, count: i32) -> Result<(), SqlError> {
        match self.lengths.get_mut(depth) {
            Some(known @ None) => *known = Some(count),
            Some(Some(known)) if *known != count => return Err(self.ragged()),
            _ => {}
        }
        Ok(())
    }

    fn item(&mut self) -> Result<(), SqlError> {
        let mut value = String::new();
        let mut quoted = false;
        if self.peek() == Some(b'"') {
            quoted = true;
            self.at += 1;
            let mut chars = self.text.get(self.at..).unwrap_or("").char_indices();
            let end = loop {
                match chars.next() {
                    Some((i, '"')) => break i + 1,
                    Some((_, '\\')) => value.extend(chars.next().map(|(_, c)| c)),
                    Some((_, c)) => value.push(c),
                    None => return Err(malformed(self.text, "Unexpected end of input.")),
                }
            };
            self.at += end;
        } else {
            let mut trimmed_len = 0;
            let mut chars = self.text.get(self.at..).unwrap_or("").char_indices();
            let end = loop {
                match chars.next() {
                    Some((i, c)) if c == self.delimiter || c == '}' => break i,
                    Some((_, '{')) => {
                        return Err(malformed(self.text, "Unexpected \"{\" character."));
                    }
                    Some((_, '"')) => {
                        return Err(malformed(self.text, "Unexpected array element."));
                    }
                    Some((_, '\\')) => {
                        quoted = true;
                        value.extend(chars.next().map(|(_, c)| c));
                        trimmed_len = value.len();
                    }
                    Some((_, c)) => {
                        value.push(c);
                        if !is_space(c) {
                            trimmed_len = value.len();
                        }
                    }
                    None => return Err(malformed(self.text, "Unexpected end of input.")),
                }
            };
            self.at += end;
            value.truncate(trimmed_len);
            if value.is_empty() && !quoted {
                return Err(malformed(self.text, "Unexpected \"}\" character."));
            }
        }
        let datum = if !quoted && value.eq_ignore_ascii_case("null") {
            Datum::Null
        } else {
            let datum = io::input(&value, self.element, self.cx)?;
            crate::typmod::apply(datum, self.element, false)?
        };
        self.items.push(datum);
        self.steps.step()?;
        self.growth
            .check_size(self.items.len() * size_of::<Datum>())
    }
}

/// Output of an array. `extra` is the `extra_float_digits` for its elements.
pub(crate) fn write(
    array: &ArrayValue,
    element: PgType,
    extra: ExtraDigits,
    cx: &dyn EvalContext,
    out: &mut String,
) {
    if array.dims.is_empty() {
        out.push_str("{}");
        return;
    }
    if array.dims.iter().any(|(_, lower)| *lower != 1) {
        for (length, lower) in &array.dims {
            let upper = i64::from(*lower) + i64::from(*length) - 1;
            out.push_str(&format!("[{lower}:{upper}]"));
        }
        out.push('=');
    }
    let mut items = array.items.iter();
    write_level(&array.dims, &mut items, element, extra, cx, out);
}

fn write_level(
    dims: &[(i32, i32)],
    items: &mut std::slice::Iter<'_, Datum>,
    element: PgType,
    extra: ExtraDigits,
    cx: &dyn EvalContext,
    out: &mut String,
) {
    let Some(((length, _), rest)) = dims.split_first() else {
        return;
    };
    out.push('{');
    let mut written = OutputCheck::new(out);
    for i in 0..*length {
        written.checkpoint(out);
        if i > 0 {
            out.push(delimiter(element.oid));
        }
        if !rest.is_empty() {
            write_level(rest, items, element, extra, cx, out);
            continue;
        }
        match items.next() {
            None | Some(Datum::Null) => out.push_str("NULL"),
            Some(item) => {
                let start = out.len();
                io::output_with(item, element, extra, cx, out);
                quote_from(start, delimiter(element.oid), out);
            }
        }
    }
    out.push('}');
}

/// Quotes the output from `start` on, if the array syntax requires it.
fn quote_from(start: usize, delimiter: char, out: &mut String) {
    let text = out.get(start..).unwrap_or("");
    let needs_quotes = text.is_empty()
        || text.eq_ignore_ascii_case("null")
        || text.bytes().any(|b| {
            matches!(b, b'{' | b'}' | b'"' | b'\\') || char::from(b) == delimiter || is_space(b)
        });
    if needs_quotes {
        let mut escaped = String::with_capacity(text.len());
        let escape = |c| matches!(c, '\\' | '"').then_some('\\');
        push_escaped(text, escape, &mut escaped);
        out.truncate(start);
        out.push('"');
        out.push_str(&escaped);
        out.push('"');
    }
}

/// Input of int2vector and oidvector: numbers between spaces.
pub(crate) fn parse_vector(text: &str, ty: Oid, cx: &dyn EvalContext) -> Result<Datum, SqlError> {
    let element = if ty == Oid::INT2VECTOR {
        Oid::INT2
    } else {
        Oid::OID
    };
    let items = text
        .split_ascii_whitespace()
        .map(|t| io::input(t, PgType::new(element), cx))
        .collect::<Result<Vec<_>, _>>()?;
    let dims = if items.is_empty() {
        Vec::new()
    } else {
        vec![(items.len() as i32, 0)]
    };
    Ok(Datum::Array(Arc::new(ArrayValue {
        element,
        dims,
        items,
    })))
}

/// Output of int2vector and oidvector.
pub(crate) fn write_vector(array: &ArrayValue, cx: &dyn EvalContext, out: &mut String) {
    for (i, item) in array.items.iter().enumerate() {
        if i > 0 {
            out.push(' ');
        }
        io::output(item, PgType::new(array.element), cx, out);
    }
}

/// Output of a record.
pub(crate) fn write_record(
    fields: &[(Oid, Datum)],
    extra: ExtraDigits,
    cx: &dyn EvalContext,
    out: &mut String,
) {
    out.push('(');
    for (i, (ty, value)) in fields.iter().enumerate() {
        if i > 0 {
            out.push(',');
        }
        if value.is_null() {
            continue;
        }
        let start = out.len();
        io::output_with(value, PgType::new(*ty), extra, cx, out);
        let text = out.get(start..).unwrap_or("");
        let needs_quotes = text.is_empty()
            || text
                .bytes()
                .any(|b| matches!(b, b'(' | b')' | b',' | b'"' | b'\\') || is_space(b));
        if needs_quotes {
            // Quotes double with each level of nested records, so the text can grow exponentially. Reserves
            // two copies of twice its length.
            let _reservation = memory_limit::reserve(text.len() * 4).map_err(interrupt::unwind);
            let mut escaped = String::with_capacity(text.len());
            let escape = |c| Some(c).filter(|c| matches!(c, '\\' | '"'));
            push_escaped(text, escape, &mut escaped);
            out.truncate(start);
            out.push('"');
            out.push_str(&escaped);
            out.push('"');
        }
    }
    out.push(')');
}
