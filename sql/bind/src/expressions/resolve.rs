//! Operator and function overload resolution, by the rules of PostgreSQL's parse_oper.c and parse_func.c.
//! Also coerces the arguments and builds the call, or evaluates it if they are constants.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::scheduling;
use pontoon_types::registry::{Function, FunctionBody, Meaning, Operator, Volatility, registry};
use pontoon_types::{Datum, Oid, PgType, RangeType, UserTypes, call, format_type};

use super::call::CallParts;
use super::coerce::{
    Context, array_of, category, element_of, is_polymorphic, preferred, with_own_blanks,
};
use crate::context::Binder;
use crate::rights::access::Protected;
use crate::routines::operator::OperatorUse;
use crate::routines::user_function::ArgumentMatch;
use crate::state::columns::RecordFields;
use crate::tree::{CastKind, Expr};

/// A candidate function and how the arguments match it.
#[derive(Clone, Debug)]
pub(crate) struct CandidateMatch {
    pub(crate) function: &'static Function,
    /// The declared types, with a variadic parameter expanded to the number of arguments.
    pub(crate) declared: Vec<Oid>,
    /// The last arguments match an expanded VARIADIC parameter.
    pub(crate) expands_variadic: bool,
}

/// The result of resolving a call.
pub(crate) enum ResolvedCall {
    Function(CandidateMatch),
    /// `type(x)`: a cast.
    Cast(Oid),
}

/// The types of a call's arguments, for messages.
pub fn type_list(types: &[Oid], scope: &dyn UserTypes) -> String {
    types
        .iter()
        .map(|t| format_type(PgType::new(*t), scope))
        .collect::<Vec<_>>()
        .join(", ")
}

/// Records in `known` that a polymorphic type stands for `ty`; `None` if it already stands for another type.
fn agree(known: &mut Option<Oid>, ty: Oid) -> Option<()> {
    (*known.get_or_insert(ty) == ty).then_some(())
}

/// Keeps the candidates with the highest score.
fn keep_best<T, S: Ord>(candidates: &mut Vec<T>, score: impl Fn(&T) -> S) {
    if candidates.len() > 1 {
        let best = candidates.iter().map(&score).max();
        candidates.retain(|candidate| Some(score(candidate)) == best);
    }
}

/// The type category for the unknown-typed argument at index `at`: string if any candidate takes a string
/// there, or else the one on which all agree. The flag is whether one takes the category's preferred type.
fn unknown_category(signatures: &[Vec<Oid>], at: usize) -> Option<(char, bool)> {
    let types = || signatures.iter().filter_map(|types| types.get(at).copied());
    let chosen = category(types().find(|ty| category(*ty) == 'S').or(types().next())?);
    let has_preferred = types().any(|ty| category(ty) == chosen && preferred(ty));
    (chosen == 'S' || types().all(|ty| category(ty) == chosen)).then_some((chosen, has_preferred))
}

impl Binder<'_> {
    /// Selects the best candidate as func_select_candidate does; `None` unless exactly one remains.
    pub(crate) fn best_candidate<T>(
        &self,
        types: &[Oid],
        mut candidates: Vec<T>,
        declared: impl Fn(&T) -> Vec<Oid>,
    ) -> Option<T> {
        let matches = |candidate: &T, fits: fn(Oid, Oid) -> bool| {
            let pairs = types.iter().zip(declared(candidate));
            pairs
                .filter(|(actual, declared)| **actual != Oid::UNKNOWN && fits(**actual, *declared))
                .count()
        };
        let is_exact = |actual, declared| actual == declared;
        let is_preferred = |actual, declared| {
            actual == declared || category(actual) == category(declared) && preferred(declared)
        };
        keep_best(&mut candidates, |c| matches(c, is_exact));
        keep_best(&mut candidates, |c| matches(c, is_preferred));
        let has_unknown = types.contains(&Oid::UNKNOWN);
        if candidates.len() > 1 && has_unknown {
            let signatures: Vec<_> = candidates.iter().map(&declared).collect();
            let unknown = (0..types.len()).filter(|at| types.get(*at) == Some(&Oid::UNKNOWN));
            let wanted: Option<Vec<_>> = unknown
                .map(|at| Some((at, unknown_category(&signatures, at)?)))
                .collect();
            keep_best(&mut candidates, |c| {
                let signature = declared(c);
                wanted
                    .iter()
                    .flatten()
                    .all(|(at, (wanted, has_preferred))| {
                        signature.get(*at).is_none_or(|ty| {
                            category(*ty) == *wanted && (!has_preferred || preferred(*ty))
                        })
                    })
            });
        }
        // If all known arguments have one type, assume that the unknown ones have it too.
        let mut known = types.iter().filter(|ty| **ty != Oid::UNKNOWN);
        if candidates.len() > 1
            && has_unknown
            && let Some(&first) = known.next()
            && known.all(|ty| *ty == first)
        {
            candidates.retain(|c| {
                let signature = declared(c);
                signature
                    .iter()
                    .all(|ty| self.can_coerce(first, *ty, Context::Implicit))
                    && self.consistent(&signature, &vec![first; signature.len()])
            });
        }
        candidates.pop().filter(|_| candidates.is_empty())
    }

    /// The operator, `None` if there is none for these types. `left` is `Oid::INVALID` for a prefix operator.
    pub(crate) fn find_operator(
        &self,
        name: &str,
        left: Oid,
        right: Oid,
    ) -> Result<Option<&'static Operator>, SqlError> {
        let prefix = left == Oid::INVALID;
        self.check_schema_of(name)?;
        let all: Vec<&'static Operator> = self
            .operators_named(name, [left, right])
            .iter()
            .copied()
            .filter(|o| (o.left == Oid::INVALID) == prefix)
            .collect();
        let exact = |l: Oid, r: Oid| all.iter().find(|o| o.left == l && o.right == r).copied();
        let (mut l, mut r) = (left, right);
        if l == Oid::UNKNOWN && r != Oid::UNKNOWN {
            l = r;
        } else if r == Oid::UNKNOWN && l != Oid::UNKNOWN && !prefix {
            r = l;
        }
        if let Some(found) = exact(left, right).or_else(|| exact(l, r)) {
            return Ok(Some(found));
        }
        let types: Vec<Oid> = if prefix {
            vec![right]
        } else {
            vec![left, right]
        };
        let declared = |o: &&'static Operator| {
            if prefix {
                vec![o.right]
            } else {
                vec![o.left, o.right]
            }
        };
        let fitting: Vec<&'static Operator> = all
            .iter()
            .copied()
            .filter(|o| self.accepts(&declared(o), &types))
            .collect();
        if fitting.is_empty() {
            return Ok(None);
        }
        match self.best_candidate(&types, fitting, declared) {
            Some(o) => Ok(Some(o)),
            None => Err(ambiguous_operator(name, left, right, self)),
        }
    }

    /// The operator; 42883 if there is none.
    pub(crate) fn operator(
        &self,
        name: &str,
        left: Oid,
        right: Oid,
        position: usize,
    ) -> Result<&'static Operator, SqlError> {
        match self
            .find_operator(name, left, right)
            .map_err(|e| e.at(position))?
        {
            Some(o) => {
                self.note_member(o.oid, o.name, position);
                Ok(o)
            }
            None => Err(no_operator(name, left, right, position, self)),
        }
    }

    /// Whether polymorphic declared types can be satisfied by these actual ones.
    fn consistent(&self, declared: &[Oid], actual: &[Oid]) -> bool {
        declared.iter().all(|d| !is_polymorphic(*d))
            || self.polymorphic(declared, actual, Oid::VOID).is_some()
    }

    /// Resolves polymorphic types: the types of the arguments and of the result. `None` if the actual types
    /// conflict or leave a type undetermined; the latter is tolerated if `result` is `Oid::VOID`.
    pub(crate) fn polymorphic(
        &self,
        declared: &[Oid],
        actual: &[Oid],
        result: Oid,
    ) -> Option<(Vec<Oid>, Oid)> {
        let (mut element, mut array, mut range, mut common) = (None, None, None, Vec::new());
        let has_anycompatible = declared.iter().any(|d| d.is_compatible_family());
        let mut common_range: Option<RangeType> = None;
        for (d, &a) in declared
            .iter()
            .zip(actual)
            .filter(|(_, a)| **a != Oid::UNKNOWN)
        {
            match *d {
                Oid::ANYELEMENT | Oid::ANYNONARRAY | Oid::ANYENUM => agree(&mut element, a)?,
                Oid::ANYARRAY => agree(&mut array, a)?,
                Oid::ANYRANGE | Oid::ANYMULTIRANGE => {
                    agree(&mut element, range.insert(RangeType::of(a)?).subtype)?
                }
                Oid::ANYCOMPATIBLE | Oid::ANYCOMPATIBLENONARRAY => common.push(a),
                Oid::ANYCOMPATIBLEARRAY => common.push(element_of(a)?),
                Oid::ANYCOMPATIBLERANGE | Oid::ANYCOMPATIBLEMULTIRANGE => {
                    let own = RangeType::of(a)?;
                    common.push(own.subtype);
                    (common_range.get_or_insert(own).range == own.range).then_some(())?;
                }
                _ => {}
            }
        }
        match array {
            Some(Oid::ANYARRAY) => agree(&mut element, Oid::ANYELEMENT)?,
            Some(array) => agree(&mut element, element_of(array)?)?,
            None => {}
        }
        let common = has_anycompatible.then(|| self.try_common_type(&common));
        let common = common.transpose().ok()?;
        // No cast changes the subtype of a range.
        if common_range.is_some_and(|own| Some(own.subtype) != common) {
            return None;
        }
        // With only unknown arguments, anycompatible resolves to text and anyelement fails, as in PostgreSQL.
        let substitute = |d: Oid| -> Option<Oid> {
            Some(match d {
                Oid::ANYELEMENT | Oid::ANYNONARRAY | Oid::ANYENUM => element?,
                Oid::ANYARRAY => array.or_else(|| array_of(element?))?,
                Oid::ANYRANGE => range?.range,
                Oid::ANYMULTIRANGE => range?.multirange,
                Oid::ANYCOMPATIBLE | Oid::ANYCOMPATIBLENONARRAY => common?,
                Oid::ANYCOMPATIBLEARRAY => array_of(common?)?,
                Oid::ANYCOMPATIBLERANGE => common_range?.range,
                Oid::ANYCOMPATIBLEMULTIRANGE => common_range?.multirange,
                other => other,
            })
        };
        let args = declared
            .iter()
            .map(|d| substitute(*d))
            .collect::<Option<Vec<_>>>();
        match args {
            Some(args) => Some((args, substitute(result)?)),
            // `consistent` looks for conflicts only; `coerce_arguments` reports an undetermined type.
            None if result == Oid::VOID => Some((declared.to_vec(), result)),
            None => None,
        }
    }

    /// Those of `functions` that take `nargs` arguments, whatever their types.
    fn candidates(
        functions: &[&'static Function],
        nargs: usize,
        has_variadic_keyword: bool,
    ) -> Vec<CandidateMatch> {
        let mut out = Vec::new();
        for function in functions.iter().copied() {
            let fixed = function.args.len();
            if let Some(element) = function.variadic {
                if has_variadic_keyword {
                    // VARIADIC array: one argument of the array type.
                    if nargs == fixed + 1 {
                        let array = match element {
                            Oid::ANY => Oid::ANY,
                            Oid::ANYELEMENT => Oid::ANYARRAY,
                            Oid::ANYCOMPATIBLE => Oid::ANYCOMPATIBLEARRAY,
                            e => array_of(e).unwrap_or(Oid::ANYARRAY),
                        };
                        let mut declared = function.args.to_vec();
                        declared.push(array);
                        out.push(CandidateMatch {
                            function,
                            declared,
                            expands_variadic: false,
                        });
                    }
                } else if nargs > fixed || (nargs == fixed && function.defaults > 0) {
                    let mut declared = function.args.to_vec();
                    declared.resize(nargs, element);
                    out.push(CandidateMatch {
                        function,
                        declared,
                        expands_variadic: true,
                    });
                }
                continue;
            }
            let least = fixed.saturating_sub(usize::from(function.defaults));
            if !has_variadic_keyword && (least..=fixed).contains(&nargs) {
                let declared = function.args.iter().take(nargs).copied().collect();
                out.push(CandidateMatch {
                    function,
                    declared,
                    expands_variadic: false,
                });
            }
        }
        // A non-variadic function hides an expanded variadic one with the same argument types.
        let plain: Vec<Vec<Oid>> = out
            .iter()
            .filter(|f| !f.expands_variadic)
            .map(|f| f.declared.clone())
            .collect();
        out.retain(|f| !f.expands_variadic || !plain.contains(&f.declared));
        out
    }

    /// Resolves a call of `name` with arguments of these types. `variadic`: the call has that keyword.
    pub(crate) fn function(
        &self,
        name: &str,
        types: &[Oid],
        variadic: bool,
        position: usize,
    ) -> Result<ResolvedCall, SqlError> {
        self.check_schema_of(name)?;
        let all = Self::candidates(&self.functions_named(name), types.len(), variadic);
        if let Some(exact) = all.iter().find(|f| f.declared == types) {
            return Ok(ResolvedCall::Function(exact.clone()));
        }
        // `type(x)` of an unknown literal or a type that the cast only relabels or prints.
        if let ([one], false) = (types, variadic)
            && let Some(target) = cast_type(name)
        {
            if *one == target {
                return Ok(ResolvedCall::Cast(target));
            }
            let text_form =
                (category(*one) == 'S' || *one == Oid::UNKNOWN) || category(target) == 'S';
            let relabel = registry().cast(*one, target).is_some_and(|c| {
                !matches!(c.method, pontoon_types::registry::CastMethod::Function(_))
            });
            if *one == Oid::UNKNOWN
                || relabel
                || (text_form && registry().cast(*one, target).is_none() && *one != target)
            {
                let is_shadowed = all.iter().any(|f| {
                    *one != Oid::UNKNOWN
                        && f.declared
                            .first()
                            .is_some_and(|d| self.can_coerce(*one, *d, Context::Implicit))
                });
                if !is_shadowed {
                    return Ok(ResolvedCall::Cast(target));
                }
            }
        }
        let fitting: Vec<CandidateMatch> = all
            .iter()
            .filter(|f| self.accepts(&f.declared, types))
            .cloned()
            .collect();
        if fitting.is_empty() {
            return Err(no_function(name, types, position, self));
        }
        match self.best_candidate(types, fitting, |f| f.declared.clone()) {
            Some(found) => Ok(ResolvedCall::Function(found)),
            None => Err(ambiguous_function(name, types, self).at(position)),
        }
    }

    /// Whether parameters of the `declared` types take arguments of the `actual` ones.
    pub(crate) fn accepts(&self, declared: &[Oid], actual: &[Oid]) -> bool {
        declared.len() == actual.len()
            && declared
                .iter()
                .zip(actual)
                .all(|(d, a)| self.can_coerce(*a, *d, Context::Implicit))
            && self.consistent(declared, actual)
    }

    /// The one of the user-defined `overloads` that a call with arguments of these `types` means; `None` if none
    /// takes them, or if a built-in function fits at least as well.
    pub(crate) fn user_overload<'f>(
        &self,
        parts: &CallParts<'_>,
        mut overloads: Vec<ArgumentMatch<'f>>,
        types: &[Oid],
    ) -> Result<Option<ArgumentMatch<'f>>, SqlError> {
        let mut built_in = Self::candidates(
            &self.functions_named(&parts.name),
            types.len(),
            parts.variadic,
        );
        built_in.retain(|own| parts.names.is_empty() && !own.function.is_of_later_version());
        let plain = Vec::from_iter(
            overloads
                .iter()
                .filter(|own| !own.expands_variadic)
                .map(|own| own.declared.clone()),
        );
        overloads.retain(|own| {
            built_in.iter().all(|other| other.declared != own.declared)
                && !(own.expands_variadic && plain.contains(&own.declared))
        });
        let mut all = Vec::from_iter(overloads.into_iter().map(|own| {
            let declared = own.declared.clone();
            (Some(own), declared)
        }));
        all.extend(built_in.into_iter().map(|found| (None, found.declared)));
        all.retain(|(_, declared)| self.accepts(declared, types));
        if all.iter().all(|(own, _)| own.is_none()) {
            return Ok(None);
        }
        let best = self.best_candidate(types, all, |(_, declared)| declared.clone());
        best.map(|(own, _)| own)
            .ok_or_else(|| ambiguous_function(&parts.name, types, self).at(parts.position))
    }

    /// Coerces the arguments to the function's parameter types; also returns the result type. A function that
    /// `has_type_argument` gets the type of its first argument as an extra, last one. `positions` and
    /// `position` locate the arguments and the call in the statement, for errors.
    pub(crate) fn coerce_arguments(
        &mut self,
        name: &str,
        found: &CandidateMatch,
        args: Vec<Expr>,
        positions: &[usize],
        position: usize,
    ) -> Result<(Vec<Expr>, PgType), SqlError> {
        self.note_member(found.function.oid, found.function.name, position);
        if found.function.properties.identifies_caller {
            self.note_within_view(Protected::Caller);
        }
        let actual: Vec<Oid> = args.iter().map(|a| a.ty().oid).collect();
        let Some((targets, result)) =
            self.polymorphic(&found.declared, &actual, found.function.result)
        else {
            let mut pairs = found.declared.iter().zip(&actual);
            return Err(
                if pairs.all(|(d, a)| !is_polymorphic(*d) || *a == Oid::UNKNOWN) {
                    SqlError::new(
                        SqlState::DATATYPE_MISMATCH,
                        "could not determine polymorphic type because input has type unknown",
                    )
                } else {
                    no_function(name, &actual, position, self)
                },
            );
        };
        let mut out = Vec::with_capacity(args.len());
        for (i, (arg, target)) in args.into_iter().zip(&targets).enumerate() {
            let at = positions.get(i).copied().unwrap_or(position);
            let keep = *target == Oid::ANY || (*target == Oid::RECORD && arg.ty().oid.is_record());
            let passed_as_text = *target == arg.ty().oid && found.function.wants_text_of(arg.ty());
            let arg = if keep || passed_as_text {
                self.resolve_unknown(arg)?
            } else {
                self.coerce(arg, PgType::new(*target), Context::Implicit, at)?
            };
            let arg = if found.function.wants_text_of(arg.ty()) {
                self.cast(arg, CastKind::InOut, Oid::TEXT, true)
            } else {
                arg
            };
            out.push(arg);
        }
        let result = PgType::with_padding_of(result, out.iter().map(Expr::ty));
        if self.folds()
            && matches!(result.oid, Oid::BPCHAR | Oid::BPCHAR_ARRAY)
            && result.padded_width().is_none()
        {
            out = out.into_iter().map(with_own_blanks).collect();
        }
        if let Some(ty) = targets
            .first()
            .filter(|_| found.function.has_type_argument())
        {
            out.push(Expr::Const(Datum::Oid(*ty), PgType::new(Oid::REGTYPE)));
        }
        Ok((out, result))
    }

    /// Names and types of the fields of a set-returning function's rows.
    pub(crate) fn result_fields(
        &self,
        function: &Function,
        declared: &[(&'static str, Oid)],
        args: &[Expr],
    ) -> RecordFields {
        let actual: Vec<Oid> = args.iter().map(|a| a.ty().oid).collect();
        declared
            .iter()
            .map(|(name, ty)| {
                let resolved = if is_polymorphic(*ty) {
                    self.polymorphic(function.args, &actual, *ty)
                        .map_or(*ty, |(_, ty)| ty)
                } else {
                    *ty
                };
                (Arc::from(*name), PgType::new(resolved))
            })
            .collect()
    }

    /// [`Self::apply_used_operator`] for one that the syntax implies.
    pub(crate) fn apply_operator(
        &mut self,
        name: &str,
        left: Option<Expr>,
        right: Expr,
        positions: [usize; 3],
    ) -> Result<Expr, SqlError> {
        self.apply_used_operator((name, OperatorUse::Implied), left, right, positions)
    }

    /// `left op right`, or `op right` without a left side. `positions` are those of the operator, the left
    /// and the right operand in the statement.
    pub(crate) fn apply_used_operator(
        &mut self,
        (name, how): (&str, OperatorUse),
        left: Option<Expr>,
        right: Expr,
        positions: [usize; 3],
    ) -> Result<Expr, SqlError> {
        let [at, left_at, right_at] = positions;
        let l = left.as_ref().map_or(Oid::INVALID, |e| e.ty().oid);
        let r = right.ty().oid;
        if let Some(own) = self
            .user_operator((name, how), [l, r])
            .map_err(|e| e.at(at))?
        {
            return self.apply_user_operator(
                (own, how),
                left.into_iter().chain([right]).collect(),
                at,
            );
        }
        let op = self.operator(name, l, r, at)?;
        if op.left == Oid::ANYARRAY
            && let Some(element) = element_of(l).or(element_of(r))
            && element != Oid::JSON
        {
            self.require_equality(PgType::new(element), 0)?;
        }
        let found = CandidateMatch {
            function: op.function,
            declared: if left.is_some() {
                vec![op.left, op.right]
            } else {
                vec![op.right]
            },
            expands_variadic: false,
        };
        let (args, arg_positions) = match left {
            Some(left) => (vec![left, right], vec![left_at, right_at]),
            None => (vec![right], vec![right_at]),
        };
        let Ok((mut args, ty)) =
            self.coerce_arguments(name, &found, args.clone(), &arg_positions, at)
        else {
            // Keep input errors of constants; report a failed match as an undefined operator.
            return match self.coerce_arguments(name, &found, args, &arg_positions, at) {
                Err(e) if e.state == SqlState::UNDEFINED_FUNCTION => {
                    Err(no_operator(name, l, r, at, self))
                }
                other => other.map(|_| Expr::Const(Datum::Null, PgType::new(Oid::UNKNOWN))),
            };
        };
        if op.left == Oid::TID && super::collated::is_ordering(op) {
            crate::scope::system_column::widen_ctid_bound(&mut args)?;
        }
        if let Some(call) = self.equated_like(op, &mut args)? {
            return Ok(call);
        }
        let op = self.collate_operator(op, &mut args)?;
        Ok(self.make_call(op.function, args, ty, op.comparison))
    }

    /// Builds a call node, constant-folded where that is safe.
    pub(crate) fn make_call(
        &self,
        function: &'static Function,
        args: Vec<Expr>,
        ty: PgType,
        comparison: Option<pontoon_types::registry::Comparison>,
    ) -> Expr {
        if self.folds()
            && let Some(done) = self.fold_call(function, &args)
        {
            return Expr::Const(done, ty);
        }
        if function.meaning() == Meaning::SetConfig {
            self.inlining.note_set_config();
        }
        if function.properties.writes_rows {
            self.uses
                .add_user_call(crate::routines::user_function::FunctionCalls::Volatile);
        }
        if function.is_long {
            self.uses.add_long_call();
        }
        Expr::Call {
            function,
            args,
            ty,
            comparison,
        }
    }

    /// A call of a built-in function whose name has one signature.
    pub(crate) fn internal_call(
        &self,
        name: &str,
        args: Vec<Expr>,
        ty: PgType,
    ) -> Result<Expr, SqlError> {
        Ok(self.make_call(registry().sole_function(name)?, args, ty, None))
    }

    /// Evaluates an immutable call with constant arguments; `None` for other calls and on error.
    pub(crate) fn fold_call(&self, function: &Function, args: &[Expr]) -> Option<Datum> {
        if !matches!(function.body, FunctionBody::Scalar { .. }) {
            return None;
        }
        // Sessions share their threads, so a long-running call on one would block other sessions.
        if function.volatility != Volatility::Immutable
            || (function.is_long && scheduling::is_on_session_thread())
        {
            return None;
        }
        let mut values = Vec::with_capacity(args.len());
        for a in args {
            match a {
                Expr::Const(d, _) => values.push(d.clone()),
                _ => return None,
            }
        }
        call(function, &values, self.cx.eval).ok()
    }

    /// Applies any binary operator, not only a comparison, with one position for all errors.
    pub(crate) fn compare(
        &mut self,
        name: &str,
        left: Expr,
        right: Expr,
        position: usize,
    ) -> Result<Expr, SqlError> {
        self.apply_operator(name, Some(left), right, [position, position, position])
    }

    /// The operator on two values of one type.
    pub fn type_operator(
        &self,
        name: &str,
        ty: Oid,
        position: usize,
    ) -> Result<&'static Operator, SqlError> {
        self.operator(name, ty, ty, position)
    }
}

/// The type that a function name stands for in `type(x)`.
fn cast_type(name: &str) -> Option<Oid> {
    registry()
        .types()
        .find(|t| t.name == name && t.kind != 'p')
        .map(|t| t.oid)
}

pub(crate) fn ambiguous_operator(
    name: &str,
    left: Oid,
    right: Oid,
    scope: &dyn UserTypes,
) -> SqlError {
    let message = format!(
        "operator is not unique: {}",
        operator_text(name, left, right, scope)
    );
    SqlError::new(SqlState::AMBIGUOUS_FUNCTION, message).with_hint(
        "Could not choose a best candidate operator. You might need to add explicit type casts.",
    )
}

/// An operator between the types of its operands, for messages.
pub fn operator_text(name: &str, left: Oid, right: Oid, scope: &dyn UserTypes) -> String {
    let r = format_type(PgType::new(right), scope);
    if left == Oid::INVALID {
        format!("{name} {r}")
    } else {
        format!("{} {name} {r}", format_type(PgType::new(left), scope))
    }
}

fn no_operator(
    name: &str,
    left: Oid,
    right: Oid,
    position: usize,
    scope: &dyn UserTypes,
) -> SqlError {
    SqlError::new(
        SqlState::UNDEFINED_FUNCTION,
        format!(
            "operator does not exist: {}",
            operator_text(name, left, right, scope)
        ),
    )
    .with_hint(if left == Oid::INVALID {
        "No operator matches the given name and argument type. You might need to add an explicit \
         type cast."
    } else {
        "No operator matches the given name and argument types. You might need to add explicit \
         type casts."
    })
    .at(position)
}

fn ambiguous_function(name: &str, types: &[Oid], scope: &dyn UserTypes) -> SqlError {
    let message = format!("function {name}({}) is not unique", type_list(types, scope));
    SqlError::new(SqlState::AMBIGUOUS_FUNCTION, message).with_hint(
        "Could not choose a best candidate function. You might need to add explicit type casts.",
    )
}

/// The error `42883`, or `0A000` for a function of PostgreSQL that is not implemented here.
pub(crate) fn no_function(
    name: &str,
    types: &[Oid],
    position: usize,
    scope: &dyn UserTypes,
) -> SqlError {
    let (schema, bare) = super::extension::split(name);
    let lacking = registry().lacking_extension_function(bare);
    if registry().lacks_function(name)
        || lacking.is_some_and(|oid| scope.finds_built_in(oid, schema))
    {
        return SqlError::unsupported(format!("function {name}")).at(position);
    }
    undefined_function(name, types, position, scope)
}

pub(crate) fn undefined_function(
    name: &str,
    types: &[Oid],
    position: usize,
    scope: &dyn UserTypes,
) -> SqlError {
    SqlError::new(
        SqlState::UNDEFINED_FUNCTION,
        format!(
            "function {name}({}) does not exist",
            type_list(types, scope)
        ),
    )
    .with_hint(
        "No function matches the given name and argument types. You might need to add explicit \
         type casts.",
    )
    .at(position)
}
