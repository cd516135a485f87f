//! CREATE, ALTER and DROP POLICY, and what other schema changes do to the policies that depend on their objects.

use std::sync::Arc;

use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_bind::rights::policy::validate_condition;
use pontoon_bind::stored_view_text;
use pontoon_catalog::access::policy::{PolicyDesc, StoredCondition};
use pontoon_catalog::desc::{Relation, TableDesc};
use pontoon_catalog::names::quote_qualified;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::stored_sql::column_reference::ColumnKey;
use pontoon_parse::ddl::access::RoleName;
use pontoon_parse::ddl::policy::{
    PolicyAction, PolicyChange, PolicyClauses, PolicyCommand, PolicyCondition, RowSecurityAction,
};
use pontoon_types::Oid;
use pontoon_types::acl::PUBLIC_ROLE;

use crate::drop::refuse_drop;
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
                return self.remove_policy(table.oid, oid);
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
        let stored = self.runner.view_text(&catalog, &query)?;
        for relation in stored.reads.iter().filter_map(|oid| catalog.relation(*oid)) {
            if relation.schema() == TEMPORARY && table.schema != TEMPORARY {
                return Err(SqlError::unsupported(
                    "a policy of a permanent table that reads a temporary one",
                ));
            }
            self.rights()
                .check_schema(relation.schema(), Privileges::USAGE)?;
        }
        Ok(StoredCondition {
            sql: stored.sql,
            names: Some(stored.names),
            depends: stored.depends,
        })
    }

    /// Describes a policy for dependency messages.
    pub(crate) fn policy_text(&self, table: &Arc<TableDesc>, policy: &PolicyDesc) -> String {
        let table = self.display_name(&Relation::Table(Arc::clone(table)));
        format!("policy {} on table {table}", policy.name)
    }

    pub(crate) fn remove_policy(&mut self, table: Oid, policy: Oid) -> Result<(), SqlError> {
        let mut new = Arc::unwrap_or_clone(self.table_now(table)?);
        new.row_security.policies.retain(|own| own.oid != policy);
        self.change.put_table(new).map(drop)
    }

    /// Removes the policies of other tables that use a relation.
    pub(crate) fn remove_policies_using(&mut self, relation: Oid) -> Result<(), SqlError> {
        let policies = self
            .catalog()
            .policies_using(relation)
            .map(|(table, policy)| (table.oid, policy.oid));
        let others = Vec::from_iter(policies.filter(|(table, _)| *table != relation));
        others
            .into_iter()
            .try_for_each(|(table, policy)| self.remove_policy(table, policy))
    }

    /// The policies that use a column: the OIDs of table and policy, and its description.
    fn policies_of_column(&mut self, column: ColumnKey) -> Vec<(Oid, Oid, String)> {
        if self.catalog().users_of(column.0).next().is_none() {
            return Vec::new();
        }
        let catalog = self.change.snapshot_so_far();
        let uses_it = |condition: &StoredCondition| {
            let text = self
                .runner
                .with_bind_context(&catalog, |cx| stored_view_text(cx, condition.query()));
            text.is_ok_and(|text| {
                text.used_columns.contains(&column) || text.aliased_columns.contains(&column)
            })
        };
        let using = catalog
            .users_of(column.0)
            .flat_map(|table| std::iter::repeat(table).zip(&table.row_security.policies))
            .filter(|(_, policy)| policy.conditions().any(uses_it));
        using
            .map(|(table, policy)| (table.oid, policy.oid, self.policy_text(table, policy)))
            .collect()
    }

    /// Drops the policies that use a column, or fails without `cascade`. `shown` names the column in the error.
    pub(crate) fn drop_policies_of_column(
        &mut self,
        column: ColumnKey,
        shown: &str,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let policies = self.policies_of_column(column);
        let texts = policies.iter().map(|(.., text)| text.clone());
        if !policies.is_empty() && !cascade {
            return Err(refuse_drop(
                &[shown.to_owned()],
                texts.map(|text| (text, shown.to_owned())).collect(),
            ));
        }
        self.cascade_notice(texts.collect());
        policies
            .into_iter()
            .try_for_each(|(table, policy, _)| self.remove_policy(table, policy))
    }

    /// Fails if a policy uses a column whose type changes.
    pub(crate) fn check_no_policy_of_column(
        &mut self,
        column: ColumnKey,
        name: &str,
    ) -> Result<(), SqlError> {
        let Some((.., policy)) = self.policies_of_column(column).into_iter().next() else {
            return Ok(());
        };
        let message = "cannot alter type of a column used in a policy definition";
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_detail(format!("{policy} depends on column \"{name}\"")))
    }
}
