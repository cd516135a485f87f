//! `test_decoding`: a line of text for each change of any table.

use std::fmt::Write;

use pontoon_base::error::SqlError;
use pontoon_base::keywords::quoted;
use pontoon_catalog::replication::record::{DescribedTable, RowEvent};
use pontoon_types::Oid;

use super::plugin::{
    Consumer, Plugin, PluginOption, declared_oid, flag, is_number, unknown_option,
};
use crate::reader::{Change, Commit, Row, identity_rows};

pub(super) struct TestDecoding {
    has_xids: bool,
    has_timestamp: bool,
    is_binary: bool,
    is_local_only: bool,
}

fn table_name(table: &DescribedTable) -> String {
    format!("{}.{}", quoted(&table.schema), quoted(&table.name))
}

fn put_row(
    table: &DescribedTable,
    row: &Row,
    has_nulls: bool,
    consumer: &Consumer,
    line: &mut String,
) {
    for (column, value) in table.columns.iter().zip(row) {
        let shown = match (consumer.text(value, column), declared_oid(column)) {
            (None, _) if !has_nulls => continue,
            (None, _) => "null".to_owned(),
            (Some(text), ty) if is_number(ty) => text,
            (Some(text), Oid::BIT | Oid::VARBIT) => format!("B'{text}'"),
            (Some(text), Oid::BOOL) => (text == "t").to_string(),
            (Some(text), _) => format!("'{}'", text.replace('\'', "''")),
        };
        let _ = write!(
            line,
            " {}[{}]:{shown}",
            quoted(&column.name),
            consumer.type_name(column, false)
        );
    }
}

fn row_line(
    table: &DescribedTable,
    event: &RowEvent,
    consumer: &Consumer,
) -> Result<String, SqlError> {
    let verb = match event.kind {
        b'I' => "INSERT",
        b'U' => "UPDATE",
        _ => "DELETE",
    };
    let mut line = format!("table {}: {verb}:", table_name(table));
    match identity_rows(table, event)? {
        [Some(old), Some(new)] => {
            line.push_str(" old-key:");
            put_row(table, &old, false, consumer, &mut line);
            line.push_str(" new-tuple:");
            put_row(table, &new, true, consumer, &mut line);
        }
        [Some(old), None] => put_row(table, &old, false, consumer, &mut line),
        [None, Some(new)] => put_row(table, &new, true, consumer, &mut line),
        [None, None] => line.push_str(" (no-tuple-data)"),
    }
    Ok(line)
}

impl TestDecoding {
    pub(super) fn new(options: &[PluginOption]) -> Result<Self, SqlError> {
        let mut plugin = Self {
            has_xids: true,
            has_timestamp: false,
            is_binary: false,
            is_local_only: false,
        };
        for option in options {
            match option.0.as_str() {
                "include-xids" => plugin.has_xids = flag(option)?,
                "include-timestamp" => plugin.has_timestamp = flag(option)?,
                "force-binary" => plugin.is_binary = flag(option)?,
                "only-local" => plugin.is_local_only = flag(option)?,
                // The log has no empty transaction, no rewrite, and no transaction before its commit.
                "skip-empty-xacts" | "include-rewrites" | "stream-changes" => drop(flag(option)?),
                _ => return Err(unknown_option(option)),
            }
        }
        Ok(plugin)
    }

    fn with_xid(&self, word: &str, transaction: &Commit) -> String {
        match self.has_xids {
            true => format!("{word} {}", transaction.xid),
            false => word.to_owned(),
        }
    }
}

impl Plugin for TestDecoding {
    fn is_binary(&self) -> bool {
        self.is_binary
    }

    fn skips(&self, transaction: &Commit) -> bool {
        self.is_local_only && transaction.origin.is_some()
    }

    fn begin(&mut self, transaction: &Commit, _: &Consumer, out: &mut Vec<Vec<u8>>) {
        out.push(self.with_xid("BEGIN", transaction).into());
    }

    fn change(
        &mut self,
        (_, change): (u64, &Change),
        _: &Commit,
        consumer: &Consumer,
        out: &mut Vec<Vec<u8>>,
    ) -> Result<(), SqlError> {
        out.push(match change {
            Change::Row(description, event) => {
                row_line(&description.table, event, consumer)?.into()
            }
            Change::Reload(_) => return Ok(()),
            Change::Truncate {
                tables,
                cascades,
                restarts_identity,
            } => {
                let names = Vec::from_iter(tables.iter().map(|own| table_name(&own.table)));
                let flags = match (restarts_identity, cascades) {
                    (true, true) => "restart_seqs cascade",
                    (true, false) => "restart_seqs",
                    (false, true) => "cascade",
                    (false, false) => "(no-flags)",
                };
                format!("table {}: TRUNCATE: {flags}", names.join(", ")).into()
            }
            Change::Message {
                is_transactional,
                prefix,
                content,
            } => {
                let (transactional, prefix) =
                    (u8::from(*is_transactional), String::from_utf8_lossy(prefix));
                let head = format!(
                    "message: transactional: {transactional} prefix: {prefix}, sz: {}",
                    content.len()
                );
                [head.as_bytes(), b" content:", content].concat()
            }
        });
        Ok(())
    }

    fn commit(&mut self, transaction: &Commit, consumer: &Consumer, out: &mut Vec<Vec<u8>>) {
        let mut line = self.with_xid("COMMIT", transaction);
        if self.has_timestamp {
            let _ = write!(line, " (at {})", consumer.time(transaction.time));
        }
        out.push(line.into());
    }
}
