//! How far a node has come with its start, for clients and pages that ask meanwhile.

use std::sync::Arc;

use crate::admin::pages::NodeFacts;
use crate::health::Monitor;

/// The steps of a start, in their order.
#[derive(Clone)]
pub(crate) enum Phase {
    /// It reads its store and, if it is new, asks these addresses to let it in.
    Opening(Vec<String>),
    /// It needs a majority to read the catalog.
    Waiting(Arc<Monitor>),
    /// It serves.
    Serving(Arc<NodeFacts>),
}

impl Phase {
    /// What the node waits for, in whole sentences.
    pub(crate) fn detail(&self) -> String {
        match self {
            Self::Opening(join) if join.is_empty() => "The node opens its store.".to_owned(),
            Self::Opening(join) => {
                let join = join.join(", ");
                format!("The node opens its store, or waits for {join} to let it join.")
            }
            Self::Waiting(monitor) => {
                let diagnosis = monitor.diagnosis();
                let waits = "The node waits for a majority of the cluster";
                match diagnosis.advice() {
                    Some(advice) => format!("{waits}: {}. {advice}", diagnosis.sentence()),
                    None => format!("{waits}."),
                }
            }
            Self::Serving(_) => "The node is about to serve.".to_owned(),
        }
    }
}
