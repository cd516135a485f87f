//! Pretty-prints an expression by removing the parentheses that PostgreSQL omits in pretty mode (used by
//! psql's `\d`).
//!
//! The input is canonical text, the form in which the catalog stores expressions: every operation is in
//! parentheses. Each pair is kept or dropped depending on its content and context, following `isSimpleNode`
//! in PostgreSQL's `ruleutils.c`.

use pontoon_parse::lexer::lex_beginning;

/// A piece of canonical text.
#[derive(Debug)]
enum Token<'a> {
    Word(&'a str),
    /// Tokens that do not affect precedence: digits, strings, quoted identifiers, commas, colons.
    Other(&'a str),
    Operator(&'a str),
    Space,
    Group {
        open: char,
        inside: Vec<Token<'a>>,
    },
}

/// The kind of expression inside a pair of parentheses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    And,
    Or,
    Not,
    /// `IS NULL`, `IS DISTINCT FROM` ...
    Test,
    /// A binary operator, with its character if it is a single-character arithmetic one.
    Binary(Option<char>),
    /// An operator with one operand.
    Unary,
    /// An operator with ANY or ALL, or with a schema; AT TIME ZONE; COLLATE.
    Other,
    /// No operator: a column, a constant, a call, a cast, a CASE.
    Plain,
}

/// The context of a pair of parentheses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Place {
    /// Not an operand: the whole expression, arguments, elements, parts of CASE.
    Free,
    /// Before `::`.
    Cast,
    /// Before `[` or the name of a field.
    Subscript,
    /// An operand of an operation of kind `of`; `left` if it is the first of a binary operator.
    Operand { of: Kind, left: bool },
}

/// The pretty form of a canonical expression.
pub fn pretty(expr: &str) -> String {
    pontoon_base::stack::with_stack(|| {
        let mut rest = expr;
        let tokens = tokens(&mut rest);
        let mut out = String::with_capacity(expr.len());
        print(&tokens, &mut out);
        out
    })
}

/// A canonical expression with each part of a CASE on its own line. A text with a query has its layout already.
pub(crate) fn with_case_lines(expr: &str) -> String {
    let (mut out, mut copied, mut depth) = (String::new(), 0, 0_usize);
    for lexed in lex_beginning(if expr.contains("CASE ") { expr } else { "" }) {
        let word = expr.get(lexed.start..lexed.end).unwrap_or_default();
        let levels;
        (levels, depth) = match word {
            "CASE" => (depth, depth + 1),
            "WHEN" | "ELSE" => (depth, depth),
            "END" => (depth.saturating_sub(1), depth.saturating_sub(1)),
            _ if ["select", "values"]
                .iter()
                .any(|own| word.eq_ignore_ascii_case(own)) =>
            {
                return expr.to_owned();
            }
            _ => continue,
        };
        out.push_str(expr.get(copied..lexed.start).unwrap_or_default().trim_end());
        out.extend(["\n", &"    ".repeat(levels)]);
        copied = lexed.start;
    }
    out + expr.get(copied..).unwrap_or_default()
}

/// Whether the parentheses around these tokens are part of their syntax.
fn is_enclosed(tokens: &[Token<'_>]) -> bool {
    let compares_rows = matches!(
        tokens,
        [
            Token::Word("ROW"),
            _,
            _,
            Token::Operator(_),
            _,
            Token::Word("ROW"),
            _
        ]
    );
    compares_rows
        || tokens.iter().any(|token| {
            matches!(
                token,
                Token::Word("AT" | "OVERLAPS" | "EXISTS" | "IN" | "SELECT" | "VALUES")
            )
        })
}

/// Whether a canonical expression has parentheses that the pretty form keeps too.
pub(crate) fn has_own_parentheses(mut expr: &str) -> bool {
    matches!(tokens(&mut expr).as_slice(), [Token::Group { inside, .. }] if is_enclosed(inside))
}

fn is_operator(c: char) -> bool {
    "+-*/<>=~!@#%^&|`?".contains(c)
}

/// Reads up to the closing bracket or the end.
fn tokens<'a>(rest: &mut &'a str) -> Vec<Token<'a>> {
    let mut found = Vec::new();
    while let Some(c) = rest.chars().next() {
        match c {
            ')' | ']' => break,
            '(' | '[' => {
                *rest = rest.get(1..).unwrap_or_default();
                let inside = tokens(rest);
                *rest = rest.get(1..).unwrap_or_default();
                found.push(Token::Group { open: c, inside });
                continue;
            }
            _ => {}
        }
        let is_word = |c: char| c.is_alphanumeric() || c == '_' || c == '$';
        let length = match c {
            '\'' | '"' => quoted(rest, c),
            c if is_operator(c) => run(rest, is_operator),
            c if c.is_alphabetic() || c == '_' => run(rest, is_word),
            c if c.is_ascii_digit() => run(rest, |c| is_word(c) || c == '.'),
            c => c.len_utf8(),
        };
        let (token, after) = rest.split_at(length);
        *rest = after;
        found.push(match c {
            ' ' => Token::Space,
            _ if token == "=>" => Token::Other(token),
            c if is_operator(c) => Token::Operator(token),
            c if c.is_alphabetic() || c == '_' => Token::Word(token),
            _ => Token::Other(token),
        });
    }
    found
}

/// The length in bytes of the longest prefix whose characters satisfy `belongs`.
fn run(text: &str, belongs: impl Fn(char) -> bool) -> usize {
    text.find(|c| !belongs(c)).unwrap_or(text.len())
}

/// The length of a quoted token; a doubled quote counts as two adjacent tokens.
fn quoted(text: &str, quote: char) -> usize {
    let inside = text.get(1..).unwrap_or_default();
    inside.find(quote).map_or(text.len(), |at| at + 2)
}

fn kind(tokens: &[Token<'_>]) -> Kind {
    if let [Token::Group { open: '(', inside }] = tokens {
        return if is_enclosed(inside) {
            Kind::Plain
        } else {
            kind(inside)
        };
    }
    let words = || {
        tokens.iter().filter_map(|token| match token {
            Token::Word(word) => Some(*word),
            _ => None,
        })
    };
    if words().any(|word| word == "OR") {
        return Kind::Or;
    }
    if words().any(|word| word == "AND") {
        return Kind::And;
    }
    if matches!(tokens.first(), Some(Token::Word("NOT"))) {
        return Kind::Not;
    }
    if words().any(|word| word == "IS") {
        return Kind::Test;
    }
    if words().any(|word| matches!(word, "AT" | "OPERATOR")) {
        return Kind::Other;
    }
    if words().any(|word| word == "COLLATE") {
        return Kind::Other;
    }
    let at = tokens
        .iter()
        .position(|token| matches!(token, Token::Operator(_)));
    match at.and_then(|at| tokens.get(at)) {
        Some(Token::Operator(name)) => {
            if words().any(|word| word == "ANY" || word == "ALL") {
                return Kind::Other;
            }
            if at == Some(0) {
                return Kind::Unary;
            }
            let mut letters = name.chars();
            let arithmetic = letters.next().filter(|c| "+-*/%".contains(*c));
            Kind::Binary(arithmetic.filter(|_| letters.next().is_none()))
        }
        _ => Kind::Plain,
    }
}

/// Whether parentheses around `kind` can be left out at `place`.
fn is_simple(kind: Kind, place: Place) -> bool {
    let Place::Operand { of, left } = place else {
        return place == Place::Free || (place == Place::Cast && kind == Kind::Plain);
    };
    match (kind, of) {
        (Kind::Plain, _) => true,
        (Kind::And | Kind::Not, Kind::And | Kind::Or) | (Kind::Or, Kind::Or) => true,
        (Kind::Binary(_) | Kind::Test, Kind::And | Kind::Or | Kind::Not) => true,
        (Kind::Binary(Some(child)), Kind::Binary(Some(parent))) => {
            let low = |c| matches!(c, '+' | '-');
            match (low(child), low(parent)) {
                (false, true) => true,
                (true, false) => false,
                _ => left,
            }
        }
        (Kind::Unary, Kind::And | Kind::Or | Kind::Not) => true,
        _ => false,
    }
}

/// Whether parentheses hold an operation (`inside`), and the tokens after them (`rest`) cast it to or from text.
/// PostgreSQL puts such an I/O cast in its own parentheses when it is an operand: `((a + b)::text) = t`.
fn casts_text(inside: &[Token<'_>], rest: &[Token<'_>]) -> bool {
    let [
        Token::Other(":"),
        Token::Other(":"),
        Token::Word(target),
        ..,
    ] = rest
    else {
        return false;
    };
    // With a typmod, the outer cast is a function.
    let is_text = !matches!(rest.get(3), Some(Token::Group { open: '(', .. }))
        && matches!(inside, [Token::Group { inside, .. }]
        if inside.iter().any(|token| matches!(token, Token::Operator("->>" | "#>>"))));
    matches!(kind(inside), Kind::Binary(_) | Kind::Unary) && (is_text || *target == "text")
}

/// How many tokens the `::` and the name of a type take at the start of `tokens`.
fn cast_length(tokens: &[Token<'_>]) -> usize {
    let mut length = 0;
    let mut named = false;
    while let Some(token) = tokens.get(length) {
        let next = tokens.get(length + 1);
        match token {
            Token::Other(_) if !named => {}
            Token::Group { .. } | Token::Other(".") => {}
            Token::Other(name) if name.starts_with('"') => {}
            Token::Word(_) => named = true,
            Token::Space if matches!(next, Some(Token::Word(word)) if TYPE_WORDS.contains(word)) => {
            }
            _ => break,
        }
        length += 1;
    }
    length
}

/// Continuations of multi-word type names.
const TYPE_WORDS: &[&str] = &["varying", "precision", "with", "without", "time", "zone"];

/// Whether parentheses after this token only group, as opposed to those of a call, a type or ANY.
fn is_grouping_paren_after(before: Option<&Token<'_>>) -> bool {
    match before {
        None | Some(Token::Operator(_)) => true,
        Some(Token::Word(word)) => matches!(
            *word,
            "AND"
                | "OR"
                | "NOT"
                | "WHEN"
                | "THEN"
                | "ELSE"
                | "CASE"
                | "FROM"
                | "FOR"
                | "PLACING"
                | "ZONE"
        ),
        Some(Token::Other(text)) => matches!(*text, "," | "=>"),
        Some(Token::Space | Token::Group { .. }) => false,
    }
}

/// The context of parentheses between two tokens. `operand` is their place in an enclosing operation, if any.
fn place_between(
    before: Option<&Token<'_>>,
    after: Option<&Token<'_>>,
    operand: Option<Place>,
) -> Place {
    match (before, after) {
        (_, Some(Token::Other(":"))) => Place::Cast,
        (_, Some(Token::Group { open: '[', .. } | Token::Other("."))) => Place::Subscript,
        (Some(Token::Word("WHEN" | "THEN" | "ELSE")), _) => Place::Free,
        _ => operand.unwrap_or(Place::Free),
    }
}

fn is_query(tokens: &[Token<'_>]) -> bool {
    matches!(
        tokens,
        [Token::Space, Token::Word("SELECT" | "WITH" | "VALUES"), ..]
    )
}

fn print_verbatim(tokens: &[Token<'_>], out: &mut String) {
    for token in tokens {
        match token {
            Token::Word(text) | Token::Other(text) | Token::Operator(text) => out.push_str(text),
            Token::Space => out.push(' '),
            Token::Group { open, inside } => {
                out.push(*open);
                print_verbatim(inside, out);
                out.push(if *open == '(' { ')' } else { ']' });
            }
        }
    }
}

fn print(tokens: &[Token<'_>], out: &mut String) {
    let whole = kind(tokens);
    let is_operation = whole != Kind::Plain && !matches!(tokens, [Token::Group { .. }]);
    let mut seen_operator = false;
    // The end of a cast that needs parentheses.
    let mut cast_end = None;
    for (at, token) in tokens.iter().enumerate() {
        if cast_end == Some(at) {
            out.push(')');
        }
        match token {
            Token::Word(text) => {
                seen_operator |= is_operation && *text == "IS";
                out.push_str(text);
            }
            Token::Operator(text) => {
                seen_operator = true;
                out.push_str(text);
            }
            Token::Other(text) => out.push_str(text),
            Token::Space => out.push(' '),
            Token::Group { open: '[', inside } => {
                out.push('[');
                print(inside, out);
                out.push(']');
            }
            Token::Group { inside, .. } if is_query(inside) => {
                print_verbatim(std::slice::from_ref(token), out)
            }
            Token::Group { inside, .. } => {
                let earlier = tokens.get(..at).unwrap_or_default();
                let before = earlier.iter().rev().find(|t| !matches!(t, Token::Space));
                let operand = is_operation.then_some(Place::Operand {
                    of: whole,
                    left: !seen_operator,
                });
                let place = place_between(before, tokens.get(at + 1), operand);
                let is_required = is_enclosed(inside)
                    || tokens
                        .iter()
                        .skip(at)
                        .take(3)
                        .any(|next| matches!(next, Token::Word("IN" | "OVERLAPS")));
                if !is_required && is_grouping_paren_after(before) && is_simple(kind(inside), place)
                {
                    print(inside, out);
                    continue;
                }
                let rest = tokens.get(at + 1..).unwrap_or_default();
                if is_operation && is_grouping_paren_after(before) && casts_text(inside, rest) {
                    out.push('(');
                    cast_end = Some(at + 1 + cast_length(rest));
                }
                out.push('(');
                print(inside, out);
                out.push(')');
            }
        }
    }
    if cast_end == Some(tokens.len()) {
        out.push(')');
    }
}

/// Whether the first parenthesis closes at the end.
pub(crate) fn is_wrapped(expr: &str) -> bool {
    if !expr.starts_with('(') || !expr.ends_with(')') {
        return false;
    }
    let mut depth = 0usize;
    let mut quote = None;
    for (i, c) in expr.char_indices() {
        match (quote, c) {
            (Some(q), _) if c == q => quote = None,
            (Some(_), _) => {}
            (None, '\'' | '"') => quote = Some(c),
            (None, '(') => depth += 1,
            (None, ')') => {
                depth = depth.saturating_sub(1);
                if depth == 0 && i + 1 < expr.len() {
                    return false;
                }
            }
            (None, _) => {}
        }
    }
    depth == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both forms as PostgreSQL 15 prints them.
    #[test]
    fn only_a_matching_pair_wraps_an_expression() {
        assert!(!is_wrapped("(a) > (b)"));
        assert!(is_wrapped("(a > ')')"));
    }

    #[test]
    fn matches_postgresql() {
        for (canonical, expected) in [
            ("(quantity >= 0)", "quantity >= 0"),
            ("((a > 0) AND (b < 10))", "a > 0 AND b < 10"),
            (
                "((a > 0) OR ((b > 0) AND (c > 0)))",
                "a > 0 OR b > 0 AND c > 0",
            ),
            (
                "(((a > 0) OR (b > 0)) AND (c > 0))",
                "(a > 0 OR b > 0) AND c > 0",
            ),
            ("(NOT ((a > 0) AND (b > 0)))", "NOT (a > 0 AND b > 0)"),
            ("((a + (b * c)) > 0)", "(a + b * c) > 0"),
            (
                "(((a - b) - c) > (a - (b - c)))",
                "(a - b - c) > (a - (b - c))",
            ),
            ("((a > 0) IS TRUE)", "(a > 0) IS TRUE"),
            ("((a IS NULL) = (b IS NULL))", "(a IS NULL) = (b IS NULL)"),
            (
                "(((v)::text = 'it''s (a) OR'::text) AND (a > 0))",
                "v::text = 'it''s (a) OR'::text AND a > 0",
            ),
            (
                "((a = ANY (ARRAY[1, 2, 3])) OR (b > 0))",
                "(a = ANY (ARRAY[1, 2, 3])) OR b > 0",
            ),
            (
                "(length((t || 'x'::text)) > (a + 1))",
                "length(t || 'x'::text) > (a + 1)",
            ),
            ("(((a + b))::text = t)", "((a + b)::text) = t"),
            (
                "(((a + b))::double precision > (1.5)::double precision)",
                "(a + b)::double precision > 1.5::double precision",
            ),
            (
                "((n)::numeric(10,2) > (1)::numeric)",
                "n::numeric(10,2) > 1::numeric",
            ),
            ("(\"Weird (col)\" > 0)", "\"Weird (col)\" > 0"),
            ("nextval('s'::regclass)", "nextval('s'::regclass)"),
            ("((arr[(a + 1)])::text = t)", "arr[a + 1]::text = t"),
        ] {
            assert_eq!(pretty(canonical), expected, "{canonical}");
        }
    }

    #[test]
    fn malformed_text_does_not_panic() {
        for text in [
            "", "(", ")", "((", "'", "\"a", "a)b", "[(])", "::", "(é + 1)", "NOT",
        ] {
            let _ = pretty(text);
        }
    }
}
