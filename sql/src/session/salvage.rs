//! Serves `pontoon salvage`, which opens an engine without clients on the store that it has built.

use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_kv::Span;
use pontoon_pg_catalog::{NamedSpan, name_spans};

use super::calls::Caller;
use crate::ddl::salvage::{SalvageChecks, check};
use crate::engine::node::Engine;

impl Engine {
    /// [`Self::name_spans`] without a timeout, so that no table is missing.
    pub fn name_salvaged_spans<'a>(
        self: &'a Arc<Self>,
        spans: &'a [Span],
    ) -> BoxFuture<'a, Result<Vec<NamedSpan>, SqlError>> {
        Box::pin(async move {
            let (catalogs, session) = (self.all_catalogs().await?, self.operator_session()?);
            Ok(name_spans(spans, &catalogs, &*session.output_context()))
        })
    }

    /// Checks and repairs all databases. `catalog_may_lag` says that writes of the catalog or of sequences may be
    /// lost. No other session may run meanwhile.
    pub fn check_salvaged(
        self: &Arc<Self>,
        catalog_may_lag: bool,
    ) -> BoxFuture<'_, Result<SalvageChecks, SqlError>> {
        Box::pin(async move {
            self.fail_salvaged_jobs(&super::operator::job_kinds())
                .await?;
            let catalogs = self.all_catalogs().await?;
            check(self, &catalogs, catalog_may_lag, || {
                Arc::<Caller>::default()
            })
            .await
        })
    }
}
