//! Logs progress while the cluster coordinator, the node that plans replica placement, moves the replicas off a
//! node that no longer has the `data` role.

use std::sync::Weak;
use std::time::Duration;

use crate::store::Store;

/// The poll interval.
const INTERVAL: Duration = Duration::from_secs(1);

/// Logs whenever the number of local replicas changes, until it is zero.
pub(crate) async fn log_remaining_replicas(store: Weak<Store>) {
    let mut last_logged = 0;
    loop {
        let Some(strong) = store.upgrade() else {
            return;
        };
        let replicas = strong.router.replicas().len();
        if replicas != last_logged {
            match replicas {
                0 => tracing::info!("this node holds no replicas any more"),
                _ => tracing::warn!(
                    "this node does not have the data role: its replicas move to other nodes, and \
                     /health shows how many remain"
                ),
            }
        }
        if replicas == 0 {
            return;
        }
        last_logged = replicas;
        let runtime = strong.runtime.clone();
        drop(strong);
        runtime.sleep(INTERVAL).await;
    }
}
