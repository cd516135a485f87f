//! CREATE, ALTER and DROP DATABASE.
//!
//! A new database is a copy of its template as of one snapshot: the same objects with the same OIDs, under
//! new storage ids (key prefixes). Before a database is copied, renamed or dropped, `session::databases`
//! checks for other sessions that are connected to it.

use std::sync::Arc;

use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::database::{DatabaseDesc, DatabaseLocale, LOCALE};
use pontoon_catalog::desc::{
    CatalogSnapshot, PG_TOAST, PONTOON_INTERNAL, PUBLIC, RelationKind, SchemaDesc, SequenceDesc,
    TableDesc,
};
use pontoon_catalog::relations::placement::default_replicas;
use pontoon_catalog::settings::values::Settings;
use pontoon_catalog::settings::variables::{self, join_set_values};
use pontoon_catalog::store::cache::initial_schemas;
use pontoon_catalog::store::rows;
use pontoon_parse::statement::{DatabaseCommand, DatabaseOption, SetValue};
use pontoon_types::Oid;
use pontoon_types::collation::check_locale;

use crate::change::CatalogChange;
use crate::execute::Ddl;

/// The name of the template that CREATE DATABASE copies.
pub fn template_name(options: &[DatabaseOption]) -> &str {
    let option = options.iter().find(|option| option.name == "template");
    option
        .and_then(|option| option.value.as_deref())
        .unwrap_or("template1")
}

/// Letters and digits in lower case: `UTF-8` is `utf8`.
fn folded(name: &str) -> String {
    name.to_ascii_lowercase()
        .replace(|c: char| !c.is_ascii_alphanumeric(), "")
}

/// The locale of a new database, which is that of its template but for the options.
fn locale_of(
    options: &[DatabaseOption],
    template: &DatabaseLocale,
) -> Result<DatabaseLocale, SqlError> {
    let value = |name: &str| options.iter().find(|own| own.name == name)?.value.clone();
    let whole = || value("builtin_locale").or_else(|| value("locale"));
    let icu = match value("locale_provider").as_deref().map(folded).as_deref() {
        Some("icu") => Some(
            value("icu_locale")
                .or_else(whole)
                .or(template.icu.clone())
                .ok_or_else(|| {
                    SqlError::new(
                        SqlState::INVALID_PARAMETER_VALUE,
                        "ICU locale must be specified",
                    )
                })?,
        ),
        Some("libc" | "builtin") => None,
        Some(other) => {
            return Err(SqlError::new(
                SqlState::INVALID_OBJECT_DEFINITION,
                format!("unrecognized locale provider: {other}"),
            ));
        }
        None => template
            .icu
            .clone()
            .map(|own| value("icu_locale").unwrap_or(own)),
    };
    if icu.is_none() && value("icu_locale").is_some() {
        return Err(SqlError::new(
            SqlState::INVALID_OBJECT_DEFINITION,
            "ICU locale cannot be specified unless locale provider is ICU",
        ));
    }
    let locale = DatabaseLocale {
        collate: value("builtin_locale")
            .or_else(|| value("lc_collate"))
            .or_else(whole)
            .unwrap_or(template.collate.clone()),
        ctype: value("lc_ctype")
            .or_else(whole)
            .unwrap_or(template.ctype.clone()),
        icu,
    };
    for name in [&locale.collate, &locale.ctype] {
        let (language, encoding) = name.split_once('.').unwrap_or((name, "utf8"));
        let is_known = matches!(&*folded(language), "c" | "posix")
            || matches!(language.find(['_', '-']), Some(2 | 3));
        if !is_known || folded(encoding) != "utf8" {
            return Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("invalid locale name: \"{name}\""),
            ));
        }
    }
    locale.order().map_or(Ok(()), check_locale).map(|()| locale)
}

/// Applies an option common to CREATE DATABASE and ALTER DATABASE.
fn set_option(database: &mut DatabaseDesc, option: &DatabaseOption) -> Result<(), SqlError> {
    let (name, value) = (&option.name, option.value.as_deref());
    let requires = |what| {
        SqlError::new(
            SqlState::SYNTAX_ERROR,
            format!("{name} requires {what} value"),
        )
    };
    let flag = |default| {
        value
            .map_or(Some(default), variables::parse_bool)
            .ok_or_else(|| requires("a Boolean"))
    };
    match name.as_str() {
        "is_template" => database.is_template = flag(false)?,
        "allow_connections" => database.allows_connections = flag(true)?,
        "connection_limit" => {
            let limit = value
                .map_or(Ok(-1), str::parse)
                .map_err(|_| requires("an integer"))?;
            if limit < -1 {
                let message = format!("invalid connection limit: {limit}");
                return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
            }
            database.connection_limit = limit;
        }
        "tablespace" => {
            if let Some(other) = value.filter(|name| *name != "pg_default") {
                let message = format!("tablespace \"{other}\" does not exist");
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
            }
        }
        _ => {
            let message = format!("option \"{name}\" not recognized");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(option.position));
        }
    }
    Ok(())
}

/// Changes the `settings` of future sessions: SET of a variable, RESET if it has no values, or RESET ALL if
/// there is none. What only a superuser may set, only a superuser removes.
pub(crate) fn set_variable(
    settings: &mut Vec<(String, String)>,
    variable: Option<(&str, Option<&[SetValue]>)>,
    is_superuser: bool,
) -> Result<(), SqlError> {
    let Some((name, values)) = variable else {
        settings.retain(|(name, _)| variables::check_settable(name, is_superuser).is_err());
        return Ok(());
    };
    let value = values.map_or(Ok(None), |values| join_set_values(name, values))?;
    store_variable(settings, name, value, is_superuser)
}

/// [`set_variable`] for a value as SHOW prints it.
pub(crate) fn store_variable(
    settings: &mut Vec<(String, String)>,
    name: &str,
    value: Option<String>,
    is_superuser: bool,
) -> Result<(), SqlError> {
    variables::check_settable(name, is_superuser)?;
    // Validates the name and the value on settings that are then discarded.
    let mut discarded = Settings::new(&[])?;
    let is_of_start = name.eq_ignore_ascii_case(variables::POSTGRES_VERSION);
    discarded.assign(name, value.as_deref(), false, is_of_start)?;
    if discarded.current().escapes_plain_strings {
        return Err(SqlError::unsupported(
            "standard_conforming_strings = off beyond one session",
        ));
    }
    let name = variables::find(name).map_or(name, |variable| variable.name);
    match (settings.iter_mut().find(|(known, _)| known == name), value) {
        (Some((_, known)), Some(value)) => *known = value,
        (None, Some(value)) => settings.push((name.to_owned(), value)),
        (_, None) => settings.retain(|(known, _)| known != name),
    }
    Ok(())
}

impl CatalogChange {
    /// Begins the change of the empty database `to` with all objects of `from` but its relations. `counterpart` maps
    /// the roles.
    pub(super) fn of_new_database(
        &self,
        from: &CatalogSnapshot,
        to: Oid,
        counterpart: &dyn Fn(Oid) -> Oid,
    ) -> Result<Self, SqlError> {
        let empty = CatalogSnapshot::empty(to, Arc::clone(&self.catalog().databases));
        let mut copy = self.of_database(&Arc::new(empty));
        if !from.schemas.contains_key(&PUBLIC) {
            copy.remove_schema(PUBLIC)?;
        }
        let is_stored = |schema: &&Arc<SchemaDesc>| {
            !matches!(schema.oid, PG_TOAST | PONTOON_INTERNAL)
                && !initial_schemas().contains(schema)
        };
        let objects = (from
            .schemas
            .values()
            .filter(is_stored)
            .cloned()
            .map(Securable::Schema))
        .chain(from.extensions.values().cloned().map(Securable::Extension))
        .chain(from.collations.values().cloned().map(Securable::Collation))
        .chain(from.functions.values().cloned().map(Securable::Function))
        .chain(from.types.values().cloned().map(Securable::Type))
        .chain(
            from.publications()
                .map(|(own, _)| Securable::Replication(own.clone().into())),
        );
        for mut object in objects {
            object.map_roles(counterpart);
            copy.put_securable(object)?;
        }
        for default_acl in from.default_acls.values() {
            let mut default_acl = default_acl.as_ref().clone();
            default_acl.role = counterpart(default_acl.role);
            default_acl.acl.map_roles(counterpart);
            copy.put(default_acl)?;
        }
        Ok(copy)
    }
}

impl Ddl {
    pub(crate) async fn execute_database_command(
        &mut self,
        name: &str,
        command: &DatabaseCommand,
    ) -> Result<&'static str, SqlError> {
        let existing = self
            .catalog()
            .databases
            .named(name)
            .map(Arc::unwrap_or_clone);
        let changed = match command {
            DatabaseCommand::Create(options) => {
                return self
                    .create_database(name, options)
                    .await
                    .map(|()| "CREATE DATABASE");
            }
            DatabaseCommand::Drop { if_exists, .. } => {
                match existing {
                    Err(error) if *if_exists => self.notice(
                        SqlState::SUCCESSFUL_COMPLETION,
                        format!("{error}, skipping"),
                    ),
                    existing => self.drop_database(&existing?).await?,
                }
                return Ok("DROP DATABASE");
            }
            DatabaseCommand::Alter(options) => self.with_options(existing?, options)?,
            DatabaseCommand::Rename(to) => self.renamed(existing?, to)?,
            DatabaseCommand::Owner(role) => {
                let database = Securable::Database(existing?.into());
                return self.change_owner(database, role).map(|()| "ALTER DATABASE");
            }
            DatabaseCommand::Set(variable, values) => {
                let variable = Some((variable.as_str(), values.as_deref()));
                self.with_setting(existing?, variable).await?
            }
            DatabaseCommand::ResetAll => self.with_setting(existing?, None).await?,
        };
        self.change.put_database(changed)?;
        Ok("ALTER DATABASE")
    }

    async fn with_setting(
        &mut self,
        mut database: DatabaseDesc,
        variable: Option<(&str, Option<&[SetValue]>)>,
    ) -> Result<DatabaseDesc, SqlError> {
        let old = default_replicas(&database.settings);
        self.set_variable_or_replicas(&mut database.settings, variable)?;
        let new = default_replicas(&database.settings);
        if old != new {
            self.spread_default_replicas(database.oid, new).await?;
        }
        Ok(database)
    }

    fn with_options(
        &self,
        mut database: DatabaseDesc,
        options: &[DatabaseOption],
    ) -> Result<DatabaseDesc, SqlError> {
        for option in options {
            set_option(&mut database, option)?;
        }
        if !database.allows_connections && database.oid == self.catalog().database {
            let message = "cannot disallow connections for current database";
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        Ok(database)
    }

    fn renamed(&self, database: DatabaseDesc, to: &str) -> Result<DatabaseDesc, SqlError> {
        self.check_database_name_unused(to)?;
        if database.oid == self.catalog().database {
            let message = "current database cannot be renamed";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(DatabaseDesc {
            name: to.to_owned(),
            ..database
        })
    }

    fn check_database_name_unused(&self, name: &str) -> Result<(), SqlError> {
        if self.catalog().databases.named(name).is_ok() {
            let message = format!("database \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_DATABASE, message));
        }
        Ok(())
    }

    /// Applies an option of CREATE DATABASE. There is one encoding, UTF8 (number 6 in PostgreSQL).
    fn set_create_option(
        &mut self,
        database: &mut DatabaseDesc,
        option: &DatabaseOption,
    ) -> Result<(), SqlError> {
        let (name, Some(value)) = (option.name.as_str(), &option.value) else {
            return match option.name.as_str() {
                "owner" | "template" | "strategy" | "encoding" | "locale" | "lc_collate"
                | "lc_ctype" | "locale_provider" | "icu_locale" | "oid" | "collation_version"
                | "location" => Ok(()),
                _ => set_option(database, option),
            };
        };
        match (name, folded(value).as_str()) {
            ("owner", _) => {
                database.owner = self.catalog().roles.named(value)?.oid;
                self.rights().check_member_of(database.owner)?;
            }
            ("template", _)
            | ("strategy", "wallog" | "filecopy")
            | ("encoding", "utf8" | "unicode" | "6")
            | (
                "locale" | "lc_collate" | "lc_ctype" | "locale_provider" | "icu_locale"
                | "builtin_locale",
                _,
            ) => {}
            ("encoding", "sqlascii" | "0") => {
                let message = format!(
                    "database \"{}\" has the encoding UTF8 instead of SQL_ASCII",
                    database.name
                );
                self.notices.push(
                    SqlError::notice(Severity::Warning, SqlState::WARNING, message).with_detail(
                        "It refuses bytes that are not UTF-8, and counts characters, not bytes.",
                    ),
                );
            }
            ("encoding", _) => {
                return Err(SqlError::unsupported(format!("{name} \"{value}\""))
                    .with_hint("Databases have the encoding UTF8."));
            }
            ("strategy" | "oid" | "collation_version", _) => {
                return Err(SqlError::unsupported(format!("{name} \"{value}\"")));
            }
            _ => set_option(database, option)?,
        }
        Ok(())
    }

    pub(super) async fn objects_of(&self, database: Oid) -> Result<Arc<CatalogSnapshot>, SqlError> {
        let cache = self.engine().catalogs.of(database);
        cache.load(&self.runner.txn).await
    }

    async fn create_database(
        &mut self,
        name: &str,
        options: &[DatabaseOption],
    ) -> Result<(), SqlError> {
        let mut database = DatabaseDesc::new(self.new_oid().await?, name);
        database.owner = self.user();
        for option in options {
            self.set_create_option(&mut database, option)?;
        }
        let template = self.catalog().databases.named(template_name(options));
        let template = template.map_err(|e| SqlError::new(e.state, format!("template {e}")))?;
        self.check_database_name_unused(name)?;
        let objects = self.objects_of(template.oid).await?;
        database.locale = locale_of(options, &template.locale)?;
        if database.locale.order().is_some() {
            self.require_server_code()?;
        }
        if database.locale.order() != template.locale.order() && !objects.tables.is_empty() {
            let (new, old) = (&database.locale.collate, &template.locale.collate);
            let message = format!(
                "new collation ({new}) is incompatible with the collation of the template database ({old})"
            );
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
        .with_hint("Use the same collation as in the template database, or use template0 as template."));
        }
        if matches!(&*folded(&database.locale.ctype), "c" | "posix") {
            let message = format!(
                "letters beyond ASCII have the case and class that they have in \"{LOCALE}\""
            );
            self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
        }
        self.copy_objects(&objects, database.oid).await?;
        self.change.put_database(database)
    }

    async fn copy_objects(&mut self, from: &CatalogSnapshot, to: Oid) -> Result<(), SqlError> {
        let mut copy = self.change.of_new_database(from, to, &|role| role)?;
        for old in from.tables.values() {
            let mut table = TableDesc::clone(old);
            if table.kind == RelationKind::Table {
                table.storage = self.new_oid().await?.0;
                self.copy_keys(&self.runner, old.storage, table.storage)
                    .await?;
            }
            copy.put_table(table)?;
        }
        let engine = self.engine();
        for old in from.sequences.values() {
            let position = engine.sequences.position(&engine.db, old).await?;
            let storage = self.new_oid().await?.0;
            self.runner
                .txn
                .put(rows::sequence_key(storage), position.encode())?;
            copy.put_sequence(SequenceDesc {
                storage,
                ..SequenceDesc::clone(old)
            })?;
        }
        Ok(())
    }

    async fn drop_database(&mut self, database: &DatabaseDesc) -> Result<(), SqlError> {
        if database.is_template {
            let message = "cannot drop a template database";
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        if database.oid == self.catalog().database {
            let message = "cannot drop the currently open database";
            return Err(SqlError::new(SqlState::OBJECT_IN_USE, message));
        }
        let objects = self.objects_of(database.oid).await?;
        if let count @ 1.. = objects.subscriptions().count() {
            let message = format!(
                "database \"{}\" is being used by logical replication subscription",
                database.name
            );
            return Err(
                SqlError::new(SqlState::OBJECT_IN_USE, message).with_detail(match count {
                    1 => "There is 1 subscription.".to_owned(),
                    _ => format!("There are {count} subscriptions."),
                }),
            );
        }
        self.change.remove_database(&objects)
    }
}
