//! Match markers for outer joins. A whole-row reference is NULL for an unmatched row, which differs from a
//! row of NULLs.
//!
//! Each nullable side of an outer join reserves a constant column, which the join sets to NULL in unmatched
//! rows. The column is kept only if the statement has a whole-row reference.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use pontoon_types::{Datum, Oid, PgType, RowNames};

use crate::analysis::walk::every_rel_mut;
use crate::scope::names::Namespace;
use crate::tree::{ColId, Column, Expr, JoinKind, Rel};

/// The marker column, NULL in unmatched rows, and whether the statement uses it.
#[derive(Clone, Debug)]
pub(crate) struct MatchMarker {
    column: Column,
    used: Arc<AtomicBool>,
    /// What stands for the column, for a row of RETURNING.
    value: Option<Box<Expr>>,
}

impl MatchMarker {
    /// The marker of a row that is absent where `value` is NULL. No operator produces the `column`.
    pub(crate) fn computed(column: Column, value: Expr) -> Self {
        Self {
            column,
            used: Arc::default(),
            value: Some(Box::new(value)),
        }
    }

    /// The column's id.
    pub(crate) fn id(&self) -> ColId {
        self.column.id
    }

    /// Marks the column as used.
    pub(crate) fn mark_used(&self) {
        self.used.store(true, Ordering::Relaxed);
    }

    /// Wraps a whole-row expression so that it is NULL in unmatched rows.
    pub(crate) fn guard(&self, row: Expr) -> Expr {
        self.mark_used();
        let ty = row.ty();
        let is_absent = Expr::IsNull {
            arg: (self.value.clone())
                .unwrap_or_else(|| Box::new(Expr::Column(self.column.id, self.column.ty))),
            negated: false,
        };
        Expr::Case {
            whens: vec![(is_absent, Expr::Const(Datum::Null, ty))],
            otherwise: Some(Box::new(row)),
            ty,
        }
    }
}

/// Replaces a whole-row expression by `f` of its fields and their names, within the [`MatchMarker::guard`] if
/// it has one. Other expressions are unchanged.
pub(crate) fn map_row(e: Expr, f: impl FnOnce(Vec<Expr>, RowNames) -> Expr) -> Expr {
    match e {
        Expr::Row(items, Some(names)) => f(items, names),
        Expr::Case {
            whens,
            otherwise: Some(row),
            ..
        } if matches!(*row, Expr::Row(_, Some(_)))
            && matches!(whens[..], [(_, Expr::Const(Datum::Null, _))]) =>
        {
            let row = map_row(*row, f);
            let ty = PgType::new(row.ty().oid);
            let null = |(test, _)| (test, Expr::Const(Datum::Null, ty));
            Expr::Case {
                whens: whens.into_iter().map(null).collect(),
                otherwise: Some(Box::new(row)),
                ty,
            }
        }
        e => e,
    }
}

/// The marker columns reserved for one statement.
#[derive(Debug, Default)]
pub(crate) struct MatchMarkers(HashMap<ColId, MatchMarker>);

impl MatchMarkers {
    /// Marks the markers among the output columns of `rel` as used.
    pub(crate) fn keep_in_output(&self, rel: &Rel) {
        rel.output()
            .iter()
            .filter_map(|column| self.0.get(&column.id))
            .for_each(MatchMarker::mark_used);
    }

    /// Reserves `column` for one side of a join and assigns it to the tables that have no marker yet.
    fn reserve(&mut self, side: &mut Rel, tables: &mut Namespace, column: Column) {
        let match_marker = MatchMarker {
            value: None,
            column: column.clone(),
            used: Arc::new(AtomicBool::new(false)),
        };
        for table in &mut tables.tables {
            table
                .match_marker
                .get_or_insert_with(|| match_marker.clone());
        }
        self.0.insert(column.id, match_marker);
        *side = with_constant(std::mem::replace(side, Rel::Unit), column);
    }

    /// Removes unused marker columns.
    pub(crate) fn remove_unused(&self, rel: &mut Rel) {
        if self.0.is_empty() {
            return;
        }
        every_rel_mut(rel, &mut |rel| {
            while let Rel::Project { input, exprs } = rel
                && let Some((_, column)) = exprs.last()
                && let Some(reserved) = self.0.get(&column.id)
            {
                let mut input = std::mem::replace(&mut **input, Rel::Unit);
                if reserved.used.load(Ordering::Relaxed) {
                    // Rebuild the projection: its input may have gained `tableoid` or lost other markers.
                    self.remove_unused(&mut input);
                    *rel = with_constant(input, column.clone());
                    return false;
                }
                *rel = input;
            }
            true
        });
    }
}

/// Projects all columns of `input` and, last, the marker `column` with the value true.
fn with_constant(input: Rel, column: Column) -> Rel {
    let passed = input.output().into_iter();
    let mut exprs: Vec<(Expr, Column)> = passed.map(|c| (Expr::Column(c.id, c.ty), c)).collect();
    exprs.push((Expr::Const(Datum::Bool(true), column.ty), column));
    Rel::Project {
        input: Box::new(input),
        exprs,
    }
}

impl crate::context::Binder<'_> {
    /// Reserves a marker column on each nullable side of a join.
    pub(crate) fn reserve_match_markers(
        &mut self,
        kind: JoinKind,
        left: (&mut Rel, &mut Namespace),
        right: (&mut Rel, &mut Namespace),
    ) {
        let nullable_sides = match kind {
            JoinKind::Inner => [None, None],
            JoinKind::Left => [None, Some(right)],
            JoinKind::Right => [Some(left), None],
            JoinKind::Full => [Some(left), Some(right)],
        };
        for (side, tables) in nullable_sides.into_iter().flatten() {
            if tables.tables.iter().all(|t| t.match_marker.is_some()) {
                continue;
            }
            let column = self.new_column("presence", PgType::new(Oid::BOOL));
            self.match_markers.reserve(side, tables, column);
        }
    }

    /// Adds the `tableoid` columns that the statement references, and removes the unused marker columns.
    pub(crate) fn add_reserved_columns(&mut self, rel: &mut Rel) {
        self.table_oids.add_reserved_columns(rel);
        self.match_markers.remove_unused(rel);
    }
}
