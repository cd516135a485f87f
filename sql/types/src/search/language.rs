//! [`Language`]: a built-in text search configuration, and the dictionary that belongs to it.

use std::collections::HashSet;
use std::sync::LazyLock;

use pontoon_base::error::{SqlError, SqlState};
use rust_stemmers::{Algorithm, Stemmer};

use super::token_type::TokenType;
use crate::oid::Oid;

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
static LANGUAGES: LazyLock<Vec<Language>> = LazyLock::new(|| {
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
            .map(|(oid, name, algorithm, stop_words)| Language {
                oid: Oid(oid),
                name,
                language: Some((algorithm, stop_words.lines().skip(1).collect())),
            });
    let simple = Language {
        oid: Oid(3_748),
        name: "simple",
        language: None,
    };
    std::iter::once(simple).chain(languages).collect()
});

/// A language, or `simple`.
pub struct Language {
    pub oid: Oid,
    pub name: &'static str,
    /// The stemming algorithm and the stop words; `None` only converts to lower case.
    language: Option<(Stemming, HashSet<&'static str>)>,
}

impl Language {
    pub fn all() -> &'static [Self] {
        &LANGUAGES
    }

    /// The configuration of that name, with or without its schema.
    pub fn named(name: &str) -> Result<&'static Self, SqlError> {
        let name = name.trim_start_matches("pg_catalog.");
        let found = LANGUAGES.iter().find(|known| known.name == name);
        found.ok_or_else(|| {
            let message = format!("text search configuration \"{name}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    /// Looks up a configuration by OID.
    pub fn by_oid(oid: Oid) -> Result<&'static Self, SqlError> {
        let found = LANGUAGES.iter().find(|known| known.oid == oid);
        found.ok_or_else(|| SqlError::unsupported(format!("text search configuration {}", oid.0)))
    }

    /// The OID and the name of its dictionary.
    pub fn dictionary(&self) -> (Oid, String) {
        match self.language {
            Some(_) => (self.dictionary_oid(), format!("{}_stem", self.name)),
            None => (self.dictionary_oid(), self.name.to_owned()),
        }
    }

    /// The OID of its dictionary.
    pub fn dictionary_oid(&self) -> Oid {
        Oid(if self.language.is_some() {
            self.oid.0 - 1
        } else {
            3_765
        })
    }

    pub fn has_stop_words(&self) -> bool {
        self.language
            .as_ref()
            .is_some_and(|(_, words)| !words.is_empty())
    }

    /// The configuration whose dictionary stems the words of ASCII letters.
    fn for_ascii_words(&self) -> &Self {
        match self.name {
            "russian" | "hindi" => Self::named("english").unwrap_or(self),
            _ => self,
        }
    }

    /// Whether a word in lower case is too common to be indexed.
    pub(super) fn is_stop_word(&self, word: &str) -> bool {
        self.language
            .as_ref()
            .is_some_and(|(_, words)| words.contains(word))
    }

    /// The stem of a word in lower case.
    pub(super) fn stem(&self, word: String) -> String {
        let stem = match self.language.as_ref().map(|(algorithm, _)| *algorithm) {
            Some(Stemming::Snowball2(own)) => Stemmer::create(own).stem(&word).into_owned(),
            Some(Stemming::Snowball3(own)) => frostem::Stemmer::new(own).stem(&word).into_owned(),
            None => return word,
        };
        if stem.is_empty() { word } else { stem }
    }

    /// The language whose dictionary takes the tokens of a type; `None` if they are not indexed.
    pub fn for_tokens(&self, ty: TokenType) -> Option<&Self> {
        match ty {
            TokenType::ASCII_WORD | TokenType::ASCII_PART | TokenType::ASCII_COMPOUND => {
                Some(self.for_ascii_words())
            }
            TokenType::WORD | TokenType::PART | TokenType::COMPOUND => Some(self),
            _ => LANGUAGES.first().filter(|_| ty.kind().is_indexed()),
        }
    }
}
