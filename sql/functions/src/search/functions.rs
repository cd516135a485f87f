//! The functions and operators of text search that parse documents or work on a `tsquery`, registered by
//! `pg_proc.prosrc`.

use std::collections::BTreeSet;

use pontoon_base::error::SqlError;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::json::{parse_raw, parse_value};
use pontoon_types::oid::Oid;
use pontoon_types::registry::EvalContext;
use pontoon_types::search::configuration::Configuration;
use pontoon_types::search::formats::parse_query;
use pontoon_types::search::query::{Connective, QueryTree, Term, TextQuery};

use pontoon_types::search::vector::Vector;

use super::dictionaries::{configuration, default_configuration, lexize};
use super::headline::headline;
use super::headline_options::HeadlineOptions;
use super::json::{JsonParts, map_strings};
use super::rank::{ts_rank, ts_rank_cd};
use super::rewrite::{rewrite, without_negations};
use super::{vector_functions, web};

/// The configuration that is the first argument, or else the session's default, and the other arguments.
fn configured<'a>(
    cx: &dyn EvalContext,
    a: &'a [Datum],
) -> Result<(Configuration, &'a [Datum]), SqlError> {
    match a {
        [Datum::Oid(oid), rest @ ..] => Ok((configuration(*oid, cx)?, rest)),
        all => Ok((configuration(default_configuration(cx)?, cx)?, all)),
    }
}

fn query(a: &[Datum], i: usize) -> Result<TextQuery, SqlError> {
    TextQuery::parse(a.text(i)?, None)
}

fn to_tsvector(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (configuration, a) = configured(cx, a)?;
    Ok(Vector::of(a.text(0)?, &configuration)?.value())
}

fn json_to_tsvector(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (configuration, a) = configured(cx, a)?;
    let parts = a
        .datum(1)
        .as_str()
        .map_or(Ok(JsonParts::STRINGS), JsonParts::parse)?;
    Ok(parts.vector(a.text(0)?, &configuration)?.value())
}

fn to_tsquery(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (configuration, a) = configured(cx, a)?;
    parse_query(a.text(0)?, Some(&configuration))
}

/// `phraseto_tsquery` if `IS_PHRASE`, else `plainto_tsquery`.
fn words_to_tsquery<const IS_PHRASE: bool>(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (configuration, a) = configured(cx, a)?;
    Ok(TextQuery::of(a.text(0)?, &configuration, &Term::default(), IS_PHRASE)?.value())
}

fn websearch_to_tsquery(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (configuration, a) = configured(cx, a)?;
    Ok(web::parse(a.text(0)?, &configuration)?.value())
}

/// `ts_headline([configuration,] document, query [, options])` for a document of type `ty`.
fn ts_headline(cx: &dyn EvalContext, a: &[Datum], ty: Oid) -> DatumResult {
    let (configuration, a) = configured(cx, a)?;
    let (query, options) = (query(a, 1)?, a.datum(2).as_str().unwrap_or_default());
    let options = HeadlineOptions::parse(options)?;
    let change = |text: &str| headline(text, &configuration, query.tree.as_ref(), &options);
    if ty == Oid::TEXT {
        return change(a.text(0)?).map(Datum::text);
    }
    let mut document = String::new();
    map_strings(&parse_raw(a.text(0)?)?, &change, &mut document)?;
    if ty == Oid::JSONB {
        document = parse_value(&document)?.to_text();
    }
    Ok(Datum::Json(document.into()))
}

fn matches(vector: &Vector, query: TextQuery) -> DatumResult {
    query
        .tree
        .map_or(Ok(false), |tree| tree.matches(vector))
        .map(Datum::Bool)
}

fn text_matches_query(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    matches(
        &Vector::of(a.text(0)?, &configured(cx, a)?.0)?,
        query(a, 1)?,
    )
}

fn text_matches_text(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (configuration, a) = configured(cx, a)?;
    let query = TextQuery::of(a.text(1)?, &configuration, &Term::default(), false)?;
    matches(&Vector::of(a.text(0)?, &configuration)?, query)
}

fn joined(a: &[Datum], connective: Connective) -> DatumResult {
    Ok(query(a, 0)?.join(connective, query(a, 1)?)?.value())
}

/// Whether a query has all lexemes of another, whatever their operators.
fn contains(outer: &TextQuery, inner: &TextQuery) -> DatumResult {
    fn lexemes(query: &TextQuery) -> BTreeSet<&String> {
        query
            .tree
            .iter()
            .flat_map(QueryTree::terms)
            .map(|term| &term.lexeme)
            .collect()
    }
    Ok(Datum::Bool(lexemes(outer).is_superset(&lexemes(inner))))
}

fn querytree(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut query = query(a, 0)?;
    let was_empty = query.tree.is_none();
    query.tree = query.tree.and_then(without_negations);
    Ok(if query.tree.is_some() || was_empty {
        query.value()
    } else {
        Datum::text("T")
    })
}

pub(crate) fn scalars() -> Vec<Scalar> {
    [DOCUMENT_SCALARS, QUERY_SCALARS, vector_functions::SCALARS].concat()
}

const DOCUMENT_SCALARS: &[Scalar] = &[
    ("ts_lexize", lexize),
    ("get_current_ts_config", |cx, _| {
        Ok(Datum::Oid(default_configuration(cx)?))
    }),
    ("to_tsvector", to_tsvector),
    ("to_tsvector_byid", to_tsvector),
    ("json_string_to_tsvector", json_to_tsvector),
    ("json_string_to_tsvector_byid", json_to_tsvector),
    ("jsonb_string_to_tsvector", json_to_tsvector),
    ("jsonb_string_to_tsvector_byid", json_to_tsvector),
    ("json_to_tsvector", json_to_tsvector),
    ("json_to_tsvector_byid", json_to_tsvector),
    ("jsonb_to_tsvector", json_to_tsvector),
    ("jsonb_to_tsvector_byid", json_to_tsvector),
    ("ts_match_vq", |_, a| {
        matches(&Vector::parse(a.text(0)?)?, query(a, 1)?)
    }),
    ("ts_match_qv", |_, a| {
        matches(&Vector::parse(a.text(1)?)?, query(a, 0)?)
    }),
    ("ts_match_tq", text_matches_query),
    ("ts_match_tt", text_matches_text),
    ("ts_rank_tt", ts_rank),
    ("ts_rank_ttf", ts_rank),
    ("ts_rank_wtt", ts_rank),
    ("ts_rank_wttf", ts_rank),
    ("ts_rankcd_tt", ts_rank_cd),
    ("ts_rankcd_ttf", ts_rank_cd),
    ("ts_rankcd_wtt", ts_rank_cd),
    ("ts_rankcd_wttf", ts_rank_cd),
    ("ts_headline", |cx, a| ts_headline(cx, a, Oid::TEXT)),
    ("ts_headline_opt", |cx, a| ts_headline(cx, a, Oid::TEXT)),
    ("ts_headline_byid", |cx, a| ts_headline(cx, a, Oid::TEXT)),
    ("ts_headline_byid_opt", |cx, a| {
        ts_headline(cx, a, Oid::TEXT)
    }),
    ("ts_headline_json", |cx, a| ts_headline(cx, a, Oid::JSON)),
    ("ts_headline_json_opt", |cx, a| {
        ts_headline(cx, a, Oid::JSON)
    }),
    ("ts_headline_json_byid", |cx, a| {
        ts_headline(cx, a, Oid::JSON)
    }),
    ("ts_headline_json_byid_opt", |cx, a| {
        ts_headline(cx, a, Oid::JSON)
    }),
    ("ts_headline_jsonb", |cx, a| ts_headline(cx, a, Oid::JSONB)),
    ("ts_headline_jsonb_opt", |cx, a| {
        ts_headline(cx, a, Oid::JSONB)
    }),
    ("ts_headline_jsonb_byid", |cx, a| {
        ts_headline(cx, a, Oid::JSONB)
    }),
    ("ts_headline_jsonb_byid_opt", |cx, a| {
        ts_headline(cx, a, Oid::JSONB)
    }),
];

const QUERY_SCALARS: &[Scalar] = &[
    ("to_tsquery", to_tsquery),
    ("to_tsquery_byid", to_tsquery),
    ("plainto_tsquery", words_to_tsquery::<false>),
    ("plainto_tsquery_byid", words_to_tsquery::<false>),
    ("phraseto_tsquery", words_to_tsquery::<true>),
    ("phraseto_tsquery_byid", words_to_tsquery::<true>),
    ("websearch_to_tsquery", websearch_to_tsquery),
    ("websearch_to_tsquery_byid", websearch_to_tsquery),
    ("tsquery_and", |_, a| joined(a, Connective::And)),
    ("tsquery_or", |_, a| joined(a, Connective::Or)),
    ("tsquery_not", |_, a| Ok(query(a, 0)?.negated()?.value())),
    ("tsquery_phrase", |_, a| joined(a, Connective::Phrase(1))),
    ("tsquery_phrase_distance", |_, a| {
        joined(a, Connective::phrase(a.int(2)?)?)
    }),
    ("tsq_mcontains", |_, a| {
        contains(&query(a, 0)?, &query(a, 1)?)
    }),
    ("tsq_mcontained", |_, a| {
        contains(&query(a, 1)?, &query(a, 0)?)
    }),
    ("tsquery_numnode", |_, a| {
        Ok(Datum::Int4(
            query(a, 0)?.tree.iter().flat_map(QueryTree::nodes).count() as i32,
        ))
    }),
    ("tsquery_rewrite", |_, a| {
        Ok(rewrite(query(a, 0)?, &query(a, 1)?, &query(a, 2)?)?.value())
    }),
    ("tsquery_rewrite_query", |_, _| {
        Err(SqlError::unsupported("ts_rewrite with a query"))
    }),
    ("tsquerytree", querytree),
];
