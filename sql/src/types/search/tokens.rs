//! Splits a document into the tokens that PostgreSQL's default parser indexes.
//!
//! Besides words and numbers it recognizes hosts, URLs, e-mail addresses, paths and versions. A compound (a
//! hyphenated word, a URL) is followed by its parts. Tags, entities and protocols are skipped.

use std::sync::LazyLock;

use regex::Regex;

use crate::error::SqlError;
use crate::interrupt;

/// The kind of token that a pattern matches.
#[derive(Clone, Copy)]
enum Shape {
    Ignored,
    /// It is indexed as it is, in lower case.
    Literal,
    /// Like `Literal`, followed by its host and its path (capture groups 2 and 3) as tokens.
    Url,
    /// One word, or several with hyphens.
    Words,
}

/// The patterns in the order in which they are tried. The first group is the token.
static PATTERNS: LazyLock<Vec<(Regex, Shape)>> = LazyLock::new(|| {
    let labels = "[[:alnum:]]+(?:[-_.][[:alnum:]]+)*";
    let host = format!(r"{labels}\.[[:alpha:]]{{2,}}");
    let exponent = "[eE][+-]?[0-9]+";
    let word = r"[0-9]*\p{Alphabetic}[\p{Alphabetic}\p{Mn}0-9]*";
    let name = "[[:word:]][[:word:]-]*";
    let segment = format!(r"/(?:\.{{1,2}}/|~/)*[.~]?{name}");
    let suffix = format!(r"(?:\.{name}|{segment})");
    let tag = r#"</?[[:alpha:]_:][\w:.-]*(?:/|\s(?:[[:alnum:]\s=#/:.&?%~_-]|"[^"]*"|'[^']*')*)?>"#;
    let patterns = [
        (
            r"(?is)(<script\b.*?</script>|<style\b.*?</style>)".into(),
            Shape::Ignored,
        ),
        (
            format!(r"(?s)({tag}|<!--.*?-->|<(?:![dD]|\?x)[^<>]*>)"),
            Shape::Ignored,
        ),
        (
            r"(&(?:[[:alpha:]_:][\w:.-]*|#[0-9]+|#[xX][[:xdigit:]]+);)".into(),
            Shape::Ignored,
        ),
        ("([[:alpha:]]+://)".into(), Shape::Ignored),
        (r"([+-])[0-9]+\.[0-9]+\.[0-9]".into(), Shape::Ignored),
        (format!("([+-]?[0-9]+{exponent})"), Shape::Literal),
        (
            format!(r"({labels}@{host})(?:[^[:alnum:]]|$)"),
            Shape::Literal,
        ),
        (
            format!(r#"(({host}(?::[0-9]+)?)(/[!-~&&[^"<>\\^`{{|}}]]+))"#),
            Shape::Url,
        ),
        (format!("({host}:[0-9]+)"), Shape::Literal),
        (format!("({host})(?:[^[:alnum:]]|$)"), Shape::Literal),
        (r"([0-9]+(?:\.[0-9]+){2,})".into(), Shape::Literal),
        (
            format!(r"([+-]?[0-9]+\.[0-9]+(?:{exponent})?|[+-][0-9]+)"),
            Shape::Literal,
        ),
        (
            format!("([0-9]*[[:alpha:]][[:alnum:]]*{suffix}+)"),
            Shape::Literal,
        ),
        (
            format!(r"((?:(?:[0-9]*|\.\.?|~){segment}|~{name}){suffix}*)"),
            Shape::Literal,
        ),
        (r"(\.\.)(?:[\s/]|$)".into(), Shape::Literal),
        (format!("({word}(?:-{word})*)"), Shape::Words),
        ("([0-9]+)".into(), Shape::Literal),
    ];
    let compiled = |(pattern, shape): &(String, Shape)| {
        let regex = Regex::new(&format!("^{pattern}"));
        debug_assert!(regex.is_ok(), "{regex:?}");
        Some((regex.ok()?, *shape))
    };
    patterns.iter().filter_map(compiled).collect()
});

fn is_alphanumeric(c: char) -> bool {
    c.is_alphabetic() || c.is_ascii_digit()
}

/// Calls `emit` with each token and whether it is a word, to which stemming and stop words apply.
pub(super) fn for_each(
    mut text: &str,
    mut emit: impl FnMut(&str, bool) -> Result<(), SqlError>,
) -> Result<(), SqlError> {
    while !text.is_empty() {
        interrupt::check()?;
        let length = consume_token(text, &mut emit)?;
        text = text.get(length..).unwrap_or_default();
    }
    Ok(())
}

/// Byte length of the leading separator: the first character, and all up to the next letter, digit or one of
/// `<-+&/`. A `.` or `~` does not end it, although either can start a path.
fn separator_len(text: &str) -> usize {
    let starts = |(_, c): &(usize, char)| is_alphanumeric(*c) || "<-+&/".contains(*c);
    text.char_indices()
        .skip(1)
        .find(starts)
        .map_or(text.len(), |(at, _)| at)
}

/// Consumes the leading token or separator; returns its length in bytes.
fn consume_token(
    text: &str,
    emit: &mut impl FnMut(&str, bool) -> Result<(), SqlError>,
) -> Result<usize, SqlError> {
    // Most of a document is plain words and blanks.
    let (plain, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_alphabetic).count());
    if rest.is_empty() || rest.starts_with([' ', ',', '\n']) {
        if !plain.is_empty() {
            emit(plain, true)?;
        }
        return Ok(plain.len() + separator_len(rest));
    }
    let found = PATTERNS.iter().find(|(regex, _)| regex.is_match(text));
    let Some((groups, shape)) =
        found.and_then(|(regex, shape)| Some((regex.captures(text)?, shape)))
    else {
        return Ok(separator_len(text));
    };
    let group = |n| groups.get(n).map_or("", |group| group.as_str());
    let token = group(1);
    match shape {
        Shape::Ignored => {}
        Shape::Literal => emit(token, false)?,
        Shape::Url => (1..=3).try_for_each(|n| emit(group(n), false))?,
        Shape::Words => {
            let is_compound = token.contains('-');
            for word in std::iter::once(token).chain(token.split('-').filter(|_| is_compound)) {
                emit(word, !word.contains(|c: char| c.is_ascii_digit()))?;
            }
            // A hyphen after a compound is not a minus sign.
            let has_hyphen = is_compound && text.as_bytes().get(token.len()) == Some(&b'-');
            return Ok(token.len() + usize::from(has_hyphen));
        }
    }
    Ok(token.len())
}
