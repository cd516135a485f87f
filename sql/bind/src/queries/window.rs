//! Calls with OVER, window definitions, frames.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_parse::lexer::char_position;
use pontoon_parse::{Exclusion, NodeId, SyntaxNode};
use pontoon_types::registry::FunctionBody;
use pontoon_types::{Oid, PgType};
use sqlparser::ast::{
    NamedWindowDefinition, NamedWindowExpr, WindowFrame, WindowFrameBound, WindowFrameUnits,
    WindowSpec, WindowType,
};

use crate::context::Binder;
use crate::expressions::call::CallParts;
use crate::expressions::coerce::{Context, category};
use crate::expressions::resolve::ResolvedCall;
use crate::position_of;
use crate::scope::names::{Clause, Level};
use crate::tree::{Callee, Expr, FrameBound, FrameUnit, SortKey, WindowCall};

/// Unit, start and end of a window frame; `None` without a frame clause.
type Frame = Option<(FrameUnit, FrameBound, FrameBound)>;

/// A window definition with references to named windows resolved.
#[derive(Clone, Default)]
struct Definition {
    partition: Vec<Expr>,
    order: Vec<SortKey>,
    frame: Frame,
    exclusion: Option<Exclusion>,
}

/// Whether OVER names an undefined window. This is reported at once. Other errors of SQLSTATE class 42 in a
/// window definition wait in `Level::window_error` until the other clauses are bound, because PostgreSQL
/// analyzes window definitions last.
fn is_undefined_window(over: &WindowType, level: &Level<'_>) -> bool {
    let WindowType::NamedWindow(name) = over else {
        return false;
    };
    !level
        .windows
        .iter()
        .any(|window| window.0.value == name.value)
}

impl Binder<'_> {
    /// Binds a call with OVER and returns a reference to the window operator's output column.
    pub(crate) fn window_call(
        &mut self,
        parts: &CallParts<'_>,
        over: &WindowType,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let position = parts.position;
        let refuse =
            |message: String| Err(SqlError::new(SqlState::WINDOWING_ERROR, message).at(position));
        match level.clause.get() {
            Clause::Target => {}
            Clause::Aggregate => {
                return Err(SqlError::new(
                    SqlState::GROUPING_ERROR,
                    "aggregate function calls cannot contain window function calls",
                )
                .at(position));
            }
            Clause::Window => return refuse("window function calls cannot be nested".to_owned()),
            Clause::Plain(what) | Clause::Grouped(what) => {
                return refuse(format!("window functions are not allowed in {what}"));
            }
        }
        if parts.distinct {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "DISTINCT is not implemented for window functions",
            )
            .at(position));
        }
        if !parts.order.is_empty() {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "aggregate ORDER BY is not implemented for window functions",
            )
            .at(position));
        }
        if !parts.within_group.is_empty() {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!(
                    "OVER is not supported for ordered-set aggregate {}",
                    parts.name
                ),
            )
            .at(position));
        }
        let mut call = level.within(Clause::Window, || -> Result<WindowCall, SqlError> {
            let args = match parts.name.as_str() {
                "lag" | "lead" | "first_value" | "last_value" | "nth_value" | "array_agg" => {
                    self.bind_with_row_types(&parts.args, level)?
                }
                _ => self.bind_all(&parts.args, level)?,
            };
            let filter =
                level.within(Clause::Plain("FILTER"), || self.call_filter(parts, level))?;
            let (function, args, ty) = self.resolve_window_function(parts, args, level)?;
            let body = function.built_in().map(|built_in| &built_in.body);
            if filter.is_some() && matches!(body, Some(FunctionBody::Window { .. })) {
                return Err(SqlError::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "FILTER is not implemented for non-aggregate window functions",
                )
                .at(position));
            }
            let window = match self.window(parts.name_id, over, level) {
                Err(error)
                    if error.state.0.starts_with(b"42") && !is_undefined_window(over, level) =>
                {
                    level.window_error.borrow_mut().get_or_insert(error);
                    Definition::default()
                }
                window => window?,
            };
            Ok(WindowCall {
                function,
                args,
                filter,
                partition: window.partition,
                order: window.order,
                frame: window.frame,
                exclusion: window.exclusion,
                ty,
            })
        })?;
        let result = self.collate_result(&mut call.function, &mut call.args, &mut call.ty)?;
        let windows = &mut level.collected.borrow_mut().windows;
        let column = match windows.iter().find(|(other, _)| same_call(other, &call)) {
            Some((_, column)) => column.clone(),
            None => {
                let column = self.new_column(parts.name.as_str(), call.ty);
                windows.push((call, column.clone()));
                column
            }
        };
        self.collated_result(&column, result)
    }

    /// The function of a call with OVER, its coerced arguments and the type of its result.
    fn resolve_window_function(
        &mut self,
        parts: &CallParts<'_>,
        mut args: Vec<Expr>,
        level: &Level<'_>,
    ) -> Result<(Callee, Vec<Expr>, PgType), SqlError> {
        if let Some(found) = self.user_aggregate(parts, &mut args, level)? {
            return Ok(found);
        }
        let positions: Vec<usize> = parts.args.iter().map(|a| position_of(a)).collect();
        let types: Vec<Oid> = args.iter().map(|a| a.ty().oid).collect();
        match self.function(&parts.name, &types, parts.variadic, parts.position)? {
            ResolvedCall::Function(found)
                if matches!(
                    found.function.body,
                    FunctionBody::Aggregate(_) | FunctionBody::Window { .. }
                ) =>
            {
                let (args, ty) =
                    self.coerce_arguments(&parts.name, &found, args, &positions, parts.position)?;
                Ok((Callee::BuiltIn(found.function), args, ty))
            }
            _ => Err(not_window(parts)),
        }
    }

    fn window(
        &mut self,
        owner: NodeId,
        over: &WindowType,
        level: &Level<'_>,
    ) -> Result<Definition, SqlError> {
        match over {
            WindowType::NamedWindow(name) => self.named_window(
                &name.value,
                char_position(name.span.start),
                level,
                level.windows,
            ),
            WindowType::WindowSpec(spec) => self.window_spec(owner, spec, level, level.windows),
        }
    }

    fn named_window(
        &mut self,
        name: &str,
        position: usize,
        level: &Level<'_>,
        windows: &[NamedWindowDefinition],
    ) -> Result<Definition, SqlError> {
        let Some(i) = windows.iter().position(|w| w.0.value == name) else {
            return Err(SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!("window \"{name}\" does not exist"),
            )
            .at(position));
        };
        // A definition sees only those before it.
        let (before, rest) = windows.split_at(i);
        match rest.first() {
            Some(NamedWindowDefinition(owner, NamedWindowExpr::WindowSpec(spec))) => {
                self.window_spec(owner.id(), spec, level, before)
            }
            Some(NamedWindowDefinition(_, NamedWindowExpr::NamedWindow(other))) => {
                self.named_window(&other.value, position, level, before)
            }
            None => Err(SqlError::internal("window")),
        }
    }

    fn window_spec(
        &mut self,
        owner: NodeId,
        spec: &WindowSpec,
        level: &Level<'_>,
        windows: &[NamedWindowDefinition],
    ) -> Result<Definition, SqlError> {
        let WindowSpec {
            window_name,
            partition_by,
            order_by,
            window_frame,
        } = spec;
        let exclusion = self.clauses.exclusion(owner);
        let mut out = Definition::default();
        if let Some(name) = window_name {
            let position = char_position(name.span.start);
            let refuse = |what: &str| {
                Err(SqlError::new(SqlState::WINDOWING_ERROR, what.to_owned()).at(position))
            };
            out = self.named_window(&name.value, position, level, windows)?;
            if !partition_by.is_empty() {
                return refuse(&format!(
                    "cannot override PARTITION BY clause of window \"{}\"",
                    name.value
                ));
            }
            if !order_by.is_empty() && !out.order.is_empty() {
                return refuse(&format!(
                    "cannot override ORDER BY clause of window \"{}\"",
                    name.value
                ));
            }
            if out.frame.is_some() {
                return refuse(&format!(
                    "cannot copy window \"{}\" because it has a frame clause",
                    name.value
                ));
            }
        }
        for e in partition_by {
            let bound = self.expr(e, level)?;
            let bound = self.resolve_unknown(bound)?;
            self.require_ordering(bound.ty(), position_of(e))?;
            out.partition.push(self.equated(bound)?);
        }
        if !order_by.is_empty() {
            out.order = self.plain_order(order_by, level)?;
        }
        if let Some(frame) = window_frame {
            (out.frame, out.exclusion) = (Some(self.frame(frame, &out.order, level)?), exclusion);
        }
        Ok(out)
    }

    fn frame(
        &mut self,
        frame: &WindowFrame,
        order: &[SortKey],
        level: &Level<'_>,
    ) -> Result<(FrameUnit, FrameBound, FrameBound), SqlError> {
        let WindowFrame {
            units,
            start_bound,
            end_bound,
        } = frame;
        let unit = match units {
            WindowFrameUnits::Rows => FrameUnit::Rows,
            WindowFrameUnits::Range => FrameUnit::Range,
            WindowFrameUnits::Groups => FrameUnit::Groups,
        };
        let refuse = |what: &str| SqlError::new(SqlState::WINDOWING_ERROR, what.to_owned());
        if unit == FrameUnit::Groups && order.is_empty() {
            return Err(refuse("GROUPS mode requires an ORDER BY clause"));
        }
        let start = self.frame_bound(start_bound, unit, order, level)?;
        let end = match end_bound {
            Some(b) => self.frame_bound(b, unit, order, level)?,
            None => FrameBound::CurrentRow,
        };
        match (&start, &end) {
            (FrameBound::UnboundedFollowing, _) => {
                return Err(refuse("frame start cannot be UNBOUNDED FOLLOWING"));
            }
            (_, FrameBound::UnboundedPreceding) => {
                return Err(refuse("frame end cannot be UNBOUNDED PRECEDING"));
            }
            (FrameBound::CurrentRow, FrameBound::Preceding(_)) => {
                return Err(refuse(
                    "frame starting from current row cannot have preceding rows",
                ));
            }
            (FrameBound::Following(_), FrameBound::Preceding(_)) => {
                return Err(refuse(
                    "frame starting from following row cannot have preceding rows",
                ));
            }
            (FrameBound::Following(_), FrameBound::CurrentRow) => {
                return Err(refuse(
                    "frame starting from following row cannot end with current row",
                ));
            }
            _ => {}
        }
        Ok((unit, start, end))
    }

    fn frame_bound(
        &mut self,
        b: &WindowFrameBound,
        unit: FrameUnit,
        order: &[SortKey],
        level: &Level<'_>,
    ) -> Result<FrameBound, SqlError> {
        let (offset, preceding) = match b {
            WindowFrameBound::CurrentRow => return Ok(FrameBound::CurrentRow),
            WindowFrameBound::Preceding(None) => return Ok(FrameBound::UnboundedPreceding),
            WindowFrameBound::Following(None) => return Ok(FrameBound::UnboundedFollowing),
            WindowFrameBound::Preceding(Some(e)) => (e, true),
            WindowFrameBound::Following(Some(e)) => (e, false),
        };
        let at = position_of(offset);
        let what = match unit {
            FrameUnit::Rows => "ROWS",
            FrameUnit::Range => "RANGE",
            FrameUnit::Groups => "GROUPS",
        };
        let bound = self.expr(offset, level)?;
        if !bound.columns().is_empty() {
            return Err(SqlError::new(
                SqlState::INVALID_COLUMN_REFERENCE,
                format!("argument of {what} must not contain variables"),
            )
            .at(at));
        }
        let bound = if unit == FrameUnit::Range {
            let [key] = order else {
                return Err(SqlError::new(
                    SqlState::WINDOWING_ERROR,
                    "RANGE with offset PRECEDING/FOLLOWING requires exactly one ORDER BY column",
                )
                .at(at));
            };
            let key = key.expr.ty().oid;
            let target = match category(key) {
                'D' => Oid::INTERVAL,
                _ if matches!(key, Oid::INT2 | Oid::INT4) && bound.ty().oid != Oid::UNKNOWN => {
                    Oid::INT8
                }
                _ if key == Oid::FLOAT4 => Oid::FLOAT8,
                _ => key,
            };
            let from = bound.ty().oid;
            if !self.can_coerce(from, target, Context::Implicit) {
                return Err(SqlError::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    format!(
                        "RANGE with offset PRECEDING/FOLLOWING is not supported for column type \
                         {} and offset type {}",
                        pontoon_types::format_type(PgType::new(key), self),
                        pontoon_types::format_type(PgType::new(from), self)
                    ),
                )
                .at(at));
            }
            self.coerce(bound, PgType::new(target), Context::Implicit, at)?
        } else {
            if !self.can_coerce(bound.ty().oid, Oid::INT8, Context::Assignment) {
                return Err(SqlError::new(
                    SqlState::DATATYPE_MISMATCH,
                    format!(
                        "argument of {what} must be type bigint, not type {}",
                        pontoon_types::format_type(bound.ty(), self)
                    ),
                )
                .at(at));
            }
            self.coerce(bound, PgType::new(Oid::INT8), Context::Assignment, at)?
        };
        Ok(if preceding {
            FrameBound::Preceding(bound)
        } else {
            FrameBound::Following(bound)
        })
    }
}

/// Whether two calls can share a result: they are equal, window included, and no argument is volatile.
fn same_call(a: &WindowCall, b: &WindowCall) -> bool {
    let all = |a: &[Expr], b: &[Expr]| {
        a.len() == b.len()
            && a.iter()
                .zip(b)
                .all(|(x, y)| crate::analysis::same::same(x, y))
    };
    let bound = |a: &FrameBound, b: &FrameBound| match (a, b) {
        (FrameBound::Preceding(x), FrameBound::Preceding(y))
        | (FrameBound::Following(x), FrameBound::Following(y)) => crate::analysis::same::same(x, y),
        _ => std::mem::discriminant(a) == std::mem::discriminant(b),
    };
    a.function == b.function
        && a.exclusion == b.exclusion
        && all(&a.args, &b.args)
        && all(&a.partition, &b.partition)
        && match (&a.filter, &b.filter) {
            (None, None) => true,
            (Some(x), Some(y)) => crate::analysis::same::same(x, y),
            _ => false,
        }
        && a.order.len() == b.order.len()
        && a.order.iter().zip(&b.order).all(|(x, y)| {
            x.descending == y.descending
                && x.nulls_first == y.nulls_first
                && crate::analysis::same::same(&x.expr, &y.expr)
        })
        && match (&a.frame, &b.frame) {
            (None, None) => true,
            (Some(x), Some(y)) => x.0 == y.0 && bound(&x.1, &y.1) && bound(&x.2, &y.2),
            _ => false,
        }
        && !a
            .args
            .iter()
            .chain(&a.filter)
            .any(crate::analysis::walk::is_volatile)
}

fn not_window(parts: &CallParts<'_>) -> SqlError {
    SqlError::new(
        SqlState::WRONG_OBJECT_TYPE,
        format!(
            "OVER specified, but {} is not a window function nor an aggregate function",
            parts.name
        ),
    )
    .at(parts.position)
}
