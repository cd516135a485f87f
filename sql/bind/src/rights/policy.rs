//! Applies row-level security: filters the scans of a table by its policies, and checks the rows that are written.
//!
//! Invariant: the filter is below a [`Rel::Barrier`], so no expression of the statement that could reveal a value
//! sees a hidden row.
//! Invariant: a statement that was bound with policies is valid only within its [`PolicyScope`].

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::access::policy::StoredCondition;
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_parse::Tree;
use pontoon_parse::ddl::policy::PolicyCommand;
use pontoon_parse::stored_policy;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType};
use sqlparser::ast::Expr as Ast;

use crate::analysis::walk::every_rel_mut;
use crate::context::{BindContext, Binder};
use crate::definitions::current_text::current_text;
use crate::definitions::view_layout::laid_out_condition;
use crate::position_of;
use crate::scope::names::{Clause, Level};
use crate::tree::{Column, Expr, Rel};
use crate::writes::write::scope_entry;

/// The name of a policy's condition in errors.
const CLAUSE: &str = "policy expressions";

/// What decides about the policies and rules of a statement, apart from its catalog snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PolicyScope {
    role: Oid,
    /// The variable `row_security`.
    is_on: bool,
    is_replica: bool,
    /// For a statement that reads the past, the version of the current catalog.
    present: Option<u64>,
}

impl PolicyScope {
    pub fn of(catalog: &CatalogSnapshot, eval: &dyn EvalContext) -> Self {
        Self {
            role: eval.current_role(),
            is_on: eval
                .setting("row_security")
                .is_none_or(|value| value != "off"),
            is_replica: eval.is_replica(),
            present: catalog.present.as_ref().map(|present| present.version),
        }
    }
}

/// A table whose policies apply.
pub(crate) struct GuardedTable {
    table: Arc<TableDesc>,
    /// The role that is subject to them; `None` for the one that runs the statement.
    role: Option<Oid>,
}

/// The row that a write tests, which decides the policies' clause and the error.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TestedRow {
    /// An inserted or updated row.
    New,
    /// The stored row that ON CONFLICT DO UPDATE changes.
    Conflicting,
    /// The stored row that MERGE changes.
    Matched,
}

/// A condition that a row must satisfy, with the name of its policy if that is restrictive.
type Demand = (Option<String>, Expr);

/// The commands whose policies apply to a write. One that reads columns must also be able to see the rows.
pub(crate) fn with_select_if(reads: bool, command: PolicyCommand) -> Vec<PolicyCommand> {
    let select = reads.then_some(PolicyCommand::Select);
    [command].into_iter().chain(select).collect()
}

pub(crate) fn barrier(input: Rel) -> Rel {
    let input = Box::new(input);
    Rel::Barrier { input }
}

fn filter(input: Rel, predicate: Expr) -> Rel {
    let input = Box::new(input);
    Rel::Filter { input, predicate }
}

/// Applies a test that raises an error. The barrier keeps it from the rows that the conditions of `rel` reject.
pub(crate) fn add_test(rel: &mut Rel, test: Expr) {
    *rel = filter(barrier(std::mem::replace(rel, Rel::Unit)), test);
}

fn boolean(value: bool) -> Expr {
    Expr::Const(Datum::Bool(value), PgType::new(Oid::BOOL))
}

/// `test` if `condition` is true, else false.
pub(crate) fn only_if(condition: Expr, test: Expr) -> Expr {
    Expr::Case {
        whens: vec![(condition, test)],
        otherwise: Some(Box::new(boolean(false))),
        ty: PgType::new(Oid::BOOL),
    }
}

/// Fails unless an expression is a valid condition of a policy of `table`.
pub fn validate_condition(
    cx: &BindContext<'_>,
    table: &Arc<TableDesc>,
    condition: &Tree<Ast>,
) -> Result<(), SqlError> {
    let mut binder = Binder::new(cx).without_policies();
    let (_, row) = binder.scan(table, None, false);
    pontoon_base::stack::with_stack(|| binder.condition_on_row(condition, table, &row))?;
    if binder.params.count() == 0 {
        return binder.check_lookups();
    }
    let message = format!("there is no parameter ${}", binder.params.count());
    Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, message))
}

/// A condition for `pg_policy`: in PostgreSQL's layout or, with syntax that the printer lacks, as it was written.
pub fn shown_condition(
    cx: &BindContext<'_>,
    condition: &StoredCondition,
) -> Result<String, SqlError> {
    let current = current_text(cx, condition.query(), true);
    let sql = current.as_ref().unwrap_or(&condition.sql);
    laid_out_condition(cx, sql).map_or_else(|| Ok(format!("({})", stored_policy(sql)?.text)), Ok)
}

/// Row-level security in a statement. It applies unless it is waived.
#[derive(Default)]
pub(crate) struct PolicyState {
    is_waived: bool,
    /// Set by the first table with row-level security or rules.
    scope: Option<PolicyScope>,
    /// The tables whose policies are being bound, innermost last.
    expanded: Vec<Oid>,
}

impl PolicyState {
    pub(crate) fn waive(&mut self) {
        self.is_waived = true;
    }

    pub(crate) fn are_applied(&self) -> bool {
        !self.is_waived
    }

    pub(crate) fn scope(&self) -> Option<PolicyScope> {
        self.scope
    }

    /// The table whose policy is being bound.
    pub(crate) fn innermost(&self) -> Option<Oid> {
        self.expanded.last().copied()
    }

    /// How many of the policies that are being bound belong to `table`.
    fn expansions_of(&self, table: Oid) -> usize {
        self.expanded.iter().filter(|oid| **oid == table).count()
    }
}

impl Binder<'_> {
    /// Limits the statement to the present scope.
    pub(crate) fn depend_on_session(&mut self) -> PolicyScope {
        let scope = PolicyScope::of(self.cx.catalog, self.cx.eval);
        *self.policies.scope.insert(scope)
    }

    /// `Some` if the policies of a table apply to `role`; `None` is the one that runs the statement.
    pub(crate) fn guarded(
        &mut self,
        table: &Arc<TableDesc>,
        role: Option<Oid>,
    ) -> Result<Option<GuardedTable>, SqlError> {
        if !table.row_security.is_enabled || !self.policies.are_applied() {
            return Ok(None);
        }
        let scope = self.depend_on_session();
        let rights = self.cx.catalog.rights(role.unwrap_or(scope.role));
        if !rights.is_subject_to_policies(table) {
            return Ok(None);
        }
        if scope.is_on {
            let table = Arc::clone(table);
            return Ok(Some(GuardedTable { table, role }));
        }
        let error = denied(format!(
            "query would be affected by row-level security policy for table \"{}\"",
            table.name
        ));
        Err(match rights.has_privileges_of(table.owner) {
            true => error.with_hint("To disable the policy for the table's owner, use ALTER TABLE NO FORCE ROW LEVEL SECURITY."),
            false => error,
        })
    }

    fn condition_on_row(
        &mut self,
        condition: &Tree<Ast>,
        table: &Arc<TableDesc>,
        row: &[(usize, Column)],
    ) -> Result<Expr, SqlError> {
        let entry = scope_entry(table, &table.name, row);
        let mut ns = self.relation_namespace(table, entry.columns, None)?;
        if let Some(own) = ns.tables.first_mut() {
            (own.table, own.table_oid) = (entry.table, entry.table_oid);
        }
        let level = Level::new(ns, None);
        level.clause.set(Clause::Plain(CLAUSE));
        let condition = self.clauses.open(condition);
        let bound = self.expr(condition, &level)?;
        self.coerce_to_bool(bound, "POLICY", position_of(condition))
    }

    fn stored_condition(
        &mut self,
        GuardedTable { table, role }: &GuardedTable,
        condition: &StoredCondition,
        row: &[(usize, Column)],
    ) -> Result<Expr, SqlError> {
        // Once is no cycle: a policy for writes may read its table through those for SELECT.
        if self.policies.expansions_of(table.oid) > 1 {
            let message = format!(
                "infinite recursion detected in policy for relation \"{}\"",
                table.name
            );
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        self.count_view()?;
        let (names, condition) = (condition.names.as_ref(), stored_policy(&condition.sql)?);
        self.policies.expanded.push(table.oid);
        let bound = self.in_other_text(*role, |binder| {
            binder.in_stored_query(names, |binder| {
                binder.condition_on_row(&condition.expr, table, row)
            })
        });
        self.policies.expanded.pop();
        bound
    }

    /// What the policies for `commands` demand of a row. For each command: one of the permissive policies, then
    /// the restrictive ones by name.
    fn demands(
        &mut self,
        guarded: &GuardedTable,
        commands: &[PolicyCommand],
        is_new_row: bool,
        row: &[(usize, Column)],
    ) -> Result<Vec<Demand>, SqlError> {
        let catalog = self.cx.catalog;
        let rights = catalog.rights(guarded.role.unwrap_or(self.cx.eval.current_role()));
        let mut policies = Vec::from_iter(&guarded.table.row_security.policies);
        policies.sort_by_key(|policy| &policy.name);
        let mut demands = Vec::new();
        for command in commands {
            let (mut permissive, mut restrictive) = (Vec::new(), Vec::new());
            for policy in policies
                .iter()
                .filter(|policy| rights.is_covered_by(policy, *command))
            {
                let check = policy
                    .check
                    .as_ref()
                    .filter(|_| is_new_row && *command != PolicyCommand::Select);
                let Some(condition) = check.or(policy.using.as_ref()) else {
                    continue;
                };
                let bound = self.stored_condition(guarded, condition, row)?;
                match policy.is_permissive {
                    true => permissive.push(bound),
                    false => restrictive.push((Some(policy.name.clone()), bound)),
                }
            }
            let any = match permissive.len() {
                0 | 1 => permissive.pop().unwrap_or(boolean(false)),
                _ => Expr::Or(permissive),
            };
            demands.push((None, any));
            demands.append(&mut restrictive);
        }
        Ok(demands)
    }

    /// Limits the scan within `rel` whose columns are `row` to the rows that the policies for `commands` show.
    pub(crate) fn hide_rows(
        &mut self,
        rel: &mut Rel,
        guarded: &GuardedTable,
        commands: &[PolicyCommand],
        row: &[(usize, Column)],
    ) -> Result<(), SqlError> {
        let demands = self.demands(guarded, commands, false, row)?;
        let mut predicate = Some(Expr::And(
            demands
                .into_iter()
                .map(|(_, condition)| condition)
                .collect(),
        ));
        every_rel_mut(rel, &mut |rel| {
            let (Rel::Scan { columns, .. } | Rel::TreeScan { columns, .. }) = rel else {
                return true;
            };
            if let Some(predicate) = predicate.take_if(|_| columns.first() == row.first()) {
                *rel = barrier(filter(std::mem::replace(rel, Rel::Unit), predicate));
            }
            false
        });
        match predicate {
            Some(_) => Err(SqlError::internal("a policy found no scan of its table")),
            None => Ok(()),
        }
    }

    /// An expression that is true if a row satisfies the policies for `commands`, and fails otherwise.
    pub(crate) fn policy_test(
        &mut self,
        guarded: &GuardedTable,
        commands: &[PolicyCommand],
        (tested, row): (TestedRow, &[(usize, Column)]),
    ) -> Result<Expr, SqlError> {
        let (subject, clause) = match tested {
            TestedRow::New => ("new", ""),
            TestedRow::Conflicting => ("new", " (USING expression)"),
            TestedRow::Matched => ("target", " (USING expression)"),
        };
        let (ty, mut whens) = (PgType::new(Oid::BOOL), Vec::new());
        for (policy, condition) in self.demands(guarded, commands, tested == TestedRow::New, row)? {
            let policy = policy
                .map(|name| format!(" \"{name}\""))
                .unwrap_or_default();
            let table = &guarded.table.name;
            let message = format!(
                "{subject} row violates row-level security policy{policy}{clause} for table \"{table}\""
            );
            let message = Expr::Const(Datum::text(message), PgType::new(Oid::TEXT));
            let is_violated = Expr::IsBool {
                arg: Box::new(condition),
                value: Some(true),
                negated: true,
            };
            whens.push((
                is_violated,
                self.internal_call("pontoon_deny", vec![message], ty)?,
            ));
        }
        let otherwise = Some(Box::new(boolean(true)));
        Ok(Expr::Case {
            whens,
            otherwise,
            ty,
        })
    }

    /// Makes `rel` fail at a row that does not pass [`Self::policy_test`].
    pub(crate) fn test_rows(
        &mut self,
        rel: &mut Rel,
        guarded: &GuardedTable,
        commands: &[PolicyCommand],
        row: (TestedRow, &[(usize, Column)]),
    ) -> Result<(), SqlError> {
        let test = self.policy_test(guarded, commands, row)?;
        add_test(rel, test);
        Ok(())
    }
}
