//! [`Survey`]: what the source holds, and what of it cannot move. Reading it changes nothing.

use std::path::Path;

use pontoon_sql::types::defined::catalog_text::string_literal as literal;

use super::dump::{self, Entry};
use super::side::{NAME, Result, Side, USER_RELATIONS, in_quotes, qualified, refuse, shown};

/// The oldest version whose publications a subscription reads.
const VERSION_MIN: u32 = 15;
/// The settings that the target keeps, also if they are those of the source's whole server.
const KEPT_SETTINGS: &str =
    "'default_transaction_isolation', 'TimeZone', 'default_text_search_config'";
/// Those that it keeps if the source's server has changed them, since they change what statements mean.
const MEANINGFUL_SETTINGS: &str = "'DateStyle', 'IntervalStyle', 'search_path', 'standard_conforming_strings', \
    'bytea_output', 'extra_float_digits', 'transform_null_equals', 'array_nulls'";
/// The settings whose values are lists of names.
const LIST_SETTINGS: [&str; 4] = [
    "search_path",
    "temp_tablespaces",
    "session_preload_libraries",
    "local_preload_libraries",
];
const THIS_DATABASE: &str = "(SELECT oid FROM pg_database WHERE datname = current_database())";

/// The tables whose changes the log has.
pub(super) const MOVED_TABLES: &str = "c.relkind = 'r' AND c.relpersistence = 'p'";
/// Those whose old rows it lacks, also since a generated key is not sent. PostgreSQL refuses to update them once they
/// are published.
const KEYLESS: &str = "c.relreplident <> 'f' AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid \
    AND i.indimmediate AND CASE c.relreplident WHEN 'd' THEN i.indisprimary WHEN 'i' THEN i.indisreplident END \
    AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attnum = ANY (i.indkey) AND attgenerated <> ''))";

pub(super) struct Survey {
    /// The clauses of `CREATE DATABASE`.
    pub(super) locale: String,
    pub(super) tables: Vec<String>,
    /// The tables without a key, each with its replica identity.
    pub(super) keyless: Vec<(String, String)>,
    pub(super) schema: Vec<Entry>,
    /// What would not move.
    pub(super) omissions: Vec<String>,
    /// What the user should know.
    pub(super) notes: Vec<String>,
}

/// Names the source's database among all others.
pub(super) fn identity(source: &mut Side) -> Result<String> {
    source.value(&format!(
        "SELECT system_identifier || '/' || {THIS_DATABASE} FROM pg_control_system()"
    ))
}

/// Fails with all reasons why the source cannot publish. Returns its major version.
fn check_server(source: &mut Side) -> Result<u32> {
    let major = source
        .value("SHOW server_version_num")?
        .parse::<u32>()
        .unwrap_or(0)
        / 10_000;
    if major < VERSION_MIN {
        return refuse(format!(
            "the source runs PostgreSQL {major}\nUpgrade it to {VERSION_MIN} or later, or move it with pg_dump."
        ));
    }
    let needs = [
        (
            "current_setting('wal_level') = 'logical'",
            "Set wal_level = logical in the source, and restart it.",
        ),
        (
            "NOT pg_is_in_recovery()",
            "The source is a standby: name its primary.",
        ),
        (
            "current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots) >= 2",
            "The source needs two free replication slots: raise max_replication_slots.",
        ),
        (
            "current_setting('max_wal_senders')::int - (SELECT count(*) FROM pg_stat_replication) >= 1",
            "The source needs a free sender: raise max_wal_senders.",
        ),
        (
            "has_database_privilege(current_database(), 'CREATE')",
            "The role needs the right CREATE on the source's database.",
        ),
        (
            &format!(
                "NOT EXISTS (SELECT FROM {USER_RELATIONS} AND c.relkind IN ('r', 'p') AND NOT pg_has_role(c.relowner, 'USAGE'))"
            ),
            "The role must own all tables of the source, or be a superuser.",
        ),
    ];
    let mut unmet = Vec::new();
    for (condition, advice) in needs {
        if source.value(&format!("SELECT {condition}"))? != "t" {
            unmet.push(advice);
        }
    }
    match unmet.is_empty() {
        true => Ok(major),
        false => refuse(format!(
            "the source cannot publish its changes\n{}",
            unmet.join("\n")
        )),
    }
}

/// Names the tables in which PostgreSQL cannot find the row of an update or a delete, if there are any.
pub(super) fn blocks_way_back(source: &mut Side) -> Result<Option<String>> {
    let has_generated_key = "EXISTS (SELECT FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = ANY (i.indkey) \
        WHERE i.indrelid = c.oid AND (i.indisprimary OR i.indisreplident) AND a.attgenerated <> '')";
    let mut tables = source.relations(&format!("{MOVED_TABLES} AND {has_generated_key}"))?;
    let lacks_key = "NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indimmediate AND (indisprimary OR indisreplident))";
    for table in source.relations(&format!(
        "{MOVED_TABLES} AND {lacks_key} AND c.relnatts > 0"
    ))? {
        // A type without equality.
        match source.run(&format!("EXPLAIN SELECT DISTINCT * FROM ONLY {table}")) {
            Err(error) if error.has_code("42883") => tables.push(table),
            Err(error) if error.has_code("42601") => {}
            other => other?,
        }
    }
    let names = shown(&tables.join(", "));
    Ok((!tables.is_empty()).then(|| {
        format!("an update or a delete in these tables would stop the way back, unless they get a plain primary key: {names}")
    }))
}

/// The user's triggers that a subscription fires.
fn replica_triggers(source: &mut Side) -> Result<Vec<String>> {
    let triggers = source.column(&format!(
        "SELECT format('%I on %s', tgname, tgrelid::regclass) FROM pg_trigger WHERE tgenabled IN ('A', 'R') \
         AND tgrelid IN (SELECT c.oid FROM {USER_RELATIONS}) ORDER BY 1"
    ))?;
    Ok(Vec::from_iter(triggers.iter().map(|name| shown(name))))
}

/// Fails if the user's own subscription writes to a side, which no fence stops.
pub(super) fn check_no_subscriber(side: &mut Side) -> Result<()> {
    let names = side.column(&format!(
        "SELECT subname FROM pg_subscription WHERE subdbid = {THIS_DATABASE} AND subenabled AND subname <> '{NAME}'"
    ))?;
    if names.is_empty() {
        return Ok(());
    }
    refuse(format!(
        "these subscriptions would go on writing to {}: {}\nDisable them, and after the switch create them on the other side.",
        side.place.name(),
        shown(&names.join(", "))
    ))
}

impl Survey {
    pub(super) fn of(source: &mut Side, pg_dump: Option<&Path>) -> Result<Self> {
        let major = check_server(source)?;
        let keyless = source.rows(&format!(
            "SELECT n.nspname, c.relname, CASE c.relreplident WHEN 'd' THEN 'DEFAULT' ELSE 'NOTHING' END \
             FROM {USER_RELATIONS} AND {MOVED_TABLES} AND {KEYLESS} ORDER BY 1, 2"
        ))?;
        let mut survey = Self {
            locale: String::new(),
            tables: source.relations(MOVED_TABLES)?,
            keyless: keyless
                .into_iter()
                .map(|[schema, name, identity]| (qualified(&schema, &name), identity))
                .collect(),
            schema: dump::schema(&source.parameters, major, pg_dump)?,
            omissions: Vec::new(),
            notes: Vec::new(),
        };
        survey.read_locale(source)?;
        survey.read_omissions(source)?;
        Ok(survey)
    }

    fn read_locale(&mut self, source: &mut Side) -> Result<()> {
        // The column of the ICU locale has another name from version 17.
        let locales = "SELECT datcollate, datctype, datlocprovider, \
            coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale') FROM pg_database d WHERE datname = current_database()";
        for [collate, ctype, provider, locale] in source.rows(locales)? {
            // The provider `builtin` sorts by code point.
            let collate = if provider == "b" { "C" } else { &collate };
            self.locale = format!(
                "LC_COLLATE {} LC_CTYPE {}",
                literal(collate),
                literal(&ctype)
            );
            if provider == "i" {
                self.locale += &format!(" LOCALE_PROVIDER icu ICU_LOCALE {}", literal(&locale));
            }
            let order = if provider == "i" { &locale } else { collate };
            if !["C", "POSIX"].contains(&order.split('.').next().unwrap_or_default()) {
                self.notes.push(format!(
                    "text sorts by {order}, for which Pontoon uses no index. To sort by code point, create the target's database first."
                ));
            }
        }
        Ok(())
    }

    fn read_omissions(&mut self, source: &mut Side) -> Result<()> {
        for table in source.relations("c.relkind = 'r' AND c.relpersistence = 'u'")? {
            self.omissions.push(format!(
                "the rows of {}: an unlogged table has no stream of changes",
                shown(&table)
            ));
        }
        if source.has("pg_largeobject_metadata")? {
            self.omissions
                .push("the large objects: no stream of changes has them".to_owned());
        }
        for name in server_settings(source)?.1 {
            self.omissions.push(format!(
                "the server's value of {name}: the role has its own, which hides it"
            ));
        }
        for trigger in replica_triggers(source)? {
            self.omissions.push(format!(
                "the trigger {trigger}: it would fire again for the rows that arrive"
            ));
        }
        let slots = source.column(&format!(
            "SELECT slot_name FROM pg_replication_slots WHERE datoid = {THIS_DATABASE}"
        ))?;
        let publications = source.column("SELECT pubname FROM pg_publication")?;
        let subscriptions = source.column(&format!(
            "SELECT subname FROM pg_subscription WHERE subdbid = {THIS_DATABASE}"
        ))?;
        for (kind, names) in [
            ("slots", slots),
            ("publications", publications),
            ("subscriptions", subscriptions),
        ] {
            if !names.is_empty() {
                self.notes.push(format!(
                    "the source's own {kind} stay there: {}",
                    shown(&names.join(", "))
                ));
            }
        }
        if !self.keyless.is_empty() {
            let names =
                Vec::from_iter(self.keyless.iter().map(|(table, _)| shown(table))).join(", ");
            self.notes.push(format!("tables without a key get REPLICA IDENTITY FULL during the move, and their updates follow slowly: {names}"));
        }
        self.notes.extend(blocks_way_back(source)?);
        if !source.has("pg_roles WHERE rolname = current_user AND rolsuper")? {
            self.notes.push("the role is no superuser of the source: passwords of roles may not move, and the way back may be refused".to_owned());
        }
        Ok(())
    }
}

/// The roles that the target lacks, with their passwords where the source shows them, and their memberships.
pub(super) fn roles(source: &mut Side, existing: &[String]) -> Result<Vec<Entry>> {
    let may_read = source.value("SELECT has_table_privilege('pg_authid', 'SELECT')")? == "t";
    let (catalog, password) = if may_read {
        ("pg_authid", "rolpassword")
    } else {
        ("pg_roles", "NULL")
    };
    let flags = [
        "super",
        "inherit",
        "createrole",
        "createdb",
        "canlogin",
        "replication",
        "bypassrls",
    ]
    .into_iter();
    let words = [
        "SUPERUSER",
        "INHERIT",
        "CREATEROLE",
        "CREATEDB",
        "LOGIN",
        "REPLICATION",
        "BYPASSRLS",
    ];
    let flags = Vec::from_iter(
        flags
            .zip(words)
            .map(|(flag, word)| format!("CASE WHEN rol{flag} THEN '{word}' ELSE 'NO{word}' END")),
    );
    let mut roles = source.rows::<3>(&format!(
        "SELECT rolname, concat_ws(' ', {}, 'CONNECTION LIMIT ' || rolconnlimit, 'VALID UNTIL ' || quote_literal(rolvaliduntil)), \
         {password} FROM {catalog} WHERE rolname !~ '^pg_' ORDER BY 1",
        flags.join(", ")
    ))?;
    roles.retain(|[name, ..]| !existing.contains(name));
    let (is_new, mut entries) = (
        |name: &String| roles.iter().any(|[own, ..]| own == name),
        Vec::new(),
    );
    for [name, attributes, password] in &roles {
        entries.push(Entry::new(
            format!("ROLE {name}"),
            format!("CREATE ROLE {} {attributes}", in_quotes(name)),
        ));
        if !password.is_empty() {
            let sql = format!(
                "ALTER ROLE {} PASSWORD {}",
                in_quotes(name),
                literal(password)
            );
            entries.push(Entry::new(format!("PASSWORD of {name}"), sql));
        }
    }
    // From version 16 a membership has options. The target refuses those that its own would exceed or lack.
    let memberships = "SELECT pg_get_userbyid(roleid), r.rolname, concat_ws(', ', CASE WHEN bool_or(admin_option) THEN 'ADMIN OPTION' END, \
        CASE WHEN bool_or((to_jsonb(m) -> 'inherit_option')::bool) <> r.rolinherit THEN 'INHERIT ' || (NOT r.rolinherit)::text END, \
        CASE WHEN NOT bool_or((to_jsonb(m) -> 'set_option')::bool) THEN 'SET false' END) \
        FROM pg_auth_members m JOIN pg_roles r ON r.oid = member GROUP BY roleid, r.rolname, r.rolinherit ORDER BY 1, 2";
    for [role, member, options] in source
        .rows(memberships)?
        .iter()
        .filter(|[role, member, _]| is_new(role) || is_new(member))
    {
        let options = if options.is_empty() {
            options
        } else {
            &format!(" WITH {options}")
        };
        let sql = format!(
            "GRANT {} TO {}{options}",
            in_quotes(role),
            in_quotes(member)
        );
        entries.push(Entry::new(
            format!("MEMBERSHIP of {member} in {role}{options}"),
            sql,
        ));
    }
    let settings = "SELECT pg_get_userbyid(setrole), unnest(setconfig) FROM pg_db_role_setting WHERE setdatabase = 0 AND setrole <> 0";
    for [role, setting] in source
        .rows(settings)?
        .iter()
        .filter(|[role, _]| is_new(role))
    {
        entries.extend(setting_entry(&format!("ROLE {}", in_quotes(role)), setting));
    }
    Ok(entries)
}

/// The `NAME=VALUE` of the kept settings for a role that has none of its own, and the names of those that this role's
/// own hide.
fn server_settings(source: &mut Side) -> Result<(Vec<String>, Vec<String>)> {
    let may_read = "SELECT has_table_privilege('pg_file_settings', 'SELECT') \
        AND has_function_privilege('pg_show_all_file_settings()', 'EXECUTE') \
        AND has_function_privilege('pg_read_file(text, int8, int8, bool)', 'EXECUTE')";
    let in_files = match source.value(may_read)? == "t" {
        // The server's command line wins over its files.
        true => {
            "coalesce((regexp_match(pg_read_file('postmaster.opts', 0, 65536, true), '.*[\"c-]' || name || '=([^\"]*)', 'i'))[1], \
             (SELECT f.setting FROM pg_file_settings f WHERE lower(f.name) = lower(s.name) AND applied \
              ORDER BY seqno DESC LIMIT 1), boot_val)"
        }
        false => "NULL",
    };
    // This session has set some, but not the values to which they reset.
    let settings = source.rows(&format!(
        "SELECT name, CASE WHEN EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) own \
           WHERE setrole = (SELECT oid FROM pg_roles WHERE rolname = session_user) AND setdatabase IN (0, {THIS_DATABASE}) \
           AND lower(split_part(own, '=', 1)) = lower(name)) THEN {in_files} ELSE reset_val END, \
         CASE WHEN name IN ({MEANINGFUL_SETTINGS}) THEN boot_val END \
         FROM pg_settings s WHERE name IN ({KEPT_SETTINGS}, {MEANINGFUL_SETTINGS})"
    ))?;
    let (mut kept, mut hidden) = (Vec::new(), Vec::new());
    for [name, value, default] in settings {
        if value.is_empty() {
            hidden.push(name);
        } else if !value.eq_ignore_ascii_case(&default) {
            kept.push(format!("{name}={value}"));
        }
    }
    Ok((kept, hidden))
}

/// The owner, the rights and the settings of the source's database, for the one of this name.
pub(super) fn database(source: &mut Side, name: &str) -> Result<Vec<Entry>> {
    let (name, mut entries) = (in_quotes(name), Vec::new());
    let own = "pg_database d WHERE datname = current_database()";
    let owner = source.value(&format!("SELECT pg_get_userbyid(datdba) FROM {own}"))?;
    entries.push(Entry::new(
        "OWNER of the database",
        format!("ALTER DATABASE {name} OWNER TO {}", in_quotes(&owner)),
    ));
    if source.has(&format!("{own} AND datacl IS NOT NULL"))? {
        let mut sql = format!("REVOKE ALL ON DATABASE {name} FROM PUBLIC;");
        for [right, grantee, option] in source.rows(&format!(
            "SELECT privilege_type, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(grantee)) END, \
             CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END FROM aclexplode((SELECT datacl FROM {own}))"
        ))? {
            sql += &format!("GRANT {right} ON DATABASE {name} TO {grantee} {option};");
        }
        entries.push(Entry::new("RIGHTS on the database", sql));
    }
    if source.is_at_least(VERSION_MIN + 1)? {
        entries.extend(setting_entry(
            &format!("DATABASE {name}"),
            "pontoon.postgres_version=18",
        ));
    }
    for setting in server_settings(source)?.0 {
        entries.extend(setting_entry(&format!("DATABASE {name}"), &setting));
    }
    // A later setting wins: first come those of ALTER ROLE ALL.
    for [role, setting] in source.rows(&format!(
        "SELECT pg_get_userbyid(nullif(setrole, 0)), unnest(setconfig) FROM pg_db_role_setting \
         WHERE setdatabase = {THIS_DATABASE} OR (setdatabase, setrole) = (0, 0) ORDER BY setdatabase"
    ))? {
        let object = match &*role {
            "" => format!("DATABASE {name}"),
            role => format!("ROLE {} IN DATABASE {name}", in_quotes(role)),
        };
        entries.extend(setting_entry(&object, &setting));
    }
    Ok(entries)
}

/// Stores a `NAME=VALUE` for a role or a database.
fn setting_entry(object: &str, setting: &str) -> Option<Entry> {
    let (name, value) = setting.split_once('=')?;
    let values = match LIST_SETTINGS.contains(&name) {
        true => Vec::from_iter(list_items(value).iter().map(|item| literal(item))).join(", "),
        false => literal(value),
    };
    let title = format!("SETTING {name} of {}", shown(object));
    Some(Entry::new(
        title,
        format!("ALTER {object} SET {} = {values}", in_quotes(name)),
    ))
}

/// The names in a list such as `"$user", public`.
fn list_items(list: &str) -> Vec<String> {
    let (mut items, mut item, mut is_quoted, mut previous) =
        (Vec::new(), String::new(), false, ' ');
    for character in list.chars() {
        match character {
            '"' if !is_quoted && previous == '"' => item.push('"'),
            '"' => {}
            ',' if !is_quoted => items.push(std::mem::take(&mut item)),
            ' ' if !is_quoted => {}
            other => item.push(other),
        }
        (is_quoted, previous) = (is_quoted != (character == '"'), character);
    }
    items.push(item);
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_names_stays_a_list_and_its_text_stays_text() {
        let entry =
            setting_entry("ROLE r", r#"search_path="$user", public, "a, ""b'; --""#).unwrap();
        assert_eq!(
            entry.sql,
            r#"ALTER ROLE r SET "search_path" = '$user', 'public', 'a, "b''; --'"#
        );
    }
}
