//! Binds subscripts: of arrays, and of `jsonb`, `hstore`, `name` and the geometric types of a fixed size.

use sqlparser::ast::{Expr as Ast, Subscript};

use super::coerce::{Context, element_of};
use super::context::Binder;
use super::names::Level;
use super::position_of;
use super::tree::Expr;
use crate::error::{SqlError, SqlState};
use crate::types::geometry::is_geometric;
use crate::types::registry::registry;
use crate::types::{Datum, Oid, PgType, check_dimensions, format_type};

/// The lower and the upper bound in one dimension. A single index is an upper bound.
type Bounds = (Option<Expr>, Option<Expr>);

/// The type of `value[i]` for a value of type `ty`.
fn part_type(ty: Oid) -> Option<Oid> {
    match ty {
        Oid::INT2VECTOR => Some(Oid::INT2),
        Oid::OIDVECTOR => Some(Oid::OID),
        Oid::POINT | Oid::LINE => Some(Oid::FLOAT8),
        Oid::LSEG | Oid::BOX => Some(Oid::POINT),
        _ => element_of(ty),
    }
}

impl Binder<'_> {
    pub(super) fn subscripts(
        &mut self,
        array: Expr,
        subscripts: &[&Subscript],
        at: usize,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let ty = array.ty().oid;
        if ty == Oid::JSONB {
            return self.json_subscripts(array, subscripts, at, level);
        }
        if let (Oid::HSTORE, [Subscript::Index { index }]) = (ty, subscripts) {
            let key = self.expr(index, level)?;
            let key = self.coerce(key, PgType::new(Oid::TEXT), Context::Assignment, at)?;
            return self.compare("->", array, key, at);
        }
        if ty == Oid::NAME
            && let [Subscript::Index { index }] = subscripts
        {
            return self.name_subscript(array, index, at, level);
        }
        let Some(element) = part_type(ty) else {
            return Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                format!(
                    "cannot subscript type {} because it does not support subscripting",
                    format_type(PgType::new(ty), self)
                ),
            )
            .at(at));
        };
        check_dimensions(subscripts.len())?;
        let slice = subscripts
            .iter()
            .any(|s| matches!(s, Subscript::Slice { .. }));
        if slice && is_geometric(ty) {
            let message = "slices of fixed-length arrays not implemented";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let bounds = self.subscript_bounds(subscripts, slice, level)?;
        let result = if slice { ty } else { element };
        let ty = PgType::with_padding_of(result, [array.ty()]);
        Ok(Expr::Subscript {
            array: Box::new(array),
            bounds,
            slice,
            ty,
        })
    }

    fn subscript_bounds(
        &mut self,
        subscripts: &[&Subscript],
        slice: bool,
        level: &Level<'_>,
    ) -> Result<Vec<Bounds>, SqlError> {
        let mut bounds = Vec::with_capacity(subscripts.len());
        for s in subscripts {
            match s {
                Subscript::Index { index } => {
                    let i = self.subscript(index, level)?;
                    // Among slices, [i] means [1:i].
                    let first = Expr::Const(Datum::Int4(1), PgType::new(Oid::INT4));
                    bounds.push((slice.then_some(first), Some(i)));
                }
                Subscript::Slice {
                    lower_bound,
                    upper_bound,
                    stride: _,
                } => {
                    let lower = match lower_bound {
                        Some(e) => Some(self.subscript(e, level)?),
                        None => None,
                    };
                    let upper = match upper_bound {
                        Some(e) => Some(self.subscript(e, level)?),
                        None => None,
                    };
                    bounds.push((lower, upper));
                }
            }
        }
        Ok(bounds)
    }

    /// Binds jsonb subscripts as a path: each is a key or an index, depending on the value it applies to.
    fn json_subscripts(
        &mut self,
        value: Expr,
        subscripts: &[&Subscript],
        at: usize,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let mismatch = |message: String| SqlError::new(SqlState::DATATYPE_MISMATCH, message);
        let mut items = Vec::with_capacity(subscripts.len());
        for subscript in subscripts {
            let Subscript::Index { index } = subscript else {
                return Err(mismatch("jsonb subscript does not support slices".into()).at(at));
            };
            let key = self.expr(index, level)?;
            let ty = key.ty();
            let fits = |to| self.can_coerce(ty.oid, to, Context::Implicit);
            if !fits(Oid::TEXT) && !fits(Oid::INT4) {
                let message = format!("subscript type {} is not supported", format_type(ty, self));
                let hint = "jsonb subscript must be coercible to either integer or text.";
                return Err(mismatch(message).with_hint(hint).at(position_of(index)));
            }
            items.push(self.coerce(key, PgType::new(Oid::TEXT), Context::Explicit, at)?);
        }
        let ty = PgType::new(Oid::TEXT_ARRAY);
        self.apply_operator("#>", Some(value), Expr::Array { items, ty }, [at, at, at])
    }

    /// `name[i]`: a name is a zero-based array of characters.
    fn name_subscript(
        &mut self,
        name: Expr,
        index: &Ast,
        at: usize,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let int4 = PgType::new(Oid::INT4);
        let one = || Expr::Const(Datum::Int4(1), int4);
        let index = self.subscript(index, level)?;
        let from = self.apply_operator("+", Some(index), one(), [at, at, at])?;
        let text = self.coerce(name, PgType::new(Oid::TEXT), Context::Implicit, at)?;
        let types = [Oid::TEXT, Oid::INT4, Oid::INT4];
        let substr = registry().functions_named("substr");
        let substr = substr
            .iter()
            .find(|f| f.args == types)
            .ok_or_else(|| SqlError::internal("substr"))?;
        let letter = self.make_call(
            substr,
            vec![text, from, one()],
            PgType::new(Oid::TEXT),
            None,
        );
        self.coerce(letter, PgType::new(Oid::CHAR), Context::Explicit, at)
    }

    fn subscript(&mut self, e: &Ast, level: &Level<'_>) -> Result<Expr, SqlError> {
        let at = position_of(e);
        let bound = self.expr(e, level)?;
        if !self.can_coerce(bound.ty().oid, Oid::INT4, Context::Assignment) {
            return Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                "array subscript must have type integer",
            )
            .at(at));
        }
        self.coerce(bound, PgType::new(Oid::INT4), Context::Assignment, at)
    }
}
