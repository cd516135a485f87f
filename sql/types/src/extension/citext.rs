//! `citext`: text that compares without regard to case. A value holds its lower case, by which it compares,
//! and its original spelling.

use crate::case::lower;
use crate::io::binary;
use crate::other::{split_spelling, utf8};
use crate::{Datum, Oid, OtherValue, TypeOps};

pub const CITEXT: TypeOps = TypeOps {
    oid: Oid(0x300b_0002),
    input: |text| Ok(citext(text)),
    receive: |bytes| binary::text(bytes).map(citext),
    output: |bytes| utf8(split_spelling(bytes)?.1),
    send: |bytes| Some(split_spelling(bytes)?.1.to_vec()),
};

pub fn citext(text: &str) -> Datum {
    comparing_as(lower(text).as_bytes(), text)
}

/// A text that compares as these bytes do.
pub fn comparing_as(compared: &[u8], text: &str) -> Datum {
    OtherValue::with_spelling(CITEXT.oid, compared, text.as_bytes())
}
