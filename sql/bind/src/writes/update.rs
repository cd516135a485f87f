//! UPDATE and DELETE: binds the row source and the SET assignments.

use std::collections::BTreeMap;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::desc::{ColumnDesc, Identity, TableDesc};
use pontoon_parse::ddl::policy::PolicyCommand;
use pontoon_parse::ddl::trigger::TriggerEvent;
use pontoon_parse::lexer::char_position;
use pontoon_parse::statement::{Delete, SetClause, Update, WriteFilter};
use pontoon_types::Datum;
use pontoon_types::registry::EvalContext;
use sqlparser::ast::{Expr as Ast, Ident, Query, TableWithJoins};

use super::returning::Presence;
use super::rule_body::RuleRows;
use super::view_write::{Destination, Write};
use super::write::{RowTests, column, column_position, is_default};
use crate::context::Binder;
use crate::expressions::coerce::Assignee;
use crate::expressions::expr::row_items;
use crate::expressions::subscript::Source;
use crate::position_of;
use crate::queries::lock::TableKey;
use crate::queries::table_tree::TableTree;
use crate::rights::policy::TestedRow;
use crate::scope::names::{Clause, Level, Namespace};
use crate::scope::system_column::RowVersion;
use crate::syntax::position::strip_parens;
use crate::tree::{BoundDelete, BoundUpdate, Column, Expr, JoinKind, Rel, Returning};

/// The rows that an UPDATE, DELETE or MERGE changes.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) table: Arc<TableDesc>,
    /// `table` with its partitions or inheriting tables, if the statement changes those too.
    pub(crate) tree: Option<Arc<TableTree>>,
    /// The columns of a whole row, hidden ones included, with their positions.
    pub(crate) old: Vec<(usize, Column)>,
}

impl Target {
    /// The columns of `row` that identify a stored row of the target; `None` if it lacks the hidden row id.
    fn key_within(&self, row: &[(usize, Column)]) -> Option<TableKey> {
        TableKey::within(&self.table, self.tree.as_ref(), row).filter(|_| self.table.view.is_none())
    }

    pub(crate) fn delete(self, source: Rel, returning: Option<Returning>) -> BoundDelete {
        let Self { table, tree, old } = self;
        BoundDelete {
            table,
            tree,
            source,
            old,
            returning,
        }
    }
}

impl Binder<'_> {
    /// Prepares `names` for RETURNING and the actions of MERGE, which see only the columns that `rel` outputs.
    /// Hides `tableoid`, which is not among them. Keeps the match markers among them: the hidden columns that are
    /// NULL in the unmatched rows of outer joins, which make a whole-row reference NULL there.
    pub(crate) fn restrict_to_output(&self, rel: &Rel, names: &mut Namespace) {
        for table in &mut names.tables {
            table.table_oid = None;
        }
        self.match_markers.keep_in_output(rel);
    }

    /// Binds SET for the row `old`: each assigned column's position in `t.columns`, and its new value.
    pub(crate) fn assignments(
        &mut self,
        (t, old): (&TableDesc, &[(usize, Column)]),
        clauses: &[SetClause],
        level: &Level<'_>,
    ) -> Result<Vec<(usize, Expr)>, SqlError> {
        let mut out: Vec<(usize, Expr)> = Vec::new();
        // The columns that are assigned in parts, as in `SET a[1] = ...`, with their values so far.
        let mut in_parts: BTreeMap<usize, (Expr, &Ident)> = BTreeMap::new();
        for clause in clauses {
            match clause {
                SetClause::Part(name, path, e) => {
                    let position = column_position(t, name)?;
                    check_assignable(column(t, position)?, name, self.context().eval)?;
                    let stored = old
                        .iter()
                        .find(|(own, _)| *own == position)
                        .map(|(_, c)| Expr::Column(c.id, c.ty));
                    let before = in_parts
                        .remove(&position)
                        .map(|(value, _)| value)
                        .or(stored);
                    let before = before.ok_or_else(|| SqlError::internal("column position"))?;
                    in_parts.insert(
                        position,
                        (
                            self.with_path((name, before), path, Source::Written(e), level)?,
                            name,
                        ),
                    );
                }
                SetClause::One(name, e) => {
                    let value = self.assignment(t, name, e, level)?;
                    push_assignment(t, &mut out, value, name)?;
                }
                SetClause::Many(names, e) => {
                    for (value, name) in
                        self.assign_many(t, names, e, level)?.into_iter().zip(names)
                    {
                        push_assignment(t, &mut out, value, name)?;
                    }
                }
            }
        }
        self.count_chain(clauses.len() - out.len().min(clauses.len()))?;
        for (position, (value, name)) in in_parts {
            push_assignment(t, &mut out, (position, value), name)?;
        }
        Ok(out)
    }

    /// Binds `SET (a, b) = ...`.
    fn assign_many(
        &mut self,
        t: &TableDesc,
        names: &[Ident],
        e: &Ast,
        level: &Level<'_>,
    ) -> Result<Vec<(usize, Expr)>, SqlError> {
        let inner = match e {
            Ast::Nested(inner) if names.len() == 1 => std::slice::from_ref(&**inner),
            e => row_items(e).unwrap_or_default(),
        };
        if let Ast::Subquery(q) = strip_parens(e) {
            return self.assign_row(t, names, q, level);
        }
        if inner.is_empty() {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "source for a multiple-column UPDATE item must be a sub-SELECT or \
                             ROW() expression",
            )
            .at(position_of(e)));
        }
        let inner = &*self.expanded(inner, level)?;
        if inner.len() != names.len() {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "number of columns does not match number of values",
            )
            .at(position_of(e)));
        }
        names
            .iter()
            .zip(inner)
            .map(|(name, e)| self.assignment(t, name, e, level))
            .collect()
    }

    fn assignment(
        &mut self,
        t: &TableDesc,
        name: &Ident,
        e: &Ast,
        level: &Level<'_>,
    ) -> Result<(usize, Expr), SqlError> {
        let position = column_position(t, name)?;
        let c = column(t, position)?;
        if is_default(e) {
            if c.generated.is_some() {
                // A placeholder: generated columns are computed after SET.
                return Ok((position, Expr::Const(Datum::Null, c.ty)));
            }
            return Ok((position, self.default_of(t, position)?));
        }
        check_assignable(c, name, self.context().eval)?;
        let at = position_of(e);
        let bound = self.expr(e, level)?;
        Ok((
            position,
            self.coerce_assign(bound, c.ty, at, Assignee::Column(&c.name))?,
        ))
    }

    /// Binds `SET (a, b) = (SELECT ...)`.
    fn assign_row(
        &mut self,
        t: &TableDesc,
        names: &[Ident],
        q: &Query,
        level: &Level<'_>,
    ) -> Result<Vec<(usize, Expr)>, SqlError> {
        let bound = self.nested_query(q, level, true)?;
        if bound.columns.len() != names.len() {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "number of columns does not match number of values",
            ));
        }
        let row = self.row_of(bound)?;
        let mut out = Vec::with_capacity(names.len());
        for (name, value) in names.iter().zip(row) {
            let position = column_position(t, name)?;
            let c = column(t, position)?;
            check_assignable(c, name, self.context().eval)?;
            out.push((
                position,
                self.coerce_assign(value, c.ty, 0, Assignee::Column(&c.name))?,
            ));
        }
        Ok(out)
    }

    /// Binds UPDATE. The caller has put its WITH queries in scope.
    pub(crate) fn update(
        &mut self,
        u: &Update,
        rows: Option<&RuleRows>,
    ) -> Result<BoundUpdate, SqlError> {
        let Update {
            with: _,
            table,
            alias,
            only,
            set,
            from,
            filter,
            returning,
        } = u;
        let to = self.destination((table, alias.as_ref()), *only, Write::Update)?;
        let set = &*self.present_assignments(to.named(), set)?;
        self.require_update(&to, set);
        let (t, alias) = (&to.table, to.alias(alias.as_ref()));
        let (mut rel, target) = self.target_scan(t, to.only)?;
        rel.set_alias(alias);
        let mut rel = self.shown_rows(&to, rel, &target.old)?;
        let mut ns = self.target_namespace(&to, alias, &target)?;
        let mut others = Namespace::default();
        if !from.is_empty() || rows.is_some() {
            (rel, others) = self.joined_with(rel, &mut ns, (from, rows))?;
            self.restrict_to_output(&rel, &mut others);
        }
        let level = Level::new(ns, None);
        // SET is bound last, to match PostgreSQL's order of errors.
        rel = self.filtered(rel, filter.as_ref(), &level)?;
        let mut returning_row: Vec<(usize, Column)> = t
            .live_columns()
            .map(|(i, d)| (i, self.table_column(d)))
            .collect();
        if target.tree.is_some() {
            returning_row.push(self.new_oid_column(t));
        }
        let new_row = self.scope_of(&to, alias, &returning_row)?;
        match &target.tree {
            None => returning_row.extend(self.row_id_column(t)),
            Some(tree) => returning_row.extend(self.lacking_key_columns(tree, &returning_row)),
        }
        let key = target.key_within(&returning_row);
        let mut ns = Namespace::of_table(new_row.with_system_columns(RowVersion::Written, key));
        ns.add(others)?;
        let returning = self.returning(returning, ns, |binder| {
            let old = binder.scope_of(&to, alias, &target.old)?;
            let new = binder.scope_of(&to, alias, &returning_row)?;
            Ok([(old, Presence::Always), (new, Presence::Always)])
        })?;
        let mut update = self.update_rows(target, rel, &to.assignments(set)?, &level)?;
        if let Some(guarded) = self.guarded_destination(&to)? {
            let (commands, new) = (to.policy_commands(PolicyCommand::Update), update.new_row());
            self.hide_rows(&mut update.source, &guarded, &commands, &update.old)?;
            let test = self.policy_test(&guarded, &commands, (TestedRow::New, &new))?;
            update.tests.policies = Some(test);
        }
        if to.has_check_option() {
            let options = self.check_options(&to, &update.new_row())?;
            update.tests.check_options = options;
        }
        Ok(BoundUpdate {
            returning,
            returning_row,
            ..update
        })
    }

    /// The names of the target's rows before the write.
    fn target_namespace(
        &mut self,
        to: &Destination,
        alias: &str,
        target: &Target,
    ) -> Result<Namespace, SqlError> {
        let names = self.scope_of(to, alias, &target.old)?;
        let key = target.key_within(&target.old);
        Ok(Namespace::of_table(
            names.with_system_columns(RowVersion::Read, key),
        ))
    }

    /// An update of the target's rows that `rel` produces.
    pub(crate) fn update_rows(
        &mut self,
        Target {
            table: t,
            tree,
            old,
        }: Target,
        rel: Rel,
        set: &[SetClause],
        level: &Level<'_>,
    ) -> Result<BoundUpdate, SqlError> {
        level.clause.set(Clause::Plain("UPDATE"));
        let values = self.assignments((&t, &old), set, level)?;
        let mut new = Vec::with_capacity(values.len());
        let source = self.with_new_values(&t, rel, values, &mut new)?;
        let tests = RowTests::of_row(assigned(&old, &new));
        self.note_generated(&t, &tests.row)?;
        self.note_write_of(&t, TriggerEvent::Update);
        Ok(BoundUpdate {
            table: t,
            tree,
            source,
            old,
            set: new,
            returning: None,
            returning_row: Vec::new(),
            tests,
        })
    }

    /// Appends a column for each value to `rel`, and records it in `new` as the new value at its position.
    fn with_new_values(
        &mut self,
        t: &TableDesc,
        rel: Rel,
        values: Vec<(usize, Expr)>,
        new: &mut Vec<(usize, Column)>,
    ) -> Result<Rel, SqlError> {
        let passed = rel.output().into_iter();
        let mut exprs: Vec<_> = passed.map(|c| (Expr::Column(c.id, c.ty), c)).collect();
        for (position, value) in values {
            let c = column(t, position)?;
            let column = self.table_column(c);
            new.push((position, column.clone()));
            exprs.push((value, column));
        }
        let input = Box::new(rel);
        Ok(Rel::Project { input, exprs })
    }

    /// Joins the target with the other tables of an UPDATE or DELETE; also returns their namespace.
    fn joined_with(
        &mut self,
        target: Rel,
        ns: &mut Namespace,
        (items, rows): (&[TableWithJoins], Option<&RuleRows>),
    ) -> Result<(Rel, Namespace), SqlError> {
        let (mut right, mut others) = self.additional_tables(ns, items)?;
        if let Some(rows) = rows {
            right = rows.beside(right, false);
            others.add(rows.namespace())?;
        }
        ns.add(others.clone())?;
        let rel = Rel::Join {
            kind: JoinKind::Inner,
            left: Box::new(target),
            right: Box::new(right),
            on: None,
            lateral: false,
        };
        Ok((rel, others))
    }

    /// The rows that WHERE selects. The target is the first table of `level`.
    fn filtered(
        &mut self,
        rel: Rel,
        filter: Option<&WriteFilter>,
        level: &Level<'_>,
    ) -> Result<Rel, SqlError> {
        let predicate = match filter {
            None => return Ok(rel),
            Some(WriteFilter::Condition(condition)) => {
                let bound = level.within(Clause::Plain("WHERE"), || self.expr(condition, level))?;
                self.coerce_to_bool(bound, "WHERE", position_of(condition))?
            }
            Some(WriteFilter::CurrentOf(cursor)) => {
                let key = level
                    .ns
                    .tables
                    .first()
                    .and_then(|t| t.lockable_keys.first());
                let message = "WHERE CURRENT OF on a view is not implemented";
                let of_view = || SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message);
                self.current_of(cursor, key.ok_or_else(of_view)?)?
            }
        };
        Ok(Rel::Filter {
            input: Box::new(rel),
            predicate,
        })
    }

    /// A scan of the whole rows of a table and, without `only`, of its descendants.
    pub(crate) fn target_scan(
        &mut self,
        t: &Arc<TableDesc>,
        only: bool,
    ) -> Result<(Rel, Target), SqlError> {
        let tree = self.tree_below(t, only)?;
        let (rel, old) = match self.is_view(t) {
            true => self.view_rows(t)?,
            false => self.scan(t, tree.clone(), true),
        };
        Ok((
            rel,
            Target {
                table: Arc::clone(t),
                tree,
                old,
            },
        ))
    }

    /// Binds DELETE. The caller has put its WITH queries in scope.
    pub(crate) fn delete(
        &mut self,
        d: &Delete,
        rows: Option<&RuleRows>,
    ) -> Result<BoundDelete, SqlError> {
        let Delete {
            with: _,
            table,
            alias,
            only,
            using,
            filter,
            returning,
        } = d;
        let to = self.destination((table, alias.as_ref()), *only, Write::Delete)?;
        self.require_write(&to, Privileges::DELETE, None);
        self.note_write_of(&to.table, TriggerEvent::Delete);
        let (mut rel, target) = self.target_scan(&to.table, to.only)?;
        rel.set_alias(to.alias(alias.as_ref()));
        let mut rel = self.shown_rows(&to, rel, &target.old)?;
        let mut ns = self.target_namespace(&to, to.alias(alias.as_ref()), &target)?;
        if !using.is_empty() || rows.is_some() {
            (rel, _) = self.joined_with(rel, &mut ns, (using, rows))?;
        }
        let level = Level::new(ns, None);
        let mut source = self.filtered(rel, filter.as_ref(), &level)?;
        let returning = self.returning(returning, level.ns, |binder| {
            let old = binder.scope_of(&to, to.alias(alias.as_ref()), &target.old)?;
            Ok([(old.clone(), Presence::Always), (old, Presence::Never)])
        })?;
        if let Some(guarded) = self.guarded_destination(&to)? {
            let commands = to.policy_commands(PolicyCommand::Delete);
            self.hide_rows(&mut source, &guarded, &commands, &target.old)?;
        }
        Ok(target.delete(source, returning))
    }
}

impl BoundUpdate {
    /// The columns of `source` that make the updated row, with their positions.
    pub(crate) fn new_row(&self) -> Vec<(usize, Column)> {
        assigned(&self.old, &self.set)
    }
}

/// The row `old` with the columns of `new` at their positions.
fn assigned(old: &[(usize, Column)], new: &[(usize, Column)]) -> Vec<(usize, Column)> {
    old.iter()
        .map(|old| new.iter().find(|new| new.0 == old.0).unwrap_or(old).clone())
        .collect()
}

fn check_assignable(c: &ColumnDesc, name: &Ident, cx: &dyn EvalContext) -> Result<(), SqlError> {
    let at = char_position(name.span.start);
    let message = || format!("column \"{}\" can only be updated to DEFAULT", c.name);
    if c.generated.is_some() {
        return Err(SqlError::new(SqlState::GENERATED_ALWAYS, message())
            .with_detail(format!("Column \"{}\" is a generated column.", c.name))
            .at(at));
    }
    if c.identity == Some(Identity::Always) && !cx.is_applying() {
        return Err(SqlError::new(SqlState::GENERATED_ALWAYS, message())
            .with_detail(format!(
                "Column \"{}\" is an identity column defined as GENERATED ALWAYS.",
                c.name
            ))
            .at(at));
    }
    Ok(())
}

fn push_assignment(
    t: &TableDesc,
    out: &mut Vec<(usize, Expr)>,
    value: (usize, Expr),
    name: &Ident,
) -> Result<(), SqlError> {
    if out.iter().any(|(i, _)| *i == value.0) {
        let c = column(t, value.0)?;
        return Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            format!("multiple assignments to same column \"{}\"", c.name),
        )
        .at(char_position(name.span.start)));
    }
    out.push(value);
    Ok(())
}
