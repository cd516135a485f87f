//! Compares the tables of both sides, each in a snapshot. The servers compute a count and a sum of hashes for each.

use std::collections::{BTreeMap, BTreeSet};

use super::side::{Result, Side, USER_RELATIONS, in_quotes, qualified, refuse, shown};
use super::survey::MOVED_TABLES;
use crate::files::{Amount, Report};

/// The columns of each table, by name.
pub(super) type Columns = BTreeMap<String, BTreeSet<String>>;

fn columns(side: &mut Side) -> Result<Columns> {
    let mut tables = Columns::new();
    for [schema, table, column] in side.rows(&format!(
        "SELECT t.nspname, t.relname, a.attname FROM (SELECT n.nspname, c.relname, c.oid FROM {USER_RELATIONS} AND {MOVED_TABLES}) t \
         LEFT JOIN pg_attribute a ON a.attrelid = t.oid AND a.attnum > 0 AND NOT a.attisdropped"
    ))? {
        let name = (!column.is_empty()).then(|| in_quotes(&column));
        tables.entry(qualified(&schema, &table)).or_default().extend(name);
    }
    Ok(tables)
}

/// The columns of the tables that move. Fails if a schema change, which no stream carries, has made the sides differ.
pub(super) fn common_columns(
    leader: &mut Side,
    follower: &mut Side,
    moved: &[String],
    left_out: &[String],
) -> Result<Columns> {
    let (mut ours, theirs, name) = (columns(leader)?, columns(follower)?, leader.place.name());
    ours.retain(|table, _| !left_out.contains(table));
    let advice = "Schema changes do not follow. Undo it, or end this move with --finish and begin a new one.";
    if let Some(table) = ours
        .keys()
        .find(|table| moved.binary_search(table).is_err())
    {
        return refuse(format!(
            "{name} has the new table {}\n{advice}",
            shown(table)
        ));
    }
    match moved
        .iter()
        .find(|table| ours.get(*table) != theirs.get(*table))
    {
        Some(table) => refuse(format!(
            "the columns of {} differ between the sides\nMake the same change on both.",
            shown(table)
        )),
        None => Ok(ours),
    }
}

/// Begins the transaction whose snapshot [`compare`] reads.
pub(super) fn take_snapshot(side: &mut Side) -> Result<()> {
    side.run("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT count(*) FROM pg_namespace")
}

fn digest(side: &mut Side, table: &str, columns: &BTreeSet<String>) -> Result<[String; 2]> {
    let row = Vec::from_iter(columns.iter().map(String::as_str)).join(", ");
    let hash =
        format!("('x' || left(md5(convert_to(ROW({row})::text, 'UTF8')), 15))::bit(60)::bigint");
    let rows = side.rows(&format!("SELECT count(*), sum({hash}) FROM ONLY {table}"))?;
    Ok(rows.into_iter().next().unwrap_or_default())
}

/// Returns the number of rows, and ends both transactions. Fails with all tables that differ.
pub(super) fn compare(
    [one, other]: [&mut Side; 2],
    tables: &Columns,
    report: Report,
) -> Result<u64> {
    let (mut total, mut differences) = (0, Vec::new());
    let bar = report.bar("comparing", Amount::Objects(tables.len() as u64));
    for (table, columns) in bar.wrap_iter(tables.iter()) {
        let (ours, theirs) = std::thread::scope(|scope| {
            let theirs = scope.spawn(|| digest(other, table, columns));
            (
                digest(one, table, columns),
                theirs
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            )
        });
        let ([count, sum], [their_count, their_sum], table) = (ours?, theirs?, shown(table));
        total += count.parse().unwrap_or(0);
        if count != their_count {
            differences.push(format!(
                "{table}: {count} rows in {}, {their_count} in {}",
                one.place.name(),
                other.place.name()
            ));
        } else if sum != their_sum {
            differences.push(format!("{table}: other values among its {count} rows"));
        }
    }
    one.run("COMMIT")?;
    other.run("COMMIT")?;
    match differences.is_empty() {
        true => Ok(total),
        false => refuse(format!("the sides differ\n{}", differences.join("\n"))),
    }
}
