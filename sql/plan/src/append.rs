//! Plans the scan of a table with partitions or inheriting tables as one scan for each of them, and prunes the
//! partitions that the conditions exclude.
//!
//! Constants prune when the plan is built; parameters, stable functions and outer references at each execution.
//!
//! The table and its descendants form a *tree*. Each table of the tree is a *member*, numbered by its index in
//! `TableTree::members`. A *branch* is the scan of one member that is not itself partitioned.
//!
//! Invariant: a pruned partition has no row that satisfies the conditions. The remaining scans still apply
//! all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pontoon_base::interrupt;
use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::comparable::strip_binary_casts;
use pontoon_bind::analysis::same::same;
use pontoon_bind::definitions::index::{normalized, remap_columns};
use pontoon_bind::queries::table_tree::{Member, TableTree};
use pontoon_bind::tree::{ColId, Column, Expr};
use pontoon_catalog::relations::inheritance::Strategy;
use pontoon_catalog::relations::partition_map::{PartitionMap, end_of};
use pontoon_types::{Datum, Oid};

use crate::access::{ColumnConstraint, recognise};
use crate::build::{RowEstimates, extract, filter, table_scan};
use crate::free;
use crate::node::{KeyTerm, Op, Plan};

/// Limit on the product of the IN list lengths over the keys. The list that exceeds it prunes nothing.
const COMBINATIONS_MAX: usize = 4_096;

/// The value of an operand; `None` if it is not known.
pub type OperandValue<'a> = dyn Fn(&Expr) -> Option<Datum> + 'a;

/// Conditions on the partition keys of one table, all of which hold.
#[derive(Debug, Default)]
struct KeyConditions {
    /// The number of a key, and its constraint.
    constraints: Vec<(usize, ColumnConstraint)>,
    /// The arms of each OR.
    alternatives: Vec<Vec<KeyConditions>>,
}

impl KeyConditions {
    fn of(conditions: &[Expr], keys: &[Expr], columns: &BTreeMap<ColId, usize>) -> Self {
        let key_of = |e: &Expr| keys.iter().position(|key| same(strip_binary_casts(key), e));
        let mut all = Self::default();
        for condition in conditions {
            match condition {
                Expr::Or(arms) => {
                    let of_arm = |arm| {
                        let mut parts = Vec::new();
                        free::conjuncts(arm, &mut parts);
                        with_stack(|| Self::of(&parts, keys, columns))
                    };
                    all.alternatives.push(arms.iter().map(of_arm).collect());
                }
                other => all.constraints.extend(recognise(other, columns, &key_of)),
            }
        }
        all
    }

    /// The partitions that may have matching rows; `None` for all.
    fn partitions(&self, map: &PartitionMap, value: &OperandValue<'_>) -> Option<BTreeSet<Oid>> {
        let of_alternatives = self.alternatives.iter().filter_map(|arms| {
            arms.iter().try_fold(BTreeSet::new(), |mut union, arm| {
                union.append(&mut with_stack(|| arm.partitions(map, value))?);
                Some(union)
            })
        });
        let all = self
            .by_constraints(map, value)
            .into_iter()
            .chain(of_alternatives);
        all.reduce(|a, b| &a & &b)
    }

    /// The values that an equality allows for a key.
    fn values_of(&self, key: usize, value: &OperandValue<'_>) -> Option<Vec<Datum>> {
        self.constraints.iter().find_map(|constraint| {
            let mut values = match constraint {
                (other, _) if *other != key => return None,
                (_, ColumnConstraint::Term(KeyTerm::IsNull)) => return Some(vec![Datum::Null]),
                (_, ColumnConstraint::Term(KeyTerm::Equal(e))) => vec![value(e)?],
                (_, ColumnConstraint::Term(KeyTerm::AnyOf(items))) => {
                    items.iter().map(value).collect::<Option<_>>()?
                }
                (_, ColumnConstraint::Term(KeyTerm::AnyElement(array))) => match value(array)? {
                    Datum::Array(array) => array.items.clone(),
                    _ => Vec::new(),
                },
                (_, ColumnConstraint::Low(..) | ColumnConstraint::High(..)) => return None,
            };
            values.retain(|value| !value.is_null());
            Some(values)
        })
    }

    fn by_constraints(
        &self,
        map: &PartitionMap,
        value: &OperandValue<'_>,
    ) -> Option<BTreeSet<Oid>> {
        let (mut prefixes, mut fixed) = (vec![Vec::new()], 0);
        while let Some(values) = self.values_of(fixed, value)
            && prefixes.len() * values.len() <= COMBINATIONS_MAX
        {
            let longer = |prefix: &Vec<Datum>| {
                Vec::from_iter(
                    values
                        .iter()
                        .map(|v| [prefix, std::slice::from_ref(v)].concat()),
                )
            };
            (prefixes, fixed) = (prefixes.iter().flat_map(longer).collect(), fixed + 1);
        }
        if fixed == map.types.len() {
            return Some(
                prefixes
                    .iter()
                    .filter_map(|values| map.find(values))
                    .collect(),
            );
        }
        if map.strategy == Strategy::Hash {
            return None;
        }
        let mut found = BTreeSet::new();
        for prefix in &prefixes {
            found.append(&mut self.within_limits(map, prefix, value)?);
        }
        Some(found)
    }

    /// The partitions for rows that begin with `prefix` and satisfy the limits of the next key.
    fn within_limits(
        &self,
        map: &PartitionMap,
        prefix: &[Datum],
        value: &OperandValue<'_>,
    ) -> Option<BTreeSet<Oid>> {
        if prefix.iter().any(Datum::is_null) {
            return Some(map.default.into_iter().collect());
        }
        let (next, base) = (prefix.len(), map.point(prefix));
        let (mut start, mut end, mut limited) = (base.clone(), end_of(base.clone()), next);
        for (_, constraint) in self.constraints.iter().filter(|(key, _)| *key == next) {
            let (operand, is_low, is_inclusive) = match constraint {
                ColumnConstraint::Low(operand, is_inclusive) => (operand, true, *is_inclusive),
                ColumnConstraint::High(operand, is_inclusive) => (operand, false, *is_inclusive),
                ColumnConstraint::Term(_) => continue,
            };
            let mut point = base.clone();
            match value(operand) {
                None => continue,
                Some(Datum::Null) => return Some(BTreeSet::new()),
                Some(limit) => point.push(map.limit(next, &limit)),
            }
            if is_low != is_inclusive {
                point = end_of(point);
            }
            match is_low {
                true => start = start.max(point),
                false => end = end.min(point),
            }
            limited = next + 1;
        }
        (limited > 0).then(|| map.between(&start, &end, limited < map.types.len()))
    }
}

/// Selects the branches of an [`Op::Append`].
#[derive(Debug)]
pub struct Pruning {
    tree: Arc<TableTree>,
    /// The conditions on each partitioned member, by its number.
    conditions: Vec<(usize, KeyConditions)>,
    /// The number of each branch's member.
    branches: Vec<usize>,
}

impl Pruning {
    /// For each branch, whether it may have matching rows.
    pub fn selects(&self, value: &OperandValue<'_>) -> Vec<bool> {
        let members = &self.tree.members;
        let allowed: BTreeMap<usize, BTreeSet<Oid>> = self
            .conditions
            .iter()
            .filter_map(|(number, conditions)| {
                let map = &members.get(*number)?.partitioning.as_ref()?.map;
                Some((*number, conditions.partitions(map, value)?))
            })
            .collect();
        let is_selected = |number: &usize| {
            let mut path = std::iter::successors(members.get(*number), |m| members.get(m.parent?));
            path.all(|member| {
                let siblings = member.parent.and_then(|parent| allowed.get(&parent));
                siblings.is_none_or(|oids| oids.contains(&member.table.oid))
            })
        };
        self.branches.iter().map(is_selected).collect()
    }
}

/// Plans the scan of a tree. Conditions on `tableoid`, volatile ones and subqueries stay above the branches.
pub(crate) fn tree_scan(
    tree: &Arc<TableTree>,
    columns: &[(usize, Column)],
    mut conditions: Vec<Expr>,
    sizes: &RowEstimates<'_>,
) -> Plan {
    let positions: BTreeMap<ColId, usize> = columns.iter().map(|(at, c)| (c.id, *at)).collect();
    let is_of_root = |id: &ColId| positions.get(id).is_none_or(|at| *at < tree.oid_position());
    let above = extract(&mut conditions, |c| {
        c.has_subquery()
            || pontoon_bind::analysis::walk::is_volatile(c)
            || !c.columns().iter().all(is_of_root)
    });
    let (pruning, is_final) = pruned(tree, &conditions, &positions);
    let members = pruning
        .branches
        .iter()
        .filter_map(|number| tree.members.get(*number));
    let mut branches: Vec<Plan> = members
        .map(|member| branch(tree, member, columns, conditions.clone(), sizes))
        .collect();
    if is_final
        && branches.len() == 1
        && let Some(only) = branches.pop()
    {
        return filter(only, above, sizes);
    }
    let rows = branches.iter().map(|branch| branch.rows).sum();
    let op = match branches.is_empty() {
        true => Op::Empty,
        false => Op::Append {
            branches,
            pruning: (!is_final).then(|| Arc::new(pruning)),
        },
    };
    let columns = columns.iter().map(|(_, column)| column.clone()).collect();
    filter(Plan { op, columns, rows }, above, sizes)
}

/// The members that constants do not exclude. The flag is true if no other operand could exclude more.
fn pruned(
    tree: &Arc<TableTree>,
    conditions: &[Expr],
    positions: &BTreeMap<ColId, usize>,
) -> (Pruning, bool) {
    let conditions: Vec<Expr> = conditions.iter().cloned().map(normalized).collect();
    let mut pruning = Pruning {
        tree: Arc::clone(tree),
        conditions: Vec::new(),
        branches: Vec::new(),
    };
    for (number, member) in tree.members.iter().enumerate() {
        let Some(partitioning) = &member.partitioning else {
            pruning.branches.push(number);
            continue;
        };
        let mut keys = partitioning.keys.clone();
        if remap_columns(&mut keys, positions) {
            pruning
                .conditions
                .push((number, KeyConditions::of(&conditions, &keys, positions)));
        }
    }
    let is_final = std::cell::Cell::new(true);
    let constant = |operand: &Expr| match operand {
        Expr::Const(value, _) => Some(value.clone()),
        _ => {
            is_final.set(false);
            None
        }
    };
    let mut selected = pruning.selects(&constant).into_iter();
    pruning.branches.retain(|_| selected.next() == Some(true));
    (pruning, is_final.get())
}

/// The scan of one member, projected to `columns`. All branches use the same column ids.
fn branch(
    tree: &TableTree,
    member: &Member,
    columns: &[(usize, Column)],
    conditions: Vec<Expr>,
    sizes: &RowEstimates<'_>,
) -> Plan {
    interrupt::checkpoint();
    let (mut own, mut exprs) = (Vec::new(), Vec::new());
    for (at, column) in columns {
        exprs.push(match member.position_of(*at) {
            Some(position) => {
                own.push((position, column.clone()));
                Expr::Column(column.id, column.ty)
            }
            None if *at == tree.oid_position() => {
                Expr::Const(Datum::Oid(member.table.oid), column.ty)
            }
            None => Expr::Const(Datum::Null, column.ty),
        });
    }
    let input = Box::new(table_scan(
        &member.table,
        &own,
        &member.indexes,
        conditions,
        sizes,
    ));
    Plan {
        rows: input.rows,
        op: Op::Project { input, exprs },
        columns: columns.iter().map(|(_, column)| column.clone()).collect(),
    }
}
