//! [`Parameters`]: what follows WITH, SET or SKIP in a statement about a subscription.

use std::collections::BTreeSet;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::replication::desc::Subscription;
use pontoon_catalog::settings::values::Settings;
use pontoon_catalog::settings::variables::option_flag;
use pontoon_parse::statement::StorageOption;

use crate::lsn::Lsn;
use crate::slots::check_slot_name;

/// The parameters that the subscription keeps.
pub(super) const STORED: [&str; 5] = [
    "slot_name",
    "synchronous_commit",
    "binary",
    "streaming",
    "disable_on_error",
];
/// Those that only CREATE SUBSCRIPTION has besides.
pub(super) const OF_CREATE: [&str; 5] = [
    "connect",
    "enabled",
    "create_slot",
    "copy_data",
    "two_phase",
];

pub(super) fn syntax_error(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, message.into())
}

pub(super) struct Parameters<'a>(&'a [StorageOption]);

impl<'a> Parameters<'a> {
    /// Fails for a parameter that is not `allowed`, or is given twice.
    pub(super) fn new(given: &'a [StorageOption], allowed: &[&str]) -> Result<Self, SqlError> {
        let mut seen = BTreeSet::new();
        for StorageOption { name, .. } in given {
            if !allowed.contains(&name.as_str()) {
                return Err(syntax_error(format!(
                    "unrecognized subscription parameter: \"{name}\""
                )));
            }
            if !seen.insert(name) {
                return Err(syntax_error("conflicting or redundant options"));
            }
        }
        Ok(Self(given))
    }

    pub(super) fn flag(&self, name: &str) -> Result<Option<bool>, SqlError> {
        let given = self.0.iter().find(|own| own.name == name);
        given
            .map(|own| option_flag(name, own.value.as_deref()))
            .transpose()
    }

    fn text(&self, name: &str) -> Result<Option<&'a str>, SqlError> {
        let given = self.0.iter().find(|own| own.name == name);
        given
            .map(|own| {
                own.value
                    .as_deref()
                    .ok_or_else(|| syntax_error(format!("{name} requires a parameter")))
            })
            .transpose()
    }

    /// Assigns those of [`STORED`] that are given.
    pub(super) fn store(&self, to: &mut Subscription) -> Result<(), SqlError> {
        if let Some(slot) = self.text("slot_name")? {
            to.slot = (slot != "none")
                .then(|| check_slot_name(slot).map(|()| slot.to_owned()))
                .transpose()?;
        }
        if let Some(value) = self.text("synchronous_commit")? {
            Settings::new(&[("synchronous_commit".to_owned(), value.to_owned())])?;
            value.clone_into(&mut to.synchronous_commit);
        }
        to.is_binary = self.flag("binary")?.unwrap_or(to.is_binary);
        to.is_streaming = self.flag("streaming")?.unwrap_or(to.is_streaming);
        to.disables_on_error = self
            .flag("disable_on_error")?
            .unwrap_or(to.disables_on_error);
        Ok(())
    }

    /// The parameter of SKIP; 0 for NONE.
    pub(super) fn lsn(&self) -> Result<u64, SqlError> {
        match self.text("lsn")?.filter(|text| *text != "none") {
            None => Ok(0),
            Some(text) => Some(text.parse::<Lsn>()?.0)
                .filter(|lsn| *lsn > 0)
                .ok_or_else(|| {
                    SqlError::new(
                        SqlState::INVALID_PARAMETER_VALUE,
                        format!("invalid WAL location (LSN): {text}"),
                    )
                }),
        }
    }

    /// A parameter of CREATE SUBSCRIPTION that is true unless `connect` is false.
    pub(super) fn if_connected(&self, name: &str) -> Result<bool, SqlError> {
        match (self.flag("connect")?, self.flag(name)?) {
            (Some(false), Some(true)) => Err(syntax_error(format!(
                "connect = false and {name} = true are mutually exclusive options"
            ))),
            (connects, given) => Ok(connects != Some(false) && given != Some(false)),
        }
    }

    /// Fails unless a parameter that needs a slot is off.
    pub(super) fn check_without_slot(&self, name: &str) -> Result<(), SqlError> {
        match (self.if_connected(name)?, self.flag(name)?) {
            (false, _) => Ok(()),
            (true, Some(_)) => Err(syntax_error(format!(
                "slot_name = NONE and {name} = true are mutually exclusive options"
            ))),
            (true, None) => Err(syntax_error(format!(
                "subscription with slot_name = NONE must also set {name} = false"
            ))),
        }
    }
}
