//! Requests that read a range. Each `at` is a read timestamp.

use bytes::Bytes;
use pontoon_raft::LogPosition;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::keys::{Span, after};
use crate::mvcc::VersionScan;
use crate::mvcc::{PAGE_BYTES, WrittenBounds, WrittenPage, WrittenVersion};
use crate::range::{ReadEntry, Refusal, SamplePage, StoredBytes};
use crate::requests::{Evaluate, Leader, Response};
use crate::timestamp::Timestamp;

/// Reads one key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Get {
    pub(crate) key: Bytes,
    pub(crate) at: Timestamp,
}

impl Evaluate for Get {
    type Reply = Option<Bytes>;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader.replica.get(&self.key, self.at).await
    }
}

/// Reads the start timestamp of the transaction that wrote a key's value; `None` if it has no value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GetWriter {
    pub(crate) key: Bytes,
    pub(crate) at: Timestamp,
}

impl Evaluate for GetWriter {
    type Reply = Option<Timestamp>;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        let version = leader.replica.version_at(&self.key, self.at).await?;
        let header = version.map(|version| version.header);
        Ok(header.and_then(|header| (!header.tombstone).then_some(header.start)))
    }
}

/// Reads `keys` in order. The reply may cover only the first ones: it ends before a key whose read fails.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GetMany {
    pub(crate) keys: Vec<Bytes>,
    pub(crate) at: Timestamp,
    /// The reply ends once the values reach this size.
    pub(crate) bytes_max: usize,
}

impl Evaluate for GetMany {
    type Reply = Vec<Option<Bytes>>;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader
            .replica
            .get_many(&self.keys, self.at, self.bytes_max)
            .await
    }
}

/// The reply to a [`ScanPage`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RowPage {
    /// Keys and values in scan order.
    pub(crate) rows: Vec<(Bytes, Bytes)>,
    /// A scanned key has a version above the read timestamp.
    pub(crate) saw_newer_version: bool,
    /// More rows may follow.
    pub(crate) more: bool,
}

impl RowPage {
    /// The first rows of a scan, up to the one that reaches a limit.
    pub(crate) fn read(
        scan: &mut VersionScan,
        rows_max: u64,
        bytes_max: usize,
    ) -> Result<Self, Error> {
        let (mut page, mut bytes) = (Self::default(), 0);
        while !page.more
            && let Some((key, value)) = scan.next()?
        {
            bytes += key.len() + value.len();
            page.rows.push((key, value));
            page.more = page.rows.len() as u64 >= rows_max || bytes >= bytes_max;
        }
        page.saw_newer_version = scan.saw_newer_version();
        Ok(page)
    }

    /// The part of the scanned `span` that this page covers.
    pub(crate) fn covered(&self, mut span: Span, reverse: bool) -> Span {
        match self.rows.last() {
            Some((last, _)) if self.more && reverse => span.start = last.clone(),
            Some((last, _)) if self.more => span.end = after(last),
            _ => {}
        }
        span
    }
}

/// Reads the first rows of a span that the range holds; in reverse, the last ones.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ScanPage {
    pub(crate) span: Span,
    pub(crate) reverse: bool,
    pub(crate) at: Timestamp,
    pub(crate) rows_max: u64,
    /// The reply ends once the rows reach this size.
    pub(crate) bytes_max: usize,
}

impl Evaluate for ScanPage {
    type Reply = RowPage;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        let mut scan = leader
            .replica
            .scan(&self.span, self.reverse, self.at)
            .await?;
        let page = RowPage::read(&mut scan, self.rows_max, self.bytes_max)?;
        leader.replica.state().load.note_scanned(page.rows.len());
        Ok(page)
    }
}

/// Reads the first page of several spans. The reply may cover only the first ones: it ends before a span whose
/// read fails, or once the pages together reach the `bytes_max` of one. Needs [`crate::Feature::BatchedReads`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ScanPages(pub(crate) Vec<ScanPage>);

impl Evaluate for ScanPages {
    type Reply = Vec<RowPage>;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        let (mut pages, mut bytes) = (Vec::new(), 0);
        for request in self.0 {
            if bytes >= request.bytes_max {
                break;
            }
            let page = match request.evaluate(leader).await {
                Ok(page) => page,
                Err(refusal) if pages.is_empty() => return Err(refusal),
                Err(_) => break,
            };
            bytes += page
                .rows
                .iter()
                .map(|(key, value)| key.len() + value.len())
                .sum::<usize>();
            pages.push(page);
        }
        Ok(pages)
    }
}

/// Counts the first rows of a span, and returns those whose priority is at most `priority_max`. Needs
/// [`crate::Feature::BatchedReads`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SampleSpan {
    pub(crate) span: Span,
    pub(crate) at: Timestamp,
    pub(crate) priority_max: u64,
}

impl Evaluate for SampleSpan {
    type Reply = SamplePage;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader
            .replica
            .sample(&self.span, self.at, self.priority_max)
            .await
    }
}

/// Lists the first versions that were written within an interval. Needs [`crate::Feature::Jobs`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListWritten(pub(crate) WrittenBounds);

impl Evaluate for ListWritten {
    type Reply = WrittenPage;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        Box::pin(leader.replica.written(self.0, &**leader.timestamps)).await
    }
}

/// Reads the first rows of a span, each with the timestamp of its commit. Needs [`crate::Feature::ChangeStream`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListCommitted {
    pub(crate) span: Span,
    pub(crate) at: Timestamp,
}

impl Evaluate for ListCommitted {
    type Reply = WrittenPage;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        let mut scan = leader.replica.scan(&self.span, false, self.at).await?;
        let (mut page, mut bytes) = (WrittenPage::default(), 0);
        while let Some((key, value, commit)) = scan.next_committed()? {
            if bytes >= PAGE_BYTES {
                page.next = Some((key, Timestamp::ZERO));
                break;
            }
            let value = Some(value);
            let version = WrittenVersion { key, commit, value };
            bytes += version.bytes();
            page.versions.push(version);
        }
        Ok(page)
    }
}

/// Checks that no span of a read set was written since it was read.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Validate {
    pub(crate) reads: Vec<ReadEntry>,
    /// The start timestamp of the validating transaction, whose own intents are ignored.
    pub(crate) own: Timestamp,
    /// Commits at or below it are waited for.
    pub(crate) upto: Timestamp,
}

impl Evaluate for Validate {
    type Reply = ();

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        let Self { reads, own, upto } = self;
        leader
            .replica
            .validate(&reads, own, upto, &**leader.timestamps)
            .await
    }
}

/// Reads the last commit timestamp of each key, `None` if it has no version. The reply ends before a key
/// whose read fails.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LastWritten {
    pub(crate) keys: Vec<Bytes>,
    /// Commits at or below it are waited for.
    pub(crate) upto: Timestamp,
}

impl Evaluate for LastWritten {
    type Reply = Vec<Option<Timestamp>>;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader
            .replica
            .last_written_many(&self.keys, self.upto)
            .await
    }
}

/// Closes a timestamp for follower reads. Replies with the timestamp and a log position: a follower that has
/// applied that position has every commit up to the timestamp, as versions or still as intents.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CloseTimestamp;

impl Evaluate for CloseTimestamp {
    type Reply = (Timestamp, Option<LogPosition>);

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader.replica.close_timestamp(&**leader.timestamps).await
    }
}

/// A read that a follower can serve.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum FollowerRead {
    Get(Get),
    GetMany(GetMany),
    ScanPage(ScanPage),
    ScanPages(ScanPages),
}

impl FollowerRead {
    pub(super) async fn serve(self, leader: Leader<'_>) -> Result<Response, Refusal> {
        Ok(match self {
            Self::Get(read) => Response::Value(read.evaluate(leader).await?),
            Self::GetMany(read) => Response::Values(read.evaluate(leader).await?),
            Self::ScanPage(read) => Response::Rows(read.evaluate(leader).await?),
            Self::ScanPages(read) => Response::Pages(read.evaluate(leader).await?),
        })
    }

    pub(crate) fn first_key(&self) -> Option<&Bytes> {
        match self {
            Self::Get(read) => Some(&read.key),
            Self::GetMany(read) => read.keys.first(),
            Self::ScanPage(read) => Some(&read.span.start),
            Self::ScanPages(read) => read.0.first().map(|page| &page.span.start),
        }
    }
}

/// A read from a node with a follower. The reply is `None` if that follower has every commit up to `at`, so that it
/// serves this read and all later ones at `at`. Needs [`crate::Feature::BatchedReads`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReadOrClose {
    pub(crate) read: FollowerRead,
    pub(crate) at: Timestamp,
    /// The index of the follower's last applied entry.
    pub(crate) applied: u64,
}

impl Evaluate for ReadOrClose {
    type Reply = Option<Box<Response>>;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        if let Some(key) = self.read.first_key()
            && leader.replica.is_closed_by(self.at, self.applied)
        {
            // Each key counts as if the leader had read it, so that placement sees this node's whole demand.
            let keys = match &self.read {
                FollowerRead::GetMany(read) => &read.keys[..],
                _ => std::slice::from_ref(key),
            };
            let load = &leader.replica.state().load;
            keys.iter().for_each(|key| load.note_read(key));
            return Ok(None);
        }
        Ok(Some(Box::new(self.read.serve(leader).await?)))
    }
}

/// Estimates the storage size of a span.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MeasureSpan(pub(crate) Span);

impl Evaluate for MeasureSpan {
    type Reply = StoredBytes;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader.replica.stored_bytes(self.0).await
    }
}
