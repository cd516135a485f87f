//! Deferrable UNIQUE and PRIMARY KEY constraints.
//!
//! Their index keys are the unique values followed by the row's key, so duplicates can exist until the check
//! counts them. Two transactions that write the same values both write into the span with that prefix, and
//! each validates at commit that no other has written to it, so one of them fails.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::table::key;
use pontoon_kv::{Key, LockStrength, ScanOptions, Span};

use super::events::Event;
use crate::context::ExecContext;
use crate::write::{duplicate_key_error, lock_wait};

/// Unique keys per batch. A batch is locked, and registered for validation at commit, as a whole.
const BATCH_KEYS: usize = 4_096;

/// Fails if two rows have the key values of one of `events`, the row writes to check.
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
        // The lock makes concurrent checks of the same values wait. Locking a key with a newer version would
        // advance the read timestamp, but these keys are only prefixes of entries and have no versions.
        cx.txn.lock(&starts, LockStrength::Update, wait).await?;
        let spans: Vec<Span> = starts.iter().map(|start| Span::prefix(start)).collect();
        // `guard` advances the read timestamp if the spans have newer versions, so that the scans count them.
        // `validate_at_commit` adds the spans to the reads that the commit validates.
        cx.txn.guard(&spans).await?.validate_at_commit();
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
