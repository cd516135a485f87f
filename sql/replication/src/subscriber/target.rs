//! [`Target`]: the local table for a table of the publisher, and the statements that apply its changes.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_plan::result::WireValue;
use pontoon_types::Oid;
use pontoon_types::defined::catalog_text::is_oid_alias;
use pontoon_types::format_type::format_type;
use pontoon_types::registry::{EvalContext, registry};

use super::message::{Relation, Tuple, malformed};
use super::publisher::in_quotes;

/// The types without an equality of whole values. A row with identity FULL is found by their texts.
const COMPARED_AS_TEXT: [&str; 10] = [
    "json", "jsonpath", "xml", "point", "line", "lseg", "box", "path", "polygon", "circle",
];

fn not_ready(message: String) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

fn shown(table: &TableDesc) -> String {
    format!(
        "logical replication target relation \"{}.{}\"",
        table.schema_name, table.name
    )
}

/// Whether the table computes this column, whatever the publisher sends.
pub(super) fn is_generated(table: &TableDesc, name: &str) -> bool {
    let column = table.position_of(name).and_then(|at| table.columns.get(at));
    column.is_some_and(|own| own.generated.is_some())
}

/// Fails unless a table has all these columns.
pub(super) fn check_columns<'a>(
    table: &TableDesc,
    names: impl Iterator<Item = &'a String>,
) -> Result<(), SqlError> {
    let missing = Vec::from_iter(
        names
            .filter(|name| table.position_of(name).is_none())
            .map(|name| in_quotes(name)),
    );
    let plural = if missing.len() > 1 { "s" } else { "" };
    match missing.is_empty() {
        true => Ok(()),
        false => Err(not_ready(format!(
            "{} is missing replicated column{plural}: {}",
            shown(table),
            missing.join(", ")
        ))),
    }
}

/// What a statement does with a column of the publisher: whether it assigns it, and how it compares it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct ColumnUse {
    is_assigned: bool,
    /// `Some(false)` for IS NULL.
    has_value: Option<bool>,
}

/// All that decides about the text of a statement.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Shape {
    pub(super) relation: u32,
    /// `I`, `U` or `D`.
    pub(super) kind: u8,
    /// How many rows it inserts.
    pub(super) rows: usize,
    columns: Vec<ColumnUse>,
}

impl Shape {
    /// The parameters that find the row of an update that leaves them as they are.
    pub(super) fn kept_key<'a>(&self, parameters: &'a [WireValue]) -> Option<&'a [WireValue]> {
        let assigned = || self.columns.iter().filter(|own| own.is_assigned);
        let keeps_key = self.kind == b'U' && assigned().all(|own| own.has_value.is_none());
        parameters.get(assigned().count()..).filter(|_| keeps_key)
    }
}

pub(super) struct Target {
    pub(super) relation: Relation,
    pub(super) table: Arc<TableDesc>,
}

/// The local table of that name.
pub(super) fn local_table(
    relation: &Relation,
    catalog: &CatalogSnapshot,
) -> Result<Arc<TableDesc>, SqlError> {
    let Relation { schema, name, .. } = relation;
    let oid = catalog
        .schema_named(schema)
        .and_then(|schema| catalog.relation_in(schema, name));
    let table = oid.and_then(|oid| catalog.tables.get(&oid)).cloned();
    table.ok_or_else(|| {
        not_ready(format!(
            "logical replication target relation \"{schema}.{name}\" does not exist"
        ))
    })
}

impl Target {
    /// The name of the table in a statement that must not reach inheriting tables.
    pub(super) fn only(&self) -> String {
        format!(
            "{}{}",
            if self.table.is_partitioned() {
                ""
            } else {
                "ONLY "
            },
            self.name()
        )
    }

    fn name(&self) -> String {
        format!(
            "{}.{}",
            in_quotes(&self.table.schema_name),
            in_quotes(&self.table.name)
        )
    }

    /// The names of the columns of the local key, if the publisher sends them all.
    fn local_key(&self) -> Result<Option<Vec<&str>>, SqlError> {
        let table = &self.table;
        let own = table
            .identity_columns()
            .filter(|_| table.replica_identity() != 'f');
        // Rows may share a deferrable key for a while. Only a whole old row tells them apart.
        let primary = table
            .declared_primary_key()
            .filter(|key| !key.deferral.is_deferrable() || !self.relation.is_full);
        let key = own.or_else(|| Some(primary?.positions()));
        let names = key.map(|key| {
            Vec::from_iter(
                key.iter()
                    .filter_map(|at| Some(&*table.columns.get(*at)?.name)),
            )
        });
        let is_sent = |name: &&str| {
            self.relation
                .columns
                .iter()
                .any(|(own, is_key)| own == name && *is_key)
        };
        match names {
            Some(names) if names.iter().all(is_sent) => Ok(Some(names)),
            _ if self.relation.is_full => Ok(None),
            // Its partitions may each have the publisher's key.
            None if table.is_partitioned()
                && self.relation.columns.iter().any(|(_, is_key)| *is_key) =>
            {
                let key = self.relation.columns.iter().filter(|(_, is_key)| *is_key);
                Ok(Some(key.map(|(name, _)| name.as_str()).collect()))
            }
            Some(_) => Err(not_ready(format!(
                "publisher did not send replica identity column expected by the {}",
                shown(table)
            ))),
            None => Err(not_ready(format!(
                "{} has neither REPLICA IDENTITY index nor PRIMARY KEY and published relation does not have REPLICA IDENTITY FULL",
                shown(table)
            ))),
        }
    }

    /// The shape and the parameters of the statement for a change: first the new values, then those that find the row.
    pub(super) fn statement(
        &self,
        kind: u8,
        old: Option<Tuple>,
        new: Option<Tuple>,
    ) -> Result<(Shape, Vec<WireValue>), SqlError> {
        let described = &self.relation.columns;
        if old
            .iter()
            .chain(&new)
            .any(|row| row.len() != described.len())
        {
            return Err(malformed(
                "a row has another number of columns than its table",
            ));
        }
        let key = if kind == b'I' {
            Some(Vec::new())
        } else {
            self.local_key()?
        };
        let (mut columns, mut assigned, mut compared) =
            (Vec::with_capacity(described.len()), Vec::new(), Vec::new());
        for (at, (name, _)) in described.iter().enumerate() {
            let value =
                |row: &Option<Tuple>| row.as_ref().map(|row| row.get(at).cloned().flatten());
            let is_key = key.as_ref().is_none_or(|key| key.contains(&name.as_str()));
            let found_by = value(&old).or_else(|| value(&new)).filter(|_| is_key);
            if matches!(
                (&found_by, kind, value(&new)),
                (Some(None), ..) | (_, b'I', Some(None))
            ) {
                return Err(malformed(format_args!(
                    "it lacks the value of column \"{name}\""
                )));
            }
            // An update without an old row keeps its key.
            let new = value(&new).flatten().filter(|_| !is_key || old.is_some());
            let new = new.filter(|_| !is_generated(&self.table, name));
            let found_by = found_by.flatten();
            columns.push(ColumnUse {
                is_assigned: new.is_some(),
                has_value: found_by.as_ref().map(|own| own.bytes.is_some()),
            });
            assigned.extend(new);
            compared.extend(found_by.filter(|own| own.bytes.is_some()));
        }
        assigned.extend(compared);
        Ok((
            Shape {
                relation: self.relation.id,
                kind,
                rows: 1,
                columns,
            },
            assigned,
        ))
    }

    fn condition(&self, name: &str, parameter: Option<usize>, cx: &dyn EvalContext) -> String {
        let ty = self
            .table
            .position_of(name)
            .and_then(|at| self.table.columns.get(at))
            .map(|own| own.ty);
        let info = |oid: Oid| registry().type_info(oid);
        let element = ty.and_then(|ty| info(ty.oid)).and_then(|own| {
            if own.category == 'A' {
                info(own.element)
            } else {
                Some(own)
            }
        });
        let (name, is_text) = (
            in_quotes(name),
            element.is_some_and(|own| COMPARED_AS_TEXT.contains(&own.name)),
        );
        let extension = ty
            .and_then(|ty| ty.oid.extension())
            .and_then(|own| cx.types().member_qualifier(own));
        match (parameter, ty) {
            (None, _) => format!("{name} IS NOT DISTINCT FROM NULL"),
            (Some(number), Some(ty)) if is_text => format!(
                "{name}::text = ${number}::{}::text",
                format_type(ty, cx.types())
            ),
            (Some(number), _)
                if let Some(schema) = extension.filter(|_| {
                    element.is_some_and(|own| ty.is_some_and(|ty| own.oid == ty.oid))
                }) =>
            {
                format!("{name} OPERATOR({}.=) ${number}", in_quotes(schema))
            }
            // The operator would give the parameter another type than the column's, or more digits.
            (Some(number), Some(ty))
                if is_oid_alias(ty.oid)
                    || ty.oid.underlying_user_type().is_some()
                    || (ty.typmod >= 0 && ![Oid::VARCHAR, Oid::BPCHAR].contains(&ty.oid)) =>
            {
                format!("{name} = ${number}::{}", format_type(ty, cx.types()))
            }
            (Some(number), _) => format!("{name} = ${number}"),
        }
    }

    /// The text of the statement of a shape.
    pub(super) fn sql(&self, shape: &Shape, cx: &dyn EvalContext) -> Result<String, SqlError> {
        let columns = || {
            self.relation
                .columns
                .iter()
                .map(|(name, _)| name)
                .zip(&shape.columns)
        };
        let assigned = Vec::from_iter(
            columns()
                .filter(|(_, used)| used.is_assigned)
                .map(|(name, _)| in_quotes(name)),
        );
        let mut numbers = 1..;
        if shape.kind == b'I' {
            let mut row = |_| {
                format!(
                    "({})",
                    Vec::from_iter(
                        numbers
                            .by_ref()
                            .take(assigned.len())
                            .map(|number| format!("${number}"))
                    )
                    .join(", ")
                )
            };
            return Ok(match assigned.is_empty() {
                true => format!("INSERT INTO {} DEFAULT VALUES", self.name()),
                false => {
                    let rows = Vec::from_iter((0..shape.rows).map(&mut row)).join(", ");
                    format!(
                        "INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE VALUES {rows}",
                        self.name(),
                        assigned.join(", ")
                    )
                }
            });
        }
        let mut set = Vec::from_iter(
            assigned
                .iter()
                .zip(&mut numbers)
                .map(|(name, number)| format!("{name} = ${number}")),
        );
        if set.is_empty() {
            set.extend(
                columns()
                    .filter(|(name, _)| !is_generated(&self.table, name))
                    .take(1)
                    .map(|(name, _)| format!("{0} = {0}", in_quotes(name))),
            );
        }
        let compared = columns().filter_map(|(name, used)| Some((name, used.has_value?)));
        let conditions = compared.map(|(name, has_value)| {
            self.condition(name, has_value.then(|| numbers.next()).flatten(), cx)
        });
        let mut filter = Vec::from_iter(
            conditions.chain(
                ["true".to_owned()]
                    .into_iter()
                    .filter(|_| shape.columns.is_empty()),
            ),
        )
        .join(" AND ");
        let table = self.only();
        if self.local_key()?.is_none() {
            // Of several equal rows, the publisher has changed one.
            filter = match self.table.is_partitioned() {
                true => format!(
                    "(tableoid, ctid) = (SELECT tableoid, ctid FROM {table} WHERE {filter} LIMIT 1)"
                ),
                false => format!("ctid = (SELECT ctid FROM {table} WHERE {filter} LIMIT 1)"),
            };
        }
        Ok(match shape.kind {
            b'U' => format!("UPDATE {table} SET {} WHERE {filter}", set.join(", ")),
            _ => format!("DELETE FROM {table} WHERE {filter}"),
        })
    }

    /// The row of a change for a message, by the values that find it, or else by its new ones.
    pub(super) fn row_text(&self, shape: &Shape, parameters: &[WireValue]) -> String {
        /// As in PostgreSQL's errors of constraints.
        const VALUE_CHARS_MAX: usize = 64;
        let columns = || self.relation.columns.iter().zip(&shape.columns);
        let assigned = columns().filter(|(_, used)| used.is_assigned);
        let compared = columns().filter(|(_, used)| used.has_value == Some(true));
        let all = assigned
            .map(|(own, _)| (own, shape.kind == b'I'))
            .chain(compared.map(|(own, _)| (own, true)));
        let has_key = self.relation.columns.iter().any(|(_, is_key)| *is_key);
        let shown = all
            .zip(parameters)
            .filter(|(((_, is_key), is_shown), _)| *is_shown && (*is_key || !has_key));
        let text = |value: &WireValue| match (&value.bytes, value.format) {
            (None, _) => "null".to_owned(),
            (Some(bytes), pontoon_plan::result::Format::Text) => String::from_utf8_lossy(bytes)
                .chars()
                .take(VALUE_CHARS_MAX)
                .collect(),
            (Some(bytes), _) => bytes
                .iter()
                .take(VALUE_CHARS_MAX / 2)
                .fold("\\x".to_owned(), |text, byte| text + &format!("{byte:02x}")),
        };
        let (names, values): (Vec<_>, Vec<_>) = shown
            .map(|(((name, _), _), value)| (name.as_str(), text(value)))
            .unzip();
        format!("({})=({})", names.join(", "), values.join(", "))
    }
}
