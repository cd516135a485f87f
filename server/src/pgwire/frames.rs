//! Framing and decoding of frontend messages after start-up.
//!
//! Every read is bounds-checked: a malformed frame gives `08P01`, invalid UTF-8 gives `22021`. The length
//! that a frame declares reserves at most 1 MiB beyond the bytes received.

use bytes::{Buf, Bytes, BytesMut};
use pontoon_sql::result::{Format, WireValue};
use pontoon_sql::types::Oid;
use pontoon_sql::{SqlError, SqlState};

/// Longest frame of the kinds that carry statements, parameters and COPY data.
pub(crate) const LARGE_FRAME_BYTES_MAX: usize = 256 << 20;
/// Longest frame of the other kinds.
pub(crate) const SMALL_FRAME_BYTES_MAX: usize = 10_000;

/// The target of Describe and Close.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Target {
    /// A prepared statement.
    Statement,
    /// A portal.
    Portal,
}

/// A decoded frontend message.
#[derive(Debug)]
pub(crate) enum Frontend<'a> {
    /// A string of statements.
    Query(&'a str),
    /// Prepare.
    Parse {
        name: &'a str,
        sql: &'a str,
        types: Vec<Oid>,
    },
    /// Make a portal; `formats` are those of the result columns.
    Bind {
        portal: &'a str,
        statement: &'a str,
        parameters: Vec<WireValue>,
        formats: Vec<Format>,
    },
    /// Describe.
    Describe(Target, &'a str),
    /// Run a portal; 0 rows means all.
    Execute { portal: &'a str, rows_max: usize },
    /// Close a statement or portal.
    Close(Target, &'a str),
    /// Flush the output buffer.
    Flush,
    /// End of a batch.
    Sync,
    /// End of the session.
    Terminate,
    /// COPY data.
    CopyData(Bytes),
    /// End of COPY data.
    CopyDone,
    /// The client aborts COPY.
    CopyFail(&'a str),
    /// The function call protocol.
    FunctionCall,
}

/// An undecoded frame.
#[derive(Debug)]
pub(crate) struct Frame {
    /// Its type byte.
    pub(crate) kind: u8,
    /// The bytes after the length field.
    pub(crate) body: Bytes,
}

/// The most frames that [`pipelined_binds`] returns.
const LOOKAHEAD_BINDS_MAX: usize = 128;
/// [`pipelined_binds`] stops at a longer frame.
const LOOKAHEAD_FRAME_BYTES_MAX: usize = 4 << 10;

fn violation(message: impl Into<std::borrow::Cow<'static, str>>) -> SqlError {
    SqlError::new(SqlState::PROTOCOL_VIOLATION, message)
}

/// Longest frame of a kind, `None` for a kind that does not exist.
fn limit(kind: u8) -> Option<usize> {
    match kind {
        b'Q' | b'P' | b'B' | b'F' | b'd' => Some(LARGE_FRAME_BYTES_MAX),
        b'C' | b'D' | b'E' | b'H' | b'S' | b'X' | b'c' | b'f' => Some(SMALL_FRAME_BYTES_MAX),
        _ => None,
    }
}

/// The total length of the first frame of `input`; `None` until its header is complete. An error is fatal to
/// the connection, since framing is lost.
fn frame_bytes(input: &[u8]) -> Result<Option<usize>, SqlError> {
    let Some(&kind) = input.first() else {
        return Ok(None);
    };
    let Some(limit) = limit(kind) else {
        return Err(violation(format!("invalid frontend message type {kind}")));
    };
    let Some(length) = input.get(1..5).and_then(|b| <[u8; 4]>::try_from(b).ok()) else {
        return Ok(None);
    };
    match usize::try_from(i32::from_be_bytes(length)) {
        Ok(n) if (4..=limit).contains(&n) => Ok(Some(n + 1)),
        _ => Err(violation("invalid message length")),
    }
}

/// Cuts the first frame off `input`, `None` while it is not complete.
pub(crate) fn take(input: &mut BytesMut) -> Result<Option<Frame>, SqlError> {
    match frame_bytes(input)? {
        Some(n) if input.len() >= n => {
            let mut body = input.split_to(n).freeze();
            let kind = body.first().copied().unwrap_or_default();
            body.advance(5);
            Ok(Some(Frame { kind, body }))
        }
        Some(n) => {
            // Reserve in steps, so that a declared length alone cannot force a large allocation.
            input.reserve((n - input.len()).min(1 << 20));
            Ok(None)
        }
        None => Ok(None),
    }
}

/// Type byte of the first frame if it is complete.
pub(crate) fn peek(input: &[u8]) -> Option<u8> {
    match frame_bytes(input) {
        Ok(Some(n)) if input.len() >= n => input.first().copied(),
        _ => None,
    }
}

/// Pipeline lookahead: the complete, short Bind frames at the start of `input`. Skips Close, Describe,
/// Execute and Flush, and stops at any other frame.
pub(crate) fn pipelined_binds(input: &[u8]) -> Vec<Frame> {
    let (mut rest, mut found) = (input, Vec::new());
    while found.len() < LOOKAHEAD_BINDS_MAX
        && let Ok(Some(n)) = frame_bytes(rest)
        && n <= LOOKAHEAD_FRAME_BYTES_MAX
        && let Some((frame, after_frame)) = rest.split_at_checked(n)
    {
        match frame.first() {
            Some(b'B') => found.push(Frame {
                kind: b'B',
                body: Bytes::copy_from_slice(frame.get(5..).unwrap_or_default()),
            }),
            Some(b'C' | b'D' | b'E' | b'H') => {}
            _ => break,
        }
        rest = after_frame;
    }
    found
}

impl Frame {
    /// Decodes the frame. An error affects this frame only.
    pub(crate) fn read(&self) -> Result<Frontend<'_>, SqlError> {
        let mut r = Reader {
            frame: &self.body,
            rest: &self.body,
        };
        let message = match self.kind {
            b'Q' => Frontend::Query(r.text()?),
            b'P' => r.parse()?,
            b'B' => r.bind()?,
            b'D' => {
                let target = r.target("DESCRIBE")?;
                Frontend::Describe(target, r.text()?)
            }
            b'C' => {
                let target = r.target("CLOSE")?;
                Frontend::Close(target, r.text()?)
            }
            b'E' => {
                let portal = r.text()?;
                Frontend::Execute {
                    portal,
                    rows_max: usize::try_from(r.i32()?).unwrap_or(0),
                }
            }
            b'H' => Frontend::Flush,
            b'S' => Frontend::Sync,
            b'X' => return Ok(Frontend::Terminate),
            b'd' => return Ok(Frontend::CopyData(self.body.clone())),
            b'c' => Frontend::CopyDone,
            b'f' => Frontend::CopyFail(r.text()?),
            _ => return Ok(Frontend::FunctionCall),
        };
        r.end().map(|()| message)
    }

    /// The name of the statement, if the frame is a Bind that has one.
    pub(crate) fn bound_statement(&self) -> Option<&str> {
        let mut r = Reader {
            frame: &self.body,
            rest: &self.body,
        };
        (self.kind == b'B').then(|| r.text().and_then(|_| r.text()).ok())?
    }
}

struct Reader<'a> {
    frame: &'a Bytes,
    rest: &'a [u8],
}

/// Decodes a list of format codes.
fn formats(codes: &[[u8; 2]]) -> Result<Vec<Format>, SqlError> {
    let format = |code: &[u8; 2]| match i16::from_be_bytes(*code) {
        0 => Ok(Format::Text),
        1 => Ok(Format::Binary),
        other => Err(SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("unsupported format code: {other}"),
        )),
    };
    codes.iter().map(format).collect()
}

impl<'a> Reader<'a> {
    fn end(&self) -> Result<(), SqlError> {
        match self.rest.is_empty() {
            true => Ok(()),
            false => Err(violation("invalid message format")),
        }
    }

    fn bytes(&mut self, n: usize) -> Result<&'a [u8], SqlError> {
        let (head, rest) = self
            .rest
            .split_at_checked(n)
            .ok_or_else(|| violation("insufficient data left in message"))?;
        self.rest = rest;
        Ok(head)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], SqlError> {
        let (head, rest) = self
            .rest
            .split_first_chunk::<N>()
            .ok_or_else(|| violation("insufficient data left in message"))?;
        self.rest = rest;
        Ok(*head)
    }

    fn u16(&mut self) -> Result<u16, SqlError> {
        self.array().map(u16::from_be_bytes)
    }

    fn i32(&mut self) -> Result<i32, SqlError> {
        self.array().map(i32::from_be_bytes)
    }

    /// A zero-terminated string.
    fn text(&mut self) -> Result<&'a str, SqlError> {
        let end = self
            .rest
            .iter()
            .position(|b| *b == 0)
            .ok_or_else(|| violation("invalid string in message"))?;
        let bytes = self.bytes(end + 1)?;
        utf8(bytes.get(..end).unwrap_or_default())
    }

    fn target(&mut self, what: &str) -> Result<Target, SqlError> {
        match self.array::<1>()? {
            [b'S'] => Ok(Target::Statement),
            [b'P'] => Ok(Target::Portal),
            [other] => Err(violation(format!("invalid {what} message subtype {other}"))),
        }
    }

    fn parse(&mut self) -> Result<Frontend<'a>, SqlError> {
        let (name, sql) = (self.text()?, self.text()?);
        let n = usize::from(self.u16()?);
        let raw = self.bytes(n * 4)?;
        let types = raw
            .chunks_exact(4)
            .map(|c| Oid(u32::from_be_bytes(c.try_into().unwrap_or_default())))
            .collect();
        Ok(Frontend::Parse { name, sql, types })
    }

    fn format_codes(&mut self) -> Result<&'a [[u8; 2]], SqlError> {
        let n = usize::from(self.u16()?);
        Ok(self.bytes(n * 2)?.as_chunks().0)
    }

    /// A wrong length is reported before a wrong format code.
    fn bind(&mut self) -> Result<Frontend<'a>, SqlError> {
        let (portal, statement) = (self.text()?, self.text()?);
        let codes = self.format_codes()?;
        let n = usize::from(self.u16()?);
        if codes.len() > 1 && codes.len() != n {
            return Err(violation(format!(
                "bind message has {} parameter formats but {n} parameters",
                codes.len()
            )));
        }
        let mut parameters = Vec::with_capacity(n.min(self.rest.len() / 4));
        for _ in 0..n {
            let bytes = match usize::try_from(self.i32()?) {
                Ok(length) => Some(self.frame.slice_ref(self.bytes(length)?)),
                Err(_) => None,
            };
            parameters.push(WireValue {
                bytes,
                format: Format::Text,
            });
        }
        let rest = self
            .format_codes()
            .and_then(|codes| self.end().map(|()| codes));
        // PostgreSQL converts the parameters before it reads the rest.
        let result_codes = rest.map_err(|error| {
            let is_text = |at: usize| {
                codes
                    .get(at)
                    .or(codes.first())
                    .is_none_or(|code| *code == [0, 0])
            };
            let mut texts = parameters.iter().enumerate().filter(|(at, _)| is_text(*at));
            texts
                .find_map(|(_, value)| encoding_error(value.bytes.as_deref()?))
                .unwrap_or(error)
        })?;
        // A single code applies to all parameters.
        for (parameter, format) in parameters.iter_mut().zip(formats(codes)?.iter().cycle()) {
            parameter.format = *format;
        }
        let formats = formats(result_codes)?;
        Ok(Frontend::Bind {
            portal,
            statement,
            parameters,
            formats,
        })
    }
}

/// The error of a text that is not UTF-8 or has a NUL.
fn encoding_error(text: &[u8]) -> Option<SqlError> {
    let nul = || {
        SqlError::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            "invalid byte sequence for encoding \"UTF8\": 0x00",
        )
    };
    utf8(text).err().or_else(|| text.contains(&0).then(nul))
}

/// Validates UTF-8; fails with `22021` and PostgreSQL's message.
pub(crate) fn utf8(bytes: &[u8]) -> Result<&str, SqlError> {
    std::str::from_utf8(bytes).map_err(|e| {
        let bad = bytes.get(e.valid_up_to()..).unwrap_or_default();
        let length = match bad.first().copied().unwrap_or_default() {
            0xc0..=0xdf => 2,
            0xe0..=0xef => 3,
            0xf0..=0xf7 => 4,
            _ => 1,
        };
        let shown: Vec<String> = bad
            .iter()
            .take(length)
            .map(|b| format!("0x{b:02x}"))
            .collect();
        SqlError::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            format!(
                "invalid byte sequence for encoding \"UTF8\": {}",
                shown.join(" ")
            ),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, body: &[u8]) -> BytesMut {
        let mut b = BytesMut::new();
        b.extend_from_slice(&[kind]);
        b.extend_from_slice(&u32::try_from(body.len() + 4).unwrap().to_be_bytes());
        b.extend_from_slice(body);
        b
    }

    fn error_code(kind: u8, body: &[u8]) -> String {
        let frame = take(&mut frame(kind, body)).unwrap().unwrap();
        frame
            .read()
            .map(|_| ())
            .unwrap_err()
            .state
            .code()
            .to_owned()
    }

    #[test]
    fn whole_frames_only() {
        let mut input = frame(b'Q', b"SELECT 1\0");
        input.extend_from_slice(&frame(b'S', b""));
        let mut cut = BytesMut::new();
        let mut kinds = Vec::new();
        for b in &input {
            cut.extend_from_slice(&[*b]);
            if let Some(f) = take(&mut cut).unwrap() {
                kinds.push(f.kind);
            }
        }
        assert_eq!(kinds, b"QS");
        assert!(cut.is_empty());
    }

    #[test]
    fn lengths_are_checked_before_anything_is_reserved() {
        for bad in [
            &b"Q\0\0\0\x03"[..],
            b"Q\xff\xff\xff\xff",
            b"Q\x7f\xff\xff\xff",
            b"S\0\0\x40\0",
        ] {
            let e = take(&mut BytesMut::from(bad)).unwrap_err();
            assert_eq!(e.state.code(), "08P01");
        }
        assert_eq!(
            take(&mut BytesMut::from(&b"?"[..]))
                .unwrap_err()
                .state
                .code(),
            "08P01"
        );
        let mut large = BytesMut::from(&b"Q\x0f\xff\xff\xff"[..]);
        assert!(take(&mut large).unwrap().is_none());
        assert!(large.capacity() < 4 << 20);
    }

    #[test]
    fn lookahead_ends_with_the_batch() {
        let batch = |kinds: &[u8]| -> BytesMut {
            let frames = kinds.iter().map(|kind| frame(*kind, b""));
            frames.flat_map(|frame| frame.to_vec()).collect()
        };
        for (kinds, next) in [
            (&b"BDEBES"[..], 2),
            (b"EBESBE", 1),
            (b"BEPBE", 1),
            (b"S", 0),
            (b"", 0),
        ] {
            assert_eq!(pipelined_binds(&batch(kinds)).len(), next, "{kinds:?}");
        }
        let cut = batch(b"BEBE");
        assert_eq!(pipelined_binds(&cut[..cut.len() - 6]).len(), 1);
        assert_eq!(
            pipelined_binds(&batch(&[b'B'; 1_000])).len(),
            LOOKAHEAD_BINDS_MAX
        );
    }

    #[test]
    fn malformed_bodies() {
        assert_eq!(error_code(b'Q', b"SELECT 1"), "08P01");
        assert_eq!(error_code(b'Q', b"SELECT 1\0x"), "08P01");
        assert_eq!(error_code(b'Q', b"SELECT '\xff'\0"), "22021");
        assert_eq!(error_code(b'P', b"\0SELECT 1\0\xff\xff\0\0"), "08P01");
        assert_eq!(error_code(b'B', b"\0\0\0\x01\0\x07\0\0\0\0"), "22023");
        assert_eq!(error_code(b'B', b"\0\0\0\0\xff\xff\0\0\0\x01a"), "08P01");
        assert_eq!(
            error_code(b'B', b"\0\0\0\0\0\x01\x7f\xff\xff\xffa\0\0"),
            "08P01"
        );
        assert_eq!(
            error_code(b'B', b"\0\0\0\x02\0\0\0\0\0\x01\xff\xff\xff\xff\0\0"),
            "08P01"
        );
        assert_eq!(error_code(b'D', b"Xname\0"), "08P01");
    }

    #[test]
    fn bind_reads_values() {
        let body = b"p\0s\0\0\x01\0\x01\0\x02\0\0\0\x02ab\xff\xff\xff\xff\0\x01\0\x01";
        let frame = take(&mut frame(b'B', body)).unwrap().unwrap();
        let Frontend::Bind {
            portal,
            statement,
            parameters,
            formats,
        } = frame.read().unwrap()
        else {
            panic!("not a bind")
        };
        assert_eq!((portal, statement), ("p", "s"));
        assert_eq!(parameters[0].bytes.as_deref(), Some(&b"ab"[..]));
        assert_eq!(parameters[0].format, Format::Binary);
        assert!(parameters[1].bytes.is_none());
        assert_eq!(formats, [Format::Binary]);
    }

    #[test]
    fn bind_reports_a_bad_text_before_a_bad_end() {
        let state = |body: &[u8]| {
            take(&mut frame(b'B', body))
                .unwrap()
                .unwrap()
                .read()
                .err()
                .unwrap()
                .state
        };
        assert_eq!(
            state(b"\0\0\0\0\0\x01\0\0\0\x01\xff"),
            SqlState::CHARACTER_NOT_IN_REPERTOIRE
        );
        assert_eq!(
            state(b"\0\0\0\0\0\x01\0\0\0\x01a"),
            SqlState::PROTOCOL_VIOLATION
        );
    }

    #[test]
    fn invalid_utf8_shows_its_bytes() {
        let message = |b: &[u8]| utf8(b).unwrap_err().message.to_string();
        assert!(message(b"a\xc3(").ends_with("0xc3 0x28"));
        assert!(message(b"\xff").ends_with(": 0xff"));
        assert!(message(b"\xe2\x82").ends_with("0xe2 0x82"));
    }
}
