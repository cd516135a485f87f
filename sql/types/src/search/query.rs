//! `tsquery`: its tree, its parser, its text and binary forms, and stop word removal.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::stack::with_stack;

use super::configuration::Configuration;
use super::syntax::{ValueText, WEIGHTS, check_lexeme, quoted};
use crate::datum::Datum;
use crate::errors::invalid_parameter;
use crate::io::binary::{BinaryReader, incorrect};

/// Maximum number of operators in a query, since its tree is walked recursively.
const NODES_MAX: usize = 1_000;
/// Maximum nesting of parentheses and negations.
const DEPTH_MAX: usize = 100;
/// The largest distance of a phrase, as in PostgreSQL.
const DISTANCE_MAX: u16 = 16_384;

/// An operator with two operands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Connective {
    Or,
    And,
    /// The right operand follows at this distance.
    Phrase(u16),
}

impl Connective {
    pub fn phrase(distance: i64) -> Result<Self, SqlError> {
        match u16::try_from(distance) {
            Ok(distance @ ..=DISTANCE_MAX) => Ok(Self::Phrase(distance)),
            _ => Err(invalid_parameter(format!(
                "distance in phrase operator must be an integer value between zero and \
                 {DISTANCE_MAX} inclusive"
            ))),
        }
    }

    fn precedence(self) -> u8 {
        match self {
            Self::Or => 1,
            Self::And => 2,
            Self::Phrase(_) => 3,
        }
    }
}

/// A lexeme that is searched for.
#[derive(Clone, Default)]
pub struct Term {
    pub lexeme: String,
    /// A bit for each accepted weight; 0 for all.
    pub weights: u8,
    pub is_prefix: bool,
}

/// A query that is not empty.
pub enum QueryTree {
    Term(Term),
    Not(Box<Self>),
    Pair(Connective, Box<Self>, Box<Self>),
}

/// A `tsquery`, or a part of one.
#[derive(Default)]
pub struct TextQuery {
    /// `None` where there are only stop words.
    pub tree: Option<QueryTree>,
    /// The distances that removed stop words leave at the left and right edge, to be added to an adjoining
    /// phrase operator: `cat <-> the` has (0, 1), so `cat <-> the <-> dog` becomes `cat <2> dog`. Without a
    /// tree, both are the distance from the first stop word to the last.
    gaps: (u16, u16),
    /// The number of operators.
    nodes: usize,
}

fn too_large() -> SqlError {
    let detail = format!("A query has at most {NODES_MAX} operators and {DEPTH_MAX} levels.");
    SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "tsquery is too large").with_detail(detail)
}

impl TextQuery {
    /// Parses a `tsquery`. With a configuration, each operand is normalized like a document.
    pub fn parse(text: &str, configuration: Option<&Configuration>) -> Result<Self, SqlError> {
        let mut text = ValueText::new("tsquery", text);
        if !text.has_more() {
            return Ok(Self::default());
        }
        let mut parser = QueryParser {
            text,
            configuration,
        };
        let query = parser.operands(1, 0)?;
        match parser.text.has_more() {
            true => Err(parser.text.error()),
            false => Ok(query),
        }
    }

    /// A query of a document's lexemes, as a phrase or joined by AND. Each term copies `weights` and
    /// `is_prefix` from `model`.
    pub fn of(
        document: &str,
        configuration: &Configuration,
        model: &Term,
        is_phrase: bool,
    ) -> Result<Self, SqlError> {
        let (mut query, mut last) = (Self::default(), None);
        configuration.tokens(document, &mut 0, |_, _, lexeme, position| {
            let Some(lexeme) = lexeme else { return Ok(()) };
            let connective = match last.replace(position) {
                Some(last) if is_phrase => Connective::Phrase(position - last),
                _ => Connective::And,
            };
            let term = Self::term(Term { lexeme, ..*model });
            query = std::mem::take(&mut query).join(connective, term)?;
            Ok(())
        })?;
        Ok(query)
    }

    pub fn term(term: Term) -> Self {
        Self {
            tree: Some(QueryTree::Term(term)),
            ..Self::default()
        }
    }

    pub fn negated(self) -> Result<Self, SqlError> {
        if self.nodes >= NODES_MAX {
            return Err(too_large());
        }
        Ok(Self {
            tree: self.tree.map(|tree| QueryTree::Not(Box::new(tree))),
            gaps: self.gaps,
            nodes: self.nodes + 1,
        })
    }

    pub fn join(self, connective: Connective, right: Self) -> Result<Self, SqlError> {
        let nodes = self.nodes + right.nodes + 1;
        if nodes > NODES_MAX {
            return Err(too_large());
        }
        let (left_gaps, right_gaps) = (self.gaps, right.gaps);
        let distance = match connective {
            Connective::Phrase(own) => Some((left_gaps.1 + own + right_gaps.0).min(DISTANCE_MAX)),
            _ => None,
        };
        let (tree, gaps) = match (self.tree, right.tree) {
            (None, None) => {
                let width = distance.unwrap_or(if left_gaps == right_gaps {
                    left_gaps.0
                } else {
                    0
                });
                (None, (width, width))
            }
            (None, right) => (right, (distance.unwrap_or(right_gaps.0), right_gaps.1)),
            (left, None) => (left, (left_gaps.0, distance.unwrap_or(left_gaps.1))),
            (Some(left), Some(right)) => {
                let connective = distance.map_or(connective, Connective::Phrase);
                let pair = QueryTree::Pair(connective, Box::new(left), Box::new(right));
                (
                    Some(pair),
                    distance.map_or((0, 0), |_| (left_gaps.0, right_gaps.1)),
                )
            }
        };
        Ok(Self { tree, gaps, nodes })
    }

    /// Its canonical text.
    pub fn value(&self) -> Datum {
        let mut text = String::new();
        self.tree.iter().for_each(|tree| tree.write(0, &mut text));
        Datum::text(text)
    }

    /// Its binary form: the nodes in prefix order, right operands first. A term begins with the byte 1; an
    /// operator with 2 and its code (1 NOT, 2 AND, 3 OR, 4 phrase).
    pub fn send(&self, out: &mut Vec<u8>) {
        let nodes = || self.tree.iter().flat_map(QueryTree::nodes);
        out.extend((nodes().count() as u32).to_be_bytes());
        for node in nodes() {
            match node {
                QueryTree::Term(term) => {
                    out.extend([1, term.weights, u8::from(term.is_prefix)]);
                    out.extend(term.lexeme.bytes().chain([0]));
                }
                QueryTree::Not(_) => out.extend([2, 1]),
                QueryTree::Pair(Connective::And, ..) => out.extend([2, 2]),
                QueryTree::Pair(Connective::Or, ..) => out.extend([2, 3]),
                QueryTree::Pair(Connective::Phrase(by), ..) => {
                    out.extend([[2, 4], by.to_be_bytes()].concat())
                }
            }
        }
    }

    /// Reads what [`Self::send`] writes.
    pub(super) fn receive(reader: &mut BinaryReader<'_>) -> Result<Self, SqlError> {
        let count = u32::from_be_bytes(reader.take()?) as usize;
        let query = if count == 0 {
            Self::default()
        } else {
            Self::receive_node(reader, 0)?
        };
        let is_whole = query.tree.iter().flat_map(QueryTree::nodes).count() == count;
        is_whole.then_some(query).ok_or_else(incorrect)
    }

    fn receive_node(reader: &mut BinaryReader<'_>, depth: usize) -> Result<Self, SqlError> {
        if depth > NODES_MAX {
            return Err(too_large());
        }
        let operand =
            |reader: &mut BinaryReader<'_>| with_stack(|| Self::receive_node(reader, depth + 1));
        let connective = match reader.take()? {
            [1, weights @ ..16] => {
                let (is_prefix, lexeme) = (reader.take()? != [0], reader.string()?.to_owned());
                check_lexeme(&lexeme)?;
                let term = (!lexeme.is_empty()).then_some(Term {
                    lexeme,
                    weights,
                    is_prefix,
                });
                return term.map(Self::term).ok_or_else(incorrect);
            }
            [2, 1] => return operand(reader)?.negated(),
            [2, 2] => Connective::And,
            [2, 3] => Connective::Or,
            [2, 4] => Connective::phrase(u16::from_be_bytes(reader.take()?).into())?,
            _ => return Err(incorrect()),
        };
        let right = operand(reader)?;
        operand(reader)?.join(connective, right)
    }
}

impl QueryTree {
    /// Its nodes in prefix order, right operands first.
    pub fn nodes(&self) -> impl Iterator<Item = &Self> {
        let mut stack = vec![self];
        std::iter::from_fn(move || {
            let node = stack.pop()?;
            match node {
                Self::Term(_) => {}
                Self::Not(operand) => stack.push(operand),
                Self::Pair(_, left, right) => stack.extend([&**left, &**right]),
            }
            Some(node)
        })
    }

    /// Its terms, from right to left.
    pub fn terms(&self) -> impl Iterator<Item = &Term> {
        self.nodes().filter_map(|node| match node {
            Self::Term(term) => Some(term),
            _ => None,
        })
    }

    /// Writes the query, parenthesizing operators of lower precedence than `precedence_min`.
    fn write(&self, precedence_min: u8, out: &mut String) {
        match self {
            Self::Term(term) => {
                out.push_str(&quoted(&term.lexeme));
                out.extend((term.is_prefix || term.weights != 0).then_some(':'));
                out.extend(term.is_prefix.then_some('*'));
                let weights = WEIGHTS.iter().enumerate().rev();
                out.extend(weights.filter_map(|(n, c)| (term.weights >> n & 1 == 1).then_some(c)));
            }
            Self::Not(operand) => {
                out.push('!');
                operand.write(u8::MAX, out);
            }
            Self::Pair(connective, left, right) => {
                let own = connective.precedence();
                out.extend((own < precedence_min).then_some("( "));
                left.write(own, out);
                match connective {
                    Connective::Or => out.push_str(" | "),
                    Connective::And => out.push_str(" & "),
                    Connective::Phrase(1) => out.push_str(" <-> "),
                    Connective::Phrase(distance) => out.push_str(&format!(" <{distance}> ")),
                }
                right.write(
                    own + u8::from(matches!(connective, Connective::Phrase(_))),
                    out,
                );
                out.extend((own < precedence_min).then_some(" )"));
            }
        }
    }
}

struct QueryParser<'a> {
    text: ValueText<'a>,
    configuration: Option<&'a Configuration>,
}

impl QueryParser<'_> {
    /// Operands with operators of at least this precedence between them.
    fn operands(&mut self, precedence_min: u8, depth: usize) -> Result<TextQuery, SqlError> {
        let mut query = self.operand(depth)?;
        while self.text.has_more() {
            let connective = match precedence_min {
                ..=1 if self.text.eat('|') => Connective::Or,
                ..=2 if self.text.eat('&') => Connective::And,
                ..=3 if self.text.eat('<') => self.phrase()?,
                _ => break,
            };
            query = query.join(
                connective,
                self.operands(connective.precedence() + 1, depth)?,
            )?;
        }
        Ok(query)
    }

    /// Parses the phrase operator after `<`.
    fn phrase(&mut self) -> Result<Connective, SqlError> {
        let distance = if self.text.eat('-') {
            1
        } else {
            self.text.number()?
        };
        let phrase = Connective::phrase(distance.into())?;
        self.text
            .eat('>')
            .then_some(phrase)
            .ok_or_else(|| self.text.error())
    }

    fn operand(&mut self, depth: usize) -> Result<TextQuery, SqlError> {
        if depth > DEPTH_MAX {
            return Err(too_large());
        }
        if self.text.has_more() && self.text.eat('!') {
            return self.operand(depth + 1)?.negated();
        }
        if self.text.eat('(') {
            let inner = self.operands(1, depth + 1)?;
            return self
                .text
                .eat(')')
                .then_some(inner)
                .ok_or_else(|| self.text.error());
        }
        let mut term = Term {
            lexeme: self.text.lexeme(":!&|()<")?,
            ..Term::default()
        };
        if self.text.eat(':') {
            loop {
                match self.text.weight() {
                    Some(weight) => term.weights |= 1 << weight,
                    None if self.text.eat('*') => term.is_prefix = true,
                    None => break,
                }
            }
        }
        match self.configuration {
            Some(configuration) => TextQuery::of(&term.lexeme, configuration, &term, true),
            None => Ok(TextQuery::term(term)),
        }
    }
}
