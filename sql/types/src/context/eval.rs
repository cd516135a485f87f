//! [`EvalContext`]: what an expression can reach while it is evaluated.
//!
//! Every context has settings, a clock and a catalog. The other concerns are [`Services`], which a context may
//! lack. No method has a default, so a missing concern is an error and never an empty answer.

use pontoon_base::error::SqlError;

use crate::context::catalog::CatalogLookup;
use crate::context::services::Services;
use crate::datetime::{DateStyle, IntervalStyle, Zone};
use crate::defined::user::UserTypes;
use crate::encoding::Encoding;
use crate::io::ExtraDigits;
use crate::oid::Oid;

/// The state available to functions: one trait object for each statement, shared by all threads that run it.
pub trait EvalContext: SettingSource {
    /// Catalog look-ups (`regclass` input and output, `format_type`, `pg_get_indexdef` ...).
    fn catalog(&self) -> &dyn CatalogLookup;
    /// The user-defined types.
    fn types(&self) -> &dyn UserTypes;
    /// The role whose rights apply: `current_user`.
    fn current_role(&self) -> Oid;
    /// Fails when the statement was cancelled or timed out; long loops call it.
    fn check_cancelled(&self) -> Result<(), SqlError>;
    /// The times of the statement.
    fn clock(&self) -> &dyn Clock;
    /// The optional concerns that this context has.
    fn services(&self) -> Services<'_>;
}

/// The settings in force. A supertrait of [`EvalContext`], because they are read for each value.
pub trait SettingSource: Send + Sync {
    /// The session's zone.
    fn time_zone(&self) -> Zone;
    /// The digits with which floats are written.
    fn extra_float_digits(&self) -> ExtraDigits;
    /// A session variable as text (`current_setting`), `None` if there is none of that name.
    fn setting(&self, name: &str) -> Option<String>;
    /// `DateStyle`.
    fn date_style(&self) -> DateStyle;
    /// `IntervalStyle`.
    fn interval_style(&self) -> IntervalStyle;
    /// This context with the defaults of these two; `None` if it has them.
    fn with_default_styles(&self) -> Option<Box<dyn EvalContext>>;
    /// Whether `bytea_output` is `escape`.
    fn escapes_bytea(&self) -> bool {
        false
    }
    /// `client_encoding`, unless that needs no conversion.
    fn client_encoding(&self) -> Option<Encoding>;
    /// How long to wait for a row lock, in milliseconds (`lock_timeout`); 0 means no timeout.
    fn lock_timeout_ms(&self) -> u64;
    /// Whether `session_replication_role` is `replica`: foreign keys and deferrable keys are not checked.
    fn is_replica(&self) -> bool;
    /// Whether the session applies the changes of a subscription.
    fn is_applying(&self) -> bool {
        false
    }
}

/// The times that SQL functions report.
pub trait Clock: Send + Sync {
    /// Microseconds since 1970-01-01 UTC at the start of the transaction (`now()`).
    fn transaction_time(&self) -> i64;
    /// The same at the start of the statement.
    fn statement_time(&self) -> i64;
    /// The same at this moment (`clock_timestamp()`).
    fn clock_time(&self) -> i64;
}
