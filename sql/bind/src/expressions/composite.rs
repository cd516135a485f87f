//! Binds values of composite types: the cast of a row constructor, fields, and assignments to them.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::stack::with_stack;
use pontoon_catalog::virtual_tables::VIRTUAL_RELATIONS;
use pontoon_parse::lexer::char_position;
use pontoon_types::defined::composite::{Attribute, attributes};
use pontoon_types::{Datum, Oid, PgType, format_type, record_columns};
use sqlparser::ast::{AccessExpr, Expr as Ast, Ident};

use super::coerce::{Context, cannot_cast};
use super::subscript::Source;
use crate::context::Binder;
use crate::position_of;
use crate::scope::names::{Level, NamedColumn};
use crate::state::columns::RecordFields;
use crate::syntax::position::strip_parens;
use crate::tree::{CastKind, Expr, Rel};

fn field_of(record: Expr, index: usize, attribute: &Attribute) -> Expr {
    Expr::Field {
        record: Box::new(record),
        index,
        ty: attribute.ty,
    }
}

fn row_of_type(items: Vec<Expr>, ty: Oid, explicit: bool) -> Expr {
    Expr::Cast {
        arg: Box::new(Expr::Row(items, None)),
        kind: CastKind::Row,
        ty: PgType::new(ty),
        explicit,
    }
}

/// The items of row constructors that had no type: each as text, and as it was written.
#[derive(Default)]
pub(crate) struct UntypedFields(Vec<(Expr, Expr)>);

impl UntypedFields {
    fn add(&mut self, resolved: Expr, untyped: Expr) {
        self.0.push((resolved, untyped));
    }

    /// Removes the latest item that was resolved to `item`, and returns it as it was written.
    fn take(&mut self, item: &Expr) -> Option<Expr> {
        let is_item = |(resolved, _): &(Expr, Expr)| match (resolved, item) {
            (Expr::Const(Datum::Text(a), _), Expr::Const(Datum::Text(b), _)) => Arc::ptr_eq(a, b),
            (Expr::Const(Datum::Null, a), Expr::Const(Datum::Null, b)) => a == b,
            (Expr::Param(a, _), Expr::Param(b, _)) => a == b,
            _ => false,
        };
        let at = self.0.iter().rposition(is_item)?;
        Some(self.0.swap_remove(at).1)
    }
}

impl Binder<'_> {
    /// The attributes of a composite type; `None` for another type.
    pub(crate) fn attributes_of(&self, ty: Oid) -> Option<Vec<Attribute>> {
        attributes(ty, self).map(<[_]>::to_vec)
    }

    /// The fields of a value, if it is a row and they are known.
    pub(crate) fn record_fields(&self, value: &Expr) -> Option<RecordFields> {
        match value {
            _ if let Some(known) = self.defined_attributes(value.ty().oid) => Some(known),
            _ if let Some(all) = attributes(value.ty().oid, self) => Some(
                all.iter()
                    .map(|own| (Arc::clone(&own.name), own.ty))
                    .collect(),
            ),
            Expr::Column(id, _) => self.columns.fields(*id),
            Expr::Param(at, _) => self.variables()?.types.get(*at)?.fields.clone(),
            Expr::UserCall { callee, .. } => self.output_fields(callee),
            Expr::Call { function, args, .. } => Some(record_columns(function.name))
                .filter(|columns| !columns.is_empty())
                .map(|columns| self.result_fields(function, columns, args)),
            _ => None,
        }
    }

    /// `ROW(items)`. An item of unknown type is text, unless the row is later cast to a composite type.
    pub(crate) fn row(&mut self, items: &[Ast], level: &Level<'_>) -> Result<Expr, SqlError> {
        let mut out = Vec::with_capacity(items.len());
        for item in &*self.expanded(items, level)? {
            let bound = self.expr(item, level)?;
            let untyped = (bound.ty().oid == Oid::UNKNOWN).then(|| bound.clone());
            let resolved = self.resolve_unknown(bound)?;
            if let Some(untyped) = untyped {
                self.untyped_fields.add(resolved.clone(), untyped);
            }
            out.push(resolved);
        }
        Ok(Expr::Row(out, None))
    }

    /// The literal or parameter that [`Self::row`] has resolved to `item`, or else `item`.
    fn untyped(&mut self, item: Expr) -> Expr {
        let Some(untyped) = self.untyped_fields.take(&item) else {
            return item;
        };
        if let Expr::Param(index, _) = &untyped {
            self.params.forget(*index);
        }
        untyped
    }

    /// Casts the items of a row constructor to the attributes of the composite type `ty`.
    pub(crate) fn cast_row(
        &mut self,
        items: Vec<Expr>,
        ty: Oid,
        context: Context,
        position: usize,
    ) -> Result<Expr, SqlError> {
        let all = self.attributes_of(ty).unwrap_or_default();
        let refusal = cannot_cast(Oid::RECORD, ty, position, self);
        if items.len() != all.len() {
            let amount = if items.len() < all.len() {
                "few"
            } else {
                "many"
            };
            return Err(refusal.with_detail(format!("Input has too {amount} columns.")));
        }
        let mut fields = Vec::with_capacity(items.len());
        for ((item, attribute), number) in items.into_iter().zip(&all).zip(1..) {
            let item = self.untyped(item);
            if !self.can_coerce(item.ty().oid, attribute.ty.oid, context) {
                let [from, to] = [item.ty().oid, attribute.declared]
                    .map(|ty| format_type(PgType::new(ty), self));
                let detail = format!("Cannot cast type {from} to {to} in column {number}.");
                return Err(refusal.with_detail(detail));
            }
            fields.push(with_stack(|| {
                self.coerce(item, attribute.ty, context, position)
            })?);
        }
        Ok(row_of_type(fields, ty, context == Context::Explicit))
    }

    /// `table.function`, which means `function(table)`. `missing` says that the table has no such column.
    pub(crate) fn call_as_column(
        &mut self,
        parts: &[Ident],
        level: &Level<'_>,
        missing: SqlError,
    ) -> Result<Expr, SqlError> {
        let [.., table, name] = parts else {
            return Err(missing);
        };
        if self.user_functions(&name.clone().into()).is_empty() {
            return Err(missing);
        }
        let [name, table] = [name, table].map(|own| pontoon_base::keywords::quoted(&own.value));
        let call = pontoon_parse::expression(&format!("{name}({table}.*)"))?;
        match self.unrecorded(|binder| binder.expr(&call, level)) {
            Err(error) if error.state == SqlState::UNDEFINED_FUNCTION => Err(missing),
            Ok(_) if self.recording.has_edits() => Err(SqlError::unsupported(
                "table.function in a view or a policy",
            )
            .with_hint(format!("Write {name}({table})."))),
            bound => bound,
        }
    }

    /// Binds values that a function passes on, so that whole rows keep their types.
    pub(crate) fn bind_with_row_types(
        &mut self,
        values: &[&Ast],
        level: &Level<'_>,
    ) -> Result<Vec<Expr>, SqlError> {
        let bound = self.bind_all(values, level)?.into_iter().zip(values);
        bound
            .map(|(value, written)| self.with_row_type(written, value, level))
            .collect()
    }

    /// Gives `value` the row type of a table, if it is the whole row that `written` names.
    pub(crate) fn with_row_type(
        &mut self,
        written: &Ast,
        value: Expr,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let alias = match strip_parens(written) {
            Ast::Identifier(alias) => Some(alias),
            Ast::QualifiedWildcard(name, _) => name.0.last().and_then(|part| part.as_ident()),
            _ => None,
        };
        let (Some(alias), Expr::Row(..) | Expr::Case { .. }) = (alias, &value) else {
            return Ok(value);
        };
        let named = level
            .visible_tables()
            .find(|table| table.alias == alias.value);
        let origin = named.and_then(|table| {
            let (relation, _) = table.columns.first()?.origin?;
            // A subquery passes on the origins of its columns, but has no row type.
            // The later form of a catalog has more columns than its row type.
            let typed = VIRTUAL_RELATIONS.get(&relation);
            let fits = typed.is_none_or(|own| own.columns.len() >= table.columns.len());
            (table.is_relation && fits).then_some(relation)
        });
        match origin.and_then(|oid| self.cx.catalog.typed_relation(oid)?.oid.row_type()) {
            Some(ty) if value.ty().oid == Oid::RECORD => self.coerce(
                value,
                PgType::new(ty),
                Context::Implicit,
                position_of(written),
            ),
            _ => Ok(value),
        }
    }

    /// `(value).name` for a value of a composite type.
    pub(crate) fn attribute(
        &mut self,
        value: Expr,
        name: &Ident,
        at: usize,
    ) -> Result<Expr, SqlError> {
        let found = self.attribute_named(value.ty().oid, &name.value);
        found
            .iter()
            .for_each(|(_, key)| self.note_field(*key, name));
        let all = attributes(value.ty().oid, self).unwrap_or_default();
        match found.and_then(|(index, _)| Some((index, all.get(index)?))) {
            Some((index, attribute)) => Ok(field_of(value, index, attribute)),
            None => {
                let ty = format_type(value.ty(), self);
                let message = format!("column \"{}\" not found in data type {ty}", name.value);
                Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message).at(at))
            }
        }
    }

    /// Replaces the result of a function in FROM by its fields, if that is one row with known fields.
    /// Returns whether it is. `columns` may have the ordinality as a second one.
    pub(crate) fn expand_composite(
        &mut self,
        rel: &mut Rel,
        columns: &mut Vec<NamedColumn>,
    ) -> bool {
        let result = columns.first().map(|first| first.expr.clone());
        let Some((all, result)) = result.and_then(|r| Some((self.record_fields(&r)?, r))) else {
            return false;
        };
        let fields = all.iter().cloned().enumerate().map(|(index, (name, ty))| {
            (
                Expr::Field {
                    record: Box::new(result.clone()),
                    index,
                    ty,
                },
                name,
            )
        });
        let values =
            Vec::from_iter(fields.chain(columns.drain(..).skip(1).map(|c| (c.expr, c.name))));
        let mut exprs = Vec::with_capacity(values.len());
        for (value, name) in values {
            let column = self.output_column(Arc::clone(&name), value.ty(), self.derivation(&value));
            self.columns
                .declare_domain(column.id, self.domain_of_reference(&value));
            let expr = Expr::Column(column.id, column.ty);
            columns.push(NamedColumn::computed(name, expr));
            exprs.push((value, column));
        }
        self.note_result(
            result.ty().oid,
            columns.get(..all.len()).unwrap_or_default(),
        );
        let input = Box::new(std::mem::replace(rel, Rel::Unit));
        *rel = Rel::Project { input, exprs };
        true
    }

    /// Binds `SET name<path> = value`, where the path consists of subscripts and fields: returns the value `old`
    /// with that part replaced.
    pub(crate) fn with_path(
        &mut self,
        (name, old): (&Ident, Expr),
        path: &[AccessExpr],
        value: Source<'_>,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let (ty, at) = (old.ty(), char_position(name.span.start));
        let Some((AccessExpr::Dot(Ast::Identifier(field)), rest)) = path.split_first() else {
            return self.with_part((name, old), path, value, level);
        };
        let (all, shown) = (self.attributes_of(ty.oid), format_type(ty, self));
        let refuse = |state, reason: String| {
            let (field, column) = (&field.value, &name.value);
            let message = format!(
                "cannot assign to field \"{field}\" of column \"{column}\" because {reason}"
            );
            SqlError::new(state, message).at(at)
        };
        let all = all.ok_or_else(|| {
            refuse(
                SqlState::DATATYPE_MISMATCH,
                format!("its type {shown} is not a composite type"),
            )
        })?;
        if all.iter().all(|attribute| *attribute.name != field.value) {
            let reason = format!("there is no such column in data type {shown}");
            return Err(refuse(SqlState::UNDEFINED_COLUMN, reason));
        }
        // An earlier assignment has built the row already: `old` is not copied for each of its fields again.
        let mut items = match &old {
            Expr::Cast {
                arg,
                kind: CastKind::Row,
                ..
            } if let Expr::Row(items, _) = &**arg => items.clone(),
            old => (all.iter().enumerate())
                .map(|(index, attribute)| {
                    Ok(field_of(self.clone_within_limit(old)?, index, attribute))
                })
                .collect::<Result<_, SqlError>>()?,
        };
        for (item, attribute) in items.iter_mut().zip(&all) {
            if *attribute.name == field.value {
                *item = match rest {
                    [] => self.field_value(attribute, value, at, level)?,
                    _ => with_stack(|| self.with_path((field, item.clone()), rest, value, level))?,
                };
            }
        }
        Ok(row_of_type(items, ty.oid, false))
    }

    fn field_value(
        &mut self,
        attribute: &Attribute,
        value: Source<'_>,
        at: usize,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        if value.is_default() {
            let message = "cannot set a subfield to DEFAULT";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(at));
        }
        let (bound, position) = self.source_value(value, level)?;
        if !self.can_coerce(bound.ty().oid, attribute.ty.oid, Context::Assignment) {
            let [wanted, found] =
                [attribute.ty, bound.ty()].map(|ty| format_type(PgType::new(ty.oid), self));
            let message = format!(
                "subfield \"{}\" is of type {wanted} but expression is of type {found}",
                attribute.name
            );
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message)
                .with_hint("You will need to rewrite or cast the expression.")
                .at(at));
        }
        self.coerce(bound, attribute.ty, Context::Assignment, position)
    }
}
