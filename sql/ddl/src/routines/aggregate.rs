//! CREATE AGGREGATE, with the checks of PostgreSQL's `AggregateCreate`.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::routines::component::FoundComponent;
use pontoon_bind::routines::variable::DeclaredType;
use pontoon_catalog::names;
use pontoon_parse::ddl::composition::{AttributeValue, CreateComposed};
use pontoon_parse::statement::Name;
use pontoon_types::defined::composition::{AggregateDesc, Composition, Fold};
use pontoon_types::format_type::without_typmod;
use pontoon_types::registry::registry;
use pontoon_types::{FunctionDesc, Oid, io};

use super::attributes::Attributes;
use super::function::parallel_letter;
use super::function_heading::{invalid, is_determined};
use crate::execute::Ddl;

fn mismatch(message: String) -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, message)
}

/// FINALFUNC_MODIFY, whose attribute has this name.
fn modify_letter(list: &mut Attributes<'_>, name: &str) -> Result<char, SqlError> {
    match list.text(&[name]) {
        None | Some("read_only") => Ok('r'),
        Some("shareable") => Ok('s'),
        Some("read_write") => Ok('w'),
        _ => Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            format!("parameter \"{name}\" must be READ_ONLY, SHAREABLE, or READ_WRITE"),
        )),
    }
}

impl Ddl {
    /// A function that takes the state and further values, and returns the state. `role` names it in the error.
    fn transition(
        &self,
        name: &Name,
        (state, others): (Oid, &[Oid]),
        role: &str,
    ) -> Result<FoundComponent, SqlError> {
        let found = self.component(name, &[&[state], others].concat(), false)?;
        match found.result == state {
            true => Ok(found),
            false => Err(mismatch(format!(
                "return type of {role} function {} is not {}",
                names::parts(name).join("."),
                without_typmod(state, self)
            ))),
        }
    }

    fn state_type(
        &self,
        list: &mut Attributes<'_>,
        prefix: &str,
        inputs: &[Oid],
    ) -> Result<Oid, SqlError> {
        let name = format!("{prefix}stype");
        let written = list.ty(&[&name, &format!("{name}1")]);
        let state = self.written_type(
            written.ok_or_else(|| invalid(format!("aggregate {name} must be specified")))?,
        )?;
        if state == Oid::INTERNAL {
            return Err(SqlError::unsupported(
                "an aggregate with a state of type internal",
            ));
        }
        if !state.is_polymorphic()
            && registry()
                .type_info(state)
                .is_some_and(|own| own.kind == 'p')
        {
            let shown = without_typmod(state, self);
            return Err(invalid(format!(
                "aggregate transition data type cannot be {shown}"
            )));
        }
        match is_determined(state, inputs) {
            true => self.check_uses_type(state).map(|()| state),
            false => Err(invalid("cannot determine transition data type")),
        }
    }

    /// The attributes with a `prefix`, which is `m` for the moving mode. Also returns the type of the result, and
    /// whether the step is strict.
    fn fold(
        &mut self,
        list: &mut Attributes<'_>,
        prefix: &str,
        inputs: &[Oid],
    ) -> Result<(Fold, Oid, bool), SqlError> {
        let state = self.state_type(list, prefix, inputs)?;
        let [step, space, initial, finish, extra, modify] = [
            "sfunc",
            "sspace",
            "initcond",
            "finalfunc",
            "finalfunc_extra",
            "finalfunc_modify",
        ]
        .map(|own| format!("{prefix}{own}"));
        let step = (list.name(&[&step, &format!("{step}1")]))
            .ok_or_else(|| invalid(format!("aggregate {step} must be specified")))?;
        let initial = list.text(&[&initial, &format!("{initial}1")]);
        if let Some(text) = initial.filter(|_| !state.is_polymorphic()) {
            let cx = self.runner.eval(&self.change.snapshot_so_far());
            io::input(text, DeclaredType::of(state, self).base, &*cx)?;
        }
        let step = self.transition(step, (state, inputs), "transition")?;
        let can_start_with_input = inputs
            .first()
            .is_some_and(|first| self.is_binary_coercible(*first, state));
        if step.is_strict && initial.is_none() && !can_start_with_input {
            return Err(invalid(
                "must not omit initial value when transition function is strict and transition type is not compatible with input type",
            ));
        }
        let finish_takes_inputs = list.flag(&extra)?;
        let arguments = [
            [state].as_slice(),
            if finish_takes_inputs { inputs } else { &[] },
        ]
        .concat();
        let finish = list
            .name(&[&finish])
            .map(|name| self.component(name, &arguments, false))
            .transpose()?;
        if finish_takes_inputs && finish.as_ref().is_some_and(|own| own.is_strict) {
            return Err(invalid(
                "final function with extra arguments must not be declared STRICT",
            ));
        }
        let state_bytes = list.text(&[&space]).map_or(Ok(0), str::parse);
        let fold = Fold {
            step: step.oid,
            state,
            state_bytes: state_bytes.map_err(|_| {
                SqlError::new(
                    SqlState::SYNTAX_ERROR,
                    format!("{space} requires an integer value"),
                )
            })?,
            initial: initial.map(str::to_owned),
            finish: finish.as_ref().map(|own| own.oid),
            finish_takes_inputs,
            finish_modifies: modify_letter(list, &modify)?,
        };
        Ok((fold, finish.map_or(state, |own| own.result), step.is_strict))
    }

    /// The moving mode, which must give the same type as the plain one.
    fn moving_fold(
        &mut self,
        list: &mut Attributes<'_>,
        inputs: &[Oid],
        result: Oid,
    ) -> Result<(Fold, Oid), SqlError> {
        let inverse = list.name(&["minvfunc"]).ok_or_else(|| {
            invalid("aggregate minvfunc must be specified when mstype is specified")
        })?;
        let (fold, own_result, is_strict) = self.fold(list, "m", inputs)?;
        let inverse = self.transition(inverse, (fold.state, inputs), "inverse transition")?;
        if inverse.is_strict != is_strict {
            return Err(invalid(
                "strictness of aggregate's forward and inverse transition functions must match",
            ));
        }
        if own_result != result {
            let [moving, plain] = [own_result, result].map(|ty| without_typmod(ty, self));
            return Err(invalid(format!(
                "moving-aggregate implementation returns type {moving}, but plain implementation returns type {plain}"
            )));
        }
        Ok((fold, inverse.oid))
    }

    fn set_inputs(
        &self,
        function: &mut FunctionDesc,
        create: &CreateComposed,
        list: &mut Attributes<'_>,
    ) -> Result<(), SqlError> {
        match (&create.signature.parameters, list.take(&["basetype"])) {
            (Some(all), None) => self.add_parameters(function, all),
            (None, Some(AttributeValue::Type(ty))) => {
                function.parameter_types.push(self.function_type(ty, true)?);
                function.parameter_names.push(String::new());
                Ok(())
            }
            (None, Some(_)) => Ok(()),
            (None, None) => Err(invalid("aggregate input type must be specified")),
            (Some(_), Some(_)) => Err(invalid(
                "basetype is redundant with aggregate input type specification",
            )),
        }
    }

    pub(super) async fn create_aggregate(
        &mut self,
        create: &CreateComposed,
    ) -> Result<(), SqlError> {
        let (mut function, mut list) = (
            self.new_composed(&create.signature.name)?,
            Attributes::new(&create.attributes),
        );
        function.composition = Some(Composition::Aggregate(Box::default()));
        self.set_inputs(&mut function, create, &mut list)?;
        if list.take(&["hypothetical"]).is_some() {
            return Err(invalid("only ordered-set aggregates can be hypothetical"));
        }
        let inputs = &function.parameter_types.clone();
        let (fold, result, _) = self.fold(&mut list, "", inputs)?;
        if !is_determined(result, inputs) {
            return Err(mismatch("cannot determine result data type".to_owned()));
        }
        if list.take(&["serialfunc", "deserialfunc"]).is_some() {
            return Err(invalid(
                "serialization functions may be specified only when the aggregate transition data type is internal",
            ));
        }
        let is_moving = create.attributes.iter().any(|(name, _)| {
            matches!(
                name.as_str(),
                "mstype" | "msfunc" | "minvfunc" | "mfinalfunc" | "minitcond"
            )
        });
        let combine = list
            .name(&["combinefunc"])
            .map(|name| self.transition(name, (fold.state, &[fold.state]), "combine"));
        let sort_operator = list.name(&["sortop"]).map(|name| match **inputs {
            [input] => self.operator_oid(name, [input; 2]),
            _ => Err(invalid(
                "sort operator can only be specified for single-argument aggregates",
            )),
        });
        let aggregate = AggregateDesc {
            combine: combine.transpose()?.map(|own| own.oid),
            sort_operator: sort_operator.transpose()?,
            moving: is_moving
                .then(|| self.moving_fold(&mut list, inputs, result))
                .transpose()?,
            fold,
        };
        function.parallel = list.text(&["parallel"]).map_or(Ok('u'), parallel_letter)?;
        function.result = result;
        function.composition = Some(Composition::Aggregate(aggregate.into()));
        for message in list.unrecognized("aggregate") {
            self.warn(SqlState::SYNTAX_ERROR, message);
        }
        self.put_new_function(function, create.replace)
            .await
            .map(drop)
    }
}
