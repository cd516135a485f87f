//! pg_stat_statements, with the columns of that extension's version 1.10. Planning counters are 0, other
//! untracked ones NULL. `pontoon_internal.conflicts` and `round_trips` have the same keys.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_types::Datum;
use pontoon_types::context::statistics::{
    StatementConflicts, StatementStatistics, StatementTraffic,
};
use pontoon_types::registry::EvalContext;

use crate::row::*;

/// The view: `p` (pg_catalog), name, OID, relkind; a tab; `name:type` of each column.
pub(crate) const COLUMNS: &str = "p pg_stat_statements 15007 v\t\
userid:oid dbid:oid toplevel:bool queryid:int8 query:text plans:int8 total_plan_time:float8 \
min_plan_time:float8 max_plan_time:float8 mean_plan_time:float8 stddev_plan_time:float8 calls:int8 \
total_exec_time:float8 min_exec_time:float8 max_exec_time:float8 mean_exec_time:float8 \
stddev_exec_time:float8 rows:int8 shared_blks_hit:int8 shared_blks_read:int8 shared_blks_dirtied:int8 \
shared_blks_written:int8 local_blks_hit:int8 local_blks_read:int8 local_blks_dirtied:int8 \
local_blks_written:int8 temp_blks_read:int8 temp_blks_written:int8 blk_read_time:float8 \
blk_write_time:float8 temp_blk_read_time:float8 temp_blk_write_time:float8 wal_records:int8 wal_fpi:int8 \
wal_bytes:numeric jit_functions:int8 jit_generation_time:float8 jit_inlining_count:int8 \
jit_inlining_time:float8 jit_optimization_count:int8 jit_optimization_time:float8 \
jit_emission_count:int8 jit_emission_time:float8";

pub(crate) fn pg_stat_statements(
    catalog: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    let rights = catalog.rights(cx.current_role());
    let row = |statement: StatementStatistics| {
        let (times, is_shown) = (statement.times, rights.may_watch(statement.role));
        let mut row = vec![
            Datum::Oid(statement.role),
            Datum::Oid(statement.database),
            Datum::Bool(true),
            if is_shown {
                Datum::Int8(statement.id)
            } else {
                NULL
            },
            Datum::text(if is_shown {
                &statement.query
            } else {
                super::activity::HIDDEN_QUERY
            }),
        ];
        // As in PostgreSQL while `pg_stat_statements.track_planning` is off.
        row.push(Datum::Int8(0));
        row.extend([0.0; 5].map(Datum::Float8));
        row.push(number(times.calls));
        let (mean, deviation) = (times.mean_ms(), times.deviation_ms());
        row.extend(
            [times.total_ms, times.min_ms, times.max_ms, mean, deviation].map(Datum::Float8),
        );
        row.push(number(statement.rows));
        row.resize(COLUMNS.matches(':').count(), NULL);
        row
    };
    Ok(cx
        .cluster()?
        .statement_statistics()?
        .into_iter()
        .map(row)
        .collect())
}

/// The view `conflicts` of pontoon_internal, in the form of [`COLUMNS`].
pub(crate) const CONFLICT_COLUMNS: &str =
    "c conflicts 15009 v\tuserid:oid dbid:oid queryid:int8 query:text retries:int8 failures:int8";

pub(crate) fn conflicts(
    catalog: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    let rights = catalog.rights(cx.current_role());
    let row = |statement: StatementConflicts| {
        vec![
            Datum::Oid(statement.role),
            Datum::Oid(statement.database),
            Datum::Int8(statement.id),
            text_or_null(Some(statement.query).filter(|query| !query.is_empty())),
            number(statement.retries),
            number(statement.failures),
        ]
    };
    let all = cx.cluster()?.statement_conflicts()?.into_iter();
    let shown = all.filter(|statement| rights.may_watch(statement.role));
    Ok(shown.map(row).collect())
}

/// The view `round_trips` of pontoon_internal, in the form of [`COLUMNS`].
pub(crate) const ROUND_TRIP_COLUMNS: &str = "c round_trips 15011 v\t\
userid:oid dbid:oid queryid:int8 query:text calls:int8 round_trips:int8 \
single_range_commits:int8 linked_commits:int8 async_commits:int8 two_phase_commits:int8 large_commits:int8";

pub(crate) fn round_trips(
    catalog: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    let rights = catalog.rights(cx.current_role());
    let row = |statement: StatementTraffic| {
        let mut row = vec![
            Datum::Oid(statement.role),
            Datum::Oid(statement.database),
            Datum::Int8(statement.id),
            Datum::text(statement.query),
            number(statement.calls),
            number(statement.round_trips),
        ];
        row.extend(statement.commits.map(number));
        row
    };
    let all = cx.cluster()?.statement_traffic()?.into_iter();
    let shown = all.filter(|statement| rights.may_watch(statement.role));
    Ok(shown.map(row).collect())
}
