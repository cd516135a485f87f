//! The functions of the extension pg_trgm.

use pontoon_types::body::{Args, DatumResult, Scalar, array_of};
use pontoon_types::extension::trigram::{Extent, trigrams};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

fn show_trgm(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut sorted = Vec::from_iter(trigrams(a.text(0)?));
    sorted.sort_by_key(|trigram| trigram.map(u8::cast_signed));
    let shown = sorted.into_iter().map(|trigram @ [a, b, c]| {
        Datum::text(
            match trigram
                .iter()
                .all(|c| c.is_ascii_alphanumeric() || *c == b' ')
            {
                true => String::from_iter(trigram.map(char::from)),
                false => format!("0x{a:02x}{b:02x}{c:02x}"),
            },
        )
    });
    Ok(array_of(Oid::TEXT, shown))
}

fn set_limit(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let limit = a.float(0)? as f32;
    cx.session()?
        .set_setting(Extent::Whole.setting(), Some(&limit.to_string()), false)?;
    Ok(Datum::Float4(limit))
}

#[rustfmt::skip]
pub(super) const SCALARS: &[Scalar] = &[
    ("show_trgm", show_trgm),
    ("set_limit", set_limit),
    ("show_limit", |cx, _| Ok(Datum::Float4(Extent::Whole.threshold(cx)? as f32))),
    ("similarity", |_, a| Extent::Whole.similarity(a, 0).map(Datum::Float4)),
    ("similarity_op", |cx, a| Extent::Whole.is_similar(cx, a, 0)),
    ("similarity_dist", |_, a| Extent::Whole.distance(a, 0)),
    ("word_similarity", |_, a| Extent::AnyRun.similarity(a, 0).map(Datum::Float4)),
    ("word_similarity_op", |cx, a| Extent::AnyRun.is_similar(cx, a, 0)),
    ("word_similarity_commutator_op", |cx, a| Extent::AnyRun.is_similar(cx, a, 1)),
    ("word_similarity_dist_op", |_, a| Extent::AnyRun.distance(a, 0)),
    ("word_similarity_dist_commutator_op", |_, a| Extent::AnyRun.distance(a, 1)),
    ("strict_word_similarity", |_, a| Extent::Words.similarity(a, 0).map(Datum::Float4)),
    ("strict_word_similarity_op", |cx, a| Extent::Words.is_similar(cx, a, 0)),
    ("strict_word_similarity_commutator_op", |cx, a| Extent::Words.is_similar(cx, a, 1)),
    ("strict_word_similarity_dist_op", |_, a| Extent::Words.distance(a, 0)),
    ("strict_word_similarity_dist_commutator_op", |_, a| Extent::Words.distance(a, 1)),
];
