//! Syntax shared by `tsvector` and `tsquery`: lexemes, numbers and weights.

use pontoon_base::error::{SqlError, SqlState};

/// Maximum bytes of a lexeme, as in PostgreSQL.
pub(super) const LEXEME_BYTES_MAX: usize = 2_046;
/// The letters of the weights 0 to 3.
pub const WEIGHTS: [char; 4] = ['D', 'C', 'B', 'A'];

/// The weight that a letter names.
pub fn weight_of(letter: char) -> Option<u8> {
    (0..)
        .zip(WEIGHTS)
        .find_map(|(weight, known)| known.eq_ignore_ascii_case(&letter).then_some(weight))
}

/// Fails for a lexeme that is too long.
pub(super) fn check_lexeme(lexeme: &str) -> Result<(), SqlError> {
    if lexeme.len() > LEXEME_BYTES_MAX {
        let message = format!("word is too long (max {LEXEME_BYTES_MAX} bytes)");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(())
}

/// A lexeme in quotes.
pub(super) fn quoted(lexeme: &str) -> String {
    format!("'{}'", lexeme.replace('\\', "\\\\").replace('\'', "''"))
}

/// Reads the text of a value from left to right.
pub(super) struct ValueText<'a> {
    type_name: &'static str,
    whole: &'a str,
    rest: &'a str,
}

impl<'a> ValueText<'a> {
    pub(super) fn new(type_name: &'static str, whole: &'a str) -> Self {
        Self {
            type_name,
            whole,
            rest: whole,
        }
    }

    pub(super) fn error(&self) -> SqlError {
        let message = format!("syntax error in {}: \"{}\"", self.type_name, self.whole);
        SqlError::new(SqlState::SYNTAX_ERROR, message)
    }

    pub(super) fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    /// Skips whitespace; returns whether input remains.
    pub(super) fn has_more(&mut self) -> bool {
        self.rest = self.rest.trim_start();
        !self.rest.is_empty()
    }

    pub(super) fn eat(&mut self, c: char) -> bool {
        self.rest
            .strip_prefix(c)
            .map(|rest| self.rest = rest)
            .is_some()
    }

    fn next(&mut self) -> Result<char, SqlError> {
        self.peek()
            .filter(|c| self.eat(*c))
            .ok_or_else(|| self.error())
    }

    pub(super) fn weight(&mut self) -> Option<u8> {
        let letter = self.peek()?;
        weight_of(letter).filter(|_| self.eat(letter))
    }

    /// Parses a number, saturating at `u16::MAX`.
    pub(super) fn number(&mut self) -> Result<u16, SqlError> {
        let length = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        let (digits, rest) = self.rest.split_at(length);
        self.rest = rest;
        (length > 0)
            .then(|| digits.parse().unwrap_or(u16::MAX))
            .ok_or_else(|| self.error())
    }

    /// A lexeme. Without quotes it ends at a blank or at one of `ends`.
    pub(super) fn lexeme(&mut self, ends: &str) -> Result<String, SqlError> {
        let (is_quoted, mut lexeme) = (self.eat('\''), String::new());
        while is_quoted
            || self
                .peek()
                .is_some_and(|c| !c.is_whitespace() && !ends.contains(c))
        {
            match self.next()? {
                '\\' => lexeme.push(self.next()?),
                '\'' if is_quoted && !self.eat('\'') => break,
                c => lexeme.push(c),
            }
            check_lexeme(&lexeme)?;
        }
        (!lexeme.is_empty())
            .then_some(lexeme)
            .ok_or_else(|| self.error())
    }
}
