//! [`Link`]: the publication and the slot of one side, and the subscription of the other.

use std::time::{Duration, Instant};

use pontoon_client::ConnectionParameters;
use pontoon_sql::types::defined::catalog_text::string_literal as literal;

use super::fence;
use super::side::{NAME, Place, Result, Side, USER_RELATIONS, qualified, refuse};
use super::state::State;
use crate::files::{Amount, Report};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// A subscription that keeps failing for this long is reported.
const PATIENCE: Duration = Duration::from_secs(12);
/// A subscriber that arrives within this time is close enough for writes to pause. After each miss, a longer one will do.
const CLOSE: Duration = Duration::from_secs(1);
/// Writers wait at most this long for the follower. Then they go on, and the pause is tried again.
pub(super) const ARRIVAL_TIME_MAX: Duration = Duration::from_secs(3);

const SUBSCRIPTION: &str = "pg_subscription WHERE subname = 'pontoon_migrate' \
    AND subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())";

pub(super) struct Link<'a> {
    pub(super) from: &'a mut Side,
    pub(super) to: &'a mut Side,
    pub(super) state: &'a State,
}

/// Gives the tables without a key their old identities, or else `FULL`.
fn set_identities(side: &mut Side, state: &State, restores: bool) -> Result<()> {
    let (tables, full) = (
        fence::writable(side)?,
        side.relations("c.relreplident = 'f'")?,
    );
    for (table, old) in state
        .keyless
        .iter()
        .filter(|(table, _)| tables.contains(table) && full.contains(table) == restores)
    {
        let identity = if restores && ["DEFAULT", "NOTHING"].contains(&&**old) {
            old
        } else {
            "FULL"
        };
        fence::lock(side, vec![table.clone()], "ACCESS EXCLUSIVE")?;
        side.run(&format!(
            "ALTER TABLE ONLY {table} REPLICA IDENTITY {identity}; COMMIT"
        ))?;
    }
    Ok(())
}

/// Removes the publication of a side, once nothing subscribes to it.
pub(super) fn unpublish(side: &mut Side, state: &State) -> Result<()> {
    side.run(&format!("DROP PUBLICATION IF EXISTS {NAME}"))?;
    set_identities(side, state, true)
}

impl Link<'_> {
    fn slot(&self) -> String {
        format!(
            "pg_replication_slots WHERE slot_name = {}",
            literal(&self.state.slot)
        )
    }

    pub(super) fn has_subscription(&mut self) -> Result<bool> {
        self.to.has(SUBSCRIPTION)
    }

    /// Creates all but the slot, and leaves the subscription disabled. `way` is how `to` reaches `from`.
    pub(super) fn prepare(&mut self, way: &ConnectionParameters, copies: bool) -> Result<()> {
        set_identities(self.from, self.state, false)?;
        if !self
            .from
            .has(&format!("pg_publication WHERE pubname = '{NAME}'"))?
        {
            let tables = Vec::from_iter(
                self.state
                    .tables
                    .iter()
                    .map(|table| format!("ONLY {table}")),
            )
            .join(", ");
            // Version 18 refuses to update a table whose replica identity has a generated column that it does not send.
            let is_recent = self.from.is_at_least(18)?;
            let options = if is_recent {
                "WITH (publish_generated_columns = stored)"
            } else {
                ""
            };
            let clause = if tables.is_empty() { "" } else { "FOR TABLE" };
            self.from.run(&format!(
                "CREATE PUBLICATION {NAME} {clause} {tables} {options}"
            ))?;
        }
        if self.has_subscription()? {
            return Ok(());
        }
        // From version 16, the owner of a table applies its changes, and needs rights on all that they touch.
        let is_recent = self.to.is_at_least(16)?;
        let (connection, slot) = (
            literal(&way.for_server().or_else(refuse)?),
            literal(&self.state.slot),
        );
        let created = self.to.run(&format!(
            "CREATE SUBSCRIPTION {NAME} CONNECTION {connection} PUBLICATION {NAME} \
             WITH (enabled = false, create_slot = false, slot_name = {slot}, copy_data = {copies}{})",
            if is_recent { ", run_as_owner = true" } else { "" }
        ));
        created.or_else(|error| match self.from.place {
            Place::Source => refuse(format!("{error}\nIf Pontoon's nodes know the source by another address, give it with --source-address.")),
            Place::Target => refuse(format!(
                "{error}\nIf the source knows Pontoon by another address, give it with --target-address. \
                 Or go without a way back: --no-way-back."
            )),
        })
    }

    /// From here on, `from` keeps its changes for `to`.
    pub(super) fn create_slot(&mut self) -> Result<()> {
        match self.from.has(&self.slot())? {
            true => Ok(()),
            false => self.from.run(&format!(
                "SELECT pg_create_logical_replication_slot({}, 'pgoutput')",
                literal(&self.state.slot)
            )),
        }
    }

    /// Leaves out of the slot what `from` has applied of the changes of `to`.
    pub(super) fn skip_to_present(&mut self) -> Result<()> {
        self.from.run(&format!(
            "SELECT pg_replication_slot_advance({}, pg_current_wal_lsn())",
            literal(&self.state.slot)
        ))
    }

    pub(super) fn enable(&mut self) -> Result<()> {
        match self.to.has(&format!("{SUBSCRIPTION} AND subenabled"))? {
            true => Ok(()),
            false => self.to.run(&format!("ALTER SUBSCRIPTION {NAME} ENABLE")),
        }
    }

    /// Drops the subscription and the slot.
    pub(super) fn cut(&mut self) -> Result<()> {
        if self.has_subscription()? {
            // The subscriber may not reach the publisher any more, and this command does.
            self.to.run(&format!("ALTER SUBSCRIPTION {NAME} DISABLE"))?;
            self.to
                .run(&format!("ALTER SUBSCRIPTION {NAME} SET (slot_name = NONE)"))?;
            self.to.run(&format!("DROP SUBSCRIPTION {NAME}"))?;
        }
        let began = Instant::now();
        loop {
            match self.from.run(&format!(
                "SELECT pg_drop_replication_slot(slot_name) FROM {}",
                self.slot()
            )) {
                Err(error) if error.has_code("55006") && began.elapsed() < PATIENCE => {
                    std::thread::sleep(POLL_INTERVAL)
                }
                dropped => return dropped,
            }
        }
    }

    /// The status of Pontoon's subscription.
    fn status(&mut self) -> Result<String> {
        self.to.value(&format!(
            "SELECT status FROM pontoon_internal.jobs WHERE state = 'running' \
             AND description = 'apply subscription {NAME} in ' || current_database()"
        ))
    }

    /// Fails if the subscription does not work. `failing_since` belongs to the caller's loop.
    fn check_progress(&mut self, failing_since: &mut Option<Instant>) -> Result<String> {
        let slot = self
            .from
            .rows(&format!("SELECT wal_status, active FROM {}", self.slot()))?
            .pop();
        let Some([_, is_active]) = slot.filter(|[status, _]| status != "lost") else {
            let name = self.from.place.name();
            return refuse(format!(
                "{name} has lost the slot {}, and with it changes\nEnd this move with --finish, and begin a new one.",
                self.state.slot
            ));
        };
        let (status, is_failing) = match self.to.place {
            Place::Target => self
                .status()
                .map(|status| (status.clone(), status.starts_with("stopped")))?,
            Place::Source => ("its log has the reason".to_owned(), is_active != "t"),
        };
        *failing_since = failing_since
            .or_else(|| Some(Instant::now()))
            .filter(|_| is_failing);
        match failing_since.is_some_and(|since| since.elapsed() > PATIENCE) {
            true => refuse(format!(
                "{} does not follow: {status}\nMend the cause, and run the command again.",
                self.to.place.name()
            )),
            false => Ok(status),
        }
    }

    /// Waits until all tables are copied.
    pub(super) fn await_copy(&mut self, report: Report) -> Result<()> {
        let sizes = self.from.rows(&format!("SELECT n.nspname, c.relname, pg_table_size(c.oid) FROM {USER_RELATIONS} AND c.relkind = 'r'"))?;
        let sizes = Vec::from_iter(
            sizes
                .iter()
                .map(|[schema, name, size]| (qualified(schema, name), size.parse().unwrap_or(0))),
        );
        let bytes_of = |tables: &[String]| {
            sizes
                .iter()
                .filter(|(name, _)| tables.binary_search(name).is_ok())
                .map(|(_, size)| size)
                .sum::<u64>()
        };
        let total = bytes_of(&self.state.tables);
        let (bar, mut failing_since) = (report.bar("copying", Amount::Bytes(total)), None);
        loop {
            let left = self.to.relations(
                "c.oid IN (SELECT srrelid FROM pg_subscription_rel WHERE srsubstate <> 'r')",
            )?;
            if left.is_empty() {
                return Ok(());
            }
            let waiting = self.to.relations(
                "c.oid IN (SELECT srrelid FROM pg_subscription_rel WHERE srsubstate = 'i')",
            )?;
            bar.set_position(total.saturating_sub(bytes_of(&waiting)));
            bar.set_message(self.check_progress(&mut failing_since)?);
            std::thread::sleep(PROGRESS_INTERVAL);
        }
    }

    /// A position after all commits so far. The message makes the server flush its log, and tell its subscribers.
    fn mark(&mut self) -> Result<String> {
        self.from.run(&format!(
            "SELECT pg_logical_emit_message(true, '{NAME}', '')"
        ))?;
        self.from
            .value("SELECT pg_current_wal_lsn()")
            .map(|position| literal(&position))
    }

    /// The bytes that `to` has yet to apply up to a position.
    fn bytes_before(&mut self, position: &str) -> Result<u64> {
        let sql = format!(
            "SELECT greatest({position}::pg_lsn - confirmed_flush_lsn, 0) FROM {}",
            self.slot()
        );
        Ok(self.from.value(&sql)?.parse().unwrap_or(u64::MAX))
    }

    /// Waits until `to` is close behind `from`.
    pub(super) fn approach(&mut self, report: Report) -> Result<()> {
        let (mut failing_since, mut limit) = (None, CLOSE);
        loop {
            let (began, position) = (Instant::now(), self.mark()?);
            let total = self.bytes_before(&position)?;
            let bar = report.bar("catching up", Amount::Bytes(total));
            while let left @ 1.. = self.bytes_before(&position)? {
                bar.set_position(total.saturating_sub(left));
                self.check_progress(&mut failing_since)?;
                std::thread::sleep(POLL_INTERVAL * 5);
            }
            if began.elapsed() <= limit {
                return Ok(());
            }
            limit = ARRIVAL_TIME_MAX.min(limit + CLOSE / 2);
        }
    }

    /// Waits until `to` has all commits of `from`, whose writers are stopped. False if that takes until `deadline`.
    pub(super) fn arrive(&mut self, deadline: Instant) -> Result<bool> {
        let position = self.mark()?;
        while self.bytes_before(&position)? > 0 {
            if Instant::now() > deadline {
                return Ok(false);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(true)
    }

    /// Sets the sequences of `to`, which no stream of changes has.
    pub(super) fn copy_sequences(&mut self) -> Result<()> {
        let theirs = self.to.relations("c.relkind = 'S'")?;
        let names = self
            .from
            .relations("c.relkind = 'S'")?
            .into_iter()
            .filter(|name| theirs.contains(name));
        let reads = String::from_iter(names.map(|name| {
            format!(
                "SELECT {}, last_value, is_called FROM {name};",
                literal(&name)
            )
        }));
        let set = |values: &[String; 3]| {
            format!(
                "SELECT setval({});",
                values.each_ref().map(|own| literal(own)).join(", ")
            )
        };
        self.to
            .run(&String::from_iter(self.from.rows(&reads)?.iter().map(set)))
    }

    /// Fills the materialized views of `to` that `from` has filled. One that reads another succeeds after it.
    pub(super) fn refresh_views(&mut self) -> Result<()> {
        let (mut left, theirs) = (
            self.from
                .relations("c.relkind = 'm' AND c.relispopulated")?,
            self.to
                .relations("c.relkind = 'm' AND NOT c.relispopulated")?,
        );
        left.retain(|view| theirs.contains(view));
        while !left.is_empty() {
            let (count, mut failure) = (left.len(), Ok(()));
            left.retain(|view| {
                self.to
                    .run(&format!("REFRESH MATERIALIZED VIEW {view}"))
                    .map_err(|error| failure = Err(error))
                    .is_err()
            });
            if left.len() == count {
                return failure;
            }
        }
        Ok(())
    }
}
