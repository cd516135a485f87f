//! An in-process network with fault injection.
//!
//! Latency and losses are drawn from a seed, so runs on a paused single-threaded runtime are deterministic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::clock::runtime_now;
use crate::host::Host;
use crate::ids::NodeId;
use crate::transport::{Envelope, Reply, Request, Transport, TransportError};

/// The properties of a one-way link between two nodes.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Link {
    /// The link is down; sends fail immediately.
    pub down: bool,
    /// Fraction of messages and replies that are silently dropped.
    pub loss: f64,
    /// The minimum latency of a message or reply.
    pub delay_min: Duration,
    /// The maximum latency.
    pub delay_max: Duration,
    /// Bandwidth for log entries and snapshot chunks, which queue in order; 0 is unlimited. Other messages
    /// bypass the queue.
    pub bytes_per_ms: u64,
}

impl Default for Link {
    fn default() -> Self {
        Self {
            down: false,
            loss: 0.0,
            delay_min: Duration::ZERO,
            delay_max: Duration::ZERO,
            bytes_per_ms: 0,
        }
    }
}

/// A network within one process.
pub struct MemoryNetwork {
    state: Mutex<State>,
}

struct State {
    rng: SmallRng,
    hosts: BTreeMap<NodeId, Host>,
    default_link: Link,
    links: BTreeMap<(NodeId, NodeId), Link>,
    /// When each bandwidth-limited link finishes transmitting its queue.
    busy_until: BTreeMap<(NodeId, NodeId), Instant>,
    sent: u64,
}

/// The delays and losses drawn for one message.
struct Delivery {
    /// The recipient; `None` if the link is down or the node is disconnected.
    host: Option<Host>,
    delay: Duration,
    reply_delay: Duration,
    lost: bool,
    reply_lost: bool,
}

impl MemoryNetwork {
    /// A network without hosts and faults.
    pub fn new(seed: u64) -> Arc<Self> {
        let state = State {
            rng: SmallRng::seed_from_u64(seed),
            hosts: BTreeMap::new(),
            default_link: Link::default(),
            links: BTreeMap::new(),
            busy_until: BTreeMap::new(),
            sent: 0,
        };
        Arc::new(Self {
            state: Mutex::new(state),
        })
    }

    /// Connects `host`, which runs the replicas of `node`, replacing the node's previous host.
    pub fn connect(&self, node: NodeId, host: Host) {
        self.state.lock().hosts.insert(node, host);
    }

    /// Takes a node off the network, as when its process has died.
    pub fn disconnect(&self, node: NodeId) {
        self.state.lock().hosts.remove(&node);
    }

    /// Sets the properties of all links without an override.
    pub fn set_default_link(&self, link: Link) {
        self.state.lock().default_link = link;
    }

    /// Overrides the link from `from` to `to`.
    pub fn set_link(&self, from: NodeId, to: NodeId, link: Link) {
        self.state.lock().links.insert((from, to), link);
    }

    /// Cuts a node off from all others, in both directions.
    pub fn isolate(&self, node: NodeId) {
        let mut state = self.state.lock();
        let others: Vec<_> = state
            .hosts
            .keys()
            .copied()
            .filter(|other| *other != node)
            .collect();
        for other in others {
            let down = Link {
                down: true,
                ..state.default_link
            };
            state.links.insert((node, other), down);
            state.links.insert((other, node), down);
        }
    }

    /// How many messages were sent, whether they arrived or not.
    pub fn sent(&self) -> u64 {
        self.state.lock().sent
    }

    /// Removes all link overrides.
    pub fn heal(&self) {
        self.state.lock().links.clear();
    }

    fn plan_delivery(&self, envelope: &Envelope) -> Delivery {
        let mut state = self.state.lock();
        state.sent += 1;
        let (from, to) = (envelope.from.node_store.node, envelope.to.node_store.node);
        let outbound = state
            .links
            .get(&(from, to))
            .copied()
            .unwrap_or(state.default_link);
        let inbound = state
            .links
            .get(&(to, from))
            .copied()
            .unwrap_or(state.default_link);
        let host = if outbound.down {
            None
        } else {
            state.hosts.get(&to).cloned()
        };
        Delivery {
            host,
            delay: state.draw_delay(outbound) + state.queue((from, to), outbound, envelope),
            reply_delay: state.draw_delay(inbound),
            lost: state.draw_loss(outbound),
            reply_lost: inbound.down || state.draw_loss(inbound),
        }
    }
}

impl State {
    fn draw_delay(&mut self, link: Link) -> Duration {
        if link.delay_max <= link.delay_min {
            return link.delay_min;
        }
        self.rng.random_range(link.delay_min..link.delay_max)
    }

    /// The queueing and transmission delay of a message.
    fn queue(&mut self, endpoints: (NodeId, NodeId), link: Link, envelope: &Envelope) -> Duration {
        let bytes = match &envelope.body {
            Request::Append(append) => append
                .entries
                .iter()
                .map(|e| e.payload.bytes())
                .sum::<usize>(),
            Request::Snapshot(chunk) => chunk.data.len(),
            _ => 0,
        };
        let Some(time_ms) = (bytes as u64).checked_div(link.bytes_per_ms) else {
            return Duration::ZERO;
        };
        if bytes == 0 {
            return Duration::ZERO;
        }
        let now = runtime_now();
        let idle_at = self.busy_until.entry(endpoints).or_insert(now);
        *idle_at = (*idle_at).max(now) + Duration::from_millis(time_ms);
        idle_at.saturating_duration_since(now)
    }

    fn draw_loss(&mut self, link: Link) -> bool {
        link.loss > 0.0 && self.rng.random_bool(link.loss.min(1.0))
    }
}

impl Transport for MemoryNetwork {
    fn send(
        &self,
        envelope: Envelope,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Reply, TransportError>> {
        let delivery = self.plan_delivery(&envelope);
        Box::pin(async move {
            let Some(host) = delivery.host else {
                return Err(TransportError::Unreachable {
                    reason: "link is down".to_owned(),
                });
            };
            let exchange = async {
                if delivery.lost {
                    return futures::future::pending().await;
                }
                pause(delivery.delay).await;
                let reply = host.handle(envelope).await;
                if delivery.reply_lost {
                    return futures::future::pending().await;
                }
                pause(delivery.reply_delay).await;
                reply.map_err(TransportError::from)
            };
            let answer = tokio::time::timeout(timeout, exchange).await;
            answer.unwrap_or(Err(TransportError::Timeout))
        })
    }
}

async fn pause(delay: Duration) {
    if delay > Duration::ZERO {
        tokio::time::sleep(delay).await;
    }
}
