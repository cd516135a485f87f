//! `wal2json` in its format 2: a JSON object for each change of any table.

use std::collections::BTreeSet;
use std::fmt::{Display, Write};

use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_catalog::replication::record::{
    DescribedColumn, DescribedTable, RecordedValue, RowEvent,
};
use pontoon_types::{Oid, format_type};

use super::plugin::{
    Consumer, Plugin, PluginOption, declared_oid, flag, invalid_option, is_number, unknown_option,
    unparsed,
};
use crate::lsn::Lsn;
use crate::reader::{Change, Commit, Row, identity_rows};

/// The boolean options, and their defaults.
const FLAGS: [(&str, bool); 16] = [
    ("include-transaction", true),
    ("include-xids", false),
    ("include-timestamp", false),
    ("include-origin", false),
    ("include-lsn", false),
    ("include-schemas", true),
    ("include-types", true),
    ("include-typmod", true),
    ("include-type-oids", false),
    ("include-domain-data-type", false),
    ("include-column-positions", false),
    ("include-not-null", false),
    ("include-pk", false),
    ("numeric-data-types-as-string", false),
    // These two concern only format 1.
    ("pretty-print", false),
    ("write-in-chunks", false),
];

/// A schema and a table; `None` stands for `*`.
type TablePattern = [Option<String>; 2];

pub(super) struct Wal2json {
    /// The boolean options that are on.
    flags: BTreeSet<&'static str>,
    /// The letters of the changes that it sends.
    actions: Vec<u8>,
    added_tables: Option<Vec<TablePattern>>,
    filtered_tables: Vec<TablePattern>,
    added_prefixes: Option<Vec<String>>,
    filtered_prefixes: Vec<String>,
    filtered_origins: Vec<String>,
    /// The tables of whose missing identity the consumer has been warned.
    warned: BTreeSet<Oid>,
}

/// Splits at each `separator` that no backslash precedes. The parts keep their backslashes.
fn split_escaped(text: &str, separator: char) -> Vec<&str> {
    let mut is_escaped = false;
    let separates = |own: char| {
        let was_escaped = std::mem::replace(&mut is_escaped, own == '\\');
        is_escaped &= !was_escaped;
        own == separator && !was_escaped
    };
    text.split(separates).collect()
}

fn unescaped(text: &str) -> String {
    let (mut plain, mut rest) = (String::new(), text.chars());
    while let Some(own) = rest.next() {
        plain.extend(if own == '\\' { rest.next() } else { Some(own) });
    }
    plain
}

fn items(option: &PluginOption) -> impl Iterator<Item = &str> {
    let items = split_escaped(option.1.as_deref().unwrap_or_default(), ',').into_iter();
    items.map(str::trim).filter(|item| !item.is_empty())
}

fn patterns(option: &PluginOption) -> Result<Vec<TablePattern>, SqlError> {
    let pattern = |item| match split_escaped(item, '.').as_slice() {
        [schema, table] => Ok([schema, table].map(|part| (*part != "*").then(|| unescaped(part)))),
        _ => Err(SqlError::new(
            SqlState::INVALID_NAME,
            unparsed(option).message.clone(),
        )),
    };
    items(option).map(pattern).collect()
}

/// A JSON object that is being written.
struct Object(String);

impl Object {
    fn raw(&mut self, name: &str, value: impl Display) {
        let separator = if self.0.is_empty() { '{' } else { ',' };
        let _ = write!(self.0, "{separator}\"{name}\":{value}");
    }

    fn text(&mut self, name: &str, text: &str) {
        self.raw(name, serde_json::Value::from(text));
    }

    fn list(&mut self, name: &str, objects: impl Iterator<Item = Self>) {
        self.raw(
            name,
            format_args!("[{}]", Vec::from_iter(objects.map(Self::end)).join(",")),
        );
    }

    fn end(self) -> String {
        self.0 + "}"
    }
}

impl Wal2json {
    pub(super) fn new(options: &[PluginOption]) -> Result<Self, SqlError> {
        let mut plugin = Self {
            flags: FLAGS
                .iter()
                .filter(|(_, is_on)| *is_on)
                .map(|(name, _)| *name)
                .collect(),
            actions: b"IUDT".to_vec(),
            added_tables: None,
            filtered_tables: Vec::new(),
            added_prefixes: None,
            filtered_prefixes: Vec::new(),
            filtered_origins: Vec::new(),
            warned: BTreeSet::new(),
        };
        let mut version = "1";
        for option in options {
            let action = |name: &str| match name {
                "insert" | "update" | "delete" | "truncate" => {
                    Ok(name.bytes().next().unwrap_or(0).to_ascii_uppercase())
                }
                _ => Err(unparsed(option)),
            };
            match option.0.as_str() {
                name if let Some((name, _)) = FLAGS.iter().find(|(own, _)| *own == name) => {
                    plugin.flags.remove(name);
                    plugin.flags.extend(flag(option)?.then_some(name));
                }
                "format-version" => version = option.1.as_deref().unwrap_or(version),
                "actions" => {
                    plugin.actions = items(option).map(action).collect::<Result<_, _>>()?
                }
                "add-tables" => plugin.added_tables = Some(patterns(option)?),
                "filter-tables" => plugin.filtered_tables = patterns(option)?,
                "add-msg-prefixes" => {
                    plugin.added_prefixes = Some(items(option).map(unescaped).collect())
                }
                "filter-msg-prefixes" => {
                    plugin.filtered_prefixes = items(option).map(unescaped).collect()
                }
                "filter-origins" => {
                    plugin.filtered_origins = items(option).map(unescaped).collect()
                }
                "include-default" if flag(option)? => {
                    return Err(SqlError::unsupported("include-default of wal2json"));
                }
                "include-default" => {}
                _ => return Err(unknown_option(option)),
            }
        }
        match version {
            "2" => Ok(plugin),
            "1" => Err(SqlError::unsupported("format 1 of wal2json")
                .with_hint("Set the option format-version to 2.")),
            _ => Err(invalid_option(format!(
                "client sent format_version={version} but we only support format 2"
            ))),
        }
    }

    fn includes(&self, what: &str) -> bool {
        self.flags.contains(what)
    }

    fn sends(&self, action: u8, table: &DescribedTable) -> bool {
        let names = [&table.schema, &table.name];
        let matches = |own: &TablePattern| {
            own.iter()
                .zip(names)
                .all(|(part, name)| part.as_ref().is_none_or(|own| own == name))
        };
        self.actions.contains(&action)
            && !self.filtered_tables.iter().any(matches)
            && self
                .added_tables
                .as_ref()
                .is_none_or(|added| added.iter().any(matches))
    }

    /// The fields that all messages begin with. A message outside a transaction has none.
    fn head(
        &self,
        action: u8,
        position: u64,
        transaction: Option<&Commit>,
        consumer: &Consumer,
    ) -> Object {
        let mut object = Object(String::new());
        object.raw("action", format_args!("\"{}\"", char::from(action)));
        let origin = |own: &Commit| {
            own.origin
                .as_ref()
                .map_or(0, |origin| origin.id)
                .to_string()
        };
        type Printer<'a> = &'a dyn Fn(&Commit) -> String;
        let fields: [(&str, &str, Printer<'_>); 3] = [
            ("include-xids", "xid", &|own| own.xid.to_string()),
            ("include-timestamp", "timestamp", &|own| {
                format!("\"{}\"", consumer.time(own.time))
            }),
            ("include-origin", "origin", &origin),
        ];
        for (_, name, value) in fields.into_iter().filter(|(flag, ..)| self.includes(flag)) {
            object.raw(name, transaction.map_or_else(|| "null".to_owned(), value));
        }
        if self.includes("include-lsn") {
            object.text("lsn", &Lsn(position).to_string());
        }
        object
    }

    fn table_head(
        &self,
        (action, position): (u8, u64),
        table: &DescribedTable,
        own: &Commit,
        consumer: &Consumer,
    ) -> Object {
        let mut object = self.head(action, position, Some(own), consumer);
        if self.includes("include-schemas") {
            object.text("schema", &table.schema);
        }
        object.text("table", &table.name);
        object
    }

    fn column(
        &self,
        column: &DescribedColumn,
        value: Option<&RecordedValue>,
        consumer: &Consumer,
    ) -> Object {
        let (mut object, ty) = (Object(String::new()), declared_oid(column));
        object.text("name", &column.name);
        if self.includes("include-types") {
            let has_typmod = self.includes("include-typmod");
            object.text(
                "type",
                &match self.includes("include-domain-data-type") && ty != column.ty.oid {
                    true => format_type(column.ty, consumer.eval.types()),
                    false => consumer.type_name(column, has_typmod),
                },
            );
        }
        if self.includes("include-type-oids") {
            object.raw("typeoid", ty.0);
        }
        match (value.map(|value| consumer.text(value, column)), ty) {
            (None, _) => {}
            (Some(None), _) => object.raw("value", "null"),
            (Some(Some(text)), _)
                if is_number(ty) && !self.includes("numeric-data-types-as-string") =>
            {
                let is_finite = !["NaN", "Infinity", "-Infinity"].contains(&text.as_str());
                object.raw("value", if is_finite { &text } else { "null" });
            }
            (Some(Some(text)), Oid::BOOL) => object.raw("value", text == "t"),
            (Some(Some(text)), Oid::BYTEA) => {
                object.text("value", text.strip_prefix("\\x").unwrap_or(&text))
            }
            (Some(Some(text)), _) => object.text("value", &text),
        }
        object
    }

    /// `None` for an update or a delete that does not identify its row.
    fn row(
        &self,
        mut object: Object,
        table: &DescribedTable,
        event: &RowEvent,
        consumer: &Consumer,
    ) -> Result<Option<Object>, SqlError> {
        let [old, new] = identity_rows(table, event)?;
        let values = |row: &'_ Row| Vec::from_iter(table.columns.iter().zip(row.clone()));
        if let Some(new) = &new {
            let described = |(column, value): (&DescribedColumn, RecordedValue)| {
                let mut object = self.column(column, Some(&value), consumer);
                if self.includes("include-not-null") {
                    object.raw("optional", column.is_nullable);
                }
                if self.includes("include-column-positions") {
                    object.raw("position", column.attnum);
                }
                object
            };
            object.list("columns", values(new).into_iter().map(described));
        }
        if event.kind != b'I' {
            let Some(row) = old
                .or(new)
                .filter(|_| table.columns.iter().any(|own| own.is_key))
            else {
                return Ok(None);
            };
            let key = values(&row).into_iter().filter(|(column, _)| column.is_key);
            object.list(
                "identity",
                key.map(|(column, value)| self.column(column, Some(&value), consumer)),
            );
        }
        if self.includes("include-pk") {
            let key = table.columns.iter().filter(|column| column.is_primary_key);
            object.list("pk", key.map(|column| self.column(column, None, consumer)));
        }
        Ok(Some(object))
    }

    fn bound(&self, action: u8, transaction: &Commit, consumer: &Consumer, out: &mut Vec<Vec<u8>>) {
        let mut object = self.head(action, transaction.commit, Some(transaction), consumer);
        if self.includes("include-lsn") {
            object.text("nextlsn", &Lsn(transaction.end).to_string());
        }
        out.extend(
            self.includes("include-transaction")
                .then(|| object.end().into()),
        );
    }
}

impl Plugin for Wal2json {
    fn is_binary(&self) -> bool {
        false
    }

    fn skips(&self, transaction: &Commit) -> bool {
        transaction
            .origin
            .as_ref()
            .is_some_and(|origin| self.filtered_origins.contains(&origin.id.to_string()))
    }

    fn sends_empty(&self) -> bool {
        true
    }

    fn begin(&mut self, transaction: &Commit, consumer: &Consumer, out: &mut Vec<Vec<u8>>) {
        self.bound(b'B', transaction, consumer, out);
    }

    fn change(
        &mut self,
        (position, change): (u64, &Change),
        transaction: &Commit,
        consumer: &Consumer,
        out: &mut Vec<Vec<u8>>,
    ) -> Result<(), SqlError> {
        match change {
            Change::Row(description, event) if self.sends(event.kind, &description.table) => {
                let table = &description.table;
                let head = self.table_head((event.kind, position), table, transaction, consumer);
                match self.row(head, table, event, consumer)? {
                    Some(object) => out.push(object.end().into()),
                    None if self.warned.insert(table.oid) => {
                        let verb = if event.kind == b'U' {
                            "UPDATE"
                        } else {
                            "DELETE"
                        };
                        let message = format!(
                            "no tuple identifier for {verb} in table \"{}\".\"{}\"",
                            table.schema, table.name
                        );
                        consumer.eval.session()?.notice(SqlError::notice(
                            Severity::Warning,
                            SqlState::WARNING,
                            message,
                        ));
                    }
                    None => {}
                }
            }
            Change::Row(..) => {}
            Change::Reload(_) => return Ok(()),
            Change::Truncate { tables, .. } => {
                let sent = tables
                    .iter()
                    .map(|own| &own.table)
                    .filter(|table| self.sends(b'T', table));
                out.extend(sent.map(|table| {
                    self.table_head((b'T', position), table, transaction, consumer)
                        .end()
                        .into()
                }));
            }
            Change::Message {
                is_transactional,
                prefix,
                content,
            } => {
                let prefix = String::from_utf8_lossy(prefix).into_owned();
                if self.filtered_prefixes.contains(&prefix)
                    || self
                        .added_prefixes
                        .as_ref()
                        .is_some_and(|own| !own.contains(&prefix))
                {
                    return Ok(());
                }
                let position = if *is_transactional {
                    position
                } else {
                    transaction.end
                };
                let mut object = self.head(
                    b'M',
                    position,
                    is_transactional.then_some(transaction),
                    consumer,
                );
                object.raw("transactional", is_transactional);
                object.text("prefix", &prefix);
                object.text("content", &String::from_utf8_lossy(content));
                out.push(object.end().into());
            }
        }
        Ok(())
    }

    fn commit(&mut self, transaction: &Commit, consumer: &Consumer, out: &mut Vec<Vec<u8>>) {
        self.bound(b'C', transaction, consumer, out);
    }
}
