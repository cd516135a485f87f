//! [`CleanUp`]: the steps after the commits of many transactions, in one request.

use futures::future::join_all;
use serde::{Deserialize, Serialize};

use crate::mvcc::Outcome;
use crate::range::Refusal;
use crate::requests::{Decide, Evaluate, Leader, RemoveRecord, ResolveIntents};

/// Takes steps at once, so that they share a log entry; replies whether each is complete. Needs
/// [`crate::Feature::CleanupBatches`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CleanUp(pub(crate) Vec<CleanupStep>);

/// What a committed transaction still needs of a range.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum CleanupStep {
    Record(Decide),
    Resolve(ResolveIntents),
    Remove(RemoveRecord),
}

impl CleanupStep {
    /// A key of its range.
    pub(crate) fn first_key(&self) -> &[u8] {
        match self {
            Self::Record(Decide { primary, .. }) | Self::Remove(RemoveRecord { primary, .. }) => {
                primary
            }
            Self::Resolve(request) => &request.span.start,
        }
    }

    /// Whether it is complete afterwards.
    async fn take(self, leader: Leader<'_>) -> bool {
        match self {
            Self::Record(request) => {
                let expected = Outcome::Committed(request.commit);
                (request.evaluate(leader).await).is_ok_and(|outcome| outcome == expected)
            }
            Self::Resolve(request) => matches!(request.evaluate(leader).await, Ok(None)),
            Self::Remove(request) => request.evaluate(leader).await.is_ok(),
        }
    }
}

impl Evaluate for CleanUp {
    type Reply = Vec<bool>;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        let steps = self.0.into_iter().map(|step| step.take(leader));
        Ok(join_all(steps).await)
    }
}
