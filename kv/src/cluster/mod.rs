//! Cluster metadata and messages: node membership, addresses, liveness, placement rules and watches.
//!
//! ```text
//! new node --Join--> any node             a row in the system range, and a node id
//! node --Heartbeat(Report)--> coordinator (leader of range 1)      tracks liveness, plans replica moves
//!      <------View-----------             node addresses, liveness, members of range 1
//! coordinator --Open, ChangeRange, Close--> nodes                  moves replicas
//! ```
//!
//! The durable state is the rows of the system range (range 1). Each node persists its last [`View`], held in
//! its [`ViewCache`], to find its peers after a restart. Liveness is not durable: a new coordinator treats
//! every node as live until one heartbeat timeout has passed.
//!
//! * A *watch* delivers the changes of chosen kinds of `Metadata` rows (`Topic`s) since a timestamp.
//! * `Call`, `CallAnswer`: a request to a node, and its response.
//! * `Denial`: the cluster's reason to reject a join permanently. `NotJoined`: any failed attempt, classified
//!   by whether to retry. `Secret`: the secret of a join token.
//! * `Overview`: the `View` plus the ranges and their changes in progress (`RunningChange`s).
//! * `row`, `NodeRow`: the rows of the system range; a node's row holds its addresses, locality and roles.
//! * `NodeState`: a node's lifecycle state. `NodeStatus`: the coordinator's view of a node.
//! * `Trouble`: what is wrong with a node that still runs. A `Notice` tells the other nodes.
//! * `Comparison`: which replicas of a range have equal rows.
//! * `Usage`: a node's disk capacity and usage.
//! * `RangeLocation`: a range's bounds and members. `Peer`: a replica with its `NodeAndStore`.
//! * `Peers`: the transport to other nodes.
//! * `Constraint`: the locality that a placement `Rule` requires of a node. `TenantGroup`: the tables that it
//!   keeps together.
//! * `Blocked`: a session that waits for a row lock.
//! * `CoordinatorHint`: the node to try as the coordinator. `Recipient`: the target of a request.
//! * `OperatorRequest`: an administrator's request to change a range.
//! * `RETENTION_MIN_MS`: the shortest retention of old versions that a `Rule` may set.

mod coordinator_hint;
mod message;
mod peers;
mod report_changes;
mod row;
mod rule;
mod survival;
mod trouble;
mod version;
mod view_cache;
mod watch;

pub(crate) use coordinator_hint::CoordinatorHint;
pub use message::{
    Blocked, Call, CallAnswer, ChangeKind, Comparison, Denial, JoinClient, JoinRequest, Joined,
    NotJoined, OpenReplica, OperatorAction, OperatorRequest, Overview, RangeChange, RangeReport,
    RunningChange, Secret, TokenHash,
};
pub use peers::{PeerError, Peers, Recipient};
pub use report_changes::{Receipt, ReportChanges};
pub(crate) use report_changes::{SentReport, find_range};
pub use row::{NodeRow, NodeState, NodeStatus, RangeLocation, Report, Roles, Usage, View};
pub(crate) use row::{decode_row, encode_row};
pub use rule::{
    Constraint, DEFAULT_REPLICAS, ParseConstraintError, RETENTION_MIN_MS, Rule, Rules, TenantGroup,
};
pub use trouble::{Notice, Trouble, TroubleKind, Troubles};
pub use version::{ClusterVersion, Feature};
pub use view_cache::ViewCache;
pub(crate) use watch::NOTIFICATION_RETENTION_MS;
pub use watch::{Metadata, Topic, WatchEvent, WatchRequest, WatchResponse, WatchedKind};
// Raft types that appear in reports and overviews.
pub use pontoon_raft::{Membership, NodeAndStore, Peer, ReplicaId};
