//! Applies a nondeterministic collation, under which different texts can be equal.
//!
//! Whatever compares, sorts, groups or indexes such a text gets its *equated value* in its place. That is a `citext`
//! whose compared bytes are ICU's sort key and whose spelling is the text, so the planner and the executors need
//! nothing of their own. An operation that outputs its keys reads the texts back.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::extension::citext::CITEXT;
use pontoon_types::registry::{Function, Operator, registry};
use pontoon_types::{Datum, Oid, PgType, format_type};

use super::coerce::element_of;
use super::collated::{is_text, locale_argument};
use super::collation::{Derivation, is_collatable};
use crate::context::Binder;
use crate::tree::{CastKind, Column, Expr, Rel, SetOp};

pub(crate) const EQUATED: &str = "pontoon_equated";
pub(crate) const LIKE: &str = "pontoon_equated_like";

/// Functions that compare their first two arguments, and return neither.
const COMPARING: [&str; 2] = ["array_position", "array_positions"];
/// Functions that compare bytes where PostgreSQL applies the collation.
const BYTEWISE: [&str; 15] = [
    "array_eq",
    "array_ne",
    "arraycontained",
    "arraycontains",
    "arrayoverlap",
    "array_remove",
    "array_replace",
    "bpchareq",
    "bpcharne",
    "hashbpchar",
    "hashbpcharextended",
    "hashtext",
    "hashtextextended",
    "texteq",
    "textne",
];
const SUBSTRING_SEARCHES: [&str; 7] = [
    "position",
    "replace",
    "split_part",
    "starts_with",
    "string_to_array",
    "string_to_table",
    "strpos",
];

/// What a function does that a nondeterministic collation rules out, in PostgreSQL's words.
fn ruled_out(function: &Function) -> Option<&'static str> {
    let name = function.name;
    let is_pattern_substring = name == "substring" && function.args.get(1) == Some(&Oid::TEXT);
    if name.contains("regex") || is_pattern_substring {
        Some("regular expressions")
    } else if name.ends_with("iclike") || name.ends_with("icnlike") {
        Some("ILIKE")
    } else if is_like(function) {
        Some("LIKE")
    } else if SUBSTRING_SEARCHES.contains(&name) {
        Some("substring searches")
    } else {
        BYTEWISE.contains(&name).then_some("this function")
    }
}

fn is_like(function: &Function) -> bool {
    function.name.ends_with("like") && function.args.get(1) == Some(&Oid::TEXT)
}

/// `0A000`.
pub fn not_for_nondeterministic(what: &str) -> SqlError {
    let message = format!("nondeterministic collations are not supported for {what}");
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}

/// Whether an operator compares texts, or those of arrays or rows, by their collation.
pub(super) fn is_collated(op: &Operator) -> bool {
    matches!(op.name, "=" | "<>" | "<" | "<=" | ">" | ">=")
        || op.left == Oid::ANYARRAY && matches!(op.name, "@>" | "<@" | "&&")
}

/// The text within an equated value.
pub(crate) fn unequated(e: &Expr) -> Option<&Expr> {
    match e {
        Expr::Call { function, args, .. } if function.name == EQUATED => args.first(),
        _ => None,
    }
}

/// The value within an equated one, without the cast that makes it a text.
pub(crate) fn written_key(e: &Expr) -> &Expr {
    match unequated(e) {
        Some(Expr::Cast {
            arg,
            explicit: false,
            ..
        }) => arg,
        value => value.unwrap_or(e),
    }
}

impl<'a> Binder<'a> {
    /// The locale of a derivation, if its collation is nondeterministic.
    pub(crate) fn equating_locale(
        &self,
        derivation: Derivation,
    ) -> Result<Option<&'a str>, SqlError> {
        let catalog = self.cx.catalog;
        let locale_of = |collation| catalog.equating_locale(Some(collation));
        match derivation {
            Derivation::Default => Ok(None),
            Derivation::Implicit(own) | Derivation::Explicit(own) => Ok(locale_of(own)),
            Derivation::ImplicitConflict(a, b) | Derivation::ExplicitConflict(a, b) => {
                match locale_of(a).or(locale_of(b)) {
                    Some(_) => derivation
                        .resolved(catalog, "string comparison")
                        .map(|_| None),
                    None => Ok(None),
                }
            }
        }
    }

    /// [`Self::equating_locale`] of an operation on `operands`.
    pub(crate) fn equating_locale_of<'e>(
        &self,
        operands: impl IntoIterator<Item = &'e Expr>,
    ) -> Result<Option<&'a str>, SqlError> {
        match self.cx.catalog.has_nondeterministic_collations() {
            true => self.equating_locale(self.derivation_of_all(operands)),
            false => Ok(None),
        }
    }

    /// The equated value of a text, or those of an array. A `varchar` always gets its cast, so that the key of an
    /// index is the same expression as the operand of a comparison.
    pub(crate) fn equated_by(&self, value: Expr, locale: &str) -> Result<Expr, SqlError> {
        let (ty, element) = (value.ty(), element_of(value.ty().oid));
        if !is_text(element.unwrap_or(ty.oid)) {
            let what = format!("type {}", format_type(PgType::new(ty.oid), self));
            return Err(not_for_nondeterministic(&what));
        }
        let value = match ty.oid {
            Oid::VARCHAR => Expr::Cast {
                arg: Box::new(value),
                kind: CastKind::Binary,
                ty: PgType::new(Oid::TEXT),
                explicit: false,
            },
            _ => Self::without_blanks(value),
        };
        let array = element.and_then(|_| registry().array_of(CITEXT.oid));
        let ty = PgType::new(array.unwrap_or(CITEXT.oid));
        self.internal_call(EQUATED, vec![value, locale_argument(locale)], ty)
    }

    /// For a composite type with a nondeterministic collation, a line for each field, which has that locale or is empty.
    fn locales_of_fields(&self, ty: Oid) -> Result<Option<String>, SqlError> {
        let catalog = self.cx.catalog;
        let fields = self.fields_of_composite(ty);
        let Some(fields) =
            fields.filter(|_| ty.is_composite() && catalog.has_nondeterministic_collations())
        else {
            return Ok(None);
        };
        let mut locales = Vec::new();
        for field in fields {
            let locale = catalog.equating_locale(field.collation);
            let value = Expr::Const(Datum::Null, field.ty);
            if let Some(locale) = locale.or(self.equating_locale_of([&value])?) {
                self.equated_by(value, locale)?;
            }
            locales.push(locale.unwrap_or_default());
        }
        Ok(locales
            .iter()
            .any(|own| !own.is_empty())
            .then(|| locales.join("\n")))
    }

    /// An expression whose values are equal where those of `value` are under its collation.
    pub(crate) fn equated(&self, value: Expr) -> Result<Expr, SqlError> {
        if let Expr::Row(fields, names) = value {
            let fields = fields.into_iter().map(|field| self.equated(field));
            return Ok(Expr::Row(fields.collect::<Result<_, _>>()?, names));
        }
        if let Some(locales) = self.locales_of_fields(value.ty().oid)? {
            let ty = PgType::new(Oid::RECORD);
            return self.internal_call(EQUATED, vec![value, locale_argument(&locales)], ty);
        }
        match self.equating_locale_of([&value])? {
            Some(locale) => self.equated_by(value, locale),
            None => Ok(value),
        }
    }

    /// If `op` compares its coerced `operands` by a nondeterministic collation, replaces them by their equated
    /// values and returns the operator for those.
    pub(super) fn equate_operator(
        &self,
        op: &'static Operator,
        operands: &mut [Expr],
    ) -> Result<Option<&'static Operator>, SqlError> {
        if !self.cx.catalog.has_nondeterministic_collations() {
            return Ok(None);
        }
        if !is_collated(op) {
            return self.check_ruled_out(op.function, operands).map(|()| None);
        }
        let are_of_one_composite =
            matches!(&*operands, [a, b] if a.ty().oid == b.ty().oid && a.ty().oid.is_composite());
        let take = |operand: &mut Expr| std::mem::replace(operand, Expr::And(Vec::new()));
        if (operands.iter().all(|own| matches!(own, Expr::Row(..))) || are_of_one_composite)
            && !super::collated::is_ordering(op)
        {
            for operand in operands {
                *operand = self.equated(take(operand))?;
            }
            return Ok(Some(op));
        }
        let Some(locale) = self.equating_locale_of(&*operands)? else {
            return Ok(None);
        };
        for operand in &mut *operands {
            *operand = self.equated_by(take(operand), locale)?;
        }
        let mut of_citext = registry().extension_operators_named(op.name).iter();
        Ok(match op.left {
            Oid::ANYARRAY => Some(op),
            _ => of_citext
                .find(|own| [own.left, own.right] == [CITEXT.oid; 2])
                .copied(),
        })
    }

    fn check_ruled_out(&self, function: &Function, args: &[Expr]) -> Result<(), SqlError> {
        let texts = args.iter().filter(|arg| is_collatable(arg.ty().oid));
        match ruled_out(function) {
            Some(what) if self.equating_locale_of(texts)?.is_some() => {
                Err(not_for_nondeterministic(what)
                    .with_hint("Add COLLATE \"C\" to compare the bytes of the texts."))
            }
            _ => Ok(()),
        }
    }

    /// The call that stands for LIKE or NOT LIKE under a nondeterministic collation. It takes the `operands`.
    pub(super) fn equated_like(
        &self,
        op: &Operator,
        operands: &mut Vec<Expr>,
    ) -> Result<Option<Expr>, SqlError> {
        if !matches!(op.name, "~~" | "!~~") || !is_like(op.function) {
            return Ok(None);
        }
        let Some(locale) = self.equating_locale_of(&*operands)? else {
            return Ok(None);
        };
        operands.push(locale_argument(locale));
        let call = self.internal_call(LIKE, std::mem::take(operands), PgType::new(Oid::BOOL))?;
        Ok(Some(match op.name {
            "~~" => call,
            _ => Expr::Not(Box::new(call)),
        }))
    }

    /// Prepares the arguments of a function that a nondeterministic collation may affect.
    pub(super) fn equate_arguments(
        &self,
        function: &Function,
        args: &mut [Expr],
    ) -> Result<(), SqlError> {
        if !self.cx.catalog.has_nondeterministic_collations() {
            return Ok(());
        }
        if COMPARING.contains(&function.name)
            && let Some(locale) = self.equating_locale_of(&*args)?
        {
            for arg in args.iter_mut().take(2) {
                *arg = self.equated_by(std::mem::replace(arg, Expr::And(Vec::new())), locale)?;
            }
        }
        self.check_ruled_out(function, args)
    }

    /// Replaces the arguments of an aggregate with DISTINCT, which must not return them.
    pub(crate) fn equate_distinct(&self, name: &str, args: &mut [Expr]) -> Result<(), SqlError> {
        for arg in args {
            match self.equating_locale_of([&*arg])? {
                Some(locale) if name == "count" => {
                    *arg =
                        self.equated_by(std::mem::replace(arg, Expr::And(Vec::new())), locale)?;
                }
                Some(_) if !matches!(name, "min" | "max") => {
                    return Err(not_for_nondeterministic(&format!("{name}(DISTINCT ...)"))
                        .with_hint(
                            "Aggregate a subquery with SELECT DISTINCT, or add COLLATE \"C\".",
                        ));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// If a key of a grouping has a nondeterministic collation, groups by its equated value. The result is for
    /// [`Self::with_texts`].
    pub(crate) fn equate_key(
        &mut self,
        (key, column): &mut (Expr, Column),
        locale: Option<&str>,
    ) -> Result<Option<(Column, Column)>, SqlError> {
        let Some(locale) = locale else {
            return Ok(None);
        };
        *key = self.equated_by(std::mem::replace(key, Expr::And(Vec::new())), locale)?;
        let stand_in = self.new_column("key", key.ty());
        Ok(Some((
            stand_in.clone(),
            std::mem::replace(column, stand_in),
        )))
    }

    /// Reads the texts back: of each pair, the second column takes the place of the first in the output of `rel`.
    pub(crate) fn with_texts(&self, rel: Rel, pairs: &[(Column, Column)]) -> Result<Rel, SqlError> {
        if pairs.is_empty() {
            return Ok(rel);
        }
        let output = |column: Column| {
            let value = Expr::Column(column.id, column.ty);
            match pairs.iter().find(|(own, _)| own.id == column.id) {
                Some((_, original)) => Ok((
                    self.text_of_key(value, original.ty, Derivation::Default)?,
                    original.clone(),
                )),
                None => Ok((value, column)),
            }
        };
        let exprs = rel.output().into_iter().map(output);
        Ok(Rel::Project {
            exprs: exprs.collect::<Result<_, SqlError>>()?,
            input: Box::new(rel),
        })
    }

    /// The locale of each column that has a nondeterministic collation.
    pub(crate) fn equating_locales(
        &self,
        columns: &[Column],
    ) -> Result<Vec<Option<&'a str>>, SqlError> {
        let locale = |column: &Column| self.equating_locale(self.columns.collation(column.id));
        columns.iter().map(locale).collect()
    }

    /// A set operation, which compares rows by the collations of its `columns`.
    pub(crate) fn set_operation_of(
        &mut self,
        (op, all): (SetOp, bool),
        mut sides: [Rel; 2],
        columns: &[Column],
    ) -> Result<Rel, SqlError> {
        let (mut compared, mut pairs) = (columns.to_vec(), Vec::new());
        let locales = match (op, all) {
            (SetOp::Union, true) => Vec::new(),
            _ => self.equating_locales(columns)?,
        };
        if locales.iter().any(Option::is_some) {
            for side in &mut sides {
                let passed = |own: Column| (Expr::Column(own.id, own.ty), own);
                let mut exprs = Vec::from_iter(side.output().into_iter().map(passed));
                for (key, locale) in exprs.iter_mut().zip(&locales) {
                    self.equate_key(key, *locale)?;
                }
                let input = Box::new(std::mem::replace(side, Rel::Unit));
                *side = Rel::Project { input, exprs };
            }
            for (column, locale) in compared.iter_mut().zip(&locales) {
                let mut key = (Expr::Column(column.id, column.ty), column.clone());
                pairs.extend(self.equate_key(&mut key, *locale)?);
                *column = key.1;
            }
        }
        let [left, right] = sides.map(Box::new);
        let rel = Rel::SetOp {
            op,
            all,
            left,
            right,
            columns: compared,
        };
        self.with_texts(rel, &pairs)
    }
}
