//! The nondeterministic automaton (NFA) of a regular expression.
//!
//! Every part of a pattern whose start and end positions matter later is a fragment of one graph, with an
//! entry and an exit of its own.
//!
//! Invariant: within a fragment no edge leads to its entry and none leaves its exit, so that a
//! fragment can be run alone, in both directions, by stopping there.

use super::alphabet::Alphabet;
use super::error::PatternError;
use super::parser::{Condition, Node, Pattern};

/// Maximum number of NFA states. PostgreSQL's limit is on memory and allows about as many.
const STATES_MAX: u32 = 60_000;

/// Maximum number of pattern nodes visited while expanding repetition counts.
pub(super) const VISITS_MAX: u32 = 1_000_000;

/// Maximum nesting of pattern nodes once back references are replaced by their groups. The parser's limit
/// does not bound it: in a flat pattern, each group can refer to the previous one.
const EXPANDED_DEPTH_MAX: u32 = 2_000;

/// Maximum number of distinct conditions (anchors, word edges, look-arounds) in a pattern. The scanner keeps
/// those that hold at a position in a 64-bit mask.
const CONDITIONS_MAX: usize = 64;

/// A state, numbered from 0.
pub(super) type State = u32;

/// The label of an NFA edge.
#[derive(Clone, Copy, Debug)]
pub(super) enum Label {
    Epsilon,
    /// The condition at this index of `Program::conditions` holds.
    Condition(usize),
    /// A character of the set at this index of `Pattern::sets` is read.
    Set(usize),
}

/// A part of the graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Fragment {
    pub(super) entry: State,
    pub(super) exit: State,
}

/// Edges by the state at one of their ends.
#[derive(Debug, Default)]
pub(super) struct Edges {
    /// The edges of state `s` are `edges[first[s]..first[s + 1]]`.
    first: Vec<usize>,
    edges: Vec<(Label, State)>,
}

impl Edges {
    fn new(states: usize, edges: &[(State, Label, State)]) -> Self {
        let mut first = vec![0; states + 1];
        for (from, ..) in edges {
            if let Some(count) = first.get_mut(*from as usize + 1) {
                *count += 1;
            }
        }
        let mut sum = 0;
        for start in &mut first {
            sum += *start;
            *start = sum;
        }
        let mut sorted = edges.to_vec();
        sorted.sort_by_key(|(from, ..)| *from);
        Self {
            first,
            edges: sorted
                .into_iter()
                .map(|(_, label, to)| (label, to))
                .collect(),
        }
    }

    /// The edges of a state.
    pub(super) fn of(&self, state: State) -> &[(Label, State)] {
        let at = state as usize;
        match (self.first.get(at), self.first.get(at + 1)) {
            (Some(from), Some(to)) => self.edges.get(*from..*to).unwrap_or_default(),
            _ => &[],
        }
    }
}

/// A look-around constraint as a fragment.
#[derive(Debug)]
pub(super) struct LookaroundFragment {
    pub(super) fragment: Fragment,
    pub(super) ahead: bool,
    pub(super) negative: bool,
}

/// The automaton of a pattern.
#[derive(Debug)]
pub(super) struct Program {
    pub(super) states: usize,
    pub(super) forward: Edges,
    pub(super) backward: Edges,
    pub(super) conditions: Vec<Condition>,
    pub(super) lookarounds: Vec<LookaroundFragment>,
    /// The classes of characters that the pattern does not distinguish.
    pub(super) alphabet: Alphabet,
    /// Case-insensitive matching.
    pub(super) insensitive: bool,
}

/// Adds parts of a pattern to a graph.
pub(super) struct Builder<'p> {
    /// The contents of each capturing group, by number, for back references.
    groups: Vec<Option<&'p Node>>,
    states: State,
    visits: u32,
    depth: u32,
    edges: Vec<(State, Label, State)>,
    conditions: Vec<Condition>,
    lookarounds: Vec<LookaroundFragment>,
}

impl<'p> Builder<'p> {
    /// A builder that has the pattern's look-around constraints already.
    pub(super) fn new(pattern: &'p Pattern) -> Result<Self, PatternError> {
        let mut builder = Self {
            groups: vec![None; pattern.groups + 1],
            states: 0,
            visits: 0,
            depth: 0,
            edges: Vec::new(),
            conditions: Vec::new(),
            lookarounds: Vec::new(),
        };
        builder.find_groups(&pattern.root);
        for around in &pattern.lookarounds {
            let entry = builder.state()?;
            let start = builder.link_to_new_state(entry, Label::Epsilon)?;
            let end = builder.add(&around.node, start)?;
            let exit = builder.link_to_new_state(end, Label::Epsilon)?;
            builder.lookarounds.push(LookaroundFragment {
                fragment: Fragment { entry, exit },
                ahead: around.ahead,
                negative: around.negative,
            });
        }
        Ok(builder)
    }

    fn find_groups(&mut self, node: &'p Node) {
        match node {
            Node::Set(_) | Node::Condition(_) | Node::Backref(_) => {}
            Node::Sequence(nodes) | Node::Either(nodes) => {
                nodes.iter().for_each(|n| self.find_groups(n));
            }
            Node::Repeat(node, _) => self.find_groups(node),
            Node::Group(number, node) => {
                if let Some(group) = self.groups.get_mut(*number) {
                    *group = Some(&**node);
                }
                self.find_groups(node);
            }
        }
    }

    /// The finished program.
    pub(super) fn finish(self, pattern: &Pattern) -> Program {
        let states = self.states as usize;
        let reversed: Vec<_> = self
            .edges
            .iter()
            .map(|(from, label, to)| (*to, *label, *from))
            .collect();
        Program {
            states,
            forward: Edges::new(states, &self.edges),
            backward: Edges::new(states, &reversed),
            conditions: self.conditions,
            lookarounds: self.lookarounds,
            alphabet: Alphabet::new(&pattern.sets),
            insensitive: pattern.insensitive,
        }
    }

    /// A new state.
    pub(super) fn state(&mut self) -> Result<State, PatternError> {
        if self.states >= STATES_MAX {
            return Err(PatternError::TooComplex);
        }
        self.states += 1;
        Ok(self.states - 1)
    }

    /// An edge.
    pub(super) fn link(&mut self, from: State, label: Label, to: State) {
        self.edges.push((from, label, to));
    }

    /// An edge to a new state.
    pub(super) fn link_to_new_state(
        &mut self,
        from: State,
        label: Label,
    ) -> Result<State, PatternError> {
        let to = self.state()?;
        self.link(from, label, to);
        Ok(to)
    }

    /// Adds a node starting at state `from` and returns its exit state.
    pub(super) fn add(&mut self, node: &'p Node, from: State) -> Result<State, PatternError> {
        self.add_node(node, from, true)
    }

    /// Approximates a back reference by `min` to `max` copies of its group. The copies omit conditions, which
    /// need to hold only where the group has captured its text.
    pub(super) fn add_backref(
        &mut self,
        group: usize,
        (min, max): (u32, Option<u32>),
        from: State,
    ) -> Result<State, PatternError> {
        match self.groups.get(group).copied().flatten() {
            Some(node) => self.expand_repeat(node, min, max, from, false),
            None => self.state(),
        }
    }

    /// Adds a repeated part.
    pub(super) fn add_repeated(
        &mut self,
        node: &'p Node,
        (min, max): (u32, Option<u32>),
        from: State,
    ) -> Result<State, PatternError> {
        self.expand_repeat(node, min, max, from, true)
    }

    fn add_node(
        &mut self,
        node: &'p Node,
        from: State,
        with_conditions: bool,
    ) -> Result<State, PatternError> {
        self.visits += 1;
        if self.visits > VISITS_MAX || self.depth == EXPANDED_DEPTH_MAX {
            return Err(PatternError::TooComplex);
        }
        self.depth += 1;
        let exit = self.expand_node(node, from, with_conditions);
        self.depth -= 1;
        exit
    }

    fn expand_node(
        &mut self,
        node: &'p Node,
        from: State,
        with_conditions: bool,
    ) -> Result<State, PatternError> {
        match node {
            Node::Set(set) => self.link_to_new_state(from, Label::Set(*set)),
            Node::Condition(_) if !with_conditions => Ok(from),
            Node::Condition(condition) => {
                let label = Label::Condition(self.condition(*condition)?);
                self.link_to_new_state(from, label)
            }
            Node::Sequence(nodes) => nodes
                .iter()
                .try_fold(from, |at, node| self.add_node(node, at, with_conditions)),
            Node::Either(nodes) => {
                let exit = self.state()?;
                for node in nodes {
                    let end = self.add_node(node, from, with_conditions)?;
                    self.link(end, Label::Epsilon, exit);
                }
                Ok(exit)
            }
            Node::Group(_, node) => self.add_node(node, from, with_conditions),
            Node::Backref(group) => match self.groups.get(*group).copied().flatten() {
                Some(node) => self.add_node(node, from, false),
                None => self.state(),
            },
            Node::Repeat(node, repeat) => {
                self.expand_repeat(node, repeat.min, repeat.max, from, with_conditions)
            }
        }
    }

    fn expand_repeat(
        &mut self,
        node: &'p Node,
        min: u32,
        max: Option<u32>,
        from: State,
        with_conditions: bool,
    ) -> Result<State, PatternError> {
        let mut at = from;
        let copies = if max.is_none() {
            min.saturating_sub(1)
        } else {
            min
        };
        for _ in 0..copies {
            at = self.add_node(node, at, with_conditions)?;
        }
        match max {
            None => {
                let start = self.link_to_new_state(at, Label::Epsilon)?;
                let end = self.add_node(node, start, with_conditions)?;
                if end != start {
                    self.link(end, Label::Epsilon, start);
                }
                let exit = self.link_to_new_state(end, Label::Epsilon)?;
                if min == 0 {
                    self.link(start, Label::Epsilon, exit);
                }
                Ok(exit)
            }
            Some(max) if max > min => {
                let exit = self.state()?;
                for _ in min..max {
                    self.link(at, Label::Epsilon, exit);
                    at = self.add_node(node, at, with_conditions)?;
                }
                self.link(at, Label::Epsilon, exit);
                Ok(exit)
            }
            Some(_) => Ok(at),
        }
    }

    /// The number of a condition.
    fn condition(&mut self, condition: Condition) -> Result<usize, PatternError> {
        if let Some(known) = self.conditions.iter().position(|c| *c == condition) {
            return Ok(known);
        }
        if self.conditions.len() == CONDITIONS_MAX {
            return Err(PatternError::TooComplex);
        }
        self.conditions.push(condition);
        Ok(self.conditions.len() - 1)
    }
}
