//! Ends all streams of a salvaged store, whose rows, log and positions may each be of another moment.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::replication::desc::Recording;
use pontoon_engine::Engine;
use pontoon_kv::keys::stream::StreamPart;
use pontoon_kv::{Key, ScanOptions, TxnOptions};
use pontoon_sql::Finding;
use pontoon_sql::session::Session;

use crate::coverage::change_recording;
use crate::state::{self, Slot, StateRow, WatchedTable};
use crate::subscriber::in_quotes;
use crate::upkeep::lose;

/// Marks the slots as lost, ends the watches, empties the log and disables the subscriptions. The engine has been
/// [started](crate::start), and runs no jobs.
pub async fn after_salvage(engine: &Arc<Engine>) -> Result<Vec<Finding>, SqlError> {
    let mut findings = Vec::new();
    let txn = engine.db.begin(TxnOptions::default()).await?;
    for slot in state::all::<Slot>(&txn, &[]).await? {
        findings.push(Finding {
            text: format!(
                "replication slot \"{}\": its consumer may have changes that are lost here",
                slot.name
            ),
            remedy: Some("Drop the slot, and have the consumer copy the tables again.".to_owned()),
        });
        lose(&txn, slot, "the cluster was salvaged").await?;
    }
    state::all::<WatchedTable>(&txn, &[])
        .await?
        .iter()
        .try_for_each(|watched| watched.delete(&txn))?;
    txn.commit().await?;
    for part in [
        StreamPart::Bounds,
        StreamPart::Pending,
        StreamPart::Log,
        StreamPart::Pieces,
    ] {
        clear(engine, part).await?;
    }
    let reader = engine.begin_reading().await?;
    for database in engine.catalogs.shared(&reader).await?.databases.0.values() {
        if database.recording.is_on() {
            let txn = engine.db.begin(TxnOptions::default()).await?;
            let stop = |recording: &mut Recording| {
                (
                    recording.has_published,
                    recording.has_all,
                    recording.watched,
                ) = Default::default()
            };
            Box::pin(change_recording(engine, (txn, database.oid), stop)).await?;
        }
        let catalog = engine.catalogs.of(database.oid).load(&reader).await?;
        for (desc, _) in catalog.subscriptions().filter(|(_, own)| own.job.is_some()) {
            let mut session =
                Session::for_subscription(engine, (database.oid, desc.owner), 0, &[])?;
            for statement in session
                .split(&format!(
                    "ALTER SUBSCRIPTION {} DISABLE",
                    in_quotes(&desc.name)
                ))?
                .iter()
            {
                Box::pin(session.run(statement, true)).await?;
            }
            session.finish().await?;
            findings.push(Finding {
                text: format!(
                    "{}: subscription \"{}\" is disabled, since its tables may lack changes",
                    database.name, desc.name
                ),
                remedy: Some("Drop it, empty its tables, and create it again.".to_owned()),
            });
        }
    }
    Ok(findings)
}

async fn clear(engine: &Engine, part: StreamPart) -> Result<(), SqlError> {
    let reader = engine.begin_reading().await?;
    let mut scan = reader.scan(part.span(), ScanOptions::default());
    while let Some(batch) = scan.next_batch().await? {
        let txn = engine.db.begin(TxnOptions::default()).await?;
        batch
            .iter()
            .try_for_each(|(key, _)| txn.delete(Key::copy_from_slice(key)))?;
        txn.commit().await?;
    }
    Ok(())
}
