//! LISTEN, UNLISTEN and NOTIFY, and the notifications that the server sends to the client.

use pontoon_base::error::SqlError;
use pontoon_engine::notifications::channels::ChannelChange;
use pontoon_plan::result::Notification;

use crate::session::state::Session;

impl Session {
    pub(in crate::session) fn change_channels(&mut self, change: ChannelChange) {
        self.transaction();
        self.shared.channels.change(change);
    }

    /// NOTIFY. It counts as a statement, so a conflict replays the transaction with it.
    pub(in crate::session) fn notify(
        &mut self,
        channel: &str,
        payload: &str,
    ) -> Result<(), SqlError> {
        let tx = self.transaction();
        tx.statements += 1;
        if let Some(log) = &mut tx.replay_log {
            log.add_notification(channel, payload);
        }
        self.shared.channels.send(channel, payload)
    }

    /// The notifications for the client. There are none within a transaction.
    #[inline]
    pub fn take_notifications(&mut self) -> Vec<Notification> {
        match self.transaction {
            Some(_) => Vec::new(),
            None => self.shared.channels.receive(),
        }
    }

    /// Whether the server must wait for [`Self::notified`] too while the session is idle.
    #[inline]
    pub fn is_listening(&self) -> bool {
        self.shared.channels.is_listening()
    }

    /// Completes when there may be notifications, or a [reason to end](Self::reason_to_end).
    pub fn notified(&self) -> impl Future<Output = ()> + Send + use<> {
        let shared = std::sync::Arc::clone(&self.shared);
        async move { shared.channels.filled().await }
    }
}
