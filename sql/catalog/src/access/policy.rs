//! Row-level security as the catalog stores it: the policies of a table, and the roles that are subject to them.
//!
//! A condition is stored as the query `SELECT FROM ONLY table WHERE (condition)`, in the form of a view's. So it
//! keeps its meaning under any search path, and follows renames as a view does.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_parse::ddl::policy::PolicyCommand;
use pontoon_types::Oid;
use pontoon_types::acl::PUBLIC_ROLE;
use serde::{Deserialize, Serialize};

use super::rights::{Rights, denied};
use crate::desc::TableDesc;
use crate::stored_sql::defined_names::DefinedNames;

/// The row-level security of a table.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RowSecurity {
    /// Without it the policies have no effect.
    pub is_enabled: bool,
    /// The owner is subject to the policies too.
    pub is_forced: bool,
    /// In the order of their creation.
    pub policies: Vec<PolicyDesc>,
}

/// A policy of a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PolicyDesc {
    pub oid: Oid,
    pub name: String,
    pub command: PolicyCommand,
    /// A row needs one permissive policy, and all others.
    pub is_permissive: bool,
    /// May be just [`PUBLIC_ROLE`].
    pub roles: Vec<Oid>,
    /// The condition on existing rows, and on new ones if there is no `check`.
    pub using: Option<StoredCondition>,
    /// The condition on new rows.
    pub check: Option<StoredCondition>,
    pub comment: Option<String>,
}

/// USING or WITH CHECK, or the body of a rule.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoredCondition {
    /// The query that holds it.
    pub sql: String,
    /// The relations that the query reads or names, including the policy's table.
    pub depends: Vec<Oid>,
    /// What the names in the query stand for.
    #[serde(default)]
    pub names: Option<DefinedNames>,
}

impl PolicyDesc {
    pub fn conditions(&self) -> impl Iterator<Item = &StoredCondition> {
        self.using.iter().chain(&self.check)
    }
}

impl RowSecurity {
    pub fn conditions(&self) -> impl Iterator<Item = &StoredCondition> {
        self.policies.iter().flat_map(PolicyDesc::conditions)
    }

    /// Removes roles from the policies, and the policies that have no other role.
    pub fn forget_roles(&mut self, is_removed: impl Fn(&Oid) -> bool) {
        self.policies.retain_mut(|policy| {
            policy
                .roles
                .retain(|role| *role == PUBLIC_ROLE || !is_removed(role));
            !policy.roles.is_empty()
        });
    }
}

impl Rights<'_> {
    /// The current form of a table that may be from the past; the table itself if it is dropped.
    fn table_now<'t>(&'t self, table: &'t TableDesc) -> &'t TableDesc {
        self.catalog
            .tables
            .get(&table.oid)
            .map_or(table, Arc::as_ref)
    }

    /// Whether policies limit the rows that the role reads and writes in a table.
    pub fn is_subject_to_policies(&self, table: &TableDesc) -> bool {
        let table = self.table_now(table);
        table.row_security.is_enabled
            && !self.has_attribute(|own| own.bypasses_row_security)
            && (table.row_security.is_forced || !self.has_privileges_of(table.owner))
    }

    /// Whether a policy applies to the role and a command.
    pub fn is_covered_by(&self, policy: &PolicyDesc, command: PolicyCommand) -> bool {
        let is_own = |role: &Oid| *role == PUBLIC_ROLE || self.has_privileges_of(*role);
        [PolicyCommand::All, command].contains(&policy.command) && policy.roles.iter().any(is_own)
    }

    /// Fails if the role is subject to the policies of a table from the past, and they have changed since.
    pub fn check_past_policies(&self, table: &TableDesc) -> Result<(), SqlError> {
        match table.row_security != self.table_now(table).row_security {
            true => self.check_reads_all_history(table),
            false => Ok(()),
        }
    }

    /// Fails if policies would have to hide rows of a table's history from the role.
    pub fn check_reads_all_history(&self, table: &TableDesc) -> Result<(), SqlError> {
        if !self.is_subject_to_policies(table) {
            return Ok(());
        }
        let message = format!("permission denied for the history of table {}", table.name);
        Err(denied(message).with_detail("The role is subject to its row-level security policies."))
    }
}
