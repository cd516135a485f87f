//! Binds the call of a user-defined function: matches its arguments to the parameters, and builds the call.
//!
//! Unless its body is [inlined](super::inlining), the call has a [`UserCallee`], which the session runs.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::names;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::types::function::{stored_name, stored_schema};
use pontoon_parse::lexer::char_position;
use pontoon_types::defined::domain::base_of;
use pontoon_types::defined::user_function::{CallSignature, CalleeKind, UserCallee};
use pontoon_types::registry::{Volatility, registry};
use pontoon_types::{FunctionDesc, Oid, PgType};
use sqlparser::ast::{ObjectName, TableAlias};

use crate::context::Binder;
use crate::expressions::call::CallParts;
use crate::expressions::coerce::{Assignee, Context, element_of, is_polymorphic, with_own_blanks};
use crate::position_of;
use crate::queries::from::{BoundFromItem, aliased_namespace, name_parts};
use crate::queries::from_function::{alias_name, has_column_list};
use crate::scope::names::{Clause, Level, NamedColumn, Namespace};
use crate::state::columns::{RecordFields, common_domain};
use crate::tree::{BoundQuery, Callee, Derivation, Expr, Rel};

/// The most that the functions which a statement calls may do, apart from inlined ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum FunctionCalls {
    #[default]
    None,
    Stable,
    Volatile,
}

/// provolatile of a function. An aggregate, an operator or a cast has that of its least stable function.
fn volatility_of(function: &FunctionDesc, catalog: &CatalogSnapshot) -> Volatility {
    let of_component = |oid| match catalog.functions.get(&oid) {
        Some(defined) => Some(defined.declared_volatility()),
        None => Some(registry().function(oid)?.volatility),
    };
    let components = function.components().into_iter();
    components
        .filter_map(of_component)
        .fold(function.declared_volatility(), Volatility::max)
}

impl FunctionCalls {
    pub(crate) fn of(function: &FunctionDesc) -> Self {
        if function.volatility == 'v' {
            Self::Volatile
        } else {
            Self::Stable
        }
    }
}

/// A function that takes the number and the names of a call's arguments.
pub(crate) struct ArgumentMatch<'f> {
    function: &'f Arc<FunctionDesc>,
    /// The parameter of each argument.
    parameters: Vec<usize>,
    /// The type that each argument needs.
    pub(crate) declared: Vec<Oid>,
    /// The last arguments are the elements of a VARIADIC parameter.
    pub(crate) expands_variadic: bool,
}

/// A call with one argument for each input parameter.
pub(crate) struct UserCall {
    pub(crate) function: Arc<FunctionDesc>,
    pub(crate) arguments: Vec<Expr>,
    pub(super) signature: CallSignature,
}

/// The name of a user-defined function or operator in stored SQL.
pub(crate) fn stored_name_of(callee: &UserCallee) -> String {
    let oid = callee.signature.function;
    match callee.kind {
        CalleeKind::Operator => format!("OPERATOR({}.{})", stored_schema(oid), callee.name),
        _ => stored_name(oid, &callee.name),
    }
}

pub fn calls_user_function(e: &Expr) -> bool {
    let mut found = matches!(e, Expr::UserCall { .. });
    pontoon_base::stack::with_stack(|| {
        e.for_each_child(&mut |child| found |= calls_user_function(child))
    });
    found
}

/// An aggregate, its arguments and its result.
type AggregateParts = (Callee, Vec<Expr>, PgType);

impl<'a> Binder<'a> {
    /// The user-defined functions that a name can mean. Stored SQL does not use the search path for them.
    pub(crate) fn user_functions(&self, name: &ObjectName) -> Vec<&'a Arc<FunctionDesc>> {
        let catalog = self.cx.catalog;
        let path = if self.text.is_stored() {
            &[]
        } else {
            self.cx.search_path
        };
        name_parts(name).map_or(Vec::new(), |(schema, name)| {
            let mut all = catalog.functions_named(path, schema, &name.value);
            all.retain(|own| own.is_routine());
            all
        })
    }

    /// The type of the values of `declared`, which may be a domain.
    pub(crate) fn base_type(&self, declared: Oid) -> PgType {
        base_of(declared, self).unwrap_or(PgType::new(declared))
    }

    pub(crate) fn coerce_to_declared(
        &mut self,
        value: Expr,
        declared: Oid,
        context: Context,
        position: usize,
    ) -> Result<Expr, SqlError> {
        if declared == Oid::ANY {
            return self.resolve_unknown(value);
        }
        let base = self.base_type(declared);
        let mut value = self.coerce(value, base, context, position)?;
        if base.typmod == -1 && self.folds() {
            value = with_own_blanks(value);
        }
        match base.oid == declared {
            true => Ok(value),
            false => self.cast_to_domain(value, declared),
        }
    }

    fn argument_match<'f>(
        &self,
        function: &'f Arc<FunctionDesc>,
        parts: &CallParts<'_>,
    ) -> Option<ArgumentMatch<'f>> {
        let (count, positional) = (
            function.parameter_types.len(),
            parts.args.len().checked_sub(parts.names.len())?,
        );
        let expands_variadic = function.is_variadic() && !parts.variadic && positional >= count;
        let mut parameters = Vec::from_iter((0..positional).map(|at| {
            if expands_variadic {
                at.min(count - 1)
            } else {
                at
            }
        }));
        for name in &parts.names {
            let at = function.parameter_names.iter().position(|own| own == name);
            parameters.push(at.filter(|at| *at >= positional)?);
        }
        let needed = |at: &usize| match self.base_type(*function.parameter_types.get(*at)?).oid {
            ty if expands_variadic && at + 1 == count => variadic_element(ty),
            ty => Some(ty),
        };
        let declared = parameters.iter().map(needed).collect::<Option<_>>()?;
        let is_complete =
            (0..count).all(|at| parameters.contains(&at) || function.default_of(at).is_some());
        is_complete.then_some(ArgumentMatch {
            function,
            parameters,
            declared,
            expands_variadic,
        })
    }

    /// Of overloads that differ only in domains, keeps those with the most parameters of the arguments' own types.
    fn closest_by_domains<'f>(
        &self,
        matches: Vec<ArgumentMatch<'f>>,
        args: &[Expr],
        parts: &CallParts<'_>,
    ) -> Vec<ArgumentMatch<'f>> {
        let types = Vec::from_iter(
            args.iter()
                .zip(&parts.args)
                .map(|(arg, written)| self.domain_of(written).unwrap_or(arg.ty().oid)),
        );
        let exact = |own: &ArgumentMatch<'_>| {
            let pairs = own.parameters.iter().zip(&types);
            pairs
                .filter(|(at, ty)| own.function.parameter_types.get(**at) == Some(ty))
                .count()
        };
        let is_closest = Vec::from_iter(matches.iter().map(|own| {
            matches.iter().all(|other| {
                other.declared != own.declared
                    || other.expands_variadic != own.expands_variadic
                    || exact(other) <= exact(own)
            })
        }));
        let kept = matches.into_iter().zip(is_closest);
        kept.filter_map(|(own, is_closest)| is_closest.then_some(own))
            .collect()
    }

    /// The call of the user-defined function that `name` means, which takes the bound `args`. `None` if no such
    /// function takes them, or if a built-in one fits at least as well.
    pub(crate) fn user_call(
        &mut self,
        (name, parts): (&ObjectName, &CallParts<'_>),
        args: &mut Vec<Expr>,
        level: &Level<'_>,
    ) -> Result<Option<UserCall>, SqlError> {
        match self.call_among(&self.user_functions(name), (name, parts), args, level)? {
            Some(call) if call.function.is_procedure => Err(self
                .wrong_kind(&call, parts, "is a procedure")
                .with_hint("To call a procedure, use CALL.")),
            call => Ok(call),
        }
    }

    /// [`Self::user_call`] for these overloads.
    pub(super) fn call_among(
        &mut self,
        overloads: &[&Arc<FunctionDesc>],
        (name, parts): (&ObjectName, &CallParts<'_>),
        args: &mut Vec<Expr>,
        level: &Level<'_>,
    ) -> Result<Option<UserCall>, SqlError> {
        let matches = Vec::from_iter(
            overloads
                .iter()
                .filter_map(|own| self.argument_match(own, parts)),
        );
        if matches.is_empty() {
            return Ok(None);
        }
        for (arg, written) in args
            .iter_mut()
            .zip(&parts.args)
            .filter(|(arg, _)| arg.ty().oid == Oid::RECORD)
        {
            *arg = self.with_row_type(written, arg.clone(), level)?;
        }
        let matches = self.closest_by_domains(matches, args, parts);
        let types = Vec::from_iter(args.iter().map(|arg| arg.ty().oid));
        let Some(found) = self.user_overload(parts, matches, &types)? else {
            return Ok(None);
        };
        let mut given = vec![Vec::new(); found.function.parameter_types.len()];
        let (mut declared, mut actual) = (found.declared.clone(), types);
        for ((at, ty), values) in found
            .function
            .parameter_types
            .iter()
            .enumerate()
            .zip(&mut given)
        {
            if !found.parameters.contains(&at) {
                let default = self.default_argument(found.function, at)?;
                declared.push(*ty);
                actual.push(default.ty().oid);
                values.push((default, 0));
            }
        }
        let mut signature = CallSignature {
            collation: self.collation_of_arguments(args),
            ..self.call_signature(found.function, &declared, &actual)?
        };
        self.keep_polymorphic_domain(&found, parts, &mut signature);
        for ((arg, written), at) in args.drain(..).zip(&parts.args).zip(&found.parameters) {
            if let Some(values) = given.get_mut(*at) {
                values.push((arg, position_of(written)));
            }
        }
        let inputs = signature.inputs.iter().copied().enumerate().zip(given);
        let arguments = inputs
            .map(|(parameter, values)| self.argument(&found, parameter, values))
            .collect::<Result<_, _>>()?;
        self.note_call(found.function, name)?;
        Ok(Some(UserCall {
            function: Arc::clone(found.function),
            arguments,
            signature,
        }))
    }

    /// The collation that a function's variables get; `None` for the default, and if the arguments conflict.
    pub(super) fn collation_of_arguments(&self, arguments: &[Expr]) -> Option<Oid> {
        let derivation = self.derivation_of_all(arguments);
        derivation.resolved(self.cx.catalog, "").ok().flatten()
    }

    /// Makes `anyelement` mean the domain that all polymorphic arguments have.
    fn keep_polymorphic_domain(
        &self,
        found: &ArgumentMatch<'_>,
        parts: &CallParts<'_>,
        signature: &mut CallSignature,
    ) {
        let polymorphic = found
            .declared
            .iter()
            .zip(&parts.args)
            .filter(|(ty, _)| ty.is_polymorphic());
        let Some(domain) = common_domain(
            polymorphic.map(|(ty, own)| self.domain_of(own).filter(|_| *ty == Oid::ANYELEMENT)),
        )
        .filter(|_| found.function.composition.is_none()) else {
            return;
        };
        let declared = found
            .function
            .parameter_types
            .iter()
            .chain([&found.function.result]);
        for (_, actual) in declared
            .zip(signature.inputs.iter_mut().chain([&mut signature.result]))
            .filter(|(ty, _)| **ty == Oid::ANYELEMENT)
        {
            *actual = domain;
        }
    }

    /// The value of the parameter with an index in a call that omits it.
    fn default_argument(&mut self, function: &FunctionDesc, at: usize) -> Result<Expr, SqlError> {
        let default = pontoon_parse::expression(function.default_of(at).unwrap_or_default())?;
        let level = Level::new(Namespace::default(), None);
        level.clause.set(Clause::Plain("DEFAULT expressions"));
        let declared = function
            .parameter_types
            .get(at)
            .copied()
            .unwrap_or_default();
        let bind = |binder: &mut Self| match binder.expr(&default, &level)? {
            value if declared.is_polymorphic() => Ok(value),
            value => binder.coerce_assign(
                value,
                binder.base_type(declared),
                0,
                Assignee::Parameter(at + 1),
            ),
        };
        self.in_other_text(None, |binder| binder.in_stored_sql(bind))
    }

    /// The types of a call whose arguments have the `actual` types where the function has the `declared` ones. An
    /// aggregate has the type of its state as its only column.
    pub(super) fn call_signature(
        &self,
        function: &FunctionDesc,
        declared: &[Oid],
        actual: &[Oid],
    ) -> Result<CallSignature, SqlError> {
        let resolved = |ty: &Oid| match is_polymorphic(*ty) {
            false => Ok(*ty),
            true => self
                .polymorphic(declared, actual, *ty)
                .map(|(_, ty)| ty)
                .ok_or_else(|| {
                    SqlError::new(
                        SqlState::DATATYPE_MISMATCH,
                        "could not determine polymorphic type because input has type unknown",
                    )
                }),
        };
        let state = function.as_aggregate().map(|own| &own.fold.state);
        Ok(CallSignature {
            collation: None,
            function: function.oid,
            result: resolved(&function.result)?,
            inputs: function
                .parameter_types
                .iter()
                .map(resolved)
                .collect::<Result<_, _>>()?,
            columns: function
                .outputs
                .iter()
                .map(|(_, ty)| ty)
                .chain(state)
                .map(resolved)
                .collect::<Result<_, _>>()?,
        })
    }

    /// The argument for the parameter with an index and a type, from the written values and their positions.
    fn argument(
        &mut self,
        found: &ArgumentMatch<'_>,
        (at, ty): (usize, Oid),
        mut values: Vec<(Expr, usize)>,
    ) -> Result<Expr, SqlError> {
        let base = self.base_type(ty);
        if found.expands_variadic && found.parameters.last() == Some(&at) {
            let element = PgType::new(element_of(base.oid).unwrap_or_default());
            let items = values
                .drain(..)
                .map(|(value, position)| self.coerce(value, element, Context::Implicit, position));
            let items = items.collect::<Result<_, _>>()?;
            values.push((Expr::Array { items, ty: base }, 0));
        }
        let (value, position) = values
            .pop()
            .ok_or_else(|| SqlError::internal("a parameter has no argument"))?;
        self.coerce_to_declared(value, ty, Context::Implicit, position)
    }

    /// Records that the statement depends on a function, which it names as `name`.
    fn note_call(
        &mut self,
        function: &Arc<FunctionDesc>,
        name: &ObjectName,
    ) -> Result<(), SqlError> {
        self.require_call(function);
        let (_, last) = name_parts(name)?;
        if let Some(edits) = self.recording.edits() {
            if function.schema == TEMPORARY {
                return Err(SqlError::unsupported(
                    "a temporary function in a view or a policy",
                ));
            }
            edits.text.replace(
                names::position(name),
                char_position(last.span.end),
                stored_name(function.oid, &last.value),
            );
        }
        Ok(())
    }

    /// The function of a call that the session runs, and its arguments.
    pub(super) fn handed_over(
        &mut self,
        call: UserCall,
    ) -> Result<(Arc<UserCallee>, Vec<Expr>), SqlError> {
        let UserCall {
            function,
            arguments,
            signature,
        } = call;
        if matches!(function.result, Oid::TRIGGER | Oid::EVENT_TRIGGER) {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "trigger functions can only be called as triggers",
            ));
        }
        let volatility = volatility_of(&function, self.cx.catalog);
        self.uses.add_user_call(match volatility {
            Volatility::Volatile => FunctionCalls::Volatile,
            _ => FunctionCalls::Stable,
        });
        let kind = if let Some(aggregate) = function.as_aggregate() {
            let parts = [aggregate.fold.step]
                .into_iter()
                .chain(aggregate.fold.finish);
            parts.for_each(|part| self.require_execute_for(function.owner, part));
            CalleeKind::Aggregate
        } else if let Some(operator) = function.as_operator() {
            self.require_component(operator.function);
            CalleeKind::Operator
        } else if function.oid == Oid::INVALID {
            CalleeKind::Block(function.body.clone())
        } else if function.returns_set {
            CalleeKind::Set
        } else {
            CalleeKind::Scalar
        };
        let callee = UserCallee {
            name: function.name.clone(),
            kind,
            volatility,
            signature,
        };
        Ok((Arc::new(callee), arguments))
    }

    /// The expression for a call that returns one value.
    pub(super) fn scalar_call(&mut self, call: UserCall, ty: PgType) -> Result<Expr, SqlError> {
        let (callee, args) = self.handed_over(call)?;
        Ok(Expr::UserCall { callee, args, ty })
    }

    /// The fields of the result of a function with several OUT parameters.
    pub(crate) fn output_fields(&self, callee: &UserCallee) -> Option<RecordFields> {
        let signature = Some(&callee.signature).filter(|own| own.columns.len() > 1)?;
        let names = self
            .cx
            .catalog
            .functions
            .get(&signature.function)?
            .output_names();
        Some(
            names
                .zip(signature.columns.iter().map(|ty| self.base_type(*ty)))
                .collect(),
        )
    }

    /// The aggregate of a call, with its arguments and its result; `None` if no user-defined aggregate
    /// takes the bound `args`.
    pub(crate) fn user_aggregate(
        &mut self,
        parts: &CallParts<'_>,
        args: &mut Vec<Expr>,
        level: &Level<'_>,
    ) -> Result<Option<AggregateParts>, SqlError> {
        let Some(call) = self.user_call((parts.written_name, parts), args, level)? else {
            return Ok(None);
        };
        if !parts.names.is_empty() {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "aggregates cannot use named arguments",
            )
            .at(parts.position));
        }
        let ty = self.base_type(call.signature.result);
        self.handed_over(call)
            .map(|(callee, args)| Some((Callee::User(callee), args, ty)))
    }

    /// A call in an expression.
    pub(crate) fn user_value(
        &mut self,
        call: UserCall,
        position: usize,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let inlined = self.inlined(&call.function, &call.arguments)?;
        self.written_domains.of_call = Some(call.signature.result);
        if let Some(value) = inlined {
            return Ok(value);
        }
        let ty = self.base_type(call.signature.result);
        if !call.function.returns_set {
            return self.scalar_call(call, ty);
        }
        let (callee, args) = self.handed_over(call)?;
        let (name, fields) = (callee.name.clone(), self.output_fields(&callee));
        self.set_call(
            (&name, position),
            (Callee::User(callee), args),
            (ty, fields),
            level,
        )
    }

    /// The fields that the column definition list of `alias` gives to the result of a call.
    fn defined_fields(
        &mut self,
        call: &mut UserCall,
        alias: Option<&TableAlias>,
    ) -> Result<Option<RecordFields>, SqlError> {
        let message = match call.signature.result {
            Oid::RECORD if call.signature.columns.len() < 2 => {
                let defined = self.defined_columns(alias)?;
                call.signature.columns = defined
                    .iter()
                    .map(|own| own.domain.unwrap_or(own.ty.oid))
                    .collect();
                return Ok(Some(
                    defined
                        .into_iter()
                        .map(|own| (own.name, PgType::new(own.ty.oid)))
                        .collect(),
                ));
            }
            _ if !has_column_list(alias) => return Ok(None),
            Oid::RECORD => {
                "a column definition list is redundant for a function with OUT parameters"
            }
            ty if ty.is_composite() => {
                "a column definition list is redundant for a function returning a named composite type"
            }
            _ => "a column definition list is only allowed for functions returning \"record\"",
        };
        Err(SqlError::new(SqlState::SYNTAX_ERROR, message))
    }

    /// A call in FROM, of a function that is written as `label`.
    pub(crate) fn user_item(
        &mut self,
        mut call: UserCall,
        label: &str,
        ordinality: bool,
        alias: Option<&TableAlias>,
    ) -> Result<BoundFromItem, SqlError> {
        if call.function.as_aggregate().is_some() {
            return Err(SqlError::new(
                SqlState::GROUPING_ERROR,
                "aggregate functions are not allowed in functions in FROM",
            ));
        }
        let defined = self.defined_fields(&mut call, alias)?;
        if let Some(value) = self.inlined(&call.function, &call.arguments)? {
            return self.scalar_item(value, label, ordinality, alias);
        }
        let name = match call.function.outputs.as_slice() {
            [(name, _)] if !name.is_empty() => name,
            _ => alias_name(alias).unwrap_or(label),
        };
        let of_arguments = call
            .signature
            .collation
            .filter(|_| !call.signature.result.is_record());
        let collation = Derivation::declared(
            self.collation_of_type(call.signature.result)
                .or(of_arguments),
        );
        let column = self.collated_column(name, self.base_type(call.signature.result), collation);
        self.written_domains
            .outputs
            .insert(column.id, call.signature.columns.clone());
        self.columns
            .declare_domain(column.id, self.as_domain(call.signature.result));
        // A call tests the constraints of the domains in its result.
        let is_plain = !ordinality && defined.is_none() && !self.returns_domain(&call.function);
        let inlinable = is_plain.then(|| (Arc::clone(&call.function), call.arguments.clone()));
        let (callee, args) = self.handed_over(call)?;
        // A column definition list has named the fields already.
        let (label, alias) = match defined {
            Some(_) => (alias_name(alias).unwrap_or(label), None),
            None => (label, alias),
        };
        let fields = defined.or_else(|| self.output_fields(&callee));
        self.columns.declare_fields(column.id, fields);
        let ordinality = ordinality.then(|| self.new_column("ordinality", PgType::new(Oid::INT8)));
        let visible = [&column].into_iter().chain(&ordinality);
        let mut visible =
            Vec::from_iter(visible.map(|own| {
                NamedColumn::computed(Arc::clone(&own.name), Expr::Column(own.id, own.ty))
            }));
        let mut rel = Rel::FunctionScan {
            function: Callee::User(callee),
            args,
            columns: vec![column],
            ordinality,
        };
        let is_scalar = !self.expand_composite(&mut rel, &mut visible) && visible.len() == 1;
        if let Some((function, arguments)) = inlinable
            && let Some(rows) = self.inlined_rows(&function, arguments, rel.output())?
        {
            rel = rows;
        }
        Ok((
            rel,
            aliased_namespace(label.to_owned(), None, visible, alias, is_scalar)?,
        ))
    }

    /// DO, as the query that calls a function without an OID.
    pub(crate) fn code_block(&mut self, body: &str) -> Result<BoundQuery, SqlError> {
        let (callee, args) = self.handed_over(UserCall {
            function: Arc::new(FunctionDesc::code_block(body)),
            arguments: Vec::new(),
            signature: CallSignature {
                result: Oid::VOID,
                ..CallSignature::default()
            },
        })?;
        let columns = vec![self.new_column("", PgType::new(Oid::VOID))];
        let rel = Rel::FunctionScan {
            function: Callee::User(callee),
            args,
            columns,
            ordinality: None,
        };
        Ok(BoundQuery {
            rel,
            columns: Vec::new(),
            output: Arc::default(),
            takes_locks: false,
        })
    }
}

/// The type of the arguments for a VARIADIC parameter; `None` if its type is not an array.
pub fn variadic_element(array: Oid) -> Option<Oid> {
    match array {
        Oid::ANYARRAY => Some(Oid::ANYELEMENT),
        Oid::ANYCOMPATIBLEARRAY => Some(Oid::ANYCOMPATIBLE),
        _ => element_of(array),
    }
}
