//! Resolves type names and modifiers to OIDs and typmods.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::names;
use pontoon_types::defined::catalog_text;
use pontoon_types::defined::composite::has_domain;
use pontoon_types::defined::domain::base_of;
use pontoon_types::registry::registry;
use pontoon_types::{Oid, PgType, UserTypes};
use sqlparser::ast::{ArrayElemTypeDef, DataType, ObjectName, TypeModifier};

use super::coerce::array_of;

/// Longest char and varchar.
const LENGTH_MAX: i64 = 10_485_760;
/// Highest precision of numeric.
const PRECISION_MAX: i64 = 1_000;

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// Narrows a number whose range the caller has checked. The typmod -1 means no modifier.
fn to_typmod(number: i64) -> i32 {
    i32::try_from(number).unwrap_or(-1)
}

/// Resolves a parsed type name; a domain resolves to its base type. `42704` if the type does not exist.
pub fn resolve_type(ty: &DataType, scope: &dyn UserTypes) -> Result<PgType, SqlError> {
    Ok(resolve_with_domain(ty, scope)?.0)
}

/// [`resolve_type`], and the named type itself if it is a domain, or an array or composite type that holds one.
pub fn resolve_with_domain(
    ty: &DataType,
    scope: &dyn UserTypes,
) -> Result<(PgType, Option<Oid>), SqlError> {
    let named = declared(ty, scope)?;
    let element = named.oid.underlying_user_type();
    if element
        .and_then(|oid| scope.user_type(oid)?.as_domain())
        .is_none()
    {
        return Ok((named, has_domain(named.oid, scope).then_some(named.oid)));
    }
    let base = base_of(named.oid, scope)
        .ok_or_else(|| SqlError::unsupported("an array of a domain over an array"))?;
    Ok((base, Some(named.oid)))
}

/// Resolves a parsed type name without replacing a domain by its base type.
fn declared(ty: &DataType, scope: &dyn UserTypes) -> Result<PgType, SqlError> {
    match ty {
        DataType::Array(ArrayElemTypeDef::SquareBracket(element, _)) => {
            let element = declared(element, scope)?;
            // `int[][]` is the same type as `int[]`.
            if super::coerce::category(element.oid) == 'A' {
                return Ok(element);
            }
            match array_of(element.oid) {
                Some(array) => Ok(PgType::with_typmod(array, element.typmod)),
                None => Err(SqlError::unsupported(format!(
                    "an array of {}",
                    pontoon_types::format_type(element, scope)
                ))),
            }
        }
        DataType::Custom(name, modifiers) => named(name, modifiers, scope),
        other => Err(SqlError::unsupported(format!("type {other}"))),
    }
}

fn built_in(name: &str) -> Option<Oid> {
    let find = |name: &str| {
        registry()
            .types()
            .find(|ty| ty.name == name)
            .map(|ty| ty.oid)
    };
    find(name).or_else(|| array_of(find(name.strip_prefix('_')?)?))
}

/// The type of that name. Also accepts `pg_type."<oid>"` and `pg_value."<oid>"`, by which SQL stored in the
/// catalog names a user-defined type, the latter in the cast of a constant that is written in its stored form.
pub fn type_named(name: &ObjectName, scope: &dyn UserTypes) -> Result<Oid, SqlError> {
    let idents = name.0.iter().filter_map(|part| part.as_ident());
    let parts: Vec<&str> = idents.map(|ident| &*ident.value).collect();
    let found = match parts[..] {
        ["pg_catalog", name] => {
            built_in(name).or_else(|| scope.user_type_named(Some("pg_catalog"), name))
        }
        [name] => built_in(name).or_else(|| scope.user_type_named(None, name)),
        [schema, number, ..] if let Some(oid) = catalog_text::parse_name(schema, number) => oid
            .underlying_user_type()
            .and_then(|ty| scope.user_type(ty))
            .map(|_| oid),
        [schema, _] if !scope.has_schema(schema) => {
            let message = format!("schema \"{schema}\" does not exist");
            return Err(SqlError::new(SqlState::INVALID_SCHEMA_NAME, message));
        }
        [schema, name] => {
            scope.check_qualifier(schema)?;
            scope.user_type_named(Some(schema), name)
        }
        _ => None,
    };
    found.ok_or_else(|| {
        let message = format!("type \"{}\" does not exist", parts.join("."));
        SqlError::new(SqlState::UNDEFINED_OBJECT, message)
    })
}

/// Resolves a type name together with its modifiers, as in `numeric(10, 2)`.
fn named(
    name: &ObjectName,
    modifiers: &[TypeModifier],
    scope: &dyn UserTypes,
) -> Result<PgType, SqlError> {
    let resolved = type_named(name, scope)
        .and_then(|oid| Ok(PgType::with_typmod(oid, modifier(oid, modifiers, scope)?)));
    resolved.map_err(|error| error.at(names::position(name)))
}

fn modifier(oid: Oid, modifiers: &[TypeModifier], scope: &dyn UserTypes) -> Result<i32, SqlError> {
    if modifiers.is_empty() {
        return Ok(-1);
    }
    let numbers = || -> Result<Vec<i64>, SqlError> {
        modifiers
            .iter()
            .map(|m| {
                m.to_string().parse().map_err(|_| {
                    SqlError::new(
                        SqlState::INVALID_TEXT_REPRESENTATION,
                        format!("invalid input syntax for type integer: \"{m}\""),
                    )
                })
            })
            .collect()
    };
    match oid {
        // The typmod of a character type is its length plus 4 (PostgreSQL's `VARHDRSZ`).
        Oid::VARCHAR => Ok(length("varchar", &numbers()?, LENGTH_MAX)? + 4),
        Oid::BPCHAR => Ok(length("char", &numbers()?, LENGTH_MAX)? + 4),
        Oid::BIT => length("bit", &numbers()?, 8 * LENGTH_MAX),
        Oid::VARBIT => length("varbit", &numbers()?, 8 * LENGTH_MAX),
        Oid::NUMERIC => numeric_modifier(&numbers()?),
        Oid::TIME | Oid::TIMESTAMP | Oid::TIMESTAMPTZ | Oid::TIMETZ => {
            match numbers()?.as_slice() {
                [n] if *n < 0 => Err(invalid(format!(
                    "{}({n}) precision must not be negative",
                    if matches!(oid, Oid::TIME | Oid::TIMETZ) {
                        "TIME"
                    } else {
                        "TIMESTAMP"
                    }
                ))),
                [n] => Ok(to_typmod((*n).min(6))),
                _ => Err(invalid("invalid type modifier".into())),
            }
        }
        Oid::INTERVAL => interval_modifier(modifiers),
        _ => Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            format!(
                "type modifier is not allowed for type \"{}\"",
                match scope.user_type(oid) {
                    Some(ty) => &ty.name,
                    None => registry().type_info(oid).map_or("", |t| t.name),
                }
            ),
        )),
    }
}

/// The length in the modifiers of the type `name`.
fn length(name: &str, numbers: &[i64], max: i64) -> Result<i32, SqlError> {
    match numbers {
        [n] if *n < 1 => Err(invalid(format!(
            "length for type {name} must be at least 1"
        ))),
        [n] if *n > max => Err(invalid(format!(
            "length for type {name} cannot exceed {max}"
        ))),
        [n] => Ok(to_typmod(*n)),
        _ => Err(invalid("invalid type modifier".into())),
    }
}

/// The typmod of numeric: the precision in the high 16 bits and the scale in the low 11, plus `VARHDRSZ`.
fn numeric_modifier(numbers: &[i64]) -> Result<i32, SqlError> {
    let (precision, scale) = match numbers {
        [p] => (*p, 0),
        [p, s] => (*p, *s),
        _ => return Err(invalid("invalid NUMERIC type modifier".into())),
    };
    if !(1..=PRECISION_MAX).contains(&precision) {
        return Err(invalid(format!(
            "NUMERIC precision {precision} must be between 1 and {PRECISION_MAX}"
        )));
    }
    if !(-PRECISION_MAX..=PRECISION_MAX).contains(&scale) {
        return Err(invalid(format!(
            "NUMERIC scale {scale} must be between -{PRECISION_MAX} and {PRECISION_MAX}"
        )));
    }
    Ok(to_typmod(((precision << 16) | (scale & 0x7ff)) + 4))
}

/// The typmod of `interval(p)`, or of fields such as `day to second(p)`: the precision in the low 16 bits
/// (0xFFFF for none), a mask of the fields above them.
fn interval_modifier(modifiers: &[TypeModifier]) -> Result<i32, SqlError> {
    const FULL_RANGE: i32 = 0x7FFF;
    const FULL_PRECISION: i32 = 0xFFFF;
    let Some(text) = modifiers.first().map(ToString::to_string) else {
        return Ok(-1);
    };
    if let Ok(precision) = text.parse::<i32>() {
        return Ok((FULL_RANGE << 16) | precision.clamp(0, 6));
    }
    let (fields, precision) = match text.split_once('(') {
        Some((f, p)) => (
            f,
            p.trim_end_matches(')')
                .parse::<i32>()
                .unwrap_or(FULL_PRECISION)
                .clamp(0, 6),
        ),
        None => (text.as_str(), FULL_PRECISION),
    };
    // PostgreSQL's bit numbers: MONTH 1, YEAR 2, DAY 3, HOUR 10, MINUTE 11, SECOND 12.
    const ORDER: [(&str, i32); 6] = [
        ("year", 2),
        ("month", 1),
        ("day", 3),
        ("hour", 10),
        ("minute", 11),
        ("second", 12),
    ];
    let at = |name: &str| ORDER.iter().position(|(n, _)| *n == name);
    let (first, last) = match fields.split_once(" to ") {
        Some((a, b)) => (at(a), at(b)),
        None => (at(fields), at(fields)),
    };
    let (Some(first), Some(last)) = (first, last) else {
        return Err(invalid("invalid INTERVAL type modifier".into()));
    };
    let mut mask = 0;
    for (_, bit) in ORDER
        .iter()
        .skip(first)
        .take((last + 1).saturating_sub(first))
    {
        mask |= 1 << bit;
    }
    Ok((mask << 16) | precision)
}
