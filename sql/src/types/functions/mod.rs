//! The implementations (*bodies*) of scalar and set-returning functions, keyed by PostgreSQL's
//! `pg_proc.prosrc`. A function that PostgreSQL defines in SQL has the key `sql_<oid>`. Window functions
//! map to DataFusion's by name.
//!
//! * `access`: ACL functions. `array_sets`: set-returning functions such as `unnest`.
//! * `assignment`: assignment through subscripts, as in `SET a[1] = x`.
//! * `clause`: WITH CHECK OPTION, TABLESAMPLE and WHERE CURRENT OF.
//! * `formatting`: `to_char` and its family, `date_bin`, OVERLAPS.
//! * `cluster`: Pontoon's functions that query the cluster. `counters`: `pg_stat_get_*`.
//! * `number_read`, `number_write`: `to_number`, and `to_char` for numbers.
//! * `locale`: rejects format strings and amounts of money that depend on a locale other than `C`.
//! * `SEQUENCE_COLUMNS`: the columns of a sequence that is read as a table.

mod access;
mod advisory;
mod array;
mod array_sets;
mod assignment;
mod cast;
mod clause;
mod cluster;
pub(super) mod comparison;
mod counters;
mod datetime;
mod float;
mod formatting;
mod integer;
mod locale;
mod notify;
mod number_read;
mod number_template;
mod number_write;
mod numeric;
mod sequence;
mod series;
mod system;
mod system_catalog;

pub(super) use cast::{date_micros, integral};
pub(super) use cluster::cluster;
pub(super) use comparison::comparison;
pub(super) use locale::check_monetary;
pub(crate) use sequence::SEQUENCE_COLUMNS;
pub(crate) use system_catalog::record_columns;

use super::body::{Scalar, SetReturning};

/// All scalar bodies of this module.
pub(super) fn scalars() -> Vec<Scalar> {
    [
        access::SCALARS,
        advisory::SCALARS,
        array::SCALARS,
        assignment::SCALARS,
        cast::SCALARS,
        clause::SCALARS,
        super::collation::key::SCALARS,
        comparison::SCALARS,
        datetime::SCALARS,
        formatting::SCALARS,
        float::SCALARS,
        integer::SCALARS,
        notify::SCALARS,
        numeric::SCALARS,
        sequence::SCALARS,
        system::SCALARS,
        system_catalog::SCALARS,
    ]
    .concat()
}

/// All set-returning bodies of this module.
pub(super) fn sets() -> Vec<SetReturning> {
    [
        access::SET_FUNCTIONS,
        clause::SET_FUNCTIONS,
        notify::SET_FUNCTIONS,
        sequence::SET_FUNCTIONS,
        series::SET_FUNCTIONS,
        array_sets::SET_FUNCTIONS,
    ]
    .concat()
}

/// DataFusion's name for a window function.
pub(super) fn window(prosrc: &str) -> Option<&'static str> {
    Some(match prosrc {
        "window_row_number" => "row_number",
        "window_rank" => "rank",
        "window_dense_rank" => "dense_rank",
        "window_percent_rank" => "percent_rank",
        "window_cume_dist" => "cume_dist",
        "window_ntile" => "ntile",
        "window_lag" | "window_lag_with_offset" | "window_lag_with_offset_and_default" => "lag",
        "window_lead" | "window_lead_with_offset" | "window_lead_with_offset_and_default" => "lead",
        "window_first_value" => "first_value",
        "window_last_value" => "last_value",
        "window_nth_value" => "nth_value",
        _ => return None,
    })
}

/// The body of `has_*_privilege` and of other functions whose variants are matched by name pattern.
pub(super) fn by_name_pattern(prosrc: &str) -> Option<super::registry::ScalarFn> {
    system_catalog::by_prefix(prosrc).or_else(|| counters::body(prosrc))
}
