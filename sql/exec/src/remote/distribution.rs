//! [`Distribution`]: a distributed plan with its nodes assigned and broadcast inputs computed, ready to run.
//!
//! It is built from a [`Draft`]: the portion of a plan that can run as plan fragments, without nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use pontoon_base::error::SqlError;
use pontoon_kv::{Feature, NodeId, Timestamp};
use pontoon_plan::node::Plan;

use super::SqlPeers;
use super::distributed_scan::{DistributedScan, LeaderSpans};
use super::draft::{Base, Branch, Broadcasts, Draft};
use super::wire::encode_batches;
use crate::error::from_datafusion;
use crate::remote::fragment::ExchangeInput;
use crate::remote::operators::FragmentOperators;
use crate::remote::stats::DistributionReport;
use crate::rows::Executor;
use crate::vector::batch_size::bytes_of;
use crate::vector::translate::operator_for;

pub use super::draft::RequestedResult;

/// How a plan runs in parallel across nodes.
pub enum Distribution {
    /// Each node processes the ranges it leads.
    Scan(DistributedScan),
    /// Each node processes a partition of a shuffle.
    Shuffled(Shuffled),
}

/// A shuffle of table rows or partial aggregates, and the operators that consume each partition.
pub struct Shuffled {
    /// The operators run on each partition.
    pub operators: Arc<FragmentOperators>,
    /// The scans that feed the shuffle.
    pub sides: Vec<DistributedScan>,
    /// The node of each partition.
    pub partitions: Vec<NodeId>,
    /// The other nodes.
    pub sql_peers: SqlPeers,
    pub(super) read_at: Timestamp,
    /// The broadcast inputs of every consumer.
    pub(super) exchange_inputs: Vec<ExchangeInput>,
    pub(super) fragment_stats: Option<Arc<DistributionReport>>,
}

/// The spans that a draft's scans read, grouped by leader.
enum SpansByLeader {
    Scan(LeaderSpans),
    Shuffled(Vec<LeaderSpans>),
}

impl SpansByLeader {
    /// Resolves a draft's spans; `None` unless another node leads some of them.
    fn of(executor: &Executor, draft: &Draft<'_>, me: NodeId) -> Result<Option<Self>, SqlError> {
        let leader_spans = |draft: &Draft<'_>| match draft.base {
            Base::Scan(scan) => LeaderSpans::group_by_leader(executor, scan, me),
            Base::Shuffled(_) => Ok(None),
        };
        let spans = match &draft.base {
            Base::Scan(_) => leader_spans(draft)?.map(Self::Scan),
            Base::Shuffled(sides) => {
                let all: Vec<Option<LeaderSpans>> =
                    sides.iter().map(leader_spans).collect::<Result<_, _>>()?;
                all.into_iter().collect::<Option<_>>().map(Self::Shuffled)
            }
        };
        Ok(spans.filter(|spans| spans.others().next().is_some()))
    }

    /// The other nodes that lead some of the spans.
    fn others(&self) -> impl Iterator<Item = NodeId> {
        let leader_spans = match self {
            Self::Scan(leader_spans) => std::slice::from_ref(leader_spans),
            Self::Shuffled(all) => all.as_slice(),
        };
        leader_spans.iter().flat_map(LeaderSpans::others)
    }
}

/// Distributes a plan, if it is distributable and reads ranges led by other nodes. Executes the broadcast
/// inputs now.
pub async fn distribution(
    executor: &Arc<Executor>,
    plan: &Plan,
    wanted: RequestedResult,
) -> Result<Option<Distribution>, SqlError> {
    let mut broadcast_state = empty_broadcasts(executor);
    loop {
        let Some((sql_peers, draft, spans)) =
            draft_with_spans(executor, plan, &wanted, &broadcast_state)?
        else {
            return Ok(None);
        };
        if run_broadcast_inputs(executor, &draft, &mut broadcast_state).await? {
            executor
                .cx
                .measure(plan.id, |measured| measured.is_distributed = true);
            return distributed(executor, sql_peers, draft, spans, &broadcast_state).map(Some);
        }
    }
}

fn empty_broadcasts(executor: &Executor) -> Broadcasts {
    let cx = &executor.cx;
    Broadcasts::new(cx.txn.records_reads(), cx.broadcast_max_bytes)
}

/// A dry run of distribution, for EXPLAIN: records the fragments in the statistics and returns the plans of
/// the broadcast inputs. `None` if the plan is not distributed.
pub fn explain_distribution<'p>(
    executor: &Executor,
    plan: &'p Plan,
    wanted: RequestedResult,
) -> Result<Option<Vec<&'p Plan>>, SqlError> {
    let broadcast_state = empty_broadcasts(executor);
    let Some((sql_peers, draft, spans)) =
        draft_with_spans(executor, plan, &wanted, &broadcast_state)?
    else {
        return Ok(None);
    };
    let inputs = draft.broadcast_inputs().into_iter().map(|input| input.plan);
    let inputs = inputs.collect();
    // Assigning a fragment records it in the statistics.
    match distributed(executor, sql_peers, draft, spans, &broadcast_state)? {
        Distribution::Scan(distributed) if matches!(wanted, RequestedResult::Scan) => {
            drop(distributed.in_order())
        }
        Distribution::Scan(distributed) => drop(distributed.remote_fragments()),
        Distribution::Shuffled(shuffled) => {
            for side in &shuffled.sides {
                drop(side.remote_fragments());
            }
            if let Some(fragment_stats) = &shuffled.fragment_stats {
                for partition in &shuffled.partitions {
                    fragment_stats.add_fragment(*partition, Vec::new());
                }
            }
        }
    }
    Ok(Some(inputs))
}

/// The draft of a plan and the spans it reads.
fn draft_with_spans<'p>(
    executor: &Executor,
    plan: &'p Plan,
    wanted: &RequestedResult,
    broadcast_state: &Broadcasts,
) -> Result<Option<(SqlPeers, Draft<'p>, SpansByLeader)>, SqlError> {
    let cx = &executor.cx;
    // Only the session's node sees the transaction's writes, including schema changes. An executor with
    // exchange inputs runs a fragment, which is never distributed again.
    let may_distribute = cx.distribute
        && cx.txn.supports(Feature::NumericViews)
        && !cx.txn.has_writes()
        && !cx.catalog.is_uncommitted()
        && executor.exchange_inputs.is_empty();
    let Some(sql_peers) = cx.node_resources.sql_peers().filter(|_| may_distribute) else {
        return Ok(None);
    };
    let Some(draft) = Draft::of(plan, wanted.clone(), &cx.params, broadcast_state) else {
        return Ok(None);
    };
    let spans = SpansByLeader::of(executor, &draft, sql_peers.me)?;
    Ok(spans.map(|spans| (sql_peers, draft, spans)))
}

/// Executes the broadcast inputs. Returns false if one is too large, and records that in `broadcast_state`.
async fn run_broadcast_inputs(
    executor: &Arc<Executor>,
    draft: &Draft<'_>,
    broadcast_state: &mut Broadcasts,
) -> Result<bool, SqlError> {
    for input in draft.broadcast_inputs() {
        if broadcast_state.rows(&input).is_some() {
            continue;
        }
        match collect_broadcast(executor, input.plan).await? {
            Some(rows) => broadcast_state.set_rows(&input, rows),
            None => {
                broadcast_state.mark_large(&input);
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Executes a plan into an Arrow IPC stream; `None` if the result is too large to broadcast.
async fn collect_broadcast(
    executor: &Arc<Executor>,
    plan: &Plan,
) -> Result<Option<Bytes>, SqlError> {
    let exec = operator_for(executor, plan, &plan.columns).await?;
    let stream = exec.execute(0, executor.cx.node_resources.task_context());
    let mut stream = stream.map_err(from_datafusion)?;
    let (mut batches, mut bytes) = (Vec::new(), 0);
    while let Some(batch) = stream.next().await {
        executor.cx.eval.check_cancelled()?;
        let batch = batch.map_err(from_datafusion)?;
        bytes += bytes_of(&batch);
        if bytes > executor.cx.broadcast_max_bytes {
            return Ok(None);
        }
        batches.push(batch);
    }
    encode_batches(&batches).map(Some)
}

/// Assigns a draft's fragments to nodes. A shuffle has one partition on this node and one on each other
/// leader.
fn distributed(
    executor: &Executor,
    sql_peers: SqlPeers,
    draft: Draft<'_>,
    spans: SpansByLeader,
    broadcast_state: &Broadcasts,
) -> Result<Distribution, SqlError> {
    // Inputs are missing only in a dry run.
    let exchanged = |inputs: &[Branch<'_>]| -> Vec<ExchangeInput> {
        let rows = inputs
            .iter()
            .map(|input| broadcast_state.rows(input).cloned());
        rows.map(|rows| ExchangeInput::Rows(rows.unwrap_or_default()))
            .collect()
    };
    let partitions: BTreeSet<NodeId> = spans.others().chain([sql_peers.me]).collect();
    let Draft {
        operators,
        base,
        broadcasts: inputs,
    } = draft;
    let exchange_inputs = exchanged(&inputs);
    Ok(match (base, spans) {
        (Base::Shuffled(sides), SpansByLeader::Shuffled(leader_spans)) => {
            let partitions: Vec<NodeId> = partitions.into_iter().collect();
            let side = |mut side: Draft<'_>, leader_spans: LeaderSpans| {
                if let Some(shuffle) = &mut side.operators.shuffle {
                    shuffle.partitions = u32::try_from(partitions.len()).unwrap_or(u32::MAX);
                }
                let exchange_inputs = exchanged(&side.broadcasts);
                DistributedScan::new(
                    executor,
                    sql_peers.clone(),
                    side.operators,
                    leader_spans,
                    exchange_inputs,
                )
            };
            let sides = sides
                .into_iter()
                .zip(leader_spans)
                .map(|(draft, leader_spans)| side(draft, leader_spans));
            let sides = sides.collect::<Result<_, _>>()?;
            let fragment_stats = executor.cx.fragment_stats.as_ref();
            let read = Arc::default();
            let fragment_stats = fragment_stats.map(|fragment_stats| {
                fragment_stats.open(operators.title(), sql_peers.me, Vec::new(), &read)
            });
            Distribution::Shuffled(Shuffled {
                operators: Arc::new(operators),
                sides,
                partitions,
                sql_peers,
                read_at: executor.cx.txn.read_timestamp(),
                exchange_inputs,
                fragment_stats,
            })
        }
        (Base::Scan(_), SpansByLeader::Scan(scanned)) => Distribution::Scan(DistributedScan::new(
            executor,
            sql_peers,
            operators,
            scanned,
            exchange_inputs,
        )?),
        _ => return Err(SqlError::internal("fragment input and spans do not match")),
    })
}
