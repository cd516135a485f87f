//! [`FixedSettings`]: the context of index expressions and plan fragments, whose values depend on no session.

use std::ops::Deref;

use pontoon_base::error::SqlError;

use crate::context::catalog::CatalogLookup;
use crate::context::eval::{Clock, EvalContext, SettingSource};
use crate::context::services::Services;
use crate::datetime::{DateStyle, IntervalStyle, Zone};
use crate::defined::user::UserTypes;
use crate::encoding::Encoding;
use crate::io::ExtraDigits;
use crate::oid::Oid;

/// The context behind the pointer `C`, without its settings and its [`Services`]: the zone is UTC, values print in
/// the default styles, and no variable is defined. User-defined functions still run in the session.
pub struct FixedSettings<C>(pub C);

impl<C: Send + Sync> SettingSource for FixedSettings<C> {
    fn time_zone(&self) -> Zone {
        Zone::UTC
    }
    fn extra_float_digits(&self) -> ExtraDigits {
        ExtraDigits::EXACT
    }
    fn setting(&self, _: &str) -> Option<String> {
        None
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

impl<C: Deref<Target: EvalContext> + Send + Sync> EvalContext for FixedSettings<C> {
    fn catalog(&self) -> &dyn CatalogLookup {
        self.0.catalog()
    }
    fn types(&self) -> &dyn UserTypes {
        self.0.types()
    }
    fn current_role(&self) -> Oid {
        self.0.current_role()
    }
    fn check_cancelled(&self) -> Result<(), SqlError> {
        self.0.check_cancelled()
    }
    fn clock(&self) -> &dyn Clock {
        self.0.clock()
    }
    fn services(&self) -> Services<'_> {
        Services {
            user_code: self.0.services().user_code,
            ..Services::NONE
        }
    }
}
