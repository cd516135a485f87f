//! Gives deep recursion room on the stack.

use crate::error::{SqlError, SqlState};

/// Stack for walking a tree.
const STACK_BYTES: usize = 64 << 20;
/// With less stack left than this, [`with_stack`] switches to a new one.
const RED_ZONE_BYTES: usize = 256 << 10;

/// Runs `f`, on a new stack if the current one is nearly full. A deep recursion calls it at each level.
pub fn with_stack<R>(f: impl FnOnce() -> R) -> R {
    stacker::maybe_grow(RED_ZONE_BYTES, STACK_BYTES, f)
}

/// [`with_stack`] for a step that also copies or walks the whole tree below it by plain recursion.
pub fn with_ample_stack<R>(f: impl FnOnce() -> R) -> R {
    stacker::maybe_grow(STACK_BYTES / 4, STACK_BYTES, f)
}

/// PostgreSQL's error for a statement that nests too deep.
pub fn too_deep() -> SqlError {
    SqlError::new(
        SqlState::STATEMENT_TOO_COMPLEX,
        "stack depth limit exceeded",
    )
    .with_hint("Write the expression with fewer levels of nesting.")
}
