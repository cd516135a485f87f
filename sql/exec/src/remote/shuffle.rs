//! Runs a [`Shuffled`] plan: producer fragments scan and partition rows, consumer fragments process them.
//!
//! The gateway opens the producers, then one consumer per partition. Consumers pull pages directly from the
//! producers, so only their output passes through the gateway. The gateway renews the producers' leases and
//! closes them.
//!
//! A *side* is one shuffled scan: a join has two, an aggregate one. The *gateway* is the node of the session
//! that runs the statement.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arrow::datatypes::SchemaRef;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::future::try_join_all;
use futures::stream::{self, StreamExt};
use pontoon_base::error::SqlError;
use pontoon_kv::NodeId;

use super::SqlPeers;
use super::distributed_scan::{DistributedScan, Placement};
use super::distribution::Shuffled;
use super::fetch::{Batches, RemoteFragment, SharedReadState, ask, lost, open_later};
use super::lease::Renewal;
use super::serve::{FragmentId, PeerRequest};
use super::wire::{Reply, encode};
use crate::context::NodeResources;
use crate::error::into_datafusion;
use crate::remote::fragment::{ExchangeInput, PlanFragment};
use crate::remote::operators::AggregateStage;
use crate::remote::stats::FragmentReport;
use crate::rows::Executor;
use crate::vector::operators::CustomExec;

/// An operator that gathers the output of all consumers, in any order.
pub fn shuffle(
    executor: &Executor,
    shuffled: Shuffled,
    schema: SchemaRef,
) -> Arc<dyn ExecutionPlan> {
    let (node_resources, stream_schema) =
        (Arc::clone(&executor.cx.node_resources), Arc::clone(&schema));
    let shuffled = Arc::new(shuffled);
    let start = move |_: Vec<SendableRecordBatchStream>| {
        let (node_resources, schema) = (Arc::clone(&node_resources), Arc::clone(&stream_schema));
        let shuffled = Arc::clone(&shuffled);
        let opened = async move {
            match open(&shuffled, &node_resources, &schema).await {
                Ok(batches) => batches,
                Err(error) => stream::once(async { Err(into_datafusion(error)) }).boxed(),
            }
        };
        let batches = stream::once(opened).flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&stream_schema),
            batches,
        )) as _)
    };
    CustomExec::plan("ShuffleExec", schema, Vec::new(), Arc::new(start))
}

/// An open producer.
struct OpenProducer {
    node: NodeId,
    id: FragmentId,
    fragment_stats: Option<Arc<FragmentReport>>,
    /// Index of the scan in [`Shuffled::sides`] that it runs.
    side: usize,
}

/// The producers. Dropping this closes them.
struct Producers {
    opened: Vec<OpenProducer>,
    sql_peers: SqlPeers,
    renewal: Option<Renewal>,
}

impl Producers {
    /// The node for a consumer: `planned` if it has accepted a producer and so is reachable, or else the
    /// gateway.
    fn place_consumer(&self, planned: NodeId) -> NodeId {
        let has_answered = self.opened.iter().any(|producer| producer.node == planned);
        if has_answered {
            planned
        } else {
            self.sql_peers.me
        }
    }
}

impl Drop for Producers {
    fn drop(&mut self) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        for opened in &self.opened {
            if let Ok(peer_request) = encode(&PeerRequest::Close(opened.id)) {
                // If the request is lost, the fragment's lease expires.
                runtime.spawn(self.sql_peers.transport.ask(opened.node, peer_request));
            }
        }
    }
}

/// Opens all fragments and returns the consumers' rows.
async fn open(
    shuffled: &Shuffled,
    node_resources: &Arc<NodeResources>,
    schema: &SchemaRef,
) -> Result<Batches, SqlError> {
    let sql_peers = &shuffled.sql_peers;
    let mut producers = Producers {
        opened: Vec::new(),
        sql_peers: sql_peers.clone(),
        renewal: None,
    };
    let mut from = Vec::new();
    for (side_index, side) in shuffled.sides.iter().enumerate() {
        let fragments = fragments_of(side).into_iter();
        let opened =
            fragments.map(|placed| open_producer(sql_peers, node_resources, placed, side_index));
        let opened = try_join_all(opened).await?;
        from.push(opened.iter().map(|b| (b.node, b.id)).collect::<Vec<_>>());
        producers.opened.extend(opened);
    }
    let leased: Vec<_> = from.iter().flatten().copied().collect();
    producers.renewal = Some(Renewal::start(sql_peers.clone(), leased));

    let read_state = SharedReadState {
        sql_peers: sql_peers.clone(),
        node_resources: Arc::clone(node_resources),
        txn: None,
        rows_read: Arc::default(),
        schema: Arc::clone(schema),
        full_scan_storage: None,
    };
    let each = shuffled.partitions.iter().zip(0..);
    let each =
        each.map(|(node, partition)| (producers.place_consumer(*node), partition..partition + 1));
    let mut partitions: Vec<(NodeId, Range<u32>)> = each.collect();
    if shuffled.operators.stage() == Some(AggregateStage::Final)
        && are_partials_small(sql_peers, &producers.opened).await?
    {
        let all = 0..u32::try_from(partitions.len()).unwrap_or(u32::MAX);
        partitions = vec![(sql_peers.me, all)];
    }
    let fragments = partitions.into_iter().map(|(node, partitions)| {
        open_later(
            &read_state,
            &remote_fragment(shuffled, &from, node, partitions),
        )
    });
    let rows = stream::select_all(fragments.collect::<Vec<_>>());
    let tables = shuffled.sides.iter().map(|side| SideScanStats {
        storage: side.operators.whole_table(),
        rows_read: Arc::clone(&side.rows_read),
        all: true,
    });
    let tables = tables.collect();
    let node_resources = Arc::clone(node_resources);
    let end = stream::once(async move {
        for table in finish(&mut producers, tables).await {
            if let Some(storage) = table.storage.filter(|_| table.all) {
                node_resources.note_count(storage, table.rows_read.load(Ordering::Relaxed));
            }
        }
        None
    });
    let all = rows.map(Some).chain(end);
    Ok(all.filter_map(futures::future::ready).boxed())
}

/// Whether every producer's partial aggregate is small, so that one node should merge them all.
async fn are_partials_small(
    sql_peers: &SqlPeers,
    fragments: &[OpenProducer],
) -> Result<bool, SqlError> {
    let requests = fragments.iter().map(|fragment| async move {
        match ask(
            sql_peers,
            fragment.node,
            &PeerRequest::IsAggregateSmall(fragment.id),
        )
        .await?
        {
            Ok((Reply::IsAggregateSmall(is_small), _)) => Ok(is_small),
            Ok((Reply::Refused(reason), _)) | Err(reason) => Err(lost(fragment.node, reason)),
            Ok(_) => Err(SqlError::internal(
                "a plan fragment sent an unexpected response",
            )),
        }
    });
    Ok(try_join_all(requests)
        .await?
        .into_iter()
        .all(|is_small| is_small))
}

/// Builds the consumer fragment for `partitions`. `from` lists the producers of each side.
fn remote_fragment(
    shuffled: &Shuffled,
    from: &[Vec<(NodeId, FragmentId)>],
    node: NodeId,
    partitions: Range<u32>,
) -> RemoteFragment {
    let exchanged = from.iter().map(|from| ExchangeInput::Shuffled {
        from: from.clone(),
        partitions: partitions.clone(),
    });
    let fragment_stats = shuffled.fragment_stats.as_ref();
    RemoteFragment {
        node,
        fragment: PlanFragment {
            operators: Arc::clone(&shuffled.operators),
            read_at: shuffled.read_at,
            returns_read_set: false,
            spans: Vec::new(),
            exchange_inputs: exchanged
                .chain(shuffled.exchange_inputs.iter().cloned())
                .collect(),
        },
        fallback: None,
        fragment_stats: fragment_stats
            .map(|fragment_stats| fragment_stats.add_fragment(node, Vec::new())),
    }
}

/// A producer that is not open yet: its node, its fragment, and its statistics for EXPLAIN (DIST).
type Producer = (NodeId, PlanFragment, Option<Arc<FragmentReport>>);

/// The producers of a side, including the local one.
fn fragments_of(side: &DistributedScan) -> Vec<Producer> {
    let local = side.local_fragment();
    let local = (!local.spans.is_empty()).then_some((side.sql_peers.me, local, None));
    let remote = side.remote_fragments().into_iter();
    let remote = remote.map(
        |(
            node,
            Placement {
                fragment,
                fragment_stats,
                ..
            },
        )| (node, fragment, fragment_stats),
    );
    remote.chain(local).collect()
}

/// Opens a producer on its node, or locally if that node refuses or does not respond.
async fn open_producer(
    sql_peers: &SqlPeers,
    node_resources: &NodeResources,
    (node, fragment, fragment_stats): Producer,
    side: usize,
) -> Result<OpenProducer, SqlError> {
    let id = node_resources.next_fragment_id();
    if let Some(fragment_stats) = &fragment_stats {
        fragment_stats.begin();
    }
    let peer_request = PeerRequest::Open(id, fragment);
    let mut opened = OpenProducer {
        node,
        id,
        fragment_stats,
        side,
    };
    let reason = match ask(sql_peers, node, &peer_request).await? {
        Ok((Reply::Page(_), _)) => return Ok(opened),
        Ok((Reply::Failed(failure), _)) => return Err(failure.into()),
        Ok((Reply::Refused(reason), _)) | Err(reason) => reason,
        Ok(_) => "it sent an unexpected response".to_owned(),
    };
    tracing::debug!(%node, reason, "a fragment runs locally instead");
    if let Some(fragment_stats) = opened.fragment_stats.take() {
        fragment_stats.fallback(&reason);
    }
    opened.node = sql_peers.me;
    match ask(sql_peers, sql_peers.me, &peer_request).await? {
        Ok((Reply::Page(_), _)) => Ok(opened),
        Ok((Reply::Failed(failure), _)) => Err(failure.into()),
        Ok((Reply::Refused(reason), _)) | Err(reason) => Err(lost(sql_peers.me, reason)),
        Ok(_) => Err(SqlError::internal(
            "a plan fragment sent an unexpected response",
        )),
    }
}

/// Scan statistics for one side's table.
struct SideScanStats {
    /// For a full scan, the table's id in keys: `rows_read` becomes that table's row count estimate.
    storage: Option<u32>,
    /// Table rows read by all producers.
    rows_read: Arc<AtomicUsize>,
    /// Every producer read its spans to the end.
    all: bool,
}

/// Collects the producers' statistics and closes them.
async fn finish(producers: &mut Producers, mut tables: Vec<SideScanStats>) -> Vec<SideScanStats> {
    let sql_peers = producers.sql_peers.clone();
    for opened in std::mem::take(&mut producers.opened) {
        let Some(table) = tables.get_mut(opened.side) else {
            continue;
        };
        match ask(&sql_peers, opened.node, &PeerRequest::Finish(opened.id)).await {
            Ok(Ok((Reply::Finished(finished), _))) => {
                let rows_read = usize::try_from(finished.rows_read).unwrap_or(usize::MAX);
                table.rows_read.fetch_add(rows_read, Ordering::Relaxed);
                table.all &= finished.all;
                if let Some(fragment_stats) = &opened.fragment_stats {
                    fragment_stats.shuffled(finished.rows, finished.bytes, finished.rows_read);
                }
            }
            _ => table.all = false,
        }
    }
    tables
}
