//! Resolves and checks the parameters and the result of a new function.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::parameter_mode::ParameterMode;
use pontoon_bind::routines::component::FoundComponent;
use pontoon_bind::routines::user_function::variadic_element;
use pontoon_bind::routines::variable::DeclaredType;
use pontoon_bind::{BindContext, StoredKind, canonical, is_polymorphic};
use pontoon_kv::Feature;
use pontoon_parse::ddl::function::{CreateFunction, WrittenParameter, WrittenType};
use pontoon_parse::statement::Name;
use pontoon_types::defined::user_function::Language;
use pontoon_types::format_type::without_typmod;
use pontoon_types::registry::registry;
use pontoon_types::{FunctionDesc, Oid, PgType};

use crate::execute::Ddl;

/// The most parameters of a function, as in PostgreSQL.
const PARAMETERS_MAX: usize = 100;

pub(crate) fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message.into())
}

/// Whether an argument for the type `input` determines the polymorphic type `output`.
fn determines(input: Oid, output: Oid) -> bool {
    let is_range = |ty| {
        matches!(
            ty,
            Oid::ANYRANGE
                | Oid::ANYMULTIRANGE
                | Oid::ANYCOMPATIBLERANGE
                | Oid::ANYCOMPATIBLEMULTIRANGE
        )
    };
    is_polymorphic(input)
        && input.is_compatible_family() == output.is_compatible_family()
        && (is_range(input) || !is_range(output))
}

/// Whether the arguments for these parameters determine a type.
pub(super) fn is_determined(ty: Oid, inputs: &[Oid]) -> bool {
    !is_polymorphic(ty) || inputs.iter().any(|input| determines(*input, ty))
}

/// Checks a parameter against those that `function` has so far.
fn check_order(
    function: &FunctionDesc,
    WrittenParameter {
        mode,
        name,
        default,
        ..
    }: &WrittenParameter,
) -> Result<(), SqlError> {
    // The body of an SQL function does not name its outputs.
    let clashes = |other: ParameterMode| {
        function.language == Language::Plpgsql
            || other.is_input() && mode.is_input()
            || other.is_output() && mode.is_output()
    };
    if !name.is_empty()
        && function
            .parameters()
            .any(|own| own.name == name && clashes(own.mode))
    {
        return Err(invalid(format!(
            "parameter name \"{name}\" used more than once"
        )));
    }
    Err(match (mode.is_input(), default) {
        (true, _) if function.parameter_types.len() == PARAMETERS_MAX => SqlError::new(
            SqlState::TOO_MANY_ARGUMENTS,
            format!("functions cannot have more than {PARAMETERS_MAX} arguments"),
        ),
        (true, _) if function.is_variadic() => {
            invalid("VARIADIC parameter must be the last input parameter")
        }
        (true, None) if !function.defaults.is_empty() => {
            invalid("input parameters after one with a default value must also have defaults")
        }
        (false, None) if function.is_procedure && function.is_variadic() => {
            invalid("VARIADIC parameter must be the last parameter")
        }
        (false, None) if function.is_procedure && !function.defaults.is_empty() => {
            invalid("procedure OUT parameters cannot appear after one with a default value")
        }
        (false, Some(_)) => invalid("only input parameters can have default values"),
        _ => return Ok(()),
    })
}

impl Ddl {
    fn bind<T>(&self, bind: impl FnOnce(&BindContext<'_>) -> T) -> T {
        self.runner
            .with_bind_context(&self.catalog().clone().into(), bind)
    }

    /// [`Binder::component`](pontoon_bind::Binder::component).
    pub(super) fn component(
        &self,
        name: &Name,
        types: &[Oid],
        is_exact: bool,
    ) -> Result<FoundComponent, SqlError> {
        self.bind(|cx| cx.bind(|binder| binder.component(name, types, is_exact)))
    }

    pub(super) fn is_binary_coercible(&self, from: Oid, to: Oid) -> bool {
        self.bind(|cx| cx.bind(|binder| Ok(binder.is_binary_coercible(from, to))))
            .unwrap_or(false)
    }

    pub(crate) fn written_type(&self, written: &WrittenType) -> Result<Oid, SqlError> {
        self.bind(|cx| cx.bind(|binder| binder.declared_type(written)))
            .map(DeclaredType::oid)
    }

    /// The type of a parameter or of the result. Only an aggregate `takes_any`.
    pub(super) fn function_type(
        &self,
        written: &WrittenType,
        takes_any: bool,
    ) -> Result<Oid, SqlError> {
        let ty = self.written_type(written)?;
        let is_pseudo = registry().type_info(ty).is_none_or(|info| info.kind == 'p');
        let is_usable = is_polymorphic(ty)
            || matches!(ty, Oid::VOID | Oid::RECORD)
            || takes_any && ty == Oid::ANY;
        if is_pseudo && !is_usable {
            let name = without_typmod(ty, self);
            return Err(SqlError::unsupported(format!(
                "a function that takes or returns type {name}"
            )));
        }
        self.check_uses_type(ty).map(|()| ty)
    }

    fn result_type(&self, function: &FunctionDesc, written: &WrittenType) -> Result<Oid, SqlError> {
        let (is_sql, has_parameters) = (
            function.language == Language::Sql,
            function.parameters().next().is_some(),
        );
        match self.written_type(written)? {
            Oid::TRIGGER if is_sql => Err(invalid("SQL functions cannot return type trigger")),
            Oid::EVENT_TRIGGER if is_sql => {
                Err(invalid("SQL functions cannot return type event_trigger"))
            }
            Oid::TRIGGER if has_parameters => {
                let hint = "The arguments of the trigger can be accessed through TG_NARGS and TG_ARGV instead.";
                Err(invalid("trigger functions cannot have declared arguments").with_hint(hint))
            }
            Oid::EVENT_TRIGGER if has_parameters => Err(invalid(
                "event trigger functions cannot have declared arguments",
            )),
            Oid::TRIGGER if !function.returns_set => Ok(Oid::TRIGGER),
            Oid::EVENT_TRIGGER if !function.returns_set => {
                self.require_feature(Feature::EventTriggers)?;
                Ok(Oid::EVENT_TRIGGER)
            }
            _ => self.function_type(written, false),
        }
    }

    fn add_parameter(
        &self,
        function: &mut FunctionDesc,
        written: &WrittenParameter,
    ) -> Result<(), SqlError> {
        let (
            WrittenParameter {
                mode,
                name,
                default,
                ..
            },
            ty,
        ) = (
            written,
            self.function_type(&written.ty, function.as_aggregate().is_some())?,
        );
        check_order(function, written)?;
        if *mode == ParameterMode::Variadic && variadic_element(ty).is_none() {
            return Err(invalid("VARIADIC parameter must be an array"));
        }
        if let Some(default) = default {
            // The default of a polymorphic parameter keeps its own type.
            let kind = match is_polymorphic(ty) {
                true => StoredKind::Transform(name, PgType::new(Oid::UNKNOWN)),
                false => StoredKind::Default(name, DeclaredType::of(ty, self).base),
            };
            function
                .defaults
                .push(self.bind(|cx| canonical(cx, default, kind, "", &[]))?.1);
        }
        if mode.is_input() {
            function.parameter_names.push(name.clone());
            function.parameter_types.push(ty);
        }
        function
            .outputs
            .extend(mode.is_output().then(|| (name.clone(), ty)));
        function.modes.push(*mode);
        Ok(())
    }

    pub(super) fn add_parameters(
        &self,
        function: &mut FunctionDesc,
        all: &[WrittenParameter],
    ) -> Result<(), SqlError> {
        for written in all {
            pontoon_base::interrupt::check()?;
            self.add_parameter(function, written)?;
        }
        if function.modes.iter().all(|mode| *mode == ParameterMode::In) {
            function.modes.clear();
        }
        Ok(())
    }

    /// Sets the parameters and the result.
    pub(crate) fn set_heading(
        &self,
        function: &mut FunctionDesc,
        create: &CreateFunction,
    ) -> Result<(), SqlError> {
        self.add_parameters(
            function,
            create.signature.parameters.as_deref().unwrap_or_default(),
        )?;
        let of_outputs = match function.outputs.as_slice() {
            [] => None,
            [(_, ty)] => Some(*ty),
            _ => Some(Oid::RECORD),
        };
        let written = create
            .result
            .as_ref()
            .map(|ty| self.result_type(function, ty))
            .transpose()?;
        function.result = of_outputs
            .or(written)
            .or(function.is_procedure.then_some(Oid::VOID))
            .ok_or_else(|| invalid("function result type must be specified"))?;
        if written.is_some_and(|written| written != function.result) {
            let name = without_typmod(function.result, self);
            return Err(invalid(format!(
                "function result type must be {name} because of OUT parameters"
            )));
        }
        match function
            .types()
            .all(|ty| is_determined(ty, &function.parameter_types))
        {
            true => Ok(()),
            false => Err(invalid("cannot determine result data type")),
        }
    }
}
