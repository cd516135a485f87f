//! Converts frames between UTF-8 and a `client_encoding` other than that. The session converts the values of
//! parameters and the data of COPY, since only it knows their types.

use bytes::{BufMut, BytesMut};
use pontoon_sql::SqlError;
use pontoon_sql::types::encoding::Encoding;

use super::frames::take_string;
use super::out;

/// The body of a client's frame, with the `strings` that follow its first `skipped` bytes in UTF-8. A malformed
/// body stays malformed.
pub(super) fn incoming(
    mut rest: &[u8],
    skipped: usize,
    strings: usize,
    encoding: Encoding,
) -> Result<BytesMut, SqlError> {
    let mut body = BytesMut::from(rest.split_off(..skipped).unwrap_or_default());
    for string in (0..strings).map_while(|_| take_string(&mut rest)) {
        body.extend_from_slice(encoding.decode(string)?.as_bytes());
        body.put_u8(0);
    }
    body.extend_from_slice(rest);
    Ok(body)
}

/// Appends `frames` to `out`, with the texts of errors, notices, notifications, settings and column names
/// converted. A character that the encoding lacks becomes a question mark.
pub(super) fn outgoing(mut frames: &[u8], encoding: Encoding, out: &mut BytesMut) {
    let convert = |text: &[u8], out: &mut BytesMut| {
        out.extend_from_slice(&encoding.encode_lossy(&String::from_utf8_lossy(text)));
    };
    while let Some(&[kind, a, b, c, d]) = frames.first_chunk()
        && let Some(frame) = frames.split_off(..=u32::from_be_bytes([a, b, c, d]) as usize)
    {
        let mut body = frame.get(5..).unwrap_or_default();
        let length_at = out.len() + 1;
        out.extend_from_slice(&[kind, 0, 0, 0, 0]);
        match kind {
            b'E' | b'N' | b'S' => convert(body, out),
            b'A' => {
                out.extend_from_slice(body.split_off(..4).unwrap_or_default());
                convert(body, out);
            }
            b'T' => {
                out.extend_from_slice(body.split_off(..2).unwrap_or_default());
                while let Some(name) = take_string(&mut body) {
                    convert(name, out);
                    out.put_u8(0);
                    out.extend_from_slice(body.split_off(..COLUMN_BYTES).unwrap_or_default());
                }
            }
            _ => out.extend_from_slice(body),
        }
        out::close_frame(out, length_at);
    }
}

/// The bytes after the name of a column in RowDescription.
const COLUMN_BYTES: usize = 18;

/// Converts the values of the DataRow that `out` ends with, from `start` on. `convert` gets the column's number.
pub(super) fn data_row(
    out: &mut Vec<u8>,
    start: usize,
    convert: impl Fn(usize, &[u8]) -> Result<Vec<u8>, SqlError>,
) -> Result<(), SqlError> {
    // The kind, the length and the number of columns stay.
    let values = out.split_off(out.len().min(start + 7));
    let (mut rest, mut column) = (values.as_slice(), 0);
    while let Some(&length) = rest.split_off(..4).and_then(<[u8]>::first_chunk) {
        match usize::try_from(i32::from_be_bytes(length)) {
            Ok(length) => {
                let value = convert(column, rest.split_off(..length).unwrap_or_default())?;
                out.extend(i32::try_from(value.len()).unwrap_or(i32::MAX).to_be_bytes());
                out.extend(value);
            }
            Err(_) => out.extend(length),
        }
        column += 1;
    }
    out::close_frame(out, start + 1);
    Ok(())
}
