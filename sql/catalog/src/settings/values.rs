//! A session's configuration variables, as three copy-on-write layers: the values at its `start`, those of
//! the `session`, and the `current` ones, which include SET LOCAL. A rollback restores the last two.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_parse::plpgsql::settings::BodySettings;
use pontoon_types::Oid;
use pontoon_types::acl::POSTGRES_ROLE;
use pontoon_types::datetime::{DateStyle, IntervalStyle, Zone};
use pontoon_types::encoding::Encoding;

use super::modes::{DeclaredModes, isolation_named};
use super::variables::{self, Changeable, Variable};
use super::zone;
use crate::settings::table::VARIABLES;

/// The roles of a session, each as its OID and its name when the session assumed it.
#[derive(Clone, Debug, PartialEq)]
pub struct SessionRoles {
    /// `session_user`.
    pub session: (Oid, String),
    /// The role of SET ROLE.
    pub role: Option<(Oid, String)>,
    /// The role as which the running function acts, whatever SET ROLE says.
    pub definer: Option<(Oid, String)>,
    /// What the variable `is_superuser` reports. The catalog decides about rights.
    pub is_superuser: bool,
}

impl Default for SessionRoles {
    fn default() -> Self {
        Self {
            session: (POSTGRES_ROLE, "postgres".to_owned()),
            role: None,
            definer: None,
            is_superuser: true,
        }
    }
}

impl SessionRoles {
    /// `current_user`.
    pub fn current(&self) -> Oid {
        self.acting().0
    }

    fn acting(&self) -> &(Oid, String) {
        self.definer
            .as_ref()
            .or(self.role.as_ref())
            .unwrap_or(&self.session)
    }
}

/// The values of all variables, with parsed copies of those that statements read often.
#[derive(Clone, Debug)]
pub struct SettingValues {
    /// Canonical values that are not the defaults, by PostgreSQL's spelling of the name.
    changed: BTreeMap<String, String>,
    /// The source of the variables `session_authorization`, `role` and `is_superuser`.
    pub identity: SessionRoles,
    /// `TimeZone`.
    pub time_zone: Zone,
    /// `client_encoding`, unless that needs no conversion.
    pub client_encoding: Option<Encoding>,
    /// `standard_conforming_strings` is off.
    pub escapes_plain_strings: bool,
    /// `DateStyle`.
    pub date_style: DateStyle,
    /// `IntervalStyle`.
    pub interval_style: IntervalStyle,
    /// `bytea_output` is `escape`.
    pub escapes_bytea: bool,
    /// `extra_float_digits`.
    pub extra_float_digits: i8,
    /// `statement_timeout`, 0 for none.
    pub statement_timeout_ms: u64,
    /// `lock_timeout`, 0 for none.
    pub lock_timeout_ms: u64,
    /// `idle_in_transaction_session_timeout`, 0 for none.
    pub idle_in_transaction_timeout_ms: u64,
    /// `transaction_timeout`, 0 for none.
    pub transaction_timeout_ms: u64,
    /// `idle_session_timeout`, 0 for none.
    pub idle_session_timeout_ms: u64,
    /// `log_statement`.
    pub log_statement: LoggedStatements,
    /// `log_min_duration_statement`.
    pub log_min_duration: Option<Duration>,
    /// `log_lock_waits`.
    pub logs_lock_waits: bool,
    /// `deadlock_timeout`: only the wait after which `log_lock_waits` logs. Deadlock detection ignores it.
    pub deadlock_timeout_ms: u64,
    /// `default_transaction_isolation` and `default_transaction_deferrable`.
    pub modes: DeclaredModes,
    /// `default_transaction_read_only`.
    pub read_only: bool,
    /// `session_replication_role` is `replica`.
    pub is_replica: bool,
    /// The session applies the changes of a subscription. No variable sets it.
    pub is_applying: bool,
    /// `search_path`, split, with the name of the current role for `$user`.
    pub search_path: Arc<[String]>,
    /// `pontoon.broadcast_max`: the largest join side, in bytes, that is broadcast instead of shuffled.
    pub broadcast_max_bytes: usize,
    /// `pontoon.distribute`: fragments of large queries run on the leaders of their ranges.
    pub distribute: bool,
    /// `pontoon.fast_path`: statements that access rows by key bypass the general planner.
    pub fast_path: bool,
    /// `enable_seqscan`.
    pub allows_full_scans: bool,
    /// `pontoon.workers`.
    pub workers: usize,
    /// `max_parallel_workers_per_gather` is not 0.
    pub allows_workers: bool,
    /// `pontoon.force_datafusion`.
    pub forces_datafusion: bool,
    /// `pontoon.force_replay`.
    pub forces_replay: bool,
    /// `plpgsql.*`.
    pub plpgsql: BodySettings,
    /// Whether `client_min_messages` admits notices.
    pub notices: bool,
    /// Whether `client_min_messages` admits warnings.
    pub warnings: bool,
}

/// The values of `log_statement`; each logs what the ones before it do.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LoggedStatements {
    None,
    Ddl,
    Mod,
    All,
}

impl Default for SettingValues {
    fn default() -> Self {
        let mut values = Self {
            changed: BTreeMap::new(),
            identity: SessionRoles::default(),
            time_zone: Zone::Fixed(0),
            client_encoding: None,
            escapes_plain_strings: false,
            date_style: DateStyle::default(),
            interval_style: IntervalStyle::default(),
            escapes_bytea: false,
            extra_float_digits: 1,
            statement_timeout_ms: 0,
            lock_timeout_ms: 0,
            idle_in_transaction_timeout_ms: 0,
            transaction_timeout_ms: 0,
            idle_session_timeout_ms: 0,
            log_statement: LoggedStatements::None,
            log_min_duration: None,
            logs_lock_waits: false,
            deadlock_timeout_ms: 1_000,
            modes: DeclaredModes::default(),
            read_only: false,
            is_replica: false,
            is_applying: false,
            search_path: Arc::from([]),
            broadcast_max_bytes: 0,
            distribute: true,
            fast_path: true,
            allows_full_scans: true,
            workers: 0,
            allows_workers: true,
            forces_datafusion: false,
            forces_replay: false,
            plpgsql: BodySettings::default(),
            notices: true,
            warnings: true,
        };
        for variable in VARIABLES {
            values.derive(variable, variable.default);
        }
        values
    }
}

impl SettingValues {
    /// The canonical value of a variable, `None` if there is none of that name.
    pub fn value(&self, name: &str) -> Option<&str> {
        match variables::find(name) {
            Some(variable) => Some(
                self.changed
                    .get(variable.name)
                    .map_or(variable.default, String::as_str),
            ),
            None => self
                .changed
                .get(&name.to_ascii_lowercase())
                .map(String::as_str),
        }
    }

    /// The canonical values that are not the defaults.
    pub fn changed(&self) -> &BTreeMap<String, String> {
        &self.changed
    }

    /// The value as SHOW prints it.
    pub fn show(&self, name: &str) -> Option<String> {
        match variables::find(name) {
            Some(variable) => self
                .value(variable.name)
                .map(|v| variables::show(variable, v)),
            None => self.value(name).map(str::to_owned),
        }
    }

    fn put(&mut self, variable: &Variable, canonical: String) {
        self.derive(variable, &canonical);
        if variable.name == variables::POSTGRES_VERSION {
            let shown = format!("{canonical}.0 (Pontoon {})", env!("CARGO_PKG_VERSION"));
            for (name, value) in [
                ("server_version", shown),
                ("server_version_num", format!("{canonical}0000")),
            ] {
                variables::find(name)
                    .into_iter()
                    .for_each(|own| self.put(own, value.clone()));
            }
        }
        if canonical == variable.default {
            self.changed.remove(variable.name);
        } else {
            self.changed.insert(variable.name.to_owned(), canonical);
        }
    }

    /// Sets the roles, and the variables that follow them.
    pub fn set_identity(&mut self, identity: &SessionRoles) {
        self.identity.clone_from(identity);
        let path = self.value("search_path").unwrap_or_default().to_owned();
        for (name, value) in [
            ("session_authorization", identity.session.1.as_str()),
            (
                "role",
                identity.role.as_ref().map_or("none", |(_, name)| name),
            ),
            (
                "is_superuser",
                if identity.is_superuser { "on" } else { "off" },
            ),
            ("search_path", &path),
        ] {
            if let Some(variable) = variables::find(name) {
                self.put(variable, value.to_owned());
            }
        }
    }

    pub fn is_same_as(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
            || (self.changed == other.changed && self.identity == other.identity)
    }

    /// Sets the parsed copy of `search_path`.
    pub fn set_search_path(&mut self, canonical: &str) {
        let (_, user) = self.identity.acting();
        let names = variables::split_names(canonical)
            .unwrap_or_default()
            .into_iter();
        self.search_path = names
            .map(|name| if name == "$user" { user.clone() } else { name })
            .collect();
    }

    /// Updates the parsed copy of `variable`.
    fn derive(&mut self, variable: &Variable, canonical: &str) {
        let number = || canonical.parse().unwrap_or(0);
        match variable.name {
            "TimeZone" => {
                self.time_zone = zone::parse(canonical).unwrap_or(Zone::Fixed(0));
            }
            "standard_conforming_strings" => self.escapes_plain_strings = canonical == "off",
            "client_encoding" => {
                self.client_encoding = Encoding::named(canonical, String::new).ok().flatten()
            }
            "DateStyle" => {
                let default = DateStyle::default();
                self.date_style = default.changed(canonical, default).unwrap_or(default);
            }
            "IntervalStyle" => self.interval_style = IntervalStyle::named(canonical),
            "bytea_output" => self.escapes_bytea = canonical == "escape",
            "extra_float_digits" => self.extra_float_digits = canonical.parse().unwrap_or(1),
            "statement_timeout" => self.statement_timeout_ms = number(),
            "lock_timeout" => self.lock_timeout_ms = number(),
            "idle_in_transaction_session_timeout" => self.idle_in_transaction_timeout_ms = number(),
            "transaction_timeout" => self.transaction_timeout_ms = number(),
            "idle_session_timeout" => self.idle_session_timeout_ms = number(),
            "log_statement" => {
                self.log_statement = match canonical {
                    "ddl" => LoggedStatements::Ddl,
                    "mod" => LoggedStatements::Mod,
                    "all" => LoggedStatements::All,
                    _ => LoggedStatements::None,
                };
            }
            "log_min_duration_statement" => {
                self.log_min_duration = canonical.parse().ok().map(Duration::from_millis);
            }
            "log_lock_waits" => self.logs_lock_waits = canonical == "on",
            "deadlock_timeout" => self.deadlock_timeout_ms = number(),
            "default_transaction_isolation" => self.modes.isolation = isolation_named(canonical),
            "default_transaction_deferrable" => self.modes.is_deferrable = canonical == "on",
            "default_transaction_read_only" => self.read_only = canonical == "on",
            "session_replication_role" => self.is_replica = canonical == "replica",
            "search_path" => self.set_search_path(canonical),
            "pontoon.broadcast_max" => {
                let bytes = number().saturating_mul(1_024);
                self.broadcast_max_bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
            }
            "pontoon.distribute" => self.distribute = canonical == "on",
            "enable_seqscan" => self.allows_full_scans = canonical == "on",
            "pontoon.fast_path" => self.fast_path = canonical == "on",
            "pontoon.workers" => self.workers = canonical.parse().unwrap_or(0),
            "max_parallel_workers_per_gather" => self.allows_workers = number() > 0,
            "pontoon.force_datafusion" => self.forces_datafusion = canonical == "on",
            "pontoon.force_replay" => self.forces_replay = canonical == "on",
            "client_min_messages" => {
                self.notices = !matches!(canonical, "warning" | "error");
                self.warnings = canonical != "error";
            }
            _ => {}
        }
    }
}

/// The layers as saved at the start of a transaction or by a savepoint.
#[derive(Clone, Debug)]
pub struct SavedSettings {
    session: Arc<SettingValues>,
    current: Arc<SettingValues>,
}

/// The variables of a session.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The values that RESET restores.
    start: Arc<SettingValues>,
    /// The values in effect after the transaction commits.
    session: Arc<SettingValues>,
    /// The values in effect now. SET LOCAL changes only this layer.
    current: Arc<SettingValues>,
    /// The custom variables (undefined names with a dot) that the session has ever set. After a rollback or a reset
    /// such a variable is empty, not unknown.
    custom_names: Arc<BTreeSet<String>>,
    /// Changed variables that are yet to be reported to the client in ParameterStatus messages.
    reports: Vec<&'static str>,
}

impl Settings {
    /// The values at the start of a session: the defaults and what the client asked for.
    pub fn new(start: &[(String, String)]) -> Result<Self, SqlError> {
        let values = Arc::new(SettingValues::default());
        let mut settings = Self {
            start: Arc::clone(&values),
            session: Arc::clone(&values),
            current: values,
            custom_names: Arc::default(),
            reports: Vec::new(),
        };
        for (name, value) in start {
            settings.assign(name, Some(value), false, true)?;
        }
        settings.keep_as_start();
        Ok(settings)
    }

    /// Makes the values of the session those that RESET restores.
    pub fn keep_as_start(&mut self) {
        self.start = Arc::clone(&self.session);
        self.reports.clear();
    }

    /// The roles that RESET restores.
    pub fn start_identity(&self) -> &SessionRoles {
        &self.start.identity
    }

    /// Changes the roles of the session, or of the transaction if `local`. The caller has checked that it may.
    pub fn assume(&mut self, identity: &SessionRoles, local: bool) {
        if !local {
            Arc::make_mut(&mut self.session).set_identity(identity);
        }
        let mut current = SettingValues::clone(&self.current);
        current.set_identity(identity);
        self.replace_current(Arc::new(current));
    }

    /// The values in effect now.
    pub fn current(&self) -> &Arc<SettingValues> {
        &self.current
    }

    /// The current value as SHOW prints it.
    pub fn show(&self, name: &str) -> Option<String> {
        let was_set = || self.custom_names.contains(&name.to_ascii_lowercase());
        self.current
            .show(name)
            .or_else(|| was_set().then(String::new))
    }

    /// Whether all variables have the same values, now and after a commit.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.current.is_same_as(&other.current)
            && self.session.is_same_as(&other.session)
            && self.custom_names == other.custom_names
    }

    /// SET, SET LOCAL and RESET (no value). `starting`: the connection is being made.
    pub fn assign(
        &mut self,
        name: &str,
        value: Option<&str>,
        local: bool,
        starting: bool,
    ) -> Result<(), SqlError> {
        let Some(variable) = variables::find(name) else {
            if let Some(value) =
                value.filter(|own| !starting && self.current.plpgsql.with(name, own).is_none())
            {
                return Err(SqlError::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    format!("invalid value for parameter \"{name}\": \"{value}\""),
                ));
            }
            return self.assign_custom(name, value, local);
        };
        let cannot_be = |what: &str| {
            SqlError::new(
                SqlState::CANT_CHANGE_RUNTIME_PARAM,
                format!("parameter \"{}\" cannot be {what}", variable.name),
            )
        };
        match variable.changeable {
            Changeable::User => {}
            Changeable::Start if starting => {}
            Changeable::Start if variable.name == variables::POSTGRES_VERSION => {
                let hint = "Use ALTER SYSTEM, ALTER DATABASE or ALTER ROLE, and connect again.";
                return Err(cannot_be("set after connection start").with_hint(hint));
            }
            Changeable::Start => return Err(cannot_be("set after connection start")),
            Changeable::Internal => return Err(cannot_be("changed")),
            Changeable::Restart => {
                return Err(cannot_be("changed without restarting the server"));
            }
            Changeable::Reload if variable.name == variables::DEFAULT_REPLICAS => {
                let hint = "Use ALTER SYSTEM or ALTER DATABASE.";
                return Err(cannot_be("changed now").with_hint(hint));
            }
            Changeable::Reload if starting && variables::OF_CLUSTER.contains(&variable.name) => {}
            Changeable::Reload => return Err(cannot_be("changed now")),
        }
        let canonical = match value {
            Some(value) if variable.name == "DateStyle" => variables::changed_date_style(
                variable,
                value,
                [self.current.date_style, self.start.date_style],
            )?,
            Some(value) => variables::canonicalize(variable, value)?,
            None => self
                .start
                .value(variable.name)
                .unwrap_or(variable.default)
                .to_owned(),
        };
        let before = self.current.value(variable.name).map(str::to_owned);
        if before.as_deref() == Some(&canonical)
            && (local || self.session.value(variable.name) == Some(&canonical))
        {
            return Ok(());
        }
        Arc::make_mut(&mut self.current).put(variable, canonical.clone());
        if !local && (variable.changeable == Changeable::User || starting) {
            Arc::make_mut(&mut self.session).put(variable, canonical);
        }
        if variable.reported {
            self.report(variable.name);
        }
        Ok(())
    }

    /// Makes them those of a session that applies the changes of a subscription.
    pub fn begin_applying(&mut self) {
        Arc::make_mut(&mut self.current).is_applying = true;
        Arc::make_mut(&mut self.session).is_applying = true;
    }

    /// Sets the default replica count that the session shows.
    pub fn show_replicas(&mut self, replicas: u8) {
        if let Some(variable) = variables::find(variables::DEFAULT_REPLICAS) {
            Arc::make_mut(&mut self.current).put(variable, replicas.to_string());
            Arc::make_mut(&mut self.session).put(variable, replicas.to_string());
        }
    }

    /// Sets a custom variable: an undefined name that contains a dot. Accepts any text.
    fn assign_custom(
        &mut self,
        name: &str,
        value: Option<&str>,
        local: bool,
    ) -> Result<(), SqlError> {
        let folded = name.to_ascii_lowercase();
        let is_identifier = |part: &str| {
            part.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
                && part
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '$')
        };
        if !folded.contains('.') || !folded.split('.').all(is_identifier) {
            return Err(variables::unrecognized(name));
        }
        if !self.custom_names.contains(&folded) {
            Arc::make_mut(&mut self.custom_names).insert(folded.clone());
        }
        let value = value
            .or_else(|| self.start.value(&folded))
            .unwrap_or_default();
        let put = |values: &mut Arc<SettingValues>| {
            let values = Arc::make_mut(values);
            values.plpgsql = values
                .plpgsql
                .with(&folded, value)
                .unwrap_or(values.plpgsql);
            values.changed.insert(folded.clone(), value.to_owned());
        };
        put(&mut self.current);
        if !local {
            put(&mut self.session);
        }
        Ok(())
    }

    fn report(&mut self, name: &'static str) {
        if !self.reports.contains(&name) {
            self.reports.push(name);
        }
    }

    /// RESET ALL, which keeps the roles.
    pub fn reset_all(&mut self) {
        let start_with = |identity: &SessionRoles| {
            let mut values = Arc::clone(&self.start);
            if values.identity != *identity {
                Arc::make_mut(&mut values).set_identity(identity);
            }
            values
        };
        let (session, current) = (
            start_with(&self.session.identity),
            start_with(&self.current.identity),
        );
        self.session = session;
        self.replace_current(current);
    }

    /// DISCARD ALL.
    pub fn discard_all(&mut self) {
        self.session = Arc::clone(&self.start);
        self.replace_current(Arc::clone(&self.start));
    }

    /// The layers as they are now.
    pub fn save(&self) -> SavedSettings {
        SavedSettings {
            session: Arc::clone(&self.session),
            current: Arc::clone(&self.current),
        }
    }

    /// Restores the saved layers on rollback of a transaction or savepoint.
    pub fn restore(&mut self, saved: &SavedSettings) {
        self.session = Arc::clone(&saved.session);
        self.replace_current(Arc::clone(&saved.current));
    }

    /// Discards SET LOCAL values after a commit.
    #[inline]
    pub fn end_transaction(&mut self) {
        if !Arc::ptr_eq(&self.session, &self.current) {
            self.replace_current(Arc::clone(&self.session));
        }
    }

    fn replace_current(&mut self, values: Arc<SettingValues>) {
        if Arc::ptr_eq(&values, &self.current) {
            return;
        }
        for variable in VARIABLES.iter().filter(|v| v.reported) {
            if values.value(variable.name) != self.current.value(variable.name) {
                self.report(variable.name);
            }
        }
        self.current = values;
    }

    /// The reported variables that changed, with their values.
    #[inline]
    pub fn take_reports(&mut self) -> Vec<(&'static str, String)> {
        std::mem::take(&mut self.reports)
            .into_iter()
            .map(|name| (name, self.current.show(name).unwrap_or_default()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_values_end_with_the_transaction() {
        let mut settings = Settings::new(&[("application_name".into(), "app".into())]).unwrap();
        let show = |s: &Settings, n: &str| s.current().show(n).unwrap();
        settings
            .assign("timezone", Some("europe/paris"), false, false)
            .unwrap();
        let saved = settings.save();
        settings
            .assign("work_mem", Some("1GB"), true, false)
            .unwrap();
        assert_eq!(show(&settings, "work_mem"), "1GB");
        settings.end_transaction();
        assert_eq!(show(&settings, "work_mem"), "4MB");
        settings
            .assign("TimeZone", Some("UTC"), false, false)
            .unwrap();
        settings.restore(&saved);
        assert_eq!(show(&settings, "timezone"), "Europe/Paris");
        assert_eq!(
            settings.take_reports(),
            vec![("TimeZone", "Europe/Paris".to_owned())]
        );
        settings
            .assign("application_name", None, false, false)
            .unwrap();
        assert_eq!(show(&settings, "application_name"), "app");
    }

    #[test]
    fn refused_names() {
        let mut settings = Settings::new(&[]).unwrap();
        let error = settings
            .assign("nonsense", Some("1"), false, false)
            .unwrap_err();
        assert_eq!(error.state, SqlState::UNDEFINED_OBJECT);
        let error = settings
            .assign("server_version", Some("1"), false, false)
            .unwrap_err();
        assert_eq!(error.state, SqlState::CANT_CHANGE_RUNTIME_PARAM);
        settings.assign("my.own", Some("x"), false, false).unwrap();
        assert_eq!(settings.current().show("MY.own").as_deref(), Some("x"));
    }
}
