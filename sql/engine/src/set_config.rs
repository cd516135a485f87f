//! Variables that change while a statement runs, by `set_config` or in a function: the checks, and the values that
//! the rest of the statement sees.

use std::sync::atomic::{AtomicBool, Ordering};

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::settings::modes::{is_mode_variable, transaction_mode};
use pontoon_catalog::settings::values::SettingValues;
use pontoon_catalog::settings::variables::check_settable;

use super::context::StatementContext;
use super::identity::check_role_may_change;

/// Whether a statement has changed the session's variables.
#[derive(Default)]
pub struct SettingsChanged(AtomicBool);

/// A context is copied to evaluate with other values than the session's, so the copy starts unchanged.
impl Clone for SettingsChanged {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl SettingsChanged {
    pub(super) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl StatementContext {
    /// Reads the values with which the statement has started, or the session's once it has changed those.
    pub(super) fn read_values<T>(&self, read: impl FnOnce(&SettingValues) -> T) -> T {
        match self.settings_changed.0.load(Ordering::Relaxed) {
            true => read(&self.shared.values()),
            false => read(&self.values),
        }
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.read_only || self.shared.state().is_made_read_only
    }

    /// `set_config`. Code that runs in the name of its owner sets only what the owner may.
    pub(super) fn set_config(
        &self,
        name: &str,
        value: Option<&str>,
        local: bool,
    ) -> Result<(), SqlError> {
        let identity = &self.values.identity;
        check_role_may_change(identity, name)?;
        if let Some((owner, _)) = identity.definer {
            check_settable(name, self.catalog.rights(owner).is_superuser())?;
        }
        self.assign(name, value, local)?;
        self.shared.note_assignment(name, value);
        self.settings_changed.set();
        Ok(())
    }

    /// Sets a variable or a mode of the transaction, with the rights of the session's current role.
    pub fn assign(&self, name: &str, value: Option<&str>, local: bool) -> Result<(), SqlError> {
        let Some(value) = value.filter(|_| is_mode_variable(name)) else {
            return self.shared.assign(name, value, local, &self.catalog);
        };
        let modes = transaction_mode(name, value)?;
        let message = if modes
            .isolation
            .is_some_and(|new| new != self.modes.isolation)
        {
            "SET TRANSACTION ISOLATION LEVEL must be called before any query"
        } else if modes.deferrable.is_some() {
            "SET TRANSACTION [NOT] DEFERRABLE must be called before any query"
        } else if modes.read_only == Some(false) && self.is_read_only() {
            "transaction read-write mode must be set before any query"
        } else {
            self.shared.state().is_made_read_only |= modes.read_only == Some(true);
            return Ok(());
        };
        Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message))
    }
}
