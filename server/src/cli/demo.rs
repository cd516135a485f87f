//! `pontoon demo`: its nodes, its two tables and its greeting.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pontoon_sql::engine::{Engine, SessionStart};
use pontoon_sql::result::Outcome;
use pontoon_sql::session::{Session, SessionSource};
use pontoon_sql::{SqlError, SqlState};

use super::contact::print_flushed;
use crate::console::{ConsoleFolder, DemoMembers, MemberStart};
use crate::node::{BoundNode, Failure, Node, NodeConfig, PeerMode, RunMode};

pub(super) const NODES_MAX: u16 = 9;
/// With fewer nodes, stopping one shows no failover.
const FAILOVER_NODES_MIN: u16 = 3;

const INVENTORY: &str = "
CREATE TABLE inventory (
    item_id   integer PRIMARY KEY,
    name      text NOT NULL,
    category  text NOT NULL,
    quantity  integer NOT NULL CHECK (quantity >= 0),
    price     numeric(8,2) NOT NULL,
    restocked date
);
INSERT INTO inventory VALUES
    (1,  'espresso beans 1 kg',  'coffee',    42, 17.90, '2026-05-04'),
    (2,  'filter coffee 500 g',  'coffee',    67,  8.40, '2026-05-11'),
    (3,  'green tea 100 g',      'tea',       31,  5.20, '2026-04-20'),
    (4,  'earl grey 100 g',      'tea',       58,  4.80, '2026-04-20'),
    (5,  'rooibos 100 g',        'tea',        0,  4.60, NULL),
    (6,  'stoneware mug',        'crockery',  24, 12.50, '2026-03-02'),
    (7,  'teapot 1 l',           'crockery',   9, 34.00, '2026-03-02'),
    (8,  'paper filters, 100',   'equipment', 140, 3.10, '2026-05-11'),
    (9,  'hand grinder',         'equipment',  6, 59.00, '2026-02-16'),
    (10, 'kitchen scale',        'equipment', 11, 24.90, '2026-02-16'),
    (11, 'oat biscuits',         'food',      83,  2.95, '2026-05-18'),
    (12, 'dark chocolate',       'food',      95,  3.40, '2026-05-18')";

const BOOKS: &str = "
CREATE TABLE books (
    isbn      text PRIMARY KEY,
    title     text NOT NULL,
    author    text NOT NULL,
    published integer NOT NULL,
    copies    integer NOT NULL CHECK (copies >= 0),
    on_loan   integer NOT NULL DEFAULT 0,
    CHECK (on_loan <= copies)
);
INSERT INTO books (isbn, title, author, published, copies, on_loan) VALUES
    ('978-0-14-143951-8', 'Pride and Prejudice',        'Jane Austen',        1813, 4, 2),
    ('978-0-14-143947-1', 'Frankenstein',               'Mary Shelley',       1818, 3, 0),
    ('978-0-14-143972-3', 'Moby-Dick',                  'Herman Melville',    1851, 2, 1),
    ('978-0-14-043908-3', 'Around the World in Eighty Days', 'Jules Verne',   1872, 5, 5),
    ('978-0-14-303500-8', 'Anna Karenina',              'Leo Tolstoy',        1878, 2, 0),
    ('978-0-14-043914-4', 'The Adventures of Huckleberry Finn', 'Mark Twain', 1884, 3, 1),
    ('978-0-14-143984-6', 'Dracula',                    'Bram Stoker',        1897, 3, 2),
    ('978-0-14-144033-0', 'The Time Machine',           'H. G. Wells',        1895, 4, 0),
    ('978-0-14-118280-3', 'Ulysses',                    'James Joyce',        1922, 1, 0),
    ('978-0-14-118263-6', 'The Great Gatsby',           'F. Scott Fitzgerald', 1925, 6, 3),
    ('978-0-15-662863-1', 'Mrs Dalloway',               'Virginia Woolf',     1925, 2, 1),
    ('978-0-14-118776-1', 'Nineteen Eighty-Four',       'George Orwell',      1949, 7, 7)";

/// The per-user directory of the demo.
pub(super) fn default_dir() -> Result<PathBuf, Failure> {
    let state = std::env::var_os("XDG_STATE_HOME")
        .map(PathBuf::from)
        .filter(|p| p.is_absolute());
    let home = || std::env::var_os("HOME").map(|h| PathBuf::from(h).join(".local/state"));
    state
        .or_else(home)
        .map(|dir| dir.join("pontoon/demo"))
        .ok_or_else(|| {
            Failure::Message("HOME is not set; specify a data directory: --data-dir DIR".to_owned())
        })
}

fn member_dir(data_dir: &Path, number: u16) -> PathBuf {
    data_dir.join(format!("node{number}"))
}

/// Runs a demo of `nodes` nodes until its shutdown. The first is in this process.
pub(super) async fn serve(
    mut config: NodeConfig,
    data_dir: &Path,
    nodes: u16,
) -> Result<(), Failure> {
    // A first node cannot serve without those of its earlier runs.
    let has_run = |number: &u16| member_dir(data_dir, *number).exists();
    let earlier = (2..=NODES_MAX).rfind(has_run).filter(|_| nodes == 1);
    let nodes = earlier.unwrap_or(nodes);
    config.peers = match nodes {
        1 if !config.insecure => PeerMode::Alone,
        _ => PeerMode::Insecure,
    };
    // A free port replaces a default port that is in use.
    let first = BoundNode::bind(config.clone(), data_dir, true).await?;
    let members = first
        .rpc_address()
        .filter(|_| nodes > 1)
        .map(|first| DemoMembers::spawn(nodes, first));
    let members = members
        .transpose()
        .map_err(|e| Failure::Message(format!("cannot start the further nodes: {e}")))?;
    let members = members.map(Arc::new);
    let others = async {
        match &members {
            Some(members) => members.await_ready().await.map_err(Failure::Message),
            None => Ok(Vec::new()),
        }
    };
    // After a restart, the first node needs the others for a quorum.
    let (node, others) = tokio::try_join!(Box::pin(Node::start(first)), others)?;
    if let Some(members) = members.as_ref().filter(|_| nodes >= FAILOVER_NODES_MIN) {
        node.console().control_demo(members);
    }
    load(node.engine()).await.map_err(Failure::Demo)?;
    greet(&node, &others, data_dir, &config);
    node.log_ready(data_dir);
    node.run_until_signal(RunMode::Demo(members.as_deref()))
        .await
}

/// Runs a further node of the demo whose first node has the configuration `first`.
pub(super) async fn serve_member(
    first: NodeConfig,
    data_dir: &Path,
    member: &MemberStart,
) -> Result<(), Failure> {
    MemberStart::exit_with_demo();
    let free = || ("127.0.0.1:0".to_owned(), false);
    let config = NodeConfig {
        peers: PeerMode::Insecure,
        listen_sql: Some((member.sql.to_string(), false)),
        listen_rpc: free(),
        listen_admin: free(),
        advertise_rpc: None,
        join: vec![member.first.to_string()],
        ..first
    };
    let data_dir = member_dir(data_dir, member.number);
    let node = Node::start(BoundNode::bind(config, &data_dir, true).await?).await?;
    MemberStart::report_ready(node.id(), node.sql_address());
    node.run_until_signal(RunMode::Demo(None)).await
}

/// Creates the tables that do not exist yet.
async fn load(engine: &Arc<Engine>) -> Result<(), SqlError> {
    for script in [INVENTORY, BOOKS] {
        let start = SessionStart {
            user: "postgres".to_owned(),
            database: "postgres".to_owned(),
            settings: vec![("application_name".to_owned(), "pontoon demo".to_owned())],
            pid: 0,
            endpoints: None,
            encryption: None,
        };
        let mut session = engine.session(start).await?;
        match run(&mut session, script).await {
            // Keep the table of an earlier run, with the user's changes.
            Err(e) if e.state == SqlState::DUPLICATE_TABLE => session.fail(),
            done => done?,
        }
    }
    Ok(())
}

/// Runs a script as one transaction.
async fn run(session: &mut Session, script: &str) -> Result<(), SqlError> {
    let statements = session.split(script)?;
    for (i, statement) in statements.iter().enumerate() {
        let last = i + 1 == statements.len();
        if let Outcome::Rows { mut source, .. } = session.run(statement, last).await? {
            while source.next().await?.is_some() {}
        }
    }
    session.finish().await
}

/// Prints how to connect.
fn greet(node: &Node, others: &[SocketAddr], data_dir: &Path, config: &NodeConfig) {
    let (Some(address), Some((wanted, _))) = (node.sql_address(), &config.listen_sql) else {
        return;
    };
    let mut text = String::new();
    if address.port().to_string() != wanted.rsplit(':').next().unwrap_or("") {
        text.push_str(&format!(
            "{wanted} is taken by another program; another port was chosen.\n"
        ));
    }
    let host = if address.ip().is_unspecified() {
        "127.0.0.1".to_owned()
    } else {
        address.ip().to_string()
    };
    text.push_str(&format!(
        "Pontoon is running, with the tables inventory and books. In another terminal, type:\n\n    \
         psql -h {host} -p {} -U postgres\n\nand then, for example: SELECT * FROM inventory;\n\n\
         The data is in {} and is kept when you stop.\n\
         Status page: http://{}/\nStop with Ctrl-C.\n",
        address.port(),
        data_dir.display(),
        node.admin_address(),
    ));
    if !others.is_empty() {
        text.push_str("\nThe other nodes answer as well:\n\n");
        for port in others.iter().map(SocketAddr::port) {
            text.push_str(&format!("    psql -h 127.0.0.1 -p {port} -U postgres\n"));
        }
        if let Some(host) = node.rpc_address() {
            text.push_str(&format!(
                "\nSee how they share the data: pontoon node status --insecure --host {host}\n"
            ));
        }
    }
    if let Ok(link) = ConsoleFolder::of(data_dir).create_link(None) {
        text.push_str(&format!("\nOpen the console; the link works once, and `pontoon console` prints another:\n\n    {link}\n"));
    }
    print_flushed(&text);
}
