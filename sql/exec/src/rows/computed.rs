//! Produces the rows of virtual tables: the catalog, locks, and the coordinator's overview of the cluster.
//!
//! The coordinator is the leader of range 1, to which all nodes report. The overview's `view` lists the nodes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::analysis::walk::is_volatile;
use pontoon_bind::tree::Expr;
use pontoon_catalog::listing::{KeyKind, Listing};
use pontoon_catalog::virtual_tables::{VirtualRowSource, VirtualTable};
use pontoon_kv::cluster::Overview;
use pontoon_kv::range::Refusal;
use pontoon_plan::access::catalog_key::bare_column;
use pontoon_plan::node::{CatalogKey, Op, Plan};
use tokio::sync::OnceCell;

use super::Values;
use super::env::{Env, Slots};
use super::executor::Executor;
use crate::context::NodeResources;

/// Timeout for finding the coordinator, which may take a redirect from another node.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// The cluster overview, fetched once per statement so that all virtual tables are consistent.
#[derive(Default)]
pub(super) struct Cluster(OnceCell<Arc<Overview>>);

/// The scan and its conditions, if `plan` reads a virtual table without a key.
pub(super) fn unkeyed_catalog_scan(plan: &Plan) -> Option<(&Plan, &[Expr])> {
    let (scan, conditions) = match &plan.op {
        Op::Filter { input, conditions } => (&**input, conditions.as_slice()),
        _ => (plan, &[][..]),
    };
    matches!(&scan.op, Op::Virtual { key, .. } if key.as_ref().is_none_or(|key| key.kind == KeyKind::Schema)).then_some((scan, conditions))
}

impl Executor {
    /// The objects that a scan with this key needs.
    pub(super) fn listing(&self, key: Option<&CatalogKey>, outer: Option<&Env<'_>>) -> Listing {
        let slots = Slots::default();
        let env = Env::new(&slots, &[], outer);
        // An error ignored here recurs in the condition that the key comes from, if any row reaches that.
        let known = key.and_then(|key| Some((key.kind, self.eval(&key.values, &env).ok()?)));
        known.map_or_else(Listing::default, |(kind, values)| {
            Listing::of(&self.cx.catalog, kind, values.elements())
        })
    }

    /// Runs one `side` of a join for only those objects that the `rows` of the `other` side can match. `None`
    /// unless `side` is a catalog table and a join key is one of its key columns. Each of `keys` is an expression
    /// over `side` and one over `other`.
    pub(super) async fn catalog_rows_matching<'k>(
        &self,
        side: &Plan,
        keys: impl Iterator<Item = (&'k Expr, &'k Expr)>,
        (other, rows): (&Plan, &[Values]),
        outer: Option<&Env<'_>>,
    ) -> Result<Option<Vec<Values>>, SqlError> {
        let Some((scan, conditions)) = unkeyed_catalog_scan(side) else {
            return Ok(None);
        };
        let Op::Virtual {
            table, positions, ..
        } = &scan.op
        else {
            return Ok(None);
        };
        let kind_of = |operand: &Expr| {
            let at = Slots::new(&scan.columns).get(bare_column(operand)?)?;
            table.key_kind(*positions.get(at)?)
        };
        let usable = |(own, value): (&Expr, &'k Expr)| Some((kind_of(own)?, value));
        let Some((kind, value)) = keys
            .filter_map(usable)
            .min_by_key(|(kind, _)| *kind == KeyKind::Schema)
            .filter(|(_, value)| !is_volatile(value))
        else {
            return Ok(None);
        };
        let slots = Slots::new(&other.columns);
        let values = rows
            .iter()
            .map(|row| self.eval(value, &Env::new(&slots, row, outer)));
        let Ok(values) = values.collect::<Result<Vec<_>, _>>() else {
            return Ok(None);
        };
        let listing = Listing::of(&self.cx.catalog, kind, &values);
        let started = self.cx.start_measuring();
        self.register_subplans(side);
        let rows = self.computed_table(table, positions, listing).await?;
        self.cx.measure_rows(
            scan.id,
            started.filter(|_| scan.id != side.id),
            rows.len(),
            true,
        );
        let rows = self.filter(rows, scan, conditions, outer, None).await?;
        self.cx.measure_rows(side.id, started, rows.len(), true);
        Ok(Some(rows))
    }

    /// The rows of a virtual table, with the columns at these positions.
    pub(super) async fn computed_table(
        &self,
        table: &VirtualTable,
        positions: &[usize],
        mut listing: Listing,
    ) -> Result<Vec<Values>, SqlError> {
        if table.shows_statistics(positions) {
            self.cx.node_resources.refresh_statistics().await?;
            listing.statistics = Some(Arc::clone(&self.cx.node_resources.statistics));
        }
        let (catalog, eval) = (&self.cx.catalog, self.cx.eval.as_ref());
        let mut rows = match table.rows {
            VirtualRowSource::Catalog(rows) => rows(catalog, eval)?,
            VirtualRowSource::Listed(rows, _) => rows(catalog, &listing, eval)?,
            VirtualRowSource::Cluster(rows) => {
                rows(self.overview().await?.as_ref(), catalog, eval)?
            }
            VirtualRowSource::Locks(rows) => {
                let store = self.cx.node_resources.store().ok_or_else(no_coordinator)?;
                rows(&store.node().txn_context.locks().await, catalog, eval)?
            }
            VirtualRowSource::Events(rows) => {
                let store = self.cx.node_resources.store().ok_or_else(no_coordinator)?;
                rows(store.events().await?)
            }
        };
        if let Some(upgrade) = table.upgrade {
            upgrade(table, &mut rows, catalog, &listing, eval)?;
        }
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
