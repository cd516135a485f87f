//! `quote_all_identifiers` for printed definitions. In those, keywords are in upper case, except within the names of
//! types, and a name that is not in lower case already has quotes.

use pontoon_base::keywords::quoted;
use pontoon_parse::lexer::lex_beginning;

const INTERVAL_FIELDS: [&str; 6] = ["year", "month", "day", "hour", "minute", "second"];

/// Whether a word that could be a name is syntax, between these tokens.
fn is_syntax([second_before, before]: [&str; 2], word: &str, after: &str) -> bool {
    matches!(
        (before, word),
        ("character" | "bit", "varying") | ("time", "zone")
    ) || matches!((word, after), ("double", "precision") | ("without", "time"))
        || (INTERVAL_FIELDS.contains(&word)
            && (matches!(before, "interval" | "to") || before.ends_with('\'')))
        || (second_before, before) == ("EXTRACT", "(")
}

/// A definition with quotes around every name.
pub(crate) fn with_all_quoted(definition: &str) -> String {
    let tokens = lex_beginning(definition);
    let text = |at: usize| {
        tokens
            .get(at)
            .and_then(|own| definition.get(own.start..own.end))
            .unwrap_or_default()
    };
    let (mut out, mut copied) = (String::new(), 0);
    for (at, token) in tokens.iter().enumerate() {
        let word = text(at);
        if quoted(word) == word
            && !is_syntax(
                [2, 1].map(|back| text(at.wrapping_sub(back))),
                word,
                text(at + 1),
            )
        {
            out.extend([
                definition.get(copied..token.start).unwrap_or_default(),
                "\"",
                word,
                "\"",
            ]);
            copied = token.end;
        }
    }
    out + definition.get(copied..).unwrap_or_default()
}
