//! Divides a match among the repetitions of a piece (subexpression); the last one's captures are kept.
//!
//! Each repetition follows the piece's greediness. In a non-empty text, none is empty unless the minimum
//! count requires it.

use pontoon_base::error::SqlError;

use super::automaton::Direction;
use super::divide::{Groups, clear, divide, matches_exactly, preferred_end};
use super::piece::Piece;
use super::positions::Positions;
use super::scan::{Scanner, Starts};

/// Divides the text from `from` to `to` among `min` to `max` matches of a piece; false if that is impossible.
pub(super) fn repeat(
    scanner: &mut Scanner<'_>,
    piece: &Piece,
    (min, max): (u32, Option<u32>),
    (from, to): (usize, usize),
    groups: &mut Groups,
) -> Result<bool, SqlError> {
    clear(piece, groups);
    if from == to && min == 0 {
        // a greedy piece prefers one empty repetition to none, so its groups capture the empty text
        if !piece.shortest
            && matches_exactly(scanner, piece, (from, to))?
            && !divide(scanner, piece, (from, to), groups)?
        {
            clear(piece, groups);
        }
        return Ok(true);
    }
    if piece.has_backrefs || min > 0 {
        return search(scanner, piece, (min, max), (from, to), groups);
    }
    let last = last_start(scanner, piece, max, (from, to))?;
    divide(scanner, piece, (last, to), groups)
}

/// Where the last of the repetitions begins, for a piece without back references.
fn last_start(
    scanner: &mut Scanner<'_>,
    piece: &Piece,
    max: Option<u32>,
    (from, to): (usize, usize),
) -> Result<usize, SqlError> {
    // `reach[n]`: the positions from which at most `n` repetitions reach `to`. The last entry also covers
    // higher counts; without `max`, a single chained scan computes it.
    let mut reach = vec![Positions::new(from, to)];
    if let Some(end) = reach.first_mut() {
        end.insert(to);
    }
    for _ in 1..max.unwrap_or(2) {
        let Some(next) = reach.last() else { break };
        let mut more = next.clone();
        let starts = match max {
            Some(_) => Starts::At(next),
            None => Starts::Chained(&mut more),
        };
        let mut found = Vec::new();
        scanner.run(
            piece.fragment,
            Direction::Backward,
            starts,
            to,
            from,
            |at| {
                found.push(at);
                false
            },
        )?;
        found.into_iter().for_each(|at| more.insert(at));
        if more == *next {
            break;
        }
        reach.push(more);
    }
    let mut left = max.map_or(usize::MAX, |max| max as usize);
    let mut start = from;
    while left > 1 {
        left -= 1;
        let Some(allowed) = reach.get(left.min(reach.len() - 1)) else {
            break;
        };
        let fits = |end| end > start && allowed.contains(end);
        match preferred_end(scanner, piece, (start, to), None, fits)? {
            Some(end) if end < to => start = end,
            _ => break,
        }
    }
    Ok(start)
}

/// Backtracks over the end of each repetition.
fn search(
    scanner: &mut Scanner<'_>,
    piece: &Piece,
    (min, max): (u32, Option<u32>),
    (from, to): (usize, usize),
    groups: &mut Groups,
) -> Result<bool, SqlError> {
    let min = min.max(1) as usize;
    let max = max.map_or(usize::MAX, |max| max as usize);
    // for each repetition so far: its begin, and the end last tried for it
    let mut chosen_spans: Vec<(usize, Option<usize>)> = vec![(from, None)];
    while let Some((begin, tried)) = chosen_spans.last().copied() {
        let number = chosen_spans.len();
        let missing = min.saturating_sub(number);
        let rest = scanner.text().get(begin..to).unwrap_or_default();
        let may_be_empty = missing >= rest.chars().take(missing + 1).count();
        let fits = |end| (end > begin || may_be_empty) && (end < to || number >= min);
        let Some(end) = preferred_end(scanner, piece, (begin, to), tried, fits)? else {
            chosen_spans.pop();
            continue;
        };
        if let Some(place) = chosen_spans.last_mut() {
            place.1 = Some(end);
        }
        clear(piece, groups);
        if divide(scanner, piece, (begin, end), groups)? {
            if end == to {
                return Ok(true);
            }
            if number < max {
                chosen_spans.push((end, None));
            }
        }
    }
    Ok(false)
}
