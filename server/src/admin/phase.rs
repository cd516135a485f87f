//! The startup phase of a node, reported to SQL clients and on the admin pages.

use std::sync::Arc;

use crate::admin::pages::PageSources;
use crate::health::Monitor;

/// The startup phases, in order.
#[derive(Clone)]
pub(crate) enum StartupPhase {
    /// Opening the store and, for a new node, joining through these addresses.
    Opening(Vec<String>),
    /// The store is damaged, and waits for its rebuild for this reason.
    Damaged(String),
    /// Waiting for a quorum to read the catalog.
    Waiting(Arc<Monitor>),
    /// Serving requests.
    Serving(Arc<PageSources>),
}

impl StartupPhase {
    /// The node's store and its health, once the store is open.
    pub(crate) fn monitor(&self) -> Option<&Arc<Monitor>> {
        match self {
            Self::Opening(_) | Self::Damaged(_) => None,
            Self::Waiting(monitor) => Some(monitor),
            Self::Serving(sources) => Some(&sources.monitor),
        }
    }

    /// The sources of a node that serves.
    pub(crate) fn sources(&self) -> Option<&Arc<PageSources>> {
        match self {
            Self::Serving(sources) => Some(sources),
            Self::Opening(_) | Self::Damaged(_) | Self::Waiting(_) => None,
        }
    }

    /// What the node waits for, in whole sentences.
    pub(crate) fn detail(&self) -> String {
        match self {
            Self::Opening(join) if join.is_empty() => "The node is opening its store.".to_owned(),
            Self::Opening(join) => {
                let join = join.join(", ");
                format!("The node is opening its store, or waiting for {join} to let it join.")
            }
            Self::Damaged(why) => why.clone(),
            Self::Waiting(monitor) => {
                let diagnosis = monitor.diagnosis();
                let waits = "The node is waiting for a majority of the cluster";
                match diagnosis.advice() {
                    Some(advice) => format!("{waits}: {}. {advice}", diagnosis.sentence()),
                    None => format!("{waits}."),
                }
            }
            // The detail is shown only to a client that is refused because startup has not finished.
            Self::Serving(_) => "The node is about to serve.".to_owned(),
        }
    }
}
