//! Gets the schema of the source from `pg_dump`, as one entry for each object.

use std::path::{Path, PathBuf};
use std::process::Command;

use pontoon_client::ConnectionParameters;

use super::side::{Result, refuse};

/// What begins an entry, at the start of a line.
const HEADER: &str = "-- Name: ";

/// The statements that create one object.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The kind and the name of the object. Unlike `sql`, it holds no secret.
    pub(super) title: String,
    pub(super) sql: String,
}

impl Entry {
    pub(super) fn new(title: impl Into<String>, sql: impl Into<String>) -> Self {
        Self {
            title: title.into(),
            sql: sql.into(),
        }
    }
}

/// The program for a server of this major version: where packages install it, or else on the `PATH`.
fn program(major: u32) -> PathBuf {
    let installed = [
        format!("/usr/lib/postgresql/{major}/bin/pg_dump"),
        format!("/usr/pgsql-{major}/bin/pg_dump"),
    ];
    installed
        .into_iter()
        .map(PathBuf::from)
        .find(|path| path.exists())
        .unwrap_or_else(|| "pg_dump".into())
}

pub(super) fn schema(
    source: &ConnectionParameters,
    major: u32,
    given: Option<&Path>,
) -> Result<Vec<Entry>> {
    let (program, mut parameters) = (
        given.map_or_else(|| program(major), Path::to_owned),
        source.clone(),
    );
    let address = source.address().or_else(refuse)?;
    for keyword in ["timezone", "require_auth"] {
        parameters.remove(keyword);
    }
    for (keyword, default) in [
        ("host", address.host),
        ("port", address.port.to_string()),
        ("user", address.user),
        ("dbname", address.database),
    ] {
        parameters.add(keyword, &default);
    }
    let mut command = Command::new(&program);
    command.args([
        "--schema-only",
        "--encoding=UTF8",
        "--no-password",
        "--no-publications",
        "--no-subscriptions",
    ]);
    command.args([
        "--no-tablespaces",
        "--no-table-access-method",
        "--exclude-schema=pontoon_migrate",
        "--exclude-schema=pontoon_migrate_fence",
        "--dbname",
    ]);
    // The variables of this process are about the target.
    let variables =
        std::env::vars_os().filter(|(name, _)| !name.as_encoded_bytes().starts_with(b"PG"));
    command
        .arg(parameters.shown())
        .env_clear()
        .envs(variables)
        .env("PGOPTIONS", "-c standard_conforming_strings=on");
    command.envs(
        source
            .value("password")
            .map(|password| ("PGPASSWORD", password)),
    );
    let advice = format!(
        "Install PostgreSQL's client programs of version {major} or later, or name one with --pg-dump."
    );
    let output = command.output().or_else(|error| {
        refuse(format!(
            "cannot run {}: {error}\n{advice}",
            program.display()
        ))
    })?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        let advice = if reason.contains("version mismatch") {
            &advice
        } else {
            ""
        };
        return refuse(format!(
            "{} has failed:\n{reason}{advice}",
            program.display()
        ));
    }
    Ok(with_keys_inline(entries(&String::from_utf8_lossy(
        &output.stdout,
    ))))
}

/// The length of the quoted text or the comment at the start of `text`, or else of its first word or character.
fn token_length(text: &str) -> usize {
    let is_word = |own: char| own.is_alphanumeric() || own == '_' || !own.is_ascii();
    let until = |from: usize, end: &str| {
        text.get(from..)
            .and_then(|rest| rest.find(end))
            .map_or(text.len(), |at| from + at + end.len())
    };
    let word = |from: usize, is_part: &dyn Fn(char) -> bool| {
        text.get(from..)
            .and_then(|rest| rest.find(|own| !is_part(own)))
            .map_or(text.len(), |at| from + at)
    };
    match text.chars().next() {
        Some('\'') => until(1, "'"),
        Some('"') => until(1, "\""),
        Some('-') if text.starts_with("--") => until(2, "\n"),
        Some('$') => match text
            .get(..=word(1, &is_word))
            .filter(|tag| tag.len() > 1 && tag.ends_with('$'))
        {
            Some(tag) => until(tag.len(), tag),
            None => 1,
        },
        Some(first) if is_word(first) => word(0, &|own| is_word(own) || own == '$'),
        other => other.map_or(0, char::len_utf8),
    }
}

/// `TABLE public.t`, from `-- Name: t; Type: TABLE; Schema: public; Owner: ann`.
fn title(header: &str) -> String {
    let parts = header
        .rsplit_once("; Type: ")
        .and_then(|(name, rest)| Some((name, rest.split_once("; Schema: ")?)));
    match parts
        .map(|(name, (kind, rest))| (kind, rest.split("; Owner: ").next().unwrap_or("-"), name))
    {
        Some((kind, "-", name)) => format!("{kind} {name}"),
        Some((kind, schema, name)) => format!("{kind} {schema}.{name}"),
        None => header.trim_end().to_owned(),
    }
}

/// Splits a dump at the headers that stand outside quotes, without its preamble, comments and psql's commands.
fn entries(mut dump: &str) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    while !dump.is_empty() {
        let length = match dump.starts_with('\\') {
            true => dump.find('\n').unwrap_or(dump.len()),
            false => token_length(dump),
        };
        let (token, rest) = dump.split_at(length);
        match (token.strip_prefix(HEADER), entries.last_mut()) {
            (Some(header), _) => entries.push(Entry::new(title(header), "")),
            (None, Some(entry)) if !token.starts_with("--") && !token.starts_with('\\') => {
                entry.sql.push_str(token)
            }
            (None, _) => {}
        }
        dump = rest;
    }
    entries
}

/// The offset of the first token that is `wanted`, outside quotes and within `depth` parentheses.
fn find(sql: &str, wanted: &str, depth: i32) -> Option<usize> {
    let (mut at, mut open) = (0, 0);
    while let Some(rest) = sql.get(at..).filter(|rest| !rest.is_empty()) {
        if open == depth && rest.starts_with(wanted) {
            return Some(at);
        }
        open += i32::from(rest.starts_with('(')) - i32::from(rest.starts_with(')'));
        at += token_length(rest);
    }
    None
}

/// The table and the clause of an entry that adds a primary key, and the entry's further statements.
fn primary_key(sql: &str) -> Option<(&str, &str, &str)> {
    let sql = sql.trim_start().strip_prefix("ALTER TABLE ONLY ")?;
    let (table, rest) = sql.split_at(find(sql, "\n", 0)?);
    let rest = rest.trim_start().strip_prefix("ADD ")?;
    let (clause, rest) = rest.split_at(find(rest, ";", 0)?);
    find(clause, " PRIMARY KEY (", 0)?;
    Some((table, clause, rest.get(1..)?))
}

/// Moves each primary key into its `CREATE TABLE`, where it orders the rows.
fn with_keys_inline(mut entries: Vec<Entry>) -> Vec<Entry> {
    for at in 0..entries.len() {
        let (earlier, later) = entries.split_at_mut(at);
        let Some((entry, (table, clause, rest))) = later
            .first()
            .and_then(|own| Some((own, primary_key(&own.sql)?)))
        else {
            continue;
        };
        let (start, remainder) = (
            format!("CREATE TABLE {table} ("),
            Entry::new(&*entry.title, rest),
        );
        let creation = earlier
            .iter_mut()
            .find(|own| own.sql.trim_start().starts_with(&start));
        if let Some((end, creation)) = creation.and_then(|own| Some((find(&own.sql, ")", 1)?, own)))
        {
            let has_columns = creation
                .sql
                .get(..end)
                .is_some_and(|before| !before.trim_end().ends_with('('));
            creation.sql.insert_str(
                end,
                &format!("{}{clause}", if has_columns { ", " } else { "" }),
            );
            later
                .iter_mut()
                .take(1)
                .for_each(|own| own.sql.clone_from(&remainder.sql));
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(name: &str, kind: &str) -> String {
        format!("--\n-- Name: {name}; Type: {kind}; Schema: public; Owner: ann\n--\n")
    }

    #[test]
    fn a_header_within_quotes_begins_no_entry() {
        let inner = header("x", "TABLE");
        let sql = format!(
            "CREATE FUNCTION a$b$() AS $_$ $$ '\n{inner}$_$;\nCOMMENT ON \"\n{inner}\" IS 'it''s\n{inner}\\';\n"
        );
        let dump = format!(
            "\\restrict k\nSET a = 1;\n{}{sql}\\unrestrict k",
            header("f()", "FUNCTION")
        );
        assert_eq!(entries(&dump), [Entry::new("FUNCTION public.f()", sql)]);
    }

    #[test]
    fn a_primary_key_moves_into_its_table() {
        let dump = format!(
            "{}CREATE TABLE public.t (\n a numeric(3) DEFAULT ')'\n)\nPARTITION BY RANGE (a);\n\
             {}ALTER TABLE ONLY public.t\n    ADD CONSTRAINT k PRIMARY KEY (a);\nALTER TABLE public.t CLUSTER ON k;",
            header("t", "TABLE"),
            header("t k", "CONSTRAINT")
        );
        let sql = Vec::from_iter(
            with_keys_inline(entries(&dump))
                .into_iter()
                .map(|entry| entry.sql),
        );
        let table = "CREATE TABLE public.t (\n a numeric(3) DEFAULT ')'\n, CONSTRAINT k PRIMARY KEY (a))\nPARTITION BY RANGE (a);\n";
        assert_eq!(sql, [table, "\nALTER TABLE public.t CLUSTER ON k;"]);
    }
}
