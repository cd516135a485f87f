//! The configuration variables that describe a node's SQL listener. No session can change them.

use std::net::SocketAddr;

use super::node::Engine;

/// How a node accepts clients.
#[derive(Clone, Copy, Debug)]
pub struct ListenerSettings {
    /// `listen_addresses` and `port`.
    pub address: SocketAddr,
    /// `max_connections`.
    pub sessions_max: usize,
    /// `superuser_reserved_connections`.
    pub reserved_sessions: usize,
    /// `ssl`.
    pub offers_tls: bool,
}

impl ListenerSettings {
    /// A variable as SHOW prints it; `None` if the listener does not decide it.
    pub(super) fn show(&self, name: &str) -> Option<String> {
        let values: [(&str, &dyn ToString); 5] = [
            ("listen_addresses", &self.address.ip()),
            ("port", &self.address.port()),
            ("max_connections", &self.sessions_max),
            ("superuser_reserved_connections", &self.reserved_sessions),
            ("ssl", if self.offers_tls { &"on" } else { &"off" }),
        ];
        let (_, value) = values
            .into_iter()
            .find(|(own, _)| own.eq_ignore_ascii_case(name))?;
        Some(value.to_string())
    }
}

impl Engine {
    /// Records how the node accepts clients. Only the first call has an effect.
    pub fn set_listener(&self, settings: ListenerSettings) {
        self.listener.get_or_init(|| settings);
    }
}
