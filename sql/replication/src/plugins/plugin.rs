//! [`Plugin`]: the code of one output format, and what the formats share.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::replication::record::{DescribedColumn, RecordedValue};
use pontoon_catalog::settings::variables::parse_bool;
use pontoon_types::io::wire::wire_text;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, format_type};

use crate::reader::{Change, Commit};

/// The name of an option, and its value if it has one.
pub(crate) type PluginOption = (String, Option<String>);

/// One message of a plugin.
pub(crate) struct Message {
    pub(crate) position: u64,
    /// The next message has the same position. A consumer must not take this one for progress.
    pub(crate) is_preliminary: bool,
    pub(crate) xid: u32,
    pub(crate) data: Vec<u8>,
}

/// The consumer's session.
pub(super) struct Consumer {
    /// Its settings decide the text of values.
    pub(super) eval: Arc<dyn EvalContext>,
    pub(super) catalog: Arc<CatalogSnapshot>,
}

/// An output format. Each method appends the messages for one position.
pub(super) trait Plugin: Send {
    /// Whether its messages are not text.
    fn is_binary(&self) -> bool;

    /// Whether it leaves out a transaction for its origin.
    fn skips(&self, transaction: &Commit) -> bool;

    /// Whether it sends the bounds of a transaction whose changes it leaves out.
    fn sends_empty(&self) -> bool {
        false
    }

    /// Precedes the messages of a transaction's first change.
    fn begin(&mut self, transaction: &Commit, consumer: &Consumer, out: &mut Vec<Vec<u8>>);

    fn change(
        &mut self,
        change: (u64, &Change),
        transaction: &Commit,
        consumer: &Consumer,
        out: &mut Vec<Vec<u8>>,
    ) -> Result<(), SqlError>;

    fn commit(&mut self, transaction: &Commit, consumer: &Consumer, out: &mut Vec<Vec<u8>>);
}

pub(super) fn invalid_option(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message.into())
}

pub(super) fn unknown_option((name, value): &PluginOption) -> SqlError {
    invalid_option(format!(
        "option \"{name}\" = \"{}\" is unknown",
        value.as_deref().unwrap_or("(null)")
    ))
}

pub(super) fn unparsed((name, value): &PluginOption) -> SqlError {
    let value = value.as_deref().unwrap_or_default();
    invalid_option(format!(
        "could not parse value \"{value}\" for parameter \"{name}\""
    ))
}

/// The value of a boolean option, which is true if it has none.
pub(super) fn flag(option: &PluginOption) -> Result<bool, SqlError> {
    option
        .1
        .as_deref()
        .map_or(Some(true), parse_bool)
        .ok_or_else(|| unparsed(option))
}

impl Consumer {
    /// Appends the text of a value that is not NULL.
    pub(super) fn put_text(
        &self,
        value: &RecordedValue,
        column: &DescribedColumn,
        out: &mut Vec<u8>,
    ) {
        match value {
            RecordedValue::Plain(value) => wire_text(value, column.ty, &*self.eval, out),
            RecordedValue::Printed { text, .. } => out.extend_from_slice(text),
        }
    }

    /// The text of a value; `None` for NULL.
    pub(super) fn text(&self, value: &RecordedValue, column: &DescribedColumn) -> Option<String> {
        (!is_null(value)).then(|| {
            let mut text = Vec::new();
            self.put_text(value, column, &mut text);
            String::from_utf8_lossy_owned(text)
        })
    }

    /// The text of a time in microseconds since 1970.
    pub(super) fn time(&self, micros: i64) -> String {
        pontoon_types::io::to_text(&Datum::Timestamptz(micros), Oid::TIMESTAMPTZ, &*self.eval)
    }

    /// The declared type of a column. As in PostgreSQL, it has no schema if the consumer's search path finds it.
    pub(super) fn type_name(&self, column: &DescribedColumn, has_typmod: bool) -> String {
        let types = self.eval.types();
        let ty = match &column.type_names {
            Some(names)
                if names
                    .declared
                    .underlying_user_type()
                    .is_some_and(|own| types.user_type(own).is_none()) =>
            {
                return names.shown.clone();
            }
            Some(names) if names.declared != column.ty.oid => PgType::new(names.declared),
            _ => column.ty.declared(),
        };
        match has_typmod {
            true => format_type(ty, types),
            false => format_type::without_typmod(ty.oid, types),
        }
    }
}

pub(super) fn is_null(value: &RecordedValue) -> bool {
    matches!(value, RecordedValue::Plain(Datum::Null))
}

/// The type that a column is declared with.
pub(super) fn declared_oid(column: &DescribedColumn) -> Oid {
    column
        .type_names
        .as_ref()
        .map_or(column.ty.oid, |names| names.declared)
}

/// Whether the plugins of text write the values of a type without quotes.
pub(super) fn is_number(ty: Oid) -> bool {
    matches!(
        ty,
        Oid::INT2 | Oid::INT4 | Oid::INT8 | Oid::OID | Oid::FLOAT4 | Oid::FLOAT8 | Oid::NUMERIC
    )
}
