//! Replaces a part of a variable: a field of a row, an element or a slice of an array, or a member of a `jsonb` value.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_bind::element_of;
use pontoon_bind::routines::variable::{DeclaredType, no_field, unassigned_record};
use pontoon_bind::tree::Expr;
use pontoon_parse::plpgsql::tree::{Slot, TargetPart};
use pontoon_plan::eval::{NoRow, eval};
use pontoon_types::record::Field;
use pontoon_types::registry::registry;
use pontoon_types::{ArrayValue, Datum, Oid, PgType, call, check_dimensions, format_type};

use super::assign::{RowType, TypedValue, Variable, fields_of};
use super::frame::Frame;
use super::host::Environment;

/// A [`TargetPart`] with the values of its subscripts.
pub(super) enum PathPart<'p> {
    Field(&'p str),
    Element(Vec<TypedValue>),
    /// The argument of `pontoon_set_slice`: pairs of bounds, with a boolean for an omitted one.
    Slice(Vec<Field>),
}

fn not_subscriptable(ty: PgType, env: &Environment) -> SqlError {
    let name = format_type(ty, env.eval.types());
    let message = format!("cannot subscript type {name} because it does not support subscripting");
    SqlError::new(SqlState::DATATYPE_MISMATCH, message)
}

impl Frame<'_> {
    pub(super) fn evaluated<'p>(
        &mut self,
        path: &'p [TargetPart],
    ) -> Result<Vec<PathPart<'p>>, SqlError> {
        let parts = path.iter().map(|part| match part {
            TargetPart::Field(name) => Ok(PathPart::Field(name)),
            TargetPart::Element(subscripts) => subscripts
                .iter()
                .map(|sql| self.value(sql))
                .collect::<Result<_, _>>()
                .map(PathPart::Element),
            TargetPart::Slice(bounds) => bounds
                .as_flattened()
                .iter()
                .map(|bound| match bound {
                    Some(sql) => Ok((Oid::INT4, self.value_as(sql, Oid::INT4)?)),
                    None => Ok((Oid::BOOL, Datum::Bool(true))),
                })
                .collect::<Result<_, _>>()
                .map(PathPart::Slice),
        });
        parts.collect()
    }

    /// Replaces or appends an element without a copy of the array, so that a loop fills one in linear time.
    /// Returns false if the assignment needs more than that.
    pub(super) fn set_in_place(
        &mut self,
        slot: Slot,
        index: i32,
        value: &TypedValue,
    ) -> Result<bool, SqlError> {
        let Some(Variable {
            declared: DeclaredType {
                base, domain: None, ..
            },
            value: Datum::Array(array),
            ..
        }) = self.variables.get_mut(slot)
        else {
            return Ok(false);
        };
        let ArrayValue {
            element,
            dims,
            items,
        } = Arc::make_mut(array);
        let [(length, lower)] = dims.as_mut_slice() else {
            return Ok(false);
        };
        let Ok(at) = usize::try_from(i64::from(index) - i64::from(*lower)) else {
            return Ok(false);
        };
        let ty = DeclaredType::of_base(PgType::with_typmod(*element, base.typmod));
        let value = self.env.convert(value.clone(), ty)?;
        let bytes = value.estimated_memory();
        if let Some(item) = items.get_mut(at) {
            *item = value;
        } else if at == items.len() && index.max(*length) < i32::MAX {
            memory_limit::push(items, value, bytes)?;
            *length += 1;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// The value of `old`, which has a name for messages, with the part at `path` replaced.
    pub(super) fn with_part(
        &self,
        (name, old): (&str, Variable),
        path: &[PathPart<'_>],
        value: TypedValue,
    ) -> Result<TypedValue, SqlError> {
        let ty = old.actual.ty;
        let new = match path {
            [] => self.env.convert(value, old.declared)?,
            [PathPart::Field(field), rest @ ..] => {
                self.with_field((name, old), field, rest, value)?
            }
            [PathPart::Element(keys)] if ty.oid == Oid::JSONB => {
                self.with_member(old.value, keys, value)?
            }
            [PathPart::Element(indexes), rest @ ..] => {
                self.with_element((name, old), indexes, rest, value)?
            }
            [PathPart::Slice(bounds), rest @ ..] => {
                self.with_slice((name, old), bounds, rest, value)?
            }
        };
        Ok((new, ty))
    }

    fn with_slice(
        &self,
        (name, old): (&str, Variable),
        bounds: &[Field],
        rest: &[PathPart<'_>],
        value: TypedValue,
    ) -> Result<Datum, SqlError> {
        let ty = old.actual.ty;
        let element = element_of(ty.oid).ok_or_else(|| not_subscriptable(ty, &self.env))?;
        check_dimensions(bounds.len() / 2)?;
        let slice = Variable::new(DeclaredType::of_base(ty), Datum::Null, &self.env);
        let (new, _) = self.with_part((name, slice), rest, value)?;
        let array = match old.value {
            Datum::Null => Datum::Array(ArrayValue::empty(element).into()),
            array => array,
        };
        call(
            registry().sole_function("pontoon_set_slice")?,
            &[array, new, Datum::record(bounds.to_vec())],
            &*self.env.eval,
        )
    }

    fn with_field(
        &self,
        (name, old): (&str, Variable),
        field: &str,
        rest: &[PathPart<'_>],
        value: TypedValue,
    ) -> Result<Datum, SqlError> {
        let ty = match (&old.actual.fields, old.actual.ty.oid) {
            (Some(fields), oid) => {
                let fields = fields
                    .iter()
                    .cloned()
                    .map(|(name, base)| (name, DeclaredType::of_base(base)));
                RowType {
                    oid,
                    fields: fields.collect(),
                }
            }
            (None, Oid::RECORD) => return Err(unassigned_record(name)),
            (None, oid) => {
                RowType::of_composite(oid, &self.env).ok_or_else(|| no_field(name, field))?
            }
        };
        let mut values = match &old.value {
            Datum::Record(row) => Vec::from_iter(fields_of(row)),
            _ => Vec::from_iter(ty.fields.iter().map(|(_, ty)| (Datum::Null, ty.base))),
        };
        let found = ty
            .fields
            .iter()
            .zip(&mut values)
            .find(|((own, _), _)| **own == *field);
        let ((_, declared), place) = found.ok_or_else(|| no_field(name, field))?;
        let part = Variable::new(*declared, place.0.clone(), &self.env);
        let new = self.with_part((field, part), rest, value)?;
        *place = (self.env.convert(new, *declared)?, declared.base);
        ty.unchecked().row(values.into_iter(), &self.env)
    }

    fn with_element(
        &self,
        (name, old): (&str, Variable),
        indexes: &[TypedValue],
        rest: &[PathPart<'_>],
        value: TypedValue,
    ) -> Result<Datum, SqlError> {
        let ty = old.actual.ty;
        let Some(element) =
            element_of(ty.oid).map(|element| PgType::with_typmod(element, ty.typmod))
        else {
            return Err(not_subscriptable(ty, &self.env));
        };
        check_dimensions(indexes.len())?;
        let indexes: Vec<_> = indexes
            .iter()
            .map(|index| {
                self.env
                    .convert(index.clone(), DeclaredType::plain(Oid::INT4))
            })
            .collect::<Result<_, _>>()?;
        let array = match old.value {
            Datum::Null => Datum::Array(ArrayValue::empty(element.oid).into()),
            array => array,
        };
        let bounds = indexes
            .iter()
            .map(|index| {
                (
                    None,
                    Some(Expr::Const(index.clone(), PgType::new(Oid::INT4))),
                )
            })
            .collect();
        let part = Expr::Subscript {
            array: Box::new(Expr::Const(array.clone(), ty)),
            bounds,
            slice: false,
            ty: element,
        };
        let part = eval(&part, &NoRow, &*self.env.eval, &[])?;
        let part = Variable::new(DeclaredType::of_base(element), part, &self.env);
        let (new, _) = self.with_part((name, part), rest, value)?;
        let path = Datum::record(
            indexes
                .into_iter()
                .map(|index| (Oid::INT4, index))
                .collect(),
        );
        call(
            registry().sole_function("pontoon_set_element")?,
            &[array, new, path],
            &*self.env.eval,
        )
    }

    fn with_member(
        &self,
        mut json: Datum,
        keys: &[TypedValue],
        value: TypedValue,
    ) -> Result<Datum, SqlError> {
        let mut path = Vec::new();
        for key in keys.iter().cloned() {
            if json.is_null() {
                json = Datum::Json(if key.0.as_i64().is_some() { "[]" } else { "{}" }.into());
            }
            path.push((
                Oid::TEXT,
                self.env.convert(key, DeclaredType::plain(Oid::TEXT))?,
            ));
        }
        let new = self.env.convert(value, DeclaredType::plain(Oid::JSONB))?;
        call(
            registry().sole_function("pontoon_set_member")?,
            &[json, new, Datum::record(path)],
            &*self.env.eval,
        )
    }
}
