//! The functions behind the columns of `pg_stat_*` for relations, functions and databases. As in those views, a
//! counter that is not tracked is NULL rather than zero.

use pontoon_types::body::{Args, DatumResult};
use pontoon_types::datum::Datum;
use pontoon_types::registry::{EvalContext, ScalarFn};

/// The counters of relations and functions, without `pg_stat_get_`. Some also have a form for the transaction.
const OF_OBJECTS: &[&str] = &[
    "analyze_count",
    "autoanalyze_count",
    "autovacuum_count",
    "blocks_fetched",
    "blocks_hit",
    "dead_tuples",
    "function_calls",
    "function_self_time",
    "function_total_time",
    "ins_since_vacuum",
    "last_analyze_time",
    "last_autoanalyze_time",
    "last_autovacuum_time",
    "last_vacuum_time",
    "live_tuples",
    "mod_since_analyze",
    "numscans",
    "tuples_deleted",
    "tuples_fetched",
    "tuples_hot_updated",
    "tuples_inserted",
    "tuples_returned",
    "tuples_updated",
    "vacuum_count",
];

fn sessions_of_database(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let database = a.oid(0)?;
    let count = cx
        .cluster()?
        .backends()?
        .iter()
        .filter(|own| own.database == database)
        .count();
    Ok(Datum::Int4(count as i32))
}

/// The body of a counter's function, by `pg_proc.prosrc`.
pub(crate) fn body(prosrc: &str) -> Option<ScalarFn> {
    let counter = prosrc.strip_prefix("pg_stat_get_")?;
    if counter == "db_numbackends" {
        return Some(sessions_of_database);
    }
    let is_counter =
        counter.starts_with("db_") || OF_OBJECTS.contains(&counter.trim_start_matches("xact_"));
    is_counter.then_some(|_, _| Ok(Datum::Null))
}
