//! Binds subscripts: of arrays, and of `jsonb`, `hstore`, `name` and the geometric types of a fixed size.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_parse::lexer::char_position;
use pontoon_types::geometry::is_geometric;
use pontoon_types::registry::registry;
use pontoon_types::{ArrayValue, Datum, Oid, PgType, check_dimensions, format_type};
use sqlparser::ast::{AccessExpr, Expr as Ast, Ident, Subscript};

use super::coerce::{Context, element_of};
use crate::context::Binder;
use crate::position_of;
use crate::scope::names::Level;
use crate::tree::{Column, Expr};

/// The most subscripts of a `jsonb` value.
const JSON_SUBSCRIPTS_MAX: usize = 1_000;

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

/// A value that is assigned to a column or to a part of one.
#[derive(Clone, Copy)]
pub(crate) enum Source<'a> {
    /// An expression of SET or VALUES, or DEFAULT.
    Written(&'a Ast),
    /// An output of the query of INSERT.
    Output(&'a Column),
}

impl Source<'_> {
    pub(crate) fn is_default(self) -> bool {
        matches!(self, Self::Written(value) if crate::writes::write::is_default(value))
    }
}

impl Binder<'_> {
    /// The bound value, and its position in the text.
    pub(crate) fn source_value(
        &mut self,
        source: Source<'_>,
        level: &Level<'_>,
    ) -> Result<(Expr, usize), SqlError> {
        Ok(match source {
            Source::Written(value) => (self.expr(value, level)?, position_of(value)),
            Source::Output(column) => (Expr::Column(column.id, column.ty), 0),
        })
    }

    pub(crate) fn subscripts(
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

    /// Binds `SET name[subscripts] = value`: returns the column's value `old` with that element, slice or
    /// member replaced. Further steps of the `path` address a part of that element.
    pub(crate) fn with_part(
        &mut self,
        (name, old): (&Ident, Expr),
        path: &[AccessExpr],
        value: Source<'_>,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let (ty, at) = (old.ty(), char_position(name.span.start));
        let subscripts = Vec::from_iter(path.iter().map_while(|step| match step {
            AccessExpr::Subscript(subscript) => Some(subscript),
            AccessExpr::Dot(_) => None,
        }));
        let rest = path.get(subscripts.len()..).unwrap_or_default();
        let constant = |value| Expr::Const(value, ty);
        let (function, empty, path, part) =
            match self.subscripts(constant(Datum::Null), &subscripts, at, level)? {
                _ if ty.oid == Oid::JSONB => {
                    let (keys, starts_with_index) = self.json_path(&subscripts, at, level)?;
                    let empty = Datum::Json(if starts_with_index { "[]" } else { "{}" }.into());
                    ("pontoon_set_member", empty, keys, ty)
                }
                Expr::Subscript { bounds, slice, .. }
                    if part_type(ty.oid) == element_of(ty.oid) =>
                {
                    let element = element_of(ty.oid).unwrap_or(ty.oid);
                    let empty = Datum::Array(ArrayValue::empty(element).into());
                    let omitted = || Expr::Const(Datum::Bool(true), PgType::new(Oid::BOOL));
                    let bounds = bounds.into_iter().flat_map(|(first, last)| {
                        [first, last].into_iter().skip(usize::from(!slice))
                    });
                    let path = bounds.map(|bound| bound.unwrap_or_else(omitted)).collect();
                    match slice {
                        true => ("pontoon_set_slice", empty, path, ty),
                        false => (
                            "pontoon_set_element",
                            empty,
                            path,
                            PgType::with_typmod(element, ty.typmod),
                        ),
                    }
                }
                Expr::Subscript {
                    bounds,
                    slice: false,
                    ty: part,
                    ..
                } if is_geometric(ty.oid) => {
                    let path = bounds.into_iter().filter_map(|(_, index)| index).collect();
                    ("pontoon_set_coordinate", Datum::Null, path, part)
                }
                _ => {
                    return Err(SqlError::unsupported(format!(
                        "assignment to a part of type {}",
                        format_type(ty, self)
                    ))
                    .at(at));
                }
            };
        let part = if rest.is_empty() {
            self.part_value(name, part, value, level)?
        } else {
            let copy = self.clone_within_limit(&old)?;
            let element = self.subscripts(copy, &subscripts, at, level)?;
            self.with_path((name, element), rest, value, level)?
        };
        let old = Expr::Coalesce(vec![old, constant(empty)], ty);
        self.internal_call(function, vec![old, part, Expr::Row(path, None)], ty)
    }

    /// Binds the value that is assigned to a part, of the type `part`, of the column `name`.
    fn part_value(
        &mut self,
        name: &Ident,
        part: PgType,
        value: Source<'_>,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let at = char_position(name.span.start);
        if value.is_default() {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "cannot set an array element to DEFAULT",
            )
            .at(at));
        }
        let (bound, position) = self.source_value(value, level)?;
        if !self.can_coerce(bound.ty().oid, part.oid, Context::Assignment) {
            let [wanted, found] =
                [part, bound.ty()].map(|ty| format_type(PgType::new(ty.oid), self));
            let message = format!(
                "subscripted assignment to \"{}\" requires type {wanted} but expression is of type {found}",
                name.value
            );
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message)
                .with_hint("You will need to rewrite or cast the expression.")
                .at(at));
        }
        self.coerce(bound, part, Context::Assignment, position)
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
        let ((items, _), ty) = (
            self.json_path(subscripts, at, level)?,
            PgType::new(Oid::TEXT_ARRAY),
        );
        self.apply_operator("#>", Some(value), Expr::Array { items, ty }, [at, at, at])
    }

    /// The subscripts as text, and whether the first is an integer.
    fn json_path(
        &mut self,
        subscripts: &[&Subscript],
        at: usize,
        level: &Level<'_>,
    ) -> Result<(Vec<Expr>, bool), SqlError> {
        if subscripts.len() > JSON_SUBSCRIPTS_MAX {
            return Err(pontoon_base::stack::too_deep());
        }
        let mut starts_with_index = false;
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
            starts_with_index |= items.is_empty() && !fits(Oid::TEXT);
            items.push(self.coerce(key, PgType::new(Oid::TEXT), Context::Explicit, at)?);
        }
        Ok((items, starts_with_index))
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
