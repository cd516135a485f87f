//! The evaluation context of tests that need no session: a fixed clock, a time zone, a catalog of at most one
//! relation.

use std::sync::Arc;

use pontoon_base::error::SqlError;

use crate::context::backend::Progress;
use crate::context::catalog::{CatalogFunction, CatalogLookup};
use crate::context::eval::{Clock, EvalContext, SettingSource};
use crate::context::services::{Services, WriteSupport};
use crate::datetime::{DateStyle, IntervalStyle, Zone};
use crate::datum::Datum;
use crate::defined::user::{NoUserTypes, UserTypes};
use crate::encoding::Encoding;
use crate::io::ExtraDigits;
use crate::oid::Oid;

/// An evaluation context with a fixed clock.
pub struct FixedContext {
    pub zone: Zone,
    /// The relation that every name resolves to, with its name in the schema public.
    pub relation: Option<(Oid, &'static str)>,
    /// The name and value of the only session variable that is defined.
    pub setting: Option<(&'static str, &'static str)>,
    /// Its optional concerns; only writes, unless a test supplies more.
    pub services: Services<'static>,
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
            services: Services {
                writes: Some(&PlainWrites),
                ..Services::NONE
            },
        }
    }
}

impl Clock for FixedContext {
    fn transaction_time(&self) -> i64 {
        1_700_000_000_123_456
    }
    fn statement_time(&self) -> i64 {
        self.transaction_time()
    }
    fn clock_time(&self) -> i64 {
        self.transaction_time()
    }
}

impl SettingSource for FixedContext {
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
    fn date_style(&self) -> DateStyle {
        DateStyle::default()
    }
    fn interval_style(&self) -> IntervalStyle {
        IntervalStyle::default()
    }
    fn with_default_styles(&self) -> Option<Box<dyn EvalContext>> {
        None
    }
    fn client_encoding(&self) -> Option<Encoding> {
        None
    }
    fn lock_timeout_ms(&self) -> u64 {
        0
    }
    fn is_replica(&self) -> bool {
        false
    }
}

impl EvalContext for FixedContext {
    fn catalog(&self) -> &dyn CatalogLookup {
        self
    }
    fn current_role(&self) -> Oid {
        crate::acl::POSTGRES_ROLE
    }
    fn check_cancelled(&self) -> Result<(), SqlError> {
        Ok(())
    }
    fn types(&self) -> &dyn UserTypes {
        &NoUserTypes
    }
    fn clock(&self) -> &dyn Clock {
        self
    }
    fn services(&self) -> Services<'_> {
        self.services
    }
}

/// Writes by the only role, outside any function, with no observer of their progress.
struct PlainWrites;

impl WriteSupport for PlainWrites {
    fn acting_as(&self, _: Oid) -> Option<Arc<dyn EvalContext>> {
        None
    }

    fn report_progress(&self, _: Option<Progress>) {}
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
    fn role_name(&self, oid: Oid) -> Option<String> {
        (oid == self.current_role()).then(|| "postgres".to_owned())
    }
    fn describe(&self, function: CatalogFunction, _: &[Datum]) -> Result<Datum, SqlError> {
        Err(SqlError::internal(format!("{function:?} needs a catalog")))
    }
}
