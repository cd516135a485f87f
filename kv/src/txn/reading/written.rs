//! [`WrittenScan`]: lists the versions that commits have written to a span since a timestamp.

use futures::future::BoxFuture;

use crate::error::Error;
use crate::keys::Span;
use crate::mvcc::{WrittenBounds, WrittenVersion};
use crate::requests::{ListCommitted, ListWritten};
use crate::timestamp::Timestamp;
use crate::txn::Txn;

/// A running listing. It is not validated, and does not show the transaction's own writes.
pub struct WrittenScan {
    txn: Txn,
    rest: WrittenBounds,
}

impl Txn {
    /// Lists the versions in `span` with a commit after `since` and up to the read timestamp, by key and then by
    /// commit. Of a table it lists only the rows. Needs [`crate::Feature::Jobs`].
    ///
    /// The ranges then keep their latest commits in memory, so a following listing does not scan them. One with an
    /// empty interval has only that effect.
    pub fn written_since(&self, span: Span, since: Timestamp) -> WrittenScan {
        WrittenScan {
            rest: WrittenBounds {
                span,
                since,
                first_since: since,
                at: self.read_timestamp(),
            },
            txn: self.clone(),
        }
    }
}

impl Txn {
    /// The first rows of `rest` as of the read timestamp, with the timestamps of their commits. Removes their keys from
    /// `rest`, which is empty at the end. The read is not validated.
    pub(crate) async fn committed_rows(
        &self,
        rest: &mut Span,
    ) -> Result<Vec<WrittenVersion>, Error> {
        let (router, at) = (&self.txn_context().router, self.read_timestamp());
        let (deadline, whole) = (&router.deadline(), &*rest);
        let list_first_part = || async {
            let (route, span) = router.route_part(whole, false)?;
            let end = span.end.clone();
            let request = ListCommitted { span, at };
            Ok((router.send(&route, request, deadline).await?, end))
        };
        let (page, end) =
            Box::pin(router.retry_past_intents(at, deadline, list_first_part)).await?;
        rest.start = page.next.map_or(end, |(next, _)| next);
        Ok(page.versions)
    }
}

impl WrittenScan {
    /// The next versions, which may be none; `None` at the end.
    ///
    /// # Errors
    /// [`Error::HistoryGone`] if a range has removed versions of the interval.
    pub fn next_page(&mut self) -> BoxFuture<'_, Result<Option<Vec<WrittenVersion>>, Error>> {
        Box::pin(async move {
            if self.rest.span.start >= self.rest.span.end {
                return Ok(None);
            }
            let router = &self.txn.txn_context().router;
            let (deadline, rest) = (&router.deadline(), &self.rest);
            let list_first_part = || async {
                let (route, span) = router.route_part(&rest.span, false)?;
                let end = span.end.clone();
                let request = ListWritten(WrittenBounds { span, ..*rest });
                Ok((router.send(&route, request, deadline).await?, end))
            };
            let (page, end) = router
                .retry_past_intents(rest.at, deadline, list_first_part)
                .await?;
            (self.rest.span.start, self.rest.first_since) =
                page.next.unwrap_or((end, self.rest.since));
            Ok(Some(page.versions))
        })
    }
}
