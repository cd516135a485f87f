//! The job that runs the [links](crate::range::link) of the ranges that this node leads: it opens them on demand,
//! delivers their records, and closes them when they are idle or a leader has changed.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use pontoon_raft::NodeId;

use crate::cluster::Feature;
use crate::error::Error;
use crate::metadata::MetadataService;
use crate::range::{ActiveLink, LinkTask, LinkWork, OutboxRecord, Replica, into_error};
use crate::requests::{CloseLink, HasLink};
use crate::routing::Router;
use crate::store::Store;

/// How long a record waits for others to share its delivery, on an idle cluster. A request for its keys ends the wait.
const DELIVERY_DELAY: Duration = Duration::from_millis(100);
/// On a busy one it waits longer, by this many times as long as a commit may wait for others.
const DELIVERY_PATIENCES: u32 = 10;
/// How often a link is reviewed. One without a commit in that time closes.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// A review has the source forget delivered records once they are this many, since that costs an entry.
const FORGOTTEN_RECORDS_MIN: u64 = if cfg!(test) { 2 } else { 256 };
/// How often all replicas are searched for tasks that nothing has announced.
const SEARCH_INTERVAL: Duration = Duration::from_secs(2);
/// The delay after a failed settlement.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// What the tasks need of the node.
#[derive(Clone)]
struct LinkContext {
    router: Arc<Router>,
    metadata: Arc<MetadataService>,
    work: Arc<LinkWork>,
}

/// A task, with its range.
type TaskId = (u64, LinkTask);

/// Runs the tasks of links until the node is dropped.
pub(super) async fn run_links(store: Weak<Store>) {
    let (mut ids, mut running) = (BTreeSet::new(), FuturesUnordered::new());
    let mut search_at = Duration::ZERO;
    loop {
        let Some(strong) = store.upgrade() else {
            return;
        };
        let (runtime, work) = (
            strong.runtime.clone(),
            Arc::clone(&strong.opener.services.link_work),
        );
        drop(strong);
        let finish_tasks = async {
            while let Some(id) = running.next().await {
                ids.remove(&id);
            }
            std::future::pending::<()>().await;
        };
        let wait = search_at.saturating_sub(runtime.monotonic());
        let announced = runtime.timeout(wait, work.take());
        let announced = match select(pin!(finish_tasks), pin!(announced)).await {
            Either::Left(((), _)) => None,
            Either::Right((announced, _)) => announced,
        };
        let Some(strong) = store.upgrade() else {
            return;
        };
        let context = LinkContext {
            router: Arc::clone(&strong.router),
            metadata: Arc::clone(&strong.metadata),
            work,
        };
        let replicas = match announced {
            Some(ranges) if runtime.monotonic() < search_at => {
                let replica = |range| context.router.ranges.of(range);
                Vec::from_iter(ranges.into_iter().filter_map(replica))
            }
            _ => {
                search_at = runtime.monotonic() + SEARCH_INTERVAL;
                context.router.replicas()
            }
        };
        for replica in replicas.iter().filter(|own| own.is_presumed_leader()) {
            for task in replica.state().links.take_tasks() {
                if ids.insert((replica.state().range, task)) {
                    running.push(context.clone().run(Arc::clone(replica), task));
                }
            }
        }
    }
}

/// The nodes of a range's members, and those of its voters.
fn members(replica: &Replica) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
    let membership = replica.group().status().membership;
    let nodes = membership.members.values().map(|member| member.node);
    let node_of = |voter| Some(membership.members.get(&voter)?.node);
    let voters = membership.voters().into_iter().filter_map(node_of);
    (nodes.collect(), voters.collect())
}

impl LinkContext {
    fn run(self, replica: Arc<Replica>, task: LinkTask) -> BoxFuture<'static, TaskId> {
        let range = replica.state().range;
        let run = async move {
            let done = match task {
                LinkTask::Run { source } => self.run_link(source, &replica).await,
                LinkTask::Settle { link } => self.settle(&replica, link).await,
                LinkTask::Forget { link } => self.forget(&replica, link).await,
            };
            if let Err(error) = done {
                tracing::debug!(range, ?task, %error, "the task of a link has failed");
            }
            (range, task)
        };
        run.boxed()
    }

    /// Whether the source may hold the target's writes: it has as many voters, on nodes where those rows may lie, and
    /// survives what the target survives.
    fn may_link(&self, source: &Replica, target: &Replica) -> bool {
        let version = self.router.view_cache.cluster_version();
        let ((nodes, voters), (target_nodes, target_voters)) = (members(source), members(target));
        let span = target.state().descriptor().span;
        version.supports(Feature::Links)
            && voters.len() >= target_voters.len()
            && (nodes.is_subset(&target_nodes) || self.metadata.is_unconstrained(&span))
            && (voters == target_voters
                || self
                    .router
                    .view_cache
                    .survive_as_much(&voters, &target_voters))
    }

    async fn run_link(&self, source: u64, target: &Replica) -> Result<(), Error> {
        let source = self.router.ranges.of(source);
        let Some(source) = source.filter(|source| self.may_link(source, target)) else {
            return Ok(());
        };
        let id = self.router.timestamps.now().await?;
        let Some(link) = target.open_link(&source, id).await else {
            return Ok(());
        };
        let delivered = self.deliver(&link, &source, target).await;
        link.close();
        self.settle(target, link.id).await?;
        self.work.add(source.state().range);
        delivered
    }

    /// Delivers the records of a link for as long as it is useful.
    async fn deliver(
        &self,
        link: &ActiveLink,
        source: &Replica,
        target: &Replica,
    ) -> Result<(), Error> {
        let runtime = &self.router.runtime;
        let (mut review_at, mut reviewed) = (runtime.monotonic() + REVIEW_INTERVAL, 0);
        let (mut urgent, mut forgotten) = (0, 0);
        let term = |replica: &Replica| replica.leadership().map(|leadership| leadership.term);
        loop {
            let delay = DELIVERY_DELAY + source.patience() * DELIVERY_PATIENCES;
            let early = runtime.timeout(delay, link.urgent.notified()).await;
            urgent += u64::from(early.is_some());
            let terms = [link.source_term, link.target_term].map(Some);
            if !link.is_open() || [term(source), term(target)] != terms {
                return Ok(());
            }
            target.deliver(link).await.map_err(into_error)?;
            if runtime.monotonic() < review_at {
                continue;
            }
            let committed = link.committed();
            if committed == reviewed || !self.may_link(source, target) {
                return Ok(());
            }
            target.review_carrying(link, committed - reviewed, std::mem::take(&mut urgent));
            (review_at, reviewed) = (runtime.monotonic() + REVIEW_INTERVAL, committed);
            if let Some(stored) = target.state().links.stored_inbound(link.id)
                && stored.delivered >= forgotten + FORGOTTEN_RECORDS_MIN
            {
                forgotten = stored.delivered;
                // A request may wait for the next delivery meanwhile.
                let (source, id, upto) = (source.clone(), link.id, stored.delivered);
                runtime.spawn(async move { drop(source.forget_records(id, upto).await) });
            }
        }
    }

    /// Delivers the remaining records of a link and closes it, unless another node leads the target.
    async fn settle(&self, target: &Replica, link: u64) -> Result<(), Error> {
        while target.is_presumed_leader()
            && let Some(stored) = target.state().links.stored_inbound(link)
        {
            let request = CloseLink {
                source: stored.source.clone(),
                link,
                after: stored.delivered,
            };
            let settled = async {
                let page = self.router.send_to_key(&stored.source, request).await?;
                let settled = target.settle_link((link, stored.delivered), page);
                settled.await.map_err(into_error)
            };
            if let Err(error) = settled.await {
                tracing::debug!(link, %error, "a link is not settled, will retry");
                self.router.runtime.sleep(RETRY_DELAY).await;
            }
        }
        Ok(())
    }

    /// Removes the records of a link that its target has closed.
    async fn forget(&self, source: &Replica, link: u64) -> Result<(), Error> {
        let state = source.state();
        let Some(numbers) = state.links.stored_records(link) else {
            return Ok(());
        };
        let first_key = state.descriptor().span.start;
        let target = OutboxRecord::read(&*state.engine, &first_key, link, *numbers.end())?.target;
        let request = HasLink {
            target: target.clone(),
            link,
        };
        if self.router.send_to_key(&target, request).await? {
            return Ok(());
        }
        (source.forget_records(link, u64::MAX).await).map_err(into_error)
    }
}
