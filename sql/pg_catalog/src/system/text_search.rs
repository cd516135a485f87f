//! The catalogs of text search. Each configuration has the default parser and a dictionary of its own.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{CatalogSnapshot, PG_CATALOG};
use pontoon_types::acl::POSTGRES_ROLE;
use pontoon_types::registry::EvalContext;
use pontoon_types::search::Configuration;
use pontoon_types::{Datum, Oid};

use crate::row::*;

const PG_TS_DICT: u32 = 3600;
const PG_TS_PARSER: u32 = 3601;
const PG_TS_CONFIG: u32 = 3602;
const PG_TS_TEMPLATE: u32 = 3764;

const DEFAULT_PARSER: Oid = Oid(3722);
const SIMPLE_TEMPLATE: Oid = Oid(3727);
const SNOWBALL_TEMPLATE: Oid = Oid(13_150);
const SIMPLE_COMMENT: &str = "simple dictionary: just lower case and check for stopword";

/// The parser's numbers for words of ASCII letters, for other words, and for the other tokens that are indexed.
const TOKEN_TYPES: [&[i32]; 3] = [
    &[1, 11, 16],
    &[2, 10, 17],
    &[3, 4, 5, 6, 7, 8, 9, 15, 18, 19, 20, 21, 22],
];

type Rows = Result<Vec<Row>, SqlError>;

fn row(oid: Oid, name: &str, rest: &[Oid]) -> Row {
    let mut row = vec![Datum::Oid(oid), Datum::text(name), Datum::Oid(PG_CATALOG)];
    row.extend(rest.iter().copied().map(Datum::Oid));
    row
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

pub(crate) fn pg_ts_config(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let all = Configuration::all().iter();
    Ok(all
        .map(|own| row(own.oid, own.name, &[POSTGRES_ROLE, DEFAULT_PARSER]))
        .collect())
}

pub(crate) fn pg_ts_dict(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let rows = Configuration::all().iter().map(|own| {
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
    Ok(rows.collect())
}

pub(crate) fn pg_ts_config_map(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let (mut rows, simple) = (Vec::new(), Configuration::named("simple")?);
    for own in Configuration::all() {
        for (types, used) in TOKEN_TYPES
            .into_iter()
            .zip([own.for_ascii_words(), own, simple])
        {
            let (dictionary, _) = used.dictionary();
            rows.extend(types.iter().map(|ty| {
                vec![
                    Datum::Oid(own.oid),
                    Datum::Int4(*ty),
                    Datum::Int4(1),
                    Datum::Oid(dictionary),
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
    for own in Configuration::all() {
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
