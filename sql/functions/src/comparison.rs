//! The six comparison operators, each implemented once for all types but `bpchar` and those of text search,
//! and the `_cmp`, `_larger` and `_smaller` functions.

use std::cmp::Ordering;

use pontoon_base::error::SqlError;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::oid::Oid;
use pontoon_types::order::compare::{compare_as, compare_operands};
use pontoon_types::registry::{Comparison, EvalContext, ScalarFn};

fn order(cx: &dyn EvalContext, args: &[Datum]) -> Result<Ordering, SqlError> {
    Ok(compare_operands(args.datum(0), args.datum(1), cx))
}

/// Compares two `bpchar` values, ignoring trailing blanks.
fn char_order(args: &[Datum]) -> Ordering {
    compare_as(Oid::BPCHAR, args.datum(0), args.datum(1))
}

/// Compares two `tsvector` values.
fn vector_order(args: &[Datum]) -> Ordering {
    compare_as(Oid::TSVECTOR, args.datum(0), args.datum(1))
}

/// Compares two `tsquery` values.
fn query_order(args: &[Datum]) -> Ordering {
    compare_as(Oid::TSQUERY, args.datum(0), args.datum(1))
}

fn eq(cx: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    if let [Datum::Text(a), Datum::Text(b)] = args {
        return Ok(Datum::Bool(a == b));
    }
    Ok(Datum::Bool(order(cx, args)?.is_eq()))
}
fn ne(cx: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(order(cx, args)?.is_ne()))
}
fn lt(cx: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(order(cx, args)?.is_lt()))
}
fn le(cx: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(order(cx, args)?.is_le()))
}
fn gt(cx: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(order(cx, args)?.is_gt()))
}
fn ge(cx: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(order(cx, args)?.is_ge()))
}

/// Records are equal field by field, and a NULL field equals a NULL field.
fn record_eq(cx: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    eq(cx, args)
}

/// The implementation of a comparison operator for these argument types; `None` unless there are two.
pub(crate) fn comparison(meaning: Comparison, args: &[Oid]) -> Option<ScalarFn> {
    macro_rules! by {
        ($order:path) => {
            match meaning {
                Comparison::Eq => |_, args| Ok(Datum::Bool($order(args).is_eq())),
                Comparison::Ne => |_, args| Ok(Datum::Bool($order(args).is_ne())),
                Comparison::Lt => |_, args| Ok(Datum::Bool($order(args).is_lt())),
                Comparison::Le => |_, args| Ok(Datum::Bool($order(args).is_le())),
                Comparison::Gt => |_, args| Ok(Datum::Bool($order(args).is_gt())),
                Comparison::Ge => |_, args| Ok(Datum::Bool($order(args).is_ge())),
            }
        };
    }
    match args {
        [Oid::BPCHAR, Oid::BPCHAR] => return Some(by!(char_order)),
        [Oid::TSVECTOR, _] => return Some(by!(vector_order)),
        [Oid::TSQUERY, _] => return Some(by!(query_order)),
        [_, _] => {}
        _ => return None,
    }
    Some(match meaning {
        Comparison::Eq if args.contains(&Oid::RECORD) => record_eq,
        Comparison::Eq => eq,
        Comparison::Ne => ne,
        Comparison::Lt => lt,
        Comparison::Le => le,
        Comparison::Gt => gt,
        Comparison::Ge => ge,
    })
}

fn three_way(cx: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    Ok(Datum::Int4(order(cx, args)? as i32))
}

fn larger(cx: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    Ok(args.datum(usize::from(order(cx, args)?.is_lt())).clone())
}

fn smaller(cx: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    Ok(args.datum(usize::from(order(cx, args)?.is_gt())).clone())
}

/// Bytewise pattern operators, which equal the regular ones: the binder applies other collations.
fn pattern_lt(cx: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    lt(cx, args)
}

/// Implementations by `pg_proc.prosrc`.
pub(crate) const SCALARS: &[Scalar] = &[
    ("macaddr_cmp", three_way),
    ("macaddr8_cmp", three_way),
    ("bitcmp", three_way),
    ("cash_cmp", three_way),
    ("pg_lsn_cmp", three_way),
    ("tsvector_cmp", |_, args| {
        Ok(Datum::Int4(vector_order(args) as i32))
    }),
    ("tsquery_cmp", |_, args| {
        Ok(Datum::Int4(query_order(args) as i32))
    }),
    ("btint2cmp", three_way),
    ("btint4cmp", three_way),
    ("btint8cmp", three_way),
    ("btint24cmp", three_way),
    ("btint28cmp", three_way),
    ("btint42cmp", three_way),
    ("btint48cmp", three_way),
    ("btint82cmp", three_way),
    ("btint84cmp", three_way),
    ("btfloat4cmp", three_way),
    ("btfloat8cmp", three_way),
    ("bttextcmp", three_way),
    ("btnamecmp", three_way),
    ("btoidcmp", three_way),
    ("btboolcmp", three_way),
    ("numeric_cmp", three_way),
    ("uuid_cmp", three_way),
    ("byteacmp", three_way),
    ("jsonb_cmp", three_way),
    ("date_cmp", three_way),
    ("time_cmp", three_way),
    ("timestamp_cmp", three_way),
    ("interval_cmp", three_way),
    ("btarraycmp", three_way),
    ("bpcharcmp", |_, args| {
        Ok(Datum::Int4(char_order(args) as i32))
    }),
    ("enum_cmp", three_way),
    ("enum_larger", larger),
    ("enum_smaller", smaller),
    ("cashlarger", larger),
    ("cashsmaller", smaller),
    ("xid8cmp", three_way),
    ("xid8_larger", larger),
    ("xid8_smaller", smaller),
    ("date_larger", larger),
    ("date_smaller", smaller),
    ("time_larger", larger),
    ("time_smaller", smaller),
    ("timestamp_larger", larger),
    ("timestamp_smaller", smaller),
    ("interval_larger", larger),
    ("interval_smaller", smaller),
    ("array_larger", larger),
    ("array_smaller", smaller),
    ("float4larger", larger),
    ("float4smaller", smaller),
    ("pg_lsn_larger", larger),
    ("pg_lsn_smaller", smaller),
    ("int2larger", larger),
    ("int4larger", larger),
    ("int8larger", larger),
    ("float8larger", larger),
    ("numeric_larger", larger),
    ("text_larger", larger),
    ("int2smaller", smaller),
    ("int4smaller", smaller),
    ("int8smaller", smaller),
    ("float8smaller", smaller),
    ("numeric_smaller", smaller),
    ("text_smaller", smaller),
    ("bpchar_pattern_lt", |_, args| {
        Ok(Datum::Bool(char_order(args).is_lt()))
    }),
    ("bpchar_pattern_le", |_, args| {
        Ok(Datum::Bool(char_order(args).is_le()))
    }),
    ("bpchar_pattern_gt", |_, args| {
        Ok(Datum::Bool(char_order(args).is_gt()))
    }),
    ("bpchar_pattern_ge", |_, args| {
        Ok(Datum::Bool(char_order(args).is_ge()))
    }),
    ("text_pattern_lt", pattern_lt),
    ("text_pattern_le", le),
    ("text_pattern_gt", gt),
    ("text_pattern_ge", ge),
];
