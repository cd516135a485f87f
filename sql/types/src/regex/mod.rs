//! Regular expressions as PostgreSQL has them: its syntax, its errors, and its choice among the
//! possible matches.
//!
//! The match is the leftmost one; among those, the longest or shortest, by the greediness of the whole
//! pattern. Automata find it in time proportional to text and pattern. Captures are computed afterwards by
//! dividing the matched text among the subexpressions. Only back references require backtracking.
//!
//! ```text
//! lexer, bracket --> parser --> program (NFA) --> automaton (DFA), scan
//!                          \--> piece (tree of subexpressions) --> divide, repeat
//! ```
//!
//! `matcher` is the entry point; `quick` is its fast path through the `regex` crate.
//!
//! `alphabet` groups the characters that a pattern treats alike; `Groups` holds the offsets of the captures.
//! `scan` runs the automata over a text; `positions` is a bit set of text positions. `divide` computes the
//! captures, and `repeat` those of a repeated subexpression.

mod alphabet;
mod automaton;
mod bracket;
pub mod cache;
mod char_set;
mod class;
mod divide;
mod error;
mod escape;
mod lexer;
mod matcher;
mod options;
mod parser;
mod piece;
mod positions;
mod program;
mod quick;
mod repeat;
mod scan;

pub use divide::Groups;
pub use matcher::Regex;
pub use options::Options;
