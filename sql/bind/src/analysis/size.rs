//! Limits the size and depth of bound trees where the statement's length does not bound them.
//!
//! BETWEEN, CASE with an operand, NULLIF, IN and row comparisons repeat an operand, and a view is expanded at
//! each reference. Nested, they double the bound tree at each level: a statement of a few hundred characters
//! would exhaust memory.
//!
//! FROM and WITH lists are flat in the text but become *chains* in the tree: each item nests it one level
//! deeper. A view adds its own depth.
//!
//! Invariant: a tree that leaves the binder is at most [`DEPTH_MAX`] deep, so recursion over it fits a stack.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit::{self, GrowthCheck};
use pontoon_base::stack::{too_deep, with_stack};
use pontoon_parse::depth::too_repetitive;

use super::walk::{children, node_count, parts};
use crate::context::Binder;
use crate::tree::{Expr, Rel};

/// Nodes of all counted copies in a statement.
const COPIED_NODES_MAX: usize = 1_000_000;
/// Copies with fewer nodes are not counted: their total size is linear in the length of the statement.
const COUNTED_NODES_MIN: usize = 256;
/// Expansions of views and functions in a statement.
const EXPANDED_VIEWS_MAX: usize = 10_000;
/// Levels of operators and expressions of a tree.
const DEPTH_MAX: usize = 3_000;
/// Items after the first in all FROM and WITH lists of a statement; bounds the depth while the tree is built.
const CHAINED_ITEMS_MAX: usize = 20_000;

/// Size counters for one statement.
#[derive(Debug, Default)]
pub(crate) struct TreeSize {
    /// Nodes of counted copies.
    nodes: usize,
    views: usize,
    chained_items: usize,
    /// Expressions that were bound.
    expressions: usize,
    /// Checks the memory limit as `expressions` grows.
    growth: GrowthCheck,
}

impl Binder<'_> {
    /// Clones an operand, charging it to the statement's size and memory limits ([`Self::count_copy`]).
    pub(crate) fn clone_within_limit(&mut self, operand: &Expr) -> Result<Expr, SqlError> {
        self.count_copy(operand)?;
        Ok(operand.clone())
    }

    /// Counts a copy of an expression.
    ///
    /// # Errors
    /// `54001` beyond the limit; those of [`memory_limit::track_allocation`].
    pub(crate) fn count_copy(&mut self, copy: &Expr) -> Result<(), SqlError> {
        let nodes = node_count(copy);
        if nodes >= COUNTED_NODES_MIN {
            self.size.nodes += nodes;
        }
        if self.size.nodes > COPIED_NODES_MAX {
            return Err(too_repetitive());
        }
        memory_limit::track_allocation(nodes * size_of::<Expr>())
    }

    /// Counts a bound expression against the memory limit. The statement's length does not limit their
    /// number, since a named window is bound again for each use. Also checks for cancellation, more often
    /// the more nodes were copied: binding an expression takes time in proportion to the copies inside it.
    pub(crate) fn count_expression(&mut self) -> Result<(), SqlError> {
        self.size.expressions += 1;
        self.size
            .growth
            .check_size(self.size.expressions * size_of::<Expr>())?;
        self.steps.steps(self.size.nodes)
    }

    /// Counts a list whose items become a chain.
    ///
    /// # Errors
    /// `54001` beyond the limits.
    pub(crate) fn count_chain(&mut self, items: usize) -> Result<(), SqlError> {
        self.size.chained_items += items.saturating_sub(1);
        if items > DEPTH_MAX || self.size.chained_items > CHAINED_ITEMS_MAX {
            return Err(too_deep());
        }
        Ok(())
    }

    /// Counts the expansion of a view.
    ///
    /// # Errors
    /// `54001` beyond the limit.
    pub(crate) fn count_view(&mut self) -> Result<(), SqlError> {
        self.size.views += 1;
        if self.size.views <= EXPANDED_VIEWS_MAX {
            return Ok(());
        }
        Err(
            SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "statement is too complex")
                .with_detail(format!(
                    "It expands views and functions more than {EXPANDED_VIEWS_MAX} times."
                ))
                .with_hint("If a view is used several times, reference it once in a WITH clause."),
        )
    }
}

/// Fails with `54001` for a tree that is too deep.
pub(crate) fn check_depth(rel: &Rel) -> Result<(), SqlError> {
    match rel_depth(rel) {
        ..=DEPTH_MAX => Ok(()),
        _ => Err(too_deep()),
    }
}

fn rel_depth(rel: &Rel) -> usize {
    let (mut own, mut below) = (0, 0);
    with_stack(|| {
        parts(rel, &mut |e| own = expr_depth(e).max(own), &mut |input| {
            below = rel_depth(input).max(below)
        })
    });
    1 + own.max(below)
}

fn expr_depth(e: &Expr) -> usize {
    let mut below = match e {
        Expr::Subquery(query) => rel_depth(&query.rel),
        _ => 0,
    };
    with_stack(|| children(e, &mut |child| below = expr_depth(child).max(below)));
    1 + below
}
