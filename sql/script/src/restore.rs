//! The script that restores single tables into an existing database, the *target*.
//!
//! Objects of the source and the target match by name, since the two may be unrelated. The script uses what the
//! target has as it is, and creates what the tables need and the target lacks, except for other tables.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::keywords::quoted;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{CatalogSnapshot, ColumnDesc, RelationKind, TableDesc};
use pontoon_catalog::relations::foreign_key::{ForeignKeyDesc, compared_types};
use pontoon_engine::Engine;
use pontoon_engine::run::Runner;
use pontoon_types::Oid;
use pontoon_types::format_type::without_typmod;
use pontoon_types::registry::EvalContext;

use super::order::{SchemaScript, sorted};
use super::printer::{Printer, RowValidation, name_of, script_runner};
use super::rename::{TableChoice, renamed};
use super::selection::with_partitions;
use super::sequences::SequencePositions;

/// The result of [`table_script`].
#[derive(Debug)]
pub struct TableScript {
    pub script: SchemaScript,
    /// Each restored table that holds rows, partitions too: its OID in the source, and its quoted and qualified name
    /// in the target.
    pub names: Vec<(Oid, String)>,
    /// What the script creates beside the tables, and where they differ from those of the source.
    pub notices: Vec<String>,
    /// The statements that the rows may fail, by their text.
    pub validations: BTreeMap<String, RowValidation>,
}

/// The statements that create the `chosen` tables of `source`, with their partitions, in the database `target`.
/// They can run in one transaction.
///
/// # Errors
/// `42P07` if the name of a table is taken, `42809` for another kind of relation, `42712` for a table that is chosen
/// under two names, and `42P01` if the tables need another that is neither chosen nor in the target.
pub fn table_script<'a>(
    engine: &'a Arc<Engine>,
    source: &'a Arc<CatalogSnapshot>,
    positions: &'a SequencePositions,
    chosen: &'a [TableChoice],
    target: &'a Arc<CatalogSnapshot>,
) -> BoxFuture<'a, Result<TableScript, SqlError>> {
    Box::pin(async move {
        let (runner, mut notices) = (script_runner(engine).await?, Vec::new());
        let source = &Arc::new(renamed(source, chosen, target, &mut notices)?);
        let chosen = with_partitions(source, chosen.iter().map(|choice| choice.oid));
        let tables = Vec::from_iter(chosen.iter().filter_map(|oid| source.tables.get(oid)));
        let mut comparison = Comparison::new(&runner, source, target, notices);
        let mut printer = Printer::new(&runner, source);
        (printer.target, printer.chosen) = (Some(&**target), Some(&chosen));
        for table in &tables {
            comparison.links(table, &mut printer);
        }
        printer
            .with_needs(&chosen, positions, &mut |oid| comparison.is_created(oid))
            .await?;
        let roles = comparison.missing_roles(&printer);
        let mut script = sorted(printer.entries);
        script.before_rows.splice(..0, roles);
        let stored = tables.iter().filter(|table| !table.is_partitioned());
        Ok(TableScript {
            script,
            names: stored.map(|table| (table.oid, name_of(table))).collect(),
            notices: comparison.notices,
            validations: printer.validations,
        })
    })
}

/// Looks up the objects of the source in the target.
struct Comparison<'a> {
    source: &'a CatalogSnapshot,
    target: &'a CatalogSnapshot,
    source_eval: Arc<dyn EvalContext>,
    target_eval: Arc<dyn EvalContext>,
    /// The kind and the signature of each function, operator, cast and object of text search in the target.
    functions: BTreeSet<String>,
    notices: Vec<String>,
}

impl<'a> Comparison<'a> {
    fn new(
        runner: &Runner,
        source: &'a Arc<CatalogSnapshot>,
        target: &'a Arc<CatalogSnapshot>,
        notices: Vec<String>,
    ) -> Self {
        let target_eval = runner.eval(target);
        let functions = target.functions.values();
        Self {
            source,
            target,
            functions: functions
                .map(|own| own.description(target_eval.types()))
                .collect(),
            source_eval: runner.eval(source),
            target_eval,
            notices,
        }
    }

    /// The object of the source that has an OID; `None` for a built-in one.
    fn object(&self, oid: Oid) -> Option<Securable> {
        let source = self.source;
        (source.relation(oid).map(Securable::from))
            .or_else(|| source.types.get(&oid).cloned().map(Securable::Type))
            .or_else(|| source.functions.get(&oid).cloned().map(Securable::Function))
            .or_else(|| {
                source
                    .collations
                    .get(&oid)
                    .cloned()
                    .map(Securable::Collation)
            })
            .or_else(|| {
                source
                    .extensions
                    .get(&oid)
                    .cloned()
                    .map(Securable::Extension)
            })
            .or_else(|| source.schemas.get(&oid).cloned().map(Securable::Schema))
    }

    /// Whether the script creates an object that the tables need, which it does if the target lacks it.
    fn is_created(&mut self, oid: Oid) -> Result<bool, SqlError> {
        let Some(object) = self.object(oid) else {
            return Ok(false);
        };
        let (target, (kind, name)) = (self.target, object.kind_and_name());
        let schema = object
            .schema()
            .and_then(|oid| self.source.schemas.get(&oid));
        let there = schema.and_then(|own| target.schema_named(&own.name));
        let mut shown = match schema {
            Some(schema) => format!("{kind} \"{}.{name}\"", schema.name),
            None => format!("{kind} \"{name}\""),
        };
        let exists = match &object {
            Securable::Schema(_) => target.schema_named(name).is_some(),
            Securable::Extension(_) => target.has_extension(oid),
            Securable::Function(function) => {
                shown = function.description(self.source_eval.types());
                self.functions.contains(&shown)
            }
            Securable::Collation(_) => {
                there.is_some_and(|own| target.collation_in(own, name).is_some())
            }
            Securable::Type(_) | Securable::Relation(_) | Securable::Sequence(_) => {
                let find = |own| {
                    target
                        .relation_in(own, name)
                        .or_else(|| target.type_in(own, name))
                };
                there.and_then(find).is_some()
            }
            Securable::Database(_) | Securable::Replication(_) | Securable::LargeObject(_) => true,
        };
        if exists {
            return Ok(false);
        }
        if let Securable::Relation(table) = &object
            && table.kind == RelationKind::Table
        {
            return Err(SqlError::new(
                SqlState::UNDEFINED_TABLE,
                format!("{shown} does not exist"),
            )
            .with_detail(
                "A column, a policy, a rule, a trigger or a function of the restored tables needs it.",
            )
            .with_hint("Restore or create it too."));
        }
        self.notices
            .push(format!("{shown} does not exist and is created"));
        Ok(true)
    }

    /// CREATE ROLE for each role that the script names and the target lacks. It gets no attributes, since the
    /// target may have dropped it on purpose.
    fn missing_roles(&mut self, printer: &Printer<'_>) -> Vec<String> {
        let mut statements = Vec::new();
        for role in printer
            .roles
            .iter()
            .filter_map(|oid| self.source.roles.get(*oid))
        {
            if self.target.roles.named(&role.name).is_err() {
                let name = &role.name;
                statements.push(format!("CREATE ROLE {}", quoted(name)));
                self.notices
                    .push(format!("role \"{name}\" is created with NOLOGIN"));
            }
        }
        statements
    }

    /// Decides about the links of a table to those that are not restored: its parents and its foreign keys.
    fn links(&mut self, table: &TableDesc, printer: &mut Printer<'_>) {
        let name = &table.name;
        for parent in self
            .source
            .parents_of(table)
            .filter(|own| !printer.is_chosen(own.oid))
        {
            let parent = &parent.name;
            self.notices.push(format!(
                "table \"{name}\" is restored without its parent \"{parent}\""
            ));
        }
        let is_in_tree = !printer.parents(table).is_empty();
        for key in &table.foreign_keys {
            if printer.is_chosen(key.parent) {
                continue;
            }
            let outcome = if self.has_referenced_key(table, key) {
                printer.keys_to_target.insert(key.oid);
                match table.is_partitioned() {
                    true => "is restored as NOT VALID, and only on the partitions",
                    false => "is restored as NOT VALID",
                }
            } else {
                "is not restored because its referenced key does not exist"
            };
            if !is_in_tree || table.inheritance.attached_to(key.oid).is_none() {
                let key = &key.name;
                self.notices.push(format!(
                    "foreign key constraint \"{key}\" of table \"{name}\" {outcome}"
                ));
            }
        }
    }

    /// Whether the target has the table that a foreign key refers to, with a unique key on columns that fit.
    fn has_referenced_key(&self, child: &TableDesc, key: &ForeignKeyDesc) -> bool {
        let find = |old: &'a Arc<TableDesc>| {
            let oid = self
                .target
                .relation_in(self.target.schema_named(&old.schema_name)?, &old.name)?;
            Some((
                old,
                self.target
                    .tables
                    .get(&oid)
                    .filter(|own| own.view.is_none())?,
            ))
        };
        let Some((old, parent)) = self.source.tables.get(&key.parent).and_then(find) else {
            return false;
        };
        let positions = parent.positions_like(old, &key.parent_columns);
        let mut pairs = child
            .columns_at(&key.columns)
            .zip(parent.columns_at(&positions));
        let wanted = BTreeSet::from_iter(positions.iter().copied());
        positions.len() == key.columns.len()
            && pairs.all(|(own, referenced)| self.are_comparable(own, referenced))
            && parent.indexes.iter().any(|index| {
                index.is_unique_not_deferrable()
                    && parent.is_valid_index(index)
                    && !index.is_partial_or_has_expressions()
                    && BTreeSet::from_iter(index.positions()) == wanted
            })
    }

    /// Whether a foreign key can compare a column of the source with one of the target.
    fn are_comparable(&self, own: &ColumnDesc, referenced: &ColumnDesc) -> bool {
        let (own, referenced) = (own.ty.oid, referenced.ty.oid);
        match own.underlying_user_type() {
            Some(_) => {
                without_typmod(own, self.source_eval.types())
                    == without_typmod(referenced, self.target_eval.types())
            }
            None => compared_types(referenced, own).is_some(),
        }
    }
}
