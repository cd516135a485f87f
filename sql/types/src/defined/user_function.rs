//! [`FunctionDesc`]: a user-defined function. [`UserCallee`]: that function, with its types, in one call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::keywords::quoted;
use pontoon_base::memory_limit;
use pontoon_base::parameter_mode::ParameterMode;
use serde::{Deserialize, Serialize};

use super::composition::Composition;
use super::text_search::SearchObject;
use super::user::UserTypes;
use crate::acl::Grants;
use crate::datum::Datum;
use crate::format_type::without_typmod;
use crate::oid::Oid;
use crate::registry::{Effect, EvalContext, Volatility};

/// The COST of a function that declares none.
pub const DEFAULT_COST: f32 = 100.0;

/// The ROWS of a set-returning function that declares none.
pub const DEFAULT_ROWS: f32 = 1_000.0;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Language {
    #[default]
    Sql,
    Plpgsql,
}

/// A parameter of any mode.
pub struct Parameter<'a> {
    pub mode: ParameterMode,
    pub name: &'a str,
    pub ty: Oid,
    pub default: Option<&'a str>,
}

/// The types of a function in one call, none of them polymorphic.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CallSignature {
    pub function: Oid,
    pub result: Oid,
    pub inputs: Vec<Oid>,
    /// The types of the output parameters, or of the call's column definition list.
    pub columns: Vec<Oid>,
    /// The collation of the arguments, which the function's variables have too; `None` for the default.
    pub collation: Option<Oid>,
}

/// What a call of a user's code produces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CalleeKind {
    /// One value. A procedure gives the row of its output parameters.
    Scalar,
    /// One value. With a third argument, which is true for ALL, the second is the array of ANY or ALL.
    Operator,
    /// Any number of rows.
    Set,
    /// One value for a group of rows. The only column of the signature is the type of the state.
    Aggregate,
    /// Nothing: DO, with its body.
    Block(String),
}

/// The user-defined function of a bound call.
#[derive(Debug)]
pub struct UserCallee {
    /// Its unqualified name when the call was bound.
    pub name: String,
    pub kind: CalleeKind,
    /// As declared. Even an immutable one needs the session to run.
    pub volatility: Volatility,
    pub signature: CallSignature,
}

/// A rename changes no call.
impl PartialEq for UserCallee {
    fn eq(&self, other: &Self) -> bool {
        self.signature == other.signature && self.kind == other.kind
    }
}

impl UserCallee {
    /// Whether the order of its calls among others matters.
    pub fn effect(&self) -> Effect {
        match self.volatility {
            Volatility::Immutable => Effect::None,
            Volatility::Stable => Effect::Observes,
            Volatility::Volatile => Effect::Changes,
        }
    }

    /// Runs a function that returns a set, and gives a value for each row.
    pub fn rows(&self, args: &[Datum], cx: &dyn EvalContext) -> Result<Vec<Datum>, SqlError> {
        cx.user_code()?.call_function(self, args)
    }

    /// Runs a function that returns one value.
    pub fn value(&self, args: &[Datum], cx: &dyn EvalContext) -> Result<Datum, SqlError> {
        let value = self.rows(args, cx)?.pop().unwrap_or_default();
        memory_limit::track_allocation(value.estimated_memory())?;
        Ok(value)
    }
}

/// One call of a trigger function.
pub struct TriggerCall<'a> {
    pub trigger: Oid,
    pub function: Oid,
    pub row_type: Oid,
    /// OLD and NEW; for an event trigger, `TG_EVENT` and `TG_TAG`.
    pub rows: &'a [Datum; 2],
    /// The types and values of `TG_NAME` to `TG_ARGV`.
    pub variables: &'a [(Oid, Datum)],
    /// The name of each transition table, and the array of its rows.
    pub tables: Vec<(&'a str, Datum)>,
}

/// The rows of the function that tells an event trigger about its command.
#[derive(Debug)]
pub enum EventRows {
    /// Of `pg_event_trigger_ddl_commands`.
    Commands(Vec<Vec<Datum>>),
    /// Of `pg_event_trigger_dropped_objects`.
    Dropped(Vec<Vec<Datum>>),
}

/// What the catalog knows of a body of the form `BEGIN ATOMIC` or `RETURN`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BoundBody {
    /// It was written as `RETURN expression`, and is stored as `SELECT expression`.
    pub is_expression: bool,
    /// The relations that it names, each with the attnums of the columns that it reads or writes.
    pub uses: BTreeMap<Oid, BTreeSet<i16>>,
}

/// A function in SQL or PL/pgSQL, or a [`Composition`] of functions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FunctionDesc {
    pub oid: Oid,
    pub name: String,
    pub schema: Oid,
    pub owner: Oid,
    pub comment: Option<String>,
    pub grants: Grants,
    /// The types of the input parameters. Like `result`, they can be domains.
    pub parameter_types: Vec<Oid>,
    /// The name of each input parameter; empty if it has none.
    pub parameter_names: Vec<String>,
    pub result: Oid,
    /// The body as it was written. Its names resolve by the caller's search path.
    pub body: String,
    /// provolatile.
    pub volatility: char,
    /// proparallel.
    pub parallel: char,
    pub is_strict: bool,
    pub is_leakproof: bool,
    pub cost: f32,
    pub rows: f32,
    pub language: Language,
    /// The defaults of the last input parameters, as stored SQL.
    pub defaults: Vec<String>,
    /// The name and the type of each output parameter.
    pub outputs: Vec<(String, Oid)>,
    /// The mode of each parameter, in the written order; empty if all are IN.
    pub modes: Vec<ParameterMode>,
    pub returns_set: bool,
    pub is_security_definer: bool,
    /// The variables and values of its SET clauses.
    pub settings: Vec<(String, String)>,
    /// Only CALL runs it. Its `result` is that of a function with its output parameters.
    pub is_procedure: bool,
    /// Set if `body` is stored SQL, whose names were resolved when it was defined.
    pub bound_body: Option<BoundBody>,
    /// Set for an aggregate, an operator or a cast.
    pub composition: Option<Composition>,
    /// It exists with the range or multirange type of its result, whose values it constructs.
    pub is_constructor: bool,
}

impl FunctionDesc {
    /// The function that DO runs.
    pub fn code_block(body: &str) -> Self {
        Self {
            name: "inline_code_block".to_owned(),
            result: Oid::VOID,
            body: body.to_owned(),
            volatility: 'v',
            language: Language::Plpgsql,
            ..Self::default()
        }
    }

    /// provolatile of the function itself.
    pub fn declared_volatility(&self) -> Volatility {
        Volatility::of_letter(self.volatility)
    }

    /// The types of its parameters and its result.
    pub fn types(&self) -> impl Iterator<Item = Oid> {
        self.parameters().map(|own| own.ty).chain([self.result])
    }

    pub fn is_variadic(&self) -> bool {
        self.modes.contains(&ParameterMode::Variadic)
    }

    /// Its kind in messages.
    pub fn kind_name(&self) -> &'static str {
        match self.composition {
            Some(Composition::Operator(_)) => "operator",
            Some(Composition::Cast(_)) => "cast",
            Some(Composition::EventTrigger(_)) => "event trigger",
            Some(Composition::Statistics(_)) => "statistics object",
            _ if let Some(kind) = SearchObject::of(self) => kind.kind_name(),
            _ if self.is_procedure => "procedure",
            _ => "function",
        }
    }

    /// The form that the arguments of CALL match, which has one for each OUT parameter too.
    pub fn with_outputs_as_inputs(&self) -> Self {
        let (parameter_names, parameter_types) = self
            .parameters()
            .map(|own| (own.name.to_owned(), own.ty))
            .unzip();
        let as_input = |mode: &ParameterMode| {
            if mode.is_input() {
                *mode
            } else {
                ParameterMode::InOut
            }
        };
        Self {
            parameter_names,
            parameter_types,
            modes: self.modes.iter().map(as_input).collect(),
            ..self.clone()
        }
    }

    /// The default of the input parameter with this index.
    pub fn default_of(&self, input: usize) -> Option<&str> {
        let at = (input + self.defaults.len()).checked_sub(self.parameter_types.len())?;
        self.defaults.get(at).map(String::as_str)
    }

    /// All parameters, in the written order.
    pub fn parameters(&self) -> impl Iterator<Item = Parameter<'_>> {
        let mut inputs = self
            .parameter_names
            .iter()
            .zip(&self.parameter_types)
            .enumerate();
        let mut outputs = self.outputs.iter();
        let modes = self
            .modes
            .iter()
            .copied()
            .chain(std::iter::repeat(ParameterMode::In));
        modes.map_while(move |mode| {
            let output = mode.is_output().then(|| outputs.next()).flatten();
            let (name, &ty, default) = match mode.is_input() {
                true => inputs
                    .next()
                    .map(|(at, (name, ty))| (name, ty, self.default_of(at)))?,
                false => output.map(|(name, ty)| (name, ty, None))?,
            };
            Some(Parameter {
                mode,
                name,
                ty,
                default,
            })
        })
    }

    /// The parameters that its body can name.
    pub fn variables(&self) -> impl Iterator<Item = Parameter<'_>> {
        self.parameters()
            .filter(|own| own.mode.is_input() || self.language == Language::Plpgsql)
    }

    /// The name of the result's column for each output parameter.
    pub fn output_names(&self) -> impl Iterator<Item = Arc<str>> {
        self.outputs
            .iter()
            .zip(1..)
            .map(|((name, _), number)| match name.as_str() {
                "" => format!("column{number}").into(),
                name => name.into(),
            })
    }

    /// Its name as SQL, after its schema unless the name alone finds it.
    pub fn visible_name(&self, scope: &dyn UserTypes) -> String {
        let name = match self.as_operator() {
            Some(_) => self.name.as_str().into(),
            None => quoted(&self.name),
        };
        Vec::from_iter(
            scope
                .function_qualifier(self)
                .map(quoted)
                .into_iter()
                .chain([name]),
        )
        .join(".")
    }

    /// Its kind and its signature in messages.
    pub fn description(&self, scope: &dyn UserTypes) -> String {
        match (&self.composition, self.parameter_types.first()) {
            (Some(Composition::Cast(_)), Some(source)) => {
                let [source, target] = [*source, self.result].map(|ty| without_typmod(ty, scope));
                format!("cast from {source} to {target}")
            }
            (Some(Composition::Operator(_)), _) => format!("operator {}", self.signature(scope)),
            (Some(Composition::EventTrigger(_)), _) => format!("event trigger {}", self.name),
            _ if SearchObject::of(self).is_some() || self.as_statistics().is_some() => {
                format!("{} {}", self.kind_name(), self.visible_name(scope))
            }
            _ => format!("function {}", self.signature(scope)),
        }
    }

    /// Its text as `regprocedure` or `regoperator`.
    pub fn signature(&self, scope: &dyn UserTypes) -> String {
        let is_prefix = self.as_operator().is_some() && self.parameter_types.len() == 1;
        let types = self
            .parameter_types
            .iter()
            .map(|ty| without_typmod(*ty, scope));
        let types = is_prefix
            .then(|| "NONE".to_owned())
            .into_iter()
            .chain(types);
        format!(
            "{}({})",
            self.visible_name(scope),
            Vec::from_iter(types).join(",")
        )
    }
}
