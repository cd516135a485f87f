//! Runs the automata of a regular expression over a text.
//!
//! Every run is linear in the text and checks for cancellation.

use std::collections::HashMap;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt;

use super::automaton::{Automaton, DEAD, Direction, Mask, Task, VisitedStates};
use super::class::named_class;
use super::parser::Condition;
use super::positions::Positions;
use super::program::{Fragment, Program};

/// Steps (characters read and states visited) between cancellation checks.
const STEPS_PER_CHECK: u32 = 1 << 14;

/// Cancellation checks after which a search with back references fails; a few seconds.
const CANCEL_CHECKS_MAX: u32 = 1 << 16;

/// Bytes of automata that are kept from one text to the next.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// The DFAs built so far for a pattern, and scratch space.
#[derive(Debug, Default)]
pub(super) struct Cache {
    automata: HashMap<Task, Automaton>,
    visited_states: VisitedStates,
}

impl Cache {
    /// The cache, or an empty one if it has grown too large.
    pub(super) fn kept(self) -> Self {
        let bytes: usize = self.automata.values().map(Automaton::bytes).sum();
        if bytes > KEPT_BYTES_MAX {
            Self::default()
        } else {
            self
        }
    }
}

/// Where matches may begin.
pub(super) enum Starts<'a> {
    /// Where the run begins.
    Here,
    /// At every position.
    Everywhere,
    /// At these positions.
    At(&'a Positions),
    /// At these positions and at the end of each match, which is added to the set.
    Chained(&'a mut Positions),
}

/// The state of matching one text.
pub(super) struct Scanner<'a> {
    program: &'a Program,
    text: &'a str,
    /// Where the pattern of each look-around constraint matches; a negative one holds everywhere else.
    lookarounds: Vec<Positions>,
    pub(super) cache: Cache,
    /// Whether the search backtracks and therefore has a work limit.
    backtracks: bool,
    cancel_checks: u32,
}

impl<'a> Scanner<'a> {
    /// Prepares a text: finds where look-around constraints hold.
    pub(super) fn new(
        program: &'a Program,
        text: &'a str,
        cache: Cache,
        backtracks: bool,
    ) -> Result<Self, SqlError> {
        let mut scanner = Self {
            program,
            text,
            lookarounds: Vec::new(),
            cache,
            backtracks,
            cancel_checks: 0,
        };
        for lookaround in &program.lookarounds {
            let mut matches_at = Positions::new(0, text.len());
            let (direction, from, to) = if lookaround.ahead {
                (Direction::Backward, text.len(), 0)
            } else {
                (Direction::Forward, 0, text.len())
            };
            let everywhere = Starts::Everywhere;
            scanner.run(lookaround.fragment, direction, everywhere, from, to, |at| {
                matches_at.insert(at);
                false
            })?;
            scanner.lookarounds.push(matches_at);
        }
        Ok(scanner)
    }

    /// Whether matching is case-insensitive.
    pub(super) fn insensitive(&self) -> bool {
        self.program.insensitive
    }

    /// The text.
    pub(super) fn text(&self) -> &'a str {
        self.text
    }

    /// The position one character before another.
    pub(super) fn before(&self, at: usize) -> usize {
        let before = self
            .text
            .get(..at)
            .and_then(|text| text.chars().next_back());
        at - before.map_or(0, char::len_utf8)
    }

    /// Scans from `from` to `to` and calls `on_match_end` at each match end, until it returns true.
    pub(super) fn run(
        &mut self,
        fragment: Fragment,
        direction: Direction,
        mut starts: Starts<'_>,
        from: usize,
        to: usize,
        mut on_match_end: impl FnMut(usize) -> bool,
    ) -> Result<(), SqlError> {
        let task = Task {
            fragment,
            direction,
            is_unanchored: matches!(starts, Starts::Everywhere),
        };
        let program = self.program;
        let Cache {
            automata,
            visited_states,
        } = &mut self.cache;
        let automaton = automata
            .entry(task)
            .or_insert_with(|| Automaton::new(task, program));
        let conditional = !program.conditions.is_empty();
        let context = Context {
            program,
            text: self.text,
            lookarounds: &self.lookarounds,
        };
        let mut at = from;
        let mut state = DEAD;
        let mut mask = if conditional { context.mask(at) } else { 0 };
        loop {
            visited_states.visits += 1;
            if visited_states.visits >= STEPS_PER_CHECK {
                visited_states.visits = 0;
                self.cancel_checks += 1;
                checkpoint(self.cancel_checks, self.backtracks)?;
            }
            if starts.record_end_and_check_start(at, at == from, automaton.accepts(state)) {
                state = automaton.begin(program, visited_states, state, mask);
            }
            let is_finished = at == to || state == DEAD && matches!(starts, Starts::Here);
            if automaton.accepts(state) && on_match_end(at) || is_finished {
                return Ok(());
            }
            let Some(c) = context.beside(at, direction) else {
                return Ok(());
            };
            match direction {
                Direction::Forward => at += c.len_utf8(),
                Direction::Backward => at -= c.len_utf8(),
            }
            if conditional {
                mask = context.mask(at);
            }
            let char_class = program.alphabet.color(u32::from(c));
            state = automaton.step(program, visited_states, state, char_class, mask);
        }
    }
}

impl Starts<'_> {
    /// Whether to start a match at `at`. `first` marks the start of the run, `ended` the end of another
    /// match.
    fn record_end_and_check_start(&mut self, at: usize, first: bool, ended: bool) -> bool {
        match self {
            // the automaton itself begins matches at later positions, if it has to
            Starts::Here | Starts::Everywhere => first,
            Starts::At(positions) => positions.contains(at),
            Starts::Chained(positions) => {
                if ended {
                    positions.insert(at);
                }
                positions.contains(at)
            }
        }
    }
}

/// Fails if the statement is cancelled or backtracking exceeds its limit.
fn checkpoint(cancel_checks: u32, backtracks: bool) -> Result<(), SqlError> {
    if backtracks && cancel_checks > CANCEL_CHECKS_MAX {
        return Err(SqlError::new(
            SqlState::INVALID_REGULAR_EXPRESSION,
            "regular expression failed: regular expression is too complex",
        ));
    }
    interrupt::check()
}

/// The inputs for evaluating conditions.
struct Context<'a> {
    program: &'a Program,
    text: &'a str,
    lookarounds: &'a [Positions],
}

impl Context<'_> {
    /// The character next to a position.
    fn beside(&self, at: usize, direction: Direction) -> Option<char> {
        match direction {
            Direction::Forward => match self.text.as_bytes().get(at) {
                Some(byte) if byte.is_ascii() => Some(char::from(*byte)),
                _ => self.text.get(at..)?.chars().next(),
            },
            Direction::Backward => match self.text.as_bytes().get(at.checked_sub(1)?) {
                Some(byte) if byte.is_ascii() => Some(char::from(*byte)),
                _ => self.text.get(..at)?.chars().next_back(),
            },
        }
    }

    /// The conditions that hold at a position.
    fn mask(&self, at: usize) -> Mask {
        let mut mask = 0;
        for (bit, condition) in self.program.conditions.iter().enumerate() {
            mask |= Mask::from(self.holds(*condition, at)) << bit;
        }
        mask
    }

    fn holds(&self, condition: Condition, at: usize) -> bool {
        let (start, end) = (at == 0, at == self.text.len());
        let newline = |direction| self.beside(at, direction) == Some('\n');
        let word = |direction| self.beside(at, direction).is_some_and(is_word);
        match condition {
            Condition::TextStart => start,
            Condition::TextEnd => end,
            Condition::LineStart => start || newline(Direction::Backward),
            Condition::LineEnd => end || newline(Direction::Forward),
            Condition::WordStart => word(Direction::Forward) && !word(Direction::Backward),
            Condition::WordEnd => word(Direction::Backward) && !word(Direction::Forward),
            Condition::WordEdge => word(Direction::Backward) != word(Direction::Forward),
            Condition::NotWordEdge => word(Direction::Backward) == word(Direction::Forward),
            Condition::Lookaround(index) => {
                let negative = self
                    .program
                    .lookarounds
                    .get(index)
                    .is_some_and(|a| a.negative);
                let found = self.lookarounds.get(index).is_some_and(|a| a.contains(at));
                found != negative
            }
        }
    }
}

fn is_word(c: char) -> bool {
    if c.is_ascii() {
        c.is_ascii_alphanumeric() || c == '_'
    } else {
        named_class("word").is_some_and(|word| word.contains(u32::from(c)))
    }
}
