//! Reads that save a further request. Both need [`crate::Feature::CombinedReads`].

use std::slice::from_ref;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::concurrency::ReadSpan;
use crate::keys::{self, Key, Value};
use crate::range::{ReadEntry, Refusal, Replica};
use crate::requests::{Evaluate, FollowerRead, Leader, Response, RowPage, ScanPage};
use crate::timestamp::Timestamp;

/// With more index entries, a reply has none of their rows.
const ROWS_MAX: usize = 256;
/// The rows of a reply end at this size.
const ROW_BYTES_MAX: usize = 256 << 10;

/// Fails with a conflict unless the reads are current: nothing has been committed in their spans since, or is about to be.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CheckCurrent(pub(crate) Vec<ReadEntry>);

impl Evaluate for CheckCurrent {
    type Reply = ();

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        Box::pin(leader.replica.check_current(&self.0, &**leader.timestamps)).await
    }
}

/// What a [`CombinedRead`] does besides its read.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ReadExtras {
    /// Set if it reads index entries: the key of a row is this prefix followed by an entry's value.
    pub(crate) row_key_prefix: Option<Bytes>,
    /// It fails as [`CheckCurrent`] does.
    pub(crate) must_be_current: bool,
}

/// A read with its [`ReadExtras`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CombinedRead {
    pub(crate) read: FollowerRead,
    pub(crate) extras: ReadExtras,
    pub(crate) at: Timestamp,
    /// The index of the last entry that the sender's follower has applied, if it has one.
    pub(crate) applied: Option<u64>,
}

/// The reply to a [`CombinedRead`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CombinedReply {
    pub(crate) response: Box<Response>,
    /// Rows of the index entries, as far as the range has them at hand.
    pub(crate) rows: Vec<(Key, Option<Value>)>,
    /// The reads that were checked.
    pub(crate) current: Vec<ReadEntry>,
    /// The sender's follower has every commit up to the read's timestamp.
    pub(crate) is_closed: bool,
}

/// The spans that the response to a read covers, and the values in it.
fn contents<'a>(read: &FollowerRead, response: &'a Response) -> (Vec<ReadSpan>, Vec<&'a Value>) {
    let of_keys = |keys: &[Key], values: &'a [Option<Value>]| {
        let keys = keys.iter().take(values.len()).cloned();
        let values = values.iter().flatten();
        (keys.map(ReadSpan::Point).collect(), values.collect())
    };
    let of_scans = |scans: &[ScanPage], pages: &'a [RowPage]| {
        let spans = scans.iter().zip(pages);
        let spans = spans.map(|(scan, page)| page.covered(scan.span.clone(), scan.reverse));
        let values = pages.iter().flat_map(|page| &page.rows);
        let values = values.map(|(_, value)| value);
        (spans.map(ReadSpan::Range).collect(), values.collect())
    };
    match (read, response) {
        (FollowerRead::Get(get), Response::Value(value)) => {
            of_keys(from_ref(&get.key), from_ref(value))
        }
        (FollowerRead::GetMany(get), Response::Values(values)) => of_keys(&get.keys, values),
        (FollowerRead::ScanPage(scan), Response::Rows(page)) => {
            of_scans(from_ref(scan), from_ref(page))
        }
        (FollowerRead::ScanPages(scans), Response::Pages(pages)) => of_scans(&scans.0, pages),
        _ => Default::default(),
    }
}

/// The rows of the first index entries, up to one that another range holds or that needs a wait.
fn rows_of(
    replica: &Replica,
    prefix: &[u8],
    entries: &[&Value],
    at: Timestamp,
) -> Vec<(Key, Option<Value>)> {
    let mut bytes = 0;
    let row = |entry: &&Value| {
        let key = Key::from([prefix, entry].concat());
        let value = keys::is_within_limit(&key)
            .then(|| replica.try_get(&key, at))??
            .ok()?;
        bytes += value.as_ref().map_or(0, Value::len);
        (bytes <= ROW_BYTES_MAX).then_some((key, value))
    };
    entries.iter().map_while(row).collect()
}

impl CombinedRead {
    async fn serve(self, leader: Leader<'_>) -> Result<CombinedReply, Refusal> {
        let (replica, at) = (leader.replica, self.at);
        let response = Box::new(self.read.clone().serve(leader).await?);
        let (spans, values) = contents(&self.read, &response);
        let rows = match &self.extras.row_key_prefix {
            Some(prefix) if values.len() <= ROWS_MAX => rows_of(replica, prefix, &values, at),
            _ => Vec::new(),
        };
        let mut current = Vec::new();
        if self.extras.must_be_current {
            let rows = rows.iter().map(|(key, _)| ReadSpan::Point(key.clone()));
            current.extend(
                spans
                    .into_iter()
                    .chain(rows)
                    .map(|span| ReadEntry { span, at }),
            );
            replica
                .check_current(&current, &**leader.timestamps)
                .await?;
        }
        Ok(CombinedReply {
            response,
            rows,
            current,
            is_closed: self
                .applied
                .is_some_and(|applied| replica.is_closed_by(at, applied)),
        })
    }
}

impl Evaluate for CombinedRead {
    type Reply = CombinedReply;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        Box::pin(self.serve(leader)).await
    }
}
