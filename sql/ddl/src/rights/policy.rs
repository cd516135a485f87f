//! CREATE, ALTER and DROP POLICY.

use std::sync::Arc;

use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_bind::rights::policy::validate_condition;
use pontoon_catalog::access::policy::{PolicyDesc, StoredCondition};
use pontoon_catalog::desc::{Relation, TableDesc};
use pontoon_catalog::names::quote_qualified;
use pontoon_parse::ddl::access::RoleName;
use pontoon_parse::ddl::policy::{
    PolicyAction, PolicyChange, PolicyClauses, PolicyCommand, PolicyCondition, RowSecurityAction,
};
use pontoon_types::Oid;
use pontoon_types::acl::PUBLIC_ROLE;

use crate::execute::Ddl;

/// The policy of that name.
pub(crate) fn policy_named<'t>(
    table: &'t mut TableDesc,
    name: &str,
) -> Result<&'t mut PolicyDesc, SqlError> {
    let mut policies = table.row_security.policies.iter_mut();
    policies.find(|policy| policy.name == name).ok_or_else(|| {
        let message = format!(
            "policy \"{name}\" for table \"{}\" does not exist",
            table.name
        );
        SqlError::new(SqlState::UNDEFINED_OBJECT, message)
    })
}

fn check_name_is_free(table: &TableDesc, name: &str) -> Result<(), SqlError> {
    if table
        .row_security
        .policies
        .iter()
        .all(|policy| policy.name != name)
    {
        return Ok(());
    }
    let message = format!(
        "policy \"{name}\" for table \"{}\" already exists",
        table.name
    );
    Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message))
}

/// Fails for a clause that the command has no use for.
fn check_clauses(
    command: PolicyCommand,
    clauses: &PolicyClauses,
    is_new: bool,
) -> Result<(), SqlError> {
    let message = match command {
        PolicyCommand::Select | PolicyCommand::Delete if clauses.check.is_some() => match is_new {
            true => "WITH CHECK cannot be applied to SELECT or DELETE",
            false => "only USING expression allowed for SELECT, DELETE",
        },
        PolicyCommand::Insert if clauses.using.is_some() => {
            "only WITH CHECK expression allowed for INSERT"
        }
        _ => return Ok(()),
    };
    Err(SqlError::new(SqlState::SYNTAX_ERROR, message))
}

impl Ddl {
    pub(crate) fn set_row_security(
        &mut self,
        table: &TableDesc,
        action: RowSecurityAction,
    ) -> Result<(), SqlError> {
        let mut new = table.clone();
        match action {
            RowSecurityAction::Enable(is_on) => new.row_security.is_enabled = is_on,
            RowSecurityAction::Force(is_on) => new.row_security.is_forced = is_on,
        }
        self.change.put_table(new).map(drop)
    }

    pub(crate) async fn change_policy(&mut self, change: &PolicyChange) -> Result<(), SqlError> {
        let (name, action) = (&change.name, &change.action);
        let may_be_missing = matches!(action, PolicyAction::Drop { if_exists: true });
        let table = match self.find(&change.table)? {
            Some(Relation::Table(table)) if !table.is_materialized() => table,
            Some(other) => {
                let message = format!("\"{}\" is not a table", other.name());
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            None if may_be_missing => {
                let message = format!(
                    "{}, skipping",
                    self.missing("relation", &change.table).message
                );
                self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
                return Ok(());
            }
            None => return Err(self.missing("relation", &change.table)),
        };
        let mut new = TableDesc::clone(&table);
        match action {
            PolicyAction::Create {
                is_permissive,
                command,
                clauses,
            } => {
                check_clauses(*command, clauses, true)?;
                let mut policy = PolicyDesc {
                    oid: self.new_oid().await?,
                    name: name.clone(),
                    command: *command,
                    is_permissive: *is_permissive,
                    roles: vec![PUBLIC_ROLE],
                    using: None,
                    check: None,
                    comment: None,
                };
                self.apply_clauses(&table, &mut policy, clauses)?;
                check_name_is_free(&table, name)?;
                new.row_security.policies.push(policy);
            }
            PolicyAction::Alter(clauses) => {
                let policy = policy_named(&mut new, name)?;
                check_clauses(policy.command, clauses, false)?;
                self.apply_clauses(&table, policy, clauses)?;
            }
            PolicyAction::Rename(to) => {
                check_name_is_free(&table, to)?;
                policy_named(&mut new, name)?.name.clone_from(to);
            }
            PolicyAction::Drop { .. }
                if may_be_missing && policy_named(&mut new, name).is_err() =>
            {
                let message = format!(
                    "policy \"{name}\" for relation \"{}\" does not exist, skipping",
                    table.name
                );
                self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
                return Ok(());
            }
            PolicyAction::Drop { .. } => {
                let oid = policy_named(&mut new, name)?.oid;
                return self.remove_holder(table.oid, oid);
            }
        }
        self.change.put_table(new).map(drop)
    }

    fn apply_clauses(
        &mut self,
        table: &Arc<TableDesc>,
        policy: &mut PolicyDesc,
        clauses: &PolicyClauses,
    ) -> Result<(), SqlError> {
        if let Some(roles) = &clauses.roles {
            policy.roles = self.policy_roles(roles)?;
        }
        for (written, stored) in [
            (&clauses.using, &mut policy.using),
            (&clauses.check, &mut policy.check),
        ] {
            if let Some(written) = written {
                *stored = Some(self.condition_to_store(table, written)?);
            }
        }
        Ok(())
    }

    fn policy_roles(&mut self, names: &[RoleName]) -> Result<Vec<Oid>, SqlError> {
        if !names.contains(&RoleName::Public) {
            return names.iter().map(|name| Ok(self.role(name)?.oid)).collect();
        }
        if names.len() > 1 {
            let message = "ignoring specified roles other than PUBLIC";
            let warning = SqlError::notice(
                Severity::Warning,
                SqlState::INVALID_PARAMETER_VALUE,
                message,
            );
            self.notices
                .push(warning.with_hint("All roles are members of the PUBLIC role."));
        }
        Ok(vec![PUBLIC_ROLE])
    }

    fn condition_to_store(
        &mut self,
        table: &Arc<TableDesc>,
        written: &PolicyCondition,
    ) -> Result<StoredCondition, SqlError> {
        let catalog = self.change.snapshot_so_far();
        self.runner
            .with_bind_context(&catalog, |cx| validate_condition(cx, table, &written.expr))?;
        let name = quote_qualified(&table.schema_name, &table.name);
        let query = format!("SELECT FROM ONLY {name} WHERE ({})", written.text);
        self.held_query(table, &query)
    }
}
