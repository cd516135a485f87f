//! `<data dir>/certs/`: the certificate and the key of a node.
//!
//! ```text
//! ca.crt     certificate of the cluster's authority
//! node.key   private key, for the owner of the directory only (0600)
//! node.crt   certificate of the node; written last, so if it exists the other two do
//! sql.key    private key for SQL clients, if the user gave none (0600)
//! sql.crt    its certificate, and then the authority's unless it is self-signed; written after the key
//! ```
//!
//! All files are PEM and are replaced atomically, even across a power failure. The key is generated once, so
//! a renewal changes the contents of `node.crt` only, and a crash cannot leave the files mismatched.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::keyring::LoadedCertificate;

const AUTHORITY: &str = "ca.crt";
const CERTIFICATE: &str = "node.crt";
const KEY: &str = "node.key";
const SQL_CERTIFICATE: &str = "sql.crt";
const SQL_KEY: &str = "sql.key";
/// For the owner only.
const SECRET_MODE: u32 = 0o600;
const PUBLIC_MODE: u32 = 0o644;

/// A directory of certificates. Errors are messages that name the file.
#[derive(Clone, Debug)]
pub(crate) struct CertDir(PathBuf);

impl CertDir {
    /// The certificate directory inside a data directory.
    pub(crate) fn of_data_dir(data_dir: &Path) -> Self {
        Self(data_dir.join("certs"))
    }

    /// The certificate directory at `path`.
    pub(crate) fn at(path: &Path) -> Self {
        Self(path.to_path_buf())
    }

    /// The directory's path.
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Loads the certificates and the key; `None` if there is no node certificate.
    ///
    /// # Errors
    /// When the other files are missing or do not match it.
    pub(crate) fn load(&self) -> Result<Option<LoadedCertificate>, String> {
        let path = self.0.join(CERTIFICATE);
        let exists = path.try_exists();
        let access_error = |e| {
            format!(
                "cannot read {}: {e}; run as the user that owns it",
                path.display()
            )
        };
        if !exists.map_err(access_error)? {
            return Ok(None);
        }
        let certificate = self.certificate(CERTIFICATE)?;
        let authority = self.certificate(AUTHORITY)?;
        let path = self.0.join(KEY);
        let key = PrivateKeyDer::from_pem_file(&path).map_err(|e| unreadable(&path, &e))?;
        let loaded_cert = LoadedCertificate::new(certificate, authority, key);
        loaded_cert
            .map(Some)
            .map_err(|e| format!("invalid certificate files in {}: {e}", self.0.display()))
    }

    fn certificate(&self, name: &str) -> Result<CertificateDer<'static>, String> {
        let path = self.0.join(name);
        CertificateDer::from_pem_file(&path).map_err(|e| unreadable(&path, &e))
    }

    /// Loads the node's private key; if there is none, generates one and writes it to the directory.
    pub(crate) fn load_or_generate_key(&self) -> Result<KeyPair, String> {
        self.key(KEY)
    }

    /// [`Self::load_or_generate_key`] for the certificate for SQL clients.
    pub(super) fn sql_key(&self) -> Result<KeyPair, String> {
        self.key(SQL_KEY)
    }

    fn key(&self, name: &str) -> Result<KeyPair, String> {
        let path = self.0.join(name);
        if path.exists() {
            let key =
                PrivatePkcs8KeyDer::from_pem_file(&path).map_err(|e| unreadable(&path, &e))?;
            let key = KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ECDSA_P256_SHA256);
            return key.map_err(|e| unreadable(&path, &e));
        }
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
            .map_err(|e| format!("cannot generate a key: {e}"))?;
        self.write(name, "PRIVATE KEY", &[key.serialized_der()], SECRET_MODE)?;
        Ok(key)
    }

    /// The files of the certificate and the key for SQL clients, which may not exist yet.
    pub(crate) fn sql_files(&self) -> (PathBuf, PathBuf) {
        (self.0.join(SQL_CERTIFICATE), self.0.join(SQL_KEY))
    }

    /// The certificate chain for SQL clients; empty if there is none.
    pub(super) fn sql_chain(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        let path = self.0.join(SQL_CERTIFICATE);
        if !path.exists() {
            return Ok(Vec::new());
        }
        let chain = CertificateDer::pem_file_iter(&path).and_then(Iterator::collect);
        chain.map_err(|e| unreadable(&path, &e))
    }

    /// Saves the certificate chain for SQL clients, which must be issued for [`Self::sql_key`].
    pub(super) fn save_sql_chain(&self, chain: &[&[u8]]) -> Result<(), String> {
        self.write(SQL_CERTIFICATE, "CERTIFICATE", chain, PUBLIC_MODE)
    }

    /// Saves the CA's certificate and the node's, which must be issued for the key in `node.key`.
    pub(crate) fn save(
        &self,
        certificate: &CertificateDer<'_>,
        authority: &CertificateDer<'_>,
    ) -> Result<(), String> {
        self.write(AUTHORITY, "CERTIFICATE", &[authority], PUBLIC_MODE)?;
        self.write(CERTIFICATE, "CERTIFICATE", &[certificate], PUBLIC_MODE)
    }

    fn write(&self, name: &str, pem_label: &str, ders: &[&[u8]], mode: u32) -> Result<(), String> {
        let path = self.0.join(name);
        let encode = |der: &&[u8]| pem::encode(&pem::Pem::new(pem_label, *der));
        let text: String = ders.iter().map(encode).collect();
        let write_atomically = || -> io::Result<()> {
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&self.0)?;
            let new = self.0.join(format!("{name}.new"));
            // A file left by an interrupted start may have other permissions.
            match fs::remove_file(&new) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
                _ => {}
            }
            let mut file = File::options()
                .write(true)
                .create_new(true)
                .mode(mode)
                .open(&new)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&new, &path)?;
            File::open(&self.0)?.sync_all()?;
            self.0
                .parent()
                .map_or(Ok(()), |parent| File::open(parent)?.sync_all())
        };
        write_atomically().map_err(|e| format!("cannot write {}: {e}", path.display()))
    }
}

fn unreadable(path: &Path, error: &dyn std::fmt::Display) -> String {
    format!("cannot read {}: {error}", path.display())
}
