//! Converts frames between UTF-8 and a `client_encoding` other than that. The session converts the values of
//! parameters and the data of COPY, since only it knows their types.

use pontoon_sql::SqlError;
use pontoon_sql::types::encoding::Encoding;

use super::frames::Frame;
use super::out;

/// Takes a zero-terminated string from `rest`.
fn take_string<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = rest.iter().position(|byte| *byte == 0)?;
    rest.split_off(..=length)?.get(..length)
}

/// A client's frame with its strings in UTF-8. A malformed frame stays malformed.
pub(super) fn incoming(frame: &Frame, encoding: Encoding) -> Result<Frame, SqlError> {
    // The bytes before the strings, and the number of strings.
    let (skipped, strings) = match frame.kind {
        b'Q' | b'E' | b'f' => (0, 1),
        b'P' | b'B' => (0, 2),
        b'C' | b'D' => (1, 1),
        _ => (0, 0),
    };
    let mut rest = &frame.body[..];
    let mut body = rest.split_off(..skipped).unwrap_or_default().to_vec();
    for string in (0..strings).map_while(|_| take_string(&mut rest)) {
        body.extend(encoding.decode(string)?.bytes().chain([0]));
    }
    body.extend_from_slice(rest);
    Ok(Frame {
        kind: frame.kind,
        body: body.into(),
    })
}

/// Appends `frames` to `out`, with the texts of errors, notices, notifications, settings and column names
/// converted. A character that the encoding lacks becomes a question mark.
pub(super) fn outgoing(mut frames: &[u8], encoding: Encoding, out: &mut Vec<u8>) {
    let convert = |text: &[u8], out: &mut Vec<u8>| {
        out.extend(encoding.encode_lossy(&String::from_utf8_lossy(text)));
    };
    while let Some(&[kind, a, b, c, d]) = frames.first_chunk()
        && let Some(frame) = frames.split_off(..=u32::from_be_bytes([a, b, c, d]) as usize)
    {
        let mut body = frame.get(5..).unwrap_or_default();
        out::frame(out, kind, |out| match kind {
            b'E' | b'N' | b'S' => convert(body, out),
            b'A' => {
                out.extend_from_slice(body.split_off(..4).unwrap_or_default());
                convert(body, out);
            }
            b'T' => {
                out.extend_from_slice(body.split_off(..2).unwrap_or_default());
                while let Some(name) = take_string(&mut body) {
                    convert(name, out);
                    out.push(0);
                    out.extend_from_slice(body.split_off(..COLUMN_BYTES).unwrap_or_default());
                }
            }
            _ => out.extend_from_slice(body),
        });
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
