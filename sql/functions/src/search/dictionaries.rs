//! Finds the configuration or the dictionary of a call, and has `ts_lexize` and `ts_token_type`.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, DatumResult, array_of};
use pontoon_types::defined::composition::Composition;
use pontoon_types::defined::text_search::mapping_of;
use pontoon_types::extension::list::UNACCENT_DICTIONARY;
use pontoon_types::registry::EvalContext;
use pontoon_types::search::Language;
use pontoon_types::search::configuration::{Configuration, Dictionary, Lookup};
use pontoon_types::search::token_type::TokenType;
use pontoon_types::{Datum, Oid, PgType, io};

use crate::extension::unaccent::without_accents;

fn missing(kind: &str, name: impl std::fmt::Display) -> SqlError {
    SqlError::new(
        SqlState::UNDEFINED_OBJECT,
        format!("text search {kind} {name} does not exist"),
    )
}

fn dictionary(oid: Oid, cx: &dyn EvalContext) -> Result<Dictionary, SqlError> {
    if let Some(Composition::SearchDictionary(own)) = cx
        .types()
        .user_function(oid)
        .and_then(|own| own.composition.as_ref())
    {
        let stems = own
            .option("language")
            .unwrap_or_else(|| "simple".to_owned());
        let accepts = !matches!(own.option("accept").as_deref(), Some("false" | "off" | "0"));
        return Ok(Dictionary::Words {
            stop_words: own
                .option("stopwords")
                .map(|name| Language::named(&name))
                .transpose()?,
            stems: accepts.then_some(Language::named(&stems)?),
        });
    }
    match Language::all()
        .iter()
        .find(|own| own.dictionary_oid() == oid)
    {
        Some(language) => Ok(Dictionary::of(language)),
        None if oid == UNACCENT_DICTIONARY => Ok(Dictionary::Filter(without_accents)),
        None => Err(missing("dictionary", oid.0)),
    }
}

/// The configuration with an OID.
pub(super) fn configuration(oid: Oid, cx: &dyn EvalContext) -> Result<Configuration, SqlError> {
    if cx.types().user_function(oid).is_none() {
        return Language::by_oid(oid).map(Configuration::BuiltIn);
    }
    let mapping = mapping_of(oid, cx.types())?.into_iter();
    let mapping = mapping.map(|(ty, own)| Ok((ty, dictionary(own, cx)?)));
    mapping.collect::<Result<_, _>>().map(Configuration::Mapped)
}

/// The OID of `default_text_search_config`.
pub(super) fn default_configuration(cx: &dyn EvalContext) -> Result<Oid, SqlError> {
    let name = cx.setting("default_text_search_config").unwrap_or_default();
    match Language::named(&name) {
        Ok(language) => Ok(language.oid),
        Err(_) => [io::input(&name, PgType::new(Oid::REGCONFIG), cx)?].oid(0),
    }
}

/// `ts_lexize(dictionary, token)`.
pub(super) fn lexize(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(match dictionary(a.oid(0)?, cx)?.look_up(a.text(1)?)? {
        Lookup::Unknown => Datum::Null,
        Lookup::StopWord => array_of(Oid::TEXT, std::iter::empty()),
        Lookup::Replaced(text) | Lookup::Lexeme(text) => {
            array_of(Oid::TEXT, std::iter::once(Datum::text(text)))
        }
    })
}

pub(crate) const TOKEN_TYPE_COLUMNS: &[(&str, Oid)] = &[
    ("tokid", Oid::INT4),
    ("alias", Oid::TEXT),
    ("description", Oid::TEXT),
];

/// The rows of `ts_token_type(parser)`.
pub(crate) fn token_types(a: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
    const DEFAULT_PARSER: Oid = Oid(3_722);
    match a.datum(0) {
        Datum::Oid(oid) if *oid != DEFAULT_PARSER => return Err(missing("parser", oid.0)),
        Datum::Text(name)
            if name.trim_start_matches("pg_catalog.").trim_matches('"') != "default" =>
        {
            return Err(missing("parser", format!("\"{name}\"")));
        }
        _ => {}
    }
    let row = |(ty, name, description): (TokenType, &str, &str)| {
        vec![
            Datum::Int4(ty.0.into()),
            Datum::text(name),
            Datum::text(description),
        ]
    };
    Ok(TokenType::all().map(row).collect())
}
