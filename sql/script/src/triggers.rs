//! Prints the triggers and rules of a relation. A partition gets the row triggers of its parent, and keeps only their modes
//! and comments.

use pontoon_base::error::SqlError;
use pontoon_base::keywords::quoted;
use pontoon_catalog::desc::TableDesc;
use pontoon_parse::ddl::trigger::TriggerMode;
use pontoon_types::context::catalog::CatalogFunction;

use super::order::{Entry, Section};
use super::printer::{Printer, name_of};

impl Printer<'_> {
    /// Whether DISABLE TRIGGER ALL applies to the constraints of a table. No statement disables only some of them,
    /// so a constraint that was added later enables all.
    fn has_disabled_constraints(&self, table: &TableDesc) -> bool {
        if table.disabled_constraints.is_empty() || !table.has_checks_after_write() {
            return false;
        }
        let deferrable = table
            .indexes
            .iter()
            .filter(|own| own.deferral.is_deferrable());
        let referring = self.catalog.references_to(table).map(|(_, key)| key);
        let keys = table
            .foreign_keys
            .iter()
            .chain(referring)
            .map(|key| key.oid);
        keys.chain(deferrable.filter_map(|own| own.constraint))
            .all(|constraint| !table.is_constraint_enabled(constraint))
    }

    pub(super) fn rules(&mut self, table: &TableDesc) -> Result<(), SqlError> {
        for rule in &table.rules {
            let (relation, name) = (name_of(table), quoted(&rule.name));
            let create = self.definition(CatalogFunction::RuleDefinition, rule.oid)?;
            let mut statements = vec![create.trim_end_matches(';').to_owned()];
            if rule.mode != TriggerMode::Origin {
                let mode = rule.mode.keywords();
                statements.push(format!("ALTER TABLE {relation} {mode} RULE {name}"));
            }
            let used = [self.used_by(&rule.body.sql), rule.body.depends.clone()].concat();
            self.create(Section::Triggers, rule.oid, statements, used);
            self.comment(
                &format!("RULE {name} ON {relation}"),
                rule.comment.as_deref(),
            );
        }
        Ok(())
    }

    pub(super) fn triggers(&mut self, table: &TableDesc) -> Result<(), SqlError> {
        let (relation, is_alone) = (name_of(table), self.parents(table).is_empty());
        let (mut actions, mut initial) = (Vec::new(), TriggerMode::Origin);
        if self.has_disabled_constraints(table) {
            actions.push("DISABLE TRIGGER ALL".to_owned());
            initial = TriggerMode::Disabled;
        }
        for trigger in &table.triggers {
            let name = quoted(&trigger.name);
            if trigger.parent.is_none() || is_alone {
                let statement = self.definition(CatalogFunction::TriggerDefinition, trigger.oid)?;
                let used = trigger.required_types().chain(trigger.referenced);
                self.create(
                    Section::Triggers,
                    trigger.oid,
                    vec![statement],
                    used.chain([table.oid]),
                );
            }
            let mode = trigger.mode.keywords();
            actions.extend((trigger.mode != initial).then(|| format!("{mode} TRIGGER {name}")));
            self.comment(
                &format!("TRIGGER {name} ON {relation}"),
                trigger.comment.as_deref(),
            );
            if let Some((constraint, name)) = &trigger.constraint {
                self.constraint_comment(table, *constraint, name);
            }
        }
        if !actions.is_empty() {
            let alter = |action: &String| format!("ALTER TABLE ONLY {relation} {action}");
            let statements = actions.iter().map(alter).collect();
            self.entries
                .push(Entry::new(Section::Properties, statements));
        }
        Ok(())
    }
}
