//! Regular expression errors, with PostgreSQL's messages.

use pontoon_base::error::{SqlError, SqlState};

/// An error in the text of a regular expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PatternError {
    /// The pattern begins with `***?`, which asks for the library's version. PostgreSQL answers with an error.
    VersionQuery,
    /// `[.x.]` or `[=x=]` names no character.
    CollatingElement,
    /// `[:x:]` names no class.
    Class,
    /// A backslash is followed by nothing, or by a letter without a meaning.
    Escape,
    /// A back reference is within a lookaround, or its group does not exist or is not closed yet.
    Backref,
    /// `[` without `]`.
    Brackets,
    /// `(` without `)`, or the reverse.
    Parentheses,
    /// `{` without `}`.
    Braces,
    /// `{m,n}` with m above n, above the limit, or with other characters.
    Bound,
    /// `[z-a]`.
    Range,
    /// A quantifier without an operand.
    Quantifier,
    /// Options that exclude each other.
    ConflictingOptions,
    /// `(?z)`.
    Option,
    /// The automaton would be larger than the limits.
    TooComplex,
}

impl PatternError {
    /// PostgreSQL's description.
    fn reason(self) -> &'static str {
        match self {
            Self::VersionQuery => "invalid regexp (reg version 0.8)",
            Self::CollatingElement => "invalid collating element",
            Self::Class => "invalid character class",
            Self::Escape => "invalid escape \\ sequence",
            Self::Backref => "invalid backreference number",
            Self::Brackets => "brackets [] not balanced",
            Self::Parentheses => "parentheses () not balanced",
            Self::Braces => "braces {} not balanced",
            Self::Bound => "invalid repetition count(s)",
            Self::Range => "invalid character range",
            Self::Quantifier => "quantifier operand invalid",
            Self::ConflictingOptions => "invalid argument to regex function",
            Self::Option => "invalid embedded option",
            Self::TooComplex => "regular expression is too complex",
        }
    }
}

impl From<PatternError> for SqlError {
    fn from(error: PatternError) -> Self {
        Self::new(
            SqlState::INVALID_REGULAR_EXPRESSION,
            format!("invalid regular expression: {}", error.reason()),
        )
    }
}
