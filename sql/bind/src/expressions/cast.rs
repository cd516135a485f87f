//! Binds casts and string literals.
//!
//! A view is stored as SQL text, which must stay valid when a type or an enum label is renamed. For CREATE
//! VIEW this file therefore records edits of that text, which replace user-defined types and their constants
//! by [references](pontoon_types::defined::catalog_text): spellings with the type's OID and the value's stored bytes.
//! Other literals that sessions could read differently are replaced by their values.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::names;
use pontoon_parse::lexer::char_position;
use pontoon_types::defined::catalog_text;
use pontoon_types::registry::registry;
use pontoon_types::{Datum, Oid, PgType};
use sqlparser::ast::{
    ArrayElemTypeDef, DataType, Expr as Ast, Function, FunctionArg, FunctionArgExpr, ObjectName,
    Value, ValueWithSpan,
};
use sqlparser::tokenizer::Span;

use super::call::function_name;
use super::coerce::{Context, category, element_of, is_polymorphic};
use super::type_name::{resolve_with_domain, type_named};
use crate::context::Binder;
use crate::position_of;
use crate::queries::from_function::plain_arguments;
use crate::scope::names::Level;
use crate::tree::Expr;

/// The name in a type, without array brackets.
fn written_name(ty: &DataType) -> Option<&ObjectName> {
    match ty {
        DataType::Array(ArrayElemTypeDef::SquareBracket(element, _)) => written_name(element),
        DataType::Custom(name, _) => Some(name),
        _ => None,
    }
}

/// Whether a cast to this type is the stored spelling of a user-defined constant, `'\x02'::pg_value."<oid>"`.
/// In a view `.<type name>` follows, because a cast can give its result column the name of the type.
fn is_stored_constant_cast(ty: &DataType) -> bool {
    let first = written_name(ty)
        .filter(|name| name.0.len() > 1)
        .and_then(|name| name.0.first()?.as_ident());
    first.is_some_and(|schema| schema.value == catalog_text::VALUE_SCHEMA)
}

impl Binder<'_> {
    /// `expr::ty` and `CAST(expr AS ty)`.
    pub(crate) fn written_cast(
        &mut self,
        expr: &Ast,
        ty: &DataType,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let (target, domain) = self.cast_target(ty, true)?;
        let value = self.cast_operand(expr, ty, target, level)?;
        domain
            .into_iter()
            .try_fold(value, |value, domain| self.cast_to_domain(value, domain))
    }

    /// `type(value)` for a user-defined type or that of an extension; `None` if the call is that of a function. A
    /// function of an extension with the type's name takes any value but a string literal.
    pub(super) fn cast_as_call(
        &mut self,
        call: &Function,
        level: &Level<'_>,
    ) -> Option<Result<Expr, SqlError>> {
        let [FunctionArg::Unnamed(FunctionArgExpr::Expr(value))] = plain_arguments(call).ok()?
        else {
            return None;
        };
        let functions = function_name(&call.name)
            .map_or(Default::default(), |(name, _)| self.functions_named(&name));
        let is_literal =
            matches!(value, Ast::Value(own) if matches!(own.value, Value::SingleQuotedString(_)));
        if !functions
            .iter()
            .all(|own| is_literal && own.oid.extension().is_some())
        {
            return None;
        }
        let ty = type_named(&call.name, self).ok()?;
        ty.defining_object().filter(|_| !ty.is_composite())?;
        // The layout would print a call.
        self.recording.take_layout();
        Some(self.written_cast(
            value,
            &DataType::Custom(call.name.clone(), Vec::new()),
            level,
        ))
    }

    /// Converts an array to `oidvector` or `int2vector`, through their text. The word for a NULL is no number, so
    /// such an element fails.
    fn vector_of(
        &mut self,
        array: Expr,
        target: PgType,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let text = |text| Expr::Const(Datum::text(text), PgType::new(Oid::TEXT));
        let args = vec![array, text(" "), text("NULL")];
        let joined = self.plain_call("array_to_string", args, &[0; 3], false, 0, level)?;
        self.coerce(joined, target, Context::Explicit, 0)
    }

    /// Binds `expr` and casts it to `target`: the written type `ty` or, if that is a domain, its base type.
    fn cast_operand(
        &mut self,
        expr: &Ast,
        ty: &DataType,
        target: PgType,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        // ARRAY[...]::type[] gives its elements the type.
        if let (Ast::Array(array), Some(element)) = (expr, element_of(target.oid))
            && category(target.oid) == 'A'
        {
            let element = PgType::with_typmod(element, target.typmod);
            let array = self.array(&array.elem, Some(element), position_of(expr), level)?;
            return match target.oid.is_vector() {
                true => self.vector_of(array, target, level),
                false => Ok(array),
            };
        }
        match self.value_or_row(expr, level)? {
            Expr::Const(Datum::Text(text), _) if is_stored_constant_cast(ty) => {
                let value = catalog_text::parse_value(&text, target, self.cx.eval)?;
                // A stored value was checked when it was defined; the check looks names up as the session does.
                if !self.text.is_stored() {
                    catalog_text::check_value(&value, target.oid, self.cx.eval)?;
                }
                Ok(Expr::Const(value, target))
            }
            inner
                if is_polymorphic(target.oid)
                    && inner.ty().oid != Oid::UNKNOWN
                    && self.can_coerce(inner.ty().oid, target.oid, Context::Explicit) =>
            {
                Ok(inner)
            }
            inner => self.coerce(inner, target, Context::Explicit, position_of(expr)),
        }
    }

    /// `ty 'text'`.
    pub(crate) fn typed_string(
        &mut self,
        ty: &DataType,
        value: &ValueWithSpan,
    ) -> Result<Expr, SqlError> {
        // A view's text drops the type name: the reference that replaces the literal has its own cast.
        let (target, domain) = self.cast_target(ty, false)?;
        let (text, position) = (self.value(value)?, char_position(value.span.start));
        let value = self.coerce(text, target, Context::Explicit, position)?;
        match domain {
            Some(_) if self.recording.has_edits() => Err(SqlError::unsupported(
                "a domain name before a literal in a view",
            )
            .with_hint("Write a cast.")
            .at(position)),
            Some(domain) => self.cast_to_domain(value, domain),
            None => Ok(value),
        }
    }

    /// Resolves the type of a cast; a domain gives its base type and its own OID. In a view's text, the name of
    /// a user-defined type is replaced by its reference if `writes_reference`, and else removed.
    pub(crate) fn cast_target(
        &mut self,
        ty: &DataType,
        writes_reference: bool,
    ) -> Result<(PgType, Option<Oid>), SqlError> {
        let (target, domain) = resolve_with_domain(ty, self)?;
        let declared = domain.unwrap_or(target.oid);
        if declared.extension().is_some()
            && let Some(name) = written_name(ty)
            && let Some(named) = registry().type_info(type_named(name, self)?)
        {
            self.note_member(named.oid, named.name, names::position(name));
        }
        let Some(element) = declared.underlying_user_type() else {
            return Ok((target, domain));
        };
        self.uses.add_type(element);
        if let Some(name) =
            written_name(ty).filter(|_| self.recording.has_edits() && !is_stored_constant_cast(ty))
            && let Some(last) = name.0.last().and_then(|part| part.as_ident())
        {
            let stored = catalog_text::type_name(PgType::new(type_named(name, self)?));
            let text =
                writes_reference.then(|| format!("{stored}.{}", names::always_quoted(&last.value)));
            self.note_edit(
                names::position(name),
                char_position(last.span.end),
                text.unwrap_or_default(),
            );
        }
        Ok((target, domain))
    }

    /// A string literal, whose type its context determines.
    pub(crate) fn string(&mut self, text: &str, span: Span) -> Expr {
        let text: Arc<str> = text.into();
        if let Some(edits) = self.recording.edits() {
            edits.strings.push((Arc::clone(&text), span));
        }
        Expr::Const(Datum::Text(text), PgType::new(Oid::UNKNOWN))
    }

    /// In a view's text, replaces a literal that was read as `value` by one that every session reads so at any time.
    /// The literal is identified by the address of `text`, which [`Self::string`] allocated.
    pub(crate) fn note_constant(&mut self, text: &Arc<str>, value: &Datum, ty: PgType) {
        let Some(edits) = self.recording.edits() else {
            return;
        };
        let user_type = ty.oid.underlying_user_type();
        let desc = user_type.and_then(|oid| self.cx.catalog.type_desc(oid));
        if desc.is_none() && !may_depend_on_session(text, ty.oid) {
            return;
        }
        if let (Oid::REGCLASS, Datum::Oid(relation)) = (ty.oid, value) {
            edits.named_relations.insert(*relation);
        }
        let mut strings = edits.strings.iter();
        let Some((_, span)) = strings.rfind(|(known, _)| Arc::ptr_eq(known, text)) else {
            return;
        };
        let (start, end) = (char_position(span.start), char_position(span.end));
        let mut edit = match desc {
            Some(desc) => {
                let constant = catalog_text::constant(value, ty, self.cx.eval);
                format!("{constant}.{}", names::always_quoted(&desc.name))
            }
            None => {
                catalog_text::string_literal(&catalog_text::value_text(value, ty, self.cx.eval))
            }
        };
        // The cast shows that the number is an OID.
        let cast = format!("::{}", catalog_text::type_name(ty));
        if catalog_text::is_oid_alias(ty.oid) && !edits.text.has_at(end, &cast) {
            edit.push_str(&cast);
        }
        edits.text.replace_literal(start, end, edit);
    }

    pub(crate) fn note_edit(&mut self, start: usize, end: usize, text: String) {
        if let Some(edits) = self.recording.edits() {
            edits.text.replace(start, end, text);
        }
    }
}

/// Whether a literal of a type might be read differently with other settings, at another time or after a rename.
fn may_depend_on_session(text: &str, ty: Oid) -> bool {
    let has_word = text.contains(|c: char| c.is_ascii_alphabetic());
    match catalog_text::scalar_of(ty) {
        Oid::TIMESTAMPTZ | Oid::TIMETZ => true,
        Oid::DATE | Oid::TIMESTAMP => {
            has_word || text.bytes().take_while(u8::is_ascii_digit).count() < 4
        }
        Oid::TIME => has_word,
        Oid::INTERVAL => text.contains('-') && text.split_whitespace().count() > 1,
        _ => catalog_text::is_oid_alias(ty),
    }
}
