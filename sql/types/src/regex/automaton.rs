//! A lazily built DFA for a *fragment* of a regular expression's NFA: the part between an entry and an exit
//! state.
//!
//! A DFA state is the set of NFA states reached at a position, closed under the conditions that hold there. A
//! transition is therefore keyed by the state, the color of the character read, and the conditions at the
//! next position. A color is a class of characters that the pattern does not tell apart; a condition is a
//! zero-width assertion such as `^` or a lookahead.

use std::collections::HashMap;
use std::rc::Rc;

use super::program::{Fragment, Label, Program, State};

/// Size limit in bytes of a DFA's states and transitions; beyond it they are cleared.
const BYTES_MAX: usize = 512 * 1024;

/// The longest row of transitions that is kept as an array.
const ROW_MAX: usize = 1024;

/// Conditions that hold at a position, a bit each.
pub(super) type Mask = u64;

/// A DFA state; a [`State`] is one of the NFA.
pub(super) type Id = u32;

/// The dead state, which leads to no match.
pub(super) const DEAD: Id = 0;

/// A transition that is not computed yet.
const UNKNOWN: Id = Id::MAX;

/// Which way text is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Direction {
    Forward,
    Backward,
}

/// The search that a DFA performs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Task {
    pub(super) fragment: Fragment,
    pub(super) direction: Direction,
    /// Unanchored: matches may begin at every position, not only where the caller starts one.
    pub(super) is_unanchored: bool,
}

/// Scratch space for computing reachable states.
#[derive(Debug, Default)]
pub(super) struct VisitedStates {
    /// For each NFA state, the last `round` that reached it.
    seen: Vec<u32>,
    /// Counts the computations, so that `seen` needs no clearing between them.
    round: u32,
    pending: Vec<State>,
    /// The reached states that read a character or end the fragment.
    found: Vec<State>,
    /// States visited since the caller last reset this counter.
    pub(super) visits: u32,
}

/// The states and transitions computed so far for a task.
#[derive(Debug)]
pub(super) struct Automaton {
    task: Task,
    /// The NFA states of each DFA state.
    sets: Vec<Rc<[State]>>,
    accepting: Vec<bool>,
    ids: HashMap<Rc<[State]>, Id>,
    /// Transitions, if rows are short enough: a row per state, with `columns` entries for each possible mask.
    table: Vec<Id>,
    /// One column per color, plus one for starting a match at the position.
    columns: usize,
    /// Length of a row; 0 if transitions are in `sparse_table`.
    row_len: usize,
    /// Transitions by state, column and mask.
    sparse_table: HashMap<(Id, usize, Mask), Id>,
    /// Estimated memory, with an overhead of 96 bytes per state and 48 per entry of `sparse_table`.
    bytes: usize,
}

impl Automaton {
    pub(super) fn new(task: Task, program: &Program) -> Self {
        let columns = program.alphabet.len() + 1;
        let row = u32::try_from(program.conditions.len())
            .ok()
            .and_then(|bits| columns.checked_shl(bits).filter(|_| bits < 10))
            .filter(|row| *row <= ROW_MAX);
        let mut automaton = Self {
            task,
            sets: Vec::new(),
            accepting: Vec::new(),
            ids: HashMap::new(),
            table: Vec::new(),
            columns,
            row_len: row.unwrap_or(0),
            sparse_table: HashMap::new(),
            bytes: 0,
        };
        automaton.forget();
        automaton
    }

    /// Bytes that the automaton takes, roughly.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Clears all states except the dead state.
    fn forget(&mut self) {
        self.sets.clear();
        self.accepting.clear();
        self.ids.clear();
        self.table.clear();
        self.sparse_table.clear();
        self.bytes = 0;
        self.intern(&[]);
    }

    /// Whether a match ends here.
    pub(super) fn accepts(&self, state: Id) -> bool {
        self.accepting.get(state as usize) == Some(&true)
    }

    /// The next state after a character of this color, where `mask` holds.
    pub(super) fn step(
        &mut self,
        program: &Program,
        visited_states: &mut VisitedStates,
        state: Id,
        color: usize,
        mask: Mask,
    ) -> Id {
        match self.cached_transition(state, color, mask) {
            UNKNOWN => self.explore(program, visited_states, state, Some(color), mask),
            next => next,
        }
    }

    /// The state if a match may also begin here, where `mask` holds.
    pub(super) fn begin(
        &mut self,
        program: &Program,
        visited_states: &mut VisitedStates,
        state: Id,
        mask: Mask,
    ) -> Id {
        match self.cached_transition(state, self.columns - 1, mask) {
            UNKNOWN => self.explore(program, visited_states, state, None, mask),
            next => next,
        }
    }

    fn slot(&self, state: Id, column: usize, mask: Mask) -> usize {
        state as usize * self.row_len + mask as usize * self.columns + column
    }

    fn cached_transition(&self, state: Id, column: usize, mask: Mask) -> Id {
        if self.row_len > 0 {
            self.table.get(self.slot(state, column, mask)).copied()
        } else {
            self.sparse_table.get(&(state, column, mask)).copied()
        }
        .unwrap_or(UNKNOWN)
    }

    /// Computes and caches a transition. Without a `color` it reads no character and begins a match.
    fn explore(
        &mut self,
        program: &Program,
        visited_states: &mut VisitedStates,
        state: Id,
        color: Option<usize>,
        mask: Mask,
    ) -> Id {
        let fragment = self.task.fragment;
        let (edges, entry, exit) = match self.task.direction {
            Direction::Forward => (&program.forward, fragment.entry, fragment.exit),
            Direction::Backward => (&program.backward, fragment.exit, fragment.entry),
        };
        visited_states.start(program.states);
        let from = self.sets.get(state as usize).cloned().unwrap_or_default();
        for at in from.iter().copied() {
            match color {
                None => visited_states.reach(at),
                Some(_) if at == exit => {}
                Some(color) => {
                    for (label, to) in edges.of(at) {
                        if matches!(label, Label::Set(set) if program.alphabet.has(*set, color)) {
                            visited_states.reach(*to);
                        }
                    }
                }
            }
        }
        if color.is_none() || self.task.is_unanchored {
            visited_states.reach(entry);
        }
        while let Some(at) = visited_states.pending.pop() {
            visited_states.visits += 1;
            if at == exit {
                visited_states.found.push(at);
                continue;
            }
            let mut reads = false;
            for (label, to) in edges.of(at) {
                match label {
                    Label::Epsilon => visited_states.reach(*to),
                    Label::Condition(bit) if mask >> bit & 1 == 1 => visited_states.reach(*to),
                    Label::Condition(_) => {}
                    Label::Set(_) => reads = true,
                }
            }
            if reads {
                visited_states.found.push(at);
            }
        }
        visited_states.found.sort_unstable();
        if self.bytes > BYTES_MAX {
            self.forget();
            return self.intern(&visited_states.found);
        }
        let next = self.intern(&visited_states.found);
        let column = color.unwrap_or(self.columns - 1);
        if self.row_len > 0 {
            let slot = self.slot(state, column, mask);
            if let Some(known) = self.table.get_mut(slot) {
                *known = next;
            }
        } else {
            self.sparse_table.insert((state, column, mask), next);
            self.bytes += 48;
        }
        next
    }

    /// The DFA state for a set of NFA states.
    fn intern(&mut self, set: &[State]) -> Id {
        if let Some(id) = self.ids.get(set) {
            return *id;
        }
        let id = Id::try_from(self.sets.len()).unwrap_or(DEAD);
        let set: Rc<[State]> = set.into();
        let exit = match self.task.direction {
            Direction::Forward => self.task.fragment.exit,
            Direction::Backward => self.task.fragment.entry,
        };
        self.accepting.push(set.binary_search(&exit).is_ok());
        self.bytes += 96 + size_of_val(&*set) + self.row_len * size_of::<Id>();
        self.sets.push(Rc::clone(&set));
        self.ids.insert(set, id);
        self.table.resize(self.sets.len() * self.row_len, UNKNOWN);
        id
    }
}

impl VisitedStates {
    fn start(&mut self, states: usize) {
        self.seen.resize(states, 0);
        self.round = self.round.wrapping_add(1);
        if self.round == 0 {
            self.seen.fill(0);
            self.round = 1;
        }
        self.pending.clear();
        self.found.clear();
    }

    /// Marks a state as reached and queues it on the first visit.
    fn reach(&mut self, state: State) {
        if let Some(seen) = self.seen.get_mut(state as usize)
            && *seen != self.round
        {
            *seen = self.round;
            self.pending.push(state);
        }
    }
}
