//! Finds the calls that must alternate row by row, as in PostgreSQL, since one can observe what another changes.
//!
//! Both engines otherwise finish an operator for many rows before the next one, and DataFusion also a call.

use std::cell::RefCell;

use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::walk::any_expr;
use pontoon_bind::expressions::domain::BoundDomain;
use pontoon_bind::tree::{BoundStatement, Callee, CastKind, Column, Expr, Rel, RowTests};
use pontoon_bind::writes::steps::BoundSteps;
use pontoon_catalog::desc::TableDesc;
use pontoon_types::registry::Effect;
use pontoon_types::{Datum, Oid};

use crate::demand::{is_unsorted, rows_ahead};
use crate::node::{JoinType, Op, Plan};
use crate::prune;

/// The effects of some calls.
#[derive(Clone, Default)]
struct Calls {
    changes: bool,
    observes: bool,
    /// `None` for a sequence that is not known.
    sequences: Vec<Option<Oid>>,
    /// The order of two of the calls matters.
    are_ordered: bool,
}

impl Calls {
    fn of(effect: Effect, args: &[Expr]) -> Self {
        let sequence = || match args.first() {
            Some(Expr::Const(Datum::Oid(sequence), _)) => Some(*sequence),
            _ => None,
        };
        Self {
            changes: effect == Effect::Changes,
            observes: effect != Effect::None,
            sequences: Vec::from_iter((effect == Effect::UsesSequence).then(sequence)),
            are_ordered: false,
        }
    }

    /// Whether the order of one of these calls and one of the `others` matters.
    fn meet(&self, others: &Self) -> bool {
        let may_be_shared = |sequence: &Option<Oid>| {
            let mut used = others.sequences.iter();
            used.any(|other| sequence.zip(*other).is_none_or(|(one, other)| one == other))
        };
        (self.changes && others.observes)
            || (others.changes && self.observes)
            || self.sequences.iter().any(may_be_shared)
    }

    fn have_effects(&self) -> bool {
        self.changes || !self.sequences.is_empty()
    }

    fn add(&mut self, others: &Self) {
        if !others.observes {
            return;
        }
        self.are_ordered |= others.are_ordered || self.meet(others);
        self.changes |= others.changes;
        self.observes = true;
        self.sequences.extend(&others.sequences);
        self.sequences.sort_unstable();
        self.sequences.dedup();
    }

    /// Adds the call that an expression makes itself.
    fn add_root(&mut self, expr: &Expr) {
        match expr {
            Expr::Call { function, args, .. } => {
                self.add(&Self::of(function.properties.effect, args))
            }
            Expr::Cast { kind, .. } => self.add_cast(kind),
            Expr::UserCall { callee, args, .. } => self.add(&Self::of(callee.effect(), args)),
            _ => {}
        }
    }

    fn add_cast(&mut self, kind: &CastKind) {
        match kind {
            CastKind::Function(function) => self.add(&Self::of(function.properties.effect, &[])),
            // The text of a value depends on settings.
            CastKind::InOut => self.add(&Self::of(Effect::Observes, &[])),
            CastKind::Array(element) => self.add_cast(element),
            CastKind::Domain(domain) => self.add_domain(domain),
            CastKind::Binary | CastKind::Typmod | CastKind::Row | CastKind::Collate(_) => {}
        }
    }

    fn add_domain(&mut self, domain: &BoundDomain) {
        domain
            .checks
            .iter()
            .for_each(|(_, check)| self.add_expr(check));
        let attributes = domain.attributes.iter().map(|(_, own)| own);
        for inner in domain
            .parent
            .iter()
            .chain(&domain.element)
            .chain(attributes)
        {
            with_stack(|| self.add_domain(inner));
        }
    }

    fn of_rel(rel: &Rel) -> Self {
        let calls = RefCell::new(Self::default());
        any_expr(rel, &|node| {
            calls.borrow_mut().add_root(node);
            false
        });
        calls.into_inner()
    }

    fn add_expr(&mut self, expr: &Expr) {
        self.add_root(expr);
        if let Expr::Subquery(query) = expr {
            self.add(&Self::of_rel(&query.rel));
        }
        with_stack(|| expr.for_each_child(&mut |child| self.add_expr(child)));
    }

    fn of_operator(plan: &Plan) -> Self {
        let mut calls = Self::default();
        prune::for_each_expr(plan, &mut |expr| calls.add_expr(expr));
        let mut add =
            |function: &Callee, args: &[Expr]| calls.add(&Self::of(function.effect(), args));
        match &plan.op {
            Op::Function { function, args, .. } => add(function, args),
            Op::ProjectSet { sets, .. } => sets.iter().for_each(|(set, args)| add(set, args)),
            Op::Aggregate { calls, .. } => calls.iter().for_each(|call| add(&call.function, &[])),
            Op::CteRef {
                is_on_demand: true, ..
            } => calls.add(&Self::of(Effect::Changes, &[])),
            _ => {}
        }
        calls
    }

    fn of_source(statement: &BoundStatement) -> Self {
        let mut calls = Self::default();
        for (rel, _) in statement
            .plain_steps()
            .into_iter()
            .filter_map(BoundStatement::source)
        {
            calls.add(&Self::of_rel(rel));
        }
        calls
    }

    fn add_tests(&mut self, tests: &RowTests) {
        let all = tests.policies.iter().chain(&tests.check_options);
        all.for_each(|test| self.add_expr(test));
    }

    /// The calls of a write for each row of its source, apart from its table's own: those before RETURNING, and those
    /// of RETURNING.
    fn of_written_row(statement: &BoundStatement) -> (Self, Self) {
        let (mut before, mut returned) = (Self::default(), Self::default());
        let returning = match statement {
            BoundStatement::Query(_) | BoundStatement::Steps(_) => &None,
            BoundStatement::Insert(own) => {
                before.add_tests(&own.tests);
                for update in own.on_conflict.iter().flat_map(|own| &own.update) {
                    let values = update.set.iter().map(|(_, value)| value);
                    values
                        .chain(&update.filter)
                        .for_each(|expr| before.add_expr(expr));
                    before.add_tests(&update.tests);
                }
                &own.returning
            }
            BoundStatement::Update(own) => {
                before.add_tests(&own.tests);
                &own.returning
            }
            BoundStatement::Delete(own) => &own.returning,
        };
        let list = returning.iter().flat_map(|own| &own.exprs);
        list.for_each(|expr| returned.add_expr(expr));
        (before, returned)
    }
}

/// Whether these expressions must be computed for one row after the other.
pub fn are_calls_ordered<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> bool {
    let mut calls = Calls::default();
    exprs.into_iter().for_each(|expr| calls.add_expr(expr));
    calls.are_ordered
}

/// Whether a query makes a call that changes something.
pub fn has_changing_call(rel: &Rel) -> bool {
    Calls::of_rel(rel).have_effects()
}

/// Binds the CHECK constraints of a table and its descendants.
type ChecksOf<'a> = &'a dyn Fn(&TableDesc) -> Vec<Expr>;

/// Whether a write must finish each row before its source makes the next, since its tests, ON CONFLICT, RETURNING or
/// another step makes a call whose order matters.
pub fn are_writes_ordered(statement: &BoundStatement, checks_of: ChecksOf<'_>) -> bool {
    let BoundStatement::Steps(all) = statement else {
        return is_write_ordered(statement, &[], checks_of);
    };
    if all.is_sequence {
        return (all.steps.iter()).any(|own| are_writes_ordered(&own.statement, checks_of));
    }
    are_steps_ordered(all, &|_| false)
        || all.steps.iter().enumerate().any(|(at, step)| {
            let late = all.returning_after(at).map_or(&[][..], |late| late.list);
            is_write_ordered(&step.statement, late, checks_of)
        })
}

/// Whether a step must make each row only when another reads it: their calls meet, or the reader's can see its writes.
pub fn are_steps_ordered(all: &BoundSteps, calls_triggers: &dyn Fn(&TableDesc) -> bool) -> bool {
    let (mut earlier, mut has_written) = (Calls::default(), false);
    all.steps.iter().any(|step| {
        let (mut own, returned) = Calls::of_written_row(&step.statement);
        own.add(&returned);
        own.add(&Calls::of_source(&step.statement));
        let table = step.statement.target_table();
        if table.is_some_and(calls_triggers) {
            own.add(&Calls::of(Effect::Changes, &[]));
        }
        let is_ordered = own.meet(&earlier) || (own.changes && has_written);
        if step.cte.is_some() {
            earlier.add(&own);
            has_written |= table.is_some();
        }
        is_ordered
    })
}

fn is_single_row(rel: &Rel) -> bool {
    match rel {
        Rel::Project { input, .. } => is_single_row(input),
        Rel::Values { rows, .. } => rows.len() == 1,
        other => matches!(other, Rel::Unit),
    }
}

/// `late` is the RETURNING that another step has.
fn is_write_ordered(
    statement: &BoundStatement,
    late: &[(Expr, Column)],
    checks_of: ChecksOf<'_>,
) -> bool {
    let Some((table, (source, _))) = statement.target_table().zip(statement.source()) else {
        return false;
    };
    let (mut before, mut returned) = Calls::of_written_row(statement);
    late.iter().for_each(|(expr, _)| returned.add_expr(expr));
    let mut others = Calls::of_rel(source);
    let is_ordered = returned.meet(&others);
    others.add(&returned);
    if others.have_effects()
        && !is_single_row(source)
        && !matches!(statement, BoundStatement::Delete(_))
    {
        checks_of(table).iter().for_each(|own| before.add_expr(own));
    }
    is_ordered || before.meet(&others)
}

/// The calls of a plan.
#[derive(Default)]
struct PlanCalls {
    all: Calls,
    /// Those that it makes between two of its rows.
    between_rows: Calls,
}

/// Sets [`Plan::is_interleaved`].
pub(crate) fn mark_interleaved(plan: &mut Plan) {
    mark(plan);
}

fn mark(plan: &mut Plan) -> PlanCalls {
    let inputs = prune::children_mut(plan).into_iter();
    let inputs = Vec::from_iter(inputs.map(|input| with_stack(|| mark(input))));
    let (mut own, mut below) = (Calls::of_operator(plan), Calls::default());
    let mut all = own.clone();
    inputs.iter().for_each(|input| all.add(&input.all));
    match (&plan.op, inputs.as_slice()) {
        (Op::Window { calls, .. }, [input]) if is_unsorted(calls) => below.add(&input.between_rows),
        (Op::Sort { .. } | Op::Window { .. }, _)
        | (
            Op::Join {
                kind: JoinType::Right | JoinType::Full,
                ..
            },
            _,
        ) => own = Calls::default(),
        (Op::Join { lateral, keys, .. }, [left, right]) => {
            below.add(&left.between_rows);
            if *lateral {
                own.add(&right.all);
            } else if keys.is_empty() {
                own.add(&right.between_rows);
            }
        }
        (Op::With { .. }, [definition @ .., body]) => {
            definition.iter().for_each(|part| own.add(&part.all));
            below.add(&body.between_rows);
        }
        _ => inputs
            .iter()
            .for_each(|input| below.add(&input.between_rows)),
    }
    plan.is_interleaved = own.meet(&below);
    own.add(&below);
    let between_rows = match &plan.op {
        Op::Aggregate { .. } => Calls::default(),
        Op::Window { calls, .. } if rows_ahead(calls).is_none() => Calls::default(),
        _ => own,
    };
    PlanCalls { all, between_rows }
}
