//! The CSV form for spreadsheets, in which text stays text.
//!
//! A spreadsheet ignores the quotes of CSV: it drops leading zeros, rounds long numbers, turns `SEPT2` into a
//! date and evaluates `=1+1`. So such a text is written as a formula that consists of string literals,
//! `="007"`, whose value is the text.
//!
//! Invariant: `unwrap_formula(&formula(text))` is `text`, and every text that starts with `=` is wrapped.

/// Excel's limit for one string literal is 255 UTF-16 units.
const LITERAL_CHARS_MAX: usize = 125;
/// A longer text that starts with a letter is no date and no amount of money.
const CONVERTIBLE_BYTES_MAX: usize = 40;
/// The significant digits that a spreadsheet keeps of a number.
pub(super) const DIGITS_MAX: usize = 15;

/// The words that spreadsheets of several languages read as truth values, each true one before its false one.
const TRUTH_WORDS: [[&str; 2]; 8] = [
    ["true", "false"],
    ["wahr", "falsch"],
    ["vrai", "faux"],
    ["verdadero", "falso"],
    ["verdadeiro", "falso"],
    ["vero", "falso"],
    ["waar", "onwaar"],
    ["истина", "ложь"],
];

/// The labels of a row of sums.
const TOTAL_LABELS: [&str; 17] = [
    "total",
    "totals",
    "grand total",
    "sum",
    "summe",
    "gesamt",
    "gesamtergebnis",
    "totale",
    "totaal",
    "total général",
    "suma",
    "summa",
    "razem",
    "итого",
    "合计",
    "合計",
    "합계",
];

/// The truth value that a spreadsheet writes as this word.
pub(super) fn truth_value(text: &str) -> Option<bool> {
    let word = text.trim().to_lowercase();
    let pair = TRUTH_WORDS
        .iter()
        .find(|pair| pair.contains(&word.as_str()));
    pair.map(|[of_true, _]| *of_true == word)
}

/// Whether the text labels a row of sums.
pub(super) fn is_total_label(text: &str) -> bool {
    TOTAL_LABELS.contains(&text.trim_end_matches([':', ' ']).to_lowercase().as_str())
}

/// Whether a spreadsheet, or an import, might take the text for something else.
pub(super) fn needs_formula(text: &str) -> bool {
    match text.chars().next() {
        None | Some('{' | '[' | '<') => false,
        Some(first) if first.is_alphabetic() => {
            text.len() <= CONVERTIBLE_BYTES_MAX
                && (text.contains(char::is_numeric)
                    || truth_value(text).is_some()
                    || is_total_label(text))
        }
        Some(_) => true,
    }
}

/// The formula whose value is the text.
pub(super) fn formula(text: &str) -> String {
    let mut formula = String::from("=\"");
    for (at, character) in text.chars().enumerate() {
        if at > 0 && at % LITERAL_CHARS_MAX == 0 {
            formula.push_str("\"&\"");
        }
        if character == '"' {
            formula.push('"');
        }
        formula.push(character);
    }
    formula + "\""
}

/// The value of a formula that only joins string literals.
pub(super) fn unwrap_formula(formula: &str) -> Option<String> {
    let (mut rest, mut text) = (formula.strip_prefix("=\"")?, String::new());
    loop {
        let (literal, after) = rest.split_once('"')?;
        text.push_str(literal);
        rest = match after.strip_prefix('"') {
            Some(more) => {
                text.push('"');
                more
            }
            None if after.is_empty() => return Some(text),
            None => after.strip_prefix("&\"")?,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_a_spreadsheet_converts_is_wrapped_and_comes_back() {
        let long = "=\"é\"&".repeat(100);
        for text in [
            "007",
            "4111111111111111",
            "=1+1",
            "+1",
            "-x",
            "@a",
            "\t=1",
            " 1",
            "SEPT2",
            "1/2",
            "TRUE",
            "'a",
            "#N/A",
            "=\"a\"",
            "\"",
            &long,
        ] {
            assert!(needs_formula(text), "{text}");
            assert_eq!(unwrap_formula(&formula(text)).unwrap(), text);
        }
        assert_eq!(formula("007"), "=\"007\"");
        assert!(!needs_formula("Ann") && !needs_formula("") && !needs_formula("{1,2}"));
    }

    #[test]
    fn any_other_formula_is_not_unwrapped() {
        for formula in ["=A1", "=\"a\"&A1", "=\"a", "=\"a\"+\"b\""] {
            assert_eq!(unwrap_formula(formula), None, "{formula}");
        }
    }
}
