//! Issues the first node certificate of a cluster, and renews certificates.
//!
//! Every node signs its own renewals with the key of the cluster's certificate authority (CA). Reading that
//! key needs only a quorum of the system range, which holds the cluster metadata.

use std::sync::Arc;
use std::time::Duration;

use pontoon_kv::Db;
use tokio::sync::watch;

use super::authority::{Authority, NODE_LIFETIME, PublicKey};
use super::directory::CertDir;
use super::keyring::{Keyring, LoadedCertificate};

/// A certificate is renewed when it expires within this time.
const RENEW_BEFORE: Duration = Duration::from_secs(NODE_LIFETIME.as_secs() / 3);
/// The interval between expiry checks.
const POLL_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// The retry interval after a failed renewal.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// Ensures at startup that `keyring` has a valid certificate of this node: issues one if it is missing or
/// expired, and rejects that of another node.
///
/// # Errors
/// A message that tells the operator what to do.
pub(crate) async fn ensure_certificate(
    db: &Db,
    cluster: u64,
    directory: &CertDir,
    keyring: &Keyring,
) -> Result<(), String> {
    let node = db.node().id();
    let what = match keyring.loaded_cert() {
        Some(loaded_cert) if loaded_cert.name.cluster != cluster => {
            return Err(format!(
                "the certificate in {} belongs to another cluster than the store beside it: \
                 restore the matching certificate or store",
                directory.path().display()
            ));
        }
        Some(loaded_cert) if loaded_cert.name.node != node => {
            return Err(format!(
                "the certificate in {} belongs to {}, but the store beside it belongs to {node}: \
                 restore the matching certificate or store",
                directory.path().display(),
                loaded_cert.name.node
            ));
        }
        Some(loaded_cert) if loaded_cert.expires_within(Duration::ZERO) => "an expired certificate",
        Some(_) => return Ok(()),
        None => "no certificate",
    };
    // Works only if the node can read the CA locally: peers reject it without a valid certificate.
    renew(db, cluster, directory, keyring).await.map_err(|error| {
        format!(
            "{node} has {what} in {}, and cannot issue one without the other nodes ({error})\n\
             Run `pontoon node token` on the machine of a running node, and start this one with --join \
             HOST:PORT of that node and --join-token TOKEN: it keeps its node id and its data.\n\
             If the certificates of all nodes have expired, set their clocks back for one start.",
            directory.path().display()
        )
    })
}

/// Signs a certificate for this node with the cluster's CA, creating the CA if there is none.
async fn renew(
    db: &Db,
    cluster: u64,
    directory: &CertDir,
    keyring: &Keyring,
) -> Result<(), String> {
    let node = db.node();
    // The cluster coordinator keeps the certificate authority in the system range.
    let stored = match node
        .coordinator
        .authority()
        .await
        .map_err(|e| e.to_string())?
    {
        Some(stored) => stored,
        None => {
            let proposed = Authority::generate(cluster)?.encode()?;
            let created = node.coordinator.create_authority(proposed).await;
            created.map_err(|e| e.to_string())?
        }
    };
    let authority = Authority::decode(&stored)?;
    let key = directory.load_or_generate_key()?;
    let public = PublicKey(key.public_key_raw().to_vec());
    let certificate = authority.issue_certificate(node.id(), &public)?;
    directory.save(&certificate, authority.certificate())?;
    let authority = authority.certificate().clone();
    keyring.install(LoadedCertificate::new(certificate, authority, key.into())?);
    tracing::info!("this node has a new certificate, valid for a year");
    Ok(())
}

/// Renews the certificate of a node in time, until shutdown.
pub(crate) async fn renew_periodically(
    db: Db,
    cluster: u64,
    directory: CertDir,
    keyring: Arc<Keyring>,
    mut shutdown: watch::Receiver<bool>,
) {
    loop {
        let due = |loaded_cert: Arc<LoadedCertificate>| loaded_cert.expires_within(RENEW_BEFORE);
        let mut pause = POLL_INTERVAL;
        if keyring.loaded_cert().is_none_or(due)
            && let Err(error) = renew(&db, cluster, &directory, &keyring).await
        {
            pause = RETRY_DELAY;
            let expired = keyring
                .loaded_cert()
                .is_none_or(|loaded_cert| loaded_cert.expires_within(Duration::ZERO));
            if expired {
                tracing::error!(
                    "the certificate of this node has expired, and cannot be renewed: {error}. Restart \
                     the node with --join and --join-token."
                );
            } else {
                tracing::warn!("could not renew this node's certificate, will retry: {error}");
            }
        }
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            _ = shutdown.wait_for(|down| *down) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use pontoon_raft::NodeId;

    use super::*;
    use crate::certs::tests::{an_hour_ago, valid_until};

    /// Longer than anything here should take.
    const LONG: Duration = Duration::from_secs(60);

    /// A node of cluster 7 that has its first certificate.
    async fn certified() -> (tempfile::TempDir, Db, CertDir, Arc<Keyring>, Authority) {
        let (folder, db) = (tempfile::tempdir().unwrap(), Db::in_memory());
        let (directory, keyring) = (CertDir::of_data_dir(folder.path()), Arc::default());
        ensure_certificate(&db, 7, &directory, &keyring)
            .await
            .unwrap();
        let stored = db.node().coordinator.authority().await.unwrap().unwrap();
        let authority = Authority::decode(&stored).unwrap();
        (folder, db, directory, keyring, authority)
    }

    #[tokio::test]
    async fn the_first_node_issues_its_certificate_and_reuses_it() {
        let (_folder, db, directory, keyring, authority) = certified().await;
        let loaded_cert = keyring.loaded_cert().unwrap();
        assert_eq!(
            (loaded_cert.name.node, loaded_cert.name.cluster),
            (db.node().id(), 7)
        );
        assert_eq!(loaded_cert.authority(), authority.certificate());
        // A later start finds the same CA and the saved certificate.
        let kept = directory.load().unwrap().unwrap();
        assert_eq!(kept.authority(), authority.certificate());
        ensure_certificate(&db, 7, &directory, &keyring)
            .await
            .unwrap();
        assert!(Arc::ptr_eq(&loaded_cert, &keyring.loaded_cert().unwrap()));
    }

    #[tokio::test]
    async fn a_certificate_is_renewed_before_it_expires() {
        let (_folder, db, directory, keyring, authority) = certified().await;
        let hour = Duration::from_secs(3_600);
        let node = db.node().id();
        for (left, renewed) in [(RENEW_BEFORE + hour, false), (RENEW_BEFORE - hour, true)] {
            keyring.install(valid_until(&authority, node, SystemTime::now() + left));
            let before = keyring.loaded_cert().unwrap();
            let (shutdown, watched) = watch::channel(false);
            let running = tokio::spawn(renew_periodically(
                db.clone(),
                7,
                directory.clone(),
                Arc::clone(&keyring),
                watched,
            ));
            let changed = async {
                while Arc::ptr_eq(&before, &keyring.loaded_cert().unwrap()) {
                    tokio::task::yield_now().await;
                }
            };
            if renewed {
                tokio::time::timeout(LONG, changed).await.unwrap();
            }
            shutdown.send(true).unwrap();
            running.await.unwrap();
            let loaded_cert = keyring.loaded_cert().unwrap();
            assert_eq!(!Arc::ptr_eq(&before, &loaded_cert), renewed);
        }
        assert!(
            !directory
                .load()
                .unwrap()
                .unwrap()
                .expires_within(RENEW_BEFORE)
        );
    }

    #[tokio::test]
    async fn a_single_node_replaces_its_expired_certificate() {
        let (_folder, db, directory, keyring, authority) = certified().await;
        keyring.install(valid_until(&authority, db.node().id(), an_hour_ago()));
        ensure_certificate(&db, 7, &directory, &keyring)
            .await
            .unwrap();
        assert!(!keyring.loaded_cert().unwrap().expires_within(LONG));
        // Another node's certificate is rejected.
        keyring.install(valid_until(&authority, NodeId(5), SystemTime::now() + LONG));
        let error = ensure_certificate(&db, 7, &directory, &keyring)
            .await
            .unwrap_err();
        assert!(error.contains("belongs to n5"), "{error}");
        let error = ensure_certificate(&db, 8, &directory, &keyring)
            .await
            .unwrap_err();
        assert!(error.contains("belongs to another cluster"), "{error}");
    }
}
