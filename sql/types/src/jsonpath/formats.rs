//! The text and binary formats of `jsonpath`.

use pontoon_base::error::{SqlError, SqlState};

use super::parser::parse;
use crate::body::DatumResult;
use crate::io::binary;
use crate::oid::Oid;
use crate::other::{OtherValue, TypeOps, utf8};

/// The first byte of the binary format; the text follows.
const BINARY_VERSION: [u8; 1] = [1];

pub(crate) const JSONPATH: TypeOps = TypeOps {
    oid: Oid::JSONPATH,
    input,
    receive: |bytes| match binary::BinaryReader(bytes).take()? {
        BINARY_VERSION => input(binary::text(bytes.get(1..).unwrap_or_default())?),
        [version] => Err(SqlError::new(
            SqlState::INTERNAL_ERROR,
            format!("unsupported jsonpath version number: {version}"),
        )),
    },
    output: utf8,
    send: |bytes| Some([&BINARY_VERSION, str::from_utf8(bytes).ok()?.as_bytes()].concat()),
};

fn input(text: &str) -> DatumResult {
    let text = parse(text)?.to_text();
    Ok(OtherValue::datum(Oid::JSONPATH, text.as_bytes()))
}
