//! Splits the text of a path into tokens, one at a time, and decodes the escapes in names and strings.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;

/// Operators and punctuation; each precedes its prefixes.
const SYMBOLS: [&str; 30] = [
    "&&", "||", "**", "<=", ">=", "==", "<>", "!=", "?", "%", "$", ".", "[", "]", "{", "}", "(",
    ")", "|", "&", "!", "=", "<", ">", "@", "#", ",", "*", "-", "+",
];

#[derive(Clone, PartialEq)]
pub(super) enum PathToken<'a> {
    Symbol(&'a str),
    /// A keyword, or a key without quotes.
    Word(String),
    String(String),
    Variable(String),
    Number(&'a str),
    End,
}

pub(super) struct PathLexer<'a> {
    rest: &'a str,
    /// What an error at the last token quotes. As in PostgreSQL, that is the closing quote of a string, and
    /// the blanks after a word.
    near: &'a str,
    steps: InterruptCounter,
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\r' | '\u{c}')
}

fn is_word_char(c: char) -> bool {
    !is_blank(c) && !"?%$.[]{}()|&!=<>@#,*:-+/\\\"".contains(c)
}

/// The length in bytes of the longest prefix whose characters all pass `test`.
fn run(text: &str, test: impl Fn(char) -> bool) -> usize {
    text.len() - text.trim_start_matches(test).len()
}

fn after(text: &str, bytes: usize) -> &str {
    text.get(bytes..).unwrap_or_default()
}

/// The length of the digits and the decimal point at the start of a text; 0 if it starts with no number.
fn mantissa_bytes(text: &str) -> usize {
    let digits = |from| run(after(text, from), |c| c.is_ascii_digit());
    let whole = if text.starts_with('0') { 1 } else { digits(0) };
    match after(text, whole).starts_with('.') {
        true if whole + digits(whole + 1) > 0 => whole + 1 + digits(whole + 1),
        _ => whole,
    }
}

fn unpaired_surrogate(detail: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_TEXT_REPRESENTATION,
        "invalid input syntax for type jsonpath",
    )
    .with_detail(detail)
}

fn character(code: u32) -> Result<char, SqlError> {
    match char::from_u32(code) {
        Some('\0') => Err(SqlError::new(
            SqlState::UNTRANSLATABLE_CHARACTER,
            "unsupported Unicode escape sequence",
        )
        .with_detail("\\u0000 cannot be converted to text.")),
        Some(c) => Ok(c),
        None => Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            "invalid Unicode code point",
        )),
    }
}

/// Appends the characters of adjacent `\u` escapes, among which surrogates form pairs.
fn push_code_points(codes: &[u32], out: &mut String) -> Result<(), SqlError> {
    const LOW_EXPECTED: &str = "Unicode low surrogate must follow a high surrogate.";
    let mut codes = codes.iter().copied();
    while let Some(code) = codes.next() {
        out.push(character(match code {
            0xD800..=0xDBFF => match codes.next() {
                Some(low @ 0xDC00..=0xDFFF) => 0x1_0000 + ((code - 0xD800) << 10) + (low - 0xDC00),
                Some(0xD800..=0xDBFF) => {
                    return Err(unpaired_surrogate(
                        "Unicode high surrogate must not follow a high surrogate.",
                    ));
                }
                _ => return Err(unpaired_surrogate(LOW_EXPECTED)),
            },
            0xDC00..=0xDFFF => return Err(unpaired_surrogate(LOW_EXPECTED)),
            code => code,
        })?);
    }
    Ok(())
}

impl<'a> PathLexer<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self {
            rest: text,
            near: "",
            steps: InterruptCounter::default(),
        }
    }

    /// `42601` at the last token.
    pub(super) fn error(&self, problem: &str) -> SqlError {
        let message = match self.near {
            "" => format!("{problem} at end of jsonpath input"),
            near => format!("{problem} at or near \"{near}\" of jsonpath input"),
        };
        SqlError::new(SqlState::SYNTAX_ERROR, message)
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        (self.near, self.rest) = self.rest.split_at_checked(bytes).unwrap_or((self.rest, ""));
        self.near
    }

    fn fail<T>(&mut self, bytes: usize, problem: &str) -> Result<T, SqlError> {
        self.take(bytes);
        Err(self.error(problem))
    }

    fn skip_blanks_and_comments(&mut self) -> Result<(), SqlError> {
        loop {
            self.steps.step()?;
            self.rest = self.rest.trim_start_matches(is_blank);
            match self.rest.strip_prefix("/*").map(|c| c.split_once("*/")) {
                Some(Some((_, rest))) => self.rest = rest,
                Some(None) => return self.fail(0, "unexpected end of comment"),
                None => return Ok(()),
            }
        }
    }

    pub(super) fn next_token(&mut self) -> Result<PathToken<'a>, SqlError> {
        self.skip_blanks_and_comments()?;
        if let Some(number) = self.number()? {
            return Ok(PathToken::Number(number));
        }
        let mut chars = self.rest.chars();
        Ok(match (chars.next(), chars.next()) {
            (None, _) => {
                self.take(0);
                PathToken::End
            }
            (Some('"'), _) => PathToken::String(self.quoted(1)?),
            (Some('$'), Some('"')) => PathToken::Variable(self.quoted(2)?),
            (Some('$'), Some(c)) if is_word_char(c) => {
                let name = self.take(1 + run(after(self.rest, 1), is_word_char));
                PathToken::Variable(after(name, 1).to_owned())
            }
            (Some(c), _) if is_word_char(c) || c == '\\' => {
                let word = self.unescaped(is_word_char)?;
                self.take(run(self.rest, is_blank));
                PathToken::Word(word)
            }
            _ => {
                let symbol = SYMBOLS.iter().find(|known| self.rest.starts_with(**known));
                PathToken::Symbol(self.take(symbol.map_or(1, |symbol| symbol.len())))
            }
        })
    }

    /// `None` unless a number is next. Digits that two or more letters follow begin a word.
    fn number(&mut self) -> Result<Option<&'a str>, SqlError> {
        let mut bytes = mantissa_bytes(self.rest);
        if bytes == 0 {
            return Ok(None);
        }
        if let Some(exponent) = after(self.rest, bytes).strip_prefix(['e', 'E']) {
            let sign = usize::from(exponent.starts_with(['+', '-']));
            match run(after(exponent, sign), |c| c.is_ascii_digit()) {
                0 if sign == 1 => return self.fail(bytes + 2, "invalid numeric literal"),
                0 => {}
                digits => bytes += 1 + sign + digits,
            }
        }
        match after(self.rest, bytes).chars().next() {
            _ if run(self.rest, is_word_char) > bytes + 1 => Ok(None),
            Some(junk) if is_word_char(junk) => self.fail(
                bytes + junk.len_utf8(),
                "trailing junk after numeric literal",
            ),
            _ => Ok(Some(self.take(bytes))),
        }
    }

    /// A string, after an opening of that many bytes.
    fn quoted(&mut self, opening_bytes: usize) -> Result<String, SqlError> {
        self.take(opening_bytes);
        let text = self.unescaped(|c| c != '"' && c != '\\')?;
        match self.take(1) {
            "" => Err(self.error("unexpected end of quoted string")),
            _ => Ok(text),
        }
    }

    /// Reads plain characters and escapes up to any other character.
    fn unescaped(&mut self, is_plain: fn(char) -> bool) -> Result<String, SqlError> {
        let mut text = String::new();
        loop {
            self.steps.step()?;
            text.push_str(self.take(run(self.rest, is_plain)));
            if !self.rest.starts_with('\\') {
                return Ok(text);
            }
            self.escape(&mut text)?;
        }
    }

    fn escape(&mut self, out: &mut String) -> Result<(), SqlError> {
        let letter = match self.rest.chars().nth(1) {
            None | Some('\n') => return self.fail(1, "unexpected end after backslash"),
            Some('u') => return self.unicode_escapes(out),
            Some('x') => {
                let digits = run(after(self.rest, 2), |c| c.is_ascii_hexdigit());
                if digits < 2 {
                    return self.fail(2 + digits, "invalid hex character sequence");
                }
                let code = u32::from_str_radix(after(self.take(4), 2), 16);
                out.push(character(code.unwrap_or_default())?);
                return Ok(());
            }
            Some(letter) => letter,
        };
        self.take(1 + letter.len_utf8());
        out.push(match letter {
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            other => other,
        });
        Ok(())
    }

    /// Reads adjacent escapes of the forms `\u0041` and `\u{41}`.
    fn unicode_escapes(&mut self, out: &mut String) -> Result<(), SqlError> {
        let (mut codes, mut bytes) = (Vec::new(), 0);
        while let Some(escape) = after(self.rest, bytes).strip_prefix("\\u") {
            self.steps.step()?;
            let brace = usize::from(escape.starts_with('{'));
            let hex = after(escape, brace);
            let digits = hex.bytes().take(4 + 2 * brace);
            let digits = digits.take_while(u8::is_ascii_hexdigit).count();
            bytes += 2 + brace + digits;
            let is_complete = match brace {
                0 => digits == 4,
                _ => digits > 0 && after(hex, digits).starts_with('}'),
            };
            if !is_complete {
                return self.fail(bytes, "invalid unicode sequence");
            }
            bytes += brace;
            codes.extend(u32::from_str_radix(
                hex.get(..digits).unwrap_or_default(),
                16,
            ));
        }
        self.take(bytes);
        push_code_points(&codes, out)
    }
}
