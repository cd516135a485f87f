//! Copies the tables that a subscription has no rows of yet.
//!
//! All are read at the snapshot of a temporary slot, and each is written in one transaction together with that slot's
//! position. The subscription's own slot is older, so its stream has all that follows.

use std::collections::BTreeSet;
use std::time::Duration;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::store::uncommitted::schema_conflict;
use pontoon_plan::result::Outcome;

use super::message::malformed;
use super::publisher::{self, RemoteTable, failed, in_quotes};
use super::target::{check_columns, is_generated};
use super::worker::{Fault, Worker};
use crate::lsn::Lsn;
use crate::source::Source;
use crate::state::{self, StateRow, SubscribedTable};

/// The rows of the publisher are passed on in pieces of this size.
const PIECE_BYTES: usize = 256 << 10;
/// A longer wait for a row shows in the status. It is no error, since a filter may pass over a large table.
const SILENCE_NOTED: Duration = Duration::from_secs(30);

/// Begins a transaction at the snapshot of a new slot. Returns the position of that.
async fn begin_snapshot(source: &mut dyn Source, slot: &str) -> Result<u64, SqlError> {
    source
        .query("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ")
        .await?;
    let created = source
        .query(&format!(
            "CREATE_REPLICATION_SLOT {slot} TEMPORARY LOGICAL pgoutput (SNAPSHOT 'use')"
        ))
        .await?;
    let position = created
        .into_iter()
        .flatten()
        .nth(1)
        .flatten()
        .ok_or_else(|| malformed("a slot has no position"))?;
    // The snapshot stays, and the slot would hold the publisher's log a second time.
    source
        .query(&format!("DROP_REPLICATION_SLOT {slot}"))
        .await?;
    source.query("SET LOCAL row_security = off").await?;
    Ok(position.parse::<Lsn>()?.0)
}

/// Keeps the tables from being rewritten, which would empty them for the snapshot. Fails if one has been.
async fn hold_tables(source: &mut dyn Source, names: &[&(String, String)]) -> Result<(), SqlError> {
    // Unlike LOCK TABLE, a query needs no right on the whole table.
    let mut sql = String::from_iter(names.iter().map(|(schema, name)| {
        format!(
            "SELECT FROM {}.{} LIMIT 0;",
            in_quotes(schema),
            in_quotes(name)
        )
    }));
    sql += "SELECT relname FROM pg_class WHERE relkind = 'r' AND oid >= 16384 AND relfilenode <> pg_relation_filenode(oid) \
            AND oid IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid())";
    match source
        .query(&sql)
        .await?
        .into_iter()
        .flatten()
        .flatten()
        .next()
    {
        Some(name) => Err(SqlError::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            format!("table \"{name}\" was rewritten meanwhile"),
        )),
        None => Ok(()),
    }
}

impl Worker<'_> {
    pub(super) async fn copy_tables(&mut self) -> Result<(), Fault> {
        let catalog = self.catalog().await.map_err(Fault::Copy)?;
        let uncopied = self.tables.values().filter(|own| own.copied_at.is_none());
        let uncopied = Vec::from_iter(
            uncopied.filter_map(|own| Some((own.clone(), catalog.tables.get(&own.table)?))),
        );
        if uncopied.is_empty() {
            return Ok(());
        }
        self.job.report(|progress| {
            progress.status = "waiting for a snapshot of the publisher".to_owned()
        });
        let mut source = publisher::connect(self.node, &self.desc.name, self.subscription)
            .await
            .map_err(Fault::Publisher)?;
        let slot = format!("pg_{}_sync_{}", self.desc.oid.0, rand::random::<u64>());
        let position = begin_snapshot(&mut *source, &slot).await;
        let position = position.map_err(|error| {
            Fault::Publisher(failed("take a snapshot of the publisher", &error))
        })?;
        let remote = publisher::tables(&mut *source, &self.subscription.publications)
            .await
            .map_err(Fault::Publisher)?;
        let wanted = BTreeSet::from_iter(
            uncopied
                .iter()
                .map(|(_, table)| (&table.schema_name, &table.name)),
        );
        let names = Vec::from_iter(
            remote
                .keys()
                .filter(|(schema, name)| wanted.contains(&(schema, name))),
        );
        let held = hold_tables(&mut *source, &names).await;
        held.map_err(|error| Fault::Publisher(failed("take a snapshot of the publisher", &error)))?;
        let total = uncopied.len() as u64;
        for (done, (mut state, table)) in (0..).zip(uncopied) {
            self.job
                .report(|progress| (progress.done, progress.total) = (done, total));
            let name = (table.schema_name.clone(), table.name.clone());
            let Some(remote) = remote.get(&name) else {
                let message = format!(
                    "table \"{}.{}\" is not in the publications on the publisher",
                    name.0, name.1
                );
                let error = SqlError::new(SqlState::UNDEFINED_TABLE, message);
                return Err(Fault::Copy(
                    error.with_hint("Run ALTER SUBSCRIPTION ... REFRESH PUBLICATION."),
                ));
            };
            self.status.table = Some(table.oid);
            self.report();
            self.copy_rows(&mut *source, (remote, &name), table).await?;
            state.copied_at = Some(position);
            self.commit_copy(&state).await.map_err(Fault::Copy)?;
            self.tables.insert(state.table, state);
        }
        self.status.table = None;
        self.job
            .report(|progress| (progress.done, progress.total) = (0, 0));
        Ok(())
    }

    async fn copy_rows(
        &mut self,
        source: &mut dyn Source,
        (remote, name): (&RemoteTable, &(String, String)),
        table: &TableDesc,
    ) -> Result<(), Fault> {
        let shown = format!("{}.{}", name.0, name.1);
        let of_publisher = |error| {
            Fault::Publisher(failed(
                &format!("copy table \"{shown}\" from the publisher"),
                &error,
            ))
        };
        check_columns(table, remote.columns().iter()).map_err(Fault::Copy)?;
        let copied = remote
            .columns()
            .iter()
            .filter(|own| !is_generated(table, own));
        let columns = Vec::from_iter(copied.map(|own| in_quotes(own))).join(", ");
        let reading = remote.copy_statement(name, &columns);
        let columns = if columns.is_empty() {
            columns
        } else {
            format!("({columns})")
        };
        self.begin().await.map_err(Fault::Copy)?;
        let statement = format!(
            "COPY {}.{} {columns} FROM STDIN",
            in_quotes(&name.0),
            in_quotes(&name.1)
        );
        let Outcome::CopyIn(mut sink) = self.run(&statement).await.map_err(Fault::Copy)? else {
            return Err(Fault::Copy(SqlError::internal("COPY takes no rows")));
        };
        source.begin_copy(&reading).await.map_err(of_publisher)?;
        let (mut piece, mut rows) = (Vec::new(), 0_u64);
        loop {
            let Ok(row) = tokio::time::timeout(SILENCE_NOTED, source.receive()).await else {
                let status =
                    format!("copying {shown}: the publisher has been silent since row {rows}");
                self.job.report(|progress| progress.status = status);
                continue;
            };
            let row = row.map_err(of_publisher)?;
            piece.extend_from_slice(row.as_deref().unwrap_or_default());
            if piece.len() >= PIECE_BYTES || row.is_none() {
                self.job
                    .report(|progress| progress.status = format!("copying {shown}: {rows} rows"));
                sink.data(&piece).await.map_err(Fault::Copy)?;
                piece.clear();
            }
            if row.is_none() {
                break;
            }
            rows += 1;
        }
        sink.done().await.map_err(Fault::Copy)?;
        self.session.end_copy();
        Ok(())
    }

    /// Commits the rows of a table with its new state, unless another worker has copied it.
    async fn commit_copy(&mut self, state: &SubscribedTable) -> Result<(), SqlError> {
        let txn = self.guarded().await?;
        let stored: Option<SubscribedTable> = state::get(&txn, state.id()).await?;
        if stored.is_none_or(|stored| stored.copied_at.is_some()) {
            return Err(schema_conflict());
        }
        state.put(&txn)?;
        self.origin(&txn).await?.write(&txn).await?;
        self.run("COMMIT").await.map(drop)
    }
}
