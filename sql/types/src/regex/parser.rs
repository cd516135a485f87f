//! Parses a regular expression into its syntax tree.

use super::char_set::CharSet;
use super::error::PatternError;
use super::lexer::{Lexer, Repeat, Token};
use super::options::{Options, Syntax};
use super::program::VISITS_MAX;

/// How deep groups may nest; later passes recurse as deep.
const DEPTH_MAX: usize = 200;

/// A condition on a position between characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    TextStart,
    TextEnd,
    /// The start of the text or after a line break.
    LineStart,
    /// The end of the text or before a line break.
    LineEnd,
    WordStart,
    WordEnd,
    WordEdge,
    NotWordEdge,
    /// The look-around constraint at this index of `Pattern::lookarounds`.
    Lookaround(usize),
}

/// A part of a pattern.
#[derive(Clone, Debug)]
pub(super) enum Node {
    /// One character of the set at this index of `Pattern::sets`.
    Set(usize),
    Condition(Condition),
    /// Concatenation; an empty one matches the empty text.
    Sequence(Vec<Node>),
    /// Alternation.
    Either(Vec<Node>),
    /// A capturing group and its number, counted from 1.
    Group(usize, Box<Node>),
    /// A back reference to that group.
    Backref(usize),
    Repeat(Box<Node>, Repeat),
}

/// A lookahead or lookbehind constraint.
#[derive(Clone, Debug)]
pub(super) struct Lookaround {
    pub(super) node: Node,
    pub(super) ahead: bool,
    pub(super) negative: bool,
}

/// A parsed pattern.
#[derive(Debug)]
pub(super) struct Pattern {
    pub(super) root: Node,
    /// A nested constraint has a smaller index than the enclosing one.
    pub(super) lookarounds: Vec<Lookaround>,
    pub(super) sets: Vec<CharSet>,
    /// Number of capturing groups.
    pub(super) groups: usize,
    /// Case-insensitive matching.
    pub(super) insensitive: bool,
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    token: Token,
    lookarounds: Vec<Lookaround>,
    sets: Vec<CharSet>,
    set_indexes: std::collections::HashMap<CharSet, usize>,
    /// Whether a group is complete, by its number.
    closed: Vec<bool>,
    depth: usize,
    /// Look-around constraints around the current position; in them groups do not capture.
    lookaround_depth: usize,
    /// Atoms parsed so far. The NFA builder visits at most [`VISITS_MAX`] nodes, so more are rejected early.
    atoms: u32,
}

/// Parses a pattern.
pub(super) fn parse(pattern: &str, options: Options) -> Result<Pattern, PatternError> {
    let pattern: Vec<char> = pattern.chars().collect();
    let mut parser = Parser {
        lexer: Lexer::new(&pattern, options)?,
        token: Token::End,
        lookarounds: Vec::new(),
        sets: Vec::new(),
        set_indexes: std::collections::HashMap::new(),
        closed: vec![false],
        depth: 0,
        lookaround_depth: 0,
        atoms: 0,
    };
    parser.advance()?;
    let root = parser.alternatives(&Token::End)?;
    Ok(Pattern {
        root,
        lookarounds: parser.lookarounds,
        sets: parser.sets,
        groups: parser.lexer.groups,
        insensitive: parser.lexer.options.insensitive,
    })
}

impl Parser<'_> {
    fn advance(&mut self) -> Result<(), PatternError> {
        self.token = self.lexer.next()?;
        Ok(())
    }

    /// Everything up to `stop`, which is the current token afterwards.
    fn alternatives(&mut self, stop: &Token) -> Result<Node, PatternError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(PatternError::TooComplex);
        }
        let mut branches = vec![self.branch(stop)?];
        while self.token == Token::Or {
            self.advance()?;
            branches.push(self.branch(stop)?);
        }
        if self.token != *stop {
            return Err(PatternError::Parentheses);
        }
        self.depth -= 1;
        Ok(match branches.pop() {
            Some(only) if branches.is_empty() => only,
            last => {
                branches.extend(last);
                Node::Either(branches)
            }
        })
    }

    fn branch(&mut self, stop: &Token) -> Result<Node, PatternError> {
        let mut items = Vec::new();
        while !matches!(self.token, Token::Or | Token::End) && self.token != *stop {
            items.push(self.item()?);
        }
        Ok(Node::Sequence(items))
    }

    /// A constraint, or an atom with its quantifier.
    fn item(&mut self) -> Result<Node, PatternError> {
        let anchors = self.lexer.options.newline_anchors;
        let token = std::mem::replace(&mut self.token, Token::End);
        let condition = match token {
            Token::TextStart => Condition::TextStart,
            Token::TextEnd => Condition::TextEnd,
            Token::LineStart if anchors => Condition::LineStart,
            Token::LineStart => Condition::TextStart,
            Token::LineEnd if anchors => Condition::LineEnd,
            Token::LineEnd => Condition::TextEnd,
            Token::WordStart => Condition::WordStart,
            Token::WordEnd => Condition::WordEnd,
            Token::WordEdge => Condition::WordEdge,
            Token::NotWordEdge => Condition::NotWordEdge,
            Token::Lookaround { ahead, negative } => self.lookaround(ahead, negative)?,
            token => {
                let atom = self.atom(token)?;
                return self.quantified(atom);
            }
        };
        self.advance()?;
        Ok(Node::Condition(condition))
    }

    fn lookaround(&mut self, ahead: bool, negative: bool) -> Result<Condition, PatternError> {
        self.lookaround_depth += 1;
        self.advance()?;
        let node = self.alternatives(&Token::Close)?;
        self.lookaround_depth -= 1;
        self.lookarounds.push(Lookaround {
            node,
            ahead,
            negative,
        });
        Ok(Condition::Lookaround(self.lookarounds.len() - 1))
    }

    fn atom(&mut self, token: Token) -> Result<Node, PatternError> {
        self.atoms += 1;
        if self.atoms > VISITS_MAX {
            return Err(PatternError::TooComplex);
        }
        let token = match token {
            // in POSIX an unmatched `)` is literal
            Token::Close if self.lexer.options.syntax == Syntax::Extended => {
                self.lexer.plain(u32::from(')'))
            }
            token => token,
        };
        let node = match token {
            Token::Set(set) => {
                let next = self.sets.len();
                let index = *self.set_indexes.entry(set).or_insert_with_key(|set| {
                    self.sets.push(set.clone());
                    next
                });
                Node::Set(index)
            }
            Token::Open { captures } => {
                let group = (captures && self.lookaround_depth == 0).then(|| {
                    self.lexer.groups += 1;
                    self.closed.push(false);
                    self.lexer.groups
                });
                self.advance()?;
                let node = self.alternatives(&Token::Close)?;
                match group {
                    None => node,
                    Some(group) => {
                        if let Some(closed) = self.closed.get_mut(group) {
                            *closed = true;
                        }
                        Node::Group(group, Box::new(node))
                    }
                }
            }
            Token::Backref(group) => {
                if self.lookaround_depth > 0 || self.closed.get(group) != Some(&true) {
                    return Err(PatternError::Backref);
                }
                Node::Backref(group)
            }
            Token::Close => return Err(PatternError::Parentheses),
            _ => return Err(PatternError::Quantifier),
        };
        self.advance()?;
        Ok(node)
    }

    fn quantified(&mut self, atom: Node) -> Result<Node, PatternError> {
        let repeat = match self.token {
            Token::Repeat(repeat) => repeat,
            Token::Bound => self.lexer.bound()?,
            _ => return Ok(atom),
        };
        self.advance()?;
        Ok(Node::Repeat(Box::new(atom), repeat))
    }
}
