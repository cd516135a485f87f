//! Computes capture groups by dividing a match among the pieces (subexpressions) of a pattern.
//!
//! Each piece takes the longest or shortest text, by its greediness, that still lets the following pieces
//! match the rest. Without back references the first choice is final, and each piece is scanned a fixed
//! number of times. With them a choice may fail later, which causes backtracking.

use pontoon_base::error::SqlError;

use super::automaton::Direction;
use super::piece::{Kind, Piece};
use super::positions::Positions;
use super::repeat::repeat;
use super::scan::{Scanner, Starts};
use crate::case::lower_char;

/// The start and end byte offsets of each capture, by group number; entry 0 is the whole match.
pub type Groups = Vec<Option<(usize, usize)>>;

/// Divides the text from `from` to `to`, which the piece's NFA fragment matches. False if a back reference
/// fails to match.
pub(super) fn divide(
    scanner: &mut Scanner<'_>,
    piece: &Piece,
    (from, to): (usize, usize),
    groups: &mut Groups,
) -> Result<bool, SqlError> {
    match &piece.kind {
        Kind::Plain => Ok(true),
        Kind::Group(number, inner) => {
            let matched = divide(scanner, inner, (from, to), groups)?;
            if matched && let Some(group) = groups.get_mut(*number) {
                *group = Some((from, to));
            }
            Ok(matched)
        }
        Kind::Sequence(pieces) => sequence(scanner, pieces, (from, to), groups),
        Kind::Either(pieces) => {
            for piece in pieces {
                if matches_exactly(scanner, piece, (from, to))?
                    && divide(scanner, piece, (from, to), groups)?
                {
                    return Ok(true);
                }
            }
            Ok(false)
        }
        Kind::Repeat {
            piece: inner,
            min,
            max,
        } => repeat(scanner, inner, (*min, *max), (from, to), groups),
        Kind::Backref { group, min, max } => {
            let text = scanner.text();
            let captured = groups.get(*group).copied().flatten();
            let captured = captured.and_then(|(from, to)| text.get(from..to));
            Ok(match (captured, text.get(from..to)) {
                (Some(captured), Some(text)) => {
                    repeats(captured, text, (*min, *max), scanner.insensitive())
                }
                _ => false,
            })
        }
    }
}

/// Whether `text` is `part` repeated `min` to `max` times.
fn repeats(part: &str, text: &str, (min, max): (u32, Option<u32>), insensitive: bool) -> bool {
    if part.is_empty() || text.is_empty() {
        return text.is_empty() && (part.is_empty() || min == 0);
    }
    let same = |a: char, b: char| a == b || insensitive && lower_char(a) == lower_char(b);
    let mut rest = text.chars();
    let mut count = 0;
    while !rest.as_str().is_empty() {
        if !part
            .chars()
            .all(|c| rest.next().is_some_and(|d| same(c, d)))
        {
            return false;
        }
        count += 1;
    }
    count >= min as usize && max.is_none_or(|max| count <= max as usize)
}

/// Whether the piece's fragment matches a text as a whole.
pub(super) fn matches_exactly(
    scanner: &mut Scanner<'_>,
    piece: &Piece,
    (from, to): (usize, usize),
) -> Result<bool, SqlError> {
    let mut matches = false;
    let (direction, starts) = (Direction::Forward, Starts::Here);
    scanner.run(piece.fragment, direction, starts, from, to, |at| {
        matches = at == to;
        matches
    })?;
    Ok(matches)
}

/// The end of the longest or shortest match (by greediness) of a piece that begins at `from`, among the ends
/// that satisfy `fits`. `tried` is an earlier result that the caller rejects: the next best end is returned.
pub(super) fn preferred_end(
    scanner: &mut Scanner<'_>,
    piece: &Piece,
    (from, to): (usize, usize),
    tried: Option<usize>,
    fits: impl Fn(usize) -> bool,
) -> Result<Option<usize>, SqlError> {
    let shortest = piece.shortest;
    let (after, to) = match tried {
        Some(tried) if shortest => (tried + 1, to),
        // a greedy piece now has to end at least one character earlier
        Some(tried) if tried > from => (from, scanner.before(tried)),
        Some(_) => return Ok(None),
        None => (from, to),
    };
    let mut end = None;
    let (direction, starts) = (Direction::Forward, Starts::Here);
    scanner.run(piece.fragment, direction, starts, from, to, |at| {
        if at >= after && fits(at) {
            end = Some(at);
        }
        shortest && end.is_some()
    })?;
    Ok(end)
}

/// Clears the captures of a piece.
pub(super) fn clear(piece: &Piece, groups: &mut Groups) {
    if let Some(groups) = groups.get_mut(piece.groups.clone()) {
        groups.fill(None);
    }
}

/// For each piece, last first: the positions from which the following pieces match up to `to`.
fn suffix_starts(
    scanner: &mut Scanner<'_>,
    pieces: &[Piece],
    (from, to): (usize, usize),
) -> Result<Vec<Positions>, SqlError> {
    let mut suffix_starts = Vec::with_capacity(pieces.len());
    let mut next = Positions::new(from, to);
    next.insert(to);
    for piece in pieces.iter().skip(1).rev() {
        let mut rest = Positions::new(from, to);
        let (direction, starts) = (Direction::Backward, Starts::At(&next));
        scanner.run(piece.fragment, direction, starts, to, from, |at| {
            rest.insert(at);
            false
        })?;
        suffix_starts.push(std::mem::replace(&mut next, rest));
    }
    suffix_starts.push(next);
    Ok(suffix_starts)
}

/// Divides a text among the pieces of a concatenation; false if no division satisfies the back references.
fn sequence(
    scanner: &mut Scanner<'_>,
    pieces: &[Piece],
    (from, to): (usize, usize),
    groups: &mut Groups,
) -> Result<bool, SqlError> {
    let suffix_starts = suffix_starts(scanner, pieces, (from, to))?;
    // for each piece so far: its begin, and the end last tried for it
    let mut chosen_spans: Vec<(usize, Option<usize>)> = vec![(from, None)];
    while let Some((begin, tried)) = chosen_spans.last().copied() {
        let at = chosen_spans.len() - 1;
        for piece in pieces.get(at..).unwrap_or_default() {
            clear(piece, groups);
        }
        let (Some(piece), Some(rest)) = (pieces.get(at), suffix_starts.get(pieces.len() - 1 - at))
        else {
            return Ok(true);
        };
        let end = preferred_end(scanner, piece, (begin, to), tried, |end| rest.contains(end))?;
        let Some(end) = end else {
            chosen_spans.pop();
            continue;
        };
        if let Some(place) = chosen_spans.last_mut() {
            place.1 = Some(end);
        }
        if divide(scanner, piece, (begin, end), groups)? {
            if chosen_spans.len() == pieces.len() {
                return Ok(true);
            }
            chosen_spans.push((end, None));
        }
    }
    Ok(false)
}
