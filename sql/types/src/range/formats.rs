//! The text and binary formats of ranges and multiranges. `ty` is the range or the multirange type. A
//! *segment* is one contiguous interval of a value, and a *cut* is one of its bounds.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::{interrupt, memory_limit};

use super::set::{Cut, RangeSet, RangeType, Segment};
use crate::body::DatumResult;
use crate::io::binary::{incorrect, length_prefixed, send_with_length};
use crate::io::{self, is_space};
use crate::registry::EvalContext;
use crate::{Datum, NoUserTypes, Oid, PgType};

/// The flags of the binary format.
const EMPTY: u8 = 1;
const LOWER_INCLUSIVE: u8 = 2;
const UPPER_INCLUSIVE: u8 = 4;
const LOWER_UNBOUNDED: u8 = 8;
const UPPER_UNBOUNDED: u8 = 16;

struct RangeParser<'a> {
    /// "range" or "multirange".
    kind: &'static str,
    text: &'a str,
    rest: &'a str,
    types: RangeType,
    cx: &'a dyn EvalContext,
}

impl RangeParser<'_> {
    fn malformed(&self, detail: &str) -> SqlError {
        let message = format!("malformed {} literal: \"{}\"", self.kind, self.text);
        SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message).with_detail(detail)
    }

    /// Consumes white space, and `word` in any case if it follows.
    fn eat(&mut self, word: &str) -> bool {
        self.rest = self.rest.trim_start_matches(is_space);
        let parts = self.rest.split_at_checked(word.len());
        parts
            .filter(|(head, _)| head.eq_ignore_ascii_case(word))
            .map(|(_, rest)| self.rest = rest)
            .is_some()
    }

    fn expect(&mut self, word: &str, detail: &str) -> Result<(), SqlError> {
        self.eat(word)
            .then_some(())
            .ok_or_else(|| self.malformed(detail))
    }

    /// The text of a bound; `None` if it is omitted.
    fn bound(&mut self) -> Result<Option<String>, SqlError> {
        let (mut chars, mut bound, mut is_quoted) = (self.rest.chars(), None::<String>, false);
        while is_quoted || !chars.as_str().starts_with([',', ')', ']']) {
            let bound = bound.get_or_insert_default();
            match chars
                .next()
                .ok_or_else(|| self.malformed("Unexpected end of input."))?
            {
                '\\' => bound.extend(chars.next()),
                '"' if is_quoted && chars.as_str().starts_with('"') => bound.extend(chars.next()),
                '"' => is_quoted = !is_quoted,
                c => bound.push(c),
            }
        }
        self.rest = chars.as_str();
        Ok(bound)
    }

    fn range(&mut self) -> Result<Option<Segment>, SqlError> {
        if self.eat("empty") {
            return Ok(None);
        }
        let includes_lower = self.eat("[");
        if !includes_lower {
            self.expect("(", "Missing left parenthesis or bracket.")?;
        }
        let lower = self.bound()?;
        self.expect(",", "Missing comma after lower bound.")?;
        let (upper, includes_upper) = (self.bound()?, self.eat("]"));
        if !includes_upper {
            self.expect(")", "Too many commas.")?;
        }
        let value = |text: Option<String>| {
            text.map_or(Ok(Datum::Null), |text| {
                io::input(&text, PgType::new(self.types.subtype), self.cx)
            })
        };
        self.types
            .segment(
                Cut::lower(value(lower)?, includes_lower),
                Cut::upper(value(upper)?, includes_upper),
            )
            .map(Some)
    }

    fn multirange(&mut self) -> Result<RangeSet, SqlError> {
        self.expect("{", "Missing left brace.")?;
        let mut ranges = Vec::new();
        while !self.eat("}") {
            interrupt::check()?;
            if !ranges.is_empty() {
                self.expect(",", "Expected comma or end of multirange.")?;
            }
            memory_limit::push(&mut ranges, self.range()?, 0)?;
        }
        Ok(ranges.into_iter().flatten().collect())
    }
}

impl RangeType {
    pub fn input(self, text: &str, ty: Oid, cx: &dyn EvalContext) -> DatumResult {
        let kind = if ty == self.range {
            "range"
        } else {
            "multirange"
        };
        let mut parser = RangeParser {
            kind,
            text,
            rest: text,
            types: self,
            cx,
        };
        let (set, junk) = match ty == self.range {
            true => (
                RangeSet::from_iter(parser.range()?),
                "Junk after right parenthesis or bracket.",
            ),
            false => (parser.multirange()?, "Junk after closing right brace."),
        };
        match parser.rest.chars().all(is_space) {
            true => Ok(set.datum(ty)),
            false => Err(parser.malformed(junk)),
        }
    }

    pub fn output(self, set: &RangeSet, ty: Oid, cx: &dyn EvalContext) -> String {
        let needs_quotes = |c: char| is_space(c) || "\"\\()[],".contains(c);
        let bound = |cut: &Cut| match cut
            .value()
            .map(|value| io::to_text(value, self.subtype, cx))
        {
            Some(text) if text.is_empty() || text.contains(needs_quotes) => {
                format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\"\""))
            }
            text => text.unwrap_or_default(),
        };
        let ranges = set.0.iter().map(|[lower, upper]| {
            let open = if matches!(lower, Cut::Before(_)) {
                '['
            } else {
                '('
            };
            let close = if matches!(upper, Cut::After(_)) {
                ']'
            } else {
                ')'
            };
            format!("{open}{},{}{close}", bound(lower), bound(upper))
        });
        match Vec::from_iter(ranges).join(",") {
            list if ty == self.multirange => format!("{{{list}}}"),
            none if none.is_empty() => "empty".to_owned(),
            one => one,
        }
    }

    pub fn send(self, set: &RangeSet, ty: Oid, out: &mut Vec<u8>) {
        if ty == self.multirange {
            out.extend((set.0.len() as u32).to_be_bytes());
            for segment in &set.0 {
                let range = RangeSet(vec![segment.clone()]).datum(self.range);
                send_with_length(&range, self.range, &NoUserTypes, out);
            }
            return;
        }
        let Some(cuts @ [lower, upper]) = set.0.first() else {
            return out.push(EMPTY);
        };
        let flags = [
            (LOWER_INCLUSIVE, matches!(lower, Cut::Before(_))),
            (UPPER_INCLUSIVE, matches!(upper, Cut::After(_))),
            (LOWER_UNBOUNDED, lower.value().is_none()),
            (UPPER_UNBOUNDED, upper.value().is_none()),
        ];
        out.push(
            flags
                .iter()
                .filter(|(_, is_set)| *is_set)
                .map(|(flag, _)| flag)
                .sum(),
        );
        for value in cuts.iter().filter_map(Cut::value) {
            send_with_length(value, self.subtype, &NoUserTypes, out);
        }
    }

    pub fn receive(self, mut bytes: &[u8], ty: Oid, cx: &dyn EvalContext) -> DatumResult {
        let header = bytes.split_off(..if ty == self.range { 1 } else { 4 });
        let mut next =
            |ty| io::receive(length_prefixed(&mut bytes)?.ok_or_else(incorrect)?, ty, cx);
        let mut segments = Vec::new();
        match *header.unwrap_or_default() {
            [flags] if flags & EMPTY != 0 => {}
            [flags] => {
                let has = |flag: u8| flags & flag != 0;
                let mut bound = |unbounded| {
                    if has(unbounded) {
                        Ok(Datum::Null)
                    } else {
                        next(self.subtype)
                    }
                };
                let lower = Cut::lower(bound(LOWER_UNBOUNDED)?, has(LOWER_INCLUSIVE));
                segments.push(self.segment(
                    lower,
                    Cut::upper(bound(UPPER_UNBOUNDED)?, has(UPPER_INCLUSIVE)),
                )?);
            }
            [a, b, c, d] => {
                for _ in 0..u32::from_be_bytes([a, b, c, d]) {
                    segments.extend(RangeSet::of(&next(self.range)?)?.0);
                }
            }
            _ => return Err(incorrect()),
        }
        bytes
            .is_empty()
            .then(|| RangeSet::from_iter(segments).datum(ty))
            .ok_or_else(incorrect)
    }
}
