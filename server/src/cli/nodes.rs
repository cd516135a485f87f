//! `pontoon node`: inspects and administers the nodes of a cluster over RPC.
//!
//! The *overview* of nodes and ranges comes from the *coordinator*, the node that leads the range with the
//! cluster metadata. A *diagnosis* is the contacted node's own view, available without a quorum.
//!
//! A node's `row` is its record in the cluster metadata.

use std::time::Duration;

use pontoon_kv::cluster::{
    Call, CallAnswer, ClusterVersion, NodeState, NodeStatus, Overview, Topic, WatchRequest,
};
use pontoon_kv::{Feature, Timestamp};
use pontoon_raft::NodeId;

use super::args::{NodeAction, NodeCommand};
use super::contact::{Contact, POLL_INTERVAL, block_on, parse_node_id, print_flushed};
use crate::admin::cluster;
use crate::certs::JoinToken;
use crate::node::Failure;

/// Timeout for reading the cluster version.
const VERSION_TIME_MAX: Duration = Duration::from_secs(2);

/// Runs the command and prints its result.
pub(super) fn run(command: &NodeCommand) -> Result<(), Failure> {
    block_on(execute(command))
}

async fn execute(command: &NodeCommand) -> Result<(), Failure> {
    let contact = Contact::new(&command.contact)?;
    match &command.what {
        NodeAction::Ls => match contact.fetch_overview().await {
            Err(Failure::NoMajority(diagnosis)) => {
                print_flushed(&cluster::nodes(&diagnosis.view, &diagnosis.troubles));
                return Err(Failure::NoMajority(diagnosis));
            }
            overview => {
                let (view, diagnosis) = (overview?.view, contact.diagnosis().await);
                print_flushed(&cluster::nodes(
                    &view,
                    &diagnosis.unwrap_or_default().troubles,
                ));
            }
        },
        NodeAction::Status => contact.status().await?,
        NodeAction::Token { ttl } => contact.token(*ttl).await?,
        NodeAction::Drain => match contact.ask(Call::Drain).await? {
            CallAnswer::Drained(0) => print_flushed("the node no longer leads any range\n"),
            CallAnswer::Drained(left) => print_flushed(&format!(
                "the node still leads {left} ranges: no other replica is available to lead\n"
            )),
            _ => return Err(contact.unexpected_response()),
        },
        NodeAction::Decommission { node } => contact.decommission(parse_node_id(node)?).await?,
        NodeAction::Recommission { node } => contact.recommission(parse_node_id(node)?).await?,
    }
    Ok(())
}

impl Contact {
    /// Prints the contacted node's diagnosis, the nodes and, if there is a coordinator, the ranges.
    async fn status(&self) -> Result<(), Failure> {
        let overview = match self.fetch_overview().await {
            Err(Failure::NoMajority(diagnosis)) => {
                print_flushed(&format!(
                    "{}\n{}",
                    diagnosis.lines(),
                    cluster::nodes(&diagnosis.view, &diagnosis.troubles)
                ));
                let ranges = diagnosis
                    .unavailable
                    .iter()
                    .map(|(range, _)| range.to_string());
                let ranges: Vec<String> = ranges.collect();
                print_flushed(&format!(
                    "\nranges without a majority: {}\n",
                    ranges.join(", ")
                ));
                let message = format!("no majority: this is the local view of {}", diagnosis.node);
                return Err(Failure::Message(message));
            }
            overview => overview?,
        };
        let version = self.cluster_version(&overview).await;
        let (mut view, mut troubles) = (overview.view, Default::default());
        if let Some(mut diagnosis) = self.diagnosis().await {
            diagnosis.omit_removed(&view);
            print_flushed(&format!("{}\n", diagnosis.lines()));
            // A new coordinator initially assumes that all nodes are alive.
            for status in &mut view.nodes {
                status.alive &= !diagnosis
                    .silent_since
                    .contains_key(&status.row.node_store.node);
            }
            troubles = diagnosis.troubles;
        }
        if version.is_some_and(|version| version.supports(Feature::Clocks))
            && let Ok(clocks) = self.clock_status(Call::Clock).await
            && !clocks.lines().is_empty()
        {
            print_flushed(&format!("{}\n", clocks.lines()));
        }
        print_flushed(&cluster::nodes(&view, &troubles));
        if let Some(version) = version {
            print_flushed(&format!("\n{}", cluster::version(version, &view)));
        }
        let spans = overview
            .ranges
            .iter()
            .map(|range| range.descriptor.span.clone());
        let (names, _naming_error) = self.names(spans.collect()).await;
        print_flushed(&format!("\n{}", cluster::ranges(&overview.ranges, &names)));
        print_flushed(&cluster::non_data_nodes_with_replicas(&view));
        if !overview.stuck.is_empty() {
            print_flushed(&format!("\n{}", cluster::stuck(&overview.stuck)));
        }
        Ok(())
    }

    /// The replicated cluster version; `None` if the coordinator does not answer in time.
    pub(super) async fn cluster_version(&self, overview: &Overview) -> Option<ClusterVersion> {
        let call = Call::Watch(WatchRequest {
            topics: vec![Topic::Settings],
            since: Timestamp::ZERO,
            wait_ms: 0,
        });
        let answer = tokio::time::timeout(VERSION_TIME_MAX, self.call_coordinator(overview, call));
        let Ok(Ok(Some(CallAnswer::Watched(settings)))) = answer.await else {
            return None;
        };
        let mut settings = settings.events.iter();
        let stored = settings.find(|setting| setting.id() == ClusterVersion::SETTING);
        ClusterVersion::decode(stored.and_then(|setting| setting.value.as_deref())).ok()
    }

    /// Cancels a decommission, or a drain (the transfer of a node's leaderships to other nodes).
    async fn recommission(&self, node: NodeId) -> Result<(), Failure> {
        let state = NodeState::Active;
        self.ask(Call::SetNodeState { node, state }).await?;
        // A drain is state of the drained node, not cluster metadata, so that node needs the call too.
        let mut statuses = self.fetch_overview().await?.view.nodes.into_iter();
        let alive = statuses.find(|other| other.row.node_store.node == node && other.alive);
        if let Some(status) = alive {
            // The overview shows a drain only after the node's next heartbeat, so the call is made in any case.
            let call = Call::SetNodeState { node, state };
            let undrained = self.ask_at(&status.row.rpc, call).await;
            if status.stopping {
                undrained?;
            }
        }
        print_flushed(&format!("{node} accepts replicas again\n"));
        Ok(())
    }

    /// Generates a join token and prints it. The cluster receives only the hash of its secret.
    async fn token(&self, ttl: Duration) -> Result<(), Failure> {
        let loaded_cert = self.loaded_cert.as_ref().ok_or_else(|| {
            Failure::Message(
                "nodes that run with --insecure are joined without a token: give a new one \
                 --insecure and --join HOST:PORT"
                    .to_owned(),
            )
        })?;
        let token = JoinToken::generate(loaded_cert.authority()).map_err(Failure::Message)?;
        let call = Call::StoreToken {
            hash: JoinToken::hash(token.secret()),
            ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
        };
        match self.ask(call).await? {
            CallAnswer::Done => print_flushed(&format!("{token}\n")),
            _ => return Err(self.unexpected_response()),
        }
        Ok(())
    }

    /// Decommissions a node and prints the progress.
    async fn decommission(&self, node: NodeId) -> Result<(), Failure> {
        let state = NodeState::Leaving;
        self.ask(Call::SetNodeState { node, state }).await?;
        let mut last_printed = String::new();
        loop {
            let overview = self.fetch_full_overview().await?;
            let is_target = |status: &&NodeStatus| status.row.node_store.node == node;
            // A new coordinator's overview has gaps at first: key spans that no leader has reported. Until
            // it is complete, the node must not be assumed empty.
            let is_complete = overview.gaps().is_empty();
            let status = overview.view.nodes.iter().find(is_target);
            let Some(status) = status.filter(|_| is_complete) else {
                let progress_line = "not all nodes and ranges are reported yet\n";
                if progress_line != last_printed {
                    print_flushed(progress_line);
                    progress_line.clone_into(&mut last_printed);
                }
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            };
            let memberships = overview.memberships_of(node);
            if cluster::is_vacated(&overview, status) {
                break;
            }
            let mut progress_line = format!(
                "{node} holds {} replicas, is a member of {memberships} ranges and leads {}\n",
                status.replicas, status.leads
            );
            if !overview.stuck.is_empty() {
                progress_line.push_str(&cluster::stuck(&overview.stuck));
                progress_line.push_str(&format!(
                    "Add a node that can hold them, or cancel with: pontoon node recommission {node}\n"
                ));
            }
            if progress_line != last_printed {
                print_flushed(&progress_line);
                last_printed = progress_line;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let state = NodeState::Gone;
        self.ask(Call::SetNodeState { node, state }).await?;
        print_flushed(&format!(
            "{node} was removed from the cluster; its process exits, and its directory can be removed\n"
        ));
        Ok(())
    }
}
