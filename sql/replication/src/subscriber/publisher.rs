//! What a subscription asks its publisher.

use std::collections::BTreeMap;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::keywords::quoted;
use pontoon_catalog::replication::desc::Subscription;

use crate::node::Replication;
use crate::source::Source;

/// A name in quotes, which a replication command needs for one that SQL would not.
pub(crate) fn in_quotes(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// A constant of SQL. Connections to publishers have `standard_conforming_strings` on.
pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn list_of(publications: &[String]) -> String {
    Vec::from_iter(publications.iter().map(|name| literal(name))).join(", ")
}

/// An error of the publisher, as one of what this server has tried.
pub(super) fn failed(what: &str, error: &SqlError) -> SqlError {
    let mut failure = SqlError::new(
        SqlState::CONNECTION_FAILURE,
        format!("could not {what}: {}", error.message),
    );
    (failure.0.detail, failure.0.hint) = (error.detail.clone(), error.hint.clone());
    failure
}

pub(super) async fn connect(
    node: &Replication,
    name: &str,
    subscription: &Subscription,
) -> Result<Box<dyn Source>, SqlError> {
    let connected = node.connector.connect(&subscription.connection, name).await;
    connected.map_err(|error| failed("connect to the publisher", &error))
}

/// Those of the publications that the publisher lacks.
pub(super) async fn missing_publications<'a>(
    source: &mut dyn Source,
    names: &'a [String],
) -> Result<Vec<&'a String>, SqlError> {
    let sql = format!(
        "SELECT pubname FROM pg_catalog.pg_publication WHERE pubname IN ({})",
        list_of(names)
    );
    let rows = source.query(&sql).await;
    let rows =
        rows.map_err(|error| failed("receive list of publications from the publisher", &error))?;
    let found = Vec::from_iter(rows.into_iter().flatten().flatten());
    Ok(names.iter().filter(|name| !found.contains(name)).collect())
}

/// A table of the publications.
#[derive(Default)]
pub(super) struct RemoteTable {
    pub(super) is_partitioned: bool,
    /// The columns and the row filter of each publication that has it.
    pub(super) entries: BTreeMap<String, (Vec<String>, Option<String>)>,
}

impl RemoteTable {
    pub(super) fn columns(&self) -> &[String] {
        self.entries
            .values()
            .next()
            .map_or(&[], |(columns, _)| columns)
    }

    /// The statement that copies a list of columns of its published rows.
    pub(super) fn copy_statement(
        &self,
        (schema, name): &(String, String),
        columns: &str,
    ) -> String {
        let filters: Option<Vec<_>> = self
            .entries
            .values()
            .map(|(_, filter)| Some(format!("({})", filter.as_ref()?)))
            .collect();
        let filter = filters.map_or_else(String::new, |filters| {
            format!(" WHERE {}", filters.join(" OR "))
        });
        let only = if self.is_partitioned { "" } else { "ONLY " };
        format!(
            "COPY (SELECT {columns} FROM {only}{}.{}{filter}) TO STDOUT",
            in_quotes(schema),
            in_quotes(name)
        )
    }
}

/// The tables of the publications, by schema and name. A partition is left out if its changes come under the name of an
/// ancestor. Before version 18 the view lists generated columns that the stream lacks.
pub(super) async fn tables(
    source: &mut dyn Source,
    publications: &[String],
) -> Result<BTreeMap<(String, String), RemoteTable>, SqlError> {
    let sql = format!(
        "WITH listed AS MATERIALIZED (
           SELECT c.oid, c.relkind, c.relispartition, t.* FROM pg_catalog.pg_publication_tables t
           JOIN pg_catalog.pg_namespace n ON n.nspname = t.schemaname
           JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename
           WHERE t.pubname IN ({}))
         SELECT t.schemaname, t.tablename, t.relkind, t.pubname, t.rowfilter, a.attname FROM listed t
         LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = t.oid AND a.attname = ANY (t.attnames)
           AND (a.attgenerated = '' OR pg_catalog.current_setting('server_version_num')::int >= 180000)
         WHERE NOT t.relispartition OR NOT EXISTS (
           SELECT FROM pg_catalog.pg_partition_ancestors(t.oid) p JOIN listed l ON l.oid = p.relid WHERE l.oid <> t.oid)
         ORDER BY a.attnum",
        list_of(publications)
    );
    let rows = source.query(&sql).await.map_err(|error| {
        let failure = failed(
            "receive list of replicated tables from the publisher",
            &error,
        );
        match error.state {
            SqlState::UNDEFINED_COLUMN => {
                failure.with_hint("The publisher must run PostgreSQL 15 or later.")
            }
            _ => failure,
        }
    })?;
    let mut tables = BTreeMap::<_, RemoteTable>::new();
    for row in rows {
        let Ok(
            [
                Some(schema),
                Some(name),
                Some(kind),
                Some(publication),
                filter,
                column,
            ],
        ) = <[_; 6]>::try_from(row)
        else {
            return Err(SqlError::new(
                SqlState::PROTOCOL_VIOLATION,
                "the publisher's list of tables is malformed",
            ));
        };
        let table = tables.entry((schema, name)).or_default();
        table.is_partitioned = kind == "p";
        table
            .entries
            .entry(publication)
            .or_insert_with(|| (Vec::new(), filter))
            .0
            .extend(column);
    }
    for ((schema, name), table) in &tables {
        if table
            .entries
            .values()
            .any(|(columns, _)| columns != table.columns())
        {
            let (schema, name) = (quoted(schema), quoted(name));
            let message = format!(
                "cannot use different column lists for table \"{schema}.{name}\" in different publications"
            );
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
    }
    Ok(tables)
}
