//! The tree of subexpressions ("pieces") among which a match is divided.
//!
//! PostgreSQL does not apply greediness per quantifier. A concatenation is split into pieces: adjacent items
//! without captures and with the same greediness form one piece, which matches the longest or shortest text
//! as a whole. Its inner structure never matters, so a piece is either a plain NFA fragment or has child
//! pieces.
//!
//! A subexpression has the greediness of its first quantifier, `{m}` has that of its operand, and an
//! alternation is always greedy.

use std::ops::Range;

use super::error::PatternError;
use super::lexer::Repeat;
use super::parser::{Node, Pattern};
use super::program::{Builder, Fragment, Label, State};

/// The greediness of a subexpression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Preference {
    Longest,
    Shortest,
}

/// The properties of a subexpression that affect the enclosing ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Traits {
    preference: Option<Preference>,
    /// It has both greedy and non-greedy parts.
    mixed: bool,
    captures: bool,
    backrefs: bool,
}

impl Traits {
    /// Whether the part cannot share a piece with its neighbours.
    fn needs_own_piece(self) -> bool {
        self.mixed || self.captures || self.backrefs
    }

    /// The traits of this part and what follows it.
    fn then(self, next: Self) -> Self {
        let clash = self.preference.is_some()
            && next.preference.is_some()
            && self.preference != next.preference;
        Self {
            preference: self.preference.or(next.preference),
            mixed: self.mixed || next.mixed || clash,
            captures: self.captures || next.captures,
            backrefs: self.backrefs || next.backrefs,
        }
    }
}

/// A subexpression that is assigned a part of the match.
#[derive(Debug)]
pub(super) struct Piece {
    pub(super) kind: Kind,
    /// The part of the NFA, between an entry and an exit state, that matches the subexpression.
    pub(super) fragment: Fragment,
    /// It is non-greedy.
    pub(super) shortest: bool,
    /// It has back references, which the NFA only approximates: a match of the fragment may be a false
    /// positive.
    pub(super) has_backrefs: bool,
    /// The numbers of the capturing groups within.
    pub(super) groups: Range<usize>,
}

/// How the text of a piece is divided further.
#[derive(Debug)]
pub(super) enum Kind {
    /// Not at all.
    Plain,
    /// The group of this number captures the text.
    Group(usize, Box<Piece>),
    /// A concatenation of one or more pieces.
    Sequence(Vec<Piece>),
    /// An alternation.
    Either(Vec<Piece>),
    /// Repetitions of one piece.
    Repeat {
        piece: Box<Piece>,
        min: u32,
        max: Option<u32>,
    },
    /// A back reference, repeated `min` to `max` times.
    Backref {
        group: usize,
        min: u32,
        max: Option<u32>,
    },
}

/// A part whose fragment is not in the automaton yet.
struct Draft<'p> {
    traits: Traits,
    groups: Range<usize>,
    kind: DraftKind<'p>,
}

enum DraftKind<'p> {
    Plain(Vec<&'p Node>),
    /// A repeated node whose captures are ignored, with the minimum and maximum count.
    PlainRepeat(&'p Node, u32, Option<u32>),
    Group(usize, Box<Draft<'p>>),
    Sequence(Vec<Draft<'p>>),
    Either(Vec<Draft<'p>>),
    /// A repeated part with captures or back references: its node, its draft, the minimum and maximum count.
    Repeat(&'p Node, Box<Draft<'p>>, u32, Option<u32>),
    /// The group number, the minimum and maximum count.
    Backref(usize, u32, Option<u32>),
}

impl<'p> Draft<'p> {
    fn plain(nodes: Vec<&'p Node>, traits: Traits) -> Self {
        Self {
            traits,
            groups: 0..0,
            kind: DraftKind::Plain(nodes),
        }
    }
}

/// Adds a pattern to the automaton and returns the piece that the whole match belongs to.
pub(super) fn build<'p>(
    pattern: &'p Pattern,
    builder: &mut Builder<'p>,
) -> Result<Piece, PatternError> {
    let entry = builder.state()?;
    add(draft(&pattern.root), entry, builder)
}

fn union(a: &Range<usize>, b: &Range<usize>) -> Range<usize> {
    if a.is_empty() {
        b.clone()
    } else if b.is_empty() {
        a.clone()
    } else {
        a.start.min(b.start)..a.end.max(b.end)
    }
}

fn draft(node: &Node) -> Draft<'_> {
    match node {
        Node::Set(_) | Node::Condition(_) => Draft::plain(vec![node], Traits::default()),
        Node::Sequence(nodes) => sequence(nodes),
        Node::Either(nodes) => either(node, nodes),
        Node::Group(number, inner) => {
            let inner = draft(inner);
            Draft {
                traits: Traits {
                    captures: true,
                    ..inner.traits
                },
                groups: union(&(*number..*number + 1), &inner.groups),
                kind: DraftKind::Group(*number, Box::new(inner)),
            }
        }
        Node::Backref(group) => backref(*group, 1, Some(1), None),
        Node::Repeat(inner, bounds) => repeat(node, inner, *bounds),
    }
}

fn backref<'p>(
    group: usize,
    min: u32,
    max: Option<u32>,
    preferred: Option<Preference>,
) -> Draft<'p> {
    Draft {
        traits: Traits {
            preference: preferred,
            backrefs: true,
            ..Traits::default()
        },
        groups: 0..0,
        kind: DraftKind::Backref(group, min, max),
    }
}

/// Splits a concatenation into pieces.
fn sequence(nodes: &[Node]) -> Draft<'_> {
    let mut pieces: Vec<Draft<'_>> = Vec::new();
    let mut run = Vec::new();
    let mut run_traits = Traits::default();
    for node in nodes {
        let item = draft(node);
        let together = run_traits.then(item.traits);
        if !together.needs_own_piece() {
            run.push(node);
            run_traits = together;
            continue;
        }
        if !run.is_empty() {
            pieces.push(Draft::plain(std::mem::take(&mut run), run_traits));
        }
        run_traits = Traits::default();
        pieces.push(item);
    }
    if !run.is_empty() || pieces.is_empty() {
        pieces.push(Draft::plain(run, run_traits));
    }
    match pieces.pop() {
        Some(only) if pieces.is_empty() => only,
        last => {
            pieces.extend(last);
            let traits = pieces
                .iter()
                .rev()
                .fold(Traits::default(), |next, piece| piece.traits.then(next));
            Draft {
                traits,
                groups: pieces.iter().fold(0..0, |all, p| union(&all, &p.groups)),
                kind: DraftKind::Sequence(pieces),
            }
        }
    }
}

fn either<'p>(node: &'p Node, nodes: &'p [Node]) -> Draft<'p> {
    let branches: Vec<_> = nodes.iter().map(draft).collect();
    let longest = Traits {
        preference: Some(Preference::Longest),
        ..Traits::default()
    };
    let traits = branches
        .iter()
        .fold(longest, |all, branch| all.then(branch.traits));
    if !traits.needs_own_piece() {
        return Draft::plain(vec![node], traits);
    }
    Draft {
        traits,
        groups: branches.iter().fold(0..0, |all, b| union(&all, &b.groups)),
        kind: DraftKind::Either(branches),
    }
}

fn repeat<'p>(node: &'p Node, inner: &'p Node, Repeat { min, max, greedy }: Repeat) -> Draft<'p> {
    if max == Some(0) {
        return Draft::plain(Vec::new(), Traits::default());
    }
    let preferred = greedy.map(|greedy| {
        if greedy {
            Preference::Longest
        } else {
            Preference::Shortest
        }
    });
    if let Node::Backref(group) = inner {
        return backref(*group, min, max, preferred);
    }
    let operand = draft(inner);
    let traits = Traits {
        preference: preferred,
        ..Traits::default()
    }
    .then(operand.traits);
    let meets_preference = preferred.is_none()
        || (!operand.traits.mixed
            && (operand.traits.preference.is_none() || operand.traits.preference == preferred));
    if !traits.needs_own_piece() {
        return Draft::plain(vec![node], traits);
    }
    let groups = operand.groups.clone();
    let kind = if min == 1 && max == Some(1) && meets_preference {
        return Draft { traits, ..operand };
    } else if !operand.traits.captures && !operand.traits.backrefs {
        DraftKind::Plain(vec![node])
    } else if min > 0 && !operand.traits.backrefs {
        // only the last match captures, so those before it are one plain piece
        let before = Draft {
            traits: Traits {
                preference: traits.preference,
                ..Traits::default()
            },
            groups: 0..0,
            kind: DraftKind::PlainRepeat(inner, min - 1, max.map(|max| max - 1)),
        };
        DraftKind::Sequence(vec![before, operand])
    } else {
        DraftKind::Repeat(inner, Box::new(operand), min, max)
    };
    Draft {
        traits,
        groups,
        kind,
    }
}

/// Adds a piece to the NFA, starting at `entry`.
fn add<'p>(
    draft: Draft<'p>,
    entry: State,
    builder: &mut Builder<'p>,
) -> Result<Piece, PatternError> {
    let (kind, exit) = match draft.kind {
        DraftKind::Plain(nodes) => {
            let exit = nodes
                .into_iter()
                .try_fold(entry, |at, node| builder.add(node, at))?;
            (Kind::Plain, exit)
        }
        DraftKind::PlainRepeat(node, min, max) => {
            (Kind::Plain, builder.add_repeated(node, (min, max), entry)?)
        }
        DraftKind::Group(group, inner) => {
            let inner = add(*inner, entry, builder)?;
            let exit = inner.fragment.exit;
            (Kind::Group(group, Box::new(inner)), exit)
        }
        DraftKind::Sequence(parts) => {
            let mut at = entry;
            let mut pieces = Vec::with_capacity(parts.len());
            for part in parts {
                let piece = add(part, at, builder)?;
                at = piece.fragment.exit;
                pieces.push(piece);
            }
            (Kind::Sequence(pieces), at)
        }
        DraftKind::Either(parts) => {
            let exit = builder.state()?;
            let mut pieces = Vec::with_capacity(parts.len());
            for part in parts {
                let start = builder.link_to_new_state(entry, Label::Epsilon)?;
                let piece = add(part, start, builder)?;
                builder.link(piece.fragment.exit, Label::Epsilon, exit);
                pieces.push(piece);
            }
            (Kind::Either(pieces), exit)
        }
        DraftKind::Repeat(node, operand, min, max) => {
            let exit = builder.add_repeated(node, (min, max), entry)?;
            let start = builder.state()?;
            let piece = Box::new(add(*operand, start, builder)?);
            (Kind::Repeat { piece, min, max }, exit)
        }
        DraftKind::Backref(group, min, max) => {
            let exit = builder.add_backref(group, (min, max), entry)?;
            (Kind::Backref { group, min, max }, exit)
        }
    };
    Ok(Piece {
        kind,
        fragment: Fragment { entry, exit },
        shortest: draft.traits.preference == Some(Preference::Shortest),
        has_backrefs: draft.traits.backrefs,
        groups: draft.groups,
    })
}
