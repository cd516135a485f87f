//! Stores the join tokens and the certificate authority of a cluster that uses node certificates.
//!
//! A token is stored as a hash of its secret. Invariant: a token admits one node; the transaction
//! that writes the node's row deletes the token and records it under the node's random `store_nonce`.
//! If the response is lost, only that node can retry with the token, until the token expires.
//!
//! The certificate authority is opaque here; the layer above encodes and decodes it.

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::cluster::{CallAnswer, JoinRequest, TokenHash, decode_row, encode_row};
use crate::coordinator::Coordinator;
use crate::error::{Error, shutting_down};
use crate::keys::{self, Span};
use crate::range::Refusal;
use crate::txn::{ScanOptions, Txn, TxnOptions};

/// The maximum lifetime of a token.
const TTL_MS_MAX: u64 = 30 * 24 * 3_600 * 1_000;
/// The maximum number of unused tokens.
const TOKENS_MAX: usize = 1_000;
/// The maximum number of attempts on write conflicts.
const ATTEMPTS_MAX: usize = 16;

/// A token that may be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct UnusedToken {
    /// The expiry time, in milliseconds of cluster time.
    until_ms: u64,
}

/// A token that was used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct UsedToken {
    token: TokenHash,
    /// The same node may retry its join until this time.
    until_ms: u64,
}

impl Coordinator {
    /// The certificate authority of the cluster, if it has one.
    ///
    /// # Errors
    /// When the system range is unavailable.
    pub async fn authority(&self) -> Result<Option<Bytes>, Error> {
        let txn = self.txn_context.internal_txn(TxnOptions::default()).await?;
        let txn = txn.ok_or_else(shutting_down)?;
        let stored = txn.get(&keys::authority_key()).await;
        txn.rollback();
        stored
    }

    /// Stores `proposed` as the certificate authority unless the cluster has one. Returns the
    /// stored one.
    ///
    /// # Errors
    /// When the system range is unavailable.
    pub fn create_authority(&self, proposed: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move {
            let key = Bytes::from(keys::authority_key());
            for _ in 0..ATTEMPTS_MAX {
                let txn = self.txn_context.internal_txn(TxnOptions::default()).await?;
                let txn = txn.ok_or_else(shutting_down)?;
                if let Some(stored) = txn.get(&key).await? {
                    txn.rollback();
                    return Ok(stored);
                }
                txn.put(key.clone(), proposed.clone())?;
                match txn.commit().await {
                    Ok(_) => return Ok(proposed),
                    Err(error) if error.is_retryable() => {}
                    Err(error) => return Err(error),
                }
            }
            Err(busy())
        })
    }

    /// Admits a node that presents a join token; the caller has hashed the secret.
    ///
    /// # Errors
    /// When the system range is unavailable. An invalid token yields a denial, not an error.
    pub fn admit_by_token<'a>(
        &'a self,
        candidate: JoinRequest,
        token: &'a TokenHash,
    ) -> BoxFuture<'a, Result<CallAnswer, Refusal>> {
        Box::pin(self.admit(candidate, Some(token)))
    }

    /// Stores a join token and deletes expired ones.
    pub(crate) async fn store_token(&self, token: &TokenHash, ttl_ms: u64) -> Result<(), Error> {
        for _ in 0..ATTEMPTS_MAX {
            let txn = self.txn_context.internal_txn(TxnOptions::default()).await?;
            let txn = txn.ok_or_else(shutting_down)?;
            let now_ms = txn.start_timestamp().millis();
            let unused = sweep(&txn, keys::join_token_span(), |stored| {
                Ok(decode_row::<UnusedToken>(stored)?.until_ms <= now_ms)
            });
            if unused.await? >= TOKENS_MAX {
                let message = format!("{TOKENS_MAX} unused join tokens already exist");
                return Err(Error::Unavailable { message });
            }
            let used = sweep(&txn, keys::used_token_span(), |stored| {
                Ok(decode_row::<UsedToken>(stored)?.until_ms <= now_ms)
            });
            used.await?;
            let until_ms = now_ms.saturating_add(ttl_ms.min(TTL_MS_MAX));
            let row = encode_row(&UnusedToken { until_ms })?;
            txn.put(keys::join_token_key(token).into(), row)?;
            match txn.commit().await {
                Ok(_) => return Ok(()),
                Err(error) if error.is_retryable() => {}
                Err(error) => return Err(error),
            }
        }
        Err(busy())
    }
}

/// Whether the token admits the node with this `store_nonce`. If so, `txn` consumes the token.
pub(super) async fn use_token(
    txn: &Txn,
    token: &TokenHash,
    store_nonce: u64,
) -> Result<bool, Error> {
    // Expiry uses cluster time, not the local clock.
    let now_ms = txn.start_timestamp().millis();
    let (unused, used) = (
        keys::join_token_key(token),
        keys::used_token_key(store_nonce),
    );
    let (unused, used) = (Bytes::from(unused), Bytes::from(used));
    if let Some(stored) = txn.get(&unused).await? {
        let UnusedToken { until_ms } = decode_row(&stored)?;
        if until_ms <= now_ms {
            return Ok(false);
        }
        let token = *token;
        txn.delete(unused)?;
        txn.put(used, encode_row(&UsedToken { token, until_ms })?)?;
        return Ok(true);
    }
    // This may be a retry by the admitted node after a lost response.
    let Some(stored) = txn.get(&used).await? else {
        return Ok(false);
    };
    let used: UsedToken = decode_row(&stored)?;
    Ok(constant_time_eq(&used.token, token) && now_ms < used.until_ms)
}

/// Compares in constant time.
fn constant_time_eq(a: &TokenHash, b: &TokenHash) -> bool {
    a.iter().zip(b).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
}

/// Deletes the expired rows of a span. Returns how many remain.
async fn sweep(
    txn: &Txn,
    span: Span,
    is_expired: impl Fn(&[u8]) -> Result<bool, Error>,
) -> Result<usize, Error> {
    let mut scan = txn.scan(span, ScanOptions::default());
    let (mut expired, mut remaining) = (Vec::new(), 0);
    while let Some(batch) = scan.next_batch().await? {
        for (key, stored) in batch.iter() {
            if is_expired(stored)? {
                expired.push(Bytes::copy_from_slice(key));
            } else {
                remaining += 1;
            }
        }
    }
    expired.into_iter().try_for_each(|key| txn.delete(key))?;
    Ok(remaining)
}

fn busy() -> Error {
    Error::Unavailable {
        message: "cluster metadata is contended, try again".into(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use pontoon_raft::{NodeAndStore, NodeId, StoreId};

    use super::*;
    use crate::cluster::{Denial, Joined, NodeRow, NodeState};
    use crate::config::DbConfig;
    use crate::db::Node;
    use crate::db::start_in_memory;

    const TOKEN: TokenHash = [7; 32];
    const HOUR_MS: u64 = 3_600_000;

    async fn node() -> Arc<Node> {
        start_in_memory(DbConfig::default(), None).await.unwrap()
    }

    fn join_request(store_nonce: u64) -> JoinRequest {
        JoinRequest {
            row: NodeRow {
                store_nonce,
                ..NodeRow::default()
            },
        }
    }

    async fn ask(node: &Node, store_nonce: u64, token: &TokenHash) -> Result<NodeId, Denial> {
        match node
            .coordinator
            .admit_by_token(join_request(store_nonce), token)
            .await
            .unwrap()
        {
            CallAnswer::Joined(Joined { node, .. }) => Ok(node),
            CallAnswer::Denied(denial) => Err(denial),
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn a_token_admits_one_node_and_its_retries() {
        let node = node().await;
        assert_eq!(ask(&node, 1, &TOKEN).await, Err(Denial::Token));
        node.coordinator.store_token(&TOKEN, HOUR_MS).await.unwrap();
        assert_eq!(ask(&node, 1, &[8; 32]).await, Err(Denial::Token));
        let first = ask(&node, 1, &TOKEN).await.unwrap();
        assert_eq!(ask(&node, 1, &TOKEN).await, Ok(first));
        assert_eq!(ask(&node, 2, &TOKEN).await, Err(Denial::Token));
        // With another token, the same node gets the same id.
        node.coordinator
            .store_token(&[9; 32], HOUR_MS)
            .await
            .unwrap();
        assert_eq!(ask(&node, 1, &[9; 32]).await, Ok(first));
        assert_eq!(ask(&node, 1, &TOKEN).await, Err(Denial::Token));
    }

    #[tokio::test]
    async fn a_token_expires() {
        let node = node().await;
        node.coordinator.store_token(&TOKEN, 0).await.unwrap();
        assert_eq!(ask(&node, 1, &TOKEN).await, Err(Denial::Token));
        // Storing the next token deletes the expired one.
        node.coordinator
            .store_token(&[8; 32], HOUR_MS)
            .await
            .unwrap();
        let txn = node
            .txn_context
            .internal_txn(TxnOptions::default())
            .await
            .unwrap()
            .unwrap();
        let key = Bytes::from(keys::join_token_key(&TOKEN));
        assert_eq!(txn.get(&key).await.unwrap(), None);
    }

    #[tokio::test]
    async fn a_token_admits_only_one_of_two_concurrent_joins() {
        let node = node().await;
        node.coordinator.store_token(&TOKEN, HOUR_MS).await.unwrap();
        let (one, two) = tokio::join!(ask(&node, 1, &TOKEN), ask(&node, 2, &TOKEN));
        assert!(one.is_ok() != two.is_ok(), "{one:?} {two:?}");
    }

    #[tokio::test]
    async fn removed_and_foreign_nodes_are_not_admitted() {
        let node = node().await;
        let gone = NodeRow {
            store_nonce: 5,
            node_store: NodeAndStore {
                node: NodeId(4),
                store: StoreId(4),
            },
            state: NodeState::Gone,
            ..NodeRow::default()
        };
        node.coordinator
            .write_rows(std::slice::from_ref(&gone))
            .await
            .unwrap();
        node.coordinator.store_token(&TOKEN, HOUR_MS).await.unwrap();
        assert_eq!(ask(&node, 5, &TOKEN).await, Err(Denial::Gone(NodeId(4))));
        let row = NodeRow {
            store_nonce: 6,
            ..gone
        };
        let answer = node
            .coordinator
            .admit_by_token(JoinRequest { row }, &TOKEN)
            .await;
        assert!(matches!(
            answer,
            Ok(CallAnswer::Denied(Denial::OtherCluster))
        ));
        // Neither has used the token up.
        assert_eq!(ask(&node, 7, &TOKEN).await, Ok(NodeId(5)));
    }

    #[tokio::test]
    async fn the_certificate_authority_is_created_only_once() {
        let node = node().await;
        assert_eq!(node.coordinator.authority().await.unwrap(), None);
        for proposed in ["first", "second"] {
            let stored = node
                .coordinator
                .create_authority(proposed.into())
                .await
                .unwrap();
            assert_eq!(stored, "first");
        }
        assert_eq!(
            node.coordinator.authority().await.unwrap(),
            Some("first".into())
        );
    }
}
