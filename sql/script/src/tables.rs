//! Prints tables: their columns, their links to parents, and their parameters.
//!
//! As in a dump, a partition is created alone and then attached, which keeps the order of its columns. A child
//! of INHERITS lists only its own columns, so those of its parents come first.

use pontoon_base::error::SqlError;
use pontoon_base::keywords::quoted;
use pontoon_catalog::desc::{ColumnDesc, TableDesc};
use pontoon_catalog::relations::placement::{
    LEADERS, PLACEMENT, REPLICAS, RETENTION, TENANT_GROUP,
};
use pontoon_types::context::catalog::{CatalogFunction, PartitionProperty};
use pontoon_types::{Oid, PgType};

use super::constraints::storage_index;
use super::order::{Entry, Prerequisite, Section};
use super::printer::{Printer, lines, list, name_of, parameter_list, with_clause};

/// The WITH clause of a table, and the statement that sets the parameters from the first that PostgreSQL lacks.
/// So PostgreSQL refuses only that statement.
pub(super) fn storage_parameters(table: &TableDesc) -> (String, Option<String>) {
    let is_of_pontoon = |option: &String| {
        let name = option.split_once('=').map_or("", |(name, _)| name);
        [REPLICAS, PLACEMENT, LEADERS, RETENTION, TENANT_GROUP].contains(&name)
    };
    let first = table.options.iter().position(is_of_pontoon);
    match first.map(|at| table.options.split_at(at)) {
        Some((common, rest)) => {
            let set = format!(
                "ALTER TABLE {} SET {}",
                name_of(table),
                parameter_list(rest)
            );
            (with_clause(common), Some(set))
        }
        None => (with_clause(&table.options), None),
    }
}

fn alter_column(table: &TableDesc, column: &ColumnDesc, action: &str) -> String {
    let (table, column) = (name_of(table), quoted(&column.name));
    format!("ALTER TABLE ONLY {table} ALTER COLUMN {column} {action}")
}

/// The columns of `parents` from which a child inherits `column`.
fn sources<'t>(parents: &[&'t TableDesc], column: &ColumnDesc) -> Vec<&'t ColumnDesc> {
    let source = |parent: &&'t TableDesc| parent.columns.get(parent.position_of(&column.name)?);
    parents.iter().filter_map(source).collect()
}

/// The parts of a CREATE TABLE.
struct TableDefinition {
    /// The columns and constraints.
    elements: Vec<String>,
    /// The statements that follow it directly.
    corrections: Vec<String>,
    /// The objects that must exist before it.
    used: Vec<Oid>,
}

impl Printer<'_> {
    pub(super) fn table(&mut self, table: &TableDesc) -> Result<(), SqlError> {
        let (name, mut parents) = (name_of(table), self.parents(table));
        if table.is_partition()
            && let Some(parent) = parents.pop()
        {
            self.attachment(table, parent)?;
        }
        let mut definition = TableDefinition {
            elements: Vec::new(),
            corrections: Vec::new(),
            used: parents.iter().map(|parent| parent.oid).collect(),
        };
        for (_, column) in table.live_columns() {
            self.column(table, column, &parents, &mut definition);
        }
        let constraints = self.initial_constraints(table, &mut definition.used)?;
        definition.elements.extend(constraints);
        let unlogged = if table.tuning.is_unlogged {
            "UNLOGGED "
        } else {
            ""
        };
        let mut text = format!(
            "CREATE {unlogged}TABLE {name} {}",
            lines(definition.elements)
        );
        if !parents.is_empty() {
            text += &format!(" INHERITS ({})", list(parents.into_iter().map(name_of)));
        }
        if let Some(key) = &table.inheritance.key {
            let function = CatalogFunction::Partition(PartitionProperty::Key);
            text.extend([" PARTITION BY ", &self.definition(function, table.oid)?]);
            for key in &key.columns {
                definition.used.extend(key.collation);
                definition.used.extend(key.class.and_then(Oid::extension));
            }
        }
        let (with, set) = storage_parameters(table);
        let mut statements = vec![text + &with];
        statements.extend(definition.corrections.into_iter().chain(set));
        if let Some(ty) = table.of_type {
            let ty = self.type_name(PgType::new(ty));
            statements.push(format!("ALTER TABLE {name} OF {ty}"));
        }
        let mut entry = Entry::new(Section::Tables, statements);
        for object in storage_index(table)
            .map(|key| key.oid)
            .into_iter()
            .chain([table.oid])
        {
            entry.creates(object);
        }
        entry
            .uses(definition.used)
            .uses(table.of_type)
            .uses([table.schema]);
        entry.uses(
            table
                .partition_sql()
                .flat_map(|sql| self.used_by(&sql.text)),
        );
        self.entries.push(entry);
        self.relation_parts("TABLE", table)
    }

    /// The name, the type and the collation of a column.
    pub(super) fn typed_column(&self, column: &ColumnDesc) -> String {
        let ty = self.collated_type(column.declared_type(), column.collation);
        format!("{} {ty}", quoted(&column.name))
    }

    /// Adds a column of a table that INHERITS from `parents`.
    fn column(
        &mut self,
        table: &TableDesc,
        column: &ColumnDesc,
        parents: &[&TableDesc],
        definition: &mut TableDefinition,
    ) {
        let (sources, mut text) = (sources(parents, column), self.typed_column(column));
        definition.used.extend(column.required_types());
        if let Some(sql) = &column.generated {
            if sources.iter().all(|source| source.generated.is_none()) {
                let kind = if column.tuning.is_virtual {
                    "VIRTUAL"
                } else {
                    "STORED"
                };
                text += &format!(" GENERATED ALWAYS AS ({}) {kind}", self.expression(sql));
            }
        } else if let Some(sql) = column
            .default
            .as_ref()
            .filter(|_| column.identity.is_none())
        {
            // A child would inherit the default, which may conflict with that of another parent.
            let is_passed_on = !table.is_partitioned() && table.has_children();
            if sources.is_empty() && !is_passed_on && self.is_self_contained(sql) {
                text.extend([" DEFAULT ", &self.expression(sql)]);
                definition.used.extend(self.used_by(sql));
            } else {
                self.later_default(table, column, sql);
            }
        }
        let inherited = &table.inheritance.inherited_columns;
        let is_listed = sources.is_empty() || !inherited.contains(&column.attnum);
        if is_listed {
            let name = column
                .tuning
                .not_null_name
                .as_ref()
                .filter(|_| column.not_null);
            text.extend(name.map(|name| format!(" CONSTRAINT {}", quoted(name))));
            text.extend(column.not_null.then_some(" NOT NULL"));
            definition.elements.push(text);
        }
        let is_not_null = (is_listed && column.not_null) || sources.iter().any(|own| own.not_null);
        if is_not_null != column.not_null {
            let action = if column.not_null {
                "SET NOT NULL"
            } else {
                "DROP NOT NULL"
            };
            definition
                .corrections
                .push(alter_column(table, column, action));
        }
    }

    pub(super) fn later_default(&mut self, table: &TableDesc, column: &ColumnDesc, sql: &str) {
        let action = format!("SET DEFAULT {}", self.expression(sql));
        let statement = alter_column(table, column, &action);
        self.add_using(Section::Defaults, statement, self.used_by(sql));
    }

    fn attachment(&mut self, partition: &TableDesc, parent: &TableDesc) -> Result<(), SqlError> {
        let (key, bound) = (parent.inheritance.key.as_ref())
            .zip(partition.inheritance.bound.as_ref())
            .ok_or_else(|| SqlError::internal("the parent of a partition has no key"))?;
        let statement = format!(
            "ALTER TABLE ONLY {} ATTACH PARTITION {} {}",
            name_of(parent),
            name_of(partition),
            bound.text(&key.types(parent), &*self.eval)
        );
        let mut entry = Entry::new(Section::Attachments, vec![statement]);
        entry.provides.push(Prerequisite::Attachment(partition.oid));
        // Without the key that its parent has from the start, the partition would get one with a new name.
        let key =
            storage_index(parent).and_then(|own| partition.inheritance.attached_under(own.oid));
        entry.uses([parent.oid, partition.oid]).uses(key);
        self.entries.push(entry);
        Ok(())
    }

    /// All that follows the creation of a table or a view. `kind` is its keyword.
    pub(super) fn relation_parts(&mut self, kind: &str, table: &TableDesc) -> Result<(), SqlError> {
        let subject = format!("{kind} {}", name_of(table));
        self.owner(&subject, table.owner);
        self.relation_grants(table);
        self.relation_comments(&subject, table);
        self.tuning(table);
        self.later_checks(table)?;
        self.indexes(table)?;
        // A table that the chosen ones only need gets nothing that draws in further tables.
        if self.is_chosen(table.oid) || table.view.is_some() {
            self.foreign_keys(table)?;
            self.triggers(table)?;
            self.rules(table)?;
            self.policies(table)?;
        }
        Ok(())
    }

    pub(super) fn relation_comments(&mut self, subject: &str, table: &TableDesc) {
        self.comment(subject, table.comment.as_deref());
        for (_, column) in table
            .live_columns()
            .filter(|(_, own)| own.comment.is_some())
        {
            let subject = format!("COLUMN {}.{}", name_of(table), quoted(&column.name));
            self.comment(&subject, column.comment.as_deref());
        }
    }

    /// The properties that only PostgreSQL acts on.
    fn tuning(&mut self, table: &TableDesc) {
        for (_, column) in table.live_columns() {
            let own = &column.tuning;
            let storage = own.storage.map(|code| match code {
                'p' => "PLAIN",
                'm' => "MAIN",
                'e' => "EXTERNAL",
                _ => "EXTENDED",
            });
            let compression = own
                .compression
                .map(|code| if code == 'l' { "lz4" } else { "pglz" });
            let actions = [
                (own.statistics_target).map(|target| format!("SET STATISTICS {target}")),
                storage.map(|name| format!("SET STORAGE {name}")),
                compression.map(|name| format!("SET COMPRESSION {name}")),
                (!own.options.is_empty()).then(|| format!("SET {}", parameter_list(&own.options))),
            ];
            for action in actions.into_iter().flatten() {
                self.add(Section::Properties, alter_column(table, column, &action));
            }
        }
        let index = |oid| {
            let found = table
                .indexes
                .iter()
                .find(|own| Some(own.oid) == oid && !own.is_building);
            found.map(|own| quoted(&own.name))
        };
        let identity = match table.tuning.replica_identity {
            Some('f') => Some("FULL".to_owned()),
            Some('n') => Some("NOTHING".to_owned()),
            _ => index(table.tuning.replica_identity_index).map(|own| format!("USING INDEX {own}")),
        };
        let actions = [
            identity.map(|identity| format!("REPLICA IDENTITY {identity}")),
            index(table.tuning.clustered_index).map(|name| format!("CLUSTER ON {name}")),
        ];
        for action in actions.into_iter().flatten() {
            let statement = format!("ALTER TABLE ONLY {} {action}", name_of(table));
            self.add(Section::Properties, statement);
        }
        for index in table.indexes.iter().filter(|own| !own.is_building) {
            for (number, key) in (1..).zip(&index.columns) {
                if let Some(target) = key
                    .expression
                    .as_ref()
                    .and_then(|own| own.statistics_target)
                {
                    let name = format!("{}.{}", quoted(&table.schema_name), quoted(&index.name));
                    let statement =
                        format!("ALTER INDEX {name} ALTER COLUMN {number} SET STATISTICS {target}");
                    self.add(Section::Properties, statement);
                }
            }
        }
    }
}
