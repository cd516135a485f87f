//! Parses expressions by PostgreSQL's grammar and precedence (gram.y) into sqlparser's AST.
//!
//! A custom Pratt parser, because sqlparser's has different precedences and backtracks. PostgreSQL's forms
//! map to the AST as follows:
//! - operators: `BinaryOp` with `PGCustomBinaryOperator([name, position])`, prefix operators as `Prefixed`
//!   with the name as prefix; AND, OR, NOT and predicates such as IS NULL use sqlparser's variants;
//! - LIKE, SIMILAR TO, AT TIME ZONE, EXTRACT, SUBSTRING, POSITION, OVERLAY, TRIM and the like are rewritten
//!   to operators and functions, as in PostgreSQL's grammar;
//! - typed literals and type names: `DataType::Custom` or an `Array` of it; ROW(...): `Struct`; `(a, b)`:
//!   `Tuple`;
//! - VARIADIC arguments: named arguments with the operator `Value`.

use pontoon_base::error::SqlError;
use pontoon_base::stack::with_stack;
use sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList,
    FunctionArguments, Ident, InTarget, ObjectName, ObjectNamePart, UnaryOperator, Value,
    ValueWithSpan,
};
use sqlparser::tokenizer::{Span, Token};

use super::primary::{postfix, primary};
use crate::cursor::{Parse, Parser};
use crate::lexer::char_position;
use crate::queries::query::{query, starts_query};
use crate::syntax::forms::named_operator;

/// Binding powers, as the order of declarations in gram.y.
pub(crate) mod power {
    pub(crate) const LOWEST: u8 = 0;
    pub(crate) const OR: u8 = 1;
    pub(crate) const AND: u8 = 2;
    pub(crate) const NOT: u8 = 3;
    pub(crate) const IS: u8 = 4;
    pub(crate) const COMPARISON: u8 = 5;
    pub(crate) const BETWEEN: u8 = 6;
    pub(crate) const OPERATOR: u8 = 7;
    pub(crate) const PLUS: u8 = 8;
    pub(crate) const TIMES: u8 = 9;
    pub(crate) const POWER: u8 = 10;
    pub(crate) const AT: u8 = 11;
    pub(crate) const COLLATE: u8 = 12;
    pub(crate) const UNARY_MINUS: u8 = 13;
}

/// `left op right`
pub(crate) fn binary(left: Expr, name: &str, position: usize, right: Expr) -> Expr {
    Expr::BinaryOp {
        left: Box::new(left),
        op: named_operator(name, position),
        right: Box::new(right),
    }
}

/// A call of a function of pg_catalog.
pub(crate) fn pg_catalog_call(name: &str, span: Span, args: Vec<Expr>) -> Expr {
    let ident = |value: &str| {
        ObjectNamePart::Identifier(Ident {
            value: value.to_owned(),
            quote_style: None,
            span,
        })
    };
    let args = args
        .into_iter()
        .map(|e| FunctionArg::Unnamed(FunctionArgExpr::Expr(e)))
        .collect();
    Expr::Function(Function {
        name: ObjectName(vec![ident("pg_catalog"), ident(name)]),
        // The marker of a call that is written with keywords.
        uses_odbc_syntax: true,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList {
            duplicate_treatment: None,
            args,
            clauses: Vec::new(),
        }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

/// A string constant.
pub(crate) fn string_value(text: &str, span: Span) -> Expr {
    Expr::Value(ValueWithSpan {
        value: Value::SingleQuotedString(text.to_owned()),
        span,
    })
}

/// An expression (`a_expr`).
pub(crate) fn expr(p: &mut Parser<'_>) -> Parse<Expr> {
    subexpr(p, power::LOWEST, false)
}

/// An expression that is kept in the [`Clauses`](crate::Clauses), where [`check_copies`] cannot print it.
pub(crate) fn clause_expr(p: &mut Parser<'_>) -> Parse<Expr> {
    let parsed = expr(p)?;
    p.clause_bytes += parsed.to_string().len();
    Ok(parsed)
}

/// The narrower `b_expr`: no AND, OR, NOT, IN, LIKE, BETWEEN, IS NULL.
pub(crate) fn b_expr(p: &mut Parser<'_>) -> Parse<Expr> {
    subexpr(p, power::LOWEST, true)
}

/// Memory of an operand, with the spare capacity of the list that holds it.
const EXPR_BYTES: usize = 2 * size_of::<Expr>();

/// An expression whose operators all have a binding power above `min`. `is_b_expr` limits it to the operators
/// of [`b_expr`].
pub(crate) fn subexpr(p: &mut Parser<'_>, min: u8, is_b_expr: bool) -> Parse<Expr> {
    let siblings_height = std::mem::take(&mut p.height);
    let siblings_clause_bytes = std::mem::take(&mut p.clause_bytes);
    let parsed = with_stack(|| {
        // The syntax tree takes a hundred times the bytes of its text.
        pontoon_base::memory_limit::track_allocation(EXPR_BYTES)?;
        let mut left = prefix(p, is_b_expr)?;
        // Comparisons, BETWEEN, LIKE and IN do not associate.
        let mut ceiling = u8::MAX;
        loop {
            let Some(power) = next_power(p, is_b_expr) else {
                return Ok(left);
            };
            if power <= min || power > ceiling {
                return Ok(left);
            }
            if power == ceiling && matches!(power, power::COMPARISON | power::BETWEEN) {
                return p.unexpected();
            }
            left = infix(p, left, power, is_b_expr)?;
            p.height.grow(power <= power::AND)?;
            if matches!(power, power::COMPARISON | power::BETWEEN) {
                ceiling = power;
            } else if power < power::COMPARISON {
                ceiling = u8::MAX;
            }
        }
    });
    p.height = p.height.max(siblings_height);
    p.clause_bytes += siblings_clause_bytes;
    parsed
}

/// How strongly the next token binds as an infix or postfix operator.
fn next_power(p: &Parser<'_>, is_b_expr: bool) -> Option<u8> {
    Some(match &p.peek().token {
        Token::Plus | Token::Minus => power::PLUS,
        Token::Mul | Token::Div | Token::Mod => power::TIMES,
        Token::Caret => power::POWER,
        Token::Eq | Token::Neq | Token::Lt | Token::Gt | Token::LtEq | Token::GtEq => {
            power::COMPARISON
        }
        Token::CustomBinaryOperator(_) => power::OPERATOR,
        Token::Word(w) if w.quote_style.is_none() => match w.value.as_str() {
            "operator" if matches!(p.ahead(1), Token::LParen) => power::OPERATOR,
            "is" if !is_b_expr => power::IS,
            "is" => match (p.word_at(1), p.word_at(2)) {
                (Some("distinct"), _) | (Some("not"), Some("distinct")) => power::IS,
                _ => return None,
            },
            _ if is_b_expr => return None,
            "or" => power::OR,
            "and" => power::AND,
            "isnull" | "notnull" => power::IS,
            "between" | "in" | "like" | "ilike" => power::BETWEEN,
            "similar" if p.word_at(1) == Some("to") => power::BETWEEN,
            "not" => match p.word_at(1) {
                Some("between" | "in" | "like" | "ilike" | "similar") => power::BETWEEN,
                _ => return None,
            },
            "at" if matches!(p.word_at(1), Some("time" | "local")) => power::AT,
            "collate" => power::COLLATE,
            "overlaps" => power::OPERATOR,
            _ => return None,
        },
        _ => return None,
    })
}

fn infix(p: &mut Parser<'_>, left: Expr, min: u8, is_b_expr: bool) -> Parse<Expr> {
    let token = p.peek().clone();
    let position = char_position(token.span.start);
    if let Token::Word(w) = &token.token
        && w.value != "operator"
    {
        return keyword_operator(p, left, &w.value.clone(), position, min, is_b_expr);
    }
    let name = match &token.token {
        Token::Word(_) => qualified_operator(p)?,
        Token::Neq => {
            p.advance();
            "<>".to_owned()
        }
        other => {
            let name = other.to_string();
            p.advance();
            name
        }
    };
    if !is_b_expr && let Some(quantified) = quantified(p, &left, &name, position)? {
        return Ok(quantified);
    }
    let right = subexpr(p, min, is_b_expr)?;
    Ok(binary(left, &name, position, right))
}

/// `ANY|ALL|SOME (...)` after an operator.
fn quantified(p: &mut Parser<'_>, left: &Expr, name: &str, position: usize) -> Parse<Option<Expr>> {
    let all = match p.word() {
        Some("any" | "some") => false,
        Some("all") => true,
        _ => return Ok(None),
    };
    if !matches!(p.ahead(1), Token::LParen) {
        return Ok(None);
    }
    p.advance();
    let right = p.parens(|p| {
        if starts_query(p) {
            Ok(Expr::Subquery(query(p)?))
        } else {
            expr(p)
        }
    })?;
    let (left, right, op) = (
        Box::new(left.clone()),
        Box::new(right),
        named_operator(name, position),
    );
    Ok(Some(if all {
        Expr::AllOp {
            left,
            compare_op: op,
            right,
        }
    } else {
        Expr::AnyOp {
            left,
            compare_op: op,
            right,
            is_some: false,
        }
    }))
}

/// `OPERATOR(schema.op)`, with its schema also if that is pg_catalog.
fn qualified_operator(p: &mut Parser<'_>) -> Parse<String> {
    let schema = if p.word_at(2) == Some("pg_catalog") {
        "pg_catalog."
    } else {
        ""
    };
    Ok(format!("{schema}{}", operator_name(p)?))
}

/// `OPERATOR(schema.op)`
pub(crate) fn operator_name(p: &mut Parser<'_>) -> Parse<String> {
    p.expect_words(&["operator"])?;
    p.parens(any_operator)
}

/// `op` or `schema.op`
pub(crate) fn any_operator(p: &mut Parser<'_>) -> Parse<String> {
    let mut schema = None;
    while matches!(p.ahead(1), Token::Period) {
        schema = Some(p.label()?.value);
        p.advance();
    }
    let token = p.next_token();
    let name = match token.token {
        Token::Neq => "<>".to_owned(),
        t @ (Token::CustomBinaryOperator(_)
        | Token::Eq
        | Token::Lt
        | Token::Gt
        | Token::LtEq
        | Token::GtEq
        | Token::Plus
        | Token::Minus
        | Token::Mul
        | Token::Div
        | Token::Mod
        | Token::Caret) => t.to_string(),
        _ => {
            p.back();
            return p.unexpected();
        }
    };
    Ok(match schema {
        Some(s) if s != "pg_catalog" => format!("{s}.{name}"),
        _ => name,
    })
}

/// Infix and postfix forms that start with a word.
fn keyword_operator(
    p: &mut Parser<'_>,
    left: Expr,
    word: &str,
    position: usize,
    min: u8,
    is_b_expr: bool,
) -> Parse<Expr> {
    match word {
        "and" | "or" => {
            p.advance();
            let op = if word == "and" {
                BinaryOperator::And
            } else {
                BinaryOperator::Or
            };
            let right = Box::new(subexpr(p, min, is_b_expr)?);
            Ok(Expr::BinaryOp {
                left: Box::new(left),
                op,
                right,
            })
        }
        "isnull" => {
            p.advance();
            Ok(Expr::IsNull(Box::new(left)))
        }
        "notnull" => {
            p.advance();
            Ok(Expr::IsNotNull(Box::new(left)))
        }
        "is" => is(p, left, is_b_expr),
        "at" => {
            let span = p.peek().span;
            if p.eat(&["at", "local"]) {
                return Ok(pg_catalog_call("timezone", span, vec![left]));
            }
            p.expect_words(&["at", "time", "zone"])?;
            let zone = subexpr(p, min, is_b_expr)?;
            Ok(pg_catalog_call("timezone", span, vec![zone, left]))
        }
        "collate" => {
            p.advance();
            Ok(Expr::Collate {
                expr: Box::new(left),
                collation: p.qualified()?,
            })
        }
        "overlaps" => {
            let span = p.peek().span;
            p.advance();
            let right = subexpr(p, min, is_b_expr)?;
            let parts = |e: Expr| match e {
                Expr::Tuple(v) | Expr::Struct { values: v, .. } if v.len() == 2 => Some(v),
                _ => None,
            };
            match (parts(left), parts(right)) {
                (Some(mut a), Some(b)) => {
                    a.extend(b);
                    Ok(pg_catalog_call("overlaps", span, a))
                }
                _ => Err(SqlError::new(
                    pontoon_base::error::SqlState::SYNTAX_ERROR,
                    "wrong number of parameters on left side of OVERLAPS expression",
                )
                .at(position)
                .into()),
            }
        }
        _ => {
            let negated = p.eat(&["not"]);
            let word = p.word().unwrap_or("").to_owned();
            match word.as_str() {
                "between" => between(p, left, negated),
                "in" => {
                    p.advance();
                    in_list(p, left, negated)
                }
                "like" | "ilike" | "similar" => matching(p, left, &word, position, negated),
                _ => p.unexpected(),
            }
        }
    }
}

fn is(p: &mut Parser<'_>, left: Expr, is_b_expr: bool) -> Parse<Expr> {
    p.expect_words(&["is"])?;
    let negated = p.eat(&["not"]);
    if let Some(test) = super::special::test_function(p)? {
        let (name, span, further) = test;
        let test = pg_catalog_call(name, span, [left].into_iter().chain(further).collect());
        return Ok(if negated {
            Expr::UnaryOp {
                op: UnaryOperator::Not,
                expr: Box::new(test),
            }
        } else {
            test
        });
    }
    let e = Box::new(left);
    if p.eat(&["distinct", "from"]) {
        let right = Box::new(subexpr(p, power::IS, is_b_expr)?);
        return Ok(if negated {
            Expr::IsNotDistinctFrom(e, right)
        } else {
            Expr::IsDistinctFrom(e, right)
        });
    }
    let out = match (p.word(), negated) {
        (Some("null"), false) => Expr::IsNull(e),
        (Some("null"), true) => Expr::IsNotNull(e),
        (Some("true"), false) => Expr::IsTrue(e),
        (Some("true"), true) => Expr::IsNotTrue(e),
        (Some("false"), false) => Expr::IsFalse(e),
        (Some("false"), true) => Expr::IsNotFalse(e),
        (Some("unknown"), false) => Expr::IsUnknown(e),
        (Some("unknown"), true) => Expr::IsNotUnknown(e),

        _ => return p.unexpected(),
    };
    p.advance();
    Ok(out)
}

fn between(p: &mut Parser<'_>, left: Expr, negated: bool) -> Parse<Expr> {
    let position = p.position();
    p.expect_words(&["between"])?;
    let symmetric = p.eat(&["symmetric"]);
    if !symmetric {
        p.eat(&["asymmetric"]);
    }
    let low = b_expr(p)?;
    p.expect_words(&["and"])?;
    let high = subexpr(p, power::BETWEEN, false)?;
    if !symmetric {
        return Ok(Expr::Between {
            expr: Box::new(left),
            negated,
            low: Box::new(low),
            high: Box::new(high),
        });
    }
    check_copies(
        [&left, &low, &high],
        p.clause_bytes,
        p.position().max(position),
    )
    .map_err(|error| error.at(position))?;
    // An operand is bound up to four times.
    p.clause_bytes *= 4;
    let side = |a: &Expr, b: &Expr| Expr::BinaryOp {
        left: Box::new(binary(left.clone(), ">=", position, a.clone())),
        op: BinaryOperator::And,
        right: Box::new(binary(left.clone(), "<=", position, b.clone())),
    };
    let either = Expr::BinaryOp {
        left: Box::new(side(&low, &high)),
        op: BinaryOperator::Or,
        right: Box::new(side(&high, &low)),
    };
    Ok(if negated {
        Expr::UnaryOp {
            op: UnaryOperator::Not,
            expr: Box::new(either),
        }
    } else {
        either
    })
}

/// Bounds the expansion of BETWEEN SYMMETRIC, which copies its operands and so grows exponentially if nested.
/// `position` is the number of characters parsed so far. Operands whose printed form far exceeds 8 bytes for
/// each of those must contain copies already, and are rejected.
fn check_copies(
    operands: [&Expr; 3],
    clause_bytes: usize,
    position: usize,
) -> Result<(), SqlError> {
    /// Operands up to this length may always be copied.
    const COPIED_LENGTH_MAX: usize = 64 << 10;
    let text_bytes: usize = operands.iter().map(|e| e.to_string().len()).sum();
    let copied = (text_bytes + clause_bytes).saturating_sub(position.saturating_mul(8));
    if copied > COPIED_LENGTH_MAX {
        return Err(crate::depth::too_repetitive());
    }
    pontoon_base::memory_limit::track_allocation(
        text_bytes.min(COPIED_LENGTH_MAX) * size_of::<Expr>(),
    )
}

fn in_list(p: &mut Parser<'_>, left: Expr, negated: bool) -> Parse<Expr> {
    let target = p.parens(|p| {
        if starts_query(p) {
            return Ok(InTarget::Subquery(query(p)?));
        }
        Ok(InTarget::List(p.commas(expr)?))
    })?;
    Ok(Expr::In {
        expr: Box::new(left),
        target,
        negated,
        global: false,
    })
}

/// LIKE, ILIKE, SIMILAR TO with their ESCAPE, as the operators that they stand for.
fn matching(
    p: &mut Parser<'_>,
    left: Expr,
    word: &str,
    position: usize,
    negated: bool,
) -> Parse<Expr> {
    p.advance();
    let name = match (word, negated) {
        ("like", false) => "~~",
        ("like", true) => "!~~",
        ("ilike", false) => "~~*",
        ("ilike", true) => "!~~*",
        (_, negated) => {
            p.expect_words(&["to"])?;
            if negated { "!~" } else { "~" }
        }
    };
    if word != "similar"
        && let Some(q) = quantified(p, &left, name, position)?
    {
        return Ok(q);
    }
    let pattern = subexpr(p, power::BETWEEN, false)?;
    let span = p.peek().span;
    let escape = if p.eat(&["escape"]) {
        Some(subexpr(p, power::BETWEEN, false)?)
    } else {
        None
    };
    let pattern = match (word, escape) {
        ("similar", None) => pg_catalog_call("similar_to_escape", span, vec![pattern]),
        ("similar", Some(e)) => pg_catalog_call("similar_to_escape", span, vec![pattern, e]),
        (_, None) => pattern,
        (_, Some(e)) => pg_catalog_call("like_escape", span, vec![pattern, e]),
    };
    Ok(binary(left, name, position, pattern))
}

fn prefix(p: &mut Parser<'_>, is_b_expr: bool) -> Parse<Expr> {
    let token = p.peek().clone();
    let prefixed = |name: &str, value: Expr| Expr::Prefixed {
        prefix: Ident {
            value: name.to_owned(),
            quote_style: None,
            span: token.span,
        },
        value: Box::new(value),
    };
    match &token.token {
        Token::Minus => {
            p.advance();
            let value = subexpr(p, power::UNARY_MINUS, is_b_expr)?;
            if let Expr::Value(ValueWithSpan {
                value: Value::Number(n, l),
                span,
            }) = &value
            {
                let negated = match n.strip_prefix('-') {
                    Some(rest) => rest.to_owned(),
                    None => format!("-{n}"),
                };
                return Ok(Expr::Value(ValueWithSpan {
                    value: Value::Number(negated, *l),
                    span: token.span.union(span),
                }));
            }
            Ok(prefixed("-", value))
        }
        Token::Plus => {
            p.advance();
            let value = subexpr(p, power::UNARY_MINUS, is_b_expr)?;
            Ok(prefixed("+", value))
        }
        Token::CustomBinaryOperator(name) => {
            p.advance();
            let value = subexpr(p, power::OPERATOR, is_b_expr)?;
            Ok(prefixed(name, value))
        }
        Token::Word(w) if w.quote_style.is_none() && !is_b_expr && w.value == "not" => {
            p.advance();
            let value = subexpr(p, power::NOT, false)?;
            Ok(Expr::UnaryOp {
                op: UnaryOperator::Not,
                expr: Box::new(value),
            })
        }
        Token::Word(w)
            if w.quote_style.is_none()
                && w.value == "operator"
                && matches!(p.ahead(1), Token::LParen) =>
        {
            let name = qualified_operator(p)?;
            let value = subexpr(p, power::OPERATOR, is_b_expr)?;
            Ok(prefixed(&name, value))
        }
        _ => {
            let primary = primary(p)?;
            postfix(p, primary)
        }
    }
}
