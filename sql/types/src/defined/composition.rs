//! [`Composition`]: a user-defined aggregate, operator, cast, event trigger, statistics object or object of text
//! search. Each is a [`FunctionDesc`] without a body, and so shares the names, owners, locks and dependencies of functions.

use pontoon_base::error::SqlError;
use serde::{Deserialize, Serialize};

use super::text_search::{DictionaryDesc, Mapping};
use super::user_function::{CallSignature, CalleeKind, FunctionDesc, UserCallee};
use crate::call::call;
use crate::datum::Datum;
use crate::oid::Oid;
use crate::registry::{CastContext, EvalContext, Function, registry};

/// What a descriptor without a body stands for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Composition {
    /// CREATE AGGREGATE.
    Aggregate(Box<AggregateDesc>),
    /// CREATE OPERATOR. The descriptor's name is the symbol, and its parameters are the operands.
    Operator(OperatorDesc),
    /// CREATE CAST, from the descriptor's parameter to its result.
    Cast(CastDesc),
    /// CREATE TEXT SEARCH CONFIGURATION.
    SearchConfiguration(Mapping),
    /// CREATE TEXT SEARCH DICTIONARY.
    SearchDictionary(DictionaryDesc),
    /// CREATE EVENT TRIGGER. Its descriptor lies in pg_catalog.
    EventTrigger(EventTriggerDesc),
    /// CREATE STATISTICS.
    Statistics(StatisticsDesc),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EventTriggerDesc {
    /// `ddl_command_start`, `ddl_command_end` or `sql_drop`.
    pub event: String,
    /// The tags of the commands that fire it; empty for all.
    pub tags: Vec<String>,
    pub function: Oid,
    /// `evtenabled`.
    pub mode: char,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StatisticsDesc {
    pub table: Oid,
    /// Attnums, ascending.
    pub columns: Vec<i16>,
    /// The letters of `stxkind`.
    pub kinds: String,
    pub target: Option<i32>,
}

impl StatisticsDesc {
    /// The name and the letter of each kind.
    pub const KINDS: [(&str, char); 3] = [("ndistinct", 'd'), ("dependencies", 'f'), ("mcv", 'm')];
}

/// One way to compute an aggregate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Fold {
    /// SFUNC.
    pub step: Oid,
    /// STYPE, which may be polymorphic.
    pub state: Oid,
    /// SSPACE.
    pub state_bytes: i32,
    /// INITCOND, in the text format of the state.
    pub initial: Option<String>,
    /// FINALFUNC.
    pub finish: Option<Oid>,
    /// FINALFUNC_EXTRA: `finish` also takes a NULL for each input.
    pub finish_takes_inputs: bool,
    /// FINALFUNC_MODIFY, as in pg_aggregate.
    pub finish_modifies: char,
}

/// An aggregate. Only `fold` runs: the other parts are shortcuts to the same result, kept for dumps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AggregateDesc {
    /// SFUNC, STYPE and the options that belong to them.
    pub fold: Fold,
    /// MSFUNC with its options, and MINVFUNC.
    pub moving: Option<(Fold, Oid)>,
    /// COMBINEFUNC.
    pub combine: Option<Oid>,
    /// SORTOP.
    pub sort_operator: Option<Oid>,
}

/// An operator. Only `function` runs: the other parts are hints for PostgreSQL's planner, kept for dumps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OperatorDesc {
    /// FUNCTION.
    pub function: Oid,
    /// The symbol of COMMUTATOR, which need not exist yet.
    pub commutator: Option<String>,
    /// The symbol of NEGATOR, which need not exist yet.
    pub negator: Option<String>,
    /// HASHES.
    pub hashes: bool,
    /// MERGES.
    pub merges: bool,
}

/// How a cast converts a value.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Conversion {
    /// WITH FUNCTION.
    Function(Oid),
    /// WITH INOUT.
    InOut,
    /// WITHOUT FUNCTION, between two types whose values are their text.
    Binary,
}

/// A cast.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct CastDesc {
    /// How it converts.
    pub conversion: Conversion,
    /// Where it applies.
    pub context: CastContext,
}

impl FunctionDesc {
    /// Its definition, if it is an aggregate.
    pub fn as_aggregate(&self) -> Option<&AggregateDesc> {
        match &self.composition {
            Some(Composition::Aggregate(own)) => Some(own),
            _ => None,
        }
    }

    /// Its definition, if it is an operator.
    pub fn as_operator(&self) -> Option<&OperatorDesc> {
        match &self.composition {
            Some(Composition::Operator(own)) => Some(own),
            _ => None,
        }
    }

    /// Its definition, if it is a cast.
    pub fn as_cast(&self) -> Option<CastDesc> {
        match self.composition {
            Some(Composition::Cast(own)) => Some(own),
            _ => None,
        }
    }

    pub fn as_event_trigger(&self) -> Option<&EventTriggerDesc> {
        match &self.composition {
            Some(Composition::EventTrigger(own)) => Some(own),
            _ => None,
        }
    }

    pub fn as_statistics(&self) -> Option<&StatisticsDesc> {
        match &self.composition {
            Some(Composition::Statistics(own)) => Some(own),
            _ => None,
        }
    }

    /// Whether SQL calls it by its name, as it does all that pg_proc lists.
    pub fn is_routine(&self) -> bool {
        matches!(self.composition, None | Some(Composition::Aggregate(_)))
    }

    /// The left and the right operand of an operator; `Oid::INVALID` on the left of a prefix operator.
    pub fn operands(&self) -> [Oid; 2] {
        match *self.parameter_types {
            [left, right] => [left, right],
            [right] => [Oid::INVALID, right],
            _ => [Oid::INVALID; 2],
        }
    }

    /// The functions, operators and dictionaries that its composition names, built-in ones too.
    pub fn components(&self) -> Vec<Oid> {
        let of_fold = |fold: &Fold| fold.finish.into_iter().chain([fold.step]);
        match &self.composition {
            Some(Composition::Aggregate(own)) => of_fold(&own.fold)
                .chain(own.combine)
                .chain(own.sort_operator)
                .chain(
                    own.moving
                        .iter()
                        .flat_map(|(fold, inverse)| of_fold(fold).chain([*inverse])),
                )
                .collect(),
            Some(Composition::Operator(own)) => vec![own.function],
            Some(Composition::EventTrigger(own)) => vec![own.function],
            Some(Composition::Cast(CastDesc {
                conversion: Conversion::Function(oid),
                ..
            })) => vec![*oid],
            Some(Composition::SearchConfiguration(mapping)) => {
                std::collections::BTreeSet::from_iter(
                    mapping.iter().map(|(_, dictionary)| *dictionary),
                )
                .into_iter()
                .collect()
            }
            Some(
                Composition::Cast(_)
                | Composition::SearchDictionary(_)
                | Composition::Statistics(_),
            )
            | None => Vec::new(),
        }
    }

    /// Its types in a call with arguments of the types `inputs` and this `result`, none of them polymorphic.
    pub fn signature_for(&self, inputs: &[Oid], result: Oid) -> CallSignature {
        let resolved = |declared: Oid, actual| {
            if declared.is_polymorphic() {
                actual
            } else {
                declared
            }
        };
        CallSignature {
            function: self.oid,
            collation: None,
            result: resolved(self.result, result),
            inputs: (self.parameter_types.iter().zip(inputs))
                .map(|(own, actual)| resolved(*own, *actual))
                .collect(),
            columns: self
                .outputs
                .iter()
                .map(|(_, ty)| resolved(*ty, result))
                .collect(),
        }
    }
}

/// A built-in or user-defined function that a composition calls, with the types of one use.
pub enum Component {
    /// A function of the registry, with the type of its first argument.
    BuiltIn(&'static Function, Oid),
    /// A user-defined function.
    Defined {
        /// The function.
        callee: UserCallee,
        /// Whether a NULL argument makes the result NULL.
        is_strict: bool,
    },
}

impl Component {
    /// The function `oid` for arguments of the types `inputs`, which have this collation.
    pub fn new(
        oid: Oid,
        inputs: &[Oid],
        result: Oid,
        collation: Option<Oid>,
        cx: &dyn EvalContext,
    ) -> Result<Self, SqlError> {
        match (cx.types().user_function(oid), registry().function(oid)) {
            (Some(own), _) => Ok(Self::Defined {
                callee: UserCallee {
                    name: own.name.clone(),
                    kind: CalleeKind::Scalar,
                    volatility: own.declared_volatility(),
                    signature: CallSignature {
                        collation,
                        ..own.signature_for(inputs, result)
                    },
                },
                is_strict: own.is_strict,
            }),
            (_, Some(own)) => Ok(Self::BuiltIn(
                own,
                inputs.first().copied().unwrap_or_default(),
            )),
            _ => Err(SqlError::internal(
                "the function of an aggregate or operator is missing",
            )),
        }
    }

    /// Whether a NULL argument makes the result NULL.
    pub fn is_strict(&self) -> bool {
        match self {
            Self::BuiltIn(function, _) => function.strict,
            Self::Defined { is_strict, .. } => *is_strict,
        }
    }

    /// Calls the function.
    pub fn call(&self, mut args: Vec<Datum>, cx: &dyn EvalContext) -> Result<Datum, SqlError> {
        match self {
            Self::BuiltIn(function, first) => {
                args.extend(function.has_type_argument().then_some(Datum::Oid(*first)));
                call(function, &args, cx)
            }
            Self::Defined { callee, .. } => callee.value(&args, cx),
        }
    }
}

impl OperatorDesc {
    /// Applies the operator. With a third argument, which is true for ALL, the second is the array of ANY or ALL.
    pub fn apply(
        &self,
        signature: &CallSignature,
        args: &[Datum],
        cx: &dyn EvalContext,
    ) -> Result<Datum, SqlError> {
        let function = Component::new(
            self.function,
            &signature.inputs,
            signature.result,
            signature.collation,
            cx,
        )?;
        let [left, array, Datum::Bool(all)] = args else {
            return function.call(args.to_vec(), cx);
        };
        if array.is_null() {
            return Ok(Datum::Null);
        }
        let mut result = Datum::Bool(*all);
        for element in array.elements() {
            match function.call(vec![left.clone(), element.clone()], cx)? {
                Datum::Bool(holds) if holds == *all => {}
                Datum::Null => result = Datum::Null,
                decided => return Ok(decided),
            }
        }
        Ok(result)
    }
}
