//! Casts and common types, by the rules of PostgreSQL's parse_coerce.c.
//!
//! Unlike in PostgreSQL, a `char(n)` datum has no trailing blanks: it is padded on output, by its typmod.
//! A `bpchar` without a width holds its blanks, so a `char(n)` is padded when it becomes one.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::defined::composition::Conversion;
use pontoon_types::registry::{CastContext, CastMethod, registry};
use pontoon_types::{
    Datum, KEEPS_BLANKS_TYPMOD, Oid, PgType, RangeType, UserTypes, format_type, io, typmod,
};

use super::collation::{is_collatable, marked};
use crate::context::Binder;
use crate::tree::{CastKind, Expr};

/// The context of a coercion.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Context {
    Implicit,
    Assignment,
    Explicit,
}

/// The receiver of an assignment, which the error for a type mismatch names.
#[derive(Clone, Copy, Debug)]
pub enum Assignee<'a> {
    /// A column of a row that is written.
    Column(&'a str),
    /// The default or the generation expression of a column.
    Default(&'a str),
    /// A parameter of EXECUTE, from 1.
    Parameter(usize),
}

impl Assignee<'_> {
    fn mismatch(self, from: &str, to: &str, position: usize) -> SqlError {
        let error = |message: String| {
            SqlError::new(SqlState::DATATYPE_MISMATCH, message)
                .with_hint("You will need to rewrite or cast the expression.")
        };
        match self {
            Self::Column(name) => error(format!(
                "column \"{name}\" is of type {to} but expression is of type {from}"
            ))
            .at(position),
            Self::Default(name) => error(format!(
                "column \"{name}\" is of type {to} but default expression is of type {from}"
            )),
            Self::Parameter(number) => error(format!(
                "parameter ${number} of type {from} cannot be coerced to the expected type {to}"
            ))
            .at(position),
        }
    }
}

impl Context {
    fn allows(self, cast: CastContext) -> bool {
        match cast {
            CastContext::Implicit => true,
            CastContext::Assignment => self >= Self::Assignment,
            CastContext::Explicit => self == Self::Explicit,
        }
    }
}

/// typcategory, or `\0` for a type that is not in the registry.
pub(crate) fn category(oid: Oid) -> char {
    registry().type_info(oid).map_or('\0', |t| t.category)
}

/// typispreferred.
pub(crate) fn preferred(oid: Oid) -> bool {
    registry().type_info(oid).is_some_and(|t| t.preferred)
}

/// The element type of an array type.
pub fn element_of(array: Oid) -> Option<Oid> {
    registry()
        .type_info(array)
        .filter(|t| t.category == 'A' || t.element != Oid::INVALID && t.len == -1)
        .map(|t| t.element)
        .filter(|e| *e != Oid::INVALID)
}

/// The array type of a type.
pub(crate) fn array_of(element: Oid) -> Option<Oid> {
    registry()
        .type_info(element)
        .map(|t| t.array)
        .filter(|a| *a != Oid::INVALID)
}

/// Whether the type is a polymorphic pseudo-type.
pub fn is_polymorphic(oid: Oid) -> bool {
    oid.is_polymorphic()
}

/// Finds the cast between two types, if the context allows one.
fn pathway(from: Oid, to: Oid, context: Context) -> Option<CastKind> {
    if from == to {
        return Some(CastKind::Binary);
    }
    if let Some(cast) = registry().cast(from, to) {
        if !context.allows(cast.context) {
            return None;
        }
        return Some(match cast.method {
            CastMethod::Function(f) => CastKind::Function(f),
            CastMethod::Binary => CastKind::Binary,
            CastMethod::InOut => CastKind::InOut,
        });
    }
    if RangeType::of(from).is_some_and(|own| own.multirange == to) && context == Context::Explicit {
        return registry()
            .sole_function("multirange")
            .ok()
            .map(CastKind::Function);
    }
    // The fields of a record are known only at run time.
    if from == Oid::RECORD && to.is_composite() {
        return Some(CastKind::InOut);
    }
    if from.is_composite() && to == Oid::RECORD {
        return Some(CastKind::Binary);
    }
    // Never to oidvector and int2vector, though they have elements too.
    let is_array = |ty| category(ty) == 'A' || ty == Oid::RECORD_ARRAY;
    if is_array(from)
        && is_array(to)
        && !to.is_vector()
        && let (Some(f), Some(t)) = (element_of(from), element_of(to))
    {
        return pathway(f, t, context).map(|k| CastKind::Array(Box::new(k)));
    }
    // I/O conversion: an assignment cast to a string, an explicit cast from a string.
    if context >= Context::Assignment && category(to) == 'S' && has_text_io(from) {
        return Some(CastKind::InOut);
    }
    if context >= Context::Explicit && category(from) == 'S' && has_text_io(to) {
        return Some(CastKind::InOut);
    }
    None
}

fn has_text_io(oid: Oid) -> bool {
    matches!(oid, Oid::RECORD | Oid::RECORD_ARRAY | Oid::VOID)
        || registry().type_info(oid).is_some_and(|t| t.kind != 'p')
}

impl Binder<'_> {
    /// Whether one type can be coerced to another in this context.
    pub(crate) fn can_coerce(&self, from: Oid, to: Oid, context: Context) -> bool {
        from == to
            || to == Oid::ANY
            || from == Oid::UNKNOWN
            || (is_polymorphic(to) && fits_polymorphic(from, to))
            || (to == Oid::RECORD && from == Oid::RECORD)
            || (to == Oid::RECORD_ARRAY && from == Oid::RECORD_ARRAY)
            || match self.user_cast(from, to) {
                Some((_, cast)) => context.allows(cast.context),
                None => {
                    pathway(from, to, context).is_some()
                        || self.has_user_element_cast(from, to, context)
                }
            }
    }

    fn has_user_element_cast(&self, from: Oid, to: Oid, context: Context) -> bool {
        !self.cx.catalog.non_routines.is_empty()
            && (element_of(from).zip(element_of(to)))
                .and_then(|(from, to)| self.user_cast(from, to))
                .is_some_and(|(_, cast)| context.allows(cast.context))
    }

    /// Coerces an expression to a type; fails with 42846 if no cast exists.
    pub(crate) fn coerce(
        &mut self,
        e: Expr,
        target: PgType,
        context: Context,
        position: usize,
    ) -> Result<Expr, SqlError> {
        // The cast goes beneath COLLATE, where it gives a literal its type.
        if let Expr::Cast {
            arg,
            kind: CastKind::Collate(derivation),
            explicit,
            ..
        } = e
        {
            let value = self.coerce(*arg, target, context, position)?;
            return Ok(match is_collatable(value.ty().oid) {
                true => marked(value, derivation, explicit),
                false => value,
            });
        }
        let from = e.ty();
        let explicit = context == Context::Explicit;
        let loses_width = target.typmod == KEEPS_BLANKS_TYPMOD
            || (context == Context::Assignment && target.typmod == -1 && self.folds());
        if loses_width && from.oid == target.oid && from.padded_width().is_some() {
            return Ok(with_own_blanks(e));
        }
        let typed = match e {
            Expr::Const(datum, ty) if ty.oid == Oid::UNKNOWN => {
                return self.literal(datum, target, explicit, position);
            }
            Expr::Param(i, ty) if ty.oid == Oid::UNKNOWN && target.oid != Oid::UNKNOWN => {
                self.infer_parameter_type(i, target.oid, position)?;
                Expr::Param(i, PgType::new(target.oid))
            }
            e if from.oid == target.oid => e,
            Expr::Array { items, .. } if items.is_empty() && category(target.oid) == 'A' => {
                Expr::Array {
                    items,
                    ty: PgType::new(target.oid),
                }
            }
            Expr::Row(items, names) if target.oid == Oid::RECORD => Expr::Row(items, names),
            Expr::Row(items, _) if target.oid.is_composite() => {
                return self.cast_row(items, target.oid, context, position);
            }
            e if from.oid == Oid::UNKNOWN => self.cast(e, CastKind::InOut, target.oid, explicit),
            e if let Some(cast) = self.user_cast(from.oid, target.oid) => {
                match context.allows(cast.1.context) {
                    true => self.apply_user_cast(e, cast, (target, explicit))?,
                    false => return Err(cannot_cast(from.oid, target.oid, position, self)),
                }
            }
            e if self.has_user_element_cast(from.oid, target.oid, context) => {
                let cast = element_of(from.oid)
                    .zip(element_of(target.oid))
                    .and_then(|(from, to)| self.user_cast(from, to));
                if cast.is_some_and(|(_, own)| matches!(own.conversion, Conversion::Function(_))) {
                    return Err(SqlError::unsupported(
                        "a cast of an array by a user-defined function",
                    )
                    .at(position));
                }
                self.cast(
                    e,
                    CastKind::Array(Box::new(CastKind::InOut)),
                    target.oid,
                    explicit,
                )
            }
            e => {
                let Some(kind) = pathway(from.oid, target.oid, context) else {
                    return Err(cannot_cast(from.oid, target.oid, position, self));
                };
                self.cast_towards(e, kind, target, context)
            }
        };
        self.apply_typmod(typed, target, explicit)
    }

    /// Casts an expression to the type of `target`. The result has a typmod only if the cast depends on it.
    fn cast_towards(&mut self, e: Expr, kind: CastKind, target: PgType, context: Context) -> Expr {
        let explicit = context == Context::Explicit;
        let from = e.ty().oid;
        let ty = match (target.oid, target.typmod) {
            // The function that casts an integer takes the length: it keeps the rightmost bits.
            (Oid::BIT | Oid::BIT_ARRAY, 1..)
                if category(element_of(from).unwrap_or(from)) == 'N' =>
            {
                target
            }
            _ => return self.cast(e, kind, target.oid, explicit),
        };
        Expr::Cast {
            arg: Box::new(e),
            kind,
            ty,
            explicit,
        }
    }

    /// Coerces an expression to the type of the column or parameter that it is assigned to.
    pub(crate) fn coerce_assign(
        &mut self,
        e: Expr,
        target: PgType,
        position: usize,
        assignee: Assignee<'_>,
    ) -> Result<Expr, SqlError> {
        let from = e.ty().oid;
        if !self.can_coerce(from, target.oid, Context::Assignment) {
            let [from, to] = [from, target.oid].map(|ty| format_type(PgType::new(ty), self));
            return Err(assignee.mismatch(&from, &to, position));
        }
        self.coerce(e, target, Context::Assignment, position)
    }

    fn apply_typmod(&mut self, e: Expr, target: PgType, explicit: bool) -> Result<Expr, SqlError> {
        if target.typmod < 0 || e.ty().typmod == target.typmod {
            return Ok(e);
        }
        if let (Expr::Const(datum, _), true) = (&e, self.folds())
            && let Ok(done) = typmod::apply(datum.clone(), target, explicit)
        {
            return Ok(Expr::Const(done, target));
        }
        Ok(Expr::Cast {
            arg: Box::new(e),
            kind: CastKind::Typmod,
            ty: target,
            explicit,
        })
    }

    /// Builds a cast node, constant-folded where that is safe.
    pub(crate) fn cast(&mut self, e: Expr, kind: CastKind, to: Oid, explicit: bool) -> Expr {
        let ty = PgType::new(to);
        if let (Expr::Const(datum, _), true) = (&e, self.folds()) {
            if datum.is_null() {
                return Expr::Const(Datum::Null, ty);
            }
            match &kind {
                // Both types use the same `Datum` variant.
                CastKind::Binary if same_variant(e.ty().oid, to) => {
                    return Expr::Const(datum.clone(), ty);
                }
                CastKind::Function(f) => {
                    if let Some(done) = self.fold_call(f, std::slice::from_ref(&e)) {
                        return Expr::Const(done, ty);
                    }
                }
                _ => {}
            }
        }
        if matches!(&kind, CastKind::Binary) && e.ty().oid == to {
            return e;
        }
        Expr::Cast {
            arg: Box::new(e),
            kind,
            ty,
            explicit,
        }
    }

    /// Converts an unknown-typed literal to a constant of the target type.
    fn literal(
        &mut self,
        datum: Datum,
        target: PgType,
        explicit: bool,
        position: usize,
    ) -> Result<Expr, SqlError> {
        if target.oid == Oid::UNKNOWN || target.oid == Oid::ANY {
            return Ok(Expr::Const(datum, PgType::new(Oid::UNKNOWN)));
        }
        let Datum::Text(text) = &datum else {
            return Ok(Expr::Const(Datum::Null, target));
        };
        if is_polymorphic(target.oid) || registry().type_info(target.oid).is_none() {
            return Err(SqlError::unsupported(format!(
                "a constant of type {}",
                format_type(target, self)
            )));
        }
        // Only an interval is parsed with its typmod, which gives the unit of a bare number.
        let read_as = match target.oid {
            Oid::INTERVAL => target,
            oid => PgType::new(oid),
        };
        let value = match self.text.is_stored() {
            true => io::in_default_styles(self.cx.eval, |cx| {
                pontoon_types::regclass::stored_input(text, read_as, cx)
            }),
            false => io::input(text, read_as, self.cx.eval),
        };
        let value = value.map_err(|e| e.at(position))?;
        self.note_constant(text, &value, target);
        if target.typmod < 0 {
            return Ok(Expr::Const(value, target));
        }
        if !self.folds() {
            // Text to be stored prints the typmod only if it is explicit, so the cast stays a node.
            let value = Expr::Const(value, PgType::new(target.oid));
            // The typmod that an interval is read with belongs to the constant.
            return self.apply_typmod(value, target, explicit || target.oid == Oid::INTERVAL);
        }
        match typmod::apply(value.clone(), target, explicit) {
            Ok(done) => Ok(Expr::Const(done, target)),
            Err(_) => Ok(Expr::Cast {
                arg: Box::new(Expr::Const(value, PgType::new(target.oid))),
                kind: CastKind::Typmod,
                ty: target,
                explicit,
            }),
        }
    }

    fn infer_parameter_type(&mut self, i: usize, ty: Oid, position: usize) -> Result<(), SqlError> {
        self.params.infer(i, ty).map_err(|known| {
            SqlError::new(
                SqlState::AMBIGUOUS_PARAMETER,
                format!("inconsistent types deduced for parameter ${}", i + 1),
            )
            .with_detail(format!(
                "{} versus {}",
                format_type(PgType::new(known), self),
                format_type(PgType::new(ty), self)
            ))
            .at(position)
        })
    }

    /// Coerces an expression of unknown type to text.
    pub(crate) fn resolve_unknown(&mut self, e: Expr) -> Result<Expr, SqlError> {
        if e.ty().oid == Oid::UNKNOWN {
            return self.coerce(e, PgType::new(Oid::TEXT), Context::Implicit, 0);
        }
        Ok(e)
    }

    /// Selects the common type, as select_common_type does. `what` names the construct (UNION) in the error.
    pub(crate) fn common_type(
        &self,
        types: &[Oid],
        what: &str,
        position: usize,
    ) -> Result<Oid, SqlError> {
        self.try_common_type(types).map_err(|(a, b)| {
            SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                format!(
                    "{what} types {} and {} cannot be matched",
                    format_type(PgType::new(a), self),
                    format_type(PgType::new(b), self)
                ),
            )
            .at(position)
        })
    }

    /// Like `common_type`, but returns the two mismatched types on failure.
    pub(crate) fn try_common_type(&self, types: &[Oid]) -> Result<Oid, (Oid, Oid)> {
        let mut chosen = Oid::UNKNOWN;
        if let Some(first) = types.first()
            && *first != Oid::UNKNOWN
            && types.iter().all(|t| t == first)
        {
            return Ok(*first);
        }
        for &t in types {
            if t == Oid::UNKNOWN || t == chosen {
                continue;
            }
            if chosen == Oid::UNKNOWN {
                chosen = t;
            } else if category(t) != category(chosen) {
                return Err((chosen, t));
            } else if !preferred(chosen)
                && self.can_coerce(chosen, t, Context::Implicit)
                && !self.can_coerce(t, chosen, Context::Implicit)
            {
                chosen = t;
            }
        }
        if chosen == Oid::UNKNOWN {
            return Ok(Oid::TEXT);
        }
        match types
            .iter()
            .find(|t| !self.can_coerce(**t, chosen, Context::Implicit))
        {
            Some(bad) => Err((chosen, *bad)),
            None => Ok(chosen),
        }
    }

    /// The typmod of a result of type `ty` that takes its values from `exprs`.
    pub(crate) fn common_typmod(exprs: &[&Expr], ty: Oid) -> i32 {
        let mut out = None;
        for e in exprs {
            let t = e.ty();
            if t.oid != ty {
                return PgType::with_mixed_typmods(ty, exprs.iter().map(|e| e.ty())).typmod;
            }
            match out {
                None => out = Some(t.typmod),
                Some(m) if m == t.typmod => {}
                Some(_) => {
                    return PgType::with_mixed_typmods(ty, exprs.iter().map(|e| e.ty())).typmod;
                }
            }
        }
        out.unwrap_or(-1)
    }

    /// Coerces the expressions to their common type.
    pub(crate) fn unify(
        &mut self,
        exprs: Vec<Expr>,
        what: &str,
        position: usize,
    ) -> Result<(Vec<Expr>, PgType), SqlError> {
        let types: Vec<Oid> = exprs.iter().map(|e| e.ty().oid).collect();
        let common = self.common_type(&types, what, position)?;
        let typmod = Self::common_typmod(&exprs.iter().collect::<Vec<_>>(), common);
        let common = PgType::with_typmod(common, typmod);
        let mut out = Vec::with_capacity(exprs.len());
        for e in exprs {
            out.push(self.coerce(e, common.operand_type(), Context::Implicit, position)?);
        }
        Ok((out, common))
    }
}

/// Pads a `char(n)`, or an array of it, for a place that has no width.
pub(crate) fn with_own_blanks(e: Expr) -> Expr {
    if e.ty().padded_width().is_none() {
        return e;
    }
    Expr::Cast {
        ty: PgType::with_typmod(e.ty().oid, KEEPS_BLANKS_TYPMOD),
        arg: Box::new(e),
        kind: CastKind::InOut,
        explicit: true,
    }
}

/// Whether both are unpadded string types or both OID types, whose constants a cast only relabels.
fn same_variant(a: Oid, b: Oid) -> bool {
    let form = |o: Oid| match o {
        Oid::TEXT | Oid::VARCHAR | Oid::NAME => 1,
        Oid::OID
        | Oid::REGCLASS
        | Oid::REGTYPE
        | Oid::REGPROC
        | Oid::REGNAMESPACE
        | Oid::REGCONFIG
        | Oid::REGDICTIONARY
        | Oid::REGCOLLATION
        | Oid::REGROLE
        | Oid::REGPROCEDURE
        | Oid::REGOPER
        | Oid::REGOPERATOR => 2,
        _ => 0,
    };
    form(a) != 0 && form(a) == form(b)
}

fn fits_polymorphic(from: Oid, to: Oid) -> bool {
    match to {
        Oid::ANYARRAY | Oid::ANYCOMPATIBLEARRAY => element_of(from).is_some(),
        Oid::ANYNONARRAY | Oid::ANYCOMPATIBLENONARRAY => element_of(from).is_none(),
        Oid::ANYENUM => category(from) == 'E',
        Oid::ANYRANGE | Oid::ANYCOMPATIBLERANGE => {
            RangeType::of(from).is_some_and(|types| types.range == from)
        }
        Oid::ANYMULTIRANGE | Oid::ANYCOMPATIBLEMULTIRANGE => {
            RangeType::of(from).is_some_and(|types| types.multirange == from)
        }
        _ => true,
    }
}

/// The error `42846`. `scope` supplies the names of user-defined types.
pub(crate) fn cannot_cast(from: Oid, to: Oid, position: usize, scope: &dyn UserTypes) -> SqlError {
    SqlError::new(
        SqlState::CANNOT_COERCE,
        format!(
            "cannot cast type {} to {}",
            format_type(PgType::new(from), scope),
            format_type(PgType::new(to), scope)
        ),
    )
    .at(position)
}
