//! Gives the target the roles and the schema of the source. A trial does so in a transaction that it rolls back.

use pontoon_client::{ConnectionParameters, WireError};
use pontoon_sql::types::defined::catalog_text::string_literal as literal;

use super::side::{MigrationError, Place, Result, Side, in_quotes, refuse, shown};
use super::survey::{self, Survey};
use crate::files::{Amount, Report};

/// An empty database that every cluster has.
const TEMPLATE: &str = "template1";

fn with_database(parameters: &ConnectionParameters, name: &str) -> ConnectionParameters {
    let mut own = parameters.clone();
    own.remove("dbname");
    own.add("dbname", name);
    own
}

/// A session in the target's database, or else in an empty one; and whether the target's exists.
pub(super) fn open_target(parameters: &ConnectionParameters) -> Result<(Side, bool)> {
    let name = parameters.address().or_else(refuse)?.database;
    let mut template = match Side::open(Place::Target, &with_database(parameters, TEMPLATE)) {
        Ok(template) => template,
        // The host rules may admit the role to its database alone.
        Err(error) => {
            return Side::open(Place::Target, parameters)
                .map(|own| (own, true))
                .map_err(|_| error);
        }
    };
    match template.has(&format!("pg_database WHERE datname = {}", literal(&name)))? {
        true => Ok((Side::open(Place::Target, parameters)?, true)),
        false => Ok((template, false)),
    }
}

/// Fails unless the target can take a database.
pub(super) fn check_target(target: &mut Side) -> Result<()> {
    if !target.value("SELECT version()")?.contains("Pontoon") {
        return refuse(
            "the target is not Pontoon\nGive PostgreSQL with --from, and Pontoon with --url or --host.",
        );
    }
    if !target.has("pg_roles WHERE rolname = current_user AND rolsuper")? {
        return refuse("the role must be a superuser of the target");
    }
    match target.relations("true")?.first() {
        Some(name) => refuse(format!(
            "the target's database is not empty: it has {}\nName a new one with --database.",
            shown(name)
        )),
        None => Ok(()),
    }
}

pub(super) fn create_database(template: &mut Side, name: &str, survey: &Survey) -> Result<()> {
    template.run(&format!(
        "CREATE DATABASE {} TEMPLATE template0 {}",
        in_quotes(name),
        survey.locale
    ))
}

/// Begins a transaction, and creates in it all that the target accepts. Returns what it refuses, with the reasons.
pub(super) fn create_objects(
    source: &mut Side,
    target: &mut Side,
    survey: &Survey,
    report: Report,
) -> Result<Vec<String>> {
    let roles = survey::roles(source, &target.column("SELECT rolname FROM pg_roles")?)?;
    let database = survey::database(source, &target.value("SELECT current_database()")?)?;
    let entries = Vec::from_iter(roles.iter().chain(&database).chain(&survey.schema));
    let (bar, mut refused) = (
        report.bar("schema", Amount::Objects(entries.len() as u64)),
        Vec::new(),
    );
    target.run("BEGIN; SET LOCAL check_function_bodies = off; SET LOCAL xmloption = content")?;
    for entry in bar.wrap_iter(entries.into_iter()) {
        target.run("SAVEPOINT entry")?;
        match target.run(&entry.sql) {
            Ok(()) => {}
            // The other classes are faults of the server or of other transactions, not of the object.
            Err(MigrationError::Request {
                error: WireError::Server(error),
                ..
            }) if error.severity == "ERROR"
                && !["08", "40", "53", "57", "58"]
                    .iter()
                    .any(|class| error.code.starts_with(class)) =>
            {
                refused.push(
                    format!("{}: {}", entry.title, error.message).replace(char::is_control, "?"),
                );
                target.run("ROLLBACK TO entry")?;
            }
            Err(error) => return Err(error),
        }
        target.run("RELEASE entry")?;
    }
    Ok(refused)
}
