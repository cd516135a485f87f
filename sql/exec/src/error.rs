//! Maps DataFusion and Arrow errors to SQLSTATEs, and defines the statement retry signal.

use std::error::Error;
use std::io;

use arrow::error::ArrowError;
use datafusion::error::DataFusionError;
use pontoon_base::error::{Recovery, SqlError, SqlState};
use pontoon_types::column_builder::column_too_large;

use crate::memory::out_of_memory;

const RERUN: &str = "the statement must run again at its transaction's new snapshot";

/// The signal to run a statement again: locking a row with a newer version advanced the transaction's read
/// timestamp, so the rows that the statement has read may be stale.
pub fn rerun() -> SqlError {
    SqlError::new(SqlState::SERIALIZATION_FAILURE, RERUN).with_recovery(Recovery::NewSnapshot)
}

/// Whether an error is [`rerun`]: the caller runs the statement again; no client sees it.
pub fn is_rerun(error: &SqlError) -> bool {
    error.recovery == Some(Recovery::NewSnapshot)
}

/// Wraps an SQL error to pass it through DataFusion.
pub fn into_datafusion(error: SqlError) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}

/// Converts a DataFusion error.
pub fn from_datafusion(error: DataFusionError) -> SqlError {
    match error {
        DataFusionError::External(inner) => match inner.downcast::<SqlError>() {
            Ok(ours) => *ours,
            Err(other) => from_chain(other.as_ref()),
        },
        other => from_chain(&other),
    }
}

/// Converts an Arrow error.
pub fn from_arrow(error: ArrowError) -> SqlError {
    match error {
        ArrowError::ExternalError(inner) => match inner.downcast::<SqlError>() {
            Ok(ours) => *ours,
            Err(other) => from_chain(other.as_ref()),
        },
        other => from_chain(&other),
    }
}

/// Finds the first error in a source chain that maps to an SQLSTATE.
///
/// DataFusion wraps an error at least once per operator: it shares errors between waiting operators and adds
/// context, and kernels and files have separate error types.
fn from_chain(outermost: &(dyn Error + 'static)) -> SqlError {
    let mut next = Some(outermost);
    while let Some(error) = next {
        if let Some(found) = with_state(error) {
            return found;
        }
        next = match error.downcast_ref::<io::Error>() {
            // `io::Error::source` skips the wrapped error and returns that error's source.
            Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
            None => error.source(),
        };
    }
    SqlError::internal(outermost)
}

/// Maps one error of a chain to an SQLSTATE, ignoring its sources.
fn with_state(error: &(dyn Error + 'static)) -> Option<SqlError> {
    if let Some(ours) = error.downcast_ref::<SqlError>() {
        return Some(ours.clone());
    }
    if let Some(DataFusionError::ResourcesExhausted(detail)) = error.downcast_ref() {
        return Some(out_of_memory(detail));
    }
    match error.downcast_ref::<ArrowError>()? {
        ArrowError::DivideByZero => Some(SqlError::new(
            SqlState::DIVISION_BY_ZERO,
            "division by zero",
        )),
        ArrowError::ArithmeticOverflow(_) => Some(SqlError::new(
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
            "value out of range",
        )),
        ArrowError::OffsetOverflowError(bytes) => Some(column_too_large(*bytes)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn the_sqlstate_is_found_however_deep_it_is_wrapped() {
        let ours = || SqlError::new(SqlState::QUERY_CANCELED, "canceling statement");
        let shared = |e| DataFusionError::Shared(Arc::new(e));
        let arrow = |e| DataFusionError::ArrowError(Box::new(e), None);
        let wrapped = [
            into_datafusion(ours()),
            shared(shared(into_datafusion(ours()))),
            shared(into_datafusion(ours()).context("while sorting")),
            shared(arrow(ArrowError::ExternalError(Box::new(shared(
                into_datafusion(ours()),
            ))))),
            arrow(io::Error::other(ours()).into()),
            DataFusionError::IoError(io::Error::other(into_datafusion(ours()))),
            DataFusionError::External(Box::new(shared(into_datafusion(ours())))),
            DataFusionError::Collection(vec![into_datafusion(ours())]),
        ];
        for error in wrapped {
            let shown = format!("{error:?}");
            assert_eq!(
                from_datafusion(error).state,
                SqlState::QUERY_CANCELED,
                "{shown}"
            );
        }
        let state = |e| from_datafusion(shared(shared(e))).state;
        assert_eq!(
            state(arrow(ArrowError::DivideByZero)),
            SqlState::DIVISION_BY_ZERO
        );
        assert_eq!(
            state(arrow(ArrowError::ArithmeticOverflow(String::new()))),
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE
        );
        assert_eq!(
            state(DataFusionError::ResourcesExhausted(String::new())),
            SqlState::OUT_OF_MEMORY
        );
        assert_eq!(
            state(DataFusionError::Internal("?".to_owned())),
            SqlState::INTERNAL_ERROR
        );
    }
}
