//! Splits a document into the tokens of PostgreSQL's default parser.
//!
//! Besides words and numbers it recognizes hosts, URLs, e-mail addresses, paths and versions. A compound (a
//! hyphenated word, a URL) is followed by its parts. Tags, entities, protocols and separators are not indexed.

use std::sync::LazyLock;

use pontoon_base::error::SqlError;
use pontoon_base::interrupt;
use regex::Regex;

/// The classes of tokens that indexing and headlines tell apart.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TokenKind {
    /// Letters only.
    Word,
    /// Words with hyphens.
    Compound,
    /// A URL, or a compound with digits.
    LiteralCompound,
    /// A word with digits, a host, a path or an e-mail address.
    Literal,
    /// A number or a version.
    Number,
    /// An entity or a protocol.
    Markup,
    Tag,
    Separator,
}

impl TokenKind {
    pub(super) fn is_indexed(self) -> bool {
        !matches!(self, Self::Markup | Self::Tag | Self::Separator)
    }

    /// Whether stemming and stop words apply. Other tokens are indexed as they are, in lower case.
    pub(super) fn is_stemmed(self) -> bool {
        matches!(self, Self::Word | Self::Compound)
    }

    pub fn is_compound(self) -> bool {
        matches!(self, Self::Compound | Self::LiteralCompound)
    }

    /// Whether the token counts towards the length of a headline. A compound does not, since its parts do.
    pub fn counts_as_word(self) -> bool {
        matches!(
            self,
            Self::Word | Self::Literal | Self::Number | Self::Markup
        )
    }

    pub fn may_end_headline(self) -> bool {
        matches!(self, Self::Word | Self::Literal)
    }
}

/// What a pattern matches.
#[derive(Clone, Copy)]
enum Shape {
    Token(TokenKind),
    /// Followed by its host and its path (capture groups 2 and 3) as tokens.
    Url,
    /// An element whose content is not text. Its tags and its content are capture groups 2 to 4.
    Script,
    /// One word, or several with hyphens.
    Words,
}

impl Shape {
    const LITERAL: Self = Self::Token(TokenKind::Literal);
    const NUMBER: Self = Self::Token(TokenKind::Number);
    const MARKUP: Self = Self::Token(TokenKind::Markup);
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
    let script = |name| format!(r"(?is)((<{name}\b[^>]*>)(.*?)(</{name}>))");
    let patterns = [
        (script("script"), Shape::Script),
        (script("style"), Shape::Script),
        (
            format!(r"(?s)({tag}|<!--.*?-->|<(?:![dD]|\?x)[^<>]*>)"),
            Shape::Token(TokenKind::Tag),
        ),
        (
            r"(&(?:[[:alpha:]_:][\w:.-]*|#[0-9]+|#[xX][[:xdigit:]]+);)".into(),
            Shape::MARKUP,
        ),
        ("([[:alpha:]]+://)".into(), Shape::MARKUP),
        (
            r"([+-])[0-9]+\.[0-9]+\.[0-9]".into(),
            Shape::Token(TokenKind::Separator),
        ),
        (format!("([+-]?[0-9]+{exponent})"), Shape::NUMBER),
        (
            format!(r"({labels}@{host})(?:[^[:alnum:]]|$)"),
            Shape::LITERAL,
        ),
        (
            format!(r#"(({host}(?::[0-9]+)?)(/[!-~&&[^"<>\\^`{{|}}]]+))"#),
            Shape::Url,
        ),
        (format!("({host}:[0-9]+)"), Shape::LITERAL),
        (format!("({host})(?:[^[:alnum:]]|$)"), Shape::LITERAL),
        (r"([0-9]+(?:\.[0-9]+){2,})".into(), Shape::NUMBER),
        (
            format!(r"([+-]?[0-9]+\.[0-9]+(?:{exponent})?|[+-][0-9]+)"),
            Shape::NUMBER,
        ),
        (
            format!("([0-9]*[[:alpha:]][[:alnum:]]*{suffix}+)"),
            Shape::LITERAL,
        ),
        (
            format!(r"((?:(?:[0-9]*|\.\.?|~){segment}|~{name}){suffix}*)"),
            Shape::LITERAL,
        ),
        (r"(\.\.)(?:[\s/]|$)".into(), Shape::LITERAL),
        (format!("({word}(?:-{word})*)"), Shape::Words),
        ("([0-9]+)".into(), Shape::NUMBER),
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

/// Calls `emit` with each token and its kind. Without the compounds, the tokens add up to the text.
pub(super) fn for_each<'a>(
    mut text: &'a str,
    mut emit: impl FnMut(&'a str, TokenKind) -> Result<(), SqlError>,
) -> Result<(), SqlError> {
    while !text.is_empty() {
        interrupt::check()?;
        let length = consume_token(text, &mut |token, kind| match token {
            "" => Ok(()),
            token => emit(token, kind),
        })?;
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
fn consume_token<'a>(
    text: &'a str,
    emit: &mut impl FnMut(&'a str, TokenKind) -> Result<(), SqlError>,
) -> Result<usize, SqlError> {
    let separator = |text: &'a str| text.split_at(separator_len(text)).0;
    // Most of a document is plain words and blanks.
    let (plain, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_alphabetic).count());
    if rest.is_empty() || rest.starts_with([' ', ',', '\n']) {
        emit(plain, TokenKind::Word)?;
        let separator = separator(rest);
        return emit(separator, TokenKind::Separator).map(|()| plain.len() + separator.len());
    }
    let found = PATTERNS.iter().find(|(regex, _)| regex.is_match(text));
    let Some((groups, shape)) =
        found.and_then(|(regex, shape)| Some((regex.captures(text)?, shape)))
    else {
        let separator = separator(text);
        return emit(separator, TokenKind::Separator).map(|()| separator.len());
    };
    let group = |n| groups.get(n).map_or("", |group| group.as_str());
    let token = group(1);
    let parts: &[_] = match shape {
        Shape::Token(kind) => &[(1, *kind)],
        Shape::Url => &[
            (1, TokenKind::LiteralCompound),
            (2, TokenKind::Literal),
            (3, TokenKind::Literal),
        ],
        Shape::Script => &[
            (2, TokenKind::Tag),
            (3, TokenKind::Separator),
            (4, TokenKind::Tag),
        ],
        Shape::Words => return consume_words(text, token, emit),
    };
    parts
        .iter()
        .try_for_each(|(n, kind)| emit(group(*n), *kind))?;
    Ok(token.len())
}

/// Consumes `words`, which is a word or a compound at the start of `text`; returns the bytes consumed.
fn consume_words<'a>(
    text: &'a str,
    words: &'a str,
    emit: &mut impl FnMut(&'a str, TokenKind) -> Result<(), SqlError>,
) -> Result<usize, SqlError> {
    let has_digit = |word: &str| word.contains(|c: char| c.is_ascii_digit());
    let is_compound = words.contains('-');
    if is_compound {
        emit(
            words,
            if has_digit(words) {
                TokenKind::LiteralCompound
            } else {
                TokenKind::Compound
            },
        )?;
    }
    for (index, word) in words.split('-').enumerate() {
        emit(if index > 0 { "-" } else { "" }, TokenKind::Separator)?;
        emit(
            word,
            if has_digit(word) {
                TokenKind::Literal
            } else {
                TokenKind::Word
            },
        )?;
    }
    // A hyphen after a compound is not a minus sign.
    let has_hyphen = is_compound && text.as_bytes().get(words.len()) == Some(&b'-');
    emit(if has_hyphen { "-" } else { "" }, TokenKind::Separator)?;
    Ok(words.len() + usize::from(has_hyphen))
}
