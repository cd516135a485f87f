//! Renews the leases of a statement's remote plan fragments.

use futures::future::join_all;
use pontoon_kv::NodeId;
use tokio::task::JoinHandle;

use super::Fellows;
use super::serve::{KEPT_EVERY, Number, Question};
use super::wire::encode;

/// Renews leases until dropped, because a fragment's readers may be slow or busy with other fragments.
pub(super) struct Renewal(JoinHandle<()>);

impl Renewal {
    pub(super) fn start(fellows: Fellows, parts: Vec<(NodeId, Number)>) -> Self {
        Self(tokio::spawn(async move {
            let renew = |(node, number): &(NodeId, Number)| {
                let question = encode(&Question::Keep(*number)).ok()?;
                Some(fellows.others.ask(*node, question))
            };
            loop {
                tokio::time::sleep(KEPT_EVERY).await;
                // A lease outlasts several lost renewals.
                let _ = join_all(parts.iter().filter_map(renew)).await;
            }
        }))
    }
}

impl Drop for Renewal {
    fn drop(&mut self) {
        self.0.abort();
    }
}
