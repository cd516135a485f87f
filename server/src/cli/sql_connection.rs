//! The flags of the commands that are SQL clients, and the session that they open.
//!
//! A flag has precedence over the URL, and the URL over libpq's `PG*` variables. No flag takes only a password,
//! since other users of a machine can read a command line.

use std::convert::Infallible;

use clap::Args;
use pontoon_client::{Client, ConnectError, ConnectionParameters, SSL_MODES, ServerError};

use crate::node::{Failure, Password};

/// The SQL connection to a node.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Connection")]
pub(crate) struct SqlConnection {
    /// postgresql://USER@HOST:PORT/DATABASE?sslmode=MODE, instead of the flags below. A password comes
    /// from the URL, PGPASSWORD or ~/.pgpass.
    #[arg(long, value_name = "URL", value_parser = secret)]
    url: Option<Password>,
    /// Any node of the cluster, by its --listen-sql; of several, separated by commas, the first that answers
    /// [default: PGHOST and PGPORT, or 127.0.0.1:5432].
    #[arg(long, value_name = "HOST:PORT")]
    host: Option<String>,
    /// The role [default: PGUSER, or postgres].
    #[arg(long, value_name = "ROLE")]
    user: Option<String>,
    /// The database [default: PGDATABASE, or postgres].
    #[arg(long, value_name = "NAME")]
    database: Option<String>,
    /// Whether to encrypt and to verify the node, as in libpq [default: PGSSLMODE, or prefer].
    #[arg(long, value_name = "MODE", value_parser = SSL_MODES)]
    sslmode: Option<String>,
    /// The trusted certificates (PEM), such as a node's certs/sql.crt, or `system` [default:
    /// PGSSLROOTCERT, or ~/.postgresql/root.crt].
    #[arg(long, value_name = "FILE")]
    sslrootcert: Option<String>,
}

/// Hides a URL from `Debug`. It is parsed later, because clap's errors repeat the value.
pub(super) fn secret(url: &str) -> Result<Password, Infallible> {
    Ok(Password(url.to_owned()))
}

impl SqlConnection {
    /// The value of --database.
    pub(crate) fn database(&self) -> Option<&str> {
        self.database.as_deref()
    }

    /// The connection to the default database, for a command whose --database need not exist.
    pub(crate) fn without_database(self) -> Self {
        Self {
            database: None,
            ..self
        }
    }

    /// Opens a session. [`Client::query`] returns rows as text, waits for any time, and prints the server's
    /// notices on standard error as they arrive; [`Client::on_notice`] redirects them.
    pub(crate) fn connect(&self) -> Result<Client, Failure> {
        let hosts = self.host.as_deref().unwrap_or_default();
        let (others, last) = hosts.rsplit_once(',').unwrap_or(("", hosts));
        let mut others = others.split(',').filter(|host| !host.is_empty());
        let connected = others.find_map(|host| self.connect_to(host).ok());
        connected.map_or_else(|| self.connect_to(last), Ok)
    }

    /// What the flags and the URL say, for the first host.
    pub(crate) fn parameters(&self) -> Result<ConnectionParameters, Failure> {
        self.parameters_of(
            self.host
                .iter()
                .flat_map(|list| list.split(','))
                .next()
                .unwrap_or_default(),
        )
    }

    fn parameters_of(&self, host: &str) -> Result<ConnectionParameters, Failure> {
        let mut parameters = ConnectionParameters::default();
        if host.contains(['@', '/']) {
            let message = "--host takes HOST:PORT; give a URL with --url";
            return Err(Failure::Message(message.to_owned()));
        }
        parameters.add_host(host);
        for (keyword, flag) in [
            ("user", &self.user),
            ("dbname", &self.database),
            ("sslmode", &self.sslmode),
            ("sslrootcert", &self.sslrootcert),
        ] {
            parameters.add(keyword, flag.as_deref().unwrap_or_default());
        }
        if let Some(Password(url)) = &self.url {
            parameters.add_url(url).map_err(Failure::Message)?;
        }
        Ok(parameters)
    }

    fn connect_to(&self, host: &str) -> Result<Client, Failure> {
        let mut parameters = self.parameters_of(host)?;
        parameters.add_environment();
        let mut client = Client::open(&parameters).map_err(refusal)?;
        client.on_notice(print_notice);
        Ok(client)
    }
}

fn refusal(error: ConnectError) -> Failure {
    Failure::Message(match error.is_unreachable {
        true => format!("{error}\nGive the --listen-sql of a running node: --host HOST:PORT"),
        false => error.to_string(),
    })
}

fn print_notice(notice: &ServerError) {
    let severity = notice.severity.to_lowercase();
    eprintln!("{severity}: {}", notice.explain());
}
