//! Binds MERGE to *steps*: plain queries and writes that run in turn ([`super::steps`]). The first joins the
//! source with the target, and gives each row the number of the WHEN clause that applies to it. Each action
//! is then an ordinary write of the rows with its number.
//!
//! The actions run row by row if their order shows. With RETURNING they return the target's row. The executor appends
//! that to the joined row, and a last step computes the list from both.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::desc::TableDesc;
use pontoon_parse::ddl::policy::PolicyCommand;
use pontoon_parse::ddl::trigger::TriggerEvent;
use pontoon_parse::queries::merge::{MatchKind, Merge, MergeAction, WhenClause};
use pontoon_types::{Datum, Oid, PgType};
use sqlparser::ast::Expr as Ast;

use super::insert::supplied_attnums;
use super::returning::Presence;
use super::steps::{BoundSteps, MergedRows, Step, output_of};
use super::update::Target;
use super::view_write::Write;
use super::write::scope_entry;
use crate::analysis::walk::{is_volatile, is_volatile_rel};
use crate::context::Binder;
use crate::position_of;
use crate::queries::match_marker::MatchMarker;
use crate::rights::access::{assigned_names, attnums};
use crate::rights::policy::{GuardedTable, TestedRow};
use crate::routines::user_function::FunctionCalls;
use crate::scope::names::{Clause, Level, Namespace};
use crate::tree::{BoundQuery, BoundStatement, Column, Expr, JoinKind, Rel, Returning};

/// The command of [`BoundSteps`] that stand for a MERGE.
pub const MERGE: &str = "MERGE";

/// What the WHEN clauses are bound against.
struct MergeScope {
    target: Target,
    /// Set if the target's policies apply.
    guarded: Option<GuardedTable>,
    /// The names for WHEN MATCHED.
    both: Level<'static>,
    /// The names for WHEN NOT MATCHED.
    source: Level<'static>,
    /// The names for WHEN NOT MATCHED BY SOURCE.
    target_only: Level<'static>,
    /// A column that is NULL in the rows without a source, if the join has any.
    source_marker: Option<Column>,
    /// The statement has RETURNING.
    returns: bool,
}

impl MergeScope {
    fn level(&self, kind: MatchKind) -> &Level<'static> {
        match kind {
            MatchKind::Matched => &self.both,
            MatchKind::SourceOnly => &self.source,
            MatchKind::TargetOnly => &self.target_only,
        }
    }

    /// Whether a joined row has a row of the target. A column of its key is NULL only without one.
    fn has_target(&self) -> Result<Expr, SqlError> {
        let Target { table, tree, old } = &self.target;
        let key = old.iter().find(|(position, _)| match tree {
            Some(tree) => *position == tree.oid_position(),
            None => table.storage_key.contains(position),
        });
        let (_, key) = key.ok_or_else(|| SqlError::internal("a table without a key"))?;
        Ok(is_set(key))
    }
}

fn is_set(column: &Column) -> Expr {
    Expr::IsNull {
        arg: Box::new(Expr::Column(column.id, column.ty)),
        negated: true,
    }
}

/// Returns the live columns of a table from one of its rows.
fn whole_row(table: &TableDesc, row: &[(usize, Column)]) -> Option<Returning> {
    let column_at = |(at, _)| {
        row.iter()
            .find(|(own, _)| *own == at)
            .map(|(_, column)| column.clone())
    };
    let columns = Vec::from_iter(table.live_columns().filter_map(column_at));
    Some(Returning {
        exprs: columns
            .iter()
            .map(|own| Expr::Column(own.id, own.ty))
            .collect(),
        output: output_of(&columns),
    })
}

/// Whether running one action after the other could give another result than taking the rows in turn: actions can
/// draw from one sequence, or hand a unique key to each other.
fn depends_on_row_order(merge: &Merge, table: &TableDesc, actions: &mut [Step]) -> bool {
    let is_unique = |name: &str| {
        table.live_columns().any(|(at, own)| {
            own.name == name
                && table
                    .indexes
                    .iter()
                    .any(|index| index.is_unique() && index.depends_on(at))
        })
    };
    let changes_key = merge.clauses.iter().any(|clause| matches!(&clause.action, Some(MergeAction::Update(set)) if assigned_names(set).any(|name| is_unique(&name.value))));
    let sources = actions
        .iter_mut()
        .filter_map(|step| step.statement.source_mut());
    sources.filter(|own| is_volatile_rel(own)).count() > 1 || (changes_key && actions.len() > 1)
}

fn number(value: i32) -> Expr {
    Expr::Const(Datum::Int4(value), PgType::new(Oid::INT4))
}

impl Binder<'_> {
    pub(crate) fn merge(&mut self, merge: &Merge) -> Result<BoundSteps, SqlError> {
        if merge.with.as_ref().is_some_and(|with| with.recursive) {
            let message = "WITH RECURSIVE is not supported for MERGE statement";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        self.count_chain(merge.clauses.len())?;
        let with_queries = self.enter_with(merge.with.as_ref(), None)?;
        let (join, scope) = self.merge_join(merge)?;
        let chosen = self.new_column("when_clause", PgType::new(Oid::INT4));
        let passed = join.output().into_iter();
        let mut exprs: Vec<_> = passed.map(|c| (Expr::Column(c.id, c.ty), c)).collect();
        let clause_number = self.clause_number(&merge.clauses, &scope)?;
        let (mut input, mut join_step) = (join, None);
        // A volatile condition may observe the action of the previous row, so it is a step after the join.
        if is_volatile(&clause_number) && merge.clauses.iter().any(|own| own.action.is_some()) {
            let (cte, columns) = (self.ids.cte(), input.output());
            let join = std::mem::replace(&mut input, Rel::CteRef { cte, columns });
            join_step = Some(self.query_step(cte, join));
        }
        exprs.push((clause_number, chosen.clone()));
        let numbered = Rel::Project {
            input: Box::new(input),
            exprs,
        };
        let (cte, mut steps) = (self.ids.cte(), Vec::new());
        for (own, clause) in (1..).zip(&merge.clauses) {
            let Some(action) = &clause.action else {
                continue;
            };
            let rows = Rel::Filter {
                input: Box::new(Rel::CteRef {
                    cte,
                    columns: numbered.output(),
                }),
                predicate: self.compare("=", Expr::Column(chosen.id, chosen.ty), number(own), 0)?,
            };
            steps.push(Step::new(
                None,
                self.merge_action((action, clause.kind), rows, &scope)?,
            ));
        }
        if join_step.is_some() || depends_on_row_order(merge, &scope.target.table, &mut steps) {
            self.uses.add_user_call(FunctionCalls::Volatile);
        }
        // Deletes run first, then updates, then inserts, so that a row can take a unique key that is freed.
        steps.sort_by_key(|step| match step.statement {
            BoundStatement::Delete(_) => 0,
            BoundStatement::Update(_) => 1,
            _ => 2,
        });
        if scope.returns {
            let statement = self.merge_returning(merge, &scope, (cte, numbered.output()))?;
            steps.push(Step::new(None, statement));
        }
        steps.push(self.query_step(cte, numbered));
        let merged_rows = Some(MergedRows {
            numbered: cte,
            joined: join_step.as_ref().and_then(|step| step.cte),
        });
        steps.extend(join_step);
        self.leave_with_for_steps(with_queries, &mut steps)?;
        Ok(BoundSteps {
            merged_rows,
            ..BoundSteps::new(MERGE, steps)
        })
    }

    /// The query of RETURNING. `joined` are the columns of the first step, the last of which numbers the clause.
    fn merge_returning(
        &mut self,
        merge: &Merge,
        scope: &MergeScope,
        (cte, joined): (u32, Vec<Column>),
    ) -> Result<BoundStatement, SqlError> {
        self.uses.add_user_call(FunctionCalls::Volatile);
        let table = &scope.target.table;
        let row = Vec::from_iter(
            table
                .live_columns()
                .map(|(at, own)| (at, self.table_column(own))),
        );
        let mut written = scope_entry(
            table,
            merge.alias.as_ref().map_or(&table.name, |own| &own.value),
            &row,
        );
        self.require_scan(table).watch(&mut written.columns);
        let mut names = scope.source.ns.clone();
        if let Some(column) = &scope.source_marker {
            let marker = MatchMarker::computed(column.clone(), Expr::Column(column.id, column.ty));
            for table in &mut names.tables {
                table.match_marker.get_or_insert_with(|| marker.clone());
            }
        }
        names.add(Namespace::of_table(written.clone()))?;
        let (text, mut whens) = (PgType::new(Oid::TEXT), Vec::new());
        for ((own, clause), chosen) in (1..)
            .zip(&merge.clauses)
            .zip(joined.last().into_iter().cycle())
        {
            let name = match clause.action {
                Some(MergeAction::Insert { .. }) => "INSERT",
                Some(MergeAction::Update(_)) => "UPDATE",
                _ => "DELETE",
            };
            whens.push((
                self.compare("=", Expr::Column(chosen.id, chosen.ty), number(own), 0)?,
                Expr::Const(Datum::text(name), text),
            ));
        }
        let action = Expr::Case {
            whens,
            otherwise: None,
            ty: text,
        };
        self.merge_action = Some(action.clone());
        let returning = self.returning(&merge.returning, names, |binder| {
            let mut old = scope_entry(table, &table.name, &scope.target.old);
            binder.require_scan(table).watch(&mut old.columns);
            let remains =
                binder.compare("<>", action, Expr::Const(Datum::text("DELETE"), text), 0)?;
            Ok([
                (old, Presence::Where(scope.has_target()?)),
                (written, Presence::Where(remains)),
            ])
        });
        self.merge_action = None;
        let Returning { exprs, output } =
            returning?.ok_or_else(|| SqlError::internal("an empty RETURNING"))?;
        let columns = Vec::from_iter(
            output
                .iter()
                .map(|own| self.output_column(Arc::clone(&own.name), own.ty, own.collation)),
        );
        let input = Rel::CteRef {
            cte,
            columns: joined
                .into_iter()
                .chain(row.into_iter().map(|(_, own)| own))
                .collect(),
        };
        // Without an action, the statement runs as a whole, and writes no row.
        let writes = merge.clauses.iter().any(|own| own.action.is_some());
        let input = match writes {
            true => input,
            false => Rel::Values {
                rows: Vec::new(),
                columns: input.output(),
            },
        };
        let rel = Rel::Project {
            input: Box::new(input),
            exprs: exprs.into_iter().zip(columns.clone()).collect(),
        };
        Ok(BoundStatement::Query(BoundQuery {
            rel,
            columns,
            output,
            takes_locks: self.locks.takes_any(),
        }))
    }

    fn merge_join(&mut self, merge: &Merge) -> Result<(Rel, MergeScope), SqlError> {
        let relation = self.relation(&merge.table)?;
        self.note_lookup(&merge.table, &relation);
        let table = self.writable(relation)?;
        let writes = [Write::Insert, Write::Update, Write::Delete];
        if (writes.into_iter()).any(|write| !self.active_rules(&table, write).is_empty()) {
            let message = format!("cannot execute MERGE on relation \"{}\"", table.name);
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_detail("MERGE is not supported for relations with rules."));
        }
        let alias = merge
            .alias
            .as_ref()
            .map_or(&table.name, |alias| &alias.value);
        let (mut scan, target) = self.target_scan(&table, merge.only)?;
        let guarded = self.guarded(&table, None)?;
        if let Some(guarded) = &guarded {
            self.hide_rows(&mut scan, guarded, &[PolicyCommand::Select], &target.old)?;
        }
        let mut scanned = scope_entry(&table, alias, &target.old);
        self.require_scan(&table).watch(&mut scanned.columns);
        let mut both = Namespace::of_table(scanned);
        let target_only = Level::new(both.clone(), None);
        let (mut source, mut names) =
            self.additional_tables(&both, std::slice::from_ref(&merge.source))?;
        self.restrict_to_output(&source, &mut names);
        both.add(names.clone())?;
        let has = |kind| merge.clauses.iter().any(|clause| clause.kind == kind);
        let source_marker = has(MatchKind::TargetOnly)
            .then(|| self.new_column("has_source", PgType::new(Oid::INT4)));
        if let Some(marker) = &source_marker {
            let passed = source
                .output()
                .into_iter()
                .map(|c| (Expr::Column(c.id, c.ty), c));
            let exprs = passed.chain([(number(1), marker.clone())]).collect();
            let input = Box::new(source);
            source = Rel::Project { input, exprs };
        }
        let scope = MergeScope {
            target,
            guarded,
            both: Level::new(both, None),
            source: Level::new(names, None),
            target_only,
            source_marker,
            returns: !merge.returning.is_empty(),
        };
        let on = self.merge_condition(&merge.on, &scope.both, ("JOIN conditions", "JOIN/ON"))?;
        let kind = match (has(MatchKind::SourceOnly), has(MatchKind::TargetOnly)) {
            (false, false) => JoinKind::Inner,
            (true, false) => JoinKind::Left,
            (false, true) => JoinKind::Right,
            (true, true) => JoinKind::Full,
        };
        let (left, right) = (Box::new(source), Box::new(scan));
        Ok((
            Rel::Join {
                kind,
                left,
                right,
                on: Some(on),
                lateral: false,
            },
            scope,
        ))
    }

    fn merge_condition(
        &mut self,
        condition: &Ast,
        level: &Level<'_>,
        (clause, keyword): (&'static str, &str),
    ) -> Result<Expr, SqlError> {
        let bound = level.within(Clause::Plain(clause), || self.expr(condition, level))?;
        self.coerce_to_bool(bound, keyword, position_of(condition))
    }

    /// The number of the first clause that applies to a joined row; NULL if none does.
    fn clause_number(
        &mut self,
        clauses: &[WhenClause],
        scope: &MergeScope,
    ) -> Result<Expr, SqlError> {
        let (mut matched, mut source_only, mut target_only) = (Vec::new(), Vec::new(), Vec::new());
        for (own, clause) in (1..).zip(clauses) {
            let condition = match &clause.condition {
                Some(condition) => self.merge_condition(
                    condition,
                    scope.level(clause.kind),
                    ("MERGE WHEN conditions", "WHEN"),
                )?,
                None => Expr::Const(Datum::Bool(true), PgType::new(Oid::BOOL)),
            };
            let whens = match clause.kind {
                MatchKind::Matched => &mut matched,
                MatchKind::SourceOnly => &mut source_only,
                MatchKind::TargetOnly => &mut target_only,
            };
            whens.push((condition, number(own)));
        }
        let (ty, has_target) = (PgType::new(Oid::INT4), scope.has_target()?);
        let case = |whens: Vec<(Expr, Expr)>, otherwise: Option<Expr>| match whens.is_empty() {
            true => Expr::Const(Datum::Null, ty),
            false => Expr::Case {
                whens,
                otherwise: otherwise.map(Box::new),
                ty,
            },
        };
        let mut with_target = case(matched, None);
        if let Some(marker) = &scope.source_marker {
            with_target = case(
                vec![(is_set(marker), with_target)],
                Some(case(target_only, None)),
            );
        }
        Ok(case(
            vec![(has_target, with_target)],
            Some(case(source_only, None)),
        ))
    }

    fn merge_action(
        &mut self,
        (action, kind): (&MergeAction, MatchKind),
        mut source: Rel,
        scope: &MergeScope,
    ) -> Result<BoundStatement, SqlError> {
        let target = scope.target.clone();
        let (command, privilege, columns) = match action {
            MergeAction::Delete => (PolicyCommand::Delete, Privileges::DELETE, None),
            MergeAction::Update(set) => (
                PolicyCommand::Update,
                Privileges::UPDATE,
                Some(attnums(&target.table, assigned_names(set))),
            ),
            MergeAction::Insert {
                columns, values, ..
            } => (
                PolicyCommand::Insert,
                Privileges::INSERT,
                Some(supplied_attnums(&target.table, columns, values.len())),
            ),
        };
        self.require_privilege((target.table.oid, None), privilege, columns);
        if let Some(guarded) = scope
            .guarded
            .as_ref()
            .filter(|_| command != PolicyCommand::Insert)
        {
            self.test_rows(
                &mut source,
                guarded,
                &[command],
                (TestedRow::Matched, &target.old),
            )?;
        }
        Ok(match action {
            MergeAction::Delete => {
                self.note_write_of(&target.table, TriggerEvent::Delete);
                let returning = whole_row(&target.table, &target.old).filter(|_| scope.returns);
                BoundStatement::Delete(target.delete(source, returning))
            }
            MergeAction::Update(set) => {
                let mut update = self.update_rows(target, source, set, scope.level(kind))?;
                if let Some(guarded) = &scope.guarded {
                    let (commands, new) = ([command, PolicyCommand::Select], update.new_row());
                    let test = self.policy_test(guarded, &commands, (TestedRow::New, &new))?;
                    update.tests.policies = Some(test);
                }
                if scope.returns {
                    let table = &update.table;
                    update.returning_row = table
                        .live_columns()
                        .map(|(at, own)| (at, self.table_column(own)))
                        .collect();
                    update.returning = whole_row(table, &update.returning_row);
                }
                BoundStatement::Update(update)
            }
            MergeAction::Insert {
                columns,
                overriding,
                values,
            } => {
                let targets = super::insert::Targets::new(&target.table, columns, *overriding)?;
                let mut insert =
                    self.insert_for_each(target.table, &targets, values, source, &scope.source)?;
                if let Some(guarded) = &scope.guarded {
                    let commands = Vec::from_iter(
                        [command]
                            .into_iter()
                            .chain(scope.returns.then_some(PolicyCommand::Select)),
                    );
                    let test =
                        self.policy_test(guarded, &commands, (TestedRow::New, &insert.columns))?;
                    insert.tests.policies = Some(test);
                }
                insert.returning =
                    whole_row(&insert.table, &insert.columns).filter(|_| scope.returns);
                BoundStatement::Insert(insert)
            }
        })
    }
}
