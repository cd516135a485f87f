//! Finds a piece of syntax in stored SQL. String constants, quoted names and comments never match.

use pontoon_parse::lexer::lex_beginning;
use sqlparser::tokenizer::Token;

/// Whether `sql` has the tokens of `syntax` in a row, however they are spaced.
pub fn has_syntax(sql: &str, syntax: &str) -> bool {
    let tokens = |text| {
        Vec::<Token>::from_iter(
            lex_beginning(text)
                .into_iter()
                .map(|lexed| lexed.token.token),
        )
    };
    let wanted = tokens(syntax);
    !wanted.is_empty()
        && tokens(sql)
            .windows(wanted.len())
            .any(|found| found == wanted)
}

#[cfg(test)]
mod tests {
    use super::has_syntax;

    #[test]
    fn only_tokens_match() {
        assert!(has_syntax("SELECT (f(x)) . * FROM t", ").*"));
        assert!(has_syntax("SELECT a FROM t Group\n  BY a", "group by"));
        assert!(!has_syntax("SELECT a ~ '^(a|b).*' FROM t", ").*"));
        assert!(!has_syntax(
            "SELECT \"group\" by /* group by */",
            "group by"
        ));
    }
}
