//! How SQL text in the catalog (views, defaults, constraints) refers to user-defined types
//! and to their values, so that no rename or search path changes its meaning. As typed, and as stored:
//!
//! ```text
//! mood          pg_type."1073774592"
//! 'ok'::mood    '\x02'::pg_value."1073774592"
//! ```
//!
//! Such a *reference* names a type by its OID, and an enum value by its *key*: the bytes that rows store in
//! place of the label. The key of a composite value is its stored form. No user schema can be called `pg_type` or `pg_value`. In a view the type's name may
//! follow (`pg_type."1073774592".mood`), because a cast can give its result column the name of the type.
//!
//! A *member* of an extension (a type, function or operator) is qualified by a pseudo-schema with the
//! extension's OID: `pg_extension_805896192.hstore`, `OPERATOR(pg_extension_805502976.%)`.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};

use super::enumeration;
use super::user::NoUserTypes;
use crate::array::{ArrayValue, read_datum, write_datum};
use crate::datum::Datum;
use crate::oid::{Oid, PgType};
use crate::other::OtherValue;
use crate::registry::{EvalContext, registry};
use crate::{RangeType, io};

/// Qualifies the OID of a type.
pub const TYPE_SCHEMA: &str = "pg_type";
/// Qualifies the OID of a type in the cast of a [`value_text`].
pub const VALUE_SCHEMA: &str = "pg_value";

/// The start of the name of an extension's pseudo-schema.
pub const EXTENSION_SCHEMA: &str = "pg_extension_";

/// The qualifier of an extension's members in stored SQL.
pub fn extension_schema(extension: Oid) -> String {
    format!("{EXTENSION_SCHEMA}{}", extension.0)
}

/// Reads an [`extension_schema`].
pub fn parse_extension_schema(schema: &str) -> Option<Oid> {
    Oid(schema.strip_prefix(EXTENSION_SCHEMA)?.parse().ok()?).extension()
}

/// The name of a built-in type, function or operator in stored SQL.
pub fn built_in_name(oid: Oid, name: String) -> String {
    match oid.extension() {
        Some(extension) => format!("{}.{name}", extension_schema(extension)),
        None => name,
    }
}

/// The type that a qualified name refers to, if it is a reference.
pub fn parse_name(schema: &str, number: &str) -> Option<Oid> {
    let oid = Oid(number.parse().ok()?);
    (matches!(schema, TYPE_SCHEMA | VALUE_SCHEMA) && oid.underlying_user_type().is_some())
        .then_some(oid)
}

/// The name of any type in stored SQL.
pub fn type_name(ty: PgType) -> String {
    match ty.oid.underlying_user_type() {
        Some(_) => format!("{TYPE_SCHEMA}.\"{}\"", ty.oid.0),
        None => built_in_name(ty.oid, crate::format_type::exact(ty, &NoUserTypes)),
    }
}

/// A constant of a user-defined type in stored SQL.
pub fn constant(value: &Datum, ty: PgType, cx: &dyn EvalContext) -> String {
    format!(
        "'{}'::{VALUE_SCHEMA}.\"{}\"",
        value_text(value, ty, cx),
        ty.oid.0
    )
}

/// The type of the keys of the user-defined type `ty`: `bytea`, or `bytea[]` for an array.
fn key_type(ty: Oid) -> PgType {
    PgType::new(if ty.underlying_user_type() == Some(ty) {
        Oid::BYTEA
    } else {
        Oid::BYTEA_ARRAY
    })
}

fn stored(value: &Datum) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_datum(value, &mut bytes);
    bytes
}

/// Converts values to their keys if `element` is bytea, and keys to values of `element` otherwise.
fn convert(value: &Datum, element: Oid) -> Datum {
    match value {
        Datum::Other(value) => Datum::Bytea(value.bytes().to_vec().into()),
        Datum::Record(_) => Datum::Bytea(stored(value).into()),
        Datum::Bytea(key) if element.is_composite() => {
            let read = read_datum(&mut &**key, 0);
            read.filter(|read| matches!(read, Datum::Record(_)))
                .unwrap_or_default()
        }
        Datum::Bytea(key) => OtherValue::datum(element, key),
        Datum::Array(array) => Datum::Array(Arc::new(ArrayValue {
            element,
            dims: array.dims.clone(),
            items: array
                .items
                .iter()
                .map(|item| convert(item, element))
                .collect(),
        })),
        _ => Datum::Null,
    }
}

/// A string constant, as PostgreSQL prints it in a definition.
pub fn string_literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// The type of the elements or bounds of an array or a range; any other type itself.
pub fn scalar_of(ty: Oid) -> Oid {
    let element = registry().element_of(ty).unwrap_or(ty);
    RangeType::of(element).map_or(element, |range| range.subtype)
}

/// Whether it is an OID alias type such as `regclass`, or an array of one.
pub fn is_oid_alias(ty: Oid) -> bool {
    matches!(
        scalar_of(ty),
        Oid::REGCLASS
            | Oid::REGTYPE
            | Oid::REGPROC
            | Oid::REGPROCEDURE
            | Oid::REGOPER
            | Oid::REGOPERATOR
            | Oid::REGNAMESPACE
            | Oid::REGROLE
            | Oid::REGCONFIG
            | Oid::REGDICTIONARY
            | Oid::REGCOLLATION
    )
}

/// The text format of any value, but with keys in place of labels and OIDs in place of names. Every session and
/// every node reads it as the same value.
pub fn value_text(value: &Datum, ty: PgType, cx: &dyn EvalContext) -> String {
    let mut text = String::new();
    match ty.oid.underlying_user_type() {
        Some(_) => io::output(&convert(value, Oid::BYTEA), key_type(ty.oid), cx, &mut text),
        None if is_oid_alias(ty.oid) => {
            let numbers = if scalar_of(ty.oid) == ty.oid {
                Oid::OID
            } else {
                Oid::OID_ARRAY
            };
            io::output(value, PgType::new(numbers), cx, &mut text);
        }
        None => io::output_exact(value, ty, cx, &mut text),
    }
    text
}

/// Reads a [`value_text`]. A user-defined type need not be in the catalog of `cx`.
pub fn parse_value(text: &str, ty: PgType, cx: &dyn EvalContext) -> Result<Datum, SqlError> {
    match ty.oid.underlying_user_type() {
        Some(element) => Ok(convert(&io::input(text, key_type(ty.oid), cx)?, element)),
        None => crate::regclass::stored_input(text, ty, cx),
    }
}

/// Rejects a key that stands for no value of the type `ty`. The server writes no such reference, but a client can
/// type one by hand.
pub fn check_value(value: &Datum, ty: Oid, cx: &dyn EvalContext) -> Result<(), SqlError> {
    let survives_input = || {
        let mut text = String::new();
        io::output_exact(value, PgType::new(ty), cx, &mut text);
        io::input(&text, PgType::new(ty), cx).is_ok_and(|read| stored(&read) == stored(value))
    };
    match value {
        Datum::Array(array) => array
            .items
            .iter()
            .try_for_each(|item| check_value(item, array.element, cx)),
        Datum::Record(_) if !survives_input() => Err(SqlError::new(
            SqlState::INVALID_BINARY_REPRESENTATION,
            "invalid internal value for composite type",
        )),
        Datum::Other(own) if RangeType::of(ty).is_some() => {
            match OtherValue::stored(ty, own.bytes()).is_some() && survives_input() {
                true => Ok(()),
                false => Err(io::binary::incorrect()),
            }
        }
        Datum::Other(value) if enumeration::label(value, cx.types()).is_none() => {
            Err(SqlError::new(
                SqlState::INVALID_BINARY_REPRESENTATION,
                "invalid internal value for enum",
            ))
        }
        _ => Ok(()),
    }
}
