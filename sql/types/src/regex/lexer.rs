//! Tokenizes regular expressions in PostgreSQL's four syntaxes: advanced (ARE), extended (ERE), basic (BRE)
//! and literal.
//!
//! The lexer applies the options, including those embedded at the start of a pattern, and expands letter
//! case: a token is a set of characters or an operator.

use super::bracket;
use super::char_set::CharSet;
use super::class::both_cases;
use super::error::PatternError;
use super::options::{Options, Syntax};

/// The largest count in a bound, `{m,n}`.
const REPEAT_MAX: u32 = 255;

/// A unit of a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token {
    End,
    /// One character of a set.
    Set(CharSet),
    /// `(`, capturing or not.
    Open {
        captures: bool,
    },
    /// `)`
    Close,
    /// `(?=`, `(?!`, `(?<=`, `(?<!`
    Lookaround {
        ahead: bool,
        negative: bool,
    },
    /// `|`
    Or,
    /// `^`
    LineStart,
    /// `$`
    LineEnd,
    /// `\A`
    TextStart,
    /// `\Z`
    TextEnd,
    /// `\m`
    WordStart,
    /// `\M`
    WordEnd,
    /// `\y`
    WordEdge,
    /// `\Y`
    NotWordEdge,
    /// `\1`
    Backref(usize),
    /// `*`, `+`, `?`
    Repeat(Repeat),
    /// `{`, whose rest is read by `Lexer::bound` if there is something to repeat.
    Bound,
}

/// A quantifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Repeat {
    pub(super) min: u32,
    /// None is no limit.
    pub(super) max: Option<u32>,
    /// Greedy, non-greedy, or `None` to inherit from the operand.
    pub(super) greedy: Option<bool>,
}

/// The kind of the previous token, on which BRE syntax depends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PreviousToken {
    Start,
    Open,
    /// `^` as an anchor.
    Anchor,
    Other,
}

/// Reads a pattern token by token.
pub(super) struct Lexer<'a> {
    pattern: &'a [char],
    pub(super) at: usize,
    pub(super) options: Options,
    previous: PreviousToken,
    /// Capturing groups opened so far; maintained by the parser, which decides whether a group captures.
    pub(super) groups: usize,
}

impl<'a> Lexer<'a> {
    /// Creates a lexer and consumes the pattern's syntax prefix (`***=`, `***:`) and embedded options, which
    /// override `options`.
    pub(super) fn new(pattern: &'a [char], options: Options) -> Result<Self, PatternError> {
        let mut lexer = Self {
            pattern,
            at: 0,
            options,
            previous: PreviousToken::Start,
            groups: 0,
        };
        lexer.prefixes()?;
        Ok(lexer)
    }

    pub(super) fn peek(&self, ahead: usize) -> Option<char> {
        self.pattern.get(self.at + ahead).copied()
    }

    pub(super) fn take(&mut self) -> Option<char> {
        let c = self.peek(0)?;
        self.at += 1;
        Some(c)
    }

    /// Skips a character if it is the next.
    pub(super) fn eat(&mut self, c: char) -> bool {
        let is_next = self.peek(0) == Some(c);
        self.at += usize::from(is_next);
        is_next
    }

    fn starts_with(&self, text: &str) -> bool {
        text.chars()
            .enumerate()
            .all(|(i, c)| self.peek(i) == Some(c))
    }

    /// `***=`, `***:` and `(?letters)`.
    fn prefixes(&mut self) -> Result<(), PatternError> {
        if self.options.contradict() {
            return Err(PatternError::ConflictingOptions);
        }
        if self.options.syntax == Syntax::Literal {
            return Ok(());
        }
        if self.pattern.len() > 3 && self.starts_with("***") {
            match self.peek(3) {
                Some('=') => {
                    self.options.make_literal();
                    self.at += 4;
                    return Ok(());
                }
                Some(':') => {
                    self.options.syntax = Syntax::Advanced;
                    self.at += 4;
                }
                Some('?') => return Err(PatternError::VersionQuery),
                _ => return Err(PatternError::Quantifier),
            }
        }
        if self.options.syntax == Syntax::Advanced
            && self.starts_with("(?")
            && self.peek(2).is_some_and(|c| c.is_ascii_alphabetic())
        {
            self.at += 2;
            while let Some(letter) = self.peek(0).filter(char::is_ascii_alphabetic) {
                if !self.options.apply(letter) {
                    return Err(PatternError::Option);
                }
                self.at += 1;
            }
            if !self.eat(')') {
                return Err(PatternError::Option);
            }
            if self.options.syntax == Syntax::Literal {
                self.options.make_literal();
            }
        }
        Ok(())
    }

    /// Skips white space and comments where the options say so.
    fn skip(&mut self) {
        if !self.options.expanded {
            return;
        }
        loop {
            while self
                .peek(0)
                .is_some_and(|c| c.is_ascii_whitespace() || c == '\u{B}')
            {
                self.at += 1;
            }
            if self.peek(0) != Some('#') {
                return;
            }
            while self.peek(0).is_some_and(|c| c != '\n') {
                self.at += 1;
            }
        }
    }

    /// The character set that a literal matches.
    pub(super) fn plain(&self, c: u32) -> Token {
        Token::Set(if self.options.insensitive {
            CharSet::new(both_cases(c).map(|c| (c, c)).to_vec())
        } else {
            CharSet::one(c)
        })
    }

    /// The next token.
    pub(super) fn next(&mut self) -> Result<Token, PatternError> {
        let token = loop {
            self.skip();
            let Some(c) = self.take() else {
                break Token::End;
            };
            match self.options.syntax {
                Syntax::Literal => break self.plain(u32::from(c)),
                Syntax::Basic => break self.basic(c)?,
                // skip a comment
                Syntax::Advanced if c == '(' && self.starts_with("?#") => {
                    while self.take().is_some_and(|c| c != ')') {}
                }
                Syntax::Advanced | Syntax::Extended => break self.extended(c)?,
            }
        };
        self.previous = match token {
            Token::Open { .. } => PreviousToken::Open,
            Token::LineStart => PreviousToken::Anchor,
            _ => PreviousToken::Other,
        };
        Ok(token)
    }

    /// A token of an ERE or ARE that begins with `c`.
    fn extended(&mut self, c: char) -> Result<Token, PatternError> {
        Ok(match c {
            '|' => Token::Or,
            '*' => self.repeat(0, None),
            '+' => self.repeat(1, None),
            '?' => self.repeat(0, Some(1)),
            '{' => {
                self.skip();
                if self.peek(0).is_some_and(|c| c.is_ascii_digit()) {
                    Token::Bound
                } else {
                    self.plain(u32::from(c))
                }
            }
            '(' if self.options.syntax == Syntax::Advanced && self.eat('?') => self.special()?,
            '(' => Token::Open { captures: true },
            ')' => Token::Close,
            '[' => self.bracket()?,
            '.' => self.any(),
            '^' => Token::LineStart,
            '$' => Token::LineEnd,
            '\\' if self.options.syntax == Syntax::Advanced => self.escape()?,
            '\\' => {
                let c = self.take().ok_or(PatternError::Escape)?;
                self.plain(u32::from(c))
            }
            c => self.plain(u32::from(c)),
        })
    }

    /// A token of a BRE that begins with `c`.
    fn basic(&mut self, c: char) -> Result<Token, PatternError> {
        Ok(match c {
            '*' if self.previous == PreviousToken::Other => self.repeat(0, None),
            '[' => self.bracket()?,
            '.' => self.any(),
            '^' if matches!(self.previous, PreviousToken::Start | PreviousToken::Open) => {
                Token::LineStart
            }
            '$' => {
                self.skip();
                if self.peek(0).is_none() || self.starts_with("\\)") {
                    Token::LineEnd
                } else {
                    self.plain(u32::from(c))
                }
            }
            '\\' => match self.take().ok_or(PatternError::Escape)? {
                '{' => Token::Bound,
                '(' => Token::Open { captures: true },
                ')' => Token::Close,
                '<' => Token::WordStart,
                '>' => Token::WordEnd,
                c @ '1'..='9' => Token::Backref(c as usize - '0' as usize),
                c => self.plain(u32::from(c)),
            },
            c => self.plain(u32::from(c)),
        })
    }

    /// `.`
    fn any(&self) -> Token {
        Token::Set(if self.options.newline_stops {
            CharSet::all().without(u32::from('\n'))
        } else {
            CharSet::all()
        })
    }

    /// Parses the rest of a token that starts with `(?`.
    fn special(&mut self) -> Result<Token, PatternError> {
        let lookaround = |ahead, negative| Ok(Token::Lookaround { ahead, negative });
        match self.take() {
            Some(':') => Ok(Token::Open { captures: false }),
            Some('=') => lookaround(true, false),
            Some('!') => lookaround(true, true),
            Some('<') => match self.take() {
                Some('=') => lookaround(false, false),
                Some('!') => lookaround(false, true),
                _ => Err(PatternError::Quantifier),
            },
            _ => Err(PatternError::Quantifier),
        }
    }

    fn bracket(&mut self) -> Result<Token, PatternError> {
        for (edge, token) in [("[:<:]]", Token::WordStart), ("[:>:]]", Token::WordEnd)] {
            if self.starts_with(edge) {
                self.at += edge.len();
                return Ok(token);
            }
        }
        bracket::parse(self).map(Token::Set)
    }

    /// The token for the quantifier `*`, `+` or `?`.
    fn repeat(&mut self, min: u32, max: Option<u32>) -> Token {
        let greedy = self.greedy();
        Token::Repeat(Repeat { min, max, greedy })
    }

    /// Whether a quantifier prefers the longest match: unless `?` follows in an ARE.
    fn greedy(&mut self) -> Option<bool> {
        Some(!(self.options.syntax == Syntax::Advanced && self.eat('?')))
    }

    /// The rest of `{m}`, `{m,}` or `{m,n}`.
    pub(super) fn bound(&mut self) -> Result<Repeat, PatternError> {
        let min = self.count()?.unwrap_or(0);
        let mut max = Some(min);
        self.skip();
        let has_comma = self.eat(',');
        if has_comma {
            self.skip();
            max = self.count()?;
            if max.is_some_and(|max| max < min) {
                return Err(PatternError::Bound);
            }
            self.skip();
        }
        let brace_may_close = self.options.syntax != Syntax::Basic || self.eat('\\');
        match self.take() {
            Some('}') if brace_may_close => {}
            None if self.options.syntax != Syntax::Basic => return Err(PatternError::Braces),
            _ => return Err(PatternError::Bound),
        }
        let greedy = self.greedy();
        Ok(Repeat {
            min,
            max,
            greedy: greedy.filter(|_| has_comma),
        })
    }

    /// Decimal digits, if there are any.
    fn count(&mut self) -> Result<Option<u32>, PatternError> {
        let mut count = None;
        while let Some(digit) = self.peek(0).and_then(|c| c.to_digit(10)) {
            let sum = count.unwrap_or(0) * 10 + digit;
            if sum > REPEAT_MAX {
                return Err(PatternError::Bound);
            }
            count = Some(sum);
            self.at += 1;
            self.skip();
        }
        if self.peek(0).is_none() {
            return Err(PatternError::Braces);
        }
        Ok(count)
    }
}
