//! The dependency graph of transactions, whose cycles are isolation anomalies.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use petgraph::algo::kosaraju_scc;
use petgraph::graph::{DiGraph, NodeIndex};

/// The dependency that orders transaction A before transaction B.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) enum Dependency {
    /// Write-write: B overwrote A's write.
    Ww,
    /// Write-read: B read A's write.
    Wr,
    /// Read-write, or anti-dependency: B overwrote a value that A read.
    Rw,
    /// Real time: A ended before B began.
    Time,
}

/// The dependencies between transactions, which are identified by their index in the history.
#[derive(Debug, Default)]
pub(super) struct Graph {
    /// `(from, to, dependency)`: `from` precedes `to`.
    edges: BTreeSet<(usize, usize, Dependency)>,
}

/// A cycle: each transaction with its dependency to the next one, and the last with that to the first.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Cycle {
    /// The anomaly's name in Adya's classification (G0, G1c, ...), unless the cycle has a real-time edge.
    pub(super) name: &'static str,
    pub(super) steps: Vec<(usize, Dependency)>,
}

/// The kinds of edges that each pass of the cycle search follows; earlier passes find worse anomalies.
const PASSES: [&[Dependency]; 4] = [
    &[Dependency::Ww],
    &[Dependency::Ww, Dependency::Wr],
    &[Dependency::Ww, Dependency::Wr, Dependency::Rw],
    &[
        Dependency::Ww,
        Dependency::Wr,
        Dependency::Rw,
        Dependency::Time,
    ],
];
/// Maximum number of edges tried in the search for a short cycle in one component.
const TRIED_MAX: usize = 200;

impl Graph {
    pub(super) fn add(&mut self, from: usize, to: usize, dependency: Dependency) {
        if from != to {
            self.edges.insert((from, to, dependency));
        }
    }

    /// Adds the real-time edges for `(transaction, start, end)` triples, omitting transitively implied ones.
    pub(super) fn add_times(&mut self, times: &[(usize, u64, u64)]) {
        let mut events = Vec::with_capacity(times.len() * 2);
        for (txn, began, ended) in times {
            // Starts (0) sort before ends (1): a transaction that ends as another begins is concurrent with
            // it.
            events.push((*began, 0, *txn));
            events.push((*ended, 1, *txn));
        }
        events.sort_unstable();
        // The finished transactions that have no finished successor.
        let mut last: Vec<usize> = Vec::new();
        let mut before: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (_, ends, txn) in events {
            if ends == 0 {
                for earlier in &last {
                    self.add(*earlier, txn, Dependency::Time);
                }
                before.insert(txn, last.clone());
            } else {
                let implied = before.remove(&txn).unwrap_or_default();
                last.retain(|earlier| !implied.contains(earlier));
                last.push(txn);
            }
        }
    }

    /// Searches in passes that admit more and more kinds of edges. Each pass returns one cycle of each
    /// strongly connected component that contains no cycle of an earlier pass.
    pub(super) fn cycles(&self) -> Vec<Cycle> {
        let mut found = Vec::new();
        let mut seen = BTreeSet::new();
        for kinds in PASSES {
            for component in self.strong_components(kinds) {
                if component.iter().any(|txn| seen.contains(txn)) {
                    continue;
                }
                if let Some(cycle) = self.cycle_in(&component, kinds) {
                    seen.extend(cycle.steps.iter().map(|(txn, _)| *txn));
                    found.push(cycle);
                }
            }
        }
        found
    }

    fn strong_components(&self, kinds: &[Dependency]) -> Vec<BTreeSet<usize>> {
        let mut graph = DiGraph::<usize, ()>::new();
        let mut nodes: BTreeMap<usize, NodeIndex> = BTreeMap::new();
        for (from, to, _) in self
            .edges
            .iter()
            .filter(|(.., dependency)| kinds.contains(dependency))
        {
            let [from, to] = [from, to].map(|txn| {
                let node = nodes.entry(*txn);
                *node.or_insert_with(|| graph.add_node(*txn))
            });
            graph.add_edge(from, to, ());
        }
        let components = kosaraju_scc(&graph).into_iter();
        let components = components.filter(|component| component.len() > 1);
        components
            .map(|component| {
                component
                    .iter()
                    .filter_map(|n| graph.node_weight(*n).copied())
                    .collect()
            })
            .collect()
    }

    /// A short cycle of a component, preferring few anti-dependencies; the search is bounded.
    fn cycle_in(&self, component: &BTreeSet<usize>, kinds: &[Dependency]) -> Option<Cycle> {
        let inside = |(from, to, dependency): &&(usize, usize, Dependency)| {
            kinds.contains(dependency) && component.contains(from) && component.contains(to)
        };
        let edges: Vec<_> = self.edges.iter().filter(inside).copied().collect();
        let without_rw: Vec<Dependency> = kinds
            .iter()
            .copied()
            .filter(|dependency| *dependency != Dependency::Rw)
            .collect();
        // The last kind is the one that this pass adds.
        let new = *kinds.last()?;
        let mut best: Option<Vec<(usize, Dependency)>> = None;
        for allowed in [without_rw.as_slice(), kinds] {
            let newest = edges.iter().filter(|edge| edge.2 == new);
            for (from, to, dependency) in newest.take(TRIED_MAX) {
                let Some(mut path) = shortest_path(&edges, *to, *from, allowed) else {
                    continue;
                };
                path.insert(0, (*from, *dependency));
                if best.as_ref().is_none_or(|best| path.len() < best.len()) {
                    best = Some(path);
                }
            }
            if best.is_some() {
                break;
            }
        }
        let steps = best?;
        let count = |kind: Dependency| {
            steps
                .iter()
                .filter(|(_, dependency)| *dependency == kind)
                .count()
        };
        let name = match (count(Dependency::Time), count(Dependency::Rw)) {
            (0, 0) if count(Dependency::Wr) == 0 => "G0 (dirty write)",
            (0, 0) => "G1c (circular information flow)",
            (0, 1) => "G-single (read skew or lost update)",
            (0, _) => "G2 (write skew)",
            _ => "real-time order violation",
        };
        Some(Cycle { name, steps })
    }
}

/// The shortest path: each transaction except `to`, with its outgoing edge. `edges` must be sorted.
fn shortest_path(
    edges: &[(usize, usize, Dependency)],
    from: usize,
    to: usize,
    allowed: &[Dependency],
) -> Option<Vec<(usize, Dependency)>> {
    let mut predecessors: BTreeMap<usize, (usize, Dependency)> = BTreeMap::new();
    let mut queue = VecDeque::from([from]);
    while let Some(at) = queue.pop_front() {
        if at == to {
            let mut path = Vec::new();
            let mut at = to;
            while at != from {
                let (before, dependency) = *predecessors.get(&at)?;
                path.push((before, dependency));
                at = before;
            }
            path.reverse();
            return Some(path);
        }
        let first = edges.partition_point(|edge| edge.0 < at);
        let next = edges.get(first..).unwrap_or_default().iter();
        for (_, next, dependency) in next.take_while(|edge| edge.0 == at) {
            if allowed.contains(dependency) && *next != from && !predecessors.contains_key(next) {
                predecessors.insert(*next, (at, *dependency));
                queue.push_back(*next);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(edges: &[(usize, usize, Dependency)]) -> Vec<&'static str> {
        let mut graph = Graph::default();
        for (from, to, dependency) in edges {
            graph.add(*from, *to, *dependency);
        }
        graph.cycles().into_iter().map(|cycle| cycle.name).collect()
    }

    #[test]
    fn cycles_are_named_by_their_dependencies() {
        use Dependency::{Rw, Time, Wr, Ww};
        assert_eq!(named(&[(1, 2, Ww), (2, 3, Rw), (1, 3, Time)]), [""; 0]);
        assert_eq!(named(&[(1, 2, Ww), (2, 1, Ww)]), ["G0 (dirty write)"]);
        let flow = "G1c (circular information flow)";
        assert_eq!(named(&[(1, 2, Ww), (2, 1, Wr)]), [flow]);
        let skew = "G-single (read skew or lost update)";
        assert_eq!(named(&[(1, 2, Rw), (2, 3, Wr), (3, 1, Ww)]), [skew]);
        // Of two cycles in one component, the one with a single anti-dependency is reported.
        let both = [(1, 2, Rw), (2, 1, Rw), (2, 3, Wr), (3, 1, Ww)];
        assert_eq!(named(&both), [skew]);
        assert_eq!(named(&[(1, 2, Rw), (2, 1, Rw)]), ["G2 (write skew)"]);
        let late = "real-time order violation";
        assert_eq!(named(&[(1, 2, Rw), (2, 1, Time)]), [late]);
    }

    #[test]
    fn real_time_edges_order_only_non_overlapping_transactions() {
        let mut graph = Graph::default();
        graph.add_times(&[
            (1, 0, 10),
            (2, 5, 20),
            (3, 11, 30),
            (4, 31, 40),
            (5, 20, 25),
        ]);
        let expected = [(1, 3), (1, 5), (3, 4)].map(|(a, b)| (a, b, Dependency::Time));
        let mut expected = BTreeSet::from(expected);
        expected.insert((2, 4, Dependency::Time));
        expected.insert((5, 4, Dependency::Time));
        // 2 ends as 5 begins.
        assert_eq!(graph.edges, expected);
    }
}
