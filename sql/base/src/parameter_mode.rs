//! [`ParameterMode`]: the direction of a function's parameter.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ParameterMode {
    In,
    Out,
    InOut,
    Variadic,
    /// A column of RETURNS TABLE.
    Table,
}

impl ParameterMode {
    pub fn is_input(self) -> bool {
        !matches!(self, Self::Out | Self::Table)
    }

    pub fn is_output(self) -> bool {
        !matches!(self, Self::In | Self::Variadic)
    }
}
