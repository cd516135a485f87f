//! Parses a `tsquery`, and converts text search values from and to their binary format.

use super::configuration::Configuration;
use super::query::TextQuery;
use super::vector::Vector;
use crate::body::DatumResult;
use crate::io::binary::BinaryReader;
use crate::oid::Oid;

/// The `tsquery` of a text. With a configuration, its operands are normalized.
pub fn parse_query(text: &str, configuration: Option<&Configuration>) -> DatumResult {
    Ok(TextQuery::parse(text, configuration)?.value())
}

/// Appends the binary form of a `tsvector` or `tsquery`. `text` is the datum's canonical text, so parse
/// errors are not expected and give the empty value.
pub(crate) fn send(text: &str, ty: Oid, out: &mut Vec<u8>) {
    match ty {
        Oid::TSVECTOR => Vector::parse(text).unwrap_or_default().send(out),
        _ => TextQuery::parse(text, None).unwrap_or_default().send(out),
    }
}

/// Reads the binary form of a `tsvector` or `tsquery`.
pub(crate) fn receive(bytes: &[u8], ty: Oid) -> DatumResult {
    let mut reader = BinaryReader(bytes);
    let value = match ty {
        Oid::TSVECTOR => Vector::receive(&mut reader)?.value(),
        _ => TextQuery::receive(&mut reader)?.value(),
    };
    reader.finish().map(|()| value)
}
