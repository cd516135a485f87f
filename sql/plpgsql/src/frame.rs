//! [`Frame`]: the state of one call.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_bind::routines::variable::DeclaredType;
use pontoon_parse::plpgsql::tree::{Embedded, Slot, TypeOfVariable, VariableDef};
use pontoon_types::defined::composite::attributes;
use pontoon_types::defined::user_function::{CallSignature, TriggerCall};
use pontoon_types::{Datum, Oid, UserTypes};

use super::assign::{TypedValue, Variable};
use super::host::{Environment, Host};
use super::integer::IntegerExpression;
use super::result::ResultType;
use super::routine::Routine;

/// The line and the name of a step.
pub(super) type StepPlace = (usize, &'static str);

pub(super) struct Frame<'a> {
    pub(super) routine: &'a Routine,
    pub(super) host: &'a mut dyn Host,
    /// Renewed after each statement that changes the settings, the catalog or the transaction.
    pub(super) env: Environment,
    /// By slot.
    pub(super) variables: Vec<Variable>,
    /// The slots of the OUT parameters.
    pub(super) outputs: Vec<Slot>,
    found: Slot,
    pub(super) row_count: usize,
    /// The values of USING in the last EXECUTE.
    pub(super) using: Vec<Variable>,
    pub(super) result_type: ResultType,
    pub(super) results: Vec<Datum>,
    /// The running step. Line 0 is outside the body.
    pub(super) place: StepPlace,
    /// The error whose handler runs, and its origin.
    pub(super) handled: Option<(SqlError, StepPlace)>,
    /// The arrays of the transition tables.
    pub(super) tables: Vec<Datum>,
    /// Whether a loop has begun, so that expressions may be evaluated again.
    pub(super) is_looping: bool,
    /// By the id of the expression. Each statement empties it.
    pub(super) integers: Vec<Option<Arc<IntegerExpression>>>,
}

fn no_slot() -> SqlError {
    SqlError::internal("a variable has no slot")
}

/// Whether the rows within a value of a type have other fields under the second catalog. A dropped type has none
/// that could be read.
fn is_reshaped(ty: Oid, catalogs: [&dyn UserTypes; 2]) -> bool {
    let [Some(old), Some(new)] =
        catalogs.map(|types| attributes(ty.underlying_user_type()?, types))
    else {
        return false;
    };
    old != new || old.iter().any(|field| is_reshaped(field.ty.oid, catalogs))
}

impl<'a> Frame<'a> {
    pub(super) fn new(
        routine: &'a Routine,
        signature: &CallSignature,
        arguments: &[Datum],
        host: &'a mut dyn Host,
    ) -> Result<Self, SqlError> {
        let (env, mut variables, mut outputs) = (
            host.environment()?,
            Vec::with_capacity(routine.program.variables.len() + 2),
            Vec::new(),
        );
        let (mut inputs, mut columns) = (
            signature.inputs.iter().zip(arguments),
            signature.columns.iter(),
        );
        for parameter in routine.function.variables() {
            let input = parameter.mode.is_input().then(|| inputs.next()).flatten();
            let output = parameter.mode.is_output().then(|| columns.next()).flatten();
            outputs.extend(output.map(|_| variables.len()));
            let (ty, value) = input
                .or(output.zip(Some(&Datum::Null)))
                .ok_or_else(no_slot)?;
            variables.push(Variable::new(
                DeclaredType::of(*ty, env.eval.types()),
                value.clone(),
                &env,
            ));
        }
        let result_type = ResultType::new(
            &routine.function,
            signature.result,
            &signature.columns,
            &env,
        );
        variables.push(Variable::new(result_type.declared, Datum::Null, &env));
        let found = variables.len();
        variables.push(Variable::new(
            DeclaredType::plain(Oid::BOOL),
            Datum::Bool(false),
            &env,
        ));
        Ok(Self {
            routine,
            host,
            env,
            variables,
            outputs,
            found,
            row_count: 0,
            using: Vec::new(),
            result_type,
            results: Vec::new(),
            place: (0, ""),
            handled: None,
            tables: Vec::new(),
            is_looping: false,
            integers: Vec::new(),
        })
    }

    /// Sets the variables of a trigger function.
    pub(super) fn of_trigger(mut self, call: &TriggerCall<'_>) -> Self {
        let values = call
            .rows
            .iter()
            .map(|row| (call.row_type, row))
            .chain(call.variables.iter().map(|(ty, value)| (*ty, value)));
        self.variables.extend(
            values.map(|(ty, value)| {
                Variable::new(DeclaredType::plain(ty), value.clone(), &self.env)
            }),
        );
        self.tables
            .extend(call.tables.iter().map(|(_, rows)| rows.clone()));
        self
    }

    /// Whether a variable of a trigger function holds a row, and is neither OLD nor NEW, which follow FOUND.
    pub(super) fn is_row_of_own(&self, slot: Slot) -> bool {
        slot > self.found + 2
            && self
                .variable(slot)
                .is_ok_and(|own| matches!(own.value, Datum::Record(_)))
    }

    pub(super) fn run(mut self) -> Result<Vec<Datum>, SqlError> {
        // Every other variable gets its type from the step that declares it.
        let (count, like_found) = (
            self.routine.program.variables.len(),
            self.variable(self.found)?.clone(),
        );
        self.variables
            .resize(count.max(self.variables.len()), like_found);
        match self
            .steps(&self.routine.program.steps)
            .and_then(|_| self.finish())
        {
            Ok(()) => Ok(self.results),
            Err(error) => Err(error.called_from(self.context_at(self.place))),
        }
    }

    /// Takes the settings and the catalog that a statement has left.
    pub(super) fn renew_environment(&mut self) -> Result<(), SqlError> {
        let new = self.host.environment()?;
        if !Arc::ptr_eq(&new.catalog, &self.env.catalog) {
            let held = self
                .variables
                .iter()
                .filter(|own| !own.value.is_null())
                .map(|own| &own.actual);
            let held = held.flat_map(|own| {
                own.fields
                    .iter()
                    .flat_map(|all| all.iter().map(|(_, ty)| *ty))
                    .chain([own.ty])
            });
            let mut types = held.chain([self.result_type.declared.base]);
            if types.any(|ty| is_reshaped(ty.oid, [self.env.eval.types(), new.eval.types()])) {
                return Err(SqlError::unsupported(
                    "a change of a row type while a function holds or returns its rows",
                ));
            }
        }
        self.env = new;
        self.integers.clear();
        Ok(())
    }

    pub(super) fn definition(&self, slot: Slot) -> Result<&'a VariableDef, SqlError> {
        self.routine.program.variables.get(slot).ok_or_else(no_slot)
    }

    pub(super) fn variable(&self, slot: Slot) -> Result<&Variable, SqlError> {
        self.variables.get(slot).ok_or_else(no_slot)
    }

    pub(super) fn variable_mut(&mut self, slot: Slot) -> Result<&mut Variable, SqlError> {
        self.variables.get_mut(slot).ok_or_else(no_slot)
    }

    /// Gives a variable a type, and a value of that type.
    pub(super) fn reset(
        &mut self,
        slot: Slot,
        declared: DeclaredType,
        value: Datum,
    ) -> Result<(), SqlError> {
        *self.variable_mut(slot)? = Variable::new(declared, value, &self.env);
        Ok(())
    }

    pub(super) fn set_found(&mut self, is_found: bool) -> Result<(), SqlError> {
        self.variable_mut(self.found)?.value = Datum::Bool(is_found);
        Ok(())
    }

    fn resolved(&self, written: &TypeOfVariable) -> Result<DeclaredType, SqlError> {
        let cx = self.env.bind_context();
        match written {
            TypeOfVariable::SameAs(other) => Ok(self.variable(*other)?.declared),
            TypeOfVariable::Cursor(_) => Ok(DeclaredType::plain(Oid::REFCURSOR)),
            TypeOfVariable::Written(ty) => cx.bind(|binder| binder.declared_type(ty)),
            TypeOfVariable::Collated(ty, name) => {
                let ty = self.resolved(ty)?;
                cx.bind(|binder| binder.collated_type(ty, name))
            }
        }
    }

    pub(super) fn declare(
        &mut self,
        slot: Slot,
        default: Option<&Embedded>,
    ) -> Result<(), SqlError> {
        let written = self.definition(slot)?.ty.as_ref().ok_or_else(no_slot)?;
        let declared = self
            .resolved(written)
            .map_err(|error| error.within(&self.routine.function.body))?;
        if let TypeOfVariable::Cursor(_) = written {
            return self.reset(slot, declared, Datum::text(&*self.definition(slot)?.name));
        }
        self.reset(slot, declared, Datum::Null)?;
        let value: TypedValue =
            default.map_or(Ok((Datum::Null, declared.base)), |sql| self.value(sql))?;
        self.store(slot, value)
    }
}
