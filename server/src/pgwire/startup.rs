//! From an accepted socket to a session: encryption, cancel requests, protocol version, login.
//!
//! Input that is not a start-up packet (wrong length, another protocol) closes the socket without a response,
//! as in PostgreSQL, so a scanner learns nothing. So do a timeout, a failed TLS negotiation, and eviction by
//! newer connections. A start-up packet that is rejected gets a FATAL error, unless it is of protocol 2.

use std::future::Future;
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use futures::FutureExt;
use pgwire::messages::cancel::CancelRequest;
use pgwire::messages::response::{GssEncResponse, SslResponse};
use pgwire::messages::startup::{
    Authentication, BackendKeyData, GssEncRequest, NegotiateProtocolVersion, SecretKey, SslRequest,
    Startup as StartupMessage,
};
use pontoon_client::ALPN_PROTOCOL;
use pontoon_replication::Walsender;
use pontoon_sql::catalog::access::host_rules::LoginRequest;
use pontoon_sql::catalog::settings::variables::POSTGRES_VERSION;
use pontoon_sql::engine::SessionStart;
use pontoon_sql::error::Severity;
use pontoon_sql::session::{Session, SessionSource};
use pontoon_sql::types::context::backend::Endpoints;
use pontoon_sql::{SqlError, SqlState, scheduling};
use rand::Rng;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;

use super::admission::{SessionSlot, StartupSlot};
use super::authenticate::authenticate;
use super::connection::Connection;
use super::frames::{decode_whole, take_string, utf8};
use super::io::{Io, Stream};
use super::listener::{AUTHENTICATION_TIME_MAX, SqlListener};
use super::out;
use super::socket::{DisconnectProbe, Socket};
use super::tls::Channel;

/// Longest start-up packet, PostgreSQL's number.
const PACKET_BYTES_MAX: usize = 10_000;
/// Minor version of protocol 3 that we speak at most.
const MINOR_MAX: u16 = 2;
/// First byte of a TLS handshake.
pub(crate) const TLS_HANDSHAKE: u8 = 0x16;

/// Serves a connection from its first byte to its last.
pub(crate) async fn serve(mut socket: Socket, slot: StartupSlot, sql_listener: &SqlListener) {
    let Ok(endpoints) = socket.endpoints() else {
        return;
    };
    let mut client = Client {
        endpoints,
        channel: None,
        disconnect_probe: socket.disconnect_probe(),
    };
    let mut input = BytesMut::with_capacity(1024);
    let first = read_opening(&mut socket, &mut input, sql_listener.tls.is_some());
    match with_startup_timeout(&slot, first).await {
        None => {}
        Some(ConnectionOpening::Packet(packet)) => {
            session(socket, input, packet, client, slot, sql_listener).await
        }
        Some(ConnectionOpening::Tls { is_direct }) => {
            let Some(tls) = &sql_listener.tls else { return };
            let tls = tls.current();
            scheduling::move_to_pool().await;
            let secured = async {
                let mut socket = tls.acceptor.accept(socket).await.ok()?;
                if is_direct && socket.get_ref().1.alpn_protocol() != Some(ALPN_PROTOCOL) {
                    return None;
                }
                let packet = packet(&mut socket, &mut input).await?;
                Some((socket, packet))
            };
            if let Some((socket, packet)) = with_startup_timeout(&slot, secured).await {
                client.channel = Some(tls.channel(socket.get_ref().1));
                Box::pin(session(socket, input, packet, client, slot, sql_listener)).await;
            }
        }
    }
}

/// Reads a connection's start-up packet and answers it with an error. `None` if the answer was not sent.
pub(super) async fn refuse(
    mut socket: Socket,
    tls: Option<&TlsAcceptor>,
    error: SqlError,
) -> Option<()> {
    let (mut input, mut answer) = (BytesMut::new(), BytesMut::new());
    out::error(&mut answer, &error);
    match read_opening(&mut socket, &mut input, tls.is_some()).await? {
        ConnectionOpening::Packet(Packet::Cancel(_)) => None,
        ConnectionOpening::Packet(_) => socket.write_all(&answer).await.ok(),
        ConnectionOpening::Tls { .. } => {
            let mut socket = tls?.accept(socket).await.ok()?;
            packet(&mut socket, &mut input).await?;
            socket.write_all(&answer).await.ok()?;
            socket.shutdown().await.ok()
        }
    }
}

/// Runs a start-up step; `None` if it fails or times out, or if a newer connection takes the start-up slot.
async fn with_startup_timeout<T>(
    slot: &StartupSlot,
    step: impl Future<Output = Option<T>>,
) -> Option<T> {
    tokio::select! {
        done = tokio::time::timeout(AUTHENTICATION_TIME_MAX, step) => done.ok()?,
        () = slot.closed() => None,
    }
}

enum ConnectionOpening {
    /// A start-up or cancel packet.
    Packet(Packet),
    /// The client speaks TLS from here on.
    Tls {
        /// No SSLRequest came first (`sslnegotiation=direct`).
        is_direct: bool,
    },
}

/// A packet before login, with the bytes after its length field.
enum Packet {
    Ssl(BytesMut),
    Gss(BytesMut),
    Cancel(BytesMut),
    Startup(BytesMut),
}

impl Packet {
    /// Classifies a whole packet. pgwire's own dispatch ignores the length of an encryption request, and would
    /// take its excess for the next packet.
    fn of(mut bytes: BytesMut) -> Self {
        let kind = if SslRequest::is_ssl_request_packet(&bytes) {
            Self::Ssl
        } else if GssEncRequest::is_gss_enc_request_packet(&bytes) {
            Self::Gss
        } else if CancelRequest::is_cancel_request_packet(&bytes) {
            Self::Cancel
        } else {
            Self::Startup
        };
        bytes.advance(4);
        kind(bytes)
    }
}

/// Reads the start of a connection: a packet or a TLS handshake.
async fn read_opening(
    socket: &mut Socket,
    input: &mut BytesMut,
    has_tls: bool,
) -> Option<ConnectionOpening> {
    let mut byte = [0];
    if has_tls && socket.peek(&mut byte).await.ok()? == 1 && byte == [TLS_HANDSHAKE] {
        return Some(ConnectionOpening::Tls { is_direct: true });
    }
    negotiate_encryption(socket, input, has_tls).await
}

/// Answers encryption requests until TLS starts or another packet arrives.
async fn negotiate_encryption(
    socket: &mut Socket,
    input: &mut BytesMut,
    has_tls: bool,
) -> Option<ConnectionOpening> {
    // At most a GSSENCRequest, an SSLRequest and the start-up packet.
    for _ in 0..3 {
        let mut answer = BytesMut::new();
        match packet(socket, input).await? {
            // Unencrypted bytes behind the request would be taken for encrypted ones.
            Packet::Ssl(_) if has_tls && !input.is_empty() => return None,
            Packet::Ssl(_) if has_tls => {
                out::send(&mut answer, &SslResponse::Accept);
                socket.write_all(&answer).await.ok()?;
                return Some(ConnectionOpening::Tls { is_direct: false });
            }
            Packet::Ssl(_) => out::send(&mut answer, &SslResponse::Refuse),
            Packet::Gss(_) => out::send(&mut answer, &GssEncResponse::Refuse),
            packet => return Some(ConnectionOpening::Packet(packet)),
        }
        socket.write_all(&answer).await.ok()?;
    }
    None
}

/// The next start-up packet; `None` if the connection closes or the input is not such a packet.
async fn packet<S: Stream>(socket: &mut S, input: &mut BytesMut) -> Option<Packet> {
    loop {
        if input.first() == Some(&TLS_HANDSHAKE) {
            return None;
        }
        if let Some(length) = input.get(..4).and_then(|b| <[u8; 4]>::try_from(b).ok()) {
            let length = usize::try_from(u32::from_be_bytes(length)).ok()?;
            if !(8..=PACKET_BYTES_MAX).contains(&length) {
                return None;
            }
            if input.len() >= length {
                return Some(Packet::of(input.split_to(length)));
            }
        }
        input.reserve(1024);
        if socket.read_buf(input).await.ok()? == 0 {
            return None;
        }
    }
}

/// The other end of a connection.
struct Client {
    endpoints: Endpoints,
    /// `None` without TLS.
    channel: Option<Channel>,
    disconnect_probe: DisconnectProbe,
}

/// A parsed start-up packet.
struct Startup {
    /// Negotiated minor version.
    minor: u16,
    /// Whether to send NegotiateProtocolVersion.
    negotiate: bool,
    /// The protocol options (`_pq_.*`) that the client requests; none is supported.
    unknown: Vec<String>,
    user: String,
    database: String,
    settings: Vec<(String, String)>,
    /// The kind of replication that the client asks for.
    replication: Option<String>,
}

/// A session past its login.
struct Opened {
    session: Session,
    /// The secret for cancel requests.
    secret: Vec<u8>,
    slot: SessionSlot,
    walsender: Option<Box<Walsender>>,
}

/// Handles a cancel request, or opens a session and serves it to its end. A client of protocol 2 gets no
/// response.
async fn session<S: Stream>(
    socket: S,
    input: BytesMut,
    packet: Packet,
    client: Client,
    startup_slot: StartupSlot,
    sql_listener: &SqlListener,
) {
    let body = match packet {
        Packet::Cancel(mut body) => {
            if let Ok(request) = decode_whole::<CancelRequest>(&mut body) {
                sql_listener
                    .cancels
                    .cancel(request.pid, &request.secret_key.to_bytes());
            }
            return;
        }
        Packet::Startup(body) if body.starts_with(&2_u16.to_be_bytes()) => return,
        // As in PostgreSQL, an encryption request within TLS counts as an unknown protocol version.
        Packet::Startup(body) | Packet::Ssl(body) | Packet::Gss(body) => body,
    };
    let mut io = Io::new(socket, input, sql_listener.shutdown.clone());
    let pid = sql_listener.cancels.next_pid();
    let startup = parse_startup(&body);
    // Free the first input buffer: kept or grown, it adds 1 to 2 kB to every idle session.
    io.input = BytesMut::from(&*io.input);
    drop(body);
    let opened = match startup {
        Ok(startup) => {
            Box::pin(open(
                &mut io,
                startup,
                pid,
                (&client, &startup_slot),
                sql_listener,
            ))
            .await
        }
        Err(e) => Err(e),
    };
    match opened {
        Ok(Opened {
            session,
            secret,
            slot,
            walsender,
        }) => {
            drop(startup_slot);
            sql_listener.metrics.sessions_started.add();
            let mut connection =
                Connection::new(io, session, slot, Arc::clone(&sql_listener.metrics));
            connection.walsender = walsender;
            let hung_up = Box::new(move || client.disconnect_probe.is_hung_up());
            connection.cancel.watch_client(hung_up);
            let registration =
                sql_listener
                    .cancels
                    .register(pid, secret, connection.cancel.clone());
            connection.serve().await;
            drop(registration);
            sql_listener.metrics.sessions_ended.add();
        }
        Err(mut e) => {
            e.0.severity = Severity::Fatal;
            out::error(&mut io.out, &e);
            with_startup_timeout(&startup_slot, io.close().map(Some)).await;
        }
    }
}

/// Authenticates the client, opens the session and appends the start-up response to the output.
async fn open<S: Stream>(
    io: &mut Io<S>,
    startup: Startup,
    pid: i32,
    (client, startup_slot): (&Client, &StartupSlot),
    sql_listener: &SqlListener,
) -> Result<Opened, SqlError> {
    let Startup {
        minor,
        negotiate,
        unknown,
        user,
        database,
        settings,
        replication,
    } = startup;
    let (engine, channel) = (&sql_listener.engine, client.channel.as_ref());
    let request = LoginRequest {
        user: &user,
        database: &database,
        address: client.endpoints.client.ip(),
        is_encrypted: channel.is_some(),
    };
    let login = engine.login(&request, sql_listener.login_flags).await?;
    if negotiate {
        let version = StartupMessage::PROTOCOL_VERSION_3_0 | i32::from(minor);
        out::send(
            &mut io.out,
            &NegotiateProtocolVersion::new(version, unknown),
        );
    }
    let proved = with_startup_timeout(
        startup_slot,
        authenticate(io, &login, &user, channel).map(Some),
    )
    .await;
    let Some(proved) = proved else {
        io.closed = true;
        return Err(SqlError::new(
            SqlState::CONNECTION_FAILURE,
            "authentication timed out",
        ));
    };
    // psql ends its first connection when it is asked for a password.
    if let Some(error) = proved.as_ref().err().filter(|_| !io.closed) {
        tracing::info!(client = %client.endpoints.client, "{}", error.message.replace(char::is_control, "?"));
    }
    proved?;
    let slot = sql_listener.admission.session(login.is_superuser).await?;
    let start = SessionStart {
        user,
        database,
        settings,
        pid,
        endpoints: Some(client.endpoints),
        encryption: channel.map(|channel| channel.encryption.clone()),
    };
    let session = engine.open_session(login, start).await?;
    let admit = |mode: String| Walsender::admit(&session, &mode).map(Box::new);
    let walsender = replication.map(admit).transpose()?;
    let secret = welcome(&mut io.out, &session, pid, minor);
    Ok(Opened {
        session,
        secret,
        slot,
        walsender,
    })
}

/// Appends the start-up response, and returns the secret for cancel requests.
fn welcome(answer: &mut BytesMut, session: &Session, pid: i32, minor: u16) -> Vec<u8> {
    out::send(answer, &Authentication::Ok);
    for (name, value) in session.parameter_statuses() {
        out::parameter_status(answer, name, &value);
    }
    let mut secret = vec![0; if minor >= 2 { 32 } else { 4 }];
    rand::rng().fill_bytes(&mut secret);
    let key = SecretKey::Bytes(secret.clone().into());
    out::send(answer, &BackendKeyData::new(pid, key));
    secret
}

/// Checks the version, the terminators and the encoding of a start-up packet. Returns its names and values in
/// the client's order and with repetitions, which matter for settings and which pgwire's map loses.
fn check_startup(mut body: &[u8]) -> Result<Vec<(&str, &str)>, SqlError> {
    let version = body.try_get_u32().unwrap_or_default();
    let (major, minor) = (version >> 16, version & 0xffff);
    if major != 3 {
        return Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("unsupported frontend protocol {major}.{minor}: server supports 3.0 to 3.2"),
        ));
    }
    let invalid = || {
        SqlError::new(
            SqlState::PROTOCOL_VIOLATION,
            "invalid startup packet layout: expected terminator as last byte",
        )
    };
    let mut rest = body.strip_suffix(b"\0").ok_or_else(invalid)?;
    let mut pairs = Vec::new();
    while !rest.is_empty() {
        let name = take_string(&mut rest).filter(|name| !name.is_empty());
        let (name, value) = name.zip(take_string(&mut rest)).ok_or_else(invalid)?;
        pairs.push((utf8(name)?, utf8(value)?));
    }
    Ok(pairs)
}

fn parse_startup(body: &[u8]) -> Result<Startup, SqlError> {
    let pairs = check_startup(body)?;
    let mut message: StartupMessage = decode_whole(&mut body.into())?;
    let minor = message.protocol_number_minor;
    let [user, database, replication] =
        ["user", "database", "replication"].map(|name| message.parameters.remove(name));
    let (mut unknown, mut settings) = (Vec::new(), Vec::new());
    for (name, value) in pairs {
        match name {
            "user" | "database" | "replication" => {}
            "options" => settings.extend(options(value)?),
            other if other.starts_with("_pq_.") => unknown.push(other.to_owned()),
            other => settings.push((other.to_owned(), value.to_owned())),
        }
    }
    // A consumer chooses the options of its stream by the version.
    if replication.as_deref() == Some("database") {
        settings.push((POSTGRES_VERSION.to_owned(), "15".to_owned()));
    }
    let user = user.filter(|u| !u.is_empty()).ok_or_else(|| {
        SqlError::new(
            SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
            "no PostgreSQL user name specified in startup packet",
        )
    })?;
    let database = database
        .filter(|d| !d.is_empty())
        .unwrap_or_else(|| user.clone());
    Ok(Startup {
        // Protocol 3.1 was never used.
        minor: if minor >= MINOR_MAX { MINOR_MAX } else { 0 },
        negotiate: minor > MINOR_MAX || minor == 1 || !unknown.is_empty(),
        unknown,
        user,
        database,
        settings,
        replication: replication.filter(|value| !is_false(value)),
    })
}

fn is_false(value: &str) -> bool {
    matches!(value, "false" | "off" | "no" | "0" | "f" | "n")
}

/// The settings in `-c name=value --name=value`; a backslash keeps the character after it.
fn options(text: &str) -> Result<Vec<(String, String)>, SqlError> {
    let mut words: Vec<String> = Vec::new();
    let mut word: Option<String> = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c.is_whitespace() {
            words.extend(word.take());
        } else {
            let c = if c == '\\' {
                chars.next().unwrap_or('\\')
            } else {
                c
            };
            word.get_or_insert_default().push(c);
        }
    }
    words.extend(word);
    let mut settings = Vec::new();
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        let setting = if word == "-c" {
            words.next().unwrap_or_default()
        } else if let Some(rest) = word.strip_prefix("--").or_else(|| word.strip_prefix("-c")) {
            rest.to_owned()
        } else {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!("invalid command-line argument for server process: {word}"),
            ));
        };
        let Some((name, value)) = setting.split_once('=') else {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!("--{setting} requires a value"),
            ));
        };
        settings.push((name.replace('-', "_"), value.to_owned()));
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(code: u32, body: &'static [u8]) -> Result<Startup, SqlError> {
        parse_startup(&[&code.to_be_bytes(), body].concat())
    }

    #[test]
    fn user_database_and_settings() {
        let s = read(
            196_608,
            b"user\0u\0application_name\0psql\0options\0-c a=1 --b-c=x\\ y\0\0",
        );
        let s = s.ok().unwrap();
        assert_eq!((s.user.as_str(), s.database.as_str()), ("u", "u"));
        let pair = |a: &str, b: &str| (a.to_owned(), b.to_owned());
        assert_eq!(
            s.settings,
            [
                pair("application_name", "psql"),
                pair("a", "1"),
                pair("b_c", "x y")
            ]
        );
        assert!(!s.negotiate);
    }

    #[test]
    fn settings_keep_their_order_and_repetitions() {
        let s = read(196_608, b"user\0u\0z\0x\0a\0\0z\0y\0user\0v\0\0")
            .ok()
            .unwrap();
        assert_eq!(s.user, "v");
        let expected = [("z", "x"), ("a", ""), ("z", "y")];
        assert_eq!(
            s.settings,
            expected.map(|(a, b)| (a.to_owned(), b.to_owned()))
        );
    }

    #[test]
    fn versions() {
        let state = |code| {
            read(code, b"user\0u\0\0")
                .err()
                .map(|e| e.state.code().to_owned())
        };
        assert_eq!(state(4 << 16).as_deref(), Some("0A000"));
        let s = read(196_608 + 9999, b"user\0u\0_pq_.x\0y\0\0")
            .ok()
            .unwrap();
        assert!(s.negotiate && s.minor == 2);
        assert_eq!(s.unknown, ["_pq_.x"]);
        let s = read(196_610, b"user\0u\0\0").ok().unwrap();
        assert!(!s.negotiate && s.minor == 2);
    }

    #[test]
    fn malformed() {
        let state = |body| read(196_608, body).err().map(|e| e.state.code().to_owned());
        assert_eq!(state(b"user\0u\0").as_deref(), Some("08P01"));
        assert_eq!(state(b"user\0u").as_deref(), Some("08P01"));
        assert_eq!(state(b"user\0u\0\0x\0\0").as_deref(), Some("08P01"));
        assert_eq!(state(b"").as_deref(), Some("08P01"));
        assert_eq!(state(b"\0").as_deref(), Some("28000"));
        assert_eq!(state(b"user\0\xff\0\0").as_deref(), Some("22021"));
    }
}
