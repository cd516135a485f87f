//! Text search configurations and dictionaries: how the tokens of a document become lexemes.

use std::borrow::Cow;

use pontoon_base::error::SqlError;

use super::language::Language;
use super::syntax::LEXEME_BYTES_MAX;
use super::token_type::TokenType;
use super::tokens::{self, TokenKind};
use super::vector::POSITION_MAX;

/// Longer words are not stemmed, as in PostgreSQL.
const STEMMED_BYTES_MAX: usize = 1_000;

/// What a dictionary makes of a token.
pub enum Lookup {
    /// It leaves the token to the next dictionary.
    Unknown,
    /// The next dictionary gets this text instead.
    Replaced(String),
    /// The token takes up a position, but is not indexed.
    StopWord,
    /// The token is indexed as this text.
    Lexeme(String),
}

/// A text search dictionary.
#[derive(Clone, Copy)]
pub enum Dictionary {
    /// It rewrites tokens for the next one.
    Filter(fn(&str) -> Result<String, SqlError>),
    /// It converts tokens to lower case.
    Words {
        /// The language of its stop words.
        stop_words: Option<&'static Language>,
        /// The language that stems the other words; `None` leaves them to the next dictionary.
        stems: Option<&'static Language>,
    },
}

impl Dictionary {
    /// The built-in dictionary of a language.
    pub fn of(language: &'static Language) -> Self {
        Self::Words {
            stop_words: Some(language),
            stems: Some(language),
        }
    }

    /// Looks up a token.
    pub fn look_up(self, token: &str) -> Result<Lookup, SqlError> {
        let (stop_words, stems) = match self {
            Self::Words { stop_words, stems } => (stop_words, stems),
            Self::Filter(filter) => {
                return filter(token).map(|new| {
                    if new == token {
                        Lookup::Unknown
                    } else {
                        Lookup::Replaced(new)
                    }
                });
            }
        };
        let lower = String::from_iter(token.chars().map(crate::case::lower_char));
        Ok(match stems {
            _ if lower.is_empty() || stop_words.is_some_and(|own| own.is_stop_word(&lower)) => {
                Lookup::StopWord
            }
            Some(_) if token.len() > STEMMED_BYTES_MAX => Lookup::Lexeme(lower),
            Some(language) => Lookup::Lexeme(language.stem(lower)),
            None => Lookup::Unknown,
        })
    }
}

/// A text search configuration.
pub enum Configuration {
    /// One of pg_catalog.
    BuiltIn(&'static Language),
    /// A user's. A token passes the dictionaries of its type in order, up to the first that knows it.
    Mapped(Vec<(TokenType, Dictionary)>),
}

impl Configuration {
    fn look_up(&self, token: &str, ty: TokenType) -> Result<Lookup, SqlError> {
        let mapping = match self {
            Self::BuiltIn(language) => {
                return language.for_tokens(ty).map_or(Ok(Lookup::Unknown), |own| {
                    Dictionary::of(own).look_up(token)
                });
            }
            Self::Mapped(mapping) => mapping,
        };
        let mut token = Cow::Borrowed(token);
        for (_, dictionary) in mapping.iter().filter(|(own, _)| *own == ty) {
            match dictionary.look_up(&token)? {
                Lookup::Unknown => {}
                Lookup::Replaced(new) => token = Cow::Owned(new),
                known => return Ok(known),
            }
        }
        Ok(Lookup::Unknown)
    }

    /// Calls `emit` with each token of a text, its kind, its lexeme and its position, which continues from
    /// `position`. A stop word takes up a position but has no lexeme.
    pub fn tokens<'a>(
        &self,
        text: &'a str,
        position: &mut u16,
        mut emit: impl FnMut(&'a str, TokenKind, Option<String>, u16) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        tokens::for_each(text, |token, ty| {
            if token.len() > LEXEME_BYTES_MAX {
                return if ty.kind().is_indexed() {
                    Ok(())
                } else {
                    emit(token, ty.kind(), None, *position)
                };
            }
            let lexeme = match self.look_up(token, ty)? {
                Lookup::Lexeme(lexeme) => Some(lexeme),
                Lookup::StopWord => None,
                Lookup::Unknown | Lookup::Replaced(_) => {
                    return emit(token, ty.kind(), None, *position);
                }
            };
            *position = POSITION_MAX.min(*position + 1);
            emit(token, ty.kind(), lexeme, *position)
        })
    }
}
