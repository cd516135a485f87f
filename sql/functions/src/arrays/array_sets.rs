//! Set-returning functions on arrays (`unnest`, `generate_subscripts`) and those that catalog queries use
//! (keywords, time zone names, options, partition ancestors).

use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_types::body::{Args, SetReturning};
use pontoon_types::context::catalog::{CatalogFunction, PartitionProperty};
use pontoon_types::datetime::Zone;
use pontoon_types::datum::Datum;
use pontoon_types::oid::Oid;
use pontoon_types::registry::EvalContext;

use crate::search::dictionaries::{TOKEN_TYPE_COLUMNS, token_types};

type Rows = Result<Vec<Vec<Datum>>, SqlError>;

fn unnest(_: &dyn EvalContext, a: &[Datum]) -> Rows {
    if a.datum(0).is_null() {
        return Ok(Vec::new());
    }
    memory_limit::collect_rows(a.array(0)?.items.iter().map(|v| vec![v.clone()]))
}

fn subscripts(_: &dyn EvalContext, a: &[Datum]) -> Rows {
    if a.iter().any(Datum::is_null) {
        return Ok(Vec::new());
    }
    let array = a.array(0)?;
    let i = a.int(1)?;
    let Some((length, lower)) = usize::try_from(i - 1).ok().and_then(|i| array.dims.get(i)) else {
        return Ok(Vec::new());
    };
    let mut rows = memory_limit::collect_rows((0..*length).map(|n| vec![Datum::Int4(lower + n)]))?;
    if a.len() > 2 && a.bool(2)? {
        rows.reverse();
    }
    Ok(rows)
}

/// `information_schema._pg_expandarray`: elements and their positions, from 1.
fn expandarray(_: &dyn EvalContext, a: &[Datum]) -> Rows {
    let items = a.array(0)?.items.iter().zip(1..);
    memory_limit::collect_rows(items.map(|(v, n)| vec![v.clone(), Datum::Int4(n)]))
}

/// The rows of a catalog function, which the catalog returns as one array of their values.
fn catalog_rows(
    cx: &dyn EvalContext,
    function: CatalogFunction,
    a: &[Datum],
    width: usize,
) -> Rows {
    let values = [cx.catalog().describe(function, a)?];
    Ok(values
        .array(0)?
        .items
        .chunks(width)
        .map(<[Datum]>::to_vec)
        .collect())
}

fn partition_ancestors(cx: &dyn EvalContext, a: &[Datum]) -> Rows {
    catalog_rows(
        cx,
        CatalogFunction::Partition(PartitionProperty::Ancestors),
        a,
        1,
    )
}

fn partition_tree(cx: &dyn EvalContext, a: &[Datum]) -> Rows {
    catalog_rows(
        cx,
        CatalogFunction::Partition(PartitionProperty::Tree),
        a,
        4,
    )
}

/// `pg_options_to_table`: "name=value" in two columns.
fn options(_: &dyn EvalContext, a: &[Datum]) -> Rows {
    let items = a.array(0)?.items.iter().filter_map(Datum::as_str);
    let row = |item: &str| match item.split_once('=') {
        Some((name, value)) => vec![Datum::text(name), Datum::text(value)],
        None => vec![Datum::text(item), Datum::Null],
    };
    Ok(items.map(row).collect())
}

/// `pg_get_keywords`.
fn keywords(_: &dyn EvalContext, _: &[Datum]) -> Rows {
    use pontoon_base::keywords::{Category, all};
    let row = |k: &pontoon_base::keywords::Keyword| {
        let (code, meaning) = match k.category {
            Category::Unreserved => ("U", "unreserved"),
            Category::ColumnName => ("C", "unreserved (cannot be function or type name)"),
            Category::TypeFunction => ("T", "reserved (can be function or type name)"),
            Category::Reserved => ("R", "reserved"),
        };
        let label = if k.bare_label {
            "can be bare label"
        } else {
            "requires AS"
        };
        vec![
            Datum::text(k.word),
            Datum::text(code),
            Datum::Bool(k.bare_label),
            Datum::text(meaning),
            Datum::text(label),
        ]
    };
    Ok(all().iter().map(row).collect())
}

fn timezone_names(cx: &dyn EvalContext, _: &[Datum]) -> Rows {
    Ok(Zone::catalog_rows(cx.clock().transaction_time()))
}

pub(crate) const SET_FUNCTIONS: &[SetReturning] = &[
    ("array_unnest", unnest, &[]),
    ("generate_subscripts", subscripts, &[]),
    ("generate_subscripts_nodir", subscripts, &[]),
    (
        "_pg_expandarray",
        expandarray,
        &[("x", Oid::ANYELEMENT), ("n", Oid::INT4)],
    ),
    (
        "pg_get_keywords",
        keywords,
        &[
            ("word", Oid::TEXT),
            ("catcode", Oid::CHAR),
            ("barelabel", Oid::BOOL),
            ("catdesc", Oid::TEXT),
            ("baredesc", Oid::TEXT),
        ],
    ),
    (
        "ts_token_type_byid",
        |_, a| token_types(a),
        TOKEN_TYPE_COLUMNS,
    ),
    (
        "ts_token_type_byname",
        |_, a| token_types(a),
        TOKEN_TYPE_COLUMNS,
    ),
    (
        "pg_partition_ancestors",
        partition_ancestors,
        &[("relid", Oid::REGCLASS)],
    ),
    (
        "pg_partition_tree",
        partition_tree,
        &[
            ("relid", Oid::REGCLASS),
            ("parentrelid", Oid::REGCLASS),
            ("isleaf", Oid::BOOL),
            ("level", Oid::INT4),
        ],
    ),
    (
        "pg_options_to_table",
        options,
        &[("option_name", Oid::TEXT), ("option_value", Oid::TEXT)],
    ),
    (
        "pg_timezone_names",
        timezone_names,
        &[
            ("name", Oid::TEXT),
            ("abbrev", Oid::TEXT),
            ("utc_offset", Oid::INTERVAL),
            ("is_dst", Oid::BOOL),
        ],
    ),
];
