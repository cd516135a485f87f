//! The wire form of range requests and their replies, and the trait [`Evaluate`] that executes a request. New
//! variants go last: they are encoded by position.

use std::sync::Arc;

use bytes::Bytes;
use pontoon_raft::LogPosition;
use serde::{Deserialize, Serialize};

use crate::concurrency::{LockInfo, Owner};
use crate::mvcc::{Outcome, WrittenPage};
use crate::oracle::{OracleReading, TimestampSource};
use crate::range::{
    ClaimRequest, DeferredLocks, FrozenRange, LoadRequest, LockRequest, Locked, MergeOutcome,
    OutboxPage, PrefetchRequest, PrefetchedRow, PrewriteRequest, Prewritten, Probe, Refusal,
    ReleaseClaims, Replica, SamplePage, Status, StoredBytes,
};
use crate::requests::{
    CheckCurrent, CleanUp, CloseLink, CloseTimestamp, CombinedRead, CombinedReply, CommitInRange,
    CommitReceipt, CommitWithReads, Decide, DecideMerge, FinishPrewrites, Freeze, Get, GetMany,
    GetWriter, HasLink, HeartbeatTxn, JointPrewrite, LastWritten, ListBlockers, ListCommitted,
    ListWriters, ListWritten, MeasureSpan, OtherRanges, ProbeKey, PushTxn, RaiseMinCommit,
    ReadOrClose, ReleaseLocks, RemoveRecord, ResolveIntents, RowPage, SampleSpan, ScanPage,
    ScanPages, SplitRange, TimedPrewrite, Unfreeze, Validate,
};
use crate::timestamp::Timestamp;

/// The replica that evaluates a request, with its node's source of timestamps and way to other ranges.
#[derive(Clone, Copy)]
pub(crate) struct Leader<'a> {
    pub(crate) replica: &'a Replica,
    pub(crate) timestamps: &'a Arc<dyn TimestampSource>,
    pub(crate) others: &'a dyn OtherRanges,
}

/// What a request does. It may be evaluated twice, and after its sender has given up.
pub(crate) trait Evaluate {
    type Reply;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal>;
}

/// A request with a wire form.
pub(crate) trait RangeRequest: Evaluate + Into<Request> {
    /// The reply in `response`; `None` if it has another type.
    fn reply(response: Response) -> Option<Self::Reply>;
}

/// Any request to a range.
#[expect(missing_docs, reason = "the payloads are documented")]
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    Get(Get),
    GetMany(GetMany),
    ScanPage(ScanPage),
    Validate(Validate),
    LastWritten(LastWritten),
    Commit(CommitInRange),
    Prewrite(PrewriteRequest),
    Decide(Decide),
    PushTxn(PushTxn),
    ProbeKey(ProbeKey),
    FinishPrewrites(FinishPrewrites),
    CloseTimestamp(CloseTimestamp),
    RaiseMinCommit(RaiseMinCommit),
    HeartbeatTxn(HeartbeatTxn),
    ResolveIntents(ResolveIntents),
    RemoveRecord(RemoveRecord),
    SplitRange(SplitRange),
    Freeze(Freeze),
    DecideMerge(DecideMerge),
    Unfreeze(Unfreeze),
    Lock(LockRequest),
    Prefetch(PrefetchRequest),
    ReleaseLocks(ReleaseLocks),
    ListBlockers(ListBlockers),
    MeasureSpan(MeasureSpan),
    GetWriter(GetWriter),
    ScanPages(ScanPages),
    SampleSpan(SampleSpan),
    ReadOrClose(ReadOrClose),
    ListWriters(ListWriters),
    Load(LoadRequest),
    ListWritten(ListWritten),
    CommitWithReads(CommitWithReads),
    JointPrewrite(JointPrewrite),
    CombinedRead(CombinedRead),
    CheckCurrent(CheckCurrent),
    CloseLink(CloseLink),
    HasLink(HasLink),
    CheckLocks(DeferredLocks),
    TimedPrewrite(TimedPrewrite),
    CleanUp(CleanUp),
    ListCommitted(ListCommitted),
    Claim(ClaimRequest),
    ReleaseClaims(ReleaseClaims),
}

/// Any reply of a range.
#[expect(missing_docs, reason = "the requests document their replies")]
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Response {
    Value(Option<Bytes>),
    Rows(RowPage),
    Values(Vec<Option<Bytes>>),
    Timestamps(Vec<Option<Timestamp>>),
    Committed(Timestamp),
    Prewritten(Prewritten),
    /// Whether the transaction committed or was rolled back.
    Ending(Outcome),
    Status(Status),
    Probe(Probe),
    /// A closed timestamp, and the log entry that a follower must apply before it serves reads up to it.
    Closed((Timestamp, Option<LogPosition>)),
    /// The key at which intent resolution resumes; `None` if no intents remain.
    Resolved(Option<Bytes>),
    Done(()),
    Frozen(FrozenRange),
    MergeOutcome(MergeOutcome),
    Locked(Vec<Locked>),
    Prefetched(Vec<PrefetchedRow>),
    Blockers(Vec<Owner>),
    Stored(StoredBytes),
    Writer(Option<Timestamp>),
    Pages(Vec<RowPage>),
    Sample(SamplePage),
    Read(Option<Box<Response>>),
    Writers(Vec<LockInfo>),
    Loaded(bool),
    Written(WrittenPage),
    Receipt(CommitReceipt),
    Combined(CombinedReply),
    Outbox(OutboxPage),
    HasLink(bool),
    TimedPrewritten((Prewritten, Option<OracleReading>)),
    /// Whether each step is complete.
    CleanedUp(Vec<bool>),
}

/// Pairs each variant of [`Request`] with the variant of [`Response`] that carries its reply.
macro_rules! replies {
    ($($variant:ident($request:ty) -> $response:ident,)*) => {
        impl Request {
            /// Evaluates the request.
            pub(crate) async fn evaluate(self, leader: Leader<'_>) -> Result<Response, Refusal> {
                Ok(match self {
                    $(Self::$variant(request) => Response::$response(request.evaluate(leader).await?),)*
                })
            }
        }

        $(impl From<$request> for Request {
            fn from(request: $request) -> Self {
                Self::$variant(request)
            }
        }

        impl RangeRequest for $request {
            fn reply(response: Response) -> Option<Self::Reply> {
                match response {
                    Response::$response(reply) => Some(reply),
                    _ => None,
                }
            }
        })*
    };
}

replies! {
    Get(Get) -> Value,
    GetMany(GetMany) -> Values,
    ScanPage(ScanPage) -> Rows,
    Validate(Validate) -> Done,
    LastWritten(LastWritten) -> Timestamps,
    Commit(CommitInRange) -> Committed,
    Prewrite(PrewriteRequest) -> Prewritten,
    Decide(Decide) -> Ending,
    PushTxn(PushTxn) -> Status,
    ProbeKey(ProbeKey) -> Probe,
    FinishPrewrites(FinishPrewrites) -> Done,
    CloseTimestamp(CloseTimestamp) -> Closed,
    RaiseMinCommit(RaiseMinCommit) -> Done,
    HeartbeatTxn(HeartbeatTxn) -> Done,
    ResolveIntents(ResolveIntents) -> Resolved,
    RemoveRecord(RemoveRecord) -> Done,
    SplitRange(SplitRange) -> Done,
    Freeze(Freeze) -> Frozen,
    DecideMerge(DecideMerge) -> MergeOutcome,
    Unfreeze(Unfreeze) -> Done,
    Lock(LockRequest) -> Locked,
    Prefetch(PrefetchRequest) -> Prefetched,
    ReleaseLocks(ReleaseLocks) -> Done,
    ListBlockers(ListBlockers) -> Blockers,
    MeasureSpan(MeasureSpan) -> Stored,
    GetWriter(GetWriter) -> Writer,
    ScanPages(ScanPages) -> Pages,
    SampleSpan(SampleSpan) -> Sample,
    ReadOrClose(ReadOrClose) -> Read,
    ListWriters(ListWriters) -> Writers,
    Load(LoadRequest) -> Loaded,
    ListWritten(ListWritten) -> Written,
    CommitWithReads(CommitWithReads) -> Receipt,
    JointPrewrite(JointPrewrite) -> Receipt,
    CombinedRead(CombinedRead) -> Combined,
    CheckCurrent(CheckCurrent) -> Done,
    CloseLink(CloseLink) -> Outbox,
    HasLink(HasLink) -> HasLink,
    CheckLocks(DeferredLocks) -> Done,
    TimedPrewrite(TimedPrewrite) -> TimedPrewritten,
    CleanUp(CleanUp) -> CleanedUp,
    ListCommitted(ListCommitted) -> Written,
    Claim(ClaimRequest) -> Done,
    ReleaseClaims(ReleaseClaims) -> Done,
}

impl Request {
    /// Marks the request as a retry of an attempt that may have been executed.
    pub(crate) fn mark_retry(&mut self) {
        if let Self::Commit(commit) | Self::CommitWithReads(CommitWithReads { commit, .. }) = self {
            commit.is_retry = true;
        }
    }

    /// Approximate bytes that it writes.
    pub(crate) fn written_bytes(&self) -> u64 {
        match self {
            Self::Commit(commit) | Self::CommitWithReads(CommitWithReads { commit, .. }) => {
                commit.request.bytes()
            }
            Self::JointPrewrite(request) => request.writes.intent_bytes(&request.primary),
            Self::Prewrite(request) | Self::TimedPrewrite(TimedPrewrite(request)) => {
                request.bytes()
            }
            Self::Load(request) => request.rows.packed.len() as u64,
            _ => 0,
        }
    }

    /// Whether it commits a transaction, so that an unknown outcome must be reported as ambiguous.
    pub(crate) fn decides(&self) -> bool {
        matches!(
            self,
            Self::Commit(_) | Self::Decide(_) | Self::CommitWithReads(_) | Self::JointPrewrite(_)
        )
    }
}
