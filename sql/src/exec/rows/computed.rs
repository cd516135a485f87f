//! Produces the rows of virtual tables: the catalog, locks, and the coordinator's overview of the cluster.
//!
//! The coordinator is the leader of range 1, to which all nodes report. The overview's `view` lists the nodes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pontoon_kv::cluster::Overview;
use pontoon_kv::range::Refusal;
use tokio::sync::OnceCell;

use crate::catalog::virtual_tables::{VirtualRowSource, VirtualTable};
use crate::error::{SqlError, SqlState};
use crate::exec::context::NodeResources;

use super::Values;
use super::executor::Executor;

/// Timeout for finding the coordinator, which may take a redirect from another node.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// The cluster overview, fetched once per statement so that all virtual tables are consistent.
#[derive(Default)]
pub(super) struct Cluster(OnceCell<Arc<Overview>>);

impl Executor {
    /// The rows of a virtual table, with the columns at these positions.
    pub(super) async fn computed_table(
        &self,
        table: &VirtualTable,
        positions: &[usize],
    ) -> Result<Vec<Values>, SqlError> {
        let (catalog, eval) = (&self.cx.catalog, self.cx.eval.as_ref());
        let rows = match table.rows {
            VirtualRowSource::Catalog(rows) => rows(catalog, eval)?,
            VirtualRowSource::Cluster(rows) => {
                rows(self.overview().await?.as_ref(), catalog, eval)?
            }
            VirtualRowSource::Locks(rows) => {
                let store = self.cx.node_resources.store().ok_or_else(no_coordinator)?;
                rows(&store.node().txn_context.locks().await, catalog, eval)?
            }
        };
        let project = |row: Vec<_>| -> Values {
            let wanted = positions.iter();
            wanted
                .map(|p| row.get(*p).cloned().unwrap_or_default())
                .collect()
        };
        Ok(rows.into_iter().map(project).collect())
    }

    async fn overview(&self) -> Result<&Arc<Overview>, SqlError> {
        let fetched = self.cluster.0.get_or_try_init(|| async {
            let until = Instant::now() + TIMEOUT;
            loop {
                if let Some(overview) = fetch_overview(&self.cx.node_resources).await? {
                    return Ok(Arc::new(overview));
                }
                if Instant::now() >= until {
                    return Err(no_coordinator());
                }
                self.cx.eval.check_cancelled()?;
                tokio::time::sleep(PAUSE).await;
            }
        });
        fetched.await
    }
}

/// Queries the coordinator once; `None` if it is not found or has no node reports yet.
async fn fetch_overview(node_resources: &NodeResources) -> Result<Option<Overview>, SqlError> {
    let store = node_resources.store().ok_or_else(no_coordinator)?;
    match store.node().coordinator.overview().await {
        Ok(overview) => Ok((!overview.view.nodes.is_empty()).then_some(overview)),
        Err(Refusal::Error(error)) => Err(no_coordinator().with_detail(format!("{error}."))),
        Err(_) => Ok(None),
    }
}

/// `57P03`: no coordinator is reachable.
pub(super) fn no_coordinator() -> SqlError {
    SqlError::new(
        SqlState::CANNOT_CONNECT_NOW,
        "the coordinator of the cluster does not answer",
    )
    .with_detail("Cluster status is available only from the leader of range 1.")
    .with_hint("Check that a majority of the replicas of range 1 are up and can reach each other.")
}
