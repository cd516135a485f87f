//! The pattern types of the extension ltree, which are held as their text: `lquery` matches a whole path, and
//! `ltxtquery` tests for labels anywhere in it.

use std::fmt::{self, Display};
use std::str::FromStr;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::{self, InterruptCounter};

use super::boolean_query::BooleanQuery;
use crate::body::DatumResult;
use crate::case::{is_of_word, lower};
use crate::io::binary;
use crate::other::utf8;
use crate::{Oid, OtherValue, TypeOps};

/// Maximum number of labels in a path, and of items in an `lquery`.
pub(super) const LABELS_MAX: usize = 65_535;
pub(super) const LABEL_CHARS_MAX: usize = 255;

pub(crate) const LQUERY: TypeOps = TypeOps {
    oid: Oid(0x300a_0004),
    input: parse_lquery,
    receive: |bytes| parse_lquery(receive_text(bytes)?),
    output: utf8,
    send: send_text,
};

pub(crate) const LTXTQUERY: TypeOps = TypeOps {
    oid: Oid(0x300a_0006),
    input: parse_ltxtquery,
    receive: |bytes| parse_ltxtquery(receive_text(bytes)?),
    ..LQUERY
};

/// The binary format of the extension's types is the version 1 and the text.
pub(super) fn send_text(text: &[u8]) -> Option<Vec<u8>> {
    Some([&[1], text].concat())
}

pub(super) fn receive_text(bytes: &[u8]) -> Result<&str, SqlError> {
    binary::text(bytes.strip_prefix(&[1]).ok_or_else(binary::incorrect)?)
}

/// Whether a label may contain the character.
pub(crate) fn is_of_label(c: char) -> bool {
    is_of_word(c) || c == '_'
}

/// A label with its modifiers.
struct LabelPattern {
    text: String,
    /// `%`: each of its words, which underscores separate, must match some word of the label.
    by_words: bool,
    /// `@`
    ignores_case: bool,
    /// `*`
    is_prefix: bool,
}

impl FromStr for LabelPattern {
    type Err = ();

    fn from_str(written: &str) -> Result<Self, ()> {
        let text = written.trim_end_matches(['%', '@', '*']);
        if !(1..=LABEL_CHARS_MAX).contains(&text.chars().count()) || !text.chars().all(is_of_label)
        {
            return Err(());
        }
        let [by_words, ignores_case, is_prefix] = ['%', '@', '*'].map(|c| written.contains(c));
        Ok(Self {
            text: text.to_owned(),
            by_words,
            ignores_case,
            is_prefix,
        })
    }
}

impl Display for LabelPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            (true, &*self.text),
            (self.by_words, "%"),
            (self.ignores_case, "@"),
            (self.is_prefix, "*"),
        ];
        parts
            .iter()
            .filter(|(is_set, _)| *is_set)
            .try_for_each(|(_, part)| f.write_str(part))
    }
}

impl LabelPattern {
    fn matches(&self, label: &str) -> bool {
        let fits =
            |own: &str, other: &str| other == own || self.is_prefix && other.starts_with(own);
        let matches = |own: &str, label: &str| match self.by_words {
            true => own
                .split('_')
                .all(|own| own.is_empty() || label.split('_').any(|word| fits(own, word))),
            false => fits(own, label),
        };
        match self.ignores_case {
            true => matches(&lower(&self.text), &lower(label)),
            false => matches(&self.text, label),
        }
    }
}

/// An item of an `lquery`.
struct PathItem {
    /// Empty for `*`.
    alternatives: Vec<LabelPattern>,
    is_negated: bool,
    /// The least and the greatest number of labels, if they are written.
    quantifier: Option<(usize, usize)>,
}

impl PathItem {
    fn parse(text: &str) -> Option<Self> {
        let bound = |digits: &str, omitted| match digits {
            "" => Some(omitted),
            _ => digits
                .parse()
                .ok()
                .filter(|n| *n <= LABELS_MAX && !digits.starts_with('+')),
        };
        let (text, quantifier) = match text.split_once('{') {
            Some((text, braced)) => {
                let braced = braced.strip_suffix('}').filter(|inner| !inner.is_empty())?;
                let (least, most) = braced.split_once(',').unwrap_or((braced, braced));
                let (least, most) = (bound(least, 0)?, bound(most, LABELS_MAX)?);
                (text, Some((least <= most).then_some((least, most))?))
            }
            None => (text, None),
        };
        let labels = text
            .strip_prefix('!')
            .unwrap_or(text)
            .split('|')
            .filter(|_| text != "*");
        Some(Self {
            alternatives: labels
                .map(|label| label.parse().ok())
                .collect::<Option<_>>()?,
            is_negated: text.starts_with('!'),
            quantifier,
        })
    }

    fn text(&self) -> String {
        let labels: Vec<String> = self.alternatives.iter().map(ToString::to_string).collect();
        let head = match (labels.is_empty(), self.is_negated) {
            (true, _) => "*".to_owned(),
            (_, true) => format!("!{}", labels.join("|")),
            _ => labels.join("|"),
        };
        match self.quantifier {
            None => head,
            Some((0, LABELS_MAX)) if labels.is_empty() => head,
            Some((least, most)) if least == most => format!("{head}{{{least}}}"),
            Some((0, LABELS_MAX)) => format!("{head}{{,}}"),
            Some((0, most)) => format!("{head}{{,{most}}}"),
            Some((least, LABELS_MAX)) => format!("{head}{{{least},}}"),
            Some((least, most)) => format!("{head}{{{least},{most}}}"),
        }
    }

    fn matches(&self, label: &str) -> bool {
        self.alternatives.is_empty()
            || self.alternatives.iter().any(|own| own.matches(label)) != self.is_negated
    }
}

fn path_items(text: &str) -> Result<Vec<PathItem>, SqlError> {
    if text.split('.').nth(LABELS_MAX).is_some() {
        let message = format!("number of lquery items exceeds the maximum allowed ({LABELS_MAX})");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let invalid = |item| {
        let error = SqlError::new(SqlState::SYNTAX_ERROR, "lquery syntax error");
        error.with_detail(format!("The item \"{item}\" is invalid."))
    };
    text.split('.')
        .map(|item| PathItem::parse(item).ok_or_else(|| invalid(item)))
        .collect()
}

fn parse_lquery(text: &str) -> DatumResult {
    let items: Vec<String> = path_items(text)?.iter().map(PathItem::text).collect();
    Ok(OtherValue::datum(LQUERY.oid, items.join(".").as_bytes()))
}

fn parse_ltxtquery(text: &str) -> DatumResult {
    let text = BooleanQuery::<LabelPattern>::parse(text)?.text();
    Ok(OtherValue::datum(LTXTQUERY.oid, text.as_bytes()))
}

/// `path ~ lquery`, without backtracking.
pub fn matches_lquery(path: &str, query: &str) -> Result<bool, SqlError> {
    let labels: Vec<&str> = path.split_terminator('.').collect();
    // The lengths of the prefixes of the path that the items so far match, ascending.
    let (mut lengths, mut steps) = (vec![0], InterruptCounter::default());
    for item in path_items(query)? {
        let unquantified = if item.alternatives.is_empty() {
            (0, LABELS_MAX)
        } else {
            (1, 1)
        };
        let (least, most) = item.quantifier.unwrap_or(unquantified);
        // The item matches all labels from the current start to before `end`.
        let (mut next, mut end) = (Vec::new(), 0);
        for start in lengths {
            steps.step()?;
            end = end.max(start);
            while end < start + most && labels.get(end).is_some_and(|label| item.matches(label)) {
                steps.steps(1 + item.alternatives.len())?;
                end += 1;
            }
            let first_new = next.last().map_or(0, |last| last + 1);
            next.extend((start + least).max(first_new)..=end);
        }
        lengths = next;
    }
    Ok(lengths.last() == Some(&labels.len()))
}

/// `path @ ltxtquery`.
pub fn matches_ltxtquery(path: &str, query: &str) -> Result<bool, SqlError> {
    interrupt::check()?;
    let query = BooleanQuery::<LabelPattern>::parse(query)?;
    Ok(query.holds(&|pattern| {
        path.split_terminator('.')
            .any(|label| pattern.matches(label))
    }))
}
