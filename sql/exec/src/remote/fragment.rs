//! [`PlanFragment`]: a plan fragment that one node runs for another.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use bytes::Bytes;
use futures::FutureExt;
use pontoon_base::error::SqlError;
use pontoon_bind::tree::Column;
use pontoon_kv::{NodeId, Span, Timestamp};
use serde::{Deserialize, Serialize};

use super::serve::FragmentId;
use crate::remote::operators::FragmentOperators;
use crate::rows::Executor;
use crate::vector::operators::Operator;
use crate::vector::translate::{Translator, operator_for};

/// A plan fragment: operators and their input, which is spans of a table or the output of other fragments.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PlanFragment {
    /// The operators.
    pub operators: Arc<FragmentOperators>,
    /// The read timestamp.
    pub read_at: Timestamp,
    /// The fragment returns its read set with its rows, for validation at commit. An index scan needs this,
    /// because the rows that it fetches lie outside `spans`.
    pub returns_read_set: bool,
    /// The key spans to scan, in order; empty for the consumer of a shuffle.
    pub spans: Vec<Span>,
    /// The exchange inputs, which `operators` references by index.
    pub exchange_inputs: Vec<ExchangeInput>,
}

/// An exchange input of a fragment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ExchangeInput {
    /// Broadcast rows, as an Arrow IPC stream.
    Rows(Bytes),
    /// Partitions of other fragments' shuffled output.
    Shuffled {
        /// The producing fragments and their nodes.
        from: Vec<(NodeId, FragmentId)>,
        /// The partitions to read.
        partitions: Range<u32>,
    },
}

impl PlanFragment {
    /// Plans the fragment for `executor`, which has its exchange inputs. The operator counts the table rows that it reads
    /// in `read`.
    pub(crate) async fn operator(
        &self,
        executor: &Arc<Executor>,
        read: &Arc<AtomicUsize>,
    ) -> Result<Operator, SqlError> {
        let plan = self.operators.plan(&self.spans, read);
        match self.operators.stage() {
            Some(stage) => {
                Translator::new(executor, &plan, false)
                    .aggregate_stage(stage)
                    .boxed()
                    .await
            }
            None => operator_for(executor, &plan, &plan.columns).await,
        }
    }

    /// The columns of its rows.
    pub fn columns(&self) -> Vec<Column> {
        self.operators.plan(&[], &Arc::default()).columns
    }
}
