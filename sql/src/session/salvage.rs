//! Serves `pontoon salvage`, which opens an engine without clients on the store that it has built.

use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_ddl::salvage::{SalvageChecks, check};
use pontoon_engine::node::Engine;
use pontoon_kv::Span;
use pontoon_pg_catalog::{NamedSpan, name_spans};

use super::functions::calls::Caller;
use super::operator::{all_catalogs, operator_session};

/// The checks and repairs of the databases in a salvaged store.
pub trait SalvageCommands {
    /// [`super::operator::OperatorCommands::name_spans`] without a timeout, so that no table is missing.
    fn name_salvaged_spans<'a>(
        self: &'a Arc<Self>,
        spans: &'a [Span],
    ) -> BoxFuture<'a, Result<Vec<NamedSpan>, SqlError>>;

    /// Checks and repairs all databases. `catalog_may_lag` says that writes of the catalog or of sequences may be
    /// lost. No other session may run meanwhile.
    fn check_salvaged(
        self: &Arc<Self>,
        catalog_may_lag: bool,
    ) -> BoxFuture<'_, Result<SalvageChecks, SqlError>>;
}

impl SalvageCommands for Engine {
    fn name_salvaged_spans<'a>(
        self: &'a Arc<Self>,
        spans: &'a [Span],
    ) -> BoxFuture<'a, Result<Vec<NamedSpan>, SqlError>> {
        Box::pin(async move {
            let (catalogs, session) = (all_catalogs(self).await?, operator_session(self)?);
            Ok(name_spans(spans, &catalogs, &*session.output_context()))
        })
    }

    fn check_salvaged(
        self: &Arc<Self>,
        catalog_may_lag: bool,
    ) -> BoxFuture<'_, Result<SalvageChecks, SqlError>> {
        Box::pin(async move {
            self.fail_salvaged_jobs(&super::operator::job_kinds())
                .await?;
            let catalogs = all_catalogs(self).await?;
            check(self, &catalogs, catalog_may_lag, || {
                Arc::<Caller>::default()
            })
            .await
        })
    }
}
