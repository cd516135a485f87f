//! Text search configurations: how the tokens of a document become lexemes.

use std::collections::HashSet;
use std::sync::LazyLock;

use rust_stemmers::{Algorithm, Stemmer};

use super::syntax::LEXEME_BYTES_MAX;
use super::tokens;
use super::vector::POSITION_MAX;
use crate::error::SqlError;
use crate::types::oid::Oid;

/// Longer words are not stemmed, as in PostgreSQL.
const STEMMED_BYTES_MAX: usize = 1_000;

type StopWords = LazyLock<HashSet<&'static str>>;

/// One word per line, after a line that names the source and licence.
static ENGLISH_STOP_WORDS: StopWords =
    LazyLock::new(|| include_str!("english.stop").lines().skip(1).collect());

static CONFIGURATIONS: [Configuration; 2] = [
    Configuration {
        oid: Oid(3_748),
        name: "simple",
        language: None,
    },
    Configuration {
        oid: Oid(13_164),
        name: "english",
        language: Some((Algorithm::English, &ENGLISH_STOP_WORDS)),
    },
];

/// A text search configuration.
pub(crate) struct Configuration {
    pub(crate) oid: Oid,
    pub(crate) name: &'static str,
    /// The stemming algorithm and the stop words; `None` only converts to lower case.
    language: Option<(Algorithm, &'static StopWords)>,
}

fn unknown(name: impl std::fmt::Display) -> SqlError {
    SqlError::unsupported(format!("text search configuration \"{name}\""))
        .with_hint("The configurations are \"simple\" and \"english\".")
}

impl Configuration {
    /// The configuration of that name, with or without its schema.
    pub(crate) fn named(name: &str) -> Result<&'static Self, SqlError> {
        let name = name.trim_start_matches("pg_catalog.");
        CONFIGURATIONS
            .iter()
            .find(|known| known.name == name)
            .ok_or_else(|| unknown(name))
    }

    /// Looks up a configuration by OID.
    pub(crate) fn by_oid(oid: Oid) -> Result<&'static Self, SqlError> {
        CONFIGURATIONS
            .iter()
            .find(|known| known.oid == oid)
            .ok_or_else(|| unknown(oid.0))
    }

    /// Calls `emit` with each lexeme of a text and its position. A stop word takes up a position but is not
    /// emitted.
    pub(super) fn lexemes(
        &self,
        text: &str,
        mut emit: impl FnMut(String, u16) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        let mut position = 0;
        tokens::for_each(text, |token, is_word| {
            if token.len() > LEXEME_BYTES_MAX {
                return Ok(());
            }
            position = POSITION_MAX.min(position + 1);
            let lower: String = token
                .chars()
                .filter_map(|c| c.to_lowercase().next())
                .collect();
            match self
                .language
                .filter(|_| is_word && token.len() <= STEMMED_BYTES_MAX)
            {
                Some((_, stop_words)) if stop_words.contains(lower.as_str()) => Ok(()),
                Some((algorithm, _)) => emit(
                    Stemmer::create(algorithm).stem(&lower).into_owned(),
                    position,
                ),
                None => emit(lower, position),
            }
        })
    }
}
