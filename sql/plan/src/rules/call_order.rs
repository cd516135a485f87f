//! Finds the calls that must alternate row by row, as in PostgreSQL, since one can observe what another changes.
//!
//! Both engines otherwise finish an operator for many rows before the next one, and DataFusion also a call.

use std::cell::RefCell;

use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::walk::any_expr;
use pontoon_bind::expressions::domain::BoundDomain;
use pontoon_bind::tree::{BoundStatement, Callee, CastKind, Column, Expr, Rel};
use pontoon_types::registry::Effect;
use pontoon_types::{Datum, Oid};

use crate::demand::{is_unsorted, only_numbers};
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
            _ => {}
        }
        calls
    }
}

/// Whether these expressions must be computed for one row after the other.
pub fn are_calls_ordered<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> bool {
    let mut calls = Calls::default();
    exprs.into_iter().for_each(|expr| calls.add_expr(expr));
    calls.are_ordered
}

/// Whether a write must finish each row before its source makes the next, since RETURNING or ON CONFLICT makes a
/// call whose order matters.
pub fn are_writes_ordered(statement: &BoundStatement) -> bool {
    let BoundStatement::Steps(all) = statement else {
        return is_write_ordered(statement, &[]);
    };
    all.steps.iter().enumerate().any(|(at, step)| {
        is_write_ordered(
            &step.statement,
            all.returning_after(at).map_or(&[], |late| late.list),
        )
    })
}

/// `late` is the RETURNING that another step has.
fn is_write_ordered(statement: &BoundStatement, late: &[(Expr, Column)]) -> bool {
    let (source, returning, update) = match statement {
        BoundStatement::Query(_) | BoundStatement::Steps(_) => return false,
        BoundStatement::Insert(own) => {
            let update = own
                .on_conflict
                .as_ref()
                .and_then(|conflict| conflict.update.as_ref());
            (&own.source, &own.returning, update)
        }
        BoundStatement::Update(own) => (&own.source, &own.returning, None),
        BoundStatement::Delete(own) => (&own.source, &own.returning, None),
    };
    let (mut of_update, mut returned) = (Calls::default(), Calls::default());
    for update in update.iter() {
        let values = update.set.iter().map(|(_, value)| value);
        values
            .chain(&update.filter)
            .for_each(|expr| of_update.add_expr(expr));
    }
    returning
        .iter()
        .flat_map(|own| &own.exprs)
        .chain(late.iter().map(|(expr, _)| expr))
        .for_each(|expr| returned.add_expr(expr));
    let is_ordered = returned.meet(&of_update);
    returned.add(&of_update);
    is_ordered || (returned.observes && returned.meet(&Calls::of_rel(source)))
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
        (Op::Join { lateral, .. }, [left, right]) => {
            below.add(&left.between_rows);
            if *lateral {
                own.add(&right.all);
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
        Op::Window { calls, .. } if !only_numbers(calls) => Calls::default(),
        _ => own,
    };
    PlanCalls { all, between_rows }
}
