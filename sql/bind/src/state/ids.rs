//! [`IdAllocator`]: the ids of a bound tree, each unique among those of its kind in the statement.

use crate::tree::{ColId, Column, SubqueryId};

/// The next id of each kind.
#[derive(Default)]
pub(crate) struct IdAllocator {
    column: u32,
    subquery: u32,
    cte: u32,
    lateral_scope: u32,
}

fn advance(next: &mut u32) -> u32 {
    *next += 1;
    *next - 1
}

impl IdAllocator {
    pub(crate) fn column(&mut self) -> ColId {
        ColId(advance(&mut self.column))
    }

    pub(crate) fn subquery(&mut self) -> SubqueryId {
        SubqueryId(advance(&mut self.subquery))
    }

    pub(crate) fn cte(&mut self) -> u32 {
        advance(&mut self.cte)
    }

    /// Tells apart the LATERAL scopes of nested FROM clauses.
    pub(crate) fn lateral_scope(&mut self) -> u32 {
        advance(&mut self.lateral_scope) + 1
    }

    /// Skips the id of a column that the binder's caller has numbered.
    pub(crate) fn reserve(&mut self, column: &Column) {
        self.column = self.column.max(column.id.0 + 1);
    }
}
