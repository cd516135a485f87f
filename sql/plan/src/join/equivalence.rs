//! Derives conditions from equalities: `b = 5` from `a = b` and `a = 5`, also into the right side of a left, semi
//! or anti join, and `a = c` from `a = b` and `b = c`.

use std::collections::BTreeMap;

use pontoon_bind::analysis::comparable::{is_int, share_sort_keys, strip_binary_casts};
use pontoon_bind::analysis::walk::is_volatile;
use pontoon_bind::tree::{ColId, Expr};
use pontoon_types::registry::{Comparison, registry};

use super::graph::{Edge, JoinGraph};
use crate::node::JoinType;

/// A larger class of equal columns gets no derived edges: their number is quadratic.
const CLASS_COLUMNS_MAX: usize = 6;

pub(super) fn column_of(expr: &Expr) -> Option<ColId> {
    match strip_binary_casts(expr) {
        Expr::Column(id, _) => Some(*id),
        _ => None,
    }
}

/// The operands of an equality that is transitive, in both orders.
fn sides(condition: &Expr) -> Option<[(&Expr, &Expr); 2]> {
    let Expr::Call {
        args,
        comparison: Some(Comparison::Eq),
        ..
    } = condition
    else {
        return None;
    };
    let [a, b] = args.as_slice() else { return None };
    (share_sort_keys(a.ty().oid, b.ty().oid) && !condition.has_subquery())
        .then_some([(a, b), (b, a)])
}

/// `a = b` by the operator of the equality `like`, or by that of their integer types.
fn equate(like: &Expr, a: &Expr, b: &Expr) -> Option<Expr> {
    let Expr::Call {
        function,
        args,
        ty,
        comparison,
    } = like
    else {
        return None;
    };
    let types = [a.ty().oid, b.ty().oid];
    let function = match args.iter().map(|arg| arg.ty().oid).eq(types) {
        true => function,
        false => {
            registry()
                .operators_named("=")
                .iter()
                .find(|own| [own.left, own.right] == types && is_int(own.left))?
                .function
        }
    };
    Some(Expr::Call {
        function,
        args: vec![a.clone(), b.clone()],
        ty: *ty,
        comparison: *comparison,
    })
}

impl JoinGraph<'_> {
    /// Copies the values that conditions give to columns along the edges.
    pub(super) fn derive_values(&mut self) {
        // In the result, each of these columns has its value or is padded with NULL.
        let mut values: BTreeMap<ColId, Expr> = BTreeMap::new();
        for (column, value) in self
            .leaves
            .iter()
            .flat_map(|leaf| &leaf.conditions)
            .filter(|condition| !is_volatile(condition))
            .filter_map(sides)
            .flatten()
        {
            values.extend(
                column_of(column)
                    .filter(|_| self.leaves_of(&value.columns()) == 0)
                    .map(|id| (id, value.clone())),
            );
        }
        let mut known = 0;
        while std::mem::replace(&mut known, values.len()) < values.len() {
            for edge in self.edges.iter_mut().filter(|edge| !edge.is_settled) {
                for (from, to) in sides(&edge.condition).into_iter().flatten() {
                    if let Some(value) = column_of(from).and_then(|id| values.get(&id))
                        && let Some(id) = column_of(to)
                        && let Some((at, leaf)) = self
                            .leaves
                            .iter_mut()
                            .enumerate()
                            .find(|(_, leaf)| leaf.columns.contains(&id))
                        && edge
                            .owner
                            .map_or(leaf.kind == JoinType::Inner, |owner| owner == at)
                        && let Some(derived) = equate(&edge.condition, to, value)
                    {
                        edge.is_settled = true;
                        if values.insert(id, value.clone()).is_none() {
                            leaf.conditions.push(derived);
                        }
                    }
                }
            }
        }
    }

    /// Groups the equalities of columns into classes, and adds an edge for each pair that has none.
    pub(super) fn derive_edges(&mut self) {
        let pair = |edge: &Edge| {
            let [(a, b), _] =
                sides(&edge.condition).filter(|_| edge.owner.is_none() && !edge.is_settled)?;
            Some([(column_of(a)?, a.clone()), (column_of(b)?, b.clone())])
        };
        let pairs = Vec::from_iter(
            self.edges
                .iter()
                .enumerate()
                .filter_map(|(at, edge)| Some((at, pair(edge)?))),
        );
        // The edges and the columns of each class.
        let mut classes: Vec<(Vec<usize>, BTreeMap<ColId, Expr>)> = Vec::new();
        for (at, pair) in pairs {
            let (mut edges, mut columns) = (vec![at], BTreeMap::from(pair.clone()));
            for mut other in classes.extract_if(.., |(_, other)| {
                pair.iter().any(|(id, _)| other.contains_key(id))
            }) {
                edges.append(&mut other.0);
                columns.append(&mut other.1);
            }
            classes.push((edges, columns));
        }
        for (class, (edges, columns)) in classes
            .into_iter()
            .enumerate()
            .filter(|(_, (edges, _))| edges.len() > 1)
        {
            let (class, mut like) = (Some(class), None);
            for (_, edge) in self
                .edges
                .iter_mut()
                .enumerate()
                .filter(|(at, _)| edges.contains(at))
            {
                (edge.class, like) = (class, Some(edge.condition.clone()));
            }
            let Some(like) = like.filter(|_| columns.len() <= CLASS_COLUMNS_MAX) else {
                continue;
            };
            let all = columns
                .values()
                .enumerate()
                .flat_map(|(at, a)| columns.values().take(at).map(move |b| (a, b)));
            for condition in all.filter_map(|(a, b)| equate(&like, a, b)) {
                let leaves = self.leaves_of(&condition.columns());
                if leaves.count_ones() == 2
                    && !self
                        .edges
                        .iter()
                        .any(|edge| (edge.class, edge.leaves) == (class, leaves))
                {
                    self.edges.push(Edge {
                        class,
                        is_derived: true,
                        ..Edge::new(condition, leaves, None)
                    });
                }
            }
        }
    }
}
