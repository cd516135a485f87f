//! The character encodings of clients, of COPY files, and of `convert_from` and `convert_to`. Text is stored as UTF-8.

use std::borrow::Cow;

use encoding_rs::{self as web, DecoderResult, EncoderResult};
use pontoon_base::error::{SqlError, SqlState};

use crate::Oid;
use crate::registry::registry;

/// PostgreSQL's name of each encoding, its other names without punctuation, and its converter. LATIN1 has no
/// converter, because its bytes are the first 256 code points.
#[rustfmt::skip]
static ENCODINGS: &[(&str, &str, Option<&web::Encoding>)] = &[
    ("LATIN1", "ISO88591", None),
    ("LATIN2", "ISO88592", Some(&web::ISO_8859_2_INIT)),
    ("LATIN3", "ISO88593", Some(&web::ISO_8859_3_INIT)),
    ("LATIN4", "ISO88594", Some(&web::ISO_8859_4_INIT)),
    ("LATIN5", "ISO88599", Some(&web::WINDOWS_1254_INIT)),
    ("LATIN6", "ISO885910", Some(&web::ISO_8859_10_INIT)),
    ("LATIN7", "ISO885913", Some(&web::ISO_8859_13_INIT)),
    ("LATIN8", "ISO885914", Some(&web::ISO_8859_14_INIT)),
    ("LATIN9", "ISO885915", Some(&web::ISO_8859_15_INIT)),
    ("LATIN10", "ISO885916", Some(&web::ISO_8859_16_INIT)),
    ("ISO_8859_5", "ISO88595", Some(&web::ISO_8859_5_INIT)),
    ("ISO_8859_6", "ISO88596", Some(&web::ISO_8859_6_INIT)),
    ("ISO_8859_7", "ISO88597", Some(&web::ISO_8859_7_INIT)),
    ("ISO_8859_8", "ISO88598", Some(&web::ISO_8859_8_INIT)),
    ("KOI8R", "KOI8", Some(&web::KOI8_R_INIT)),
    ("KOI8U", "", Some(&web::KOI8_U_INIT)),
    ("WIN866", "ALT WINDOWS866", Some(&web::IBM866_INIT)),
    ("WIN874", "WINDOWS874", Some(&web::WINDOWS_874_INIT)),
    ("WIN1250", "WINDOWS1250", Some(&web::WINDOWS_1250_INIT)),
    ("WIN1251", "WIN WINDOWS1251", Some(&web::WINDOWS_1251_INIT)),
    ("WIN1252", "WINDOWS1252", Some(&web::WINDOWS_1252_INIT)),
    ("WIN1253", "WINDOWS1253", Some(&web::WINDOWS_1253_INIT)),
    ("WIN1254", "WINDOWS1254", Some(&web::WINDOWS_1254_INIT)),
    ("WIN1255", "WINDOWS1255", Some(&web::WINDOWS_1255_INIT)),
    ("WIN1256", "WINDOWS1256", Some(&web::WINDOWS_1256_INIT)),
    ("WIN1257", "WINDOWS1257", Some(&web::WINDOWS_1257_INIT)),
    ("WIN1258", "WINDOWS1258", Some(&web::WINDOWS_1258_INIT)),
    ("SJIS", "SHIFTJIS MSKANJI WIN932 WINDOWS932", Some(&web::SHIFT_JIS_INIT)),
    ("EUC_JP", "EUCJP", Some(&web::EUC_JP_INIT)),
    ("EUC_KR", "EUCKR", Some(&web::EUC_KR_INIT)),
    ("UHC", "WIN949 WINDOWS949", Some(&web::EUC_KR_INIT)),
    ("EUC_CN", "EUCCN", Some(&web::GBK_INIT)),
    ("GBK", "WIN936 WINDOWS936", Some(&web::GBK_INIT)),
    ("GB18030", "", Some(&web::GB18030_INIT)),
    ("BIG5", "WIN950 WINDOWS950", Some(&web::BIG5_INIT)),
];

/// PostgreSQL's encodings that have no converter here, without punctuation.
const UNSUPPORTED: [&str; 5] = [
    "EUCTW",
    "EUCJIS2004",
    "SHIFTJIS2004",
    "JOHAB",
    "MULEINTERNAL",
];

/// The name of each encoding of PostgreSQL and its most bytes in a character. The position is its number.
#[rustfmt::skip]
const NUMBERED: [(&str, i32); 42] = [
    ("SQL_ASCII", 1), ("EUC_JP", 3), ("EUC_CN", 3), ("EUC_KR", 3), ("EUC_TW", 4), ("EUC_JIS_2004", 3), ("UTF8", 4),
    ("MULE_INTERNAL", 4), ("LATIN1", 1), ("LATIN2", 1), ("LATIN3", 1), ("LATIN4", 1), ("LATIN5", 1), ("LATIN6", 1),
    ("LATIN7", 1), ("LATIN8", 1), ("LATIN9", 1), ("LATIN10", 1), ("WIN1256", 1), ("WIN1258", 1), ("WIN866", 1),
    ("WIN874", 1), ("KOI8R", 1), ("WIN1251", 1), ("WIN1252", 1), ("ISO_8859_5", 1), ("ISO_8859_6", 1),
    ("ISO_8859_7", 1), ("ISO_8859_8", 1), ("WIN1250", 1), ("WIN1253", 1), ("WIN1254", 1), ("WIN1255", 1),
    ("WIN1257", 1), ("KOI8U", 1), ("SJIS", 2), ("BIG5", 2), ("GBK", 2), ("UHC", 2), ("GB18030", 4), ("JOHAB", 3),
    ("SHIFT_JIS_2004", 2),
];

/// The name and the most bytes in a character of the encoding with that number.
pub fn numbered(number: i64) -> Option<(&'static str, i32)> {
    NUMBERED.get(usize::try_from(number).ok()?).copied()
}

/// The number of the encoding with any of its names.
pub fn number_of(name: &str) -> Option<usize> {
    let wanted = match Encoding::named(name, String::new) {
        Ok(Some(encoding)) => folded(encoding.name),
        _ => folded(name).replace("UNICODE", "UTF8"),
    };
    NUMBERED.iter().position(|(own, _)| folded(own) == wanted)
}

/// A name in upper case and without punctuation.
fn folded(name: &str) -> String {
    name.to_ascii_uppercase()
        .replace(|c: char| !c.is_ascii_alphanumeric(), "")
}

/// An encoding other than UTF-8.
#[derive(Clone, Copy, Debug)]
pub struct Encoding {
    name: &'static str,
    converter: Option<&'static web::Encoding>,
}

fn hex(bytes: &[u8]) -> String {
    Vec::from_iter(bytes.iter().map(|byte| format!("0x{byte:02x}"))).join(" ")
}

impl Encoding {
    /// The encoding of that name; `None` for UTF8 and SQL_ASCII, which need no conversion. `invalid` is the
    /// message for an unknown name.
    pub fn named(name: &str, invalid: impl FnOnce() -> String) -> Result<Option<Self>, SqlError> {
        let folded = folded(name);
        let is_it = |own: &str, others: &str| {
            own == folded || others.split_whitespace().any(|other| other == folded)
        };
        match ENCODINGS.iter().find(|(own, others, _)| is_it(own, others)) {
            Some(&(name, _, converter)) => Ok(Some(Self { name, converter })),
            None if matches!(folded.as_str(), "UTF8" | "UNICODE" | "SQLASCII") => Ok(None),
            None if UNSUPPORTED.contains(&folded.as_str()) => {
                Err(SqlError::unsupported(format!("encoding \"{name}\"")))
            }
            None => Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, invalid())),
        }
    }

    /// PostgreSQL's name for it.
    pub fn name(self) -> &'static str {
        self.name
    }

    /// Converts a whole text from the encoding.
    pub fn decode(self, bytes: &[u8]) -> Result<String, SqlError> {
        let mut text = String::new();
        self.decoder().push(bytes, true, &mut text).map(|()| text)
    }

    /// Converts text to the encoding, with a question mark for each character that it lacks.
    pub fn encode_lossy(self, text: &str) -> Vec<u8> {
        let each = |c: char| {
            self.encode(&c.to_string())
                .map_or(vec![b'?'], Cow::into_owned)
        };
        self.encode(text)
            .map_or_else(|_| text.chars().flat_map(each).collect(), Cow::into_owned)
    }

    /// Converts text to the encoding.
    pub fn encode(self, text: &str) -> Result<Cow<'_, [u8]>, SqlError> {
        if text.is_ascii() {
            return Ok(text.as_bytes().into());
        }
        let lacks = |c: char| untranslatable(c.to_string().as_bytes(), "UTF8", self.name);
        let Some(converter) = self.converter else {
            return text
                .chars()
                .map(|c| u8::try_from(c).map_err(|_| lacks(c)))
                .collect();
        };
        // No character takes more than twice its bytes in UTF-8. The encoder wants room for one more.
        let mut out = Vec::with_capacity(2 * text.len() + 8);
        match converter
            .new_encoder()
            .encode_from_utf8_to_vec_without_replacement(text, &mut out, true)
        {
            (EncoderResult::InputEmpty, _) => Ok(out.into()),
            (EncoderResult::Unmappable(c), _) => Err(lacks(c)),
            (EncoderResult::OutputFull, _) => {
                Err(SqlError::internal("the buffer of an encoder is full"))
            }
        }
    }

    pub fn decoder(self) -> TextDecoder {
        let state = self
            .converter
            .map(web::Encoding::new_decoder_without_bom_handling);
        TextDecoder {
            encoding: self,
            state,
        }
    }
}

fn untranslatable(bytes: &[u8], from: &str, to: &str) -> SqlError {
    let message = format!(
        "character with byte sequence {} in encoding \"{from}\" has no equivalent in encoding \"{to}\"",
        hex(bytes)
    );
    SqlError::new(SqlState::UNTRANSLATABLE_CHARACTER, message)
}

/// Converts a stream, which may be split at any byte, to UTF-8.
pub struct TextDecoder {
    encoding: Encoding,
    /// `None` for LATIN1, which needs no converter.
    state: Option<web::Decoder>,
}

impl TextDecoder {
    /// Appends the text of `bytes` to `out`; after an error, the text before the fault.
    pub fn push(&mut self, bytes: &[u8], is_last: bool, out: &mut String) -> Result<(), SqlError> {
        let (name, start) = (self.encoding.name, out.len());
        let Some(state) = &mut self.state else {
            out.extend(bytes.iter().copied().map(char::from));
            return Ok(());
        };
        out.reserve(
            state
                .max_utf8_buffer_length_without_replacement(bytes.len())
                .unwrap_or_default(),
        );
        let (result, read) = state.decode_to_string_without_replacement(bytes, out, is_last);
        // The converters map the bytes that a Windows code page leaves undefined to control characters.
        let text = out
            .get(start..)
            .filter(|_| name.starts_with("WIN"))
            .unwrap_or_default();
        if let Some((at, c)) = text
            .char_indices()
            .find(|(_, c)| ('\u{80}'..='\u{9f}').contains(c))
        {
            out.truncate(start + at);
            return Err(untranslatable(&[c as u8], name, "UTF8"));
        }
        let (length, after) = match result {
            DecoderResult::InputEmpty => return Ok(()),
            DecoderResult::OutputFull => {
                return Err(SqlError::internal("the buffer of a decoder is full"));
            }
            DecoderResult::Malformed(length, after) => (usize::from(length), usize::from(after)),
        };
        let end = read.saturating_sub(after);
        let faulty = bytes
            .get(end.saturating_sub(length)..end)
            .unwrap_or_default();
        if state.encoding().is_single_byte() {
            return Err(untranslatable(faulty, name, "UTF8"));
        }
        let message = format!(
            "invalid byte sequence for encoding \"{name}\": {}",
            hex(faulty)
        );
        Err(SqlError::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            message,
        ))
    }
}

/// Whether the binary format of a type is a text that a `client_encoding` applies to.
///
/// # Errors
/// `0A000` for a type that has texts among other data.
pub fn binary_is_text(ty: Oid) -> Result<bool, SqlError> {
    let category = |ty| registry().type_info(ty).map_or('X', |info| info.category);
    let is_text =
        |ty| matches!(category(ty), 'S' | 'E' | 'X') || matches!(ty, Oid::JSON | Oid::JSONB);
    let element = registry().element_of(ty).unwrap_or(ty);
    if is_text(ty) {
        return Ok(true);
    }
    let has_texts = is_text(element)
        || element.is_record()
        || element.extension().is_some()
        || matches!(element, Oid::TSVECTOR | Oid::TSQUERY | Oid::JSONPATH);
    match has_texts {
        true => Err(SqlError::unsupported(
            "the binary format of a type that contains text, with a client encoding other than UTF8,",
        )),
        false => Ok(false),
    }
}
