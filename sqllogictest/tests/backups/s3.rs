//! [`S3Server`]: SeaweedFS on loopback, with one bucket and one pair of keys. `PONTOON_WEED` names its executable.

use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

use pontoon_sqllogictest::server::{pontoon_binary, report_skip};

use crate::{pontoon, wait_until};

pub(crate) const SECRET: &str = "a+secret/of9the9tests";

pub(crate) struct S3Server {
    process: Child,
    port: u16,
    _folder: tempfile::TempDir,
}

impl S3Server {
    /// `None`, after reporting a skip, without the executable.
    pub(crate) fn start() -> Option<Self> {
        let Some(weed) = std::env::var_os("PONTOON_WEED") else {
            report_skip("PONTOON_WEED does not name SeaweedFS");
            return None;
        };
        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("s3.json");
        let keys = format!(r#"{{"accessKey": "tests", "secretKey": "{SECRET}"}}"#);
        let identity = format!(
            r#"{{"name": "tests", "credentials": [{keys}], "actions": ["Admin", "Read", "Write", "List"]}}"#
        );
        std::fs::write(&config, format!(r#"{{"identities": [{identity}]}}"#)).unwrap();
        let listeners = [(); 8].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let ports = listeners.map(|listener| listener.local_addr().unwrap().port());
        let names = ["s3", "master", "volume", "filer"]
            .map(|part| [format!("-{part}.port"), format!("-{part}.port.grpc")]);
        let process = Command::new(weed)
            .args([
                "server",
                "-s3",
                "-ip=127.0.0.1",
                "-ip.bind=127.0.0.1",
                "-s3.port.iceberg=0",
            ])
            .args([
                "-master.telemetry=false",
                "-master.volumeSizeLimitMB=64",
                "-volume.max=100",
                "-volume.minFreeSpace=0",
            ])
            .args(
                names
                    .as_flattened()
                    .iter()
                    .zip(ports)
                    .map(|(name, port)| format!("{name}={port}")),
            )
            .arg(format!("-dir={}", folder.path().display()))
            .arg(format!("-s3.config={}", config.display()))
            .current_dir(folder.path())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let server = Self {
            process,
            port: ports[0],
            _folder: folder,
        };
        // It creates the bucket with the first object.
        wait_until("SeaweedFS answers", || {
            std::net::TcpStream::connect(("127.0.0.1", server.port)).is_ok()
                && pontoon(&["backup", "list", &server.url("none")], "")
                    .unwrap_err()
                    .contains("there are no backups")
        });
        Some(server)
    }

    pub(crate) fn url(&self, prefix: &str) -> String {
        format!(
            "s3://backups/{prefix}?endpoint=http://127.0.0.1:{}&access_key_id=tests&secret_access_key={SECRET}",
            self.port
        )
    }

    pub(crate) fn stop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        self.stop();
    }
}

#[test]
fn plain_http_needs_no_certificates_on_the_machine() {
    let Some(s3) = S3Server::start() else { return };
    let empty = tempfile::tempdir().unwrap();
    let mut command = Command::new(pontoon_binary());
    command.args(["backup", "list", &s3.url("none")]);
    command
        .env_remove("SSL_CERT_FILE")
        .env("SSL_CERT_DIR", empty.path());
    let printed = String::from_utf8(command.output().unwrap().stderr).unwrap();
    assert!(printed.contains("there are no backups"), "{printed}");
}
