//! The result of the `check` methods, with which the simulator verifies the state of a node between its steps.
//!
//! A `check` may read several structures without a common lock, so it is exact only on a single-threaded runtime.

/// An invariant that does not hold.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invariant violated: {0}")]
pub struct Violation(pub &'static str);

/// Fails with `invariant` unless it `holds`.
pub fn ensure(holds: bool, invariant: &'static str) -> Result<(), Violation> {
    holds.then_some(()).ok_or(Violation(invariant))
}
