//! Applies an ICU collation: an operation that orders texts gets their collation keys in their place, and one
//! that returns such a text reads it back from its key. The planner and the executors see only operations on
//! `bytea`. Under a collation of byte order the tree stays as it is.

use pontoon_base::error::SqlError;
use pontoon_types::extension::citext::CITEXT;
use pontoon_types::registry::{CastMethod, Function, Meaning, Operator, registry};
use pontoon_types::{Datum, Oid, PgType, format_type};

use super::coerce::element_of;
use super::collation::{Derivation, is_collatable, marked};
use super::equated::{EQUATED, is_collated};
use crate::context::Binder;
use crate::queries::query::BoundSubquery;
use crate::tree::{Callee, CastKind, Column, Expr, Rel, SortKey};

const KEY: &str = "pontoon_collation_key";
const TEXT_OF_KEY: &str = "pontoon_text_of_key";
/// Functions whose result depends on the collation, each with its variant that takes a locale.
const CASE_FUNCTIONS: [(&str, &str); 2] = [
    ("lower", "pontoon_icu_lower"),
    ("upper", "pontoon_icu_upper"),
];
/// The functions of the operators that order texts.
const COMPARISONS: [(&str, &str); 8] = [
    ("text_lt", "<"),
    ("text_le", "<="),
    ("text_gt", ">"),
    ("text_ge", ">="),
    ("bpcharlt", "<"),
    ("bpcharle", "<="),
    ("bpchargt", ">"),
    ("bpcharge", ">="),
];
/// Other functions that order texts, and know only byte order.
const BYTE_ORDERED: [&str; 7] = [
    "array_sort",
    "bttextcmp",
    "bpcharcmp",
    "text_larger",
    "text_smaller",
    "bpchar_larger",
    "bpchar_smaller",
];
/// `min` and `max`, each with its variant for keys.
const EXTREMES: [(Meaning, &str); 2] = [
    (Meaning::Min, "pontoon_min_key"),
    (Meaning::Max, "pontoon_max_key"),
];

/// How stored SQL writes a call that this module has added: the operand, within the call of a function if
/// one is named.
pub(crate) fn as_written<'e>(
    function: &Function,
    args: &'e [Expr],
) -> Option<(Option<&'static str>, &'e Expr)> {
    let case_function = CASE_FUNCTIONS
        .iter()
        .find(|(_, variant)| *variant == function.name);
    let name = case_function.map(|(name, _)| *name);
    (name.is_some() || [KEY, TEXT_OF_KEY, EQUATED].contains(&function.name))
        .then_some((name, args.first()?))
}

pub(super) fn is_text(ty: Oid) -> bool {
    matches!(
        ty,
        Oid::TEXT | Oid::VARCHAR | Oid::BPCHAR | Oid::NAME | Oid::UNKNOWN
    )
}

fn type_argument(ty: Oid) -> Expr {
    Expr::Const(Datum::Oid(ty), PgType::new(Oid::OID))
}

pub(super) fn locale_argument(locale: &str) -> Expr {
    Expr::Const(Datum::text(locale), PgType::new(Oid::TEXT))
}

/// Whether an operator compares by the collation; the pattern operators, such as `~<~`, do not.
pub(crate) fn is_ordering(op: &Operator) -> bool {
    matches!(op.name, "<" | "<=" | ">" | ">=")
}

/// The type and collation of the result of an aggregate or window function, as it was written.
#[derive(Clone, Copy)]
pub(crate) struct CallResult {
    ty: PgType,
    derivation: Derivation,
}

impl<'a> Binder<'a> {
    /// The locale by which values of this derivation and of the type of `first` are ordered; `None` for byte order.
    fn ordering_locale(
        &self,
        derivation: Derivation,
        first: Option<&Expr>,
    ) -> Result<Option<&'a str>, SqlError> {
        let catalog = self.cx.catalog;
        let ty = first.map_or(Oid::INVALID, |own| own.ty().oid);
        let locale_of = |collation| catalog.ordering_locale(collation, Oid::TEXT);
        match derivation {
            Derivation::ImplicitConflict(a, b) if !is_collatable(ty) => {
                match (locale_of(Some(a)), locale_of(Some(b))) {
                    (None, None) => Ok(None),
                    _ => Err(SqlError::unsupported(
                        "ordering a row whose fields have different collations",
                    )
                    .with_hint("Order by its fields.")),
                }
            }
            _ => {
                Ok(catalog.ordering_locale(derivation.resolved(catalog, "string comparison")?, ty))
            }
        }
    }

    /// A `char(n)` as the text that it compares as.
    pub(super) fn without_blanks(value: Expr) -> Expr {
        let ty = value.ty();
        match registry().cast(ty.oid, Oid::TEXT).map(|own| &own.method) {
            Some(CastMethod::Function(trim)) if ty.has_blanks() => Expr::Cast {
                arg: Box::new(value),
                kind: CastKind::Function(trim),
                ty: PgType::new(Oid::TEXT),
                explicit: false,
            },
            _ => value,
        }
    }

    /// The collation key of a value, or the keys of an array.
    pub(crate) fn collation_key(&self, value: Expr, locale: &str) -> Result<Expr, SqlError> {
        let (ty, element) = (value.ty(), element_of(value.ty().oid));
        let value = Self::without_blanks(value);
        let key_type = element.map_or(Oid::BYTEA, |_| Oid::BYTEA_ARRAY);
        let mut args = vec![value, locale_argument(locale)];
        args.extend(
            Some(element.unwrap_or(ty.oid))
                .filter(|ty| !is_text(*ty))
                .map(type_argument),
        );
        self.internal_call(KEY, args, PgType::new(key_type))
    }

    /// The value of type `ty` whose key is `key`.
    pub(crate) fn text_of_key(
        &self,
        key: Expr,
        ty: PgType,
        derivation: Derivation,
    ) -> Result<Expr, SqlError> {
        let element = element_of(ty.oid).unwrap_or(ty.oid);
        // Only the key of an aggregate keeps the spelling of a `citext`.
        let is_spelled = element == CITEXT.oid && matches!(key, Expr::Column(..));
        if !is_text(element) && !is_spelled {
            let shown = format_type(ty, self);
            return Err(SqlError::unsupported(format!(
                "the extreme of type {shown} under an ICU collation"
            ))
            .with_hint("Use ORDER BY and LIMIT."));
        }
        let args = vec![key, type_argument(element)];
        Ok(marked(
            self.internal_call(TEXT_OF_KEY, args, ty)?,
            derivation,
            false,
        ))
    }

    /// An expression that sorts as `value` does under its collation.
    pub(crate) fn sortable(&self, value: Expr) -> Result<Expr, SqlError> {
        if let Expr::Row(fields, names) = value {
            let fields = fields.into_iter().map(|field| self.sortable(field));
            return Ok(Expr::Row(fields.collect::<Result<_, _>>()?, names));
        }
        if let Some(locale) = self.equating_locale_of([&value])? {
            return self.equated_by(value, locale);
        }
        match self.ordering_locale(self.derivation(&value), Some(&value))? {
            Some(locale) => self.collation_key(value, locale),
            None => Ok(value),
        }
    }

    /// Makes keys sort by their collations.
    pub(crate) fn collate_sort_keys<'k>(
        &self,
        keys: impl IntoIterator<Item = &'k mut SortKey>,
    ) -> Result<(), SqlError> {
        for key in keys {
            if is_collatable(key.expr.ty().oid) {
                self.derivation(&key.expr).check_sortable(self.cx.catalog)?;
            }
            key.expr = self.sortable(std::mem::replace(
                &mut key.expr,
                Expr::Row(Vec::new(), None),
            ))?;
        }
        Ok(())
    }

    /// If `op` compares its coerced `operands` by an ICU collation, replaces them by their keys. Returns the
    /// operator to apply.
    pub(crate) fn collate_operator(
        &self,
        op: &'static Operator,
        operands: &mut Vec<Expr>,
    ) -> Result<&'static Operator, SqlError> {
        if let Some(equating) = self.equate_operator(op, operands)? {
            return Ok(equating);
        }
        if !is_ordering(op) {
            return Ok(op);
        }
        let Some(locale) =
            self.ordering_locale(self.derivation_of_all(&*operands), operands.first())?
        else {
            return Ok(op);
        };
        let keys = std::mem::take(operands)
            .into_iter()
            .map(|operand| self.collation_key(operand, locale));
        *operands = keys.collect::<Result<_, _>>()?;
        self.type_operator(
            op.name,
            operands.first().map_or(Oid::BYTEA, |key| key.ty().oid),
            0,
        )
    }

    /// [`Self::collate_operator`] for `left op ANY (query)`, with the query's output column number `index`.
    pub(crate) fn collate_subquery_operator(
        &mut self,
        op: &'static Operator,
        left: Expr,
        (query, index): (&mut BoundSubquery, usize),
    ) -> Result<(&'static Operator, Expr), SqlError> {
        let Some(column) = query.columns.get(index).filter(|_| is_collated(op)) else {
            return Ok((op, left));
        };
        let mut operands = vec![left, Expr::Column(column.id, column.ty)];
        let op = self.collate_operator(op, &mut operands)?;
        let (right, left) = (operands.remove(1), operands.remove(0));
        if !matches!(right, Expr::Column(..)) {
            let passed = query
                .columns
                .iter()
                .map(|column| (Expr::Column(column.id, column.ty), column.clone()));
            let mut exprs = Vec::from_iter(passed);
            if let Some(place) = exprs.get_mut(index) {
                let column = self.new_column("key", right.ty());
                *place = (right, column);
            }
            query.columns = exprs.iter().map(|(_, column)| column.clone()).collect();
            let input = Box::new(std::mem::replace(&mut query.rel, Rel::Unit));
            query.rel = Rel::Project { input, exprs };
        }
        Ok((op, left))
    }

    /// Prepares the call of an aggregate or window function: under an ICU collation, `min` and `max` take and
    /// return keys. The caller passes the result to [`Self::collated_result`].
    pub(crate) fn collate_result(
        &self,
        function: &mut Callee,
        args: &mut Vec<Expr>,
        ty: &mut PgType,
    ) -> Result<CallResult, SqlError> {
        let result = CallResult {
            ty: *ty,
            derivation: self.result_derivation(args, *ty),
        };
        if let Some((_, variant)) = EXTREMES
            .iter()
            .find(|(meaning, _)| *meaning == function.meaning())
            && let Some(locale) = self.ordering_locale(result.derivation, args.first())?
            && let Some(value) = args.pop()
        {
            let is_spelled = element_of(ty.oid).unwrap_or(ty.oid) == CITEXT.oid;
            let mut key = self.collation_key(value, locale)?;
            if let (true, Expr::Call { args, .. }) = (is_spelled, &mut key) {
                args.push(Expr::Const(Datum::Bool(true), PgType::new(Oid::BOOL)));
            }
            *ty = key.ty();
            args.push(key);
            // The aggregates of arrays take arrays of keys too.
            if ty.oid == Oid::BYTEA {
                *function = Callee::BuiltIn(registry().sole_function(variant)?);
            }
        }
        Ok(result)
    }

    /// A reference to the column of a call that [`Self::collate_result`] has prepared.
    pub(crate) fn collated_result(
        &self,
        column: &Column,
        result: CallResult,
    ) -> Result<Expr, SqlError> {
        let value = Expr::Column(column.id, column.ty);
        match result {
            CallResult { ty, derivation } if ty.oid != column.ty.oid => {
                self.text_of_key(value, ty, derivation)
            }
            CallResult {
                derivation: Derivation::Default,
                ..
            } => Ok(value),
            CallResult { derivation, .. } => Ok(marked(value, derivation, false)),
        }
    }

    /// The order in which an aggregate gets its distinct arguments, if a collation makes it differ from that of
    /// their bytes.
    pub(crate) fn order_of_distinct(&self, args: &[Expr]) -> Vec<SortKey> {
        let is_collated = |arg: &Expr| {
            is_collatable(arg.ty().oid)
                && matches!(
                    self.ordering_locale(self.derivation(arg), Some(arg)),
                    Ok(Some(_))
                )
        };
        let key = |arg: &Expr| SortKey {
            expr: arg.clone(),
            descending: false,
            nulls_first: false,
        };
        match args.iter().any(is_collated) {
            true => args.iter().map(key).collect(),
            false => Vec::new(),
        }
    }

    /// The call of a scalar function; `lower` and `upper` get the locale of an ICU collation.
    pub(crate) fn collated_call(
        &self,
        function: &'static Function,
        mut args: Vec<Expr>,
        ty: PgType,
    ) -> Result<Expr, SqlError> {
        self.equate_arguments(function, &mut args)?;
        let variant = CASE_FUNCTIONS
            .iter()
            .find(|(name, _)| *name == function.name);
        if let Some((name, variant)) = variant.filter(|_| function.args == [Oid::TEXT]) {
            let (catalog, purpose) = (self.cx.catalog, format!("{name}() function"));
            if let Some(locale) =
                catalog.case_locale(self.derivation_of_all(&args).resolved(catalog, &purpose)?)
            {
                args.push(locale_argument(locale));
                return self.internal_call(variant, args, ty);
            }
        }
        let comparison = COMPARISONS.iter().find(|(name, _)| *name == function.name);
        let is_byte_ordered = BYTE_ORDERED.contains(&function.name);
        if (comparison.is_some() || is_byte_ordered || function.name == "width_bucket")
            && let Some(locale) =
                self.ordering_locale(self.derivation_of_all(&args), args.first())?
        {
            if is_byte_ordered || self.equating_locale_of(&args)?.is_some() {
                let name = function.name;
                return Err(SqlError::unsupported(format!(
                    "{name}() under an ICU collation"
                )));
            }
            let keys = args.into_iter().map(|arg| self.collation_key(arg, locale));
            args = keys.collect::<Result<_, _>>()?;
            if let Some((_, symbol)) = comparison {
                let op = self.type_operator(symbol, Oid::BYTEA, 0)?;
                return Ok(self.make_call(op.function, args, ty, op.comparison));
            }
        }
        Ok(self.make_call(function, args, ty, None))
    }

    /// The collation of the result of an aggregate, a window function or a set-returning function.
    pub(crate) fn result_derivation(&self, args: &[Expr], result: PgType) -> Derivation {
        let counts = |arg: &&Expr| match is_collatable(result.oid) {
            true => is_collatable(arg.ty().oid),
            false => element_of(result.oid).unwrap_or(result.oid).is_record(),
        };
        self.derivation_of_all(args.iter().filter(counts))
    }
}
