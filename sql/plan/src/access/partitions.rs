//! [`Pruning`]: selects the partitions that conditions do not exclude.
//!
//! The table and its descendants form a *tree*. Each table of the tree is a *member*, numbered by its index in
//! `TableTree::members`. A *branch* is the scan of one member that is not itself partitioned.
//!
//! Invariant: a pruned partition has no row that satisfies the conditions. The remaining scans still apply
//! all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::comparable::{share_sort_keys, strip_binary_casts};
use pontoon_bind::analysis::same::same;
use pontoon_bind::definitions::index::{normalized, remap_columns};
use pontoon_bind::queries::table_tree::TableTree;
use pontoon_bind::tree::{ColId, Expr};
use pontoon_catalog::relations::inheritance::Strategy;
use pontoon_catalog::relations::partition_map::{PartitionMap, end_of};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use super::enclose::enclose;
use super::restriction::{Constraint, Restriction};
use crate::free;
use crate::node::KeyTerm;

/// Limit on the product of the IN list lengths over the keys. The list that exceeds it prunes nothing.
const COMBINATIONS_MAX: usize = 4_096;

/// The value of an operand; `None` if it is not known.
type OperandValue<'a> = dyn Fn(&Expr) -> Option<Datum> + 'a;

/// Conditions on the partition keys of one table, all of which hold.
#[derive(Clone, Debug, Default)]
struct KeyConditions {
    /// The number of a key, its type, and its constraint.
    constraints: Vec<(usize, Oid, Constraint)>,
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
                other => {
                    let found = Restriction::all([other], &|id| columns.contains_key(&id)).pop();
                    all.constraints.extend(found.and_then(|own| {
                        Some((key_of(own.key)?, own.key.ty().oid, own.constraint))
                    }));
                }
            }
        }
        all
    }

    /// The partitions that may have matching rows; `None` for all.
    fn partitions(
        &self,
        map: &PartitionMap,
        value: &OperandValue<'_>,
        cx: &dyn EvalContext,
    ) -> Option<BTreeSet<Oid>> {
        let of_alternatives = self.alternatives.iter().filter_map(|arms| {
            arms.iter().try_fold(BTreeSet::new(), |mut union, arm| {
                union.append(&mut with_stack(|| arm.partitions(map, value, cx))?);
                Some(union)
            })
        });
        let all = self
            .by_constraints(map, value, cx)
            .into_iter()
            .chain(of_alternatives);
        all.reduce(|a, b| &a & &b)
    }

    /// The values that an equality allows for a key.
    fn values_of(&self, key: usize, value: &OperandValue<'_>) -> Option<Vec<Datum>> {
        self.constraints.iter().find_map(|constraint| {
            let mut values = match constraint {
                (other, ..) if *other != key => return None,
                (.., Constraint::Term(KeyTerm::IsNull)) => return Some(vec![Datum::Null]),
                (.., Constraint::Term(KeyTerm::Equal(e))) => vec![value(e)?],
                (.., Constraint::Term(KeyTerm::AnyOf(items))) => {
                    items.iter().map(value).collect::<Option<_>>()?
                }
                (.., Constraint::Term(KeyTerm::AnyElement(array))) => match value(array)? {
                    Datum::Array(array) => array.items.clone(),
                    _ => Vec::new(),
                },
                (.., Constraint::Range(_) | Constraint::Term(KeyTerm::AnyRow(_))) => return None,
            };
            values.retain(|value| !value.is_null());
            Some(values)
        })
    }

    fn by_constraints(
        &self,
        map: &PartitionMap,
        value: &OperandValue<'_>,
        cx: &dyn EvalContext,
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
            found.append(&mut self.within_limits(map, prefix, value, cx)?);
        }
        Some(found)
    }

    /// The partitions for rows that begin with `prefix` and satisfy the limits of the next key.
    fn within_limits(
        &self,
        map: &PartitionMap,
        prefix: &[Datum],
        value: &OperandValue<'_>,
        cx: &dyn EvalContext,
    ) -> Option<BTreeSet<Oid>> {
        if prefix.iter().any(Datum::is_null) {
            return Some(map.default.into_iter().collect());
        }
        let (next, base) = (prefix.len(), map.point(prefix));
        let (mut start, mut end, mut limited) = (base.clone(), end_of(base.clone()), next);
        let ranges = self
            .constraints
            .iter()
            .filter_map(|(key, ty, constraint)| match constraint {
                Constraint::Range(range) if *key == next => {
                    Some([(*ty, &range.low, true), (*ty, &range.high, false)])
                }
                _ => None,
            });
        let bounds = ranges
            .flatten()
            .flat_map(|(ty, bounds, is_low)| bounds.iter().map(move |bound| (ty, bound, is_low)));
        for (ty, (operand, is_inclusive), is_low) in bounds {
            let (limit, is_inclusive) = match value(operand) {
                Some(Datum::Null) => return Some(BTreeSet::new()),
                Some(limit) if !share_sort_keys(ty, operand.ty().oid) => {
                    (enclose(limit, operand.ty().oid, ty, is_low, cx), true)
                }
                limit => (limit, *is_inclusive),
            };
            let Some(limit) = limit else { continue };
            let mut point = base.clone();
            point.push(map.limit(next, &limit));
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

/// Selects the branches of an [`Append`](crate::node::Op::Append).
#[derive(Clone, Debug)]
pub struct Pruning {
    tree: Arc<TableTree>,
    /// The conditions on each partitioned member, by its number.
    conditions: Vec<(usize, KeyConditions)>,
    /// The number of each branch's member.
    pub(super) branches: Vec<usize>,
}

impl Pruning {
    /// Has a branch for each member that holds rows. `positions` are those of the scan's columns in a row of the tree.
    pub(super) fn new(
        tree: &Arc<TableTree>,
        conditions: &[Expr],
        positions: &BTreeMap<ColId, usize>,
    ) -> Self {
        let conditions: Vec<Expr> = conditions.iter().cloned().map(normalized).collect();
        let mut pruning = Self {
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
        pruning
    }

    /// For each branch, whether it may have matching rows.
    pub fn selects(&self, value: &OperandValue<'_>, cx: &dyn EvalContext) -> Vec<bool> {
        let members = &self.tree.members;
        let allowed: BTreeMap<usize, BTreeSet<Oid>> = self
            .conditions
            .iter()
            .filter_map(|(number, conditions)| {
                let map = &members.get(*number)?.partitioning.as_ref()?.map;
                Some((*number, conditions.partitions(map, value, cx)?))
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
