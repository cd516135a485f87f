//! Cuts the input after start-up into frames, and guards pgwire's decoder.
//!
//! pgwire checks the bounds within a frame, but replaces invalid UTF-8, takes a string without a terminator for
//! an empty one, and ignores trailing bytes. PostgreSQL answers `22021` or `08P01`, so the strings are checked
//! before decoding, and the end after it. The length that a frame declares reserves at most 1 MiB beyond the
//! bytes received. A frame for which the node has no memory is read past, and fails like one that is malformed.

use std::ffi::CStr;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use pgwire::error::{PgWireError, PgWireResult};
use pgwire::messages::data::{FORMAT_CODE_BINARY, FORMAT_CODE_TEXT};
use pgwire::messages::extendedquery::{Bind, TARGET_TYPE_BYTE_PORTAL, TARGET_TYPE_BYTE_STATEMENT};
use pgwire::messages::terminate::Terminate;
use pgwire::messages::{DecodeContext, Message, PgWireFrontendMessage as Frontend};
use pontoon_sql::memory_limit;
use pontoon_sql::result::{Format, WireValue};
use pontoon_sql::types::Oid;
use pontoon_sql::types::encoding::Encoding;
use pontoon_sql::{SqlError, SqlState};
use smallvec::SmallVec;

use super::transcode;

/// Longest frame of the kinds that carry statements, parameters and COPY data.
pub(crate) const LARGE_FRAME_BYTES_MAX: usize = 256 << 20;
/// Longest frame of the other kinds.
pub(crate) const SMALL_FRAME_BYTES_MAX: usize = 10_000;
/// How much of a Bind is kept to choose among its errors.
const BIND_COPY_BYTES_MAX: usize = 16 << 10;

/// An undecoded frame.
#[derive(Debug)]
pub(crate) struct Frame {
    /// Its type byte.
    pub(crate) kind: u8,
    /// The bytes after the length field.
    pub(crate) body: BytesMut,
    /// The start of a Bind's body, which pgwire consumes even if it fails.
    bind_copy: SmallVec<u8, 64>,
    /// Why the body was dropped.
    refusal: Option<SqlError>,
}

/// Cuts frames off the input of one connection.
#[derive(Default)]
pub(crate) struct Framer {
    /// A refused frame, and the number of its bytes that are still to come.
    refused: Option<Box<(Frame, usize)>>,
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

impl Framer {
    /// Cuts the first frame off `input`, `None` while it is not complete.
    pub(crate) fn take(&mut self, input: &mut BytesMut) -> Result<Option<Frame>, SqlError> {
        self.take_checking(input, memory_limit::check_ceiling)
    }

    fn take_checking(
        &mut self,
        input: &mut BytesMut,
        check_memory: impl Fn() -> Result<(), SqlError>,
    ) -> Result<Option<Frame>, SqlError> {
        if let Some((_, missing)) = self.refused.as_deref_mut() {
            let dropped = input.len().min(*missing);
            input.advance(dropped);
            *missing -= dropped;
            let ended = self.refused.take_if(|refused| refused.1 == 0);
            return Ok(ended.map(|refused| refused.0));
        }
        match frame_bytes(input)? {
            Some(n) if input.len() >= n => {
                let kind = input.get_u8();
                input.advance(4);
                return Ok(Some(Frame::new(kind, input.split_to(n - 5))));
            }
            Some(n) => match (input.len() >= memory_limit::MEDIUM).then(check_memory) {
                Some(Err(error)) => {
                    let missing = n - input.len();
                    let mut frame = Frame::new(std::mem::take(input).get_u8(), BytesMut::new());
                    frame.refusal = Some(error);
                    self.refused = Some(Box::new((frame, missing)));
                }
                // Reserve in steps, so that a declared length alone cannot force a large allocation.
                _ => input.reserve((n - input.len()).min(1 << 20)),
            },
            None => {}
        }
        Ok(None)
    }
}

/// Type byte of the first frame if it is complete.
pub(crate) fn peek(input: &[u8]) -> Option<u8> {
    match frame_bytes(input) {
        Ok(Some(n)) if input.len() >= n => input.first().copied(),
        _ => None,
    }
}

/// Whether `input` begins with a Sync, or has only Close and Flush before one, and none of them can fail.
pub(crate) fn is_sync_next(mut input: &[u8]) -> bool {
    while let Ok(Some(n)) = frame_bytes(input)
        && let Some((frame, rest)) = input.split_at_checked(n)
    {
        match frame {
            [b'H', _, _, _, _] => input = rest,
            [b'C', _, _, _, _, b'S' | b'P', name @ .., 0]
                if name.is_ascii() && !name.contains(&0) =>
            {
                input = rest;
            }
            _ => return matches!(frame, [b'S', _, _, _, _]),
        }
    }
    false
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
            Some(b'B') => found.push(Frame::new(b'B', frame.get(5..).unwrap_or_default().into())),
            Some(b'C' | b'D' | b'E' | b'H') => {}
            _ => break,
        }
        rest = after_frame;
    }
    found
}

impl Frame {
    fn new(kind: u8, body: BytesMut) -> Self {
        Self {
            kind,
            body,
            bind_copy: SmallVec::new(),
            refusal: None,
        }
    }

    /// Consumes the body, whose strings are in `encoding` or else UTF-8. An error affects this frame only.
    pub(crate) fn decode(&mut self, encoding: Option<Encoding>) -> Result<Frontend, SqlError> {
        self.refusal.take().map_or(Ok(()), Err)?;
        self.check_strings(encoding)?;
        let body = &mut self.body;
        let message = match self.kind {
            b'Q' => Frontend::Query(decode_whole(body)?),
            b'P' => Frontend::Parse(decode_whole(body)?),
            b'B' => Frontend::Bind(self.decode_bind()?),
            b'D' => Frontend::Describe(decode_whole(body)?),
            b'C' => Frontend::Close(decode_whole(body)?),
            b'E' => Frontend::Execute(decode_whole(body)?),
            b'H' => Frontend::Flush(decode_whole(body)?),
            b'S' => Frontend::Sync(decode_whole(body)?),
            b'X' => Frontend::Terminate(Terminate::new()),
            b'd' => Frontend::CopyData(decode_whole(body)?),
            b'c' => Frontend::CopyDone(decode_whole(body)?),
            b'f' => Frontend::CopyFail(decode_whole(body)?),
            _ => return Err(violation("invalid frontend message type")),
        };
        match &message {
            Frontend::Describe(describe) => check_target("DESCRIBE", describe.target_type)?,
            Frontend::Close(close) => check_target("CLOSE", close.target_type)?,
            _ => {}
        }
        Ok(message)
    }

    /// Consumes the body of a FunctionCall, which pgwire lacks. After the function's OID it has the layout of a Bind,
    /// but for the names and the count of the result's formats.
    pub(super) fn decode_function_call(&mut self) -> Result<(Oid, Bind), SqlError> {
        self.refusal.take().map_or(Ok(()), Err)?;
        let function = self.body.try_get_u32().map_err(|_| truncated())?;
        let (arguments, format) = self.body.split_last_chunk::<2>().ok_or_else(truncated)?;
        let parts: [&[u8]; 4] = [&[0, 0], arguments, &[0, 1], format];
        self.body = parts.concat().as_slice().into();
        Ok((Oid(function), self.decode_bind()?))
    }

    /// Leaves the strings of the body terminated and in valid UTF-8, or fails.
    fn check_strings(&mut self, encoding: Option<Encoding>) -> Result<(), SqlError> {
        // The bytes before the strings, and the number of strings.
        let (skipped, strings) = match self.kind {
            b'Q' | b'E' | b'f' => (0, 1),
            b'P' | b'B' => (0, 2),
            b'C' | b'D' => (1, 1),
            _ => return Ok(()),
        };
        if let Some(encoding) = encoding {
            self.body = transcode::incoming(&self.body, skipped, strings, encoding)?;
        }
        let mut rest = self.body.get(skipped..).ok_or_else(truncated)?;
        for _ in 0..strings {
            utf8(take_string(&mut rest).ok_or_else(|| violation("invalid string in message"))?)?;
        }
        Ok(())
    }

    /// As in PostgreSQL, a bad text parameter is reported before a bad end, and that before a bad format code.
    fn decode_bind(&mut self) -> Result<Bind, SqlError> {
        let length = self.body.len();
        let start = self.body.get(..BIND_COPY_BYTES_MAX);
        self.bind_copy = SmallVec::from(start.unwrap_or(&self.body));
        let (bind, end) = match decode_start::<Bind>(&mut self.body) {
            Ok(bind) => (bind, check_end(&self.body)),
            Err(error) => {
                let bind = self.bind_without_result_formats(length - self.body.len(), &error);
                (bind.ok_or_else(truncated)?, Err(truncated()))
            }
        };
        let (codes, count) = (&bind.parameter_format_codes, bind.parameters.len());
        if codes.len() > 1 && codes.len() != count {
            return Err(violation(format!(
                "bind message has {} parameter formats but {count} parameters",
                codes.len()
            )));
        }
        end.map_err(|error| {
            let values = bind.parameters.iter().enumerate();
            values
                .filter(|(at, _)| code_of(codes, *at) == FORMAT_CODE_TEXT)
                .find_map(|(_, value)| encoding_error(value.as_deref()?))
                .unwrap_or(error)
        })?;
        let mut codes = codes.iter().chain(&bind.result_column_format_codes);
        match codes.find(|code| !matches!(**code, FORMAT_CODE_TEXT | FORMAT_CODE_BINARY)) {
            None => Ok(bind),
            Some(code) => Err(SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("unsupported format code: {code}"),
            )),
        }
    }

    /// Decodes again a Bind that failed after `consumed` bytes, with an empty list in place of the rest. That
    /// succeeds only if its parameters are complete.
    fn bind_without_result_formats(&self, consumed: usize, error: &PgWireError) -> Option<Bind> {
        let valid = match error {
            PgWireError::InvalidElementCount(..) => consumed.checked_sub(size_of::<u16>())?,
            _ => consumed,
        };
        let mut body = BytesMut::from(self.bind_copy.get(..valid)?);
        body.put_u16(0);
        decode_start(&mut body).ok()
    }

    /// After [`Frame::decode`], the name of the statement if the frame is a Bind that has one.
    pub(crate) fn bound_statement(&self) -> Option<&str> {
        let mut rest = self.bind_copy.as_slice();
        take_string(&mut rest)?;
        utf8(take_string(&mut rest)?).ok()
    }
}

/// Runs pgwire's decoder. Unlike [`Message::decode`], this leaves trailing bytes in `body`.
fn decode_start<M: Message>(body: &mut BytesMut) -> PgWireResult<M> {
    let length = body.len() + 4;
    M::decode_body(body, length, &DecodeContext::default())
}

/// Decodes a message that must fill `body`, the bytes after its length field. The caller checks its strings.
pub(super) fn decode_whole<M: Message>(body: &mut BytesMut) -> Result<M, SqlError> {
    let message = decode_start(body).map_err(|_| truncated())?;
    check_end(body).map(|()| message)
}

fn truncated() -> SqlError {
    violation("insufficient data left in message")
}

fn check_end(rest: &[u8]) -> Result<(), SqlError> {
    match rest.is_empty() {
        true => Ok(()),
        false => Err(violation("invalid message format")),
    }
}

fn check_target(what: &str, target: u8) -> Result<(), SqlError> {
    match target {
        TARGET_TYPE_BYTE_STATEMENT | TARGET_TYPE_BYTE_PORTAL => Ok(()),
        other => Err(violation(format!("invalid {what} message subtype {other}"))),
    }
}

/// Takes a zero-terminated string from `rest`.
pub(super) fn take_string<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = CStr::from_bytes_until_nul(rest).ok()?.count_bytes();
    rest.split_off(..=length)?.get(..length)
}

/// The format code of parameter `at`: none given means text, one given means all.
fn code_of(codes: &[i16], at: usize) -> i16 {
    *codes.get(at).or(codes.first()).unwrap_or(&FORMAT_CODE_TEXT)
}

/// The format for a code of a decoded Bind.
pub(super) fn format(code: i16) -> Format {
    match code {
        FORMAT_CODE_BINARY => Format::Binary,
        _ => Format::Text,
    }
}

/// Pairs the parameters of a decoded Bind with their formats.
pub(super) fn parameters(values: Vec<Option<Bytes>>, codes: &[i16]) -> Vec<WireValue> {
    let value = |(at, bytes)| WireValue {
        bytes,
        format: format(code_of(codes, at)),
    };
    values.into_iter().enumerate().map(value).collect()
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

    fn take(input: &mut BytesMut) -> Result<Option<Frame>, SqlError> {
        Framer::default().take(input)
    }

    #[test]
    fn a_frame_without_memory_fails_and_the_next_one_is_read() {
        let mut sent = frame(b'Q', &vec![b'x'; 3 << 20]);
        sent.extend_from_slice(&frame(b'S', b""));
        let full = || Err(SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory"));
        let (mut framer, mut input, mut seen) = (Framer::default(), BytesMut::new(), Vec::new());
        for piece in sent.chunks(70_000) {
            input.extend_from_slice(piece);
            while let Some(mut frame) = framer.take_checking(&mut input, full).unwrap() {
                seen.push((
                    frame.kind,
                    frame.decode(None).err().map(|error| error.state),
                ));
            }
            assert!(input.len() < 1 << 20);
        }
        assert_eq!(seen, [(b'Q', Some(SqlState::OUT_OF_MEMORY)), (b'S', None)]);
    }

    fn error_code(kind: u8, body: &[u8]) -> String {
        let mut frame = take(&mut frame(kind, body)).unwrap().unwrap();
        frame
            .decode(None)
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
        let mut frame = take(&mut frame(b'B', body)).unwrap().unwrap();
        let Frontend::Bind(bind) = frame.decode(None).unwrap() else {
            panic!("not a bind")
        };
        assert_eq!(bind.portal_name.unwrap(), "p");
        assert_eq!(bind.statement_name.unwrap(), "s");
        let parameters = parameters(bind.parameters, &bind.parameter_format_codes);
        assert_eq!(parameters[0].bytes.as_deref(), Some(&b"ab"[..]));
        assert_eq!(parameters[0].format, Format::Binary);
        assert!(parameters[1].bytes.is_none());
        assert_eq!(parameters[1].format, Format::Binary);
        assert_eq!(bind.result_column_format_codes, [FORMAT_CODE_BINARY]);
    }

    #[test]
    fn bind_reports_a_bad_text_before_a_bad_end() {
        let state = |body: &[u8]| {
            take(&mut frame(b'B', body))
                .unwrap()
                .unwrap()
                .decode(None)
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
    fn bind_reports_a_bad_text_only_if_its_parameters_are_complete() {
        let body = b"p\0s\0\0\x01\0\0\0\x02\0\0\0\x01\xff\0\0\0\x02ab\0\x01\0\0";
        for length in 4..body.len() {
            let mut frame = Frame::new(b'B', body[..length].into());
            let expected = if length < body.len() - 4 {
                "08P01"
            } else {
                "22021"
            };
            assert_eq!(
                frame.decode(None).unwrap_err().state.code(),
                expected,
                "{length}"
            );
            assert_eq!(frame.bound_statement(), Some("s"));
        }
    }

    #[test]
    fn every_cut_trailing_byte_and_invalid_string_is_refused() {
        for (kind, body) in [
            (b'Q', &b"x\0"[..]),
            (b'P', b"x\0x\0\0\x01\0\0\0\x17"),
            (b'B', b"x\0x\0\0\x01\0\0\0\x01\0\0\0\x01a\0\x01\0\0"),
            (b'D', b"Sx\0"),
            (b'C', b"Px\0"),
            // Cut after four bytes, pgwire alone takes the name for a row limit.
            (b'E', b"xxxx\0\0\0\0\0"),
            (b'f', b"x\0"),
            (b'H', b""),
            (b'S', b""),
            (b'c', b""),
        ] {
            Frame::new(kind, body.into()).decode(None).unwrap();
            assert_eq!(error_code(kind, &[body, b"\0"].concat()), "08P01");
            for (at, byte) in body.iter().enumerate() {
                assert_eq!(error_code(kind, &body[..at]), "08P01");
                if *byte == b'x' {
                    let mut invalid = body.to_vec();
                    invalid[at] = 0xff;
                    assert_eq!(error_code(kind, &invalid), "22021");
                }
            }
        }
    }

    #[test]
    fn a_frame_that_will_fail_hides_the_next_sync() {
        assert!(is_sync_next(b"C\0\0\0\x07Px\0H\0\0\0\x04S\0\0\0\x04"));
        assert!(!is_sync_next(b"C\0\0\0\x07Xx\0S\0\0\0\x04"));
        assert!(!is_sync_next(b"H\0\0\0\x05xS\0\0\0\x04"));
        assert!(!is_sync_next(b"S\0\0\0\x05x"));
    }

    #[test]
    fn invalid_utf8_shows_its_bytes() {
        let message = |b: &[u8]| utf8(b).unwrap_err().message.to_string();
        assert!(message(b"a\xc3(").ends_with("0xc3 0x28"));
        assert!(message(b"\xff").ends_with(": 0xff"));
        assert!(message(b"\xe2\x82").ends_with("0xe2 0x82"));
    }
}
