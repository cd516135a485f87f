//! Parses COPY FROM input in PostgreSQL's binary format. The decoder does no IO: it accepts chunks split at
//! any byte and returns complete tuples.

use pontoon_base::error::SqlError;

use super::format_error;

/// Incremental parser for PostgreSQL's binary format.
#[derive(Default)]
pub(crate) struct BinaryDecoder {
    buffer: Vec<u8>,
    header_seen: bool,
    end_marker_seen: bool,
}

/// The fields of a row in the binary format, `None` for NULL.
pub(crate) type Tuple = Vec<Option<Vec<u8>>>;

/// Begins every binary COPY.
pub(crate) const SIGNATURE: &[u8] = b"PGCOPY\n\xff\r\n\0";

struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    fn take(&mut self, n: usize) -> Option<&'a [u8]> {
        let taken = self.bytes.get(self.at..self.at.checked_add(n)?)?;
        self.at += n;
        Some(taken)
    }
    fn i16(&mut self) -> Option<i16> {
        self.take(2)?.try_into().ok().map(i16::from_be_bytes)
    }
    fn i32(&mut self) -> Option<i32> {
        self.take(4)?.try_into().ok().map(i32::from_be_bytes)
    }
}

impl BinaryDecoder {
    /// Consumes a chunk and appends the completed tuples to `out`.
    pub(crate) fn push(
        &mut self,
        chunk: &[u8],
        out: &mut impl Extend<Tuple>,
    ) -> Result<(), SqlError> {
        self.buffer.extend_from_slice(chunk);
        let mut done = 0;
        let mut cursor = Cursor {
            bytes: &self.buffer,
            at: 0,
        };
        if !self.header_seen {
            match read_header(&mut cursor)? {
                Some(()) => self.header_seen = true,
                None => return Ok(()),
            }
            done = cursor.at;
        }
        while !self.end_marker_seen {
            match read_tuple(&mut cursor)? {
                None => break,
                Some(None) => self.end_marker_seen = true,
                Some(Some(tuple)) => out.extend([tuple]),
            }
            done = cursor.at;
        }
        self.buffer.drain(..done);
        if self.end_marker_seen && !self.buffer.is_empty() {
            return Err(format_error("received copy data after EOF marker"));
        }
        Ok(())
    }

    /// Ends the input.
    pub(crate) fn finish(&self) -> Result<(), SqlError> {
        if !self.header_seen {
            return Err(format_error("COPY file signature not recognized"));
        }
        if !self.buffer.is_empty() {
            return Err(format_error("unexpected EOF in COPY data"));
        }
        Ok(())
    }
}

/// Checks and skips the file header; `None` if it is not complete yet.
fn read_header(cursor: &mut Cursor<'_>) -> Result<Option<()>, SqlError> {
    let Some(signature) = cursor.take(SIGNATURE.len()) else {
        return Ok(None);
    };
    if signature != SIGNATURE {
        return Err(format_error("COPY file signature not recognized"));
    }
    let (Some(flags), Some(extension)) = (cursor.i32(), cursor.i32()) else {
        return Ok(None);
    };
    if flags & (1 << 16) != 0 {
        return Err(format_error("invalid COPY file header (WITH OIDS)"));
    }
    if flags.cast_unsigned() >> 17 != 0 {
        return Err(format_error(
            "unrecognized critical flags in COPY file header",
        ));
    }
    let Ok(extension) = usize::try_from(extension) else {
        return Err(format_error("invalid COPY file header (missing length)"));
    };
    Ok(cursor.take(extension).map(|_| ()))
}

/// `None`: not complete; `Some(None)`: the trailer.
#[expect(
    clippy::option_option,
    reason = "incomplete input, the trailer, or a tuple"
)]
fn read_tuple(cursor: &mut Cursor<'_>) -> Result<Option<Option<Tuple>>, SqlError> {
    let Some(count) = cursor.i16() else {
        return Ok(None);
    };
    if count == -1 {
        return Ok(Some(None));
    }
    let mut tuple = Vec::with_capacity(usize::try_from(count).unwrap_or(0));
    for _ in 0..count {
        let Some(length) = cursor.i32() else {
            return Ok(None);
        };
        if length == -1 {
            tuple.push(None);
            continue;
        }
        let Ok(length) = usize::try_from(length) else {
            return Err(format_error("invalid field size"));
        };
        let Some(bytes) = cursor.take(length) else {
            return Ok(None);
        };
        tuple.push(Some(bytes.to_vec()));
    }
    Ok(Some(Some(tuple)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_tuples_decode_at_any_chunk_size() {
        let mut data = SIGNATURE.to_vec();
        data.extend_from_slice(&[0; 8]);
        data.extend_from_slice(&[0, 2, 0, 0, 0, 1, 7, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]);
        for chunk_bytes in 1..data.len() {
            let mut decoder = BinaryDecoder::default();
            let mut out = Vec::new();
            for chunk in data.chunks(chunk_bytes) {
                decoder.push(chunk, &mut out).unwrap();
            }
            decoder.finish().unwrap();
            assert_eq!(out, vec![vec![Some(vec![7]), None]]);
            let second_file = decoder.push(&data, &mut out).unwrap_err();
            assert_eq!(second_file.message, "received copy data after EOF marker");
        }
    }
}
