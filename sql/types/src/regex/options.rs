//! Regular expression options: syntax, case sensitivity and newline handling.

/// The syntax of a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Syntax {
    /// Advanced regular expressions (AREs): PostgreSQL's own syntax, the default.
    Advanced,
    /// Extended regular expressions (EREs) of POSIX.
    Extended,
    /// Basic regular expressions (BREs) of POSIX.
    Basic,
    /// Every character is literal.
    Literal,
}

/// The options of a pattern; a letter of the `flags` argument or of `(?...)` changes one or two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Options {
    pub syntax: Syntax,
    /// Case-insensitive matching.
    pub insensitive: bool,
    /// White space and comments in the pattern are skipped.
    pub expanded: bool,
    /// `.` and `[^...]` do not match a line break.
    pub newline_stops: bool,
    /// `^` and `$` also match at line breaks.
    pub newline_anchors: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            syntax: Syntax::Advanced,
            insensitive: false,
            expanded: false,
            newline_stops: false,
            newline_anchors: false,
        }
    }
}

impl Options {
    /// Applies a letter of a function's `flags`; false if there is none of that name.
    pub(crate) fn apply_flag(&mut self, letter: char) -> bool {
        match letter {
            // PostgreSQL selects BRE syntax for `e` in `flags`, although `(?e)` selects ERE syntax
            'e' => self.apply('b'),
            letter => self.apply(letter),
        }
    }

    /// Applies an option letter of a pattern; false if there is none of that name.
    pub fn apply(&mut self, letter: char) -> bool {
        match letter {
            'b' => self.syntax = Syntax::Basic,
            'e' => self.syntax = Syntax::Extended,
            'q' => self.syntax = Syntax::Literal,
            'i' => self.insensitive = true,
            'c' => self.insensitive = false,
            'x' => self.expanded = true,
            't' => self.expanded = false,
            'm' | 'n' => (self.newline_stops, self.newline_anchors) = (true, true),
            'p' => (self.newline_stops, self.newline_anchors) = (true, false),
            'w' => (self.newline_stops, self.newline_anchors) = (false, true),
            's' => (self.newline_stops, self.newline_anchors) = (false, false),
            _ => return false,
        }
        true
    }

    /// The options with case sensitivity overridden.
    pub fn with_insensitive(self, insensitive: bool) -> Self {
        Self {
            insensitive,
            ..self
        }
    }

    /// Whether an option is set that a literal pattern excludes.
    pub(super) fn contradict(&self) -> bool {
        self.syntax == Syntax::Literal
            && (self.expanded || self.newline_stops || self.newline_anchors)
    }

    /// Makes every character of the pattern literal.
    pub(super) fn make_literal(&mut self) {
        *self = Self {
            syntax: Syntax::Literal,
            insensitive: self.insensitive,
            ..Self::default()
        };
    }
}
