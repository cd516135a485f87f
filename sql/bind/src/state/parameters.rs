//! [`ParameterTypes`]: the types of `$1`, `$2` and so on, as declared or as inferred from their uses.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::{Oid, PgType};

use crate::tree::Expr;

/// Highest number of a parameter.
const PARAMETERS_MAX: usize = 65_535;

/// One entry for each number up to the highest that is declared or used; `None` while its type is unknown.
pub(crate) struct ParameterTypes(Vec<Option<Oid>>);

impl ParameterTypes {
    pub(crate) fn new(declared: impl Iterator<Item = Option<Oid>>) -> Self {
        Self(declared.collect())
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// A use of `$number`; `None` if no parameter can have that number.
    pub(crate) fn reference(&mut self, number: usize) -> Option<Expr> {
        let index = number.checked_sub(1).filter(|_| number <= PARAMETERS_MAX)?;
        if self.0.len() < number {
            self.0.resize(number, None);
        }
        let ty = self.0.get(index)?.unwrap_or(Oid::UNKNOWN);
        Some(Expr::Param(index, PgType::new(ty)))
    }

    /// Gives a parameter its type. Fails with the type that it has, if that is another.
    pub(crate) fn infer(&mut self, index: usize, ty: Oid) -> Result<(), Oid> {
        match self.0.get_mut(index).map(|own| *own.get_or_insert(ty)) {
            Some(known) if known != ty => Err(known),
            _ => Ok(()),
        }
    }

    /// Undoes [`Self::infer`].
    pub(crate) fn forget(&mut self, index: usize) {
        if let Some(inferred) = self.0.get_mut(index) {
            *inferred = None;
        }
    }

    /// All types. Fails if one is still unknown.
    pub(crate) fn resolved(&self) -> Result<Vec<Oid>, SqlError> {
        let unknown = |index: usize| {
            let message = format!("could not determine data type of parameter ${}", index + 1);
            SqlError::new(SqlState::INDETERMINATE_DATATYPE, message)
        };
        let types = self.0.iter().enumerate();
        types
            .map(|(index, ty)| ty.ok_or_else(|| unknown(index)))
            .collect()
    }
}
