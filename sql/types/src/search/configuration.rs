//! Text search configurations: how the tokens of a document become lexemes.

use std::collections::HashSet;
use std::sync::LazyLock;

use pontoon_base::error::{SqlError, SqlState};
use rust_stemmers::{Algorithm, Stemmer};

use super::syntax::LEXEME_BYTES_MAX;
use super::tokens::{self, TokenKind};
use super::vector::POSITION_MAX;
use crate::oid::Oid;

/// Longer words are not stemmed, as in PostgreSQL.
const STEMMED_BYTES_MAX: usize = 1_000;

/// A Snowball algorithm. PostgreSQL 15 has those of Snowball 2, several of which have changed since, so the newer
/// library serves only the languages that the older one lacks.
#[derive(Clone, Copy)]
enum Stemming {
    Snowball2(Algorithm),
    Snowball3(frostem::Algorithm),
}

/// The file of a language's stop words: one word per line, after a line that names the source and licence.
macro_rules! stop_words {
    ($language:literal) => {
        include_str!(concat!("stop/", $language, ".stop"))
    };
}

/// The OIDs are those of PostgreSQL 15. Columns of `regconfig` store them.
static CONFIGURATIONS: LazyLock<Vec<Configuration>> = LazyLock::new(|| {
    use Algorithm as A;
    use frostem::Algorithm as F;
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
    let further = [
        (13_154, "armenian", F::Armenian, ""),
        (13_156, "basque", F::Basque, ""),
        (13_158, "catalan", F::Catalan, ""),
        (13_174, "hindi", F::Hindi, ""),
        (13_178, "indonesian", F::Indonesian, ""),
        (13_180, "irish", F::Irish, ""),
        (13_184, "lithuanian", F::Lithuanian, ""),
        (13_186, "nepali", F::Nepali, stop_words!("nepali")),
        (13_196, "serbian", F::Serbian, ""),
        (13_206, "yiddish", F::Yiddish, ""),
    ];
    let languages =
        languages.map(|(oid, name, own, stop)| (oid, name, Stemming::Snowball2(own), stop));
    let further = further.map(|(oid, name, own, stop)| (oid, name, Stemming::Snowball3(own), stop));
    let languages =
        languages
            .into_iter()
            .chain(further)
            .map(|(oid, name, algorithm, stop_words)| Configuration {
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
pub struct Configuration {
    pub oid: Oid,
    pub name: &'static str,
    /// The stemming algorithm and the stop words; `None` only converts to lower case.
    language: Option<(Stemming, HashSet<&'static str>)>,
}

impl Configuration {
    pub fn all() -> &'static [Self] {
        &CONFIGURATIONS
    }

    /// The configuration of that name, with or without its schema.
    pub fn named(name: &str) -> Result<&'static Self, SqlError> {
        let name = name.trim_start_matches("pg_catalog.");
        let found = CONFIGURATIONS.iter().find(|known| known.name == name);
        found.ok_or_else(|| {
            let message = format!("text search configuration \"{name}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    /// Looks up a configuration by OID.
    pub fn by_oid(oid: Oid) -> Result<&'static Self, SqlError> {
        let found = CONFIGURATIONS.iter().find(|known| known.oid == oid);
        found.ok_or_else(|| SqlError::unsupported(format!("text search configuration {}", oid.0)))
    }

    /// The OID and the name of its dictionary.
    pub fn dictionary(&self) -> (Oid, String) {
        match self.language {
            Some(_) => (Oid(self.oid.0 - 1), format!("{}_stem", self.name)),
            None => (Oid(3_765), self.name.to_owned()),
        }
    }

    pub fn has_stop_words(&self) -> bool {
        self.language
            .as_ref()
            .is_some_and(|(_, words)| !words.is_empty())
    }

    /// The configuration whose dictionary stems the words of ASCII letters.
    pub fn for_ascii_words(&self) -> &Self {
        match self.name {
            "russian" | "hindi" => Self::named("english").unwrap_or(self),
            _ => self,
        }
    }

    /// What its dictionary makes of a token; `None` for a stop word.
    pub fn lexeme(&self, token: &str, kind: TokenKind) -> Option<String> {
        let lower: String = token
            .chars()
            .filter_map(|c| c.to_lowercase().next())
            .collect();
        match self
            .language
            .as_ref()
            .filter(|_| kind.is_stemmed() && token.len() <= STEMMED_BYTES_MAX)
        {
            Some((_, stop_words)) if stop_words.contains(lower.as_str()) => None,
            Some((algorithm, _)) => {
                let stem = match *algorithm {
                    Stemming::Snowball2(own) => Stemmer::create(own).stem(&lower).into_owned(),
                    Stemming::Snowball3(own) => {
                        frostem::Stemmer::new(own).stem(&lower).into_owned()
                    }
                };
                Some(if stem.is_empty() { lower } else { stem })
            }
            None => Some(lower),
        }
    }

    /// Calls `emit` with each token of a text, its kind, its lexeme and its position, which continues from
    /// `position`. A stop word takes up a position but has no lexeme.
    pub fn tokens<'a>(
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
            let used = if token.is_ascii() {
                self.for_ascii_words()
            } else {
                self
            };
            emit(token, kind, used.lexeme(token, kind), *position)
        })
    }
}
