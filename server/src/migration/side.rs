//! [`Side`]: a session in the source or in the target.

use pontoon_client::{Client, ConnectionParameters, WireError};
use pontoon_sql::types::defined::catalog_text::string_literal as literal;
use serde::{Deserialize, Serialize};

/// The name of the publications and the subscriptions, and of the schema that holds the state.
pub(super) const NAME: &str = "pontoon_migrate";

/// With these, both servers print a value alike, and no setting of the role gets in the way.
const SETTINGS: &str = "SET search_path = ''; SET standard_conforming_strings = on; SET TimeZone = 'UTC'; \
    SET DateStyle = 'ISO, MDY'; SET IntervalStyle = postgres; SET extra_float_digits = 3; SET bytea_output = hex; \
    SET lc_monetary = 'C'; SET row_security = off; SET statement_timeout = 0; SET lock_timeout = 0; \
    SET idle_in_transaction_session_timeout = 0; SET idle_session_timeout = 0; SET synchronous_commit = local; \
    SET default_transaction_isolation = 'read committed'; SET default_transaction_read_only = off; \
    SET client_min_messages = error";

/// The relations of the user as `c`, with their schemas as `n`. A condition may follow.
pub(super) const USER_RELATIONS: &str = "pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
    WHERE n.nspname !~ '^(pg_|information_schema$|pontoon_internal$|pontoon_migrate(_fence)?$)' AND c.relpersistence <> 't' \
    AND c.oid NOT IN (SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND deptype = 'e')";

/// Why a migration has stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MigrationError {
    /// A request has failed.
    #[error("{}: {}", side, error.explain())]
    Request {
        /// The name of the side.
        side: &'static str,
        /// What it has answered.
        error: WireError,
    },
    /// The text for the user.
    #[error("{0}")]
    Refused(String),
}

impl MigrationError {
    pub(super) fn has_code(&self, code: &str) -> bool {
        matches!(self, Self::Request { error, .. } if error.code() == Some(code))
    }
}

pub(super) type Result<T> = std::result::Result<T, MigrationError>;

pub(super) fn refuse<T>(message: impl Into<String>) -> Result<T> {
    Err(MigrationError::Refused(message.into()))
}

/// A name in quotes, which any version of either server reads alike.
pub(super) fn in_quotes(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Which of the two databases.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Place {
    Source,
    Target,
}

impl Place {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Source => "the source",
            Self::Target => "the target",
        }
    }

    pub(super) fn other(self) -> Self {
        match self {
            Self::Source => Self::Target,
            Self::Target => Self::Source,
        }
    }
}

pub(super) struct Side {
    pub(super) place: Place,
    pub(super) parameters: ConnectionParameters,
    client: Client,
}

impl Side {
    pub(super) fn open(place: Place, parameters: &ConnectionParameters) -> Result<Self> {
        let mut own = parameters.clone();
        own.add("application_name", "pontoon migrate");
        own.allow_every_method();
        let client =
            Client::open(&own).or_else(|error| refuse(format!("{}: {error}", place.name())))?;
        let mut side = Self {
            place,
            parameters: parameters.clone(),
            client,
        };
        side.run(SETTINGS)?;
        // A wait for a lock then ends PostgreSQL's autovacuum of that table. Only a superuser may set it.
        drop(side.run("SET deadlock_timeout = '200ms'"));
        Ok(side)
    }

    /// A second session in the same database.
    pub(super) fn twin(&self) -> Result<Self> {
        Self::open(self.place, &self.parameters)
    }

    /// The rows of all statements, with the empty text for NULL.
    pub(super) fn rows<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>> {
        let side = self.place.name();
        let outcomes = self
            .client
            .query_all(sql)
            .map_err(|error| MigrationError::Request { side, error })?;
        let row = |row: Vec<Option<String>>| {
            let mut values = row.into_iter();
            std::array::from_fn(|_| values.next().flatten().unwrap_or_default())
        };
        Ok(outcomes
            .into_iter()
            .flat_map(|own| own.rows)
            .map(row)
            .collect())
    }

    pub(super) fn run(&mut self, sql: &str) -> Result<()> {
        self.rows::<0>(sql).map(drop)
    }

    pub(super) fn column(&mut self, sql: &str) -> Result<Vec<String>> {
        Ok(self.rows(sql)?.into_iter().map(|[value]| value).collect())
    }

    /// The last value of the first column; empty if there is none.
    pub(super) fn value(&mut self, sql: &str) -> Result<String> {
        Ok(self.column(sql)?.pop().unwrap_or_default())
    }

    /// Whether a `FROM` clause has a row.
    pub(super) fn has(&mut self, from: &str) -> Result<bool> {
        Ok(self.value(&format!("SELECT EXISTS (SELECT FROM {from})"))? == "t")
    }

    /// Whether the server has this major version of PostgreSQL, or a later one. Pontoon replicates as version 15.
    pub(super) fn is_at_least(&mut self, major: u32) -> Result<bool> {
        if self.place == Place::Target {
            return Ok(false);
        }
        self.has(&format!(
            "pg_settings WHERE name = 'server_version_num' AND setting::int >= {major}0000"
        ))
    }

    pub(super) fn has_schema(&mut self, name: &str) -> Result<bool> {
        self.has(&format!("pg_namespace WHERE nspname = {}", literal(name)))
    }

    /// The qualified names of the user's relations that meet a condition on `c`, in the order of their bytes.
    pub(super) fn relations(&mut self, condition: &str) -> Result<Vec<String>> {
        let rows = self.rows(&format!(
            "SELECT n.nspname, c.relname FROM {USER_RELATIONS} AND {condition}"
        ))?;
        let mut names = Vec::from_iter(rows.iter().map(|[schema, name]| qualified(schema, name)));
        names.sort_unstable();
        Ok(names)
    }
}

pub(super) fn qualified(schema: &str, name: &str) -> String {
    format!("{}.{}", in_quotes(schema), in_quotes(name))
}

/// A qualified name for a message.
pub(super) fn shown(name: &str) -> String {
    name.replace('"', "").replace(char::is_control, "?")
}
