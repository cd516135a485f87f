//! The errors that many functions share, worded as PostgreSQL words them.

use pontoon_base::error::{SqlError, SqlState};

/// `22003`: "integer out of range" and family.
pub fn out_of_range(what: &'static str) -> SqlError {
    SqlError::new(
        SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
        format!("{what} out of range"),
    )
}

/// `22003`: a value written as text does not fit.
pub fn text_out_of_range(text: &str, ty: &str) -> SqlError {
    SqlError::new(
        SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
        format!("value \"{text}\" is out of range for type {ty}"),
    )
}

/// `22003`: finite floats gave an infinite result.
pub fn float_overflow() -> SqlError {
    SqlError::new(
        SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
        "value out of range: overflow",
    )
}

/// `22003`: non-zero operands underflowed to zero.
pub fn float_underflow() -> SqlError {
    SqlError::new(
        SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
        "value out of range: underflow",
    )
}

/// `22012`.
pub fn division_by_zero() -> SqlError {
    SqlError::new(SqlState::DIVISION_BY_ZERO, "division by zero")
}

/// `22P02`: invalid input syntax for a type.
pub fn invalid_input(ty: &str, text: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_TEXT_REPRESENTATION,
        format!("invalid input syntax for type {ty}: \"{text}\""),
    )
}

/// `22007`: invalid date or time syntax.
pub fn invalid_datetime(ty: &str, text: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_DATETIME_FORMAT,
        format!("invalid input syntax for type {ty}: \"{text}\""),
    )
}

/// `22008`: a date or time field out of its range.
pub fn field_overflow(text: &str) -> SqlError {
    SqlError::new(
        SqlState::DATETIME_FIELD_OVERFLOW,
        format!("date/time field value out of range: \"{text}\""),
    )
}

/// `22008`: "timestamp out of range" and family.
pub fn datetime_out_of_range(what: &'static str) -> SqlError {
    SqlError::new(
        SqlState::DATETIME_FIELD_OVERFLOW,
        format!("{what} out of range"),
    )
}

/// `22023`: invalid parameter value.
pub fn invalid_parameter(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message.into())
}

/// A function got a value of a type that its declaration excludes.
pub fn wrong_argument(function: &str) -> SqlError {
    SqlError::internal(format!("{function} called with a value of another type"))
}

/// The types of PostgreSQL 15 with fixed OIDs that the registry lacks, such as `refcursor`.
const LACKING_TYPES: &[u32] = &[
    32, 71, 75, 81, 83, 210, 270, 271, 272, 273, 1248, 1263, 1790, 2201, 2842, 2843, 2949, 2970,
    3361, 3402, 3642, 3644, 4066, 4538, 4600, 4601, 5017, 5038, 5039, 5069, 5080, 6101,
];

/// Fails as PostgreSQL does for a parameter whose type OID, which the client chooses, is that of no type.
pub(crate) fn check_type_exists(ty: crate::Oid) -> Result<(), SqlError> {
    if crate::registry::registry().type_info(ty).is_some() || LACKING_TYPES.contains(&ty.0) {
        return Ok(());
    }
    Err(SqlError::new(
        SqlState::INTERNAL_ERROR,
        format!("cache lookup failed for type {}", ty.0),
    ))
}
