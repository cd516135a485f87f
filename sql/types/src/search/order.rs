//! The order of `tsvector` and of `tsquery`, as sort keys. It has no meaning, but it is PostgreSQL's: values
//! compare by their size in PostgreSQL's storage format, then part by part.
//!
//! These keys are stored in indexes, so their layout is part of the data format.

use super::query::{Connective, QueryTree, Term, TextQuery};
use super::vector::Vector;
use crate::oid::Oid;
use crate::order::sort_key::append_bytes;

/// Whether the values of a type are held as text, but do not sort as their text does.
pub(crate) fn has_key(ty: Oid) -> bool {
    matches!(ty, Oid::TSVECTOR | Oid::TSQUERY)
}

/// Appends the sort key of a value. `text` is canonical, so parse errors are not expected and give the key of
/// the empty value.
pub(crate) fn append_key(text: &str, ty: Oid, out: &mut Vec<u8>) {
    match ty {
        Oid::TSVECTOR => Vector::parse(text).unwrap_or_default().append_key(out),
        _ => TextQuery::parse(text, None)
            .unwrap_or_default()
            .append_key(out),
    }
}

fn append_count(count: usize, out: &mut Vec<u8>) {
    out.extend((count as u32).to_be_bytes());
}

impl Vector {
    fn append_key(&self, out: &mut Vec<u8>) {
        let bytes =
            self.lexemes
                .iter()
                .fold(0, |bytes, (lexeme, positions)| match positions.len() {
                    0 => bytes + lexeme.len(),
                    count => (bytes + lexeme.len()).next_multiple_of(2) + 2 + 2 * count,
                });
        append_count(bytes + 4 * self.lexemes.len(), out);
        append_count(self.lexemes.len(), out);
        for (lexeme, positions) in &self.lexemes {
            out.push(positions.is_empty().into());
            append_bytes(lexeme.as_bytes(), out);
            out.extend((!(positions.len() as u16)).to_be_bytes());
            for (position, weight) in positions {
                out.extend((!(position << 2 | u16::from(*weight))).to_be_bytes());
            }
        }
    }
}

/// PostgreSQL's checksum of a lexeme: CRC-32 with the table for reflected input, but shifted to the left.
fn checksum(lexeme: &str) -> i32 {
    const POLYNOMIAL: u32 = 0xEDB8_8320;
    let entry = |index: u32| (0..8).fold(index, |crc, _| (crc >> 1) ^ ((crc & 1) * POLYNOMIAL));
    !lexeme.bytes().fold(u32::MAX, |crc, byte| {
        entry(crc >> 24 ^ u32::from(byte)) ^ crc << 8
    }) as i32
}

/// The first byte of the key of an operator node; `None` stands for NOT.
pub fn operator_tag(connective: Option<Connective>) -> u8 {
    match connective {
        Some(Connective::Phrase(_)) => 0,
        Some(Connective::Or) => 1,
        Some(Connective::And) => 2,
        None => 3,
    }
}

impl Term {
    /// The weights and `:*` do not count.
    pub fn key(&self) -> Vec<u8> {
        let mut key = vec![operator_tag(None) + 1];
        key.extend((checksum(&self.lexeme) ^ i32::MAX).to_be_bytes());
        append_bytes(self.lexeme.as_bytes(), &mut key);
        key
    }
}

impl QueryTree {
    fn append_key(&self, out: &mut Vec<u8>) {
        match self {
            Self::Term(term) => out.extend(term.key()),
            Self::Not(operand) => {
                out.push(operator_tag(None));
                operand.append_key(out);
            }
            Self::Pair(connective, left, right) => {
                out.push(operator_tag(Some(*connective)));
                right.append_key(out);
                left.append_key(out);
                if let Connective::Phrase(distance) = connective {
                    out.extend((!distance).to_be_bytes());
                }
            }
        }
    }
}

impl TextQuery {
    fn append_key(&self, out: &mut Vec<u8>) {
        let nodes = || self.tree.iter().flat_map(QueryTree::nodes);
        let terms = self.tree.iter().flat_map(QueryTree::terms);
        append_count(nodes().count(), out);
        append_count(terms.map(|term| term.lexeme.len() + 1).sum(), out);
        self.tree.iter().for_each(|tree| tree.append_key(out));
    }
}
