//! Logins: passwords, certificates and host rules, tried with psql and with forged messages.

#![cfg(test)]

use std::fs;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{
    PontoonNode, pontoon_binary, postgres_program, report_skip, skips_without_openssl,
    skips_without_postgres,
};
use pontoon_sqllogictest::wire::{
    Address, Client, FrameReader, ServerError, message, startup_message,
};

const WAIT_MAX: Duration = Duration::from_secs(60);

/// Runs psql with further connection options; returns the role of its session, or else its error.
fn log_in_by(psql: Command, options: &str) -> String {
    answer(psql, options, "SELECT current_user")
}

fn answer(mut psql: Command, options: &str, query: &str) -> String {
    let options = format!("host=127.0.0.1 dbname=postgres {options}");
    let exit = psql
        .args(["-XAtw", "-c", query, &options])
        .output()
        .unwrap();
    String::from_utf8_lossy(&[exit.stdout, exit.stderr].concat())
        .trim()
        .to_owned()
}

fn log_in(port: u16, options: &str) -> String {
    log_in_by(
        Command::new(postgres_program("psql")),
        &format!("port={port} {options}"),
    )
}

#[track_caller]
fn assert_refused(output: &str, reason: &str) {
    assert!(
        output.starts_with("psql: error") && output.contains(reason),
        "{output}"
    );
}

fn run(node: &PontoonNode, sql: &str) {
    Client::connect(&node.address())
        .unwrap()
        .query_all(sql)
        .unwrap();
}

fn set_rules(node: &PontoonNode, rules: &str) {
    run(
        node,
        &format!("ALTER SYSTEM SET pontoon.host_rules = 'host all postgres all trust\n{rules}'"),
    );
}

#[test]
fn a_password_is_prepared_as_libpq_does() {
    if skips_without_postgres() {
        return;
    }
    let node = PontoonNode::start_fresh().unwrap();
    run(&node, "CREATE USER ann");
    for password in [
        "mᵢx",
        "aℵ",
        "a\u{340}",
        "\u{fb1d}",
        "\u{5d0}ſ",
        "a\u{2003}b",
        "\u{ad}",
    ] {
        run(&node, &format!("ALTER USER ann PASSWORD '{password}'"));
        let options = format!("user=ann password='{password}'");
        assert_eq!(log_in(node.address().port, &options), "ann", "{password}");
    }
}

#[test]
fn a_password_admits_its_role_only_while_that_is_valid() {
    if skips_without_postgres() {
        return;
    }
    let node = PontoonNode::start_fresh().unwrap();
    let port = node.address().port;
    run(
        &node,
        "CREATE USER ann PASSWORD 'ſecret\u{ad}'; CREATE USER bare; CREATE ROLE team PASSWORD 'p';
         CREATE USER old PASSWORD 'p' VALID UNTIL '2001-01-01'; CREATE USER \"o'\"\"dd\" PASSWORD 'p';
         CREATE USER dumped PASSWORD 'SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ==$\
         WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU='",
    );
    assert_eq!(log_in(port, "user=ann password=secret"), "ann");
    assert_eq!(log_in(port, "user=dumped password=pencil"), "dumped");
    assert_eq!(log_in(port, "user='o\\'\"dd' password=p"), "o'\"dd");
    assert_eq!(log_in(port, "user=bare"), "bare");
    assert_refused(&log_in(port, "user=ann"), "no password supplied");
    assert_refused(
        &log_in(port, "user=team password=p"),
        "is not permitted to log in",
    );
    assert_refused(
        &log_in(port, "user=missing"),
        "role \"missing\" does not exist",
    );
    set_rules(&node, "host all all all scram-sha-256");
    for user in ["ann", "bare", "old", "missing"] {
        let reason = format!("password authentication failed for user \"{user}\"");
        assert_refused(&log_in(port, &format!("user={user} password=p")), &reason);
    }
    let ann = |options: &str| log_in(port, &format!("user=ann password=secret {options}"));
    assert_refused(
        &ann("options=-crole=postgres"),
        "permission denied to set role",
    );
    assert_refused(
        &ann("options=-csession_authorization=postgres"),
        "permission denied",
    );
    assert_refused(
        &ann("options=-csession_replication_role=replica"),
        "permission denied",
    );
    run(&node, "ALTER ROLE ann CONNECTION LIMIT 0");
    assert_refused(&ann(""), "too many connections for role \"ann\"");
    run(&node, "REVOKE CONNECT ON DATABASE postgres FROM PUBLIC");
    assert_refused(&ann(""), "permission denied for database \"postgres\"");
}

/// A client that sends SASL messages as it likes.
struct Forger(TcpStream, FrameReader);

impl Forger {
    fn connect(address: &Address, user: &str) -> Self {
        let mut forger = Self(address.dial().unwrap(), FrameReader::new());
        let offer = forger.send(&startup_message(&[
            ("user", user),
            ("database", "postgres"),
        ]));
        assert_eq!(offer, "SCRAM-SHA-256\0\0");
        forger
    }

    /// Returns the data of the server's next authentication message, or the SQLSTATE of its error.
    fn send(&mut self, bytes: &[u8]) -> String {
        self.0.write_all(bytes).unwrap();
        let frame = self
            .1
            .next(&mut self.0, Instant::now() + WAIT_MAX, WAIT_MAX)
            .unwrap();
        match frame.kind {
            b'R' => String::from_utf8(frame.body[4..].to_vec()).unwrap(),
            _ => ServerError::parse(&frame.body).code,
        }
    }
}

fn first_message(mechanism: &str, text: &str) -> Vec<u8> {
    let length = u32::try_from(text.len()).unwrap().to_be_bytes();
    message(
        b'p',
        &[mechanism.as_bytes(), b"\0", &length, text.as_bytes()].concat(),
    )
}

/// The two SCRAM messages of a login by psql, as a proxy sees them.
fn overheard(address: &Address, options: &str) -> [String; 2] {
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let (port, mut sent) = (proxy.local_addr().unwrap().port(), Vec::new());
    thread::scope(|scope| {
        let psql = scope.spawn(|| {
            log_in(
                port,
                &format!("sslmode=disable gssencmode=disable {options}"),
            )
        });
        let (mut client, mut server) = (proxy.accept().unwrap().0, address.dial().unwrap());
        let mut back = (server.try_clone().unwrap(), client.try_clone().unwrap());
        scope.spawn(move || io::copy(&mut back.0, &mut back.1));
        let mut buffer = [0; 1_024];
        while let Ok(length @ 1..) = client.read(&mut buffer) {
            server.write_all(&buffer[..length]).unwrap();
            sent.push(String::from_utf8_lossy(&buffer[..length]).into_owned());
        }
        assert_eq!(psql.join().unwrap(), "ann");
    });
    [(1, "n,,"), (2, "c=biws")]
        .map(|(at, start)| sent[at][sent[at].find(start).unwrap()..].to_owned())
}

#[test]
fn a_replayed_or_malformed_exchange_is_refused() {
    if skips_without_postgres() {
        return;
    }
    let node = PontoonNode::start_fresh().unwrap();
    let address = node.address();
    run(&node, "CREATE USER ann PASSWORD 'secret'");
    set_rules(&node, "host all all all scram-sha-256");
    let [first, last] = overheard(&address, "user=ann password=secret");
    let begin = |user| {
        let mut forger = Forger::connect(&address, user);
        let challenge = forger.send(&first_message("SCRAM-SHA-256", &first));
        let (nonce, salt) = challenge.split_once(',').unwrap();
        (forger, nonce.to_owned(), salt.to_owned())
    };
    assert_eq!(
        begin("ann").0.send(&message(b'p', last.as_bytes())),
        "08P01"
    );
    let proof = last.rsplit(',').next().unwrap();
    for (user, binding, proof, state) in [
        ("ann", "c=biws", proof, "28P01"),
        ("missing", "c=biws", proof, "28P01"),
        ("ann", "c=eSws", proof, "08P01"),
        ("ann", "c=biws", "p=", "08P01"),
        ("ann", "c=biws", "", "08P01"),
    ] {
        let (mut forger, nonce, _) = begin(user);
        let last = format!("{binding},{nonce},{proof}");
        assert_eq!(
            forger.send(&message(b'p', last.as_bytes())),
            state,
            "{last}"
        );
    }
    let [real, mock, again, other] =
        ["ann", "missing", "missing", "absent"].map(|user| begin(user).2);
    assert!(mock == again && mock != other && mock.len() == real.len());
    for (bytes, state) in [
        (first_message("PLAIN", &first), "08P01"),
        (first_message("SCRAM-SHA-256-PLUS", &first), "08P01"),
        (first_message("SCRAM-SHA-256", ""), "08P01"),
        (
            first_message("SCRAM-SHA-256", "p=tls-server-end-point,,n=,r=x"),
            "08P01",
        ),
        (first_message("SCRAM-SHA-256", "n,,n=,r=\u{1}"), "08P01"),
        (
            first_message("SCRAM-SHA-256", "n,a=postgres,n=,r=x"),
            "0A000",
        ),
        (message(b'Q', b"SELECT 1\0"), "08P01"),
        (b"p\x7f\xff\xff\xff".to_vec(), "08P01"),
    ] {
        assert_eq!(
            Forger::connect(&address, "ann").send(&bytes),
            state,
            "{bytes:?}"
        );
    }
}

/// Writes `<file>.crt` and `<file>.key` for a common name: signed by `ca.crt` there, or else self-signed.
fn certify(folder: &Path, file: &str, name: &str, is_signed: bool) -> String {
    let signer = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE";
    let arguments = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -out {file}.crt \
         -keyout {file}.key {}",
        if is_signed { signer } else { "" }
    );
    let made = Command::new("openssl")
        .current_dir(folder)
        .args(arguments.split_whitespace())
        .output()
        .unwrap();
    assert!(made.status.success(), "{made:?}");
    format!(
        "sslmode=require sslcert={0}.crt sslkey={0}.key",
        folder.join(file).display()
    )
}

#[test]
fn host_rules_demand_certificates_and_a_flag_overrides_them() {
    if skips_without_postgres() || skips_without_openssl() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    certify(folder.path(), "ca", "authority", false);
    let signed = certify(folder.path(), "ann", "ann", true);
    let forged = certify(folder.path(), "forged", "ann", false);
    let authority = folder.path().join("ca.crt");
    let flags = ["--tls-client-ca", authority.to_str().unwrap()];
    let mut node = PontoonNode::start_with(&folder.path().join("data"), &flags).unwrap();
    let port = node.address().port;
    run(
        &node,
        "CREATE USER ann; CREATE USER bob; CREATE USER cid PASSWORD 'p'; CREATE USER dan",
    );
    set_rules(
        &node,
        "hostssl all ann,bob all cert
         hostssl all cid all scram-sha-256 clientcert=verify-ca
         host all dan 127.0.0.0/8 reject
         host all dan all trust",
    );
    let with = |options: &str, user: &str| log_in(port, &format!("{options} user={user}"));
    assert_eq!(with(&signed, "ann"), "ann");
    let own_tls = |options: &str| {
        let query = "SELECT ssl, version, client_dn, issuer_dn, client_serial > 0 FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
        answer(
            Command::new(postgres_program("psql")),
            &format!("port={port} {options}"),
            query,
        )
    };
    assert_eq!(
        own_tls(&format!("{signed} user=ann")),
        "t|TLSv1.3|/CN=ann|/CN=authority|t"
    );
    assert_eq!(
        own_tls("user=postgres sslmode=require ssl_max_protocol_version=TLSv1.2"),
        "t|TLSv1.2|||"
    );
    assert_eq!(own_tls("user=postgres sslmode=disable"), "f||||");
    assert_eq!(
        with(&signed, "cid password=p channel_binding=require"),
        "cid"
    );
    assert_refused(
        &with(&signed, "cid password=q"),
        "password authentication failed",
    );
    assert_refused(&with(&signed, "bob"), "certificate authentication failed");
    assert_refused(&with(&forged, "ann"), "SSL");
    assert_refused(
        &with("sslmode=require", "ann"),
        "requires a valid client certificate",
    );
    assert_refused(&with("sslmode=disable", "ann"), "no pg_hba.conf entry");
    assert_refused(&with("", "dan"), "pg_hba.conf rejects connection");
    run(
        &node,
        "ALTER SYSTEM SET pontoon.host_rules = 'host all all 198.18.0.0/15 trust'",
    );
    assert_refused(&with("", "postgres"), "no pg_hba.conf entry");
    node.kill9().unwrap();
    node.set_flags(&["--insecure", "--trust-loopback"]);
    node.start_again().unwrap();
    run(&node, "ALTER SYSTEM RESET pontoon.host_rules");
}

/// A node that listens on all addresses of a network namespace, one of which is not loopback.
struct ExposedNode(Child);

impl ExposedNode {
    const ADDRESS: &str = "198.18.0.1";

    fn start(folder: &Path, flags: &[&str]) -> Self {
        let script = format!(
            "ip link set lo up && ip address add {} dev lo && exec \"$@\"",
            Self::ADDRESS
        );
        let mut command = Command::new("unshare");
        command
            .args(["-n", "sh", "-c", &script, "sh"])
            .arg(pontoon_binary());
        command
            .args([
                "start",
                "--data-dir",
                "data",
                "--listen-sql",
                "0.0.0.0:5432",
            ])
            .args(flags);
        let log = folder.join("log");
        command
            .current_dir(folder)
            .stdin(Stdio::null())
            .stderr(fs::File::create(&log).unwrap());
        let (node, since) = (Self(command.spawn().unwrap()), Instant::now());
        while !fs::read_to_string(&log).unwrap().contains("ready") {
            assert!(since.elapsed() < WAIT_MAX, "{:?}", fs::read_to_string(&log));
            thread::sleep(Duration::from_millis(20));
        }
        node
    }

    fn log_in(&self, options: &str) -> String {
        let mut psql = Command::new("nsenter");
        psql.args(["-n", "-t", &self.0.id().to_string()])
            .arg(postgres_program("psql"));
        log_in_by(
            psql,
            &format!("host={} port=5432 user=postgres {options}", Self::ADDRESS),
        )
    }
}

impl Drop for ExposedNode {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).unwrap();
    }
}

#[test]
fn another_machine_needs_tls_and_the_first_password() {
    if skips_without_postgres() {
        return;
    }
    if !Command::new("unshare")
        .args(["-n", "true"])
        .status()
        .is_ok_and(|status| status.success())
    {
        report_skip("this user cannot make network namespaces");
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let start = |flags| ExposedNode::start(folder.path(), flags);
    let node = start(&[]);
    assert_refused(
        &node.log_in("password=any"),
        "password authentication failed",
    );
    assert_refused(&node.log_in("sslmode=disable"), "no pg_hba.conf entry");
    let trusted = folder.path().join("trusted.crt");
    fs::copy(folder.path().join("data/certs/sql.crt"), &trusted).unwrap();
    drop(node);
    // The second file has no effect, since there is a password by then.
    for text in ["\u{feff}it's\r\n", "second"] {
        fs::write(folder.path().join("password"), text).unwrap();
        let node = start(&["--password-file", "password"]);
        let options = format!(
            "sslmode=verify-ca sslrootcert={} channel_binding=require",
            trusted.display()
        );
        assert_eq!(
            node.log_in(&format!("{options} password='it\\'s'")),
            "postgres"
        );
        assert_refused(
            &node.log_in("password=second"),
            "password authentication failed",
        );
        assert_eq!(node.log_in("host=127.0.0.1"), "postgres");
    }
    assert_eq!(start(&["--insecure"]).log_in("sslmode=disable"), "postgres");
}

#[test]
fn another_machine_reaches_the_console_only_over_https() {
    let can_unshare = Command::new("unshare").args(["-n", "true"]).status();
    if !can_unshare.is_ok_and(|status| status.success()) {
        report_skip("this user cannot make network namespaces");
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let node = ExposedNode::start(
        folder.path(),
        &["--insecure", "--listen-admin", "0.0.0.0:8080"],
    );
    let status = |scheme: &str, path: &str, flags: &[&str]| {
        let mut curl = Command::new("nsenter");
        curl.args([
            "-n",
            "-t",
            &node.0.id().to_string(),
            "curl",
            "--noproxy",
            "*",
            "-so",
            "/dev/null",
        ]);
        curl.args(["-w", "%{http_code}", "--cacert"])
            .arg(folder.path().join("data/certs/sql.crt"));
        curl.args(flags)
            .arg(format!("{scheme}://{}:8080{path}", ExposedNode::ADDRESS));
        String::from_utf8(curl.output().unwrap().stdout).unwrap()
    };
    assert_eq!(status("http", "/api/v1/session", &[]), "403");
    assert_eq!(
        status("http", "/api/v1/session", &["-H", "Host: localhost"]),
        "403"
    );
    assert_eq!(status("http", "/console/", &[]), "307");
    assert_eq!(status("http", "/health", &[]), "200");
    assert_eq!(status("https", "/api/v1/session", &[]), "401");
    assert_eq!(status("https", "/console/", &[]), "200");
    assert_refused(
        &node.log_in("sslmode=require"),
        "server does not support SSL",
    );
}

#[test]
fn the_default_isolation_of_the_flag_is_kept_until_alter_system_resets_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut node =
        PontoonNode::start_with(directory.path(), &["--default-isolation", "read-committed"])
            .unwrap();
    let run = |node: &PontoonNode, sql| {
        Client::connect(&node.address())
            .unwrap()
            .scalar(sql)
            .unwrap()
    };
    node.kill9().unwrap();
    node.set_flags(&[]);
    node.start_again().unwrap();
    for (change, level) in [
        ("SELECT 1", "read committed"),
        (
            "ALTER DATABASE postgres SET default_transaction_isolation = 'repeatable read'",
            "repeatable read",
        ),
        ("ALTER DATABASE postgres RESET ALL", "read committed"),
        (
            "ALTER SYSTEM RESET default_transaction_isolation",
            "serializable",
        ),
    ] {
        run(&node, change);
        assert_eq!(run(&node, "SHOW transaction_isolation").unwrap(), level);
    }
}
