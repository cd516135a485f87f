//! `websearch_to_tsquery`: the syntax of web search engines. Words must all occur, `or` separates alternatives,
//! `-` negates, and quotes make a phrase. The parser never reports a syntax error.

use pontoon_base::error::SqlError;
use pontoon_base::interrupt;
use pontoon_types::search::configuration::Configuration;
use pontoon_types::search::query::{Connective, Term, TextQuery};

/// White space, and the operators of `tsquery`, which have no meaning here.
fn is_skipped(c: char) -> bool {
    c.is_whitespace() || "!&|()<".contains(c)
}

/// The text after a leading `or`, if that is a whole word and more follows it.
fn after_or(text: &str) -> Option<&str> {
    let (word, rest) = text.split_at_checked(2)?;
    let mut chars = rest.chars();
    let ends_word = chars
        .next()
        .is_some_and(|c| !pontoon_types::unicode::is_alphanumeric(c) && c != '-' && c != '_');
    (word.eq_ignore_ascii_case("or") && ends_word && !chars.all(char::is_whitespace))
        .then_some(rest)
}

/// Reads a word or a phrase with its negations, and returns it with the rest.
fn operand<'a>(
    text: &'a str,
    configuration: &Configuration,
) -> Result<(TextQuery, &'a str), SqlError> {
    let start = text.trim_start_matches(|c| c == '-' || is_skipped(c));
    let (words, rest) = match start.strip_prefix('"') {
        Some(quoted) => quoted.split_once('"').unwrap_or((quoted, "")),
        None => {
            let mut chars = start.char_indices().skip(1);
            let end = chars.find(|(_, c)| is_skipped(*c) || matches!(c, '"' | ':'));
            start.split_at(end.map_or(start.len(), |(at, _)| at))
        }
    };
    let query = TextQuery::of(words, configuration, &Term::default(), true)?;
    let mut negations = text.strip_suffix(start).unwrap_or_default().matches('-');
    Ok((negations.try_fold(query, |query, _| query.negated())?, rest))
}

pub(super) fn parse(mut text: &str, configuration: &Configuration) -> Result<TextQuery, SqlError> {
    let (mut alternatives, mut required) = (TextQuery::default(), TextQuery::default());
    while !text.is_empty() {
        interrupt::check()?;
        let (query, rest) = operand(text, configuration)?;
        required = required.join(Connective::And, query)?;
        text = rest.trim_start_matches(is_skipped);
        if let Some(rest) = after_or(text) {
            alternatives = alternatives.join(Connective::Or, std::mem::take(&mut required))?;
            text = rest;
        }
    }
    alternatives.join(Connective::Or, required)
}
