//! Bracket expressions: `[a-z]`, `[^[:digit:]_]`, `[[.hyphen.]]`.

use super::char_set::CharSet;
use super::class::{both_cases, collating_element, named_class};
use super::error::PatternError;
use super::escape::Escaped;
use super::lexer::Lexer;
use super::options::Syntax;

/// Maximum size of a range that is expanded for case-insensitive matching.
const CASED_RANGE_MAX: u32 = 100_000;

/// An item in the brackets: a character, which may be an end of a range, or a class, which may not.
enum Part {
    Char(u32),
    Set(CharSet),
}

/// Parses a bracket expression after its `[`.
pub(super) fn parse(lexer: &mut Lexer<'_>) -> Result<CharSet, PatternError> {
    let negative = lexer.eat('^');
    let mut ranges = Vec::new();
    let mut first = true;
    loop {
        if lexer.peek(0) == Some(']') && !first {
            lexer.take();
            break;
        }
        // a dash is literal only first, last, or as the upper end of a range
        let is_stray_dash = lexer.peek(0) == Some('-') && !first && lexer.peek(1) != Some(']');
        if is_stray_dash {
            return Err(PatternError::Range);
        }
        match part(lexer)? {
            Part::Set(set) => ranges.extend_from_slice(set.ranges()),
            Part::Char(from) => {
                let range = lexer.peek(0) == Some('-') && lexer.peek(1) != Some(']');
                let to = if range {
                    lexer.take();
                    match part(lexer)? {
                        Part::Char(to) => to,
                        Part::Set(_) => return Err(PatternError::Range),
                    }
                } else {
                    from
                };
                add(lexer, from, to, &mut ranges)?;
            }
        }
        first = false;
    }
    let set = CharSet::new(ranges);
    Ok(match (negative, lexer.options.newline_stops) {
        (false, _) => set,
        (true, false) => set.complement(),
        (true, true) => set.complement().without(u32::from('\n')),
    })
}

/// Adds a range, in upper and lower case if matching is case-insensitive.
fn add(
    lexer: &mut Lexer<'_>,
    from: u32,
    to: u32,
    ranges: &mut Vec<(u32, u32)>,
) -> Result<(), PatternError> {
    if from > to {
        // an error in the next token takes precedence
        if matches!(lexer.peek(0), None | Some('\\')) {
            part(lexer)?;
        }
        return Err(PatternError::Range);
    }
    if !lexer.options.insensitive {
        ranges.push((from, to));
    } else if from == to {
        ranges.extend(both_cases(from).map(|c| (c, c)));
    } else {
        if to - from > CASED_RANGE_MAX {
            return Err(PatternError::TooComplex);
        }
        ranges.push((from, to));
        ranges.extend((from..=to).flat_map(both_cases).map(|c| (c, c)));
    }
    Ok(())
}

fn part(lexer: &mut Lexer<'_>) -> Result<Part, PatternError> {
    let c = lexer.take().ok_or(PatternError::Brackets)?;
    match c {
        '\\' if lexer.options.syntax == Syntax::Advanced => match lexer.character_escape()? {
            Escaped::Char(c) => Ok(Part::Char(c)),
            Escaped::Class(set) => Ok(Part::Set(set)),
            Escaped::Backref(_) => Err(PatternError::Escape),
        },
        '[' => match lexer.peek(0) {
            Some(kind @ ('.' | '=' | ':')) => {
                lexer.take();
                named_part(lexer, kind)
            }
            Some(_) => Ok(Part::Char(u32::from(c))),
            None => Err(PatternError::Brackets),
        },
        c => Ok(Part::Char(u32::from(c))),
    }
}

/// Parses `[.name.]`, `[=name=]` or `[:name:]` after its first two characters.
fn named_part(lexer: &mut Lexer<'_>, kind: char) -> Result<Part, PatternError> {
    let mut name = Vec::new();
    while !(lexer.peek(0) == Some(kind) && lexer.peek(1) == Some(']')) {
        name.push(lexer.take().ok_or(PatternError::Brackets)?);
    }
    lexer.take();
    lexer.take();
    if kind == ':' {
        let name: String = name.into_iter().collect();
        let name = match name.as_str() {
            "upper" | "lower" if lexer.options.insensitive => "alpha",
            name => name,
        };
        return Ok(Part::Set(
            named_class(name).ok_or(PatternError::Class)?.clone(),
        ));
    }
    let c = collating_element(&name).ok_or(PatternError::CollatingElement)?;
    Ok(if kind == '.' {
        Part::Char(c)
    } else if lexer.options.insensitive {
        Part::Set(CharSet::new(both_cases(c).map(|c| (c, c)).to_vec()))
    } else {
        Part::Set(CharSet::one(c))
    })
}
