//! Expressions that start with a keyword: constants, CASE, CAST, EXISTS, and functions with special SQL
//! syntax (`func_expr_common_subexpr` of gram.y).

use pontoon_base::error::SqlError;
use sqlparser::ast::{
    CastKind, Expr, Function, FunctionArguments, Ident, ObjectName, ObjectNamePart, Value,
    ValueWithSpan,
};
use sqlparser::tokenizer::{Span, Token};

use super::expr::{b_expr, expr, pg_catalog_call, string_value};
use super::primary::{array, call, case};
use super::sql_json::{is_sql_json, sql_json};
use super::type_name::type_name;
use super::xml::xml_form;
use crate::cursor::{Parse, Parser};
use crate::lexer::char_position;
use crate::queries::query::query;

fn named(word: &str, span: Span) -> ObjectName {
    ObjectName(vec![ObjectNamePart::Identifier(Ident {
        value: word.to_owned(),
        quote_style: None,
        span,
    })])
}

/// A call with an unqualified name and no clauses, such as `CURRENT_DATE` or `ARRAY(SELECT ...)`.
fn bare_function(word: &str, span: Span, args: FunctionArguments) -> Expr {
    Expr::Function(Function {
        name: named(word, span),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args,
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

/// Parses the expression that `word`, the next token, starts, if any; otherwise consumes nothing. DEFAULT
/// becomes the unquoted identifier `default`, which the binder recognizes.
#[expect(clippy::too_many_lines, reason = "one arm for each keyword")]
pub(crate) fn keyword_expr(p: &mut Parser<'_>, word: &str, span: Span) -> Parse<Option<Expr>> {
    let value = |value: Value| Some(Expr::Value(ValueWithSpan { value, span }));
    let paren = matches!(p.ahead(1), Token::LParen);
    Ok(match word {
        "null" => {
            p.advance();
            value(Value::Null)
        }
        "true" | "false" => {
            let truth = word == "true";
            p.advance();
            value(Value::Boolean(truth))
        }
        "default" => {
            p.advance();
            Some(Expr::Identifier(Ident {
                value: "default".into(),
                quote_style: None,
                span,
            }))
        }
        "case" => Some(case(p)?),
        "cast" => {
            p.advance();
            Some(p.parens(|p| {
                let e = expr(p)?;
                p.expect_words(&["as"])?;
                let data_type = type_name(p)?;
                Ok(Expr::Cast {
                    kind: CastKind::Cast,
                    expr: Box::new(e),
                    data_type,
                    format: None,
                })
            })?)
        }
        "exists" if paren => {
            p.advance();
            let subquery = p.parens(query)?;
            Some(Expr::Exists {
                subquery,
                negated: false,
            })
        }
        "array" if matches!(p.ahead(1), Token::LBracket) => {
            p.advance();
            Some(array(p, true)?)
        }
        "array" if paren => {
            p.advance();
            let q = p.parens(query)?;
            Some(bare_function("array", span, FunctionArguments::Subquery(q)))
        }
        "row" if paren => {
            p.advance();
            let values = p.parens(|p| {
                if matches!(p.peek().token, Token::RParen) {
                    return Ok(Vec::new());
                }
                p.commas(expr)
            })?;
            Some(Expr::Struct {
                values,
                fields: Vec::new(),
            })
        }
        "coalesce" | "nullif" | "greatest" | "least" | "grouping" if paren => {
            let name = named(word, span);
            p.advance();
            Some(Expr::Function(call(p, name)?))
        }
        "current_date" | "current_user" | "session_user" | "user" | "current_role"
        | "current_catalog" => {
            p.advance();
            Some(bare_function(word, span, FunctionArguments::None))
        }
        "current_schema" if !paren => {
            p.advance();
            Some(bare_function(word, span, FunctionArguments::None))
        }
        "current_timestamp" | "current_time" | "localtime" | "localtimestamp" => {
            p.advance();
            if paren {
                Some(Expr::Function(call(p, named(word, span))?))
            } else {
                Some(bare_function(word, span, FunctionArguments::None))
            }
        }
        "extract" if paren => {
            p.advance();
            let args = p.parens(|p| {
                let token = p.peek().clone();
                let field = match &token.token {
                    Token::Word(w) => w.value.clone(),
                    Token::SingleQuotedString(s) => s.clone(),
                    _ => return p.unexpected(),
                };
                p.advance();
                p.expect_words(&["from"])?;
                Ok(vec![string_value(&field, token.span), expr(p)?])
            })?;
            Some(pg_catalog_call("extract", span, args))
        }
        "position" if paren => {
            p.advance();
            let args = p.parens(|p| {
                let what = b_expr(p)?;
                p.expect_words(&["in"])?;
                let text = b_expr(p)?;
                Ok(vec![text, what])
            })?;
            Some(pg_catalog_call("position", span, args))
        }
        "substring" if paren => {
            p.advance();
            Some(substring(p, span)?)
        }
        "overlay" if paren => {
            p.advance();
            Some(p.parens(|p| {
                let mut args = vec![expr(p)?];
                if p.eat(&["placing"]) {
                    args.push(expr(p)?);
                    p.expect_words(&["from"])?;
                    args.push(expr(p)?);
                    if p.eat(&["for"]) {
                        args.push(expr(p)?);
                    }
                } else {
                    return with_commas(p, "overlay", span, args);
                }
                Ok(pg_catalog_call("overlay", span, args))
            })?)
        }
        "trim" if paren => {
            p.advance();
            Some(trim(p, span)?)
        }
        "normalize" if paren => {
            p.advance();
            Some(p.parens(|p| normalize(p, span))?)
        }
        "xmlconcat" | "xmlelement" | "xmlexists" | "xmlforest" | "xmlparse" | "xmlpi"
        | "xmlroot" | "xmlserialize"
            if paren =>
        {
            p.advance();
            Some(p.parens(|p| xml_form(p, word, span))?)
        }
        _ if paren && is_sql_json(word) => Some(sql_json(p)?),
        "treat" if paren => {
            return Err(SqlError::unsupported("TREAT")
                .at(char_position(span.start))
                .into());
        }
        "collation" if matches!(p.ahead(1), Token::Word(w) if w.value == "for") => {
            p.expect_words(&["collation", "for"])?;
            Some(pg_catalog_call(
                "pg_collation_for",
                span,
                vec![p.parens(expr)?],
            ))
        }
        _ => None,
    })
}

/// Parses the remaining arguments of a call that has commas in place of its keywords.
fn with_commas(p: &mut Parser<'_>, name: &str, span: Span, mut args: Vec<Expr>) -> Parse<Expr> {
    while p.eat_token(&Token::Comma) {
        args.push(expr(p)?);
    }
    let mut call = pg_catalog_call(name, span, args);
    if let Expr::Function(call) = &mut call {
        call.uses_odbc_syntax = false;
    }
    Ok(call)
}

fn substring(p: &mut Parser<'_>, span: Span) -> Parse<Expr> {
    p.parens(|p| {
        if matches!(p.peek().token, Token::RParen) {
            return Ok(pg_catalog_call("substring", span, Vec::new()));
        }
        let mut args = vec![expr(p)?];
        if p.eat(&["similar"]) {
            args.push(expr(p)?);
            p.expect_words(&["escape"])?;
            args.push(expr(p)?);
            return Ok(pg_catalog_call("substring", span, args));
        }
        if p.eat(&["from"]) {
            args.push(expr(p)?);
            if p.eat(&["for"]) {
                args.push(expr(p)?);
            }
        } else if p.eat(&["for"]) {
            let length = expr(p)?;
            args.push(Expr::Value(ValueWithSpan {
                value: Value::Number("1".into(), false),
                span,
            }));
            if p.eat(&["from"]) {
                args.pop();
                args.push(expr(p)?);
            }
            args.push(length);
        } else {
            return with_commas(p, "substring", span, args);
        }
        Ok(pg_catalog_call("substring", span, args))
    })
}

fn trim(p: &mut Parser<'_>, span: Span) -> Parse<Expr> {
    p.parens(|p| {
        let name = match p.word() {
            Some("leading") => "ltrim",
            Some("trailing") => "rtrim",
            _ => "btrim",
        };
        if matches!(p.word(), Some("leading" | "trailing" | "both")) {
            p.advance();
        }
        if p.eat(&["from"]) {
            return Ok(pg_catalog_call(name, span, p.commas(expr)?));
        }
        let first = expr(p)?;
        let args = if p.eat(&["from"]) {
            let mut args = p.commas(expr)?;
            args.push(first);
            args
        } else {
            let mut args = vec![first];
            while p.eat_token(&Token::Comma) {
                args.push(expr(p)?);
            }
            args
        };
        Ok(pg_catalog_call(name, span, args))
    })
}

/// A Unicode normal form as a string, if one is next.
fn normal_form(p: &mut Parser<'_>) -> Option<Expr> {
    let form = ["nfc", "nfd", "nfkc", "nfkd"]
        .into_iter()
        .find(|form| p.eat(&[form]))?;
    Some(Expr::value(Value::SingleQuotedString(form.to_uppercase())))
}

/// The arguments of NORMALIZE.
fn normalize(p: &mut Parser<'_>, span: Span) -> Parse<Expr> {
    let mut args = vec![expr(p)?];
    if p.eat_token(&Token::Comma) {
        args.push(normal_form(p).map_or_else(|| p.unexpected(), Ok)?);
    }
    Ok(pg_catalog_call("normalize", span, args))
}

/// After IS or IS NOT, a test that a function implements: its name, its place and the arguments after the operand.
pub(crate) fn test_function(p: &mut Parser<'_>) -> Parse<Option<(&'static str, Span, Vec<Expr>)>> {
    let span = p.peek().span;
    if p.eat(&["document"]) {
        return Ok(Some(("pontoon_xml_is_document", span, Vec::new())));
    }
    if p.eat(&["json"]) {
        let kind = ["value", "scalar", "array", "object"]
            .into_iter()
            .find(|word| p.eat(&[word]));
        let is_unique = p.eat(&["with", "unique"]);
        if is_unique || p.eat(&["without", "unique"]) {
            p.eat(&["keys"]);
        }
        let further = [
            Value::SingleQuotedString(kind.unwrap_or("value").to_uppercase()),
            Value::Boolean(is_unique),
        ];
        return Ok(Some((
            "pontoon_is_json",
            span,
            further.map(Expr::value).into(),
        )));
    }
    let form = normal_form(p);
    if form.is_none() && !p.at(&["normalized"]) {
        return Ok(None);
    }
    p.expect_words(&["normalized"])?;
    Ok(Some(("is_normalized", span, Vec::from_iter(form))))
}
