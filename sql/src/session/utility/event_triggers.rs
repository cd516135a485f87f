//! Fires the event triggers of a schema change, within its transaction.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::privileges::AclClass;
use pontoon_bind::routines::user_function::FunctionCalls;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::names;
use pontoon_parse::ddl::access::{AccessChange, GrantTarget};
use pontoon_parse::ddl::event_trigger::{fires_events, kind_in_tag};
use pontoon_parse::ddl::function::FunctionChange;
use pontoon_parse::statement::{AlterAction, Name, ObjectKind, SchemaChange};
use pontoon_pg_catalog::events::Command;
use pontoon_types::defined::user_function::{EventRows, TriggerCall};
use pontoon_types::{Datum, FunctionDesc, Oid};

use crate::session::functions::calls::Nesting;
use crate::session::state::Session;

const START: &str = "ddl_command_start";
const DROP: &str = "sql_drop";
const END: &str = "ddl_command_end";

/// The kind of the objects of GRANT or REVOKE; `None` for databases, which all share.
fn granted_kind(target: &GrantTarget) -> Option<&'static str> {
    let (GrantTarget::Objects(class, _)
    | GrantTarget::InSchemas(class, _)
    | GrantTarget::Future(class, ..)) = target
    else {
        return Some(match target {
            GrantTarget::Domains(_) => "DOMAIN",
            GrantTarget::LargeObjects(_) => "LARGE OBJECT",
            _ => "FUNCTION",
        });
    };
    let [one, many] = match class {
        AclClass::Relation | AclClass::Column => ["TABLE", "TABLES"],
        AclClass::Sequence => ["SEQUENCE", "SEQUENCES"],
        AclClass::Function => ["FUNCTION", "FUNCTIONS"],
        AclClass::Type => ["TYPE", "TYPES"],
        AclClass::Schema => ["SCHEMA", "SCHEMAS"],
        AclClass::LargeObject => ["LARGE OBJECT", "LARGE OBJECTS"],
        AclClass::Database => return None,
    };
    Some(if matches!(target, GrantTarget::Future(..)) {
        many
    } else {
        one
    })
}

/// The tag of a statement that fires event triggers, and the kind of its objects.
fn tag_and_kind(statement: &SchemaChange) -> Option<(&'static str, &'static str)> {
    let tag = match statement {
        SchemaChange::AlterTable(alter) => match alter.kind {
            ObjectKind::View => "ALTER VIEW",
            ObjectKind::MaterializedView => "ALTER MATERIALIZED VIEW",
            ObjectKind::Index => "ALTER INDEX",
            ObjectKind::Sequence => "ALTER SEQUENCE",
            _ => "ALTER TABLE",
        },
        SchemaChange::Access(change) => match &**change {
            AccessChange::Privileges(_, target, _) => {
                return Some((change.tag(), granted_kind(target)?));
            }
            AccessChange::DropOwned(..) | AccessChange::LargeObjectOwner(..) => change.tag(),
            _ => return None,
        },
        other => other.name(),
    };
    let kind = match tag {
        "CREATE TABLE AS" | "SELECT INTO" | "UNDROP TABLE" => "TABLE",
        tag => kind_in_tag(tag).unwrap_or_default(),
    };
    fires_events(tag).then_some((tag, kind))
}

/// The names of what a statement drops.
fn dropped_names(statement: &SchemaChange) -> Vec<String> {
    let last = |name: &Name| names::parts(name).pop().unwrap_or_default();
    match statement {
        SchemaChange::Drop(drop) => drop.names.iter().map(last).collect(),
        SchemaChange::Function(change)
            if let FunctionChange::Drop { signatures, .. } = &**change =>
        {
            signatures.iter().map(|own| last(&own.name)).collect()
        }
        SchemaChange::Rule(change) => vec![change.name.clone()],
        SchemaChange::Policy(change) => vec![change.name.clone()],
        SchemaChange::Trigger(change) => vec![change.name.clone()],
        SchemaChange::Replication(change) => vec![change.name.clone()],
        SchemaChange::AlterTable(alter) => {
            Vec::from_iter(alter.actions.iter().filter_map(|action| match action {
                AlterAction::DropColumn { name, .. } | AlterAction::DropConstraint { name, .. } => {
                    Some(name.value.clone())
                }
                _ => None,
            }))
        }
        _ => Vec::new(),
    }
}

/// The relation that ALTER or REFRESH names.
fn altered_relation(
    statement: &SchemaChange,
    catalog: &CatalogSnapshot,
    path: &[String],
) -> Option<Oid> {
    let name = match statement {
        SchemaChange::AlterTable(alter) => &alter.name,
        SchemaChange::AlterSequence(alter) => &alter.name,
        SchemaChange::Refresh(refresh) => &refresh.name,
        _ => return None,
    };
    let (schema, name) = names::split(catalog, name).ok()?;
    names::find(catalog, path, schema.as_deref(), &name).map(|own| own.oid())
}

impl Session {
    /// The triggers that fire for an event of a command, in the order of their names.
    fn event_triggers(
        &self,
        catalog: &CatalogSnapshot,
        [event, tag]: [&str; 2],
    ) -> Vec<Arc<FunctionDesc>> {
        if self.shared.values().value("event_triggers") == Some("off") {
            return Vec::new();
        }
        let own_mode = if self.shared.values().is_replica {
            'R'
        } else {
            'O'
        };
        let fires = |desc: &&Arc<FunctionDesc>| {
            desc.as_event_trigger().is_some_and(|own| {
                own.event == event
                    && [own_mode, 'A'].contains(&own.mode)
                    && (own.tags.is_empty() || own.tags.iter().any(|own| own == tag))
            })
        };
        let mut all = Vec::from_iter(catalog.non_routines.values().filter(fires).cloned());
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    /// Whether a trigger may fire after the statement.
    pub(super) fn has_end_events(
        &self,
        statement: &SchemaChange,
        catalog: &CatalogSnapshot,
    ) -> bool {
        let fires = |tag, event| !self.event_triggers(catalog, [event, tag]).is_empty();
        tag_and_kind(statement).is_some_and(|(tag, _)| fires(tag, DROP) || fires(tag, END))
    }

    /// Returns whether a trigger has fired, which may have changed the catalog.
    pub(super) async fn fire_start_event(
        &mut self,
        statement: &SchemaChange,
        catalog: &CatalogSnapshot,
    ) -> Result<bool, SqlError> {
        let Some((tag, _)) = tag_and_kind(statement) else {
            return Ok(false);
        };
        let triggers = self.event_triggers(catalog, [START, tag]);
        Box::pin(self.fire(&triggers, [START, tag], EventRows::Commands(Vec::new()))).await?;
        Ok(!triggers.is_empty())
    }

    /// The two catalogs differ in the changes of the statement alone.
    pub(super) async fn fire_end_events(
        &mut self,
        statement: &SchemaChange,
        [before, after]: &[Arc<CatalogSnapshot>; 2],
    ) -> Result<(), SqlError> {
        let Some((tag, kind)) = tag_and_kind(statement) else {
            return Ok(());
        };
        let (runner, _) = self.catalog_for_lookup().await?;
        let (on_drop, on_end) = (
            self.event_triggers(after, [DROP, tag]),
            self.event_triggers(after, [END, tag]),
        );
        let (dropped, commands) = {
            let [old, new] = [before, after].map(|catalog| runner.eval(catalog));
            let command = Command {
                tag,
                kind,
                names: dropped_names(statement),
                relation: altered_relation(statement, before, &runner.values.search_path),
                before: (before, &*old),
                after: (after, &*new),
            };
            (
                (!on_drop.is_empty()).then(|| command.dropped_rows()),
                (!on_end.is_empty()).then(|| command.command_rows()),
            )
        };
        if let Some(rows) = dropped.filter(|rows| !rows.is_empty()) {
            Box::pin(self.fire(&on_drop, [DROP, tag], EventRows::Dropped(rows))).await?;
        }
        let rows = EventRows::Commands(commands.unwrap_or_default());
        Box::pin(self.fire(&on_end, [END, tag], rows)).await
    }

    async fn fire(
        &mut self,
        triggers: &[Arc<FunctionDesc>],
        event_and_tag: [&str; 2],
        rows: EventRows,
    ) -> Result<(), SqlError> {
        let (rows, variables) = (Arc::new(rows), event_and_tag.map(Datum::text));
        for (trigger, own) in triggers
            .iter()
            .filter_map(|desc| Some((desc.oid, desc.as_event_trigger()?)))
        {
            let (mut runner, catalog) = self.catalog_for_lookup().await?;
            // An earlier trigger may have dropped it.
            if !catalog.functions.contains_key(&own.function) {
                continue;
            }
            let nesting = Nesting {
                event_rows: Some(Arc::clone(&rows)),
                ..self.nesting_within(None)
            };
            let caller = self.begin_calls(&mut runner, nesting, FunctionCalls::Volatile)?;
            runner
                .eval(&catalog)
                .user_code()?
                .call_trigger(&TriggerCall {
                    trigger,
                    function: own.function,
                    row_type: Oid::TEXT,
                    rows: &variables,
                    variables: &[],
                    tables: Vec::new(),
                })?;
            self.end_calls(&caller);
        }
        Ok(())
    }
}
