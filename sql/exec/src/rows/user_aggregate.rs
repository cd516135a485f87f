//! [`UserAggregate`]: the state of one group of a user-defined aggregate.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_types::defined::composition::Component;
use pontoon_types::defined::domain::base_of;
use pontoon_types::defined::user_function::CallSignature;
use pontoon_types::registry::{AggregateState, EvalContext};
use pontoon_types::{Datum, PgType, io};

pub(super) struct UserAggregate {
    cx: Arc<dyn EvalContext>,
    step: Component,
    /// The final function, with the number of NULLs that follow the state.
    finish: Option<(Component, usize)>,
    /// `None` until the first row if there is no initial value.
    state: Option<Datum>,
}

fn has_no_partial_state() -> SqlError {
    SqlError::internal("a user-defined aggregate runs in one stage")
}

impl UserAggregate {
    /// The initial state for a call. The only column of its signature is the type of the state.
    pub(super) fn start(
        signature: &CallSignature,
        cx: &Arc<dyn EvalContext>,
    ) -> Result<Self, SqlError> {
        let function = cx.types().user_function(signature.function);
        let fold = function.and_then(|function| Some(&function.as_aggregate()?.fold));
        let (Some(fold), Some(&state)) = (fold, signature.columns.first()) else {
            return Err(SqlError::internal("a malformed call of an aggregate"));
        };
        let inputs = Vec::from_iter([state].into_iter().chain(signature.inputs.iter().copied()));
        let nulls = if fold.finish_takes_inputs {
            signature.inputs.len()
        } else {
            0
        };
        let finish = fold
            .finish
            .map(|oid| Component::new(oid, &inputs, signature.result, signature.collation, &**cx))
            .transpose()?;
        let stored_as = base_of(state, cx.types()).unwrap_or(PgType::new(state));
        Ok(Self {
            step: Component::new(fold.step, &inputs, state, signature.collation, &**cx)?,
            finish: finish.map(|own| (own, nulls)),
            state: fold
                .initial
                .as_ref()
                .map(|text| io::input(text, stored_as, &**cx))
                .transpose()?,
            cx: Arc::clone(cx),
        })
    }
}

impl AggregateState for UserAggregate {
    fn update(&mut self, inputs: &[Datum]) -> Result<(), SqlError> {
        if self.step.is_strict() && inputs.iter().any(Datum::is_null) {
            return Ok(());
        }
        self.state = match self.state.take() {
            None if self.step.is_strict() => inputs.first().cloned(),
            state => {
                let args = [state.unwrap_or_default()]
                    .into_iter()
                    .chain(inputs.iter().cloned());
                Some(self.step.call(args.collect(), &*self.cx)?)
            }
        };
        Ok(())
    }

    fn merge(&mut self, _: &[Datum]) -> Result<(), SqlError> {
        Err(has_no_partial_state())
    }

    fn partial(&self) -> Result<Vec<Datum>, SqlError> {
        Err(has_no_partial_state())
    }

    fn finish(&self, cx: &dyn EvalContext) -> Result<Datum, SqlError> {
        let state = self.state.clone().unwrap_or_default();
        match &self.finish {
            Some((function, nulls)) => function.call(
                [state]
                    .into_iter()
                    .chain(std::iter::repeat_n(Datum::Null, *nulls))
                    .collect(),
                cx,
            ),
            None => Ok(state),
        }
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.state.as_ref().map_or(0, Datum::estimated_memory)
    }
}
