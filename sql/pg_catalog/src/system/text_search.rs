//! The catalogs of text search. Each configuration has the default parser, and each built-in one a dictionary of its own.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{CatalogSnapshot, PG_CATALOG};
use pontoon_types::FunctionDesc;
use pontoon_types::acl::POSTGRES_ROLE;
use pontoon_types::defined::composition::Composition;
use pontoon_types::defined::text_search::{SearchObject, mapping_of};
use pontoon_types::registry::EvalContext;
use pontoon_types::search::Language;
use pontoon_types::{Datum, Oid};

use crate::row::*;

pub(crate) const PG_TS_DICT: u32 = 3600;
const PG_TS_PARSER: u32 = 3601;
pub(crate) const PG_TS_CONFIG: u32 = 3602;
const PG_TS_TEMPLATE: u32 = 3764;

const DEFAULT_PARSER: Oid = Oid(3722);
const SIMPLE_TEMPLATE: Oid = Oid(3727);
const SNOWBALL_TEMPLATE: Oid = Oid(13_150);
const SIMPLE_COMMENT: &str = "simple dictionary: just lower case and check for stopword";

type Rows = Result<Vec<Row>, SqlError>;

fn row(oid: Oid, name: &str, rest: &[Oid]) -> Row {
    let mut row = vec![Datum::Oid(oid), Datum::text(name), Datum::Oid(PG_CATALOG)];
    row.extend(rest.iter().copied().map(Datum::Oid));
    row
}

fn configurations(s: &CatalogSnapshot) -> impl Iterator<Item = &FunctionDesc> {
    let all = s.non_routines.values().map(|own| &**own);
    all.filter(|own| SearchObject::of(own) == Some(SearchObject::Configuration))
}

/// The row of a user's object, which ends with its parser or its template.
fn defined_row(own: &FunctionDesc, last: Oid) -> Row {
    let rest = [own.schema, own.owner, last].map(Datum::Oid);
    [Datum::Oid(own.oid), Datum::text(own.name.as_str())]
        .into_iter()
        .chain(rest)
        .collect()
}

fn dictionary_row(own: &FunctionDesc) -> Option<Row> {
    let Some(Composition::SearchDictionary(dictionary)) = &own.composition else {
        return None;
    };
    let template = dictionary
        .option("language")
        .map_or(SIMPLE_TEMPLATE, |_| SNOWBALL_TEMPLATE);
    let options = Vec::from_iter(
        dictionary
            .options
            .iter()
            .map(|(name, value)| format!("{} = '{value}'", pontoon_base::keywords::quoted(name))),
    );
    let options = text_or_null((!options.is_empty()).then(|| options.join(", ")));
    Some([defined_row(own, template), vec![options]].concat())
}

pub(crate) fn pg_ts_parser(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    Ok(vec![row(
        DEFAULT_PARSER,
        "default",
        &[3717, 3718, 3719, 3720, 3721].map(Oid),
    )])
}

pub(crate) fn pg_ts_template(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    Ok(vec![
        row(SIMPLE_TEMPLATE, "simple", &[3725, 3726].map(Oid)),
        row(SNOWBALL_TEMPLATE, "snowball", &[13_148, 13_149].map(Oid)),
    ])
}

pub(crate) fn pg_ts_config(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let all = Language::all().iter();
    Ok(all
        .map(|own| row(own.oid, own.name, &[POSTGRES_ROLE, DEFAULT_PARSER]))
        .chain(configurations(s).map(|own| defined_row(own, DEFAULT_PARSER)))
        .collect())
}

pub(crate) fn pg_ts_dict(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let rows = Language::all().iter().map(|own| {
        let (template, options) = match (own.name, own.has_stop_words()) {
            ("simple", _) => (SIMPLE_TEMPLATE, None),
            (name, true) => (
                SNOWBALL_TEMPLATE,
                Some(format!("language = '{name}', stopwords = '{name}'")),
            ),
            (name, false) => (SNOWBALL_TEMPLATE, Some(format!("language = '{name}'"))),
        };
        let (oid, name) = own.dictionary();
        [
            row(oid, &name, &[POSTGRES_ROLE, template]),
            vec![text_or_null(options)],
        ]
        .concat()
    });
    Ok(rows
        .chain(
            s.non_routines
                .values()
                .filter_map(|own| dictionary_row(own)),
        )
        .collect())
}

pub(crate) fn pg_ts_config_map(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let (mut rows, built_in) = (Vec::new(), Language::all().iter().map(|own| own.oid));
    for oid in built_in.chain(configurations(s).map(|own| own.oid)) {
        for of_type in mapping_of(oid, cx.types())?.chunk_by(|a, b| a.0 == b.0) {
            rows.extend(of_type.iter().zip(1..).map(|((ty, dictionary), number)| {
                vec![
                    Datum::Oid(oid),
                    Datum::Int4(ty.0.into()),
                    Datum::Int4(number),
                    Datum::Oid(*dictionary),
                ]
            }));
        }
    }
    Ok(rows)
}

/// The OID, the catalog and the comment of each object.
pub(crate) fn comments() -> Vec<(Oid, u32, String)> {
    let mut all = vec![
        (
            DEFAULT_PARSER,
            PG_TS_PARSER,
            "default word parser".to_owned(),
        ),
        (SIMPLE_TEMPLATE, PG_TS_TEMPLATE, SIMPLE_COMMENT.to_owned()),
        (
            SNOWBALL_TEMPLATE,
            PG_TS_TEMPLATE,
            "snowball stemmer".to_owned(),
        ),
    ];
    for own in Language::all() {
        let [configuration, dictionary] = match own.name {
            "simple" => ["simple configuration", SIMPLE_COMMENT].map(str::to_owned),
            name => ["configuration", "snowball stemmer"]
                .map(|kind| format!("{kind} for {name} language")),
        };
        all.extend([
            (own.oid, PG_TS_CONFIG, configuration),
            (own.dictionary().0, PG_TS_DICT, dictionary),
        ]);
    }
    all
}
