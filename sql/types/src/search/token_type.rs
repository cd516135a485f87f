//! [`TokenType`]: the types of tokens of PostgreSQL's default parser.

use serde::{Deserialize, Serialize};

use super::tokens::TokenKind;

/// The number of a type, as `ts_token_type` lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenType(pub u8);

/// The name, the description and the class of each type, from number 1 on.
#[rustfmt::skip]
const TYPES: [(&str, &str, TokenKind); 23] = [
    ("asciiword", "Word, all ASCII", TokenKind::Word),
    ("word", "Word, all letters", TokenKind::Word),
    ("numword", "Word, letters and digits", TokenKind::Literal),
    ("email", "Email address", TokenKind::Literal),
    ("url", "URL", TokenKind::LiteralCompound),
    ("host", "Host", TokenKind::Literal),
    ("sfloat", "Scientific notation", TokenKind::Number),
    ("version", "Version number", TokenKind::Number),
    ("hword_numpart", "Hyphenated word part, letters and digits", TokenKind::Literal),
    ("hword_part", "Hyphenated word part, all letters", TokenKind::Word),
    ("hword_asciipart", "Hyphenated word part, all ASCII", TokenKind::Word),
    ("blank", "Space symbols", TokenKind::Separator),
    ("tag", "XML tag", TokenKind::Tag),
    ("protocol", "Protocol head", TokenKind::Markup),
    ("numhword", "Hyphenated word, letters and digits", TokenKind::LiteralCompound),
    ("asciihword", "Hyphenated word, all ASCII", TokenKind::Compound),
    ("hword", "Hyphenated word, all letters", TokenKind::Compound),
    ("url_path", "URL path", TokenKind::Literal),
    ("file", "File or path name", TokenKind::Literal),
    ("float", "Decimal notation", TokenKind::Number),
    ("int", "Signed integer", TokenKind::Number),
    ("uint", "Unsigned integer", TokenKind::Number),
    ("entity", "XML entity", TokenKind::Markup),
];

impl TokenType {
    pub(super) const ASCII_WORD: Self = Self(1);
    pub(super) const WORD: Self = Self(2);
    pub(super) const WORD_WITH_DIGITS: Self = Self(3);
    pub(super) const EMAIL: Self = Self(4);
    pub(super) const URL: Self = Self(5);
    pub(super) const HOST: Self = Self(6);
    pub(super) const SCIENTIFIC: Self = Self(7);
    pub(super) const VERSION: Self = Self(8);
    pub(super) const PART_WITH_DIGITS: Self = Self(9);
    pub(super) const PART: Self = Self(10);
    pub(super) const ASCII_PART: Self = Self(11);
    pub(super) const BLANK: Self = Self(12);
    pub(super) const TAG: Self = Self(13);
    pub(super) const PROTOCOL: Self = Self(14);
    pub(super) const COMPOUND_WITH_DIGITS: Self = Self(15);
    pub(super) const ASCII_COMPOUND: Self = Self(16);
    pub(super) const COMPOUND: Self = Self(17);
    pub(super) const URL_PATH: Self = Self(18);
    pub(super) const FILE: Self = Self(19);
    pub(super) const DECIMAL: Self = Self(20);
    pub(super) const SIGNED: Self = Self(21);
    pub(super) const UNSIGNED: Self = Self(22);
    pub(super) const ENTITY: Self = Self(23);

    /// Each type with its name and its description.
    pub fn all() -> impl Iterator<Item = (Self, &'static str, &'static str)> {
        (1..)
            .zip(TYPES)
            .map(|(number, (name, description, _))| (Self(number), name, description))
    }

    pub(super) fn kind(self) -> TokenKind {
        let own = TYPES.get(usize::from(self.0).wrapping_sub(1));
        own.map_or(TokenKind::Separator, |(.., kind)| *kind)
    }
}
