//! intarray's type `query_int`, which is held as its text.

use super::boolean_query::BooleanQuery;
use crate::body::DatumResult;
use crate::other::utf8;
use crate::{Oid, OtherValue, TypeOps};

pub(crate) const QUERY_INT: TypeOps = TypeOps {
    oid: Oid(0x3008_0002),
    input: parse_query,
    receive: |bytes| parse_query(crate::io::binary::text(bytes)?),
    output: utf8,
    send: |bytes| Some(bytes.to_vec()),
};

fn parse_query(text: &str) -> DatumResult {
    let text = BooleanQuery::<i32>::parse(text)?.text();
    Ok(OtherValue::datum(QUERY_INT.oid, text.as_bytes()))
}
