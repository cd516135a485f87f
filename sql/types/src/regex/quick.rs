//! Translates a pattern for the `regex` crate, as a fast path.
//!
//! That crate chooses different matches, but agrees on whether one exists and where the first begins, and is
//! faster. Patterns with back references or look-arounds, which it lacks, or with word edges, for which it
//! defines word characters differently, are not translated.

use std::fmt::Write;

use super::char_set::CharSet;
use super::parser::{Condition, Node, Pattern};

/// The longest translation, in bytes; sets are written out in full.
const LENGTH_MAX: usize = 1 << 16;

/// Size limit of the compiled form, in bytes.
const SIZE_MAX: usize = 1 << 20;

/// Compiles a pattern with the `regex` crate; `None` if it has no equivalent or exceeds the limits.
pub(super) fn compile(pattern: &Pattern) -> Option<regex::Regex> {
    let mut translation = String::new();
    write_node(&pattern.root, &pattern.sets, &mut translation)?;
    regex::RegexBuilder::new(&translation)
        .size_limit(SIZE_MAX)
        .build()
        .ok()
}

fn write_node(node: &Node, sets: &[CharSet], out: &mut String) -> Option<()> {
    if out.len() > LENGTH_MAX {
        return None;
    }
    match node {
        Node::Set(set) => write_set(sets.get(*set)?, out)?,
        Node::Condition(condition) => out.push_str(match condition {
            Condition::TextStart => r"\A",
            Condition::TextEnd => r"\z",
            Condition::LineStart => "(?m:^)",
            Condition::LineEnd => "(?m:$)",
            _ => return None,
        }),
        Node::Sequence(nodes) => {
            for node in nodes {
                write_node(node, sets, out)?;
            }
        }
        Node::Either(nodes) => {
            let mut separator = "(?:";
            for node in nodes {
                out.push_str(separator);
                write_node(node, sets, out)?;
                separator = "|";
            }
            out.push(')');
        }
        Node::Group(_, node) => {
            out.push_str("(?:");
            write_node(node, sets, out)?;
            out.push(')');
        }
        Node::Backref(_) => return None,
        Node::Repeat(node, repeat) => {
            out.push_str("(?:");
            write_node(node, sets, out)?;
            let max = repeat.max.map_or(String::new(), |max| max.to_string());
            write!(out, "){{{},{max}}}", repeat.min).ok()?;
        }
    }
    Some(())
}

fn write_set(set: &CharSet, out: &mut String) -> Option<()> {
    if let [(from, to)] = set.ranges()
        && from == to
    {
        out.push_str(&regex::escape(
            char::from_u32(*from)?.encode_utf8(&mut [0; 4]),
        ));
        return Some(());
    }
    out.push('[');
    for (from, to) in set.ranges() {
        // neither end may be half of a surrogate pair
        char::from_u32(*from).and(char::from_u32(*to))?;
        write!(out, r"\x{{{from:x}}}-\x{{{to:x}}}").ok()?;
    }
    out.push(']');
    // the crate has no syntax `[]` for an empty set
    (!set.ranges().is_empty()).then_some(())
}
