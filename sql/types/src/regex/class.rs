//! Named classes of characters, both cases of a letter, and the names of characters in `[.name.]`.
//!
//! Membership and case are those that PostgreSQL sees in the locale `C.UTF-8`: classes follow
//! Unicode, only ASCII digits are digits, and decimal digits of other scripts are letters.

use std::sync::OnceLock;

use regex_syntax::hir::{Class as HirClass, HirKind};

use super::char_set::CharSet;
use crate::case::{lower_char, upper_char};

/// Name and members, in the syntax of the `regex-syntax` crate.
const CLASSES: [(&str, &str); 14] = [
    ("alnum", r"[\p{Alphabetic}\p{Nd}]"),
    ("alpha", r"[[\p{Alphabetic}\p{Nd}]--[0-9]]"),
    ("ascii", r"[\x00-\x7F]"),
    ("blank", r"[\t ]"),
    ("cntrl", r"\p{Cc}"),
    ("digit", r"[0-9]"),
    ("graph", r"[[^\p{Cc}\p{Cn}\s]\xA0\u{2007}\u{202F}]"),
    ("lower", r"[\p{Lowercase}\u{1C5}\u{1C8}\u{1CB}\u{1F2}]"),
    ("print", r"[^\p{Cc}\p{Cn}\u{2028}\u{2029}]"),
    (
        "punct",
        r"[[[^\p{Cc}\p{Cn}\s]\xA0\u{2007}\u{202F}]--[\p{Alphabetic}\p{Nd}]]",
    ),
    ("space", r"[\s--[\x85\xA0\u{2007}\u{202F}]]"),
    ("upper", r"[\p{Uppercase}\p{Lt}]"),
    ("word", r"[\p{Alphabetic}\p{Nd}_]"),
    ("xdigit", r"[0-9A-Fa-f]"),
];

/// The characters of a class; none if the name is unknown.
pub(super) fn named_class(name: &str) -> Option<&'static CharSet> {
    static SETS: [OnceLock<CharSet>; CLASSES.len()] = [const { OnceLock::new() }; CLASSES.len()];
    let at = CLASSES.iter().position(|(n, _)| *n == name)?;
    let (_, members) = CLASSES.get(at)?;
    Some(SETS.get(at)?.get_or_init(|| ranges_of(members)))
}

/// The set that a character class in the syntax of `regex-syntax` describes.
fn ranges_of(members: &str) -> CharSet {
    let parsed = regex_syntax::parse(members);
    debug_assert!(parsed.is_ok(), "{members}: {parsed:?}");
    CharSet::new(match parsed.as_ref().map(|hir| hir.kind()) {
        Ok(HirKind::Class(HirClass::Unicode(class))) => class
            .iter()
            .map(|r| (u32::from(r.start()), u32::from(r.end())))
            .collect(),
        Ok(HirKind::Class(HirClass::Bytes(class))) => class
            .iter()
            .map(|r| (u32::from(r.start()), u32::from(r.end())))
            .collect(),
        _ => Vec::new(),
    })
}

/// The lower and upper case of a character, for case-insensitive matching.
pub(super) fn both_cases(c: u32) -> [u32; 2] {
    match char::from_u32(c) {
        Some(c) => [u32::from(lower_char(c)), u32::from(upper_char(c))],
        None => [c, c],
    }
}

/// POSIX's names of ASCII characters, indexed by code. A space separates synonyms; letters have no name.
const NAMES: [&str; 128] = [
    "NUL",
    "SOH",
    "STX",
    "ETX",
    "EOT",
    "ENQ",
    "ACK",
    "BEL alert",
    "BS backspace",
    "HT tab",
    "LF newline",
    "VT vertical-tab",
    "FF form-feed",
    "CR carriage-return",
    "SO",
    "SI",
    "DLE",
    "DC1",
    "DC2",
    "DC3",
    "DC4",
    "NAK",
    "SYN",
    "ETB",
    "CAN",
    "EM",
    "SUB",
    "ESC",
    "IS4 FS",
    "IS3 GS",
    "IS2 RS",
    "IS1 US",
    "space",
    "exclamation-mark",
    "quotation-mark",
    "number-sign",
    "dollar-sign",
    "percent-sign",
    "ampersand",
    "apostrophe",
    "left-parenthesis",
    "right-parenthesis",
    "asterisk",
    "plus-sign",
    "comma",
    "hyphen hyphen-minus",
    "period full-stop",
    "slash solidus",
    "zero",
    "one",
    "two",
    "three",
    "four",
    "five",
    "six",
    "seven",
    "eight",
    "nine",
    "colon",
    "semicolon",
    "less-than-sign",
    "equals-sign",
    "greater-than-sign",
    "question-mark",
    "commercial-at",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "left-square-bracket",
    "backslash reverse-solidus",
    "right-square-bracket",
    "circumflex circumflex-accent",
    "underscore low-line",
    "grave-accent",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "left-brace left-curly-bracket",
    "vertical-line",
    "right-brace right-curly-bracket",
    "tilde",
    "DEL",
];

/// The character that `[.name.]` or `[=name=]` means: itself, or the one of that name.
pub(super) fn collating_element(name: &[char]) -> Option<u32> {
    if let [c] = name {
        return Some(u32::from(*c));
    }
    let name: String = name.iter().collect();
    let code = NAMES
        .iter()
        .position(|names| !name.is_empty() && names.split(' ').any(|n| n == name))?;
    u32::try_from(code).ok()
}
