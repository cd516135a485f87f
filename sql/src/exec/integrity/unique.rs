//! Deferrable UNIQUE and PRIMARY KEY constraints.
//!
//! Their entries end with the row's key, so duplicates can exist until the check counts them. Two
//! transactions that write the same values both write into the span of these values and both validate
//! it, so one of them fails.

use pontoon_kv::{Key, LockStrength, ScanOptions, Span};

use super::events::Event;
use crate::catalog::desc::{IndexDesc, TableDesc};
use crate::error::SqlError;
use crate::exec::context::ExecContext;
use crate::exec::write::{duplicate_key_error, lock_wait};
use crate::table::key;

/// Keys that are locked and guarded together.
const BATCH_KEYS: usize = 4_096;

/// Fails if two rows have the values of one of the events.
pub(super) async fn check(
    table: &TableDesc,
    index: &IndexDesc,
    events: &[Event],
    cx: &ExecContext,
) -> Result<(), SqlError> {
    let (reader, wait) = (cx.txn.unvalidated(), lock_wait(cx.eval.as_ref()));
    let two = ScanOptions {
        limit: Some(2),
        ..ScanOptions::default()
    };
    for batch in events.chunks(BATCH_KEYS) {
        cx.eval.check_cancelled()?;
        let start = |event: &Event| key::index_start(table, index, &event.values).map(Key::from);
        let starts = batch.iter().map(start).collect::<Result<Vec<_>, _>>()?;
        // No entry has such a key, so the lock never moves the read timestamp.
        cx.txn.lock(&starts, LockStrength::Update, wait).await?;
        let spans: Vec<Span> = starts.iter().map(|start| Span::prefix(start)).collect();
        cx.txn.guard(&spans).await?.keep();
        for (event, span) in batch.iter().zip(spans) {
            let (mut scan, mut entries) = (reader.scan(span, two.clone()), 0);
            while let Some(found) = scan.next_batch().await? {
                entries += found.len();
            }
            if entries > 1 {
                return Err(duplicate_key_error(
                    table,
                    index,
                    &event.values,
                    cx.eval.as_ref(),
                ));
            }
        }
    }
    Ok(())
}
