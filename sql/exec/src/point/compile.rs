//! Recognises point statements (access by unique key, INSERT of VALUES) and compiles them to key access.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use pontoon_bind::definitions::index::BoundIndex;
use pontoon_bind::tree::{
    BoundDelete, BoundInsert, BoundQuery, BoundStatement, BoundUpdate, ColId, Column, Expr, Rel,
};
use pontoon_plan::node::KeyTerm;
use pontoon_plan::{access, free};

use super::{PointPlan, PointRead};
use crate::rows::Slots;

/// Maximum IN list length on the point path.
const TERMS_MAX: usize = 256;

/// Compiles a statement; `None` if it is none of the known shapes.
pub fn compile(statement: &BoundStatement) -> Option<PointPlan> {
    match statement {
        BoundStatement::Query(query) => select(query),
        BoundStatement::Insert(insert) => values(insert),
        BoundStatement::Update(update) => update_by_key(update),
        BoundStatement::Delete(delete) => delete_by_key(delete),
        BoundStatement::Steps(_) => None,
    }
}

/// A stack of projections and filters over one scan, with everything expressed over the scan.
struct Shape<'a> {
    table: &'a Arc<pontoon_catalog::desc::TableDesc>,
    /// The scan's columns, each with its position in the table's descriptor.
    columns: &'a [(usize, Column)],
    /// The table's partial, expression and inverted indexes.
    indexes: &'a [Arc<BoundIndex>],
    conditions: Vec<Expr>,
    /// The definition of each projected column over the scan's columns.
    defined: BTreeMap<ColId, Expr>,
}

fn shape(rel: &Rel) -> Option<Shape<'_>> {
    match rel {
        Rel::Scan {
            table,
            columns,
            indexes,
            ..
        } => Some(Shape {
            table,
            indexes,
            columns,
            conditions: Vec::new(),
            defined: columns
                .iter()
                .map(|(_, c)| (c.id, Expr::Column(c.id, c.ty)))
                .collect(),
        }),
        Rel::Filter { input, predicate } => {
            let mut shape = shape(input)?;
            let mut conditions = Vec::new();
            free::conjuncts(predicate, &mut conditions);
            for condition in &conditions {
                let moved = shape.over_scan(condition)?;
                shape.conditions.push(moved);
            }
            Some(shape)
        }
        Rel::Project { input, exprs } => {
            let mut shape = shape(input)?;
            let mut defined = BTreeMap::new();
            for (expr, column) in exprs {
                if pontoon_bind::analysis::walk::is_volatile(expr) {
                    return None;
                }
                defined.insert(column.id, shape.over_scan(expr)?);
            }
            shape.defined = defined;
            Some(shape)
        }
        _ => None,
    }
}

impl Shape<'_> {
    /// An expression over the scan's columns alone.
    fn over_scan(&self, expr: &Expr) -> Option<Expr> {
        if expr.has_subquery() || pontoon_bind::analysis::walk::is_volatile(expr) {
            return None;
        }
        free::substitute(expr, &|id| self.defined.get(&id).cloned())
    }

    /// The read by unique key; `None` if the conditions give none. It decodes `all_columns`, or only those
    /// that `used` and the remaining conditions reference.
    fn read<'e>(
        mut self,
        used: impl Iterator<Item = &'e Expr>,
        all_columns: bool,
    ) -> Option<PointRead> {
        let access =
            access::by_unique_key(self.table, self.indexes, self.columns, &mut self.conditions)?;
        let is_point_access = access.equal.iter().all(|t| match t {
            KeyTerm::Equal(_) | KeyTerm::AnyElement(_) => true,
            KeyTerm::AnyOf(items) => items.len() <= TERMS_MAX,
            KeyTerm::IsNull | KeyTerm::AnyRow(_) => false,
        });
        if !is_point_access {
            return None;
        }
        pontoon_plan::put_guards_first(&mut self.conditions);
        let mut needed: std::collections::BTreeSet<ColId> =
            self.conditions.iter().flat_map(Expr::columns).collect();
        needed.extend(used.flat_map(Expr::columns));
        let kept: Vec<&(usize, Column)> = self
            .columns
            .iter()
            .filter(|(_, c)| all_columns || needed.contains(&c.id))
            .collect();
        let columns: Vec<Column> = kept.iter().map(|(_, c)| c.clone()).collect();
        if !needed
            .iter()
            .all(|id| self.columns.iter().any(|(_, own)| own.id == *id))
        {
            return None;
        }
        Some(PointRead {
            table: Arc::clone(self.table),
            access,
            positions: kept.iter().map(|(p, _)| *p).collect(),
            slots: Slots::new(&columns),
            filter: self.conditions,
            layout: OnceLock::new(),
        })
    }
}

fn select(query: &BoundQuery) -> Option<PointPlan> {
    if query.takes_locks {
        return None;
    }
    let (rel, limit) = match &query.rel {
        Rel::Limit {
            input,
            limit,
            offset: None,
            with_ties: None,
        } => (input.as_ref(), limit),
        other => (other, &None),
    };
    if limit.as_ref().is_some_and(Expr::has_subquery) {
        return None;
    }
    let shape = shape(rel)?;
    let exprs: Vec<Expr> = query
        .columns
        .iter()
        .map(|c| shape.defined.get(&c.id).cloned())
        .collect::<Option<_>>()?;
    let read = shape.read(exprs.iter(), false)?;
    let plain = exprs
        .iter()
        .map(|e| match e {
            Expr::Column(id, _) => read.slots.get(*id),
            _ => None,
        })
        .collect();
    Some(PointPlan::Select {
        read,
        exprs,
        plain,
        output: Arc::clone(&query.output),
        limit: limit.clone(),
    })
}

fn values(insert: &BoundInsert) -> Option<PointPlan> {
    if insert.on_conflict.is_some() || insert.table.is_partitioned() {
        return None;
    }
    let rows = rows_of(&insert.source, insert)?;
    let simple = |e: &Expr| !e.has_subquery();
    if !rows.iter().flatten().chain(insert.tests.iter()).all(simple) {
        return None;
    }
    Some(PointPlan::Insert {
        rows,
        insert: Arc::new(insert.clone()),
    })
}

/// The rows of a VALUES below projections, in the order of the insert's columns.
fn rows_of(rel: &Rel, insert: &BoundInsert) -> Option<Vec<Vec<Expr>>> {
    /// For each row of `rel`, the expression of each column.
    fn defined(rel: &Rel) -> Option<Vec<BTreeMap<ColId, Expr>>> {
        match rel {
            Rel::Unit => Some(vec![BTreeMap::new()]),
            Rel::Values { rows, columns } => Some(
                rows.iter()
                    .map(|row| {
                        columns
                            .iter()
                            .map(|c| c.id)
                            .zip(row.iter().cloned())
                            .collect()
                    })
                    .collect(),
            ),
            Rel::Project { input, exprs } => {
                let below = defined(input)?;
                below
                    .into_iter()
                    .map(|known| {
                        // A volatile expression (nextval, random) must be evaluated exactly once.
                        let mut uses: BTreeMap<ColId, usize> = BTreeMap::new();
                        for (e, _) in exprs {
                            count(e, &mut uses);
                        }
                        let changes_call_count = known.iter().any(|(id, e)| {
                            pontoon_bind::analysis::walk::is_volatile(e)
                                && uses.get(id).copied() != Some(1)
                        });
                        if changes_call_count {
                            return None;
                        }
                        exprs
                            .iter()
                            .map(|(e, c)| {
                                let e = free::substitute(e, &|id| known.get(&id).cloned())?;
                                Some((c.id, e))
                            })
                            .collect()
                    })
                    .collect()
            }
            _ => None,
        }
    }
    fn count(expr: &Expr, uses: &mut BTreeMap<ColId, usize>) {
        if let Expr::Column(id, _) = expr {
            *uses.entry(*id).or_default() += 1;
        }
        expr.for_each_child(&mut |c| count(c, uses));
    }
    defined(rel)?
        .into_iter()
        .map(|mut row| {
            insert
                .columns
                .iter()
                .map(|(_, c)| row.remove(&c.id))
                .collect()
        })
        .collect()
}

fn update_by_key(update: &BoundUpdate) -> Option<PointPlan> {
    let shape = shape(&update.source)?;
    if shape.table.oid != update.table.oid || !update.tests.is_empty() {
        return None;
    }
    let set: Vec<(usize, Expr)> = update
        .set
        .iter()
        .map(|(p, c)| Some((*p, shape.defined.get(&c.id)?.clone())))
        .collect::<Option<_>>()?;
    // The old row must be the scan's own columns.
    let old_row_is_scanned = update.old.iter().all(|(p, c)| {
        matches!(shape.defined.get(&c.id), Some(Expr::Column(id, _))
            if shape.columns.iter().any(|(q, s)| p == q && s.id == *id))
    });
    if !old_row_is_scanned {
        return None;
    }
    let mut returning = update.returning.clone();
    if let Some(returning) = &mut returning {
        for expr in &mut returning.exprs {
            *expr = shape.over_scan(expr)?;
        }
    }
    let read = shape.read(set.iter().map(|(_, e)| e), true)?;
    Some(PointPlan::Update {
        read,
        set,
        returning,
        returning_row: update.returning_row.clone(),
    })
}

fn delete_by_key(delete: &BoundDelete) -> Option<PointPlan> {
    let shape = shape(&delete.source)?;
    if shape.table.oid != delete.table.oid {
        return None;
    }
    let mut returning = delete.returning.clone();
    if let Some(returning) = &mut returning {
        for expr in &mut returning.exprs {
            *expr = shape.over_scan(expr)?;
        }
    }
    let read = shape.read(std::iter::empty(), true)?;
    Some(PointPlan::Delete { read, returning })
}
