//! CREATE, ALTER and DROP RULE, and ENABLE and DISABLE RULE.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::writes::rule_body::validate_rule;
use pontoon_catalog::desc::{Relation, TableDesc};
use pontoon_catalog::relations::rule::RuleDesc;
use pontoon_kv::Feature;
use pontoon_parse::ddl::rule::{RuleAction, RuleBody, RuleChange};
use pontoon_parse::ddl::trigger::TriggerMode;

use crate::execute::Ddl;

/// The name of the rule that PostgreSQL's catalog shows for the query of a view.
const VIEW_RULE: &str = "_RETURN";

pub(crate) fn rule_named<'t>(
    table: &'t mut TableDesc,
    name: &str,
) -> Result<&'t mut RuleDesc, SqlError> {
    let found = table.rules.iter_mut().find(|own| own.name == name);
    found.map(Arc::make_mut).ok_or_else(|| {
        let message = format!(
            "rule \"{name}\" for relation \"{}\" does not exist",
            table.name
        );
        SqlError::new(SqlState::UNDEFINED_OBJECT, message)
    })
}

fn check_name_is_free(table: &TableDesc, name: &str) -> Result<(), SqlError> {
    if name == VIEW_RULE {
        let message = format!(
            "non-view rule for \"{}\" must not be named \"{VIEW_RULE}\"",
            table.name
        );
        return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
    }
    if table.rules.iter().all(|own| own.name != name) {
        return Ok(());
    }
    let message = format!(
        "rule \"{name}\" for relation \"{}\" already exists",
        table.name
    );
    Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message))
}

/// The error for a change of the rule that stands for the query of a view.
fn view_rule_error(view: &TableDesc, action: &RuleAction) -> SqlError {
    let name = &view.name;
    match action {
        RuleAction::Drop { .. } => SqlError::new(
            SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
            format!("cannot drop rule {VIEW_RULE} on view {name} because view {name} requires it"),
        )
        .with_hint(format!("You can drop view {name} instead.")),
        RuleAction::Create { .. } | RuleAction::Rename(_) => SqlError::new(
            SqlState::INVALID_OBJECT_DEFINITION,
            "renaming an ON SELECT rule is not allowed",
        ),
    }
}

impl Ddl {
    pub(crate) async fn change_rule(&mut self, change: &RuleChange) -> Result<(), SqlError> {
        let (name, action) = (&change.name, &change.action);
        let may_be_missing = matches!(action, RuleAction::Drop { if_exists: true });
        let table = match self.find(&change.table)? {
            Some(Relation::Table(table) | Relation::View(table)) => table,
            Some(other) => {
                let message = format!("relation \"{}\" cannot have rules", other.name());
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            None if may_be_missing => {
                let message = self.missing("relation", &change.table).0.message;
                self.notice(
                    SqlState::SUCCESSFUL_COMPLETION,
                    format!("{message}, skipping"),
                );
                return Ok(());
            }
            None => return Err(self.missing("relation", &change.table)),
        };
        let mut new = TableDesc::clone(&table);
        match action {
            RuleAction::Create { replace, body } => {
                self.add_rule(&mut new, name, *replace, body).await?;
            }
            _ if name == VIEW_RULE && table.view.is_some() => {
                return Err(view_rule_error(&table, action));
            }
            RuleAction::Rename(to) => {
                rule_named(&mut new, name)?.name.clone_from(to);
                check_name_is_free(&table, to)?;
            }
            RuleAction::Drop { .. } => match rule_named(&mut new, name) {
                Ok(rule) => return self.remove_holder(table.oid, rule.oid),
                Err(missing) if may_be_missing => {
                    let message = format!("{}, skipping", missing.message);
                    self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
                    return Ok(());
                }
                Err(missing) => return Err(missing),
            },
        }
        new.rules.sort_by(|a, b| a.name.cmp(&b.name));
        self.change.put_table(new).map(drop)
    }

    async fn add_rule(
        &mut self,
        table: &mut TableDesc,
        name: &str,
        replace: bool,
        body: &RuleBody,
    ) -> Result<(), SqlError> {
        self.require_feature(Feature::Rules)?;
        if table.is_materialized() {
            let message = "rules on materialized views are not supported";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let catalog = self.change.snapshot_so_far();
        let returns = (self.runner).with_bind_context(&catalog, |cx| validate_rule(cx, body))?;
        let stored = self.held_query(table, &body.text)?;
        let is_replaced = |own: &mut Arc<RuleDesc>| replace && own.name == name;
        let old = table.rules.extract_if(.., is_replaced).next();
        check_name_is_free(table, name)?;
        let (oid, mode, comment) = match old {
            Some(old) => (old.oid, old.mode, old.comment.clone()),
            None => (self.new_oid().await?, TriggerMode::Origin, None),
        };
        table.rules.push(Arc::new(RuleDesc {
            oid,
            name: name.to_owned(),
            event: body.event,
            is_instead: body.is_instead,
            has_condition: body.condition.is_some(),
            returns,
            mode,
            body: stored,
            comment,
        }));
        Ok(())
    }

    pub(crate) fn enable_rule(
        &mut self,
        table: &TableDesc,
        name: &str,
        mode: TriggerMode,
    ) -> Result<(), SqlError> {
        let mut new = table.clone();
        rule_named(&mut new, name)?.mode = mode;
        self.change.put_table(new).map(drop)
    }
}
