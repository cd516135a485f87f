//! The certificate that a node shows to SQL clients if the user gave none.
//!
//! The cluster's authority signs it, so that a client which trusts one node trusts all, including later ones. A
//! cluster without an authority has self-signed ones.
//!
//! Invariant: only a certificate that this authority has signed is ever replaced. Clients may trust any other by
//! its file.

use std::fs;
use std::net::IpAddr;

use pontoon_kv::Db;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};

use super::authority::{Authority, self_signed};
use super::directory::CertDir;

/// The host names and addresses by which clients reach a node.
pub(crate) struct SqlNames {
    /// Those of the machine and of the node's addresses.
    found: Vec<String>,
    /// Those of `--tls-name`.
    given: Vec<String>,
}

impl SqlNames {
    /// The names of a node that listens for clients on `listen`, and that other nodes reach at `advertised`.
    ///
    /// # Errors
    /// One of `given` is neither a host name nor an address.
    pub(crate) fn new(
        listen: IpAddr,
        advertised: Option<&str>,
        given: &[String],
    ) -> Result<Self, String> {
        let is_name = |name: &String| ServerName::try_from(name.as_str()).is_ok();
        if let Some(name) = given.iter().find(|name| !is_name(name)) {
            return Err(format!(
                "--tls-name {name:?} is neither a host name nor an IP address"
            ));
        }
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let machine = read("/proc/sys/kernel/hostname");
        let mut found = Vec::from([machine.trim(), "localhost", "127.0.0.1"].map(str::to_owned));
        let advertised = advertised.and_then(|address| address.rsplit_once(':'));
        found.extend(advertised.map(|(host, _)| host.trim_matches(['[', ']']).to_owned()));
        match listen.is_unspecified() {
            true => found.extend(local_addresses(&read("/proc/net/fib_trie"))),
            false => found.push(listen.to_string()),
        }
        found.retain(is_name);
        let given = given.to_vec();
        Ok(Self { found, given })
    }

    fn all(&self) -> Vec<String> {
        let mut all = [&self.found[..], &self.given].concat();
        all.sort();
        all.dedup();
        all
    }

    /// Fails if a certificate that cannot be replaced lacks a name that the user has asked for.
    fn check_given(&self, kept: &CertificateDer<'_>, directory: &CertDir) -> Result<(), String> {
        match self.given.iter().find(|name| !has_name(kept, name)) {
            None => Ok(()),
            Some(name) => Err(format!(
                "{} does not name {name}, and clients may trust that file: remove it to get a new \
                 certificate, or leave out --tls-name",
                directory.sql_files().0.display()
            )),
        }
    }
}

/// The IPv4 addresses of this machine, from the kernel's routing table.
fn local_addresses(table: &str) -> Vec<String> {
    let pairs = table.lines().zip(table.lines().skip(1));
    let local = pairs.filter(|(_, next)| next.trim() == "/32 host LOCAL");
    let addresses = local.filter_map(|(line, _)| line.split_whitespace().next_back());
    addresses.map(str::to_owned).collect()
}

fn has_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    let parsed = webpki::EndEntityCert::try_from(certificate).ok();
    let both = parsed.zip(ServerName::try_from(name).ok());
    both.is_some_and(|(parsed, name)| parsed.verify_is_valid_for_subject_name(&name).is_ok())
}

/// Ensures that the directory has a certificate, and creates a self-signed one if not.
pub(crate) fn ensure_self_signed(directory: &CertDir, names: &SqlNames) -> Result<(), String> {
    match directory.sql_chain()?.first() {
        Some(kept) => names.check_given(kept, directory),
        None => directory.save_sql_chain(&[&self_signed(names.all(), &directory.sql_key()?)?]),
    }
}

/// Ensures that the directory has a certificate with these names, and has the cluster's authority sign one if not.
pub(crate) async fn ensure_signed(
    db: &Db,
    directory: &CertDir,
    names: &SqlNames,
) -> Result<(), String> {
    let stored = db.node().coordinator.authority().await;
    let stored = stored.map_err(|e| format!("cannot read the certificate authority: {e}"))?;
    let authority = Authority::decode(&stored.unwrap_or_default())?;
    let chain = directory.sql_chain()?;
    match chain.first() {
        Some(kept) if chain.last() != Some(authority.certificate()) => {
            tracing::info!(
                "the cluster has not signed {}; remove it, and the next start gets a certificate \
                 that clients verify with ca.crt",
                directory.sql_files().0.display()
            );
            names.check_given(kept, directory)
        }
        Some(own) if names.all().iter().all(|name| has_name(own, name)) => Ok(()),
        _ => {
            let certificate = authority.issue_for_sql(names.all(), &directory.sql_key()?)?;
            directory.save_sql_chain(&[&certificate, authority.certificate()])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(given: &[&str]) -> Result<SqlNames, String> {
        let given = Vec::from_iter(given.iter().map(|name| (*name).to_owned()));
        SqlNames::new([10, 0, 0, 7].into(), Some("db1.example:26257"), &given)
    }

    #[test]
    fn the_addresses_of_the_machine_are_its_local_routes() {
        let table = "  +-- 10.0.0.0/24 2 0 2\n     |-- 10.0.0.0\n        /24 link UNICAST\n     \
                     |-- 10.0.0.7\n        /32 host LOCAL\n     |-- 10.0.0.255\n        /32 link BROADCAST\n";
        assert_eq!(local_addresses(table), ["10.0.0.7"]);
        assert!(names(&["two words"]).is_err());
    }

    #[tokio::test]
    async fn only_a_certificate_of_the_authority_is_replaced() {
        let (folder, db) = (tempfile::tempdir().unwrap(), Db::in_memory());
        let authority = Authority::generate(7).unwrap();
        let coordinator = &db.node().coordinator;
        let stored = authority.encode().unwrap();
        coordinator.create_authority(stored).await.unwrap();
        let directory = CertDir::of_data_dir(folder.path());
        let (plain, more) = (names(&[]).unwrap(), names(&["db.example"]).unwrap());

        ensure_self_signed(&directory, &plain).unwrap();
        let self_signed = directory.sql_chain().unwrap();
        ensure_signed(&db, &directory, &plain).await.unwrap();
        let refusal = ensure_signed(&db, &directory, &more).await.unwrap_err();
        assert!(refusal.contains("does not name db.example"), "{refusal}");
        assert_eq!(directory.sql_chain().unwrap(), self_signed);

        fs::remove_file(directory.sql_files().0).unwrap();
        ensure_signed(&db, &directory, &plain).await.unwrap();
        ensure_signed(&db, &directory, &more).await.unwrap();
        let chain = directory.sql_chain().unwrap();
        assert_eq!(chain.last(), Some(authority.certificate()));
        for name in ["db.example", "db1.example", "10.0.0.7", "localhost"] {
            assert!(has_name(&chain[0], name), "{name}");
        }
    }
}
