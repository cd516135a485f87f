//! Marks the scans whose rows a SKIP LOCKED tries to lock. Other scans of the same table, as in a subquery, stay
//! validated.

use pontoon_base::stack::with_stack;
use pontoon_bind::tree::{ColId, Expr, RowLock};
use pontoon_kv::{LockStrength, LockWait};

use crate::node::{Op, Plan};
use crate::prune;

/// Marks the scans that a column comes from.
fn mark(plan: &mut Plan, mut column: ColId) {
    let Some(at) = plan.columns.iter().position(|own| own.id == column) else {
        return;
    };
    match &mut plan.op {
        Op::Scan(scan) => scan.is_provisional = true,
        Op::Lookup { hashed, .. } => mark(&mut hashed.all, column),
        Op::Project { exprs, .. } => match exprs.get(at) {
            Some(Expr::Column(source, _)) => column = *source,
            _ => return,
        },
        _ => {}
    }
    prune::children_mut(plan)
        .into_iter()
        .for_each(|input| with_stack(|| mark(input, column)));
}

/// FOR KEY SHARE does not skip a row that is being updated, so its scans stay exact.
pub(crate) fn mark_candidates(input: &mut Plan, locks: &[RowLock]) {
    let keys = locks
        .iter()
        .filter(|lock| lock.wait == LockWait::SkipLocked && lock.strength != LockStrength::KeyShare)
        .flat_map(|lock| &lock.key);
    keys.flat_map(Expr::columns)
        .for_each(|column| mark(input, column));
}
