//! Normalizes statements for `pg_stat_statements` by removing their constants.
//!
//! It works on tokens, where PostgreSQL works on the analyzed tree: statements with the same text share an
//! entry even if `t` resolves to different tables, `t` and `public.t` give separate entries,
//! and NULL, TRUE and FALSE are not constants.

use std::fmt::Write;

use pontoon_base::error::SqlError;
use sqlparser::tokenizer::Token;

use crate::lexer::{Lexed, lex, lex_beginning};

/// Bytes of a statement that [`text`] looks at.
const TEXT_BYTES_MAX: usize = 8 << 10;

/// Words after which a minus is a sign.
const KEYWORDS_BEFORE_OPERAND: [&str; 9] = [
    "select", "where", "and", "or", "between", "when", "then", "else", "to",
];

/// A token, or a constant with its sign.
struct Piece<'t> {
    start: usize,
    end: usize,
    /// `None` for a constant.
    token: Option<&'t Token>,
}

fn is_constant(token: &Token) -> bool {
    matches!(
        token,
        Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::NationalStringLiteral(_)
            | Token::SingleQuotedByteStringLiteral(_)
            | Token::HexStringLiteral(_)
    )
}

fn ends_a_value(token: &Token) -> bool {
    match token {
        Token::Word(word) => {
            word.quote_style.is_some() || !KEYWORDS_BEFORE_OPERAND.contains(&&*word.value)
        }
        Token::RParen | Token::RBracket | Token::Placeholder(_) => true,
        other => is_constant(other),
    }
}

fn pieces(tokens: &[Lexed]) -> impl Iterator<Item = Piece<'_>> {
    let (mut tokens, mut previous) = (tokens.iter().peekable(), None);
    std::iter::from_fn(move || {
        let first = tokens.next()?;
        let is_sign =
            matches!(first.token.token, Token::Minus) && !previous.is_some_and(ends_a_value);
        let number =
            tokens.next_if(|next| is_sign && matches!(next.token.token, Token::Number(..)));
        let last = number.unwrap_or(first);
        previous = Some(&last.token.token);
        Some(Piece {
            start: first.start,
            end: last.end,
            token: previous.filter(|token| !is_constant(token)),
        })
    })
}

/// A hash of the tokens of a statement in `sql`, in which all constants count as equal. It is FNV-1a, which
/// is the same on all nodes and releases.
pub(crate) fn fingerprint(sql: &str, tokens: &[Lexed]) -> i64 {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x100_0000_01b3;
    let add = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(PRIME);
    let hash = pieces(tokens).fold(OFFSET, |hash, piece| {
        let text = match piece.token {
            None => "",
            Some(Token::Word(word)) => &word.value,
            Some(_) => sql.get(piece.start..piece.end).unwrap_or_default(),
        };
        add(text.bytes().fold(hash, add), 0)
    });
    hash.cast_signed()
}

/// Tokenizes one statement and returns its [`fingerprint`].
pub fn fingerprint_of_text(sql: &str) -> Result<i64, SqlError> {
    Ok(fingerprint(sql, &lex(sql)?))
}

/// A statement with `$n` for each constant, numbered after its own parameters. A long one is cut off.
pub fn text(sql: &str) -> String {
    let shown = sql
        .get(..sql.floor_char_boundary(TEXT_BYTES_MAX))
        .unwrap_or_default();
    let tokens = lex_beginning(shown);
    let parameters = tokens.iter().filter_map(|lexed| match &lexed.token.token {
        Token::Placeholder(name) => name.strip_prefix('$')?.parse::<u32>().ok(),
        _ => None,
    });
    let mut number = u64::from(parameters.max().unwrap_or(0));
    let (mut normal, mut copied) = (String::new(), 0);
    for piece in pieces(&tokens) {
        let upto = piece.token.map_or(piece.start, |_| piece.end);
        normal.push_str(shown.get(copied..upto).unwrap_or_default());
        if piece.token.is_none() {
            number += 1;
            // Writing to a string cannot fail.
            let _ = write!(normal, "${number}");
        }
        copied = piece.end;
    }
    if shown.len() < sql.len() {
        normal.push_str(" ...");
    }
    normal
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_ignore_constants_case_and_whitespace() {
        let hash_of = |sql| fingerprint_of_text(sql).unwrap();
        let first = hash_of("UPDATE t SET a = a + 1 WHERE b = 'x'");
        assert_eq!(
            first,
            hash_of("update \"t\"\n set a=a + -2.5 /* c */ where b = $$y$$")
        );
        assert_ne!(first, hash_of("UPDATE t SET a = a - 1 WHERE b = 'x'"));
        assert_ne!(first, hash_of("UPDATE \"T\" SET a = a + 1 WHERE b = 'x'"));
        assert_ne!(hash_of("SELECT a, bc"), hash_of("SELECT ab, c"));
    }

    #[test]
    fn constants_are_replaced_even_in_truncated_text() {
        assert_eq!(
            text("SELECT -1, a-2, $2, E'\\n'"),
            "SELECT $3, a-$4, $2, $5"
        );
        let long = format!("SELECT 1, '{}'", "é".repeat(TEXT_BYTES_MAX));
        assert_eq!(text(&long), "SELECT $1, ...");
    }
}
