//! [`FixedSettings`]: the context in which the expressions of an index are evaluated.

use pontoon_base::error::SqlError;

use crate::datetime::Zone;
use crate::defined::user::UserTypes;
use crate::oid::Oid;
use crate::registry::{CatalogLookup, EvalContext};

/// A statement's context without its settings: the zone is UTC, and values print in the default styles.
pub struct FixedSettings<'a>(pub &'a dyn EvalContext);

impl EvalContext for FixedSettings<'_> {
    fn time_zone(&self) -> Zone {
        Zone::UTC
    }
    fn setting(&self, _: &str) -> Option<String> {
        None
    }
    fn transaction_time(&self) -> i64 {
        self.0.transaction_time()
    }
    fn statement_time(&self) -> i64 {
        self.0.statement_time()
    }
    fn clock_time(&self) -> i64 {
        self.0.clock_time()
    }
    fn set_setting(
        &self,
        name: &str,
        value: Option<&str>,
        local: bool,
    ) -> Result<String, SqlError> {
        self.0.set_setting(name, value, local)
    }
    fn sequence_next(&self, sequence: Oid) -> Result<i64, SqlError> {
        self.0.sequence_next(sequence)
    }
    fn sequence_current(&self, sequence: Option<Oid>) -> Result<i64, SqlError> {
        self.0.sequence_current(sequence)
    }
    fn sequence_set(&self, sequence: Oid, value: i64, called: bool) -> Result<i64, SqlError> {
        self.0.sequence_set(sequence, value, called)
    }
    fn sequence_position(&self, sequence: Oid) -> Result<(i64, bool), SqlError> {
        self.0.sequence_position(sequence)
    }
    fn catalog(&self) -> &dyn CatalogLookup {
        self.0.catalog()
    }
    fn types(&self) -> &dyn UserTypes {
        self.0.types()
    }
    fn current_role(&self) -> Oid {
        self.0.current_role()
    }
    fn session_role(&self) -> Oid {
        self.0.session_role()
    }
    fn current_database(&self) -> &str {
        self.0.current_database()
    }
    fn backend_pid(&self) -> i32 {
        self.0.backend_pid()
    }
    fn random_u64(&self) -> u64 {
        self.0.random_u64()
    }
    fn check_cancelled(&self) -> Result<(), SqlError> {
        self.0.check_cancelled()
    }
    fn sleep(&self, micros: i64) -> Result<(), SqlError> {
        self.0.sleep(micros)
    }
}
