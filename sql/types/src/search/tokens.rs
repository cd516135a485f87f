//! Splits a document into the tokens of PostgreSQL's default parser.
//!
//! Besides words and numbers it recognizes hosts, URLs, e-mail addresses, paths and versions. A compound (a
//! hyphenated word, a URL) is followed by its parts. Tags, entities, protocols and separators are not indexed.

use std::sync::LazyLock;

use pontoon_base::error::SqlError;
use pontoon_base::interrupt;
use regex::Regex;

use super::token_type::TokenType;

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
    Token(TokenType),
    /// Followed by its host and its path (capture groups 2 and 3) as tokens.
    Url,
    /// An element whose content is not text. Its tags and its content are capture groups 2 to 4.
    Script,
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
    let script = |name| format!(r"(?is)((<{name}\b[^>]*>)(.*?)(</{name}>))");
    let patterns = [
        (script("script"), Shape::Script),
        (script("style"), Shape::Script),
        (
            format!(r"(?s)({tag}|<!--.*?-->|<(?:![dD]|\?x)[^<>]*>)"),
            Shape::Token(TokenType::TAG),
        ),
        (
            r"(&(?:[[:alpha:]_:][\w:.-]*|#[0-9]+|#[xX][[:xdigit:]]+);)".into(),
            Shape::Token(TokenType::ENTITY),
        ),
        (
            "([[:alpha:]]+://)".into(),
            Shape::Token(TokenType::PROTOCOL),
        ),
        (
            r"([+-])[0-9]+\.[0-9]+\.[0-9]".into(),
            Shape::Token(TokenType::BLANK),
        ),
        (
            format!("([+-]?[0-9]+{exponent})"),
            Shape::Token(TokenType::SCIENTIFIC),
        ),
        (
            format!(r"({labels}@{host})(?:[^[:alnum:]]|$)"),
            Shape::Token(TokenType::EMAIL),
        ),
        (
            format!(r#"(({host}(?::[0-9]+)?)(/[!-~&&[^"<>\\^`{{|}}]]+))"#),
            Shape::Url,
        ),
        (format!("({host}:[0-9]+)"), Shape::Token(TokenType::HOST)),
        (
            format!("({host})(?:[^[:alnum:]]|$)"),
            Shape::Token(TokenType::HOST),
        ),
        (
            r"([0-9]+(?:\.[0-9]+){2,})".into(),
            Shape::Token(TokenType::VERSION),
        ),
        (
            format!(r"([+-]?[0-9]+\.[0-9]+{exponent})"),
            Shape::Token(TokenType::SCIENTIFIC),
        ),
        (
            r"([+-]?[0-9]+\.[0-9]+)".into(),
            Shape::Token(TokenType::DECIMAL),
        ),
        ("([+-][0-9]+)".into(), Shape::Token(TokenType::SIGNED)),
        (
            format!("([0-9]*[[:alpha:]][[:alnum:]]*{suffix}+)"),
            Shape::Token(TokenType::FILE),
        ),
        (
            format!(r"((?:(?:[0-9]*|\.\.?|~){segment}|~{name}){suffix}*)"),
            Shape::Token(TokenType::FILE),
        ),
        (r"(\.\.)(?:[\s/]|$)".into(), Shape::Token(TokenType::FILE)),
        (format!("({word}(?:-{word})*)"), Shape::Words),
        ("([0-9]+)".into(), Shape::Token(TokenType::UNSIGNED)),
    ];
    let compiled = |(pattern, shape): &(String, Shape)| {
        let regex = Regex::new(&format!("^{pattern}"));
        debug_assert!(regex.is_ok(), "{regex:?}");
        Some((regex.ok()?, *shape))
    };
    patterns.iter().filter_map(compiled).collect()
});

fn is_alphanumeric(c: char) -> bool {
    crate::unicode::is_alphabetic(c) || c.is_ascii_digit()
}

/// Calls `emit` with each token and its type. Without the compounds, the tokens add up to the text.
pub(super) fn for_each<'a>(
    mut text: &'a str,
    mut emit: impl FnMut(&'a str, TokenType) -> Result<(), SqlError>,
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
    emit: &mut impl FnMut(&'a str, TokenType) -> Result<(), SqlError>,
) -> Result<usize, SqlError> {
    let separator = |text: &'a str| text.split_at(separator_len(text)).0;
    // Most of a document is plain words and blanks.
    let (plain, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_alphabetic).count());
    if rest.is_empty() || rest.starts_with([' ', ',', '\n']) {
        emit(plain, TokenType::ASCII_WORD)?;
        let separator = separator(rest);
        return emit(separator, TokenType::BLANK).map(|()| plain.len() + separator.len());
    }
    let found = PATTERNS.iter().find(|(regex, _)| regex.is_match(text));
    let Some((groups, shape)) =
        found.and_then(|(regex, shape)| Some((regex.captures(text)?, shape)))
    else {
        let separator = separator(text);
        return emit(separator, TokenType::BLANK).map(|()| separator.len());
    };
    let group = |n| groups.get(n).map_or("", |group| group.as_str());
    let token = group(1);
    let parts: &[_] = match shape {
        Shape::Token(kind) => &[(1, *kind)],
        Shape::Url => &[
            (1, TokenType::URL),
            (2, TokenType::HOST),
            (3, TokenType::URL_PATH),
        ],
        Shape::Script => &[
            (2, TokenType::TAG),
            (3, TokenType::BLANK),
            (4, TokenType::TAG),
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
    emit: &mut impl FnMut(&'a str, TokenType) -> Result<(), SqlError>,
) -> Result<usize, SqlError> {
    let type_of = |word: &str, [with_digits, ascii, other]: [TokenType; 3]| match word.is_ascii() {
        _ if word.contains(|c: char| c.is_ascii_digit()) => with_digits,
        true => ascii,
        false => other,
    };
    let is_compound = words.contains('-');
    let mut types = [
        TokenType::WORD_WITH_DIGITS,
        TokenType::ASCII_WORD,
        TokenType::WORD,
    ];
    if is_compound {
        let of_whole = [
            TokenType::COMPOUND_WITH_DIGITS,
            TokenType::ASCII_COMPOUND,
            TokenType::COMPOUND,
        ];
        emit(words, type_of(words, of_whole))?;
        types = [
            TokenType::PART_WITH_DIGITS,
            TokenType::ASCII_PART,
            TokenType::PART,
        ];
    }
    for (index, word) in words.split('-').enumerate() {
        emit(if index > 0 { "-" } else { "" }, TokenType::BLANK)?;
        emit(word, type_of(word, types))?;
    }
    // A hyphen after a compound is not a minus sign.
    let has_hyphen = is_compound && text.as_bytes().get(words.len()) == Some(&b'-');
    emit(if has_hyphen { "-" } else { "" }, TokenType::BLANK)?;
    Ok(words.len() + usize::from(has_hyphen))
}
