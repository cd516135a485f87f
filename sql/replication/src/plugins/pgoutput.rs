//! `pgoutput`: the messages of PostgreSQL's logical replication protocol, for the tables of some publications.
//!
//! A transaction is sent after its commit, so `streaming` changes nothing, and all versions of the protocol are alike.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::BufMut;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::tree::{ColId, Column, Derivation, Expr};
use pontoon_bind::{BindContext, bind_stored_expression};
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::replication::desc::PublishedActions;
use pontoon_catalog::replication::record::{
    DescribedPublication, DescribedTable, RecordedValue, RowEvent, TableDescription,
};
use pontoon_catalog::settings::variables::{option_flag, split_names};
use pontoon_exec::write::ByPosition;
use pontoon_parse::ddl::publication::ReplicationEnd;
use pontoon_plan::eval::holds;
use pontoon_types::encoding::binary_is_text;
use pontoon_types::io::wire::wire_binary;
use pontoon_types::{Datum, Oid};

use super::plugin::{Consumer, Plugin, PluginOption, declared_oid, invalid_option, is_null};
use crate::lsn::PROTOCOL_EPOCH_MICROS;
use crate::reader::{Change, Commit, Row, identity_rows};

/// The versions of the protocol that PostgreSQL 15 to 18 ask for.
const VERSIONS: std::ops::RangeInclusive<u32> = 1..=4;
/// Number of tables at which the plugin forgets them.
const TABLES_MAX: usize = 4_096;

/// The kind of a message, and its old and its new row.
type SentChange = (u8, [Option<Row>; 2]);

/// How the publications of the consumer have the changes of a table.
struct Published {
    description: Arc<TableDescription>,
    /// The table under whose name they are sent.
    named: DescribedTable,
    /// For each column of that, its index in the recorded rows.
    sources: Vec<usize>,
    /// The indexes of its columns that are sent.
    sent: Vec<usize>,
    actions: PublishedActions,
    /// For inserts, updates and deletes, the conditions of which a row must meet one; `None` if all rows are sent.
    filters: [Option<Vec<Expr>>; 3],
    /// The messages that describe it.
    schema: Vec<Vec<u8>>,
}

pub(super) struct Pgoutput {
    publications: Vec<String>,
    is_binary: bool,
    has_messages: bool,
    /// `origin = none`.
    is_local_only: bool,
    /// By the table that has changed.
    tables: HashMap<Oid, Arc<Published>>,
    /// What the consumer knows of each table under whose name it gets changes.
    described: HashMap<Oid, Arc<Published>>,
}

fn put_text(text: &str, consumer: &Consumer, out: &mut Vec<u8>) -> Result<(), SqlError> {
    match consumer.eval.client_encoding() {
        Some(encoding) => out.extend_from_slice(&encoding.encode(text)?),
        None => out.extend_from_slice(text.as_bytes()),
    }
    Ok(())
}

/// Appends a name. That of `pg_catalog` is empty.
fn put_name(name: &str, consumer: &Consumer, out: &mut Vec<u8>) -> Result<(), SqlError> {
    put_text(name, consumer, out).map(|()| out.push(0))
}

fn schema_name(name: &str) -> &str {
    if name == "pg_catalog" { "" } else { name }
}

/// The Type messages of a table's columns, and its Relation message.
fn schema_messages(
    table: &DescribedTable,
    sent: &[usize],
    consumer: &Consumer,
) -> Result<Vec<Vec<u8>>, SqlError> {
    let (mut messages, mut relation) = (Vec::new(), vec![b'R']);
    relation.put_u32(table.oid.0);
    put_name(schema_name(&table.schema), consumer, &mut relation)?;
    put_name(&table.name, consumer, &mut relation)?;
    relation.push(u8::try_from(table.identity).unwrap_or(b'd'));
    relation.put_u16(u16::try_from(sent.len()).map_err(SqlError::internal)?);
    for column in sent.iter().filter_map(|at| table.columns.get(*at)) {
        relation.push(column.is_key.into());
        put_name(&column.name, consumer, &mut relation)?;
        relation.put_u32(declared_oid(column).0);
        relation.put_i32(if declared_oid(column) == column.ty.oid {
            column.ty.declared().typmod
        } else {
            -1
        });
        if let Some(names) = &column.type_names {
            let mut message = vec![b'Y'];
            message.put_u32(names.declared.0);
            put_name(schema_name(&names.base.0), consumer, &mut message)?;
            put_name(&names.base.1, consumer, &mut message)?;
            messages.push(message);
        }
    }
    messages.push(relation);
    Ok(messages)
}

fn bind_filter(sql: &str, table: &DescribedTable, consumer: &Consumer) -> Result<Expr, SqlError> {
    let column =
        |(id, own): (u32, &pontoon_catalog::replication::record::DescribedColumn)| Column {
            id: ColId(id),
            name: own.name.as_str().into(),
            ty: own.ty,
            collation: Derivation::declared(own.collation),
        };
    let columns = (0..)
        .zip(&table.columns)
        .filter(|(_, own)| !own.is_printed());
    let cx = BindContext {
        catalog: &consumer.catalog,
        search_path: &[],
        params: &[],
        eval: &*consumer.eval,
        virtual_table: |_, _| None,
    };
    bind_stored_expression(&cx, sql, &Vec::from_iter(columns.map(column)))
}

impl Published {
    fn of(
        description: &Arc<TableDescription>,
        wanted: &[String],
        consumer: &Consumer,
    ) -> Result<Self, SqlError> {
        let all = Vec::from_iter(
            description
                .publications
                .iter()
                .filter(|own| wanted.contains(&own.name)),
        );
        let level = |own: &DescribedPublication| own.root.as_ref().map_or(0, |(level, _)| *level);
        let topmost = all.iter().copied().max_by_key(|own| level(own));
        let root = topmost
            .and_then(|own| own.root.as_ref())
            .map(|(_, root)| root);
        let named = root.unwrap_or(&description.table).clone();
        // Only the publications of that table restrict rows and columns.
        let deciding = Vec::from_iter(
            all.iter()
                .filter(|own| Some(level(own)) == topmost.map(level)),
        );
        let sent_by = |own: &&&DescribedPublication| {
            let is_listed = |name| {
                own.columns
                    .as_ref()
                    .is_none_or(|listed| listed.contains(name))
            };
            let columns = named.columns.iter().enumerate();
            Vec::from_iter(
                columns
                    .filter(|(_, own)| !own.is_generated && is_listed(&own.name))
                    .map(|(at, _)| at),
            )
        };
        let mut lists = BTreeSet::from_iter(deciding.iter().map(sent_by));
        let sent = lists.pop_first().unwrap_or_default();
        if !lists.is_empty() {
            let (schema, name) = (&named.schema, &named.name);
            let message = format!(
                "cannot use different column lists for table \"{schema}.{name}\" in different publications"
            );
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let filter = |has_action: fn(&PublishedActions) -> bool| {
            let publishing = deciding.iter().filter(|own| has_action(&own.actions));
            let texts: Option<Vec<_>> = publishing.map(|own| own.filter.as_ref()).collect();
            let bind = |texts: Vec<&String>| {
                texts
                    .iter()
                    .map(|sql| bind_filter(sql, &named, consumer))
                    .collect()
            };
            texts
                .filter(|texts| !texts.is_empty())
                .map(bind)
                .transpose()
        };
        let has = |has_action: fn(&PublishedActions) -> bool| {
            all.iter().any(|own| has_action(&own.actions))
        };
        let source = |name: &String| {
            description
                .table
                .columns
                .iter()
                .position(|own| own.name == *name)
        };
        Ok(Self {
            description: Arc::clone(description),
            sources: named
                .columns
                .iter()
                .map(|own| source(&own.name).unwrap_or(usize::MAX))
                .collect(),
            actions: PublishedActions {
                insert: has(|own| own.insert),
                update: has(|own| own.update),
                delete: has(|own| own.delete),
                // A truncate of a partition is not one of its root.
                truncate: has(|own| own.truncate) && root.is_none(),
            },
            filters: [
                filter(|own| own.insert)?,
                filter(|own| own.update)?,
                filter(|own| own.delete)?,
            ],
            schema: schema_messages(&named, &sent, consumer)?,
            sent,
            named,
        })
    }

    fn value<'r>(&self, row: &'r Row, at: usize) -> Option<&'r RecordedValue> {
        row.get(*self.sources.get(at)?)
    }

    fn matches(
        &self,
        filter: Option<&Vec<Expr>>,
        row: &Row,
        consumer: &Consumer,
    ) -> Result<bool, SqlError> {
        let Some(conditions) = filter else {
            return Ok(true);
        };
        let datum = |at| match self.value(row, at) {
            Some(RecordedValue::Plain(value)) => value.clone(),
            _ => Datum::Null,
        };
        let row = Vec::from_iter((0..self.sources.len()).map(datum));
        for condition in conditions {
            if holds(condition, &ByPosition(&row), &*consumer.eval, &[])? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The kind and the rows of the message for an event. An update across the filter is an insert or a delete.
    fn filtered(
        &self,
        event: &RowEvent,
        consumer: &Consumer,
    ) -> Result<Option<SentChange>, SqlError> {
        let [inserts, updates, deletes] = self.filters.each_ref().map(Option::as_ref);
        let (is_published, filter) = match event.kind {
            b'I' if !event.is_half => (self.actions.insert, inserts),
            b'D' if !event.is_half => (self.actions.delete, deletes),
            _ => (self.actions.update, updates),
        };
        if !is_published {
            return Ok(None);
        }
        let table = &self.description.table;
        let [old, new] = match self.named.identity {
            'f' => event.rows(table)?,
            _ => identity_rows(table, event)?,
        };
        let matches = |row: &Option<Row>| {
            row.as_ref()
                .map(|row| self.matches(filter, row, consumer))
                .transpose()
        };
        Ok(match (matches(&old)?, matches(&new)?) {
            (Some(true), Some(false)) => Some((b'D', [old, None])),
            (Some(false), Some(true)) => Some((b'I', [None, new])),
            (Some(true), _) | (_, Some(true)) => Some((event.kind, [old, new])),
            _ => None,
        })
    }
}

impl Pgoutput {
    pub(super) fn new(
        options: &[PluginOption],
        catalog: &CatalogSnapshot,
    ) -> Result<Self, SqlError> {
        let mut plugin = Self {
            publications: Vec::new(),
            is_binary: false,
            has_messages: false,
            is_local_only: false,
            tables: HashMap::new(),
            described: HashMap::new(),
        };
        let (mut version, mut seen) = (0, BTreeSet::new());
        for (name, value) in options {
            let (flag, text) = (
                || option_flag(name, value.as_deref()),
                value.as_deref().unwrap_or_default(),
            );
            match name.as_str() {
                _ if !seen.insert(name) => {
                    return Err(SqlError::new(
                        SqlState::SYNTAX_ERROR,
                        "conflicting or redundant options",
                    ));
                }
                "proto_version" => {
                    version = text
                        .parse()
                        .map_err(|_| invalid_option("invalid proto_version"))?
                }
                "publication_names" => {
                    let invalid = || {
                        SqlError::new(SqlState::INVALID_NAME, "invalid publication_names syntax")
                    };
                    plugin.publications = split_names(text).ok_or_else(invalid)?;
                }
                "binary" => plugin.is_binary = flag()?,
                "messages" => plugin.has_messages = flag()?,
                "streaming" if text == "parallel" => {}
                // No transaction is ever prepared.
                "streaming" | "two_phase" => drop(flag()?),
                "origin" if ["none", "any"].contains(&text) => {
                    plugin.is_local_only = text == "none"
                }
                "origin" => {
                    return Err(invalid_option(format!(
                        "unrecognized origin value: \"{text}\""
                    )));
                }
                _ => {
                    return Err(invalid_option(format!(
                        "unrecognized pgoutput option: {name}"
                    )));
                }
            }
        }
        if !VERSIONS.contains(&version) {
            let (first, last) = VERSIONS.into_inner();
            let message = format!(
                "client sent proto_version={version} but we only support protocol {first} to {last}"
            );
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        if plugin.publications.is_empty() {
            return Err(invalid_option("publication_names parameter missing"));
        }
        for name in &plugin.publications {
            catalog.replication_named(ReplicationEnd::Publication, name)?;
        }
        Ok(plugin)
    }

    fn published(
        &mut self,
        description: &Arc<TableDescription>,
        consumer: &Consumer,
    ) -> Result<Arc<Published>, SqlError> {
        let known = self.tables.get(&description.table.oid);
        if let Some(known) = known.filter(|known| Arc::ptr_eq(&known.description, description)) {
            return Ok(Arc::clone(known));
        }
        if self.tables.len() >= TABLES_MAX {
            (self.tables, self.described) = Default::default();
        }
        let published = Arc::new(Published::of(description, &self.publications, consumer)?);
        self.tables
            .insert(description.table.oid, Arc::clone(&published));
        Ok(published)
    }

    /// Describes a table, unless the consumer knows it so.
    fn describe(&mut self, table: &Arc<Published>, out: &mut Vec<Vec<u8>>) {
        let known = self.described.get(&table.named.oid);
        if !known.is_some_and(|known| Arc::ptr_eq(known, table) || known.schema == table.schema) {
            out.extend(table.schema.iter().cloned());
            self.described.insert(table.named.oid, Arc::clone(table));
        }
    }

    fn put_row(
        &self,
        table: &Published,
        row: &Row,
        consumer: &Consumer,
        out: &mut Vec<u8>,
    ) -> Result<(), SqlError> {
        out.put_u16(u16::try_from(table.sent.len()).map_err(SqlError::internal)?);
        for &at in &table.sent {
            let column = table.named.columns.get(at);
            let Some((value, column)) =
                table.value(row, at).filter(|own| !is_null(own)).zip(column)
            else {
                out.push(b'n');
                continue;
            };
            out.extend([if self.is_binary { b'b' } else { b't' }, 0, 0, 0, 0]);
            let start = out.len();
            match value {
                RecordedValue::Plain(value) if self.is_binary => {
                    wire_binary(value, column.ty, consumer.eval.types(), out)
                }
                RecordedValue::Printed { binary, .. } if self.is_binary => {
                    out.extend_from_slice(binary)
                }
                _ => consumer.put_text(value, column, out),
            }
            if consumer.eval.client_encoding().is_some()
                && (!self.is_binary || binary_is_text(column.ty.oid)?)
            {
                let text = out.split_off(start);
                put_text(&String::from_utf8_lossy(&text), consumer, out)?;
            }
            let length = u32::try_from(out.len() - start).map_err(SqlError::internal)?;
            out.splice(start - 4..start, length.to_be_bytes());
        }
        Ok(())
    }
}

impl Plugin for Pgoutput {
    fn is_binary(&self) -> bool {
        true
    }

    fn skips(&self, transaction: &Commit) -> bool {
        self.is_local_only && transaction.origin.is_some()
    }

    fn begin(&mut self, transaction: &Commit, _: &Consumer, out: &mut Vec<Vec<u8>>) {
        let mut begin = vec![b'B'];
        begin.put_u64(transaction.commit);
        begin.put_i64(transaction.time - PROTOCOL_EPOCH_MICROS);
        begin.put_u32(transaction.xid);
        out.push(begin);
        if let Some(origin) = &transaction.origin {
            out.push(
                [
                    b"O",
                    &origin.remote_lsn.to_be_bytes()[..],
                    origin.name.as_bytes(),
                    &[0],
                ]
                .concat(),
            );
        }
    }

    fn change(
        &mut self,
        (position, change): (u64, &Change),
        transaction: &Commit,
        consumer: &Consumer,
        out: &mut Vec<Vec<u8>>,
    ) -> Result<(), SqlError> {
        let mut message = Vec::with_capacity(128);
        match change {
            Change::Row(description, event) => {
                let table = self.published(description, consumer)?;
                let Some((kind, rows)) = table.filtered(event, consumer)? else {
                    return Ok(());
                };
                self.describe(&table, out);
                message.push(kind);
                message.put_u32(table.named.oid.0);
                let tags = [
                    if table.named.identity == 'f' {
                        b'O'
                    } else {
                        b'K'
                    },
                    b'N',
                ];
                for (tag, row) in tags
                    .into_iter()
                    .zip(&rows)
                    .filter_map(|(tag, row)| Some((tag, row.as_ref()?)))
                {
                    message.push(tag);
                    self.put_row(&table, row, consumer, &mut message)?;
                }
            }
            Change::Truncate {
                tables,
                cascades,
                restarts_identity,
            } => {
                let mut oids = Vec::new();
                for description in tables {
                    let table = self.published(description, consumer)?;
                    if table.actions.truncate {
                        self.described.remove(&table.named.oid);
                        self.describe(&table, out);
                        oids.put_u32(table.named.oid.0);
                    }
                }
                if oids.is_empty() {
                    return Ok(());
                }
                message.push(b'T');
                message.put_u32(u32::try_from(oids.len() / 4).map_err(SqlError::internal)?);
                message.push(u8::from(*cascades) | u8::from(*restarts_identity) << 1);
                message.extend(oids);
            }
            Change::Reload(_) => return Ok(()),
            Change::Message { .. } if !self.has_messages => return Ok(()),
            Change::Message {
                is_transactional,
                prefix,
                content,
            } => {
                message.extend([b'M', u8::from(*is_transactional)]);
                message.put_u64(if *is_transactional {
                    position
                } else {
                    transaction.end
                });
                put_name(&String::from_utf8_lossy(prefix), consumer, &mut message)?;
                message.put_u32(u32::try_from(content.len()).map_err(SqlError::internal)?);
                message.extend_from_slice(content);
            }
        }
        out.push(message);
        Ok(())
    }

    fn commit(&mut self, transaction: &Commit, _: &Consumer, out: &mut Vec<Vec<u8>>) {
        let mut commit = vec![b'C', 0];
        commit.put_u64(transaction.commit);
        commit.put_u64(transaction.end);
        commit.put_i64(transaction.time - PROTOCOL_EPOCH_MICROS);
        out.push(commit);
    }
}
