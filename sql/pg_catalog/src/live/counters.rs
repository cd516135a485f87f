//! The views pg_stat_* and pg_statio_* of databases, tables, indexes and sequences. Tools also use them to list these
//! objects. Their counters are not tracked, so they are NULL rather than zero. `WIDTH` is the number of a view's
//! columns.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_types::call::call_built_in;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use crate::relations::stored;
use crate::row::*;

type Rows = Result<Vec<Row>, SqlError>;

fn row(oids: &[Oid], names: &[&str], width: usize) -> Row {
    let mut row = Vec::from_iter(oids.iter().copied().map(Datum::Oid));
    row.extend(names.iter().copied().map(Datum::text));
    row.resize(width, NULL);
    row
}

pub(crate) fn of_tables<const WIDTH: usize>(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    Ok(stored(s)
        .map(|table| row(&[table.oid], &[&table.schema_name, &table.name], WIDTH))
        .collect())
}

pub(crate) fn of_indexes<const WIDTH: usize>(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let rows = stored(s).flat_map(|table| {
        let indexes = table.indexes.iter();
        indexes.map(|index| {
            row(
                &[table.oid, index.oid],
                &[&table.schema_name, &table.name, &index.name],
                WIDTH,
            )
        })
    });
    Ok(rows.collect())
}

pub(crate) fn of_sequences<const WIDTH: usize>(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let rows = s.sequences.values().filter_map(|sequence| {
        let schema = s.schemas.get(&sequence.schema)?;
        Some(row(&[sequence.oid], &[&schema.name, &sequence.name], WIDTH))
    });
    Ok(rows.collect())
}

pub(crate) fn of_databases<const WIDTH: usize>(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let databases = s.databases.0.values();
    Ok(databases
        .map(|own| row(&[own.oid], &[&own.name], WIDTH))
        .collect())
}

/// The sessions are counted.
pub(crate) fn pg_stat_database(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let (backends, mut rows) = (cx.cluster()?.backends()?, of_databases::<28>(s, cx)?);
    for row in &mut rows {
        if let [Datum::Oid(database), _, sessions, ..] = row.as_mut_slice() {
            *sessions = count_int4(
                backends
                    .iter()
                    .filter(|own| own.database == *database)
                    .count(),
            );
        }
    }
    Ok(rows)
}

/// There are no checkpoints and no buffers that a background writer could write, so these counters stay at zero. Two
/// times stand between the counts.
fn idle_counters([before, after]: [usize; 2], cx: &dyn EvalContext) -> Rows {
    let (count, time) = (Datum::Int8(0), Datum::Float8(0.0));
    let mut row = [
        vec![count.clone(); before],
        vec![time; 2],
        vec![count; after],
    ]
    .concat();
    row.push(call_built_in("pg_postmaster_start_time", &[], cx)?);
    Ok(vec![row])
}

pub(crate) fn pg_stat_bgwriter(_: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    idle_counters([2, 6], cx)
}

pub(crate) fn pg_stat_checkpointer(_: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    idle_counters([6, 2], cx)
}

/// A view of the whole server, which monitoring tools expect to have one row.
pub(crate) fn of_server<const WIDTH: usize>(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    Ok(vec![row(&[], &[], WIDTH)])
}
