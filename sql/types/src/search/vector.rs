//! `tsvector`: lexemes with their positions and weights.

use std::collections::BTreeMap;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt;

use super::configuration::Configuration;
use super::syntax::{ValueText, WEIGHTS, check_lexeme, quoted};
use crate::datum::Datum;
use crate::io::binary::{BinaryReader, incorrect};

/// Larger positions are clamped to this. These limits are PostgreSQL's.
pub const POSITION_MAX: u16 = 16_383;
/// Positions of one lexeme; later ones are left out.
const POSITIONS_MAX: usize = 255;
/// Bytes of all lexemes and positions.
const BYTES_MAX: usize = (1 << 20) - 1;

/// A `tsvector`.
#[derive(Default)]
pub struct Vector {
    /// For each lexeme, the weight at each position, from 0 (D, the default) to 3 (A).
    pub lexemes: BTreeMap<String, BTreeMap<u16, u8>>,
    /// The size that `BYTES_MAX` limits: the lexemes, and two bytes for each position.
    bytes: usize,
}

impl Vector {
    /// Parses a `tsvector`.
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        let (mut vector, mut text) = (Self::default(), ValueText::new("tsvector", text));
        while text.has_more() {
            let (lexeme, mut positions) = (text.lexeme(":")?, BTreeMap::new());
            while text.eat(if positions.is_empty() { ':' } else { ',' }) {
                let (position, weight) = (text.number()?, text.weight().unwrap_or(0));
                if position == 0 || text.peek().is_some_and(|c| c != ',' && !c.is_whitespace()) {
                    return Err(text.error());
                }
                let known = positions.entry(position).or_default();
                *known = weight.max(*known);
            }
            vector.add(lexeme, positions)?;
        }
        Ok(vector)
    }

    /// Builds the `tsvector` of a document.
    pub fn of(document: &str, configuration: &Configuration) -> Result<Self, SqlError> {
        let mut vector = Self::default();
        vector.add_document(document, configuration, &mut 0)?;
        Ok(vector)
    }

    /// Adds the lexemes of a document at the positions after `position`; returns whether it has any.
    pub fn add_document(
        &mut self,
        document: &str,
        configuration: &Configuration,
        position: &mut u16,
    ) -> Result<bool, SqlError> {
        let mut has_lexeme = false;
        configuration.tokens(document, position, |_, _, lexeme, position| {
            has_lexeme |= lexeme.is_some();
            lexeme.map_or(Ok(()), |lexeme| self.add(lexeme, [(position, 0)]))
        })?;
        Ok(has_lexeme)
    }

    pub fn add(
        &mut self,
        lexeme: String,
        positions: impl IntoIterator<Item = (u16, u8)>,
    ) -> Result<(), SqlError> {
        interrupt::check()?;
        check_lexeme(&lexeme)?;
        if !self.lexemes.contains_key(&lexeme) {
            self.bytes += lexeme.len();
        }
        let known = self.lexemes.entry(lexeme).or_default();
        let before = known.len();
        for (position, weight) in positions.into_iter().take(POSITIONS_MAX - before) {
            let known = known.entry(position.min(POSITION_MAX)).or_default();
            *known = weight.max(*known);
        }
        self.bytes += 2 * (known.len() - before);
        if self.bytes > BYTES_MAX {
            let message = format!("string is too long for tsvector (max {BYTES_MAX} bytes)");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    /// Adds another, whose positions follow those of this one.
    pub fn append(&mut self, other: Self) -> Result<(), SqlError> {
        let last = self
            .lexemes
            .values()
            .flat_map(BTreeMap::keys)
            .max()
            .copied()
            .unwrap_or(0);
        for (lexeme, positions) in other.lexemes {
            self.add(
                lexeme,
                positions
                    .into_iter()
                    .map(|(at, weight)| (at + last, weight)),
            )?;
        }
        Ok(())
    }

    pub fn into_lexemes(self) -> impl Iterator<Item = String> {
        self.lexemes.into_keys()
    }

    /// Its canonical text.
    pub fn value(&self) -> Datum {
        let entries = self.lexemes.iter().map(|(lexeme, positions)| {
            let mut text = quoted(lexeme);
            for (n, (position, weight)) in positions.iter().enumerate() {
                text.push(if n == 0 { ':' } else { ',' });
                text.push_str(itoa::Buffer::new().format(*position));
                text.extend(WEIGHTS.get(usize::from(*weight)).filter(|_| *weight > 0));
            }
            text
        });
        Datum::text(entries.collect::<Vec<_>>().join(" "))
    }

    /// Reads what [`Self::send`] writes.
    pub(super) fn receive(reader: &mut BinaryReader<'_>) -> Result<Self, SqlError> {
        let mut vector = Self::default();
        for _ in 0..u32::from_be_bytes(reader.take()?) {
            let (lexeme, mut positions) = (reader.string()?, Vec::new());
            for _ in 0..u16::from_be_bytes(reader.take()?) {
                let both = u16::from_be_bytes(reader.take()?);
                positions.push((both & POSITION_MAX, (both >> 14) as u8));
            }
            if lexeme.is_empty() || positions.iter().any(|(position, _)| *position == 0) {
                return Err(incorrect());
            }
            vector.add(lexeme.to_owned(), positions)?;
        }
        Ok(vector)
    }

    /// Its binary form.
    pub fn send(&self, out: &mut Vec<u8>) {
        out.extend(u32::try_from(self.lexemes.len()).unwrap_or(0).to_be_bytes());
        for (lexeme, positions) in &self.lexemes {
            out.extend(lexeme.bytes().chain([0]));
            out.extend(u16::try_from(positions.len()).unwrap_or(0).to_be_bytes());
            for (position, weight) in positions {
                out.extend((u16::from(*weight) << 14 | position).to_be_bytes());
            }
        }
    }
}
