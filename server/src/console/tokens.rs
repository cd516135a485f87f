//! The tokens of the clients that have logged in, and the limit on failed logins. Both are in the node's memory.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use parking_lot::Mutex;
use pontoon_sql::session::Accounts;
use pontoon_sql::types::Oid;
use ring::digest::{SHA256, digest};

use crate::history::now_ms;

/// How long a token is valid.
pub(super) const TOKEN_LIFETIME_MS: u64 = 12 * 3_600_000;
/// Tokens of one role. A further login ends the oldest.
const ROLE_TOKENS_MAX: usize = 100;
/// Failed logins of one address within [`FAILURE_WINDOW`].
const FAILURES_MAX: u32 = 10;
const FAILURE_WINDOW: Duration = Duration::from_secs(60);
/// Addresses with recent failures. While there are more, no further one may try a password.
const ADDRESSES_MAX: usize = 10_000;

/// 256 random bits, as text that fits a URL.
pub(super) fn new_secret() -> String {
    BASE64.encode(rand::random::<[u8; 32]>())
}

/// Secrets are looked up by this hash, so the time of a lookup tells nothing about them.
pub(super) fn digest_of(secret: &str) -> String {
    BASE64.encode(digest(&SHA256, secret.as_bytes()))
}

/// How a client has logged in.
#[derive(Clone)]
pub(super) enum Credential {
    /// With a link for the first superuser, whose account the node may not have known. The link proves access to the
    /// data directory, so it also works if that role has NOLOGIN.
    Operator {
        /// The role's password when the node first knew it; `None` if the role could not log in.
        first_seen: Arc<OnceLock<Option<Option<String>>>>,
    },
    /// With a link for this role, which had the password `verifier`.
    Link {
        name: String,
        role: Oid,
        verifier: Option<String>,
    },
    /// With the password that the role has stored as `verifier`.
    Password {
        name: String,
        role: Oid,
        verifier: Option<String>,
    },
}

impl Credential {
    fn role(&self) -> Option<Oid> {
        match self {
            Self::Operator { .. } => None,
            Self::Link { role, .. } | Self::Password { role, .. } => Some(*role),
        }
    }

    /// Whether the role is still the same, with the same password and the same right to log in.
    pub(super) fn holds(&self, accounts: &Accounts) -> bool {
        match self {
            Self::Operator { first_seen } => {
                let name = accounts.first_superuser();
                let account = name.and_then(|name| accounts.account(name).ok());
                let now = account.map(|account| account.password);
                *first_seen.get_or_init(|| now.clone()) == now
            }
            Self::Link {
                name,
                role,
                verifier,
            }
            | Self::Password {
                name,
                role,
                verifier,
            } => {
                let account = accounts.account(name);
                account.is_ok_and(|account| account.role == *role && account.password == *verifier)
            }
        }
    }
}

/// What a token stands for.
#[derive(Clone)]
pub(super) struct Grant {
    pub(super) credential: Credential,
    /// The database that the client has asked for.
    pub(super) database: Option<String>,
    pub(super) expires_at_ms: u64,
}

/// The grants, by the hash of their tokens.
#[derive(Default)]
pub(super) struct Tokens(Mutex<HashMap<String, Grant>>);

impl Tokens {
    /// Returns a new token for `grant`.
    pub(super) fn issue(&self, grant: Grant) -> String {
        let (mut all, token, now) = (self.0.lock(), new_secret(), now_ms());
        all.retain(|_, other| other.expires_at_ms > now);
        let role = grant.credential.role();
        let own = || {
            all.iter()
                .filter(|(_, other)| other.credential.role() == role)
        };
        let oldest = own().min_by_key(|(_, other)| other.expires_at_ms);
        if let Some(oldest) = oldest
            .filter(|_| own().count() >= ROLE_TOKENS_MAX)
            .map(|(key, _)| key.clone())
        {
            all.remove(&oldest);
        }
        all.insert(digest_of(&token), grant);
        token
    }

    pub(super) fn find(&self, token: &str) -> Option<Grant> {
        let grant = self.0.lock().get(&digest_of(token)).cloned();
        grant.filter(|grant| grant.expires_at_ms > now_ms())
    }

    pub(super) fn revoke(&self, token: &str) {
        self.0.lock().remove(&digest_of(token));
    }

    /// Ends the logins whose roles have changed, so that undoing the change does not revive them. Only the tokens that
    /// exist before `accounts` is read are checked, since those accounts may be older than a later login.
    pub(super) async fn revoke_outdated(
        &self,
        accounts: impl Future<Output = Accounts>,
    ) -> Accounts {
        let issued = self.0.lock().clone();
        let accounts = accounts.await;
        for (digest, grant) in issued {
            if !grant.credential.holds(&accounts) {
                self.0.lock().remove(&digest);
            }
        }
        accounts
    }
}

/// The recent password attempts of each address: when the first was, and how many have not succeeded.
#[derive(Default)]
pub(super) struct LoginAttempts(Mutex<HashMap<IpAddr, (Instant, u32)>>);

/// An IPv6 client usually has a whole /64.
fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

impl LoginAttempts {
    /// Counts an attempt as failed before it is checked, so that concurrent ones count too. False if it is one too many.
    pub(super) fn begin(&self, address: IpAddr, now: Instant) -> bool {
        let (mut all, network) = (self.0.lock(), network_of(address));
        all.retain(|_, (first, _)| now.duration_since(*first) < FAILURE_WINDOW);
        if all.len() >= ADDRESSES_MAX && !all.contains_key(&network) {
            return false;
        }
        let (_, failures) = all.entry(network).or_insert((now, 0));
        let is_allowed = *failures < FAILURES_MAX;
        *failures += u32::from(is_allowed);
        is_allowed
    }

    /// Takes back one attempt only: a client's own password must not pay for its guesses at another.
    pub(super) fn succeed(&self, address: IpAddr) {
        if let Some((_, failures)) = self.0.lock().get_mut(&network_of(address)) {
            *failures = failures.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_limited_for_a_network_and_for_a_time() {
        let (attempts, now) = (LoginAttempts::default(), Instant::now());
        let begin = |address: &str, now| attempts.begin(address.parse().unwrap(), now);
        assert!((0..FAILURES_MAX).all(|host| begin(&format!("2001:db8::{host}"), now)));
        assert!(!begin("2001:db8::ff", now));
        assert!(begin("2001:db8:0:1::1", now));
        attempts.succeed("2001:db8::1".parse().unwrap());
        assert!(begin("2001:db8::1", now) && !begin("2001:db8::1", now));
        assert!(begin("2001:db8::1", now + FAILURE_WINDOW));
    }

    #[test]
    fn tokens_expire_and_a_role_has_a_bounded_number() {
        let tokens = Tokens::default();
        let issue = |expires_at_ms| {
            tokens.issue(Grant {
                credential: Credential::Operator {
                    first_seen: Arc::default(),
                },
                database: None,
                expires_at_ms,
            })
        };
        assert!(tokens.find(&issue(now_ms())).is_none());
        let later = now_ms() + TOKEN_LIFETIME_MS;
        let all = Vec::from_iter((later..).take(ROLE_TOKENS_MAX + 1).map(issue));
        assert!(tokens.find(&all[0]).is_none());
        assert!(all[1..].iter().all(|token| tokens.find(token).is_some()));
    }
}
