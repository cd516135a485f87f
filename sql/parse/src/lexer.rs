//! Tokenizes by PostgreSQL's lexical rules (scan.l) into sqlparser tokens.
//!
//! A custom lexer, because sqlparser's splits operators, strings and numbers differently. Unquoted words are
//! folded to lower case, string escapes are resolved, and an operator is one token. A token's span holds
//! character positions in the whole text: `line` is the 1-based position (as errors report it), `column` is
//! the number of the text.

use std::sync::atomic::{AtomicU64, Ordering};

use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_base::escape::push_code_point;
use pontoon_base::interrupt::InterruptCounter;
use pontoon_base::memory_limit;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan, Word};

/// Longest identifier in bytes (NAMEDATALEN - 1).
pub(crate) const IDENTIFIER_BYTES_MAX: usize = 63;

/// The token `..`, which only PL/pgSQL has.
pub(crate) const DOT_DOT: Token = Token::Char('.');

/// A token with the bytes that it covers.
#[derive(Clone, Debug)]
pub struct Lexed {
    /// The token, with character positions.
    pub token: TokenWithSpan,
    /// First byte.
    pub start: usize,
    /// Byte after the last.
    pub end: usize,
}

/// The character position, from 1, that the lexer keeps in a location.
pub fn char_position(location: Location) -> usize {
    usize::try_from(location.line).unwrap_or(0)
}

/// A number that no other text has in this process.
fn next_text_number() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

struct Lexer<'a> {
    /// The `column` of each location, which keeps the [ids](crate::NodeId) of different texts apart.
    text_number: u64,
    text: &'a str,
    /// Each character of `text` with its byte offset.
    chars: Vec<(u32, char)>,
    /// The index in `chars` of the next character.
    at: usize,
}

/// Tokenizes a text; comments and whitespace are dropped.
pub fn lex(text: &str) -> Result<Vec<Lexed>, SqlError> {
    let count = text.chars().count();
    let reservation = memory_limit::reserve(count * size_of::<(u32, char)>())?;
    let mut chars = Vec::with_capacity(count);
    // No text is longer than 1 GiB, so byte offsets fit in `u32`.
    let narrow = |(at, c)| (u32::try_from(at).unwrap_or(u32::MAX), c);
    chars.extend(text.char_indices().map(narrow));
    drop(reservation);
    let mut lexer = Lexer {
        text_number: next_text_number(),
        text,
        chars,
        at: 0,
    };
    let mut out =
        Vec::with_capacity((text.len() / 4).min(memory_limit::LARGE / size_of::<Lexed>()));
    let mut steps = InterruptCounter::default();
    while let Some(lexed) = lexer.next()? {
        steps.step()?;
        if out.len() == out.capacity() {
            memory_limit::reserve(size_of_val(out.as_slice()))?;
        }
        out.push(lexed);
    }
    Ok(out)
}

/// A text that was written under `standard_conforming_strings = off`, with `E` before each plain string that has a
/// backslash. `warn` gets the warning of `escape_string_warning` for each.
pub fn with_escape_strings(text: &str, mut warn: impl FnMut(SqlError)) -> String {
    let mut lexer = Lexer::of_short(text);
    let (mut out, mut copied) = (String::new(), 0);
    while lexer.skip().is_ok() {
        let start = lexer.at;
        if lexer.peek(0) != Some('\'') {
            match lexer.next() {
                Ok(Some(_)) => continue,
                _ => break,
            }
        }
        let is_whole = lexer.quoted(start, true).is_ok();
        if !is_whole || lexer.slice(start, lexer.at).contains('\\') {
            out.extend([lexer.slice(copied, start), " E"]);
            if let Some((_, rest)) = lexer.slice(start, lexer.at).split_once('\\') {
                warn(nonstandard_escape(rest).at(start + 1));
            }
            copied = start;
        }
        if !is_whole {
            break;
        }
    }
    out + lexer.slice(copied, usize::MAX)
}

/// The warning for a backslash in a plain string, before `rest`.
fn nonstandard_escape(rest: &str) -> SqlError {
    let (what, hint) = match rest.chars().next() {
        Some('\'') => (
            r"\'",
            "Use '' to write quotes in strings, or use the escape string syntax (E'...').",
        ),
        Some('\\') => (
            r"\\",
            r"Use the escape string syntax for backslashes, e.g., E'\\'.",
        ),
        _ => (
            "escape",
            r"Use the escape string syntax for escapes, e.g., E'\r\n'.",
        ),
    };
    SqlError::notice(
        Severity::Warning,
        SqlState::NONSTANDARD_USE_OF_ESCAPE_CHARACTER,
        format!("nonstandard use of {what} in a string literal"),
    )
    .with_hint(hint)
}

/// Fails if a string has a quote that a backslash escapes, which `backslash_quote` can forbid.
pub fn refuse_escaped_quotes(text: &str) -> Result<(), SqlError> {
    let has_escaped_quote = |own: &str| {
        (own.starts_with("E'") || own.starts_with("e'")) && own.replace(r"\\", "").contains(r"\'")
    };
    match lex(text)?
        .iter()
        .filter_map(|own| text.get(own.start..own.end))
        .any(has_escaped_quote)
    {
        true => Err(SqlError::new(
            SqlState::NONSTANDARD_USE_OF_ESCAPE_CHARACTER,
            r"unsafe use of \' in a string literal",
        )
        .with_hint(r"Use '' to write quotes in strings. \' is insecure in client-only encodings.")),
        false => Ok(()),
    }
}

/// The tokens of a short text up to the first that is malformed or cut off.
pub fn lex_beginning(text: &str) -> Vec<Lexed> {
    let mut lexer = Lexer::of_short(text);
    std::iter::from_fn(|| lexer.next().ok().flatten()).collect()
}

fn is_operator_char(c: char) -> bool {
    matches!(
        c,
        '+' | '-'
            | '*'
            | '/'
            | '<'
            | '>'
            | '='
            | '~'
            | '!'
            | '@'
            | '#'
            | '%'
            | '^'
            | '&'
            | '|'
            | '`'
            | '?'
    )
}

fn is_word_start(c: char) -> bool {
    c == '_' || c.is_ascii_alphabetic() || !c.is_ascii()
}

fn is_word_part(c: char) -> bool {
    is_word_start(c) || c == '$' || c.is_ascii_digit()
}

/// A syntax error at the character with the 0-based index `at`.
fn syntax(message: String, at: usize) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, message).at(at + 1)
}

/// The parser has its own keywords, so sqlparser's are not looked up.
fn word_token(value: String, quote_style: Option<char>) -> Token {
    Token::Word(Word {
        value,
        quote_style,
        keyword: Keyword::NoKeyword,
    })
}

/// Truncates an identifier to the maximum length.
fn truncate(mut name: String) -> String {
    if name.len() > IDENTIFIER_BYTES_MAX {
        let mut end = IDENTIFIER_BYTES_MAX;
        while !name.is_char_boundary(end) {
            end -= 1;
        }
        name.truncate(end);
    }
    name
}

impl<'a> Lexer<'a> {
    /// A lexer whose memory is not reserved.
    fn of_short(text: &'a str) -> Self {
        let narrow = |(at, c)| (u32::try_from(at).unwrap_or(u32::MAX), c);
        Self {
            text_number: next_text_number(),
            text,
            chars: text.char_indices().map(narrow).collect(),
            at: 0,
        }
    }

    fn peek(&self, ahead: usize) -> Option<char> {
        self.chars.get(self.at + ahead).map(|(_, c)| *c)
    }

    /// The byte offset of the character with the index `at`.
    fn byte(&self, at: usize) -> usize {
        self.chars
            .get(at)
            .map_or(self.text.len(), |(b, _)| *b as usize)
    }

    fn slice(&self, from: usize, to: usize) -> &str {
        self.text.get(self.byte(from)..self.byte(to)).unwrap_or("")
    }

    /// Skips blanks and comments.
    fn skip(&mut self) -> Result<(), SqlError> {
        loop {
            match (self.peek(0), self.peek(1)) {
                (Some(' ' | '\t' | '\n' | '\r' | '\x0b' | '\x0c'), _) => {
                    self.at += 1;
                }
                (Some('-'), Some('-')) => {
                    while self.peek(0).is_some_and(|c| c != '\n' && c != '\r') {
                        self.at += 1;
                    }
                }
                (Some('/'), Some('*')) => {
                    let start = self.at;
                    let mut depth = 1usize;
                    self.at += 2;
                    while depth > 0 {
                        match (self.peek(0), self.peek(1)) {
                            (Some('/'), Some('*')) => {
                                depth += 1;
                                self.at += 2;
                            }
                            (Some('*'), Some('/')) => {
                                depth -= 1;
                                self.at += 2;
                            }
                            (Some(_), _) => self.at += 1,
                            (None, _) => {
                                return Err(syntax(
                                    format!(
                                        "unterminated /* comment at or near \"{}\"",
                                        self.slice(start, self.at)
                                    ),
                                    start,
                                ));
                            }
                        }
                    }
                }
                _ => return Ok(()),
            }
        }
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each kind of token")]
    fn next(&mut self) -> Result<Option<Lexed>, SqlError> {
        self.skip()?;
        let start = self.at;
        let Some(c) = self.peek(0) else {
            return Ok(None);
        };
        let next = self.peek(1);
        let token = match c {
            '\'' => self.quoted(start, false)?,
            'e' | 'E' if next == Some('\'') => {
                self.at += 1;
                self.quoted(start, true)?
            }
            'n' | 'N' if next == Some('\'') => {
                self.at += 1;
                // `N'...'` has type `character`, which matters only if the value ends in blanks. Other values
                // stay unknown-typed literals, which a column of any type accepts.
                match self.quoted(start, false)? {
                    Token::SingleQuotedString(s) if s.ends_with(' ') => {
                        Token::NationalStringLiteral(s)
                    }
                    other => other,
                }
            }
            'b' | 'B' if next == Some('\'') => {
                self.at += 1;
                match self.quoted(start, false)? {
                    Token::SingleQuotedString(s) => Token::SingleQuotedByteStringLiteral(s),
                    other => other,
                }
            }
            'x' | 'X' if next == Some('\'') => {
                self.at += 1;
                match self.quoted(start, false)? {
                    Token::SingleQuotedString(s) => Token::HexStringLiteral(s),
                    other => other,
                }
            }
            'u' | 'U' if next == Some('&') && self.peek(2) == Some('\'') => {
                self.at += 2;
                match self.quoted(start, false)? {
                    Token::SingleQuotedString(s) => Token::SingleQuotedString(unicode_escapes(
                        &s,
                        self.escape_character()?,
                        start,
                    )?),
                    other => other,
                }
            }
            'u' | 'U' if next == Some('&') && self.peek(2) == Some('"') => {
                self.at += 2;
                let name = self.delimited(start)?;
                word_token(
                    truncate(unicode_escapes(&name, self.escape_character()?, start)?),
                    Some('"'),
                )
            }
            '"' => {
                let name = self.delimited(start)?;
                word_token(truncate(name), Some('"'))
            }
            '$' => self.dollar(start)?,
            c if is_word_start(c) => {
                while self.peek(0).is_some_and(is_word_part) {
                    self.at += 1;
                }
                let word = self.slice(start, self.at);
                let folded: String = word.chars().map(|c| c.to_ascii_lowercase()).collect();
                word_token(truncate(folded), None)
            }
            c if c.is_ascii_digit() => self.number(start)?,
            '.' if next.is_some_and(|n| n.is_ascii_digit()) => self.number(start)?,
            ',' => self.one(Token::Comma),
            '(' => self.one(Token::LParen),
            ')' => self.one(Token::RParen),
            '[' => self.one(Token::LBracket),
            ']' => self.one(Token::RBracket),
            ';' => self.one(Token::SemiColon),
            '.' if next == Some('.') => {
                self.at += 2;
                DOT_DOT
            }
            '.' => self.one(Token::Period),
            ':' if next == Some(':') => {
                self.at += 2;
                Token::DoubleColon
            }
            ':' if next == Some('=') => {
                self.at += 2;
                Token::Assignment
            }
            ':' => self.one(Token::Colon),
            c if is_operator_char(c) => self.operator(),
            '{' => self.one(Token::LBrace),
            '}' => self.one(Token::RBrace),
            '\\' => self.one(Token::Backslash),
            other => {
                return Err(syntax(
                    format!("syntax error at or near \"{other}\""),
                    start,
                ));
            }
        };
        let location = |at: usize| Location::new(at as u64 + 1, self.text_number);
        Ok(Some(Lexed {
            token: TokenWithSpan::new(token, Span::new(location(start), location(self.at))),
            start: self.byte(start),
            end: self.byte(self.at),
        }))
    }

    /// Consumes the single character that spells `token`.
    fn one(&mut self, token: Token) -> Token {
        self.at += 1;
        token
    }

    /// A string in single quotes, with its continuations on later lines. `escapes`: a backslash starts an
    /// escape sequence, as in `E'...'`.
    fn quoted(&mut self, start: usize, escapes: bool) -> Result<Token, SqlError> {
        let mut out = String::new();
        self.at += 1;
        loop {
            if escapes && self.peek(0) == Some('\\') {
                self.escape(start, &mut out)?;
                continue;
            }
            match self.in_quotes('\'', "string", start)? {
                Some(c) => out.push(c),
                None if self.continues() => {}
                None => break,
            }
        }
        Ok(Token::SingleQuotedString(out))
    }

    /// Scans the clause UESCAPE, if it follows. Without it, Unicode escapes begin with a backslash.
    fn escape_character(&mut self) -> Result<char, SqlError> {
        let rest = self.text.get(self.byte(self.at)..).unwrap_or_default();
        let clause = rest.trim_ascii_start().split_at_checked("uescape".len());
        let Some((_, literal)) = clause.filter(|(word, after)| {
            word.eq_ignore_ascii_case("uescape") && !after.starts_with(is_word_part)
        }) else {
            return Ok('\\');
        };
        let literal = literal.trim_ascii_start();
        self.at += rest.len() - literal.len();
        match literal.as_bytes() {
            [b'\'', escape, b'\'', ..]
                if escape.is_ascii_graphic()
                    && !escape.is_ascii_hexdigit()
                    && !b"+'\"".contains(escape) =>
            {
                self.at += 3;
                Ok(char::from(*escape))
            }
            _ => Err(syntax(
                "invalid Unicode escape character".to_owned(),
                self.at,
            )),
        }
    }

    /// The next character within quotes, with doubled quotes unescaped; `None` after the closing quote.
    fn in_quotes(
        &mut self,
        quote: char,
        what: &str,
        start: usize,
    ) -> Result<Option<char>, SqlError> {
        let Some(c) = self.peek(0) else {
            let text = self.slice(start, self.at);
            let message = format!("unterminated quoted {what} at or near \"{text}\"");
            return Err(syntax(message, start));
        };
        let doubled = c == quote && self.peek(1) == Some(quote);
        self.at += if doubled { 2 } else { 1 };
        Ok((c != quote || doubled).then_some(c))
    }

    /// Whether the string continues after whitespace with a newline; if so, advances past the opening quote
    /// of the next part.
    fn continues(&mut self) -> bool {
        let mut at = self.at;
        let mut newline = false;
        while let Some((_, c)) = self.chars.get(at) {
            match c {
                '\n' | '\r' => newline = true,
                ' ' | '\t' | '\x0b' | '\x0c' => {}
                '-' if self.chars.get(at + 1).is_some_and(|(_, c)| *c == '-') => {
                    while self.chars.get(at).is_some_and(|(_, c)| *c != '\n') {
                        at += 1;
                    }
                    continue;
                }
                '\'' if newline => {
                    self.at = at + 1;
                    return true;
                }
                _ => return false,
            }
            at += 1;
        }
        false
    }

    fn escape(&mut self, start: usize, out: &mut String) -> Result<(), SqlError> {
        let at = self.at;
        let Some(c) = self.peek(1) else {
            self.at += 1;
            return Ok(());
        };
        self.at += 2;
        let mut bytes: Vec<u8> = Vec::new();
        match c {
            'b' => out.push('\x08'),
            'f' => out.push('\x0c'),
            'n' => out.push('\n'),
            'r' => out.push('\r'),
            't' => out.push('\t'),
            'u' | 'U' => {
                let digits = if c == 'u' { 4 } else { 8 };
                let mut code = self.hex(digits).ok_or_else(|| {
                    SqlError::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid Unicode escape")
                        .with_hint("Unicode escapes must be \\uXXXX or \\UXXXXXXXX.")
                        .at(at + 1)
                })?;
                if (0xD800..0xDC00).contains(&code)
                    && self.peek(0) == Some('\\')
                    && matches!(self.peek(1), Some('u' | 'U'))
                {
                    let digits = if self.peek(1) == Some('u') { 4 } else { 8 };
                    self.at += 2;
                    let low = self.hex(digits).unwrap_or(0);
                    if (0xDC00..0xE000).contains(&low) {
                        code = 0x10000 + ((code - 0xD800) << 10) + (low - 0xDC00);
                    }
                }
                let c = char::from_u32(code).filter(|c| *c != '\0').ok_or_else(|| {
                    SqlError::new(SqlState::SYNTAX_ERROR, "invalid Unicode escape value").at(at + 1)
                })?;
                out.push(c);
            }
            'x' | '0'..='7' => {
                // Bytes may build up a UTF-8 sequence over several escapes.
                self.at = at;
                while self.peek(0) == Some('\\') {
                    match self.peek(1) {
                        Some('x') if self.peek(2).is_some_and(|c| c.is_ascii_hexdigit()) => {
                            self.at += 2;
                            let n = if self.peek(1).is_some_and(|c| c.is_ascii_hexdigit()) {
                                2
                            } else {
                                1
                            };
                            bytes.push(u8::try_from(self.hex(n).unwrap_or(0)).unwrap_or(0));
                        }
                        Some('0'..='7') => {
                            self.at += 1;
                            let mut value = 0u32;
                            for _ in 0..3 {
                                let Some(d) = self.peek(0).and_then(|c| c.to_digit(8)) else {
                                    break;
                                };
                                value = value * 8 + d;
                                self.at += 1;
                            }
                            bytes.push(u8::try_from(value & 0xFF).unwrap_or(0));
                        }
                        Some('x') if bytes.is_empty() => {
                            self.at += 2;
                            bytes.push(b'x');
                        }
                        _ => break,
                    }
                }
                let text = String::from_utf8(bytes).ok().filter(|t| !t.contains('\0'));
                let text = text.ok_or_else(|| {
                    SqlError::new(
                        SqlState::CHARACTER_NOT_IN_REPERTOIRE,
                        "invalid byte sequence for encoding \"UTF8\"",
                    )
                    .at(start + 1)
                })?;
                out.push_str(&text);
            }
            other => out.push(other),
        }
        Ok(())
    }

    fn hex(&mut self, digits: usize) -> Option<u32> {
        let mut value = 0u32;
        for _ in 0..digits {
            value = value.checked_mul(16)? + self.peek(0)?.to_digit(16)?;
            self.at += 1;
        }
        Some(value)
    }

    fn delimited(&mut self, start: usize) -> Result<String, SqlError> {
        let mut out = String::new();
        self.at += 1;
        while let Some(c) = self.in_quotes('"', "identifier", start)? {
            out.push(c);
        }
        if out.is_empty() {
            return Err(syntax(
                "zero-length delimited identifier at or near \"\"\"\"".into(),
                start,
            ));
        }
        Ok(out)
    }

    fn dollar(&mut self, start: usize) -> Result<Token, SqlError> {
        if self.peek(1).is_some_and(|c| c.is_ascii_digit()) {
            self.at += 1;
            while self.peek(0).is_some_and(|c| c.is_ascii_digit()) {
                self.at += 1;
            }
            return Ok(Token::Placeholder(self.slice(start, self.at).to_owned()));
        }
        let mut end = start + 1;
        while self
            .chars
            .get(end)
            .is_some_and(|(_, c)| is_word_start(*c) || (end > start + 1 && c.is_ascii_digit()))
        {
            end += 1;
        }
        if self.chars.get(end).is_none_or(|(_, c)| *c != '$') {
            return Err(syntax("syntax error at or near \"$\"".into(), start));
        }
        let tag = self.slice(start, end + 1).to_owned();
        let body = self.byte(end + 1);
        let Some(found) = self.text.get(body..).and_then(|rest| rest.find(&tag)) else {
            return Err(syntax(
                format!(
                    "unterminated dollar-quoted string at or near \"{}\"",
                    self.slice(start, self.chars.len())
                ),
                start,
            ));
        };
        let content = self.text.get(body..body + found).unwrap_or("").to_owned();
        let stop = body + found + tag.len();
        self.at = self.chars.partition_point(|(b, _)| (*b as usize) < stop);
        Ok(Token::SingleQuotedString(content))
    }

    fn number(&mut self, start: usize) -> Result<Token, SqlError> {
        if let Some(value) = self.integer_of_other_base() {
            return Ok(Token::Number(value, false));
        }
        let digits = |lexer: &mut Self| lexer.digits(10, false);
        digits(self);
        if self.peek(0) == Some('.') && self.peek(1) != Some('.') {
            self.at += 1;
            digits(self);
        }
        if matches!(self.peek(0), Some('e' | 'E')) {
            let sign = usize::from(matches!(self.peek(1), Some('+' | '-')));
            if self.peek(1 + sign).is_some_and(|c| c.is_ascii_digit()) {
                self.at += 1 + sign;
                digits(self);
            }
        }
        if self.peek(0).is_some_and(is_word_start) {
            while self.peek(0).is_some_and(is_word_part) {
                self.at += 1;
            }
            let written = self.slice(start, self.at);
            let fault = match written.to_lowercase().trim_end_matches('_') {
                "0x" => "invalid hexadecimal integer",
                "0o" => "invalid octal integer",
                "0b" => "invalid binary integer",
                _ => "trailing junk after numeric literal",
            };
            return Err(syntax(format!("{fault} at or near \"{written}\""), start));
        }
        let written = self.slice(start, self.at);
        Ok(Token::Number(written.replace('_', ""), false))
    }

    /// Passes over digits. An underscore may stand between two, and before the first if there is a prefix.
    fn digits(&mut self, radix: u32, mut may_separate: bool) {
        loop {
            let separator = usize::from(may_separate && self.peek(0) == Some('_'));
            if !self.peek(separator).is_some_and(|c| c.is_digit(radix)) {
                return;
            }
            self.at += separator + 1;
            may_separate = true;
        }
    }

    /// Scans `0x1F`, `0o17` or `0b101`, and returns it in decimal digits. Anything else stays for the error of a
    /// decimal number.
    fn integer_of_other_base(&mut self) -> Option<String> {
        let radix = match (self.peek(0)?, self.peek(1)?.to_ascii_lowercase()) {
            ('0', 'x') => 16,
            ('0', 'o') => 8,
            ('0', 'b') => 2,
            _ => return None,
        };
        let start = self.at;
        self.at += 2;
        self.digits(radix, true);
        let value = u128::from_str_radix(&self.slice(start + 2, self.at).replace('_', ""), radix);
        match value {
            Ok(value) if !self.peek(0).is_some_and(is_word_part) => Some(value.to_string()),
            _ => {
                self.at = start;
                None
            }
        }
    }

    /// Scans the longest operator as PostgreSQL does: it stops at a comment, and ends in `+`/`-` only if it
    /// contains a character that no standard SQL operator has.
    fn operator(&mut self) -> Token {
        let start = self.at;
        let mut text = String::new();
        while let Some(c) = self.peek(0) {
            let comment =
                (c == '-' && self.peek(1) == Some('-')) || (c == '/' && self.peek(1) == Some('*'));
            if !is_operator_char(c) || (comment && self.at > start) {
                break;
            }
            text.push(c);
            self.at += 1;
        }
        let is_nonstandard =
            |t: &str| t.contains(['~', '!', '@', '#', '^', '&', '|', '`', '?', '%']);
        while text.len() > 1 && text.ends_with(['+', '-']) && !is_nonstandard(&text) {
            text.pop();
            self.at -= 1;
        }
        match text.as_str() {
            "=" => Token::Eq,
            "<>" | "!=" => Token::Neq,
            "<" => Token::Lt,
            ">" => Token::Gt,
            "<=" => Token::LtEq,
            ">=" => Token::GtEq,
            "=>" => Token::RArrow,
            "+" => Token::Plus,
            "-" => Token::Minus,
            "*" => Token::Mul,
            "/" => Token::Div,
            "%" => Token::Mod,
            "^" => Token::Caret,
            _ => Token::CustomBinaryOperator(text),
        }
    }
}

fn unicode_escapes(text: &str, escape: char, start: usize) -> Result<String, SqlError> {
    let mut out = Vec::new();
    let mut chars = text.chars().peekable();
    let bad = || {
        SqlError::new(SqlState::SYNTAX_ERROR, "invalid Unicode escape")
            .with_hint("Unicode escapes must be \\XXXX or \\+XXXXXX.")
            .at(start + 1)
    };
    while let Some(c) = chars.next() {
        if c != escape || chars.next_if_eq(&escape).is_some() {
            out.extend_from_slice(c.encode_utf16(&mut [0; 2]));
            continue;
        }
        let digits = if chars.peek() == Some(&'+') {
            chars.next();
            6
        } else {
            4
        };
        let mut code = 0;
        for _ in 0..digits {
            code = code * 16 + chars.next().and_then(|c| c.to_digit(16)).ok_or_else(bad)?;
        }
        push_code_point(code, &mut out).ok_or_else(bad)?;
    }
    String::from_utf16(&out).map_err(|_| bad())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(sql: &str) -> Vec<String> {
        let text = |t: &Token| match t {
            Token::SingleQuotedString(s) => format!("'{s}'"),
            Token::Word(w) => w.value.clone(),
            other => other.to_string(),
        };
        lex(sql)
            .expect("lexes")
            .iter()
            .map(|l| text(&l.token.token))
            .collect()
    }

    #[test]
    fn operators_are_tokenized_as_in_postgresql() {
        assert_eq!(texts("a<-1"), ["a", "<", "-", "1"]);
        assert_eq!(texts("a@-1"), ["a", "@-", "1"]);
        assert_eq!(texts("a->>'x'"), ["a", "->>", "'x'"]);
        assert_eq!(texts("1--2"), ["1"]);
        assert_eq!(texts("2*-3"), ["2", "*", "-", "3"]);
    }

    #[test]
    fn strings_and_words() {
        assert_eq!(texts("'a' \n 'b'"), ["'ab'"]);
        assert_eq!(
            texts("E'a\\n\\x41\\'' ABC \"Q\"\"x\""),
            ["'a\nA''", "abc", "Q\"x"]
        );
        assert_eq!(texts("$x$ it's $x$ $1"), ["' it's '", "$1"]);
        let e = lex("select 'abc").expect_err("unterminated");
        assert_eq!(e.message, "unterminated quoted string at or near \"'abc\"");
        assert_eq!(e.position, Some(8));
    }

    #[test]
    fn numbers() {
        assert_eq!(
            texts("1 1.5 .5 1. 1e10 1.5e-3"),
            ["1", "1.5", ".5", "1.", "1e10", "1.5e-3"]
        );
        assert_eq!(
            texts("1_000.5_5e1_0 0x_fF 0o17 0B1_01"),
            ["1000.55e10", "255", "15", "5"]
        );
        for junk in ["12abc", "1__0", "1_", "1._5", "0x", "0x1g", "0b12"] {
            assert!(lex(junk).is_err(), "{junk}");
        }
    }
}
