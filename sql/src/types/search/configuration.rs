//! Text search configurations: how the tokens of a document become lexemes.

use std::collections::HashSet;
use std::sync::LazyLock;

use rust_stemmers::{Algorithm, Stemmer};

use super::syntax::LEXEME_BYTES_MAX;
use super::tokens::{self, TokenKind};
use super::vector::POSITION_MAX;
use crate::error::{SqlError, SqlState};
use crate::types::oid::Oid;

/// Longer words are not stemmed, as in PostgreSQL.
const STEMMED_BYTES_MAX: usize = 1_000;

/// The languages that PostgreSQL also has a configuration for, and the stemming library has no algorithm for.
const LACKING: &str =
    "armenian basque catalan hindi indonesian irish lithuanian nepali serbian yiddish";

/// The file of a language's stop words: one word per line, after a line that names the source and licence.
macro_rules! stop_words {
    ($language:literal) => {
        include_str!(concat!("stop/", $language, ".stop"))
    };
}

/// The OIDs are those of PostgreSQL 15. Columns of `regconfig` store them.
static CONFIGURATIONS: LazyLock<Vec<Configuration>> = LazyLock::new(|| {
    use Algorithm as A;
    let languages = [
        (13_152, "arabic", A::Arabic, ""),
        (13_160, "danish", A::Danish, stop_words!("danish")),
        (13_162, "dutch", A::Dutch, stop_words!("dutch")),
        (13_164, "english", A::English, stop_words!("english")),
        (13_166, "finnish", A::Finnish, stop_words!("finnish")),
        (13_168, "french", A::French, stop_words!("french")),
        (13_170, "german", A::German, stop_words!("german")),
        (13_172, "greek", A::Greek, ""),
        (13_176, "hungarian", A::Hungarian, stop_words!("hungarian")),
        (13_182, "italian", A::Italian, stop_words!("italian")),
        (13_188, "norwegian", A::Norwegian, stop_words!("norwegian")),
        (
            13_190,
            "portuguese",
            A::Portuguese,
            stop_words!("portuguese"),
        ),
        (13_192, "romanian", A::Romanian, ""),
        (13_194, "russian", A::Russian, stop_words!("russian")),
        (13_198, "spanish", A::Spanish, stop_words!("spanish")),
        (13_200, "swedish", A::Swedish, stop_words!("swedish")),
        (13_202, "tamil", A::Tamil, ""),
        (13_204, "turkish", A::Turkish, stop_words!("turkish")),
    ];
    let languages = languages.map(|(oid, name, algorithm, stop_words)| Configuration {
        oid: Oid(oid),
        name,
        language: Some((algorithm, stop_words.lines().skip(1).collect())),
    });
    let simple = Configuration {
        oid: Oid(3_748),
        name: "simple",
        language: None,
    };
    std::iter::once(simple).chain(languages).collect()
});

/// A text search configuration.
pub(crate) struct Configuration {
    pub(crate) oid: Oid,
    pub(crate) name: &'static str,
    /// The stemming algorithm and the stop words; `None` only converts to lower case.
    language: Option<(Algorithm, HashSet<&'static str>)>,
}

impl Configuration {
    pub(crate) fn all() -> &'static [Self] {
        &CONFIGURATIONS
    }

    /// The configuration of that name, with or without its schema.
    pub(crate) fn named(name: &str) -> Result<&'static Self, SqlError> {
        let name = name.trim_start_matches("pg_catalog.");
        let found = CONFIGURATIONS.iter().find(|known| known.name == name);
        found.ok_or_else(|| {
            let what = format!("text search configuration \"{name}\"");
            match LACKING.split(' ').any(|lacking| lacking == name) {
                true => SqlError::unsupported(what),
                false => {
                    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("{what} does not exist"))
                }
            }
        })
    }

    /// Looks up a configuration by OID.
    pub(crate) fn by_oid(oid: Oid) -> Result<&'static Self, SqlError> {
        let found = CONFIGURATIONS.iter().find(|known| known.oid == oid);
        found.ok_or_else(|| SqlError::unsupported(format!("text search configuration {}", oid.0)))
    }

    /// `None` for a stop word.
    fn lexeme(&self, token: &str, kind: TokenKind) -> Option<String> {
        let lower: String = token
            .chars()
            .filter_map(|c| c.to_lowercase().next())
            .collect();
        let language = match &self.language {
            // Russian texts have their Latin words stemmed as English.
            Some((Algorithm::Russian, _)) if token.is_ascii() => {
                &Self::named("english").ok()?.language
            }
            own => own,
        };
        match language
            .as_ref()
            .filter(|_| kind.is_stemmed() && token.len() <= STEMMED_BYTES_MAX)
        {
            Some((_, stop_words)) if stop_words.contains(lower.as_str()) => None,
            Some((algorithm, _)) => {
                let stem = Stemmer::create(*algorithm).stem(&lower).into_owned();
                Some(if stem.is_empty() { lower } else { stem })
            }
            None => Some(lower),
        }
    }

    /// Calls `emit` with each token of a text, its kind, its lexeme and its position, which continues from
    /// `position`. A stop word takes up a position but has no lexeme.
    pub(super) fn tokens<'a>(
        &self,
        text: &'a str,
        position: &mut u16,
        mut emit: impl FnMut(&'a str, TokenKind, Option<String>, u16) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        tokens::for_each(text, |token, kind| {
            if !kind.is_indexed() {
                return emit(token, kind, None, *position);
            } else if token.len() > LEXEME_BYTES_MAX {
                return Ok(());
            }
            *position = POSITION_MAX.min(*position + 1);
            emit(token, kind, self.lexeme(token, kind), *position)
        })
    }
}
