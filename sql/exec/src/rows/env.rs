//! Column lookup for expressions: the current row first, then the enclosing rows.

use std::sync::Arc;

use pontoon_bind::tree::{ColId, Column, Subquery, SubqueryId};
use pontoon_plan::eval::{Row, SubqueryRows};
use pontoon_types::Datum;
use smallvec::SmallVec;

/// Position of each column in a row, indexed by [`ColId`].
#[derive(Clone, Debug, Default)]
pub struct Slots(SmallVec<u16, 64>);

/// The entry of a column that is not in the row.
const NONE: u16 = u16::MAX;

impl Slots {
    /// The positions of these columns in this order.
    pub fn new(columns: &[Column]) -> Self {
        let ids = columns.iter().map(|column| column.id.0 as usize + 1).max();
        let mut slots = smallvec::from_elem(NONE, ids.unwrap_or(0));
        for (i, column) in columns.iter().enumerate() {
            if let Some(slot) = slots.get_mut(column.id.0 as usize) {
                *slot = u16::try_from(i).unwrap_or(NONE);
            }
        }
        Self(slots)
    }

    /// The position of a column.
    pub fn get(&self, id: ColId) -> Option<usize> {
        self.0
            .get(id.0 as usize)
            .filter(|s| **s != NONE)
            .map(|s| usize::from(*s))
    }
}

/// A row and its enclosing rows: the current rows of outer queries or of a join's left side.
#[derive(Clone, Copy)]
pub struct Env<'a> {
    /// Positions of the row's columns.
    pub slots: &'a Slots,
    /// The row.
    pub row: &'a [Datum],
    /// The enclosing row.
    pub outer: Option<&'a Env<'a>>,
    /// Results of the subqueries that were run for this row.
    pub subqueries: &'a [(SubqueryId, Arc<SubqueryRows>)],
}

impl<'a> Env<'a> {
    /// A row within `outer`.
    pub fn new(slots: &'a Slots, row: &'a [Datum], outer: Option<&'a Env<'a>>) -> Self {
        Self {
            slots,
            row,
            outer,
            subqueries: &[],
        }
    }

    /// The same row with subqueries run for it.
    #[must_use]
    pub fn with(self, subqueries: &'a [(SubqueryId, Arc<SubqueryRows>)]) -> Self {
        Self { subqueries, ..self }
    }
}

impl Row for Env<'_> {
    fn column(&self, id: ColId) -> Option<Datum> {
        let mut at = Some(self);
        while let Some(env) = at {
            if let Some(slot) = env.slots.get(id) {
                return env.row.get(slot).cloned();
            }
            at = env.outer;
        }
        None
    }

    fn subquery(&self, query: &Subquery) -> Option<Arc<SubqueryRows>> {
        let found = self.subqueries.iter().find(|(id, _)| *id == query.id);
        found.map(|(_, rows)| Arc::clone(rows))
    }
}
