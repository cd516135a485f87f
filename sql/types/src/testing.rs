//! The evaluation context of tests that need no session: a fixed clock, a time zone, a catalog of at most one
//! relation.

use pontoon_base::error::{SqlError, SqlState};

use crate::datetime::Zone;
use crate::datum::Datum;
use crate::io::ExtraDigits;
use crate::oid::Oid;
use crate::registry::{CatalogLookup, EvalContext};

/// An evaluation context with a fixed clock.
pub struct FixedContext {
    pub zone: Zone,
    /// The relation that every name resolves to, with its name in the schema public.
    pub relation: Option<(Oid, &'static str)>,
    /// The name and value of the only session variable that is defined.
    pub setting: Option<(&'static str, &'static str)>,
}

impl FixedContext {
    /// A context in UTC without a relation or setting.
    pub const UTC: Self = Self::in_zone(Zone::UTC);

    /// A context in `zone` without a relation or setting.
    pub const fn in_zone(zone: Zone) -> Self {
        Self {
            zone,
            relation: None,
            setting: None,
        }
    }
}

impl EvalContext for FixedContext {
    fn transaction_time(&self) -> i64 {
        1_700_000_000_123_456
    }
    fn statement_time(&self) -> i64 {
        self.transaction_time()
    }
    fn clock_time(&self) -> i64 {
        self.transaction_time()
    }
    fn time_zone(&self) -> Zone {
        self.zone
    }
    fn extra_float_digits(&self) -> ExtraDigits {
        let digits = self.setting("extra_float_digits");
        digits
            .and_then(|digits| digits.parse().ok())
            .map_or(ExtraDigits::EXACT, ExtraDigits)
    }
    fn setting(&self, name: &str) -> Option<String> {
        let (known, value) = self.setting?;
        (name == known).then(|| value.to_owned())
    }
    fn set_setting(&self, _: &str, value: Option<&str>, _: bool) -> Result<String, SqlError> {
        Ok(value.unwrap_or_default().to_owned())
    }
    fn sequence_next(&self, _: Oid) -> Result<i64, SqlError> {
        Ok(1)
    }
    fn sequence_current(&self, _: Option<Oid>) -> Result<i64, SqlError> {
        Ok(1)
    }
    fn sequence_set(&self, _: Oid, value: i64, _: bool) -> Result<i64, SqlError> {
        Ok(value)
    }
    fn sequence_position(&self, _: Oid) -> Result<(i64, bool), SqlError> {
        Ok((1, true))
    }
    fn catalog(&self) -> &dyn CatalogLookup {
        self
    }
    fn current_role(&self) -> Oid {
        crate::acl::POSTGRES_ROLE
    }
    fn session_role(&self) -> Oid {
        crate::acl::POSTGRES_ROLE
    }
    fn current_database(&self) -> &str {
        "postgres"
    }
    fn backend_pid(&self) -> i32 {
        1
    }
    fn random_u64(&self) -> u64 {
        42
    }
    fn check_cancelled(&self) -> Result<(), SqlError> {
        Ok(())
    }
    fn sleep(&self, _: i64) -> Result<(), SqlError> {
        Ok(())
    }
}

impl CatalogLookup for FixedContext {
    fn relation_oid(&self, _: Option<&str>, _: &str) -> Option<Oid> {
        self.relation.map(|(oid, _)| oid)
    }
    fn relation_name(&self, _: Oid) -> Option<(String, String, bool)> {
        let (_, name) = self.relation?;
        Some(("public".to_owned(), name.to_owned(), true))
    }
    fn schema_oid(&self, _: &str) -> Option<Oid> {
        None
    }
    fn schema_name(&self, _: Oid) -> Option<String> {
        None
    }
    fn search_path(&self, _: bool) -> Vec<String> {
        vec!["public".to_owned()]
    }
    fn describe(&self, function: &str, _: &[Datum]) -> Result<Datum, SqlError> {
        Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("{function} in tests"),
        ))
    }
}
