//! The database that a suite runs against: hands out sessions, and an empty database per file.
//!
//! Every file gets a new database; if that fails or the server died, a server that this runner started is
//! replaced. Our own cases on Pontoon change roles and the cluster, so each gets a new server. On an external
//! one, the objects of the previous file are dropped instead.

use std::time::Duration;

use crate::mode::Mode;
use crate::server::{Engine, Server, ServerControlError};
use crate::wire::{Address, Client, WireError};

/// A database under test.
#[derive(Debug)]
pub struct Target {
    engine: Engine,
    /// `None` for a server that this runner did not start.
    server: Option<Server>,
    address: Address,
    /// How long one response may take.
    wait_max: Duration,
    /// The number of empty databases requested so far, one per test file.
    files: u64,
    restarts: u64,
    /// The path of the statements of the suites.
    pub mode: Mode,
    /// The replays of the servers that have been replaced.
    earlier_replays: u64,
}

/// The database cannot be reached at all.
#[derive(Debug, thiserror::Error)]
pub enum TargetFailure {
    /// No server could be started.
    #[error(transparent)]
    Server(#[from] ServerControlError),
    /// Connecting, or a statement that prepares the database, failed.
    #[error("{0}")]
    Wire(#[from] WireError),
    /// The objects of the previous file cannot be removed.
    #[error("cannot empty the database: {0}")]
    Dirty(String),
}

impl Target {
    /// Starts a server of this engine for the life of the target.
    ///
    /// # Errors
    /// When it does not start.
    pub fn start(engine: Engine, wait_max: Duration, mode: Mode) -> Result<Self, TargetFailure> {
        let server = mode.start(engine)?;
        let address = Address {
            wait_max,
            ..server.address()
        };
        Ok(Self {
            engine,
            server: Some(server),
            address,
            wait_max,
            files: 0,
            restarts: 0,
            mode,
            earlier_replays: 0,
        })
    }

    /// Uses a server that is already running.
    pub fn existing(engine: Engine, address: Address, mode: Mode) -> Self {
        let wait_max = address.wait_max;
        Self {
            engine,
            server: None,
            address,
            wait_max,
            files: 0,
            restarts: 0,
            mode,
            earlier_replays: 0,
        }
    }

    /// Which engine answers.
    pub fn engine(&self) -> Engine {
        self.engine
    }

    /// How often the server has died.
    pub fn deaths(&mut self) -> u64 {
        u64::from(!self.alive()) + self.restarts
    }

    /// How many replays have succeeded on the servers that this runner has started.
    pub fn replays(&self) -> u64 {
        let Some(Server::Pontoon(node)) = &self.server else {
            return 0;
        };
        let page = node.admin_page("/metrics").unwrap_or_default();
        let count = |line: &str| {
            line.strip_prefix("pontoon_replays_total ")?
                .parse::<u64>()
                .ok()
        };
        self.earlier_replays + page.lines().find_map(count).unwrap_or(0)
    }

    /// Where sessions connect to now.
    pub fn address(&self) -> Address {
        self.address.clone()
    }

    /// A session on an empty database. On Pontoon the first call assumes that it is empty.
    ///
    /// # Errors
    /// When there is no way to an empty database.
    pub fn connect_to_empty(&mut self) -> Result<Client, TargetFailure> {
        match self.engine {
            Engine::Postgres => self.fresh_database(),
            Engine::Pontoon => {
                self.files += 1;
                match (self.files, &self.server) {
                    (1, _) => {}
                    (_, Some(_)) => self.replace()?,
                    (_, None) => drop_user_objects(&self.address)?,
                }
                Ok(Client::connect(&self.address)?)
            }
        }
    }

    /// A session on a new database, so that the results of a file do not depend on the files before it.
    pub(crate) fn connect_to_new(&mut self) -> Result<Client, TargetFailure> {
        match self.fresh_database() {
            Err(error) if self.server.is_some() => {
                println!("  replacing the server: {error}");
                self.replace()?;
                self.fresh_database()
            }
            other => other,
        }
    }

    /// The environment in which libpq finds the server.
    pub fn libpq_variables(&self) -> [(&'static str, String); 4] {
        let address = self.address();
        [
            ("PGHOST", address.host),
            ("PGPORT", address.port.to_string()),
            ("PGUSER", address.user),
            ("PGDATABASE", address.database),
        ]
    }

    /// A further session on the same database, after one was lost; `None` if the server is unreachable.
    pub fn reconnect(&mut self) -> Option<Client> {
        if !self.alive() {
            return None;
        }
        Client::connect_with(&self.address, self.mode.settings()).ok()
    }

    /// Whether the server is running, as far as the runner can detect.
    pub fn alive(&mut self) -> bool {
        self.server.as_mut().is_none_or(Server::is_alive)
    }

    /// The end of the server's log, if we started it.
    pub fn log_tail(&self) -> String {
        self.server
            .as_ref()
            .map(Server::log_tail)
            .unwrap_or_default()
    }

    /// Replaces the server by a new, empty one; fails for a server that this runner did not start.
    fn replace(&mut self) -> Result<(), TargetFailure> {
        if self.server.is_none() {
            return Err(TargetFailure::Dirty(
                "cannot replace an external server".to_owned(),
            ));
        }
        if !self.alive() {
            self.restarts += 1;
        }
        self.earlier_replays = self.replays();
        self.server = None;
        let server = self.mode.start(self.engine)?;
        self.address = Address {
            wait_max: self.wait_max,
            ..server.address()
        };
        self.server = Some(server);
        Ok(())
    }

    fn fresh_database(&mut self) -> Result<Client, TargetFailure> {
        self.files += 1;
        let admin = Address {
            database: "postgres".to_owned(),
            ..self.address.clone()
        };
        let mut client = Client::connect(&admin)?;
        let own_prefix = format!("slt_{}_", std::process::id());
        if self.address.database.starts_with(&own_prefix) {
            let old = format!(
                "DROP DATABASE IF EXISTS {} WITH (FORCE)",
                self.address.database
            );
            client.query(&old)?;
        }
        let name = format!("{own_prefix}{}", self.files);
        client.query(&format!("CREATE DATABASE {name} TEMPLATE template0"))?;
        self.address.database = name;
        Ok(Client::connect_with(&self.address, self.mode.settings())?)
    }
}

/// Drops every schema, relation, type, extension, function and collation that a user made.
fn drop_user_objects(address: &Address) -> Result<(), TargetFailure> {
    let mut client = Client::connect(address)?;
    let left = leftovers(&mut client)?;
    for (kind, name) in &left {
        // An earlier CASCADE may have dropped the object; only the remaining objects count.
        let _ = client.query(&format!("DROP {kind} IF EXISTS {name} CASCADE"));
    }
    if left.is_empty() {
        return Ok(());
    }
    let rest = leftovers(&mut client)?;
    if rest.is_empty() {
        Ok(())
    } else {
        Err(TargetFailure::Dirty(format!("{rest:?}")))
    }
}

/// User objects as (kind for DROP, quoted name), in an order in which they can be dropped.
fn leftovers(client: &mut Client) -> Result<Vec<(&'static str, String)>, WireError> {
    let relations = client.query(
        "SELECT n.nspname, c.relname, c.relkind::text FROM pg_catalog.pg_class c \
         JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
         WHERE c.oid >= 16384 AND n.nspname <> 'information_schema' \
         AND c.relkind IN ('r', 'v', 'm', 'S', 'p')",
    )?;
    let schemas = client.query(
        "SELECT nspname FROM pg_catalog.pg_namespace WHERE nspname NOT IN \
         ('public', 'information_schema', 'pontoon_internal') AND nspname !~ '^pg_'",
    );
    let mut found = Vec::new();
    for (letter, kind) in [
        ("v", "VIEW"),
        ("m", "MATERIALIZED VIEW"),
        ("r", "TABLE"),
        ("p", "TABLE"),
        ("S", "SEQUENCE"),
    ] {
        for row in &relations.rows {
            if let [Some(schema), Some(name), Some(relkind)] = row.as_slice()
                && relkind == letter
            {
                found.push((kind, format!("{}.{}", quoted(schema), quoted(name))));
            }
        }
    }
    let types = "SELECT oid::regtype FROM pg_catalog.pg_type \
                 WHERE typtype IN ('d', 'e') AND typnamespace <> 'information_schema'::regnamespace \
                 OR typrelid IN (SELECT oid FROM pg_catalog.pg_class WHERE relkind = 'c')";
    let extensions = "SELECT quote_ident(extname) FROM pg_catalog.pg_extension WHERE oid >= 16384";
    let functions =
        "SELECT oid::regprocedure FROM pg_catalog.pg_proc WHERE oid >= 16384 AND prolang = 14";
    let collations = "SELECT oid::regcollation FROM pg_catalog.pg_collation WHERE oid >= 16384";
    for (kind, sql) in [
        ("TYPE", types),
        ("EXTENSION", extensions),
        ("FUNCTION", functions),
        ("COLLATION", collations),
    ] {
        let names = client.query(sql)?.rows.into_iter().flatten().flatten();
        found.extend(names.map(|name| (kind, name)));
    }
    for row in schemas.map(|outcome| outcome.rows).unwrap_or_default() {
        if let [Some(schema)] = row.as_slice() {
            found.push(("SCHEMA", quoted(schema)));
        }
    }
    Ok(found)
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
