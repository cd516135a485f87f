//! ON CONFLICT: infers the arbiter indexes and binds the action on the existing row.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::IndexDesc;
use pontoon_parse::ddl::policy::PolicyCommand;
use pontoon_parse::ddl::trigger::TriggerEvent;
use pontoon_parse::statement::{ConflictTarget, OnConflict as AstConflict};
use sqlparser::ast::Expr as Ast;

use super::view_write::Destination;
use crate::analysis::implication::implies;
use crate::analysis::same::same;
use crate::context::Binder;
use crate::definitions::index::{BoundIndex, normalized};
use crate::expressions::equated::written_key;
use crate::position_of;
use crate::rights::policy::{GuardedTable, TestedRow, only_if};
use crate::routines::user_function::FunctionCalls;
use crate::scope::names::{Clause, Level, Namespace};
use crate::tree::{Column, ConflictUpdate, Expr, OnConflict, RowTests};

/// The names of the parts of a conflict target in errors, in plural and singular.
const INDEX_KEY: (&str, &str) = ("index expressions", "index expression");
const INDEX_PREDICATE: (&str, &str) = ("index predicates", "index predicate");

impl Binder<'_> {
    /// Binds the clause. `to` is the table or view of the INSERT. `columns` are those of the proposed row
    /// (`excluded`), each with its position in the table.
    pub(crate) fn on_conflict(
        &mut self,
        to: &Destination,
        alias: &str,
        columns: &[(usize, Column)],
        c: &AstConflict,
    ) -> Result<OnConflict, SqlError> {
        let AstConflict {
            target,
            update,
            position,
        } = c;
        let t = &to.table;
        let arbiters = self.arbiters(to, alias, columns, target.as_ref())?;
        if t.indexes
            .iter()
            .any(|own| own.is_exclusion() && (target.is_none() || arbiters.contains(own)))
        {
            if update.is_some() && target.is_some() {
                let message = "ON CONFLICT DO UPDATE not supported with exclusion constraints";
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            // Each row is searched for among the written ones, so they are written one at a time.
            self.uses.add_user_call(FunctionCalls::Volatile);
        }
        let Some((set, filter)) = update else {
            return Ok(OnConflict {
                arbiters,
                update: None,
            });
        };
        if target.is_none() {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "ON CONFLICT DO UPDATE requires inference specification or constraint name",
            )
            .with_hint("For example, ON CONFLICT (column_name).")
            .at(*position));
        }
        let set = &*self.present_assignments(to.named(), set)?;
        self.require_update(to, set);
        self.note_write_of(t, TriggerEvent::Update);
        let existing: Vec<(usize, Column)> = t
            .live_columns()
            .map(|(i, d)| (i, self.table_column(d)))
            .collect();
        let mut ns = Namespace::of_table(self.scope_of(to, alias, &existing)?);
        let mut excluded = self.scope_of(to, "excluded", columns)?;
        excluded.schema = None;
        ns.add(Namespace::of_table(excluded))?;
        let level = Level::new(ns, None);
        level.clause.set(Clause::Plain("ON CONFLICT DO UPDATE"));
        let set = self.assignments((t, &existing), &to.assignments(set)?, &level)?;
        let filter = match filter {
            Some(f) => {
                let bound = self.expr(f, &level)?;
                Some(self.coerce_to_bool(bound, "WHERE", position_of(f))?)
            }
            None => None,
        };
        let tests = self.visibility_tests(to, &existing)?;
        let filter = tests.into_iter().chain(filter).reduce(only_if);
        let tests = RowTests {
            check_options: self.check_options(to, &existing)?,
            ..RowTests::of_row(existing.clone())
        };
        Ok(OnConflict {
            arbiters,
            update: Some(ConflictUpdate {
                existing,
                set,
                filter,
                tests,
            }),
        })
    }

    /// Adds the tests of the policies for `commands` to DO UPDATE.
    pub(crate) fn test_conflict_update(
        &mut self,
        update: &mut ConflictUpdate,
        guarded: &GuardedTable,
        commands: &[PolicyCommand],
    ) -> Result<(), SqlError> {
        let test = self.policy_test(
            guarded,
            commands,
            (TestedRow::Conflicting, &update.existing),
        )?;
        update.filter = Some(match update.filter.take() {
            // WHERE must not see a hidden row.
            Some(filter) => only_if(test, filter),
            None => test,
        });
        let test = self.policy_test(guarded, commands, (TestedRow::New, &update.existing))?;
        update.tests.policies = Some(test);
        Ok(())
    }

    /// Infers the unique indexes of a conflict target. Without a target the list is empty, which means any
    /// unique index. The target's WHERE selects among partial indexes; a full index fits any WHERE.
    fn arbiters(
        &mut self,
        to: &Destination,
        alias: &str,
        columns: &[(usize, Column)],
        target: Option<&ConflictTarget>,
    ) -> Result<Vec<Arc<IndexDesc>>, SqlError> {
        let t = &to.table;

        match target {
            None => Ok(Vec::new()),
            Some(ConflictTarget::Constraint(name)) => {
                let found = t.indexes.iter().find(|i| {
                    i.name == name.value
                        && i.constraint.is_some()
                        && (i.is_unique() || i.is_exclusion())
                        && t.is_valid_index(i)
                });
                match found {
                    Some(i) => {
                        to.note_key_read(&i.positions());
                        Ok(vec![Arc::clone(i)])
                    }
                    None => Err(SqlError::new(
                        SqlState::UNDEFINED_OBJECT,
                        format!(
                            "constraint \"{}\" for table \"{}\" does not exist",
                            name.value, t.name
                        ),
                    )),
                }
            }
            Some(ConflictTarget::Columns(exprs, filter)) => {
                let level = Level::new(
                    Namespace::of_table(self.scope_of(to, alias, columns)?),
                    None,
                );
                let keys = exprs.iter().map(|e| self.index_sql(e, &level, INDEX_KEY));
                let keys = keys.collect::<Result<Vec<_>, _>>()?;
                let filter = filter
                    .iter()
                    .map(|e| self.index_sql(e, &level, INDEX_PREDICATE));
                let filter = filter.collect::<Result<Vec<_>, _>>()?;
                let positions = columns.iter().map(|(at, c)| (c.id, *at)).collect();
                let mut found = Vec::new();
                for index in t
                    .indexes
                    .iter()
                    .filter(|i| i.is_unique() && t.is_valid_index(i))
                {
                    let bound =
                        BoundIndex::of(&self.cx, t, index)?.with_statement_columns(&positions);
                    if bound.is_some_and(|bound| is_inferred(&bound, &keys, &filter)) {
                        found.push(Arc::clone(index));
                    }
                }
                if found.is_empty() {
                    return Err(SqlError::new(
                        SqlState::INVALID_COLUMN_REFERENCE,
                        "there is no unique or exclusion constraint matching the ON CONFLICT \
                         specification",
                    ));
                }
                Ok(found)
            }
        }
    }

    /// Binds a key or the WHERE of a conflict target, which may have any type.
    fn index_sql(
        &mut self,
        e: &Ast,
        level: &Level<'_>,
        (clause, what): (&'static str, &str),
    ) -> Result<Expr, SqlError> {
        level.clause.set(Clause::Plain(clause));
        let bound = self.expr(e, level)?;
        if bound.has_subquery() {
            let message = format!("cannot use subquery in {what}");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(position_of(e)));
        }
        self.resolve_unknown(bound).map(normalized)
    }
}

/// Whether the index has exactly the `keys`, in any order, and `filter` implies its predicate.
fn is_inferred(index: &BoundIndex, keys: &[Expr], filter: &[Expr]) -> bool {
    let are_all_in = |some: &[Expr], all: &[Expr]| {
        some.iter()
            .all(|a| all.iter().any(|b| same(written_key(a), written_key(b))))
    };
    are_all_in(keys, &index.keys)
        && are_all_in(&index.keys, keys)
        && index.predicate.iter().all(|wanted| implies(filter, wanted))
}
