//! The functions and operators of text search, registered by `pg_proc.prosrc`.

use super::configuration::Configuration;
use super::query::{Connective, Term, TextQuery};
use super::syntax::weight_of;
use super::vector::Vector;
use crate::error::{SqlError, SqlState};
use crate::types::body::{Args, DatumResult, Scalar};
use crate::types::datum::Datum;
use crate::types::oid::Oid;
use crate::types::registry::{EvalContext, registry};

/// Rejects sorting or indexing `tsvector`, `tsquery` and their arrays: the values are held as text, which
/// does not sort as they do in PostgreSQL.
pub(crate) fn check_ordered(ty: Oid) -> Result<(), SqlError> {
    match registry().element_of(ty).unwrap_or(ty) {
        Oid::TSVECTOR | Oid::TSQUERY => {
            Err(SqlError::unsupported("ordering by tsvector or tsquery"))
        }
        _ => Ok(()),
    }
}

/// The `tsquery` of a text. With a configuration, its operands are normalized.
pub(in crate::types) fn parse_query(
    text: &str,
    configuration: Option<&Configuration>,
) -> DatumResult {
    Ok(TextQuery::parse(text, configuration)?.value())
}

/// Appends the binary form of a `tsvector` or `tsquery`. `text` is the datum's canonical text, so parse
/// errors are not expected and give the empty value.
pub(in crate::types) fn send(text: &str, ty: Oid, out: &mut Vec<u8>) {
    match ty {
        Oid::TSVECTOR => Vector::parse(text).unwrap_or_default().send(out),
        _ => TextQuery::parse(text, None).unwrap_or_default().send(out),
    }
}

fn default_configuration(cx: &dyn EvalContext) -> Result<&'static Configuration, SqlError> {
    Configuration::named(&cx.setting("default_text_search_config").unwrap_or_default())
}

/// The text argument of a call, and its configuration argument or else the session's default.
fn document<'a>(
    cx: &dyn EvalContext,
    a: &'a [Datum],
) -> Result<(&'a str, &'static Configuration), SqlError> {
    match a.len() {
        1 => Ok((a.text(0)?, default_configuration(cx)?)),
        _ => Ok((a.text(1)?, Configuration::by_oid(a.oid(0)?)?)),
    }
}

fn query(a: &[Datum], i: usize) -> Result<TextQuery, SqlError> {
    TextQuery::parse(a.text(i)?, None)
}

fn to_tsvector(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (text, configuration) = document(cx, a)?;
    Ok(Vector::of(text, configuration)?.value())
}

fn to_tsquery(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (text, configuration) = document(cx, a)?;
    parse_query(text, Some(configuration))
}

fn words_to_tsquery<const IS_PHRASE: bool>(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (text, configuration) = document(cx, a)?;
    Ok(TextQuery::of(text, configuration, &Term::default(), IS_PHRASE)?.value())
}

fn matches(vector: &Vector, query: TextQuery) -> DatumResult {
    query
        .tree
        .map_or(Ok(false), |tree| vector.satisfies(&tree))
        .map(Datum::Bool)
}

fn text_matches_query(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    matches(
        &Vector::of(a.text(0)?, default_configuration(cx)?)?,
        query(a, 1)?,
    )
}

fn text_matches_text(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let configuration = default_configuration(cx)?;
    let query = TextQuery::of(a.text(1)?, configuration, &Term::default(), false)?;
    matches(&Vector::of(a.text(0)?, configuration)?, query)
}

fn concatenate(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut vector = Vector::parse(a.text(0)?)?;
    vector.append(Vector::parse(a.text(1)?)?)?;
    Ok(vector.value())
}

fn set_weight(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (mut vector, letter) = (Vector::parse(a.text(0)?)?, a.text(1)?);
    let weight = letter.chars().next().and_then(weight_of).ok_or_else(|| {
        SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("unrecognized weight: \"{letter}\""),
        )
    })?;
    for positions in vector.lexemes.values_mut() {
        positions.values_mut().for_each(|known| *known = weight);
    }
    Ok(vector.value())
}

fn joined(a: &[Datum], connective: Connective) -> DatumResult {
    Ok(query(a, 0)?.join(connective, query(a, 1)?)?.value())
}

pub(in crate::types) const SCALARS: &[Scalar] = &[
    ("to_tsvector", to_tsvector),
    ("to_tsvector_byid", to_tsvector),
    ("to_tsquery", to_tsquery),
    ("to_tsquery_byid", to_tsquery),
    ("plainto_tsquery", words_to_tsquery::<false>),
    ("plainto_tsquery_byid", words_to_tsquery::<false>),
    ("phraseto_tsquery", words_to_tsquery::<true>),
    ("phraseto_tsquery_byid", words_to_tsquery::<true>),
    ("ts_match_vq", |_, a| {
        matches(&Vector::parse(a.text(0)?)?, query(a, 1)?)
    }),
    ("ts_match_qv", |_, a| {
        matches(&Vector::parse(a.text(1)?)?, query(a, 0)?)
    }),
    ("ts_match_tq", text_matches_query),
    ("ts_match_tt", text_matches_text),
    ("tsvector_concat", concatenate),
    ("tsvector_setweight", set_weight),
    ("tsquery_and", |_, a| joined(a, Connective::And)),
    ("tsquery_or", |_, a| joined(a, Connective::Or)),
    ("tsquery_not", |_, a| Ok(query(a, 0)?.negated().value())),
];
