//! A compiled regular expression, and the search for its matches in a text.
//!
//! The "quick" path finds match starts with the `regex` crate, once a pattern has searched enough text.

use std::cell::{Cell, OnceCell};

use pontoon_base::error::SqlError;

use super::automaton::Direction;
use super::divide::{Groups, divide, preferred_end};
use super::error::PatternError;
use super::options::Options;
use super::parser::{self, Pattern};
use super::piece::{self, Piece};
use super::positions::Positions;
use super::program::{Builder, Program};
use super::quick;
use super::scan::{Cache, Scanner, Starts};

/// Bytes of text that are matched before it pays to compile the pattern for the `regex` crate too.
const QUICK_AFTER_BYTES: usize = 1 << 16;

/// The fixed cost of a search, in bytes: each text counts this much extra towards [`QUICK_AFTER_BYTES`].
const TEXT_OVERHEAD_BYTES: usize = 16;

/// Work limit for one call of the `regex` crate, in text bytes times states: it cannot be interrupted.
const QUICK_WORK_MAX: usize = 1 << 26;

/// Maximum searches by the `regex` crate in one text. Each may scan to the end of the text, while the DFA
/// finds all match starts in one pass.
const QUICK_SEARCHES_MAX: u32 = 4;

/// A compiled pattern.
pub struct Regex {
    pattern: Pattern,
    program: Program,
    /// The tree of subexpressions among which a match is divided to find the captures.
    root: Piece,
    /// DFA cache from earlier searches; the running search takes it.
    cache: Cell<Cache>,
    /// The pattern compiled by the `regex` crate, if it is translatable.
    quick: OnceCell<Option<regex::Regex>>,
    /// Bytes of all texts so far, counted towards [`QUICK_AFTER_BYTES`].
    input_bytes: Cell<usize>,
}

impl Regex {
    /// Compiles a pattern.
    pub(crate) fn new(pattern: &str, options: Options) -> Result<Self, SqlError> {
        Ok(Self::compile(pattern, options)?)
    }

    fn compile(pattern: &str, options: Options) -> Result<Self, PatternError> {
        let pattern = parser::parse(pattern, options)?;
        let mut builder = Builder::new(&pattern)?;
        let root = piece::build(&pattern, &mut builder)?;
        let program = builder.finish(&pattern);
        Ok(Self {
            pattern,
            quick: OnceCell::new(),
            input_bytes: Cell::new(0),
            program,
            root,
            cache: Cell::default(),
        })
    }

    /// Number of capturing groups.
    pub fn groups(&self) -> usize {
        self.pattern.groups
    }

    /// Number of NFA states, a measure of the compiled pattern's size.
    pub(crate) fn states(&self) -> usize {
        self.program.states
    }

    /// Whether there is a match anywhere in the text.
    pub fn is_match(&self, text: &str) -> Result<bool, SqlError> {
        if let Some(quick) = self.quick(text) {
            return Ok(quick.is_match(text));
        }
        let mut matcher = self.matcher(text)?;
        if self.root.has_backrefs {
            return Ok(matcher.find(0)?.is_some());
        }
        let mut found = false;
        let (fragment, end) = (self.root.fragment, text.len());
        let scanner = &mut matcher.scanner;
        scanner.run(
            fragment,
            Direction::Forward,
            Starts::Everywhere,
            0,
            end,
            |_| {
                found = true;
                true
            },
        )?;
        Ok(found)
    }

    /// The `regex` crate's fast path for match starts, if the text size and the pattern's usage warrant it.
    fn quick(&self, text: &str) -> Option<&regex::Regex> {
        if text.len().saturating_mul(self.program.states) > QUICK_WORK_MAX {
            return None;
        }
        let input_bytes = self
            .input_bytes
            .get()
            .saturating_add(text.len() + TEXT_OVERHEAD_BYTES);
        self.input_bytes.set(input_bytes);
        if input_bytes < QUICK_AFTER_BYTES {
            return None;
        }
        self.quick
            .get_or_init(|| quick::compile(&self.pattern))
            .as_ref()
    }

    /// Begins to look for matches in a text.
    pub fn matcher<'a>(&'a self, text: &'a str) -> Result<Matcher<'a>, SqlError> {
        Ok(Matcher {
            regex: self,
            quick: self.quick(text),
            quick_searches: 0,
            scanner: Scanner::new(
                &self.program,
                text,
                self.cache.take(),
                self.root.has_backrefs,
            )?,
            starts: None,
        })
    }
}

/// Finds the matches in one text.
pub struct Matcher<'a> {
    regex: &'a Regex,
    quick: Option<&'a regex::Regex>,
    /// Searches done with the fast path.
    quick_searches: u32,
    scanner: Scanner<'a>,
    /// Where matches begin, once that is known.
    starts: Option<Positions>,
}

impl Matcher<'_> {
    /// The first match that begins at `from` or later, and what its groups capture.
    pub fn find(&mut self, from: usize) -> Result<Option<Groups>, SqlError> {
        let mut at = from;
        while let Some(start) = self.start(at)? {
            if let Some(groups) = self.match_at(start)? {
                return Ok(Some(groups));
            }
            at = start + 1;
        }
        Ok(None)
    }

    /// The first position from `from` on where a match may begin.
    fn start(&mut self, from: usize) -> Result<Option<usize>, SqlError> {
        if let Some(quick) = self.quick
            && self.quick_searches < QUICK_SEARCHES_MAX
        {
            self.quick_searches += 1;
            let text = self.scanner.text();
            return Ok((from <= text.len())
                .then(|| quick.find_at(text, from).map(|found| found.start()))
                .flatten());
        }
        if self.starts.is_none() {
            let end = self.scanner.text().len();
            let mut starts = Positions::new(0, end);
            let (fragment, everywhere) = (self.regex.root.fragment, Starts::Everywhere);
            self.scanner
                .run(fragment, Direction::Backward, everywhere, end, 0, |at| {
                    starts.insert(at);
                    false
                })?;
            self.starts = Some(starts);
        }
        Ok(self.starts.as_ref().and_then(|starts| starts.next(from)))
    }

    /// The match that begins at a position.
    fn match_at(&mut self, start: usize) -> Result<Option<Groups>, SqlError> {
        let root = &self.regex.root;
        let end = self.scanner.text().len();
        let mut tried = None;
        loop {
            tried = preferred_end(&mut self.scanner, root, (start, end), tried, |_| true)?;
            let Some(end) = tried else {
                return Ok(None);
            };
            let mut groups = vec![None; self.regex.groups() + 1];
            if divide(&mut self.scanner, root, (start, end), &mut groups)? {
                if let Some(whole) = groups.first_mut() {
                    *whole = Some((start, end));
                }
                return Ok(Some(groups));
            }
        }
    }
}

impl Drop for Matcher<'_> {
    fn drop(&mut self) {
        let cache = std::mem::take(&mut self.scanner.cache);
        self.regex.cache.set(cache.kept());
    }
}
