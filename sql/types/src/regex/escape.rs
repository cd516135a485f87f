//! Backslash escapes in advanced regular expressions (AREs), PostgreSQL's default syntax.

use super::char_set::CharSet;
use super::class::named_class;
use super::error::PatternError;
use super::lexer::{Lexer, Token};

/// A decoded escape.
pub(super) enum Escaped {
    Char(u32),
    Class(CharSet),
    /// One digit, or the number of a group that has been opened; other numbers are octal codes.
    Backref(usize),
}

impl Lexer<'_> {
    /// Parses a backslash escape of an ARE.
    pub(super) fn escape(&mut self) -> Result<Token, PatternError> {
        let c = self.peek(0).ok_or(PatternError::Escape)?;
        let edge = match c {
            'A' => Token::TextStart,
            'Z' => Token::TextEnd,
            'm' => Token::WordStart,
            'M' => Token::WordEnd,
            'y' => Token::WordEdge,
            'Y' => Token::NotWordEdge,
            _ => {
                return Ok(match self.character_escape()? {
                    Escaped::Char(c) => self.plain(c),
                    Escaped::Class(set) => Token::Set(set),
                    Escaped::Backref(group) => Token::Backref(group),
                });
            }
        };
        self.at += 1;
        Ok(edge)
    }

    /// Parses an escape that is also valid within brackets, after its backslash.
    pub(super) fn character_escape(&mut self) -> Result<Escaped, PatternError> {
        let class = |name| named_class(name).cloned().ok_or(PatternError::Class);
        let c = self.take().ok_or(PatternError::Escape)?;
        Ok(Escaped::Char(match c {
            'a' => 0x07,
            'b' => 0x08,
            'B' => u32::from('\\'),
            'c' => u32::from(self.take().ok_or(PatternError::Escape)?) & 0x1F,
            'e' => 0x1B,
            'f' => 0x0C,
            'n' => 0x0A,
            'r' => 0x0D,
            't' => 0x09,
            'v' => 0x0B,
            'u' => self.digits(16, 4, 4)?,
            'U' => self.digits(16, 8, 8)?,
            'x' => self.digits(16, 1, 255)?,
            '0'..='9' => {
                self.at -= 1;
                let start = self.at;
                let number = self.digits(10, 1, 255)?;
                let group = usize::try_from(number).unwrap_or(usize::MAX);
                if c != '0' && (self.at == start + 1 || group <= self.groups) {
                    return Ok(Escaped::Backref(group));
                }
                if matches!(c, '8' | '9') {
                    return Err(PatternError::Escape);
                }
                self.at = start;
                self.octal()
            }
            'd' => return Ok(Escaped::Class(class("digit")?)),
            's' => return Ok(Escaped::Class(class("space")?)),
            'w' => return Ok(Escaped::Class(class("word")?)),
            'D' => return Ok(Escaped::Class(class("digit")?.complement())),
            'S' => return Ok(Escaped::Class(class("space")?.complement())),
            'W' => return Ok(Escaped::Class(class("word")?.complement())),
            c if c.is_ascii_alphanumeric() => return Err(PatternError::Escape),
            c => u32::from(c),
        }))
    }

    /// A number of `min` to `max` digits.
    /// Like PostgreSQL, it rejects numbers above `CHR_MAX`, 0x7FFF_FFFE.
    fn digits(&mut self, base: u32, min: usize, max: usize) -> Result<u32, PatternError> {
        let mut number = 0_u32;
        let start = self.at;
        while self.at < start + max
            && let Some(digit) = self.peek(0).and_then(|c| c.to_digit(base))
        {
            number = number.saturating_mul(base).saturating_add(digit);
            self.at += 1;
        }
        if self.at < start + min || number > 0x7FFF_FFFE {
            return Err(PatternError::Escape);
        }
        Ok(number)
    }

    /// Parses one to three octal digits, stopping before one that would exceed a byte.
    fn octal(&mut self) -> u32 {
        let mut number = 0;
        for _ in 0..3 {
            let Some(digit) = self.peek(0).and_then(|c| c.to_digit(8)) else {
                break;
            };
            if number * 8 + digit > 0xFF {
                break;
            }
            number = number * 8 + digit;
            self.at += 1;
        }
        number
    }
}
