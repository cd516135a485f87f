//! Primary expressions: constants, names, calls, subqueries, arrays, CASE, and their subscripts and field
//! selections.

use pontoon_base::keywords;
use pontoon_base::stack::with_stack;
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    AccessExpr, Array, CaseWhen, CastKind, DataType, DuplicateTreatment, Expr, Function,
    FunctionArg, FunctionArgExpr, FunctionArgOperator, FunctionArgumentClause,
    FunctionArgumentList, FunctionArguments, Ident, ObjectName, ObjectNamePart, Subscript,
    TypedString, Value, ValueWithSpan,
};
use sqlparser::tokenizer::Token;

use super::expr::expr;
use super::special;
use super::type_name::{interval_fields, type_name};
use crate::cursor::{Parse, Parser};
use crate::queries::query::{order_by_list, query, window_spec};
use crate::syntax::node::SyntaxNode;

/// Parses casts, subscripts and fields after a primary expression.
pub(crate) fn postfix(p: &mut Parser<'_>, mut root: Expr) -> Parse<Expr> {
    let mut chain = Vec::new();
    loop {
        match &p.peek().token {
            Token::DoubleColon => {
                root = chained(root, std::mem::take(&mut chain));
                p.advance();
                let data_type = type_name(p)?;
                root = Expr::Cast {
                    kind: CastKind::DoubleColon,
                    expr: Box::new(root),
                    data_type,
                    format: None,
                };
            }
            Token::LBracket => {
                p.advance();
                chain.push(AccessExpr::Subscript(subscript(p)?));
            }
            Token::Period
                if !chain.is_empty()
                    || !matches!(&root, Expr::Value(own) if !matches!(own.value, Value::Placeholder(_))) =>
            {
                p.advance();
                if matches!(p.peek().token, Token::Mul) {
                    let token = p.next_token();
                    chain.push(AccessExpr::Dot(Expr::Wildcard(AttachedToken(token))));
                } else {
                    chain.push(AccessExpr::Dot(Expr::Identifier(p.label()?)));
                }
            }
            _ => return Ok(chained(root, chain)),
        }
    }
}

fn chained(root: Expr, access_chain: Vec<AccessExpr>) -> Expr {
    if access_chain.is_empty() {
        root
    } else {
        Expr::CompoundFieldAccess {
            root: Box::new(root),
            access_chain,
        }
    }
}

/// Parses a subscript after its opening bracket.
pub(crate) fn subscript(p: &mut Parser<'_>) -> Parse<Subscript> {
    let bound = |p: &mut Parser<'_>| -> Parse<Option<Expr>> {
        match p.peek().token {
            Token::Colon | Token::RBracket => Ok(None),
            _ => Ok(Some(expr(p)?)),
        }
    };
    let lower = bound(p)?;
    let out = if p.eat_token(&Token::Colon) {
        Subscript::Slice {
            lower_bound: lower,
            upper_bound: bound(p)?,
            stride: None,
        }
    } else {
        match lower {
            Some(index) => Subscript::Index { index },
            None => return p.unexpected(),
        }
    };
    if !p.eat_token(&Token::RBracket) {
        return p.unexpected();
    }
    Ok(out)
}

pub(crate) fn primary(p: &mut Parser<'_>) -> Parse<Expr> {
    let token = p.peek().clone();
    let value = |value: Value| {
        Expr::Value(ValueWithSpan {
            value,
            span: token.span,
        })
    };
    match &token.token {
        Token::Number(n, _) => {
            p.advance();
            Ok(value(Value::Number(n.clone(), false)))
        }
        Token::SingleQuotedString(s) => {
            p.advance();
            Ok(value(Value::SingleQuotedString(s.clone())))
        }
        Token::SingleQuotedByteStringLiteral(s) => {
            p.advance();
            Ok(value(Value::SingleQuotedByteStringLiteral(s.clone())))
        }
        Token::NationalStringLiteral(s) => {
            p.advance();
            Ok(Expr::TypedString(TypedString {
                data_type: super::type_name::named(
                    "bpchar",
                    &Ident::with_span(token.span, "n"),
                    Vec::new(),
                ),
                value: Value::SingleQuotedString(s.clone()).with_span(token.span),
                uses_odbc_syntax: false,
            }))
        }
        Token::HexStringLiteral(s) => {
            p.advance();
            Ok(value(Value::HexStringLiteral(s.clone())))
        }
        Token::Placeholder(s) => {
            p.advance();
            Ok(value(Value::Placeholder(s.clone())))
        }
        Token::LParen => parenthesised(p),
        Token::Word(w) if w.quote_style.is_some() => name_or_call(p),
        Token::Word(w) => {
            if let Some(e) = special::keyword_expr(p, &w.value, token.span)? {
                return Ok(e);
            }
            if let Some(e) = typed_literal(p, &w.value)? {
                return Ok(e);
            }
            name_or_call(p)
        }
        _ => p.unexpected(),
    }
}

/// `(expr)`, `(a, b)`, `(SELECT ...)`.
fn parenthesised(p: &mut Parser<'_>) -> Parse<Expr> {
    if crate::queries::query::paren_is_query(p) {
        let q = p.parens(query)?;
        return Ok(Expr::Subquery(q));
    }
    let mut items = p.parens(|p| p.commas(expr))?;
    match items.len() {
        1 => match items.pop() {
            Some(e) => Ok(Expr::Nested(Box::new(e))),
            None => p.unexpected(),
        },
        _ => Ok(Expr::Tuple(items)),
    }
}

/// Parses `type 'text'`, if present.
fn typed_literal(p: &mut Parser<'_>, word: &str) -> Parse<Option<Expr>> {
    let may_span_tokens = matches!(
        word,
        "double"
            | "timestamp"
            | "time"
            | "character"
            | "char"
            | "national"
            | "nchar"
            | "bit"
            | "varchar"
            | "numeric"
            | "decimal"
            | "dec"
            | "float"
            | "interval"
    );
    let string_follows = matches!(p.ahead(1), Token::SingleQuotedString(_));
    let qualified =
        matches!(p.ahead(1), Token::Period) && matches!(p.ahead(3), Token::SingleQuotedString(_));
    if !(string_follows || qualified || may_span_tokens) || keywords::is_reserved(word) {
        return Ok(None);
    }
    let parsed = p.attempt(|p| {
        let mut ty = super::type_name::simple_type(p)?;
        // `char` and `bit` without a length have the length 1 except in a typed literal, where any is allowed.
        if matches!(word, "character" | "char" | "nchar" | "national" | "bit")
            && p.previous().token != Token::RParen
            && let DataType::Custom(_, length) = &mut ty
        {
            length.clear();
        }
        let token = p.peek().clone();
        match token.token {
            Token::SingleQuotedString(s) => {
                p.advance();
                Ok((ty, Value::SingleQuotedString(s), token.span))
            }
            _ => p.unexpected(),
        }
    });
    let Some((mut ty, value, span)) = parsed else {
        return Ok(None);
    };
    if word == "interval"
        && let DataType::Custom(_, modifiers) = &mut ty
        && modifiers.is_empty()
        && let Some(fields) = interval_fields(p)?
    {
        modifiers.push(super::type_name::text_modifier(fields));
    }
    Ok(Some(Expr::TypedString(TypedString {
        data_type: ty,
        value: ValueWithSpan { value, span },
        uses_odbc_syntax: false,
    })))
}

/// A column, `t.*`, or a call.
fn name_or_call(p: &mut Parser<'_>) -> Parse<Expr> {
    let token = p.peek().clone();
    let Token::Word(w) = &token.token else {
        return p.unexpected();
    };
    let quoted = w.quote_style.is_some();
    let is_call = matches!(p.ahead(1), Token::LParen);
    let allowed = quoted
        || if is_call {
            keywords::is_function_name(&w.value)
        } else {
            keywords::is_column_name(&w.value)
                || (matches!(p.ahead(1), Token::Period) && !keywords::is_reserved(&w.value))
        };
    if !allowed {
        return p.unexpected();
    }
    let mut parts = vec![p.label()?];
    while matches!(p.peek().token, Token::Period) {
        p.advance();
        if matches!(p.peek().token, Token::Mul) {
            let star = p.next_token();
            let name = ObjectName(parts.into_iter().map(ObjectNamePart::Identifier).collect());
            return Ok(Expr::QualifiedWildcard(name, AttachedToken(star)));
        }
        parts.push(p.label()?);
    }
    if matches!(p.peek().token, Token::LParen) {
        let name = ObjectName(parts.into_iter().map(ObjectNamePart::Identifier).collect());
        return Ok(Expr::Function(call(p, name)?));
    }
    Ok(match <[Ident; 1]>::try_from(parts) {
        Ok([one]) => Expr::Identifier(one),
        Err(parts) => Expr::CompoundIdentifier(parts),
    })
}

fn argument(p: &mut Parser<'_>) -> Parse<FunctionArg> {
    if p.at(&["variadic"]) {
        let name = p.label()?;
        let arg = FunctionArgExpr::Expr(expr(p)?);
        return Ok(FunctionArg::Named {
            name,
            arg,
            operator: FunctionArgOperator::Value,
        });
    }
    if matches!(p.peek().token, Token::Word(_))
        && matches!(p.ahead(1), Token::RArrow | Token::Assignment)
    {
        let name = p.label()?;
        p.advance();
        let arg = FunctionArgExpr::Expr(expr(p)?);
        return Ok(FunctionArg::Named {
            name,
            arg,
            operator: FunctionArgOperator::RightArrow,
        });
    }
    Ok(FunctionArg::Unnamed(FunctionArgExpr::Expr(expr(p)?)))
}

/// Arguments and clauses of a call whose name has been read.
pub(crate) fn call(p: &mut Parser<'_>, name: ObjectName) -> Parse<Function> {
    let list = p.parens(|p| {
        let mut list = FunctionArgumentList {
            duplicate_treatment: None,
            args: Vec::new(),
            clauses: Vec::new(),
        };
        if matches!(p.peek().token, Token::RParen) {
            return Ok(list);
        }
        if matches!(p.peek().token, Token::Mul) {
            p.advance();
            list.args
                .push(FunctionArg::Unnamed(FunctionArgExpr::Wildcard));
            return Ok(list);
        }
        if p.eat(&["distinct"]) {
            list.duplicate_treatment = Some(DuplicateTreatment::Distinct);
        } else if p.eat(&["all"]) {
            list.duplicate_treatment = Some(DuplicateTreatment::All);
        }
        list.args = p.commas(argument)?;
        if p.eat(&["order", "by"]) {
            list.clauses
                .push(FunctionArgumentClause::OrderBy(order_by_list(p)?));
        }
        Ok(list)
    })?;
    let out = Function {
        name,
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(list),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    };
    call_clauses(p, out)
}

/// Parses the clauses after the parentheses of a call.
pub(super) fn call_clauses(p: &mut Parser<'_>, mut out: Function) -> Parse<Function> {
    if p.at(&["within", "group"]) && matches!(p.ahead(2), Token::LParen) {
        p.expect_words(&["within", "group"])?;
        out.within_group = p.parens(|p| {
            p.expect_words(&["order", "by"])?;
            order_by_list(p)
        })?;
    }
    if p.at(&["filter"]) && matches!(p.ahead(1), Token::LParen) {
        p.advance();
        out.filter = Some(Box::new(p.parens(|p| {
            p.expect_words(&["where"])?;
            expr(p)
        })?));
    }
    if p.eat(&["over"]) {
        out.over = Some(window_spec(p, out.name.id())?);
    }
    Ok(out)
}

/// Parses the `[...]` after the keyword ARRAY (`named` is true), or a nested `[...]` without it.
pub(crate) fn array(p: &mut Parser<'_>, named: bool) -> Parse<Expr> {
    if !p.eat_token(&Token::LBracket) {
        return p.unexpected();
    }
    let mut elem = Vec::new();
    if !matches!(p.peek().token, Token::RBracket) {
        elem = p.commas(|p| match p.peek().token {
            Token::LBracket => with_stack(|| array(p, false)),
            _ => expr(p),
        })?;
    }
    if !p.eat_token(&Token::RBracket) {
        return p.unexpected();
    }
    Ok(Expr::Array(Array { elem, named }))
}

/// Parses a CASE expression.
pub(crate) fn case(p: &mut Parser<'_>) -> Parse<Expr> {
    let case_token = AttachedToken(p.next_token());
    let operand = if p.at(&["when"]) {
        None
    } else {
        Some(Box::new(expr(p)?))
    };
    let mut conditions = Vec::new();
    while p.eat(&["when"]) {
        let condition = expr(p)?;
        p.expect_words(&["then"])?;
        conditions.push(CaseWhen {
            condition,
            result: expr(p)?,
        });
    }
    if conditions.is_empty() {
        return p.unexpected();
    }
    let else_result = if p.eat(&["else"]) {
        Some(Box::new(expr(p)?))
    } else {
        None
    };
    if !p.at(&["end"]) {
        return p.unexpected();
    }
    let end_token = AttachedToken(p.next_token());
    Ok(Expr::Case {
        case_token,
        end_token,
        operand,
        conditions,
        else_result,
    })
}
