//! The transactions of a node that has withdrawn because of its disk: new ones wait, and open ones are abandoned.
//!
//! An abandoned transaction may be blocked on the disk for good, so it counts as ended on every node. Its row
//! locks are released and its intents may be rolled back, which is safe at any time.
//!
//! Invariant: a transaction is abandoned on its own node before another learns of it, and stays so for as long as
//! it is open. Its session lock is therefore known to be lost before another session can take it.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::error::Error;
use crate::timestamp::Timestamp;
use crate::txn::TxnContext;

/// The interval at which a new transaction checks whether its node is back.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl TxnContext {
    /// Forgets the abandoned transactions that have ended. With `abandons_all`, abandons all that are open.
    pub(crate) fn update_abandoned(&self, abandons_all: bool) {
        let open = [&self.active, &self.lock_only_txns].map(|registry| registry.timestamps());
        let mut open: BTreeSet<_> = open.into_iter().flatten().collect();
        open.retain(|txn| abandons_all || self.is_abandoned(*txn));
        self.router.troubles.set_abandoned(open);
    }

    /// Whether this node has given up a transaction.
    pub(crate) fn is_abandoned(&self, txn: Timestamp) -> bool {
        self.router.troubles.is_abandoned(self.router.id(), txn)
    }

    /// Waits while this node is withdrawn.
    ///
    /// # Errors
    /// [`Error::Unavailable`] with the reason, after the timeout of a request.
    pub(crate) async fn wait_while_withdrawn(&self) -> Result<(), Error> {
        let time_limit = Duration::from_millis(self.router.config.request_timeout_ms);
        let until = self.runtime.monotonic() + time_limit;
        while self.router.troubles.is_withdrawn() {
            let own = self.router.troubles.own();
            if let Some(trouble) = own.troubles.first()
                && self.runtime.monotonic() >= until
            {
                let message = format!("{}; use another node", trouble.describe(own.node));
                return Err(Error::Unavailable { message });
            }
            self.runtime.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
