//! Stops the writers of a side: for a moment by locks, and for good by triggers.
//!
//! The triggers do not fire for a subscription. Unlike a read-only default, they also stop the sessions that are open
//! and those that ask for `READ WRITE`.

use std::time::{Duration, Instant};

use pontoon_sql::types::defined::catalog_text::string_literal as literal;

use super::side::{MigrationError, Result, Side, refuse, shown};

/// The schema of the triggers' function.
pub(super) const FENCE: &str = "pontoon_migrate_fence";
/// The wait for one table's writers. It is below PostgreSQL's `deadlock_timeout`, so no writer fails by a deadlock.
const LOCK_WAIT: &str = "400ms";
/// Writers run for this long between two attempts.
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(600);
const ATTEMPTS_TIME_MAX: Duration = Duration::from_secs(120);

/// The tables that statements can write.
pub(super) fn writable(side: &mut Side) -> Result<Vec<String>> {
    side.relations("c.relkind IN ('r', 'p')")
}

/// Begins a transaction that holds these tables in `mode`. Returns since when it does, or waits to.
pub(super) fn lock(side: &mut Side, tables: Vec<String>, mode: &str) -> Result<Instant> {
    lock_within(side, tables, mode, ATTEMPTS_TIME_MAX)
}

fn lock_within(
    side: &mut Side,
    mut tables: Vec<String>,
    mode: &str,
    time_max: Duration,
) -> Result<Instant> {
    let began = Instant::now();
    loop {
        let attempt = Instant::now();
        side.run(&format!("BEGIN; SET LOCAL lock_timeout = '{LOCK_WAIT}'"))?;
        let mut locks = tables
            .iter()
            .map(|table| side.run(&format!("LOCK TABLE ONLY {table} IN {mode} MODE")))
            .enumerate();
        let Some((at, Err(error))) = locks.find(|(_, locked)| locked.is_err()) else {
            return side.run("SET LOCAL lock_timeout = 0").map(|()| attempt);
        };
        if !error.has_code("55P03") && !error.has_code("40P01") {
            return Err(error);
        }
        side.run("ROLLBACK")?;
        // Its writers may have waited for an earlier table, so it comes first next time.
        let busy = tables.remove(at);
        if began.elapsed() > time_max {
            let (name, busy) = (side.place.name(), shown(&busy));
            return refuse(format!(
                "{name}: long transactions keep {busy} locked\nRun the command again when they have ended."
            ));
        }
        tables.insert(0, busy);
        std::thread::sleep(BETWEEN_ATTEMPTS);
    }
}

/// Makes each write fail, once the open transaction commits.
pub(super) fn raise(side: &mut Side, tables: &[String], reason: &str) -> Result<()> {
    let body = format!(
        "BEGIN RAISE read_only_sql_transaction USING MESSAGE = 'cannot write to this database: ' || {}, \
         HINT = 'pontoon migrate keeps it as a copy of another.'; END",
        literal(reason)
    );
    let mut sql = format!(
        "CREATE SCHEMA IF NOT EXISTS {FENCE}; \
         CREATE OR REPLACE FUNCTION {FENCE}.refuse() RETURNS trigger LANGUAGE plpgsql AS {};",
        literal(&body)
    );
    for table in tables {
        sql += &format!(
            "CREATE OR REPLACE TRIGGER {FENCE} BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON {table} \
             FOR EACH STATEMENT EXECUTE FUNCTION {FENCE}.refuse();"
        );
    }
    side.run(&sql)
}

/// Whether writes fail.
pub(super) fn is_raised(side: &mut Side) -> Result<bool> {
    side.has(&format!("pg_proc p JOIN pg_namespace n ON n.oid = pronamespace WHERE nspname = '{FENCE}' AND prosrc LIKE '%RAISE%'"))
}

/// Lets clients write again. It waits for no table, so the triggers stay.
pub(super) fn lower(side: &mut Side) -> Result<()> {
    match is_raised(side)? {
        true => side.run(&format!("CREATE OR REPLACE FUNCTION {FENCE}.refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'")),
        false => Ok(()),
    }
}

/// Drops the triggers. Unless it `insists`, it leaves them if a transaction holds a table.
pub(super) fn remove(side: &mut Side, insists: bool) -> Result<()> {
    if !side.has_schema(FENCE)? {
        return Ok(());
    }
    let (tables, time_max) = (
        writable(side)?,
        if insists {
            ATTEMPTS_TIME_MAX
        } else {
            BETWEEN_ATTEMPTS
        },
    );
    match lock_within(side, tables, "ACCESS EXCLUSIVE", time_max) {
        Err(MigrationError::Refused(_)) if !insists => Ok(()),
        locked => locked.and_then(|_| side.run(&format!("DROP SCHEMA {FENCE} CASCADE; COMMIT"))),
    }
}
