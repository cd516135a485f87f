//! Adapts a client session to the `sqllogictest` crate, and formats column types and rows as `.slt` files do.

use sqllogictest::{ColumnType, DB, DBOutput};

use crate::mode::Mode;
use crate::server::Engine;
use crate::wire::{Address, Client, Column, Outcome, WireError};

/// Column letters: I for integers, R for other numbers, T for the rest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Letter(pub(super) char);

impl ColumnType for Letter {
    fn from_char(value: char) -> Option<Self> {
        matches!(value, 'I' | 'R' | 'T').then_some(Self(value))
    }

    fn to_char(&self) -> char {
        self.0
    }
}

impl Letter {
    /// The letter of a column by its type oid.
    pub(super) fn of(column: &Column) -> Self {
        match column.type_oid {
            // int8, int2, int4, oid
            20 | 21 | 23 | 26 => Self('I'),
            // float4, float8, numeric
            700 | 701 | 1700 => Self('R'),
            _ => Self('T'),
        }
    }
}

/// A connection that implements the `sqllogictest` crate's [`DB`].
#[derive(Debug)]
pub(super) struct Session {
    client: Client,
    engine: Engine,
    mode: Mode,
}

impl Session {
    /// Connects to the server.
    pub(super) fn open(address: &Address, engine: Engine, mode: Mode) -> Result<Self, WireError> {
        Ok(Self {
            client: Client::connect_with(address, mode.settings())?,
            engine,
            mode,
        })
    }

    /// Runs `sql` and returns the result of its last statement.
    pub(super) fn last_outcome(&mut self, sql: &str) -> Result<Outcome, WireError> {
        // After a timeout or a disconnect, fail at once: otherwise each remaining record of the file could
        // wait for the full timeout.
        if self.client.is_dead() {
            return Err(WireError::Closed);
        }
        self.mode.query(&mut self.client, sql)
    }
}

impl DB for Session {
    type Error = WireError;
    type ColumnType = Letter;

    fn run(&mut self, sql: &str) -> Result<DBOutput<Letter>, WireError> {
        let outcome = self.last_outcome(sql)?;
        Ok(match &outcome.columns {
            Some(columns) => DBOutput::Rows {
                types: columns.iter().map(Letter::of).collect(),
                rows: format_rows(&outcome.rows),
            },
            None => DBOutput::StatementComplete(outcome.affected()),
        })
    }

    fn engine_name(&self) -> &str {
        self.engine.label()
    }

    fn error_sql_state(error: &WireError) -> Option<String> {
        error.code().map(str::to_owned)
    }
}

/// Rows in the written form of a case file.
pub(super) fn format_rows(rows: &[Vec<Option<String>>]) -> Vec<Vec<String>> {
    rows.iter()
        .map(|row| {
            row.iter()
                .map(|value| match value.as_deref() {
                    None => "NULL".to_owned(),
                    Some("") => "(empty)".to_owned(),
                    Some(text) => text
                        .replace('\\', "\\\\")
                        .replace('\n', "\\n")
                        .replace('\r', "\\r")
                        .replace('\t', "\\t"),
                })
                .collect()
        })
        .collect()
}
