//! Translates joins. DataFusion takes a hash join if there are equalities, and otherwise nested loops. It builds the
//! side with the lower estimate, or else the right one.

use std::sync::Arc;

use datafusion::common::{JoinConstraint, JoinType as DfJoin, NullEquality};
use datafusion::logical_expr::{Expr as DfExpr, Join, LogicalPlan, lit};
use pontoon_base::error::SqlError;
use pontoon_bind::tree::Expr;
use pontoon_plan::node::{JoinKey, JoinType, Op, Plan};

use super::descent::{Order, Translator, unexpected};
use super::relation::Relation;
use crate::vector::form::Form;
use crate::vector::operators::boundary::Passage;

impl Translator<'_> {
    pub(super) async fn join(&self, plan: &Plan, order: Order) -> Result<Relation, SqlError> {
        let Op::Join {
            kind,
            left,
            right,
            keys,
            residual,
            ..
        } = &plan.op
        else {
            return Err(unexpected());
        };
        let order = if order == Order::Repeatable {
            order
        } else {
            Order::Any
        };
        let (mut left, mut right) = (
            self.translate(left, order).await?,
            self.translate(right, order).await?,
        );
        let condition = Expr::And(residual.clone());
        let exprs = keys
            .iter()
            .flat_map(|key| [&key.left, &key.right])
            .chain([&condition])
            .collect();
        let Some(scope) = self.scope(&[&left, &right], exprs).await? else {
            return self.by_all_rows(plan, vec![left, right]).await;
        };
        let mut columns = left.references();
        columns.extend(
            right
                .references()
                .into_iter()
                .filter(|_| !matches!(kind, JoinType::Semi | JoinType::Anti)),
        );
        let keys_of = |side: fn(&JoinKey) -> &Expr| {
            keys.iter()
                .map(|key| scope.expr(side(key), Form::for_join(key)))
                .collect::<Result<Vec<_>, _>>()
        };
        let (left_keys, right_keys) = (
            self.extend(&mut left, keys_of(|key| &key.left)?)?,
            self.extend(&mut right, keys_of(|key| &key.right)?)?,
        );
        let mut filter = (!residual.is_empty())
            .then(|| scope.expr(&condition, Form::Mask))
            .transpose()?;
        // DataFusion's merge join skips a condition without columns.
        if let Some(DfExpr::ScalarFunction(call)) = &mut filter
            && call.args.is_empty()
        {
            call.args = self.extend(&mut right, vec![lit(true)])?;
        }
        self.note_left_key(plan, left_keys.first());
        let on = right_keys.into_iter().zip(left_keys).collect();
        right.push(|build| {
            Join::try_new(
                build,
                Arc::clone(&left.logical),
                on,
                filter,
                mirrored(*kind),
                JoinConstraint::On,
                NullEquality::NullEqualsNothing,
                false,
            )
            .map(LogicalPlan::Join)
        })?;
        right.include(&left);
        self.select(&mut right, columns, &plan.columns)?;
        self.bound(right, plan, None, Passage::ColumnsAndRows)
    }
}

/// The type of the join with its sides exchanged: DataFusion's build side is its left.
fn mirrored(kind: JoinType) -> DfJoin {
    match kind {
        JoinType::Inner => DfJoin::Inner,
        JoinType::Full => DfJoin::Full,
        JoinType::Left => DfJoin::Right,
        JoinType::Right => DfJoin::Left,
        JoinType::Semi => DfJoin::RightSemi,
        JoinType::Anti => DfJoin::RightAnti,
    }
}
