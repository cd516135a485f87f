//! [`DeclaredModes`]: the modes of a transaction as the client has named them.

use pontoon_base::error::SqlError;
use pontoon_kv::IsolationLevel;
use pontoon_parse::statement::{Isolation, TransactionModes};

use super::variables;

const ISOLATION_NAMES: [(Isolation, &str); 4] = [
    (Isolation::ReadUncommitted, "read uncommitted"),
    (Isolation::ReadCommitted, "read committed"),
    (Isolation::RepeatableRead, "repeatable read"),
    (Isolation::Serializable, "serializable"),
];

/// The isolation level of a canonical name.
pub(crate) fn isolation_named(name: &str) -> Isolation {
    let found = ISOLATION_NAMES.iter().find(|(_, own)| *own == name);
    found.map_or(Isolation::Serializable, |(isolation, _)| *isolation)
}

pub fn isolation_name(isolation: Isolation) -> &'static str {
    let found = ISOLATION_NAMES.iter().find(|(own, _)| *own == isolation);
    found.map_or("", |(_, name)| name)
}

/// The canonical value of a Boolean variable.
pub fn on_or_off(value: bool) -> &'static str {
    if value { "on" } else { "off" }
}

/// Whether a variable stands for a mode of the open transaction.
pub fn is_mode_variable(name: &str) -> bool {
    DeclaredModes::default().show(name, false).is_some()
}

/// The mode that a value of such a variable sets.
pub fn transaction_mode(name: &str, value: &str) -> Result<TransactionModes, SqlError> {
    let Some(variable) = variables::find(name) else {
        return Err(variables::unrecognized(name));
    };
    let value = variables::canonicalize(variable, value)?;
    let mut modes = TransactionModes::default();
    match variable.name {
        "transaction_read_only" => modes.read_only = Some(value == "on"),
        "transaction_deferrable" => modes.deferrable = Some(value == "on"),
        _ => modes.isolation = Some(isolation_named(&value)),
    }
    Ok(modes)
}

/// The isolation level and DEFERRABLE.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DeclaredModes {
    pub isolation: Isolation,
    /// Only shown: a read-only transaction never has a serialization failure, which is what it asks for.
    pub is_deferrable: bool,
}

impl Default for DeclaredModes {
    fn default() -> Self {
        Self {
            isolation: Isolation::Serializable,
            is_deferrable: false,
        }
    }
}

impl DeclaredModes {
    /// The level at which the transaction runs. READ UNCOMMITTED is READ COMMITTED, as in PostgreSQL.
    pub fn level(self) -> IsolationLevel {
        match self.isolation {
            Isolation::ReadUncommitted | Isolation::ReadCommitted => IsolationLevel::ReadCommitted,
            Isolation::RepeatableRead => IsolationLevel::RepeatableRead,
            Isolation::Serializable => IsolationLevel::Serializable,
        }
    }

    /// The value of a variable that shows a mode of the transaction; `None` for any other.
    pub fn show(self, name: &str, is_read_only: bool) -> Option<String> {
        let values = [
            ("transaction_isolation", isolation_name(self.isolation)),
            ("transaction_read_only", on_or_off(is_read_only)),
            ("transaction_deferrable", on_or_off(self.is_deferrable)),
        ];
        let found = values
            .iter()
            .find(|(own, _)| own.eq_ignore_ascii_case(name));
        found.map(|(_, value)| (*value).to_owned())
    }
}
