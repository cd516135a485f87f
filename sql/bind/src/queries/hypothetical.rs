//! Hypothetical-set aggregates, such as `rank(3) WITHIN GROUP (ORDER BY x)`. The aggregation collects the keys of a
//! group, and a function above it places the hypothetical row among them. That row thus sees grouped columns only.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::registry::registry;
use pontoon_types::{Datum, Oid, PgType};

use crate::analysis::walk::used_columns;
use crate::context::Binder;
use crate::expressions::call::CallParts;
use crate::expressions::collation::marked;
use crate::expressions::resolve::no_function;
use crate::position_of;
use crate::scope::names::{Clause, Level};
use crate::tree::{AggCall, Callee, Expr};

impl Binder<'_> {
    /// Binds a call of a window function that has WITHIN GROUP.
    pub(crate) fn hypothetical_call(
        &mut self,
        parts: &CallParts<'_>,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let (name, position) = (parts.name.as_str(), parts.position);
        let (function, result) = match name {
            "rank" | "dense_rank" => ("pontoon_rank_among", Oid::INT8),
            "percent_rank" | "cume_dist" => ("pontoon_share_among", Oid::FLOAT8),
            _ => {
                let message = format!("window function {name} cannot have WITHIN GROUP");
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(position));
            }
        };
        let mut direct = self.bind_all(&parts.args, level)?;
        let mut columns = Vec::new();
        direct
            .iter_mut()
            .for_each(|own| used_columns(own, &mut columns));
        if level.collected.borrow().has_aggregate_among(&columns) {
            let message = "aggregate function calls cannot be nested";
            return Err(SqlError::new(SqlState::GROUPING_ERROR, message).at(position));
        }
        let within = Self::clause_of_arguments(level);
        let order = level.within(within, || self.unresolved_order(parts.within_group, level))?;
        let filter = level.within(Clause::Plain("FILTER"), || self.call_filter(parts, level))?;
        if direct.len() != order.len() || parts.distinct || !parts.order.is_empty() {
            let all = direct.iter().chain(order.iter().map(|key| &key.expr));
            let types = Vec::from_iter(all.map(|own| own.ty().oid));
            return Err(no_function(name, &types, position, self));
        }
        let (mut row, mut keys, mut directions) = (Vec::new(), Vec::new(), Vec::new());
        for ((value, key), written) in direct.into_iter().zip(order).zip(&parts.args) {
            let (both, ty) =
                self.unify(vec![value, key.expr], "WITHIN GROUP", position_of(written))?;
            self.require_ordering(ty, position)?;
            let collation = self.derivation_of_all(&both);
            for (own, list) in both.into_iter().zip([&mut row, &mut keys]) {
                list.push(self.sortable(marked(own, collation, false))?);
            }
            directions.push(u8::from(key.descending) | u8::from(key.nulls_first) << 1);
        }
        let mut array_agg = registry().functions_named("array_agg").iter();
        let array_agg = array_agg.find(|own| own.args == [Oid::ANYNONARRAY]);
        let mut call = AggCall {
            function: Callee::BuiltIn(array_agg.ok_or_else(|| SqlError::internal("no array_agg"))?),
            args: vec![Expr::Row(keys, None)],
            distinct: false,
            order: Vec::new(),
            filter,
            ty: PgType::new(Oid::RECORD_ARRAY),
        };
        let mut columns = Vec::new();
        for own in call.args.iter_mut().chain(&mut call.filter) {
            used_columns(own, &mut columns);
        }
        let args = vec![
            Expr::Const(Datum::text(name), PgType::new(Oid::TEXT)),
            Expr::Const(Datum::Bytea(directions.into()), PgType::new(Oid::BYTEA)),
            Expr::Row(row, None),
            self.collect_call(parts, (call, columns), level)?,
        ];
        self.internal_call(function, args, PgType::new(result))
    }
}
