//! Discards all versions of a key span at once, to free space on a nearly full disk.
//!
//! A delete keeps the row as history, so it uses space. [`Db::discard`] writes nothing per row:
//!
//! 1. It waits until no range has an intent of a transaction that began before the discard timestamp:
//!    resolving such an intent could need the discarded versions and transaction records.
//! 2. The span is split into its own ranges, which are not merged with their neighbours.
//! 3. The safe point (GC threshold) of those ranges advances, so that older reads fail with
//!    [`Error::HistoryGone`].
//! 4. Each replica that has applied the safe point removes its versions (`store::reclaim`).
//!
//! Each step is idempotent, and any node may run it.

use std::time::Duration;

use futures::future::BoxFuture;

use crate::cluster::{Call, CallAnswer};
use crate::db::Db;
use crate::error::Error;
use crate::keys::{self, Span};
use crate::timestamp::Timestamp;

impl Db {
    /// Whether this node holds `bytes_min` bytes or more of the rows and the history of `span`.
    pub fn holds_bytes<'a>(
        &'a self,
        span: &'a Span,
        bytes_min: usize,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(self.node().store.holds_bytes(span.clone(), bytes_min))
    }

    /// Runs the steps that can run now for `span`; returns whether all nodes have finished. The
    /// caller repeats the call, and ensures that no transaction that began at `at` or later uses
    /// these keys.
    ///
    /// The bounds of the span stay bounds of ranges until [`Self::unpin_splits`]: a merge would raise the
    /// safe point of the neighbour.
    pub fn discard<'a>(
        &'a self,
        span: &'a Span,
        at: Timestamp,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let node = self.node();
            let answers = node.router.call_all_nodes(Call::IntentFreeSpans(at)).await;
            let intent_free = answers.into_iter().flat_map(|answer| match answer {
                Some(CallAnswer::Spans(spans)) => spans,
                _ => Vec::new(),
            });
            if !cover_all_keys(intent_free.collect()) {
                return Ok(false);
            }
            self.pin_split(&span.start).await?;
            self.pin_split(&span.end).await?;
            let span = span.clone();
            let answers = node.router.call_all_nodes(Call::Discard { span, at }).await;
            let is_done = |answer: &Option<CallAnswer>| {
                matches!(answer, Some(CallAnswer::DiscardComplete(true)))
            };
            Ok(answers.iter().all(is_done))
        })
    }

    /// How long replaced versions are kept unless a table's placement rule sets its own retention.
    pub fn default_retention(&self) -> Duration {
        Duration::from_millis(self.node().router.config.retention_ms)
    }
}

fn cover_all_keys(mut spans: Vec<Span>) -> bool {
    spans.sort();
    let reached = spans.iter().fold(keys::SYSTEM_MIN, |reached, span| {
        match *span.start <= *reached {
            true => reached.max(&span.end[..]),
            false => reached,
        }
    });
    reached >= keys::END
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::Key;
    use crate::txn::TxnOptions;

    #[test]
    fn cover_all_keys_detects_gaps_between_spans() {
        let cover = |bounds: &[(&[u8], &[u8])]| {
            let span = |(start, end): &(&[u8], &[u8])| Span {
                start: start.to_vec().into(),
                end: end.to_vec().into(),
            };
            cover_all_keys(bounds.iter().map(span).collect())
        };
        assert!(cover(&[(&[5], keys::END), (&[], &[5])]));
        assert!(cover(&[(&[], &[7]), (&[2], &[3]), (&[5], keys::END)]));
        assert!(!cover(&[(&[], &[4]), (&[5], keys::END)]));
        assert!(!cover(&[(&[], &[5])]));
        assert!(!cover(&[(&[5], keys::END)]));
    }

    fn key(table: u32) -> Key {
        keys::table_prefix(table, 1).into()
    }

    #[tokio::test(start_paused = true)]
    async fn an_older_reader_of_discarded_keys_fails_and_their_neighbours_keep_their_history() {
        let node = crate::db::start_in_memory(crate::DbConfig::default(), None);
        let db = Db::over(node.await.unwrap());
        let write = async |value: &'static str| {
            let txn = db.begin(TxnOptions::default()).await.unwrap();
            (6..=8).for_each(|table| txn.put(key(table), value.into()).unwrap());
            txn.commit().await.unwrap();
        };
        write("old").await;
        let reader = db.begin(TxnOptions::default()).await.unwrap();
        assert_eq!(reader.get(&key(6)).await.unwrap().unwrap(), "old");
        write("new").await;

        let (span, at) = (keys::table_span(7), db.now().await.unwrap());
        let mut steps = 0;
        while !db.discard(&span, at).await.unwrap() {
            steps += 1;
            assert!(steps < 20, "it does not end");
            db.node().router.runtime.sleep(Duration::from_secs(1)).await;
        }
        assert!(!db.holds_bytes(&span, 1).await.unwrap());
        let read = reader.get(&key(7)).await;
        assert!(matches!(read, Err(Error::HistoryGone { .. })), "{read:?}");
        assert_eq!(reader.get(&key(8)).await.unwrap().unwrap(), "old");
    }
}
