//! A connection's view of the node's shutdown signal.
//!
//! A connection checks the signal for each frame and awaits it between statements. Borrowing the channel's
//! value or starting a wait takes a lock that all connections share. So a check first reads only the
//! channel's version, and each connection registers as a waiter only once.

use std::future::Future;
use std::pin::Pin;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;

/// The shutdown signal of one connection.
pub(super) struct Shutdown {
    /// Its value is never marked as seen, so `has_changed` stays true once shutdown is signalled.
    channel: watch::Receiver<bool>,
    /// The one future that waits for the signal. `FuturesUnordered` polls it again only after a wake-up.
    waiter: FuturesUnordered<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>,
}

impl Shutdown {
    /// Wraps a channel that becomes true when the node shuts down.
    pub(super) fn new(mut channel: watch::Receiver<bool>) -> Self {
        let mut own = channel.clone();
        let waiter = FuturesUnordered::new();
        // A closed channel also means shutdown.
        waiter.push(Box::pin(async move { drop(own.wait_for(|down| *down).await) }) as Pin<Box<_>>);
        if *channel.borrow() {
            channel.mark_changed();
        }
        Self { channel, waiter }
    }

    /// Whether the node shuts down.
    pub(super) fn has_begun(&self) -> bool {
        self.channel.has_changed().unwrap_or(true) && *self.channel.borrow()
    }

    /// Returns when the node shuts down, and at once from then on.
    pub(super) async fn begun(&mut self) {
        self.waiter.next().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn shutdown_stays_visible_to_old_and_new_connections() {
        let (sender, mut channel) = watch::channel(false);
        let mut old = Shutdown::new(channel.clone());
        assert!(!old.has_begun() && old.begun().now_or_never().is_none());
        sender.send(true).unwrap();
        channel.mark_unchanged();
        let mut new = Shutdown::new(channel);
        for _ in 0..2 {
            for shutdown in [&mut old, &mut new] {
                assert!(shutdown.has_begun() && shutdown.begun().now_or_never().is_some());
            }
        }
    }
}
