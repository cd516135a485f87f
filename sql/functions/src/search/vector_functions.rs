//! The functions that take a `tsvector` apart or change its lexemes and weights.

use std::collections::BTreeMap;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_types::body::{Args, DatumResult, Scalar, SetReturning, array_of};
use pontoon_types::datum::Datum;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::oid::Oid;
use pontoon_types::registry::EvalContext;
use pontoon_types::search::syntax::{WEIGHTS, weight_of};
use pontoon_types::search::vector::Vector;

fn vector(a: &[Datum]) -> Result<Vector, SqlError> {
    Vector::parse(a.text(0)?)
}

/// The first argument after a change.
fn changed(
    a: &[Datum],
    change: impl FnOnce(&mut BTreeMap<String, BTreeMap<u16, u8>>),
) -> DatumResult {
    let mut vector = vector(a)?;
    change(&mut vector.lexemes);
    Ok(vector.value())
}

fn weight(letter: &str) -> Result<u8, SqlError> {
    let weight = letter.chars().next().and_then(weight_of);
    weight.ok_or_else(|| invalid_parameter(format!("unrecognized weight: \"{letter}\"")))
}

/// The elements of an array that must have no NULL. `kind` names them in the error.
fn texts<'a>(array: &'a Datum, kind: &str) -> impl Iterator<Item = Result<&'a str, SqlError>> {
    array.elements().iter().map(move |element| {
        element.as_str().ok_or_else(|| {
            let message = format!("{kind} array may not contain nulls");
            SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message)
        })
    })
}

fn concatenate(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut vector = vector(a)?;
    vector.append(Vector::parse(a.text(1)?)?)?;
    Ok(vector.value())
}

/// Sets the weights of the lexemes in the third argument, or else of all.
fn set_weight(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let weight = weight(a.text(1)?)?;
    let set = |positions: &mut BTreeMap<u16, u8>| {
        positions.values_mut().for_each(|known| *known = weight)
    };
    changed(a, |lexemes| match a.get(2) {
        Some(chosen) => {
            for lexeme in chosen.elements().iter().filter_map(Datum::as_str) {
                lexemes.get_mut(lexeme).map(set);
            }
        }
        None => lexemes.values_mut().for_each(set),
    })
}

fn delete(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    changed(a, |lexemes| {
        for lexeme in a.datum(1).elements().iter().filter_map(Datum::as_str) {
            lexemes.remove(lexeme);
        }
    })
}

fn filter(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut letters = texts(a.datum(1), "weight");
    let kept = letters.try_fold(0_u8, |kept, letter| {
        weight(letter?).map(|weight| kept | 1 << weight)
    })?;
    changed(a, |lexemes| {
        lexemes.retain(|_, positions| {
            positions.retain(|_, weight| kept >> *weight & 1 == 1);
            !positions.is_empty()
        });
    })
}

fn from_array(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut vector = Vector::default();
    for lexeme in texts(a.datum(0), "lexeme") {
        match lexeme? {
            "" => {
                let message = "lexeme array may not contain empty strings";
                return Err(SqlError::new(
                    SqlState::ZERO_LENGTH_CHARACTER_STRING,
                    message,
                ));
            }
            lexeme => vector.add(lexeme.to_owned(), [])?,
        }
    }
    Ok(vector.value())
}

fn unnest(_: &dyn EvalContext, a: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
    memory_limit::collect_rows(vector(a)?.lexemes.into_iter().map(|(lexeme, positions)| {
        if positions.is_empty() {
            return vec![Datum::text(lexeme), Datum::Null, Datum::Null];
        }
        let letters = positions
            .values()
            .filter_map(|weight| WEIGHTS.get(usize::from(*weight)));
        vec![
            Datum::text(lexeme),
            array_of(
                Oid::INT2,
                positions.keys().map(|at| Datum::Int2(*at as i16)),
            ),
            array_of(
                Oid::TEXT,
                letters.map(|letter| Datum::text(letter.to_string())),
            ),
        ]
    }))
}

pub(super) const SCALARS: &[Scalar] = &[
    ("tsvector_concat", concatenate),
    ("tsvector_setweight", set_weight),
    ("tsvector_setweight_by_filter", set_weight),
    ("tsvector_delete_str", delete),
    ("tsvector_delete_arr", delete),
    ("tsvector_filter", filter),
    ("tsvector_strip", |_, a| {
        changed(a, |lexemes| lexemes.values_mut().for_each(BTreeMap::clear))
    }),
    ("tsvector_length", |_, a| {
        Ok(Datum::Int4(vector(a)?.lexemes.len() as i32))
    }),
    ("tsvector_to_array", |_, a| {
        Ok(array_of(
            Oid::TEXT,
            vector(a)?.into_lexemes().map(Datum::text),
        ))
    }),
    ("array_to_tsvector", from_array),
];

pub(crate) const SET_FUNCTIONS: &[SetReturning] = &[(
    "tsvector_unnest",
    unnest,
    &[
        ("lexeme", Oid::TEXT),
        ("positions", Oid::INT2_ARRAY),
        ("weights", Oid::TEXT_ARRAY),
    ],
)];
