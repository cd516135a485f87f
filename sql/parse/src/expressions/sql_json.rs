//! The constructors and queries of SQL/JSON, and JSON_TABLE.
//!
//! Their names are no keywords in PostgreSQL 15, where applications define functions of them. So a call without
//! any clause stays an ordinary call. Any other is a keyword call, whose clauses are arguments with a [`Label`].

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::stack::with_stack;
use sqlparser::ast::{
    CastKind, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgOperator,
    FunctionArgumentClause, FunctionArgumentList, FunctionArguments, Ident, ObjectName, Value,
};
use sqlparser::tokenizer::{Span, Token};

use super::expr::expr;
use super::primary::{call, call_clauses};
use super::type_name::type_name;
use crate::cursor::{Parse, Parser};
use crate::queries::query::{order_by_list, query, starts_query};

/// What an argument of such a call stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Label {
    /// An operand without FORMAT JSON.
    Operand,
    Formatted,
    /// The subquery of `JSON_ARRAY(SELECT ...)`.
    Query,
    /// A cast of NULL to the type.
    Returning,
    /// The words of a clause without an expression, in upper case and in their shortest form: `ABSENT ON NULL`,
    /// `WITH UNIQUE KEYS`, `WITH CONDITIONAL WRAPPER`, `OMIT QUOTES`, `EMPTY ARRAY ON ERROR`.
    Clause,
    DefaultOnEmpty,
    DefaultOnError,
    /// The name of a variable, which follows its value.
    Variable,
    /// The name of a path or a column of JSON_TABLE.
    Name,
    /// A column of JSON_TABLE, as a call of `ordinality`, `json_value`, `json_exists` or `nested`.
    Column,
}

impl Label {
    const NAMES: [(Self, &str); 9] = [
        (Self::Formatted, "formatted"),
        (Self::Query, "query"),
        (Self::Returning, "returning"),
        (Self::Clause, "clause"),
        (Self::DefaultOnEmpty, "default_on_empty"),
        (Self::DefaultOnError, "default_on_error"),
        (Self::Variable, "variable"),
        (Self::Name, "name"),
        (Self::Column, "column"),
    ];

    /// The label and the value of an argument; `None` for one that SQL/JSON does not have.
    pub fn of(argument: &FunctionArg) -> Option<(Self, &Expr)> {
        match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some((Self::Operand, value)),
            FunctionArg::Named {
                name,
                arg: FunctionArgExpr::Expr(value),
                operator: FunctionArgOperator::Colon,
            } => {
                let (label, _) = Self::NAMES.iter().find(|(_, own)| *own == name.value)?;
                Some((*label, value))
            }
            _ => None,
        }
    }

    fn on(self, value: Expr) -> FunctionArg {
        let arg = FunctionArgExpr::Expr(value);
        match Self::NAMES.iter().find(|(own, _)| *own == self) {
            Some((_, name)) => FunctionArg::Named {
                name: Ident::new(*name),
                arg,
                operator: FunctionArgOperator::Colon,
            },
            None => FunctionArg::Unnamed(arg),
        }
    }

    fn on_text(self, text: &str, span: Span) -> FunctionArg {
        self.on(Expr::Value(
            Value::SingleQuotedString(text.to_owned()).with_span(span),
        ))
    }
}

/// Whether a call of this name may have the syntax of SQL/JSON.
pub fn is_sql_json(name: &str) -> bool {
    matches!(
        name.strip_prefix("json"),
        Some(
            "" | "_object"
                | "_array"
                | "_objectagg"
                | "_arrayagg"
                | "_scalar"
                | "_serialize"
                | "_exists"
                | "_query"
                | "_value"
        )
    )
}

/// Whether the parentheses that are next have a form that only an ordinary call has.
fn is_ordinary(p: &Parser<'_>) -> bool {
    if *p.ahead(1) == Token::Mul || matches!(p.word_at(1), Some("distinct" | "all")) {
        return true;
    }
    let mut depth = 0_usize;
    for ahead in 0.. {
        match p.ahead(ahead) {
            Token::LParen => depth += 1,
            Token::RParen if depth > 1 => depth -= 1,
            Token::RParen | Token::EOF => break,
            Token::RArrow | Token::Assignment if depth == 1 => return true,
            _ if depth == 1 && p.word_at(ahead) == Some("variadic") => return true,
            _ => {}
        }
    }
    false
}

fn function(name: Ident, args: Vec<FunctionArg>, is_keyword_call: bool) -> Function {
    Function {
        name: ObjectName::from(vec![name]),
        uses_odbc_syntax: is_keyword_call,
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
    }
}

/// Parses a call whose name, the next token, [`is_sql_json`].
pub(super) fn sql_json(p: &mut Parser<'_>) -> Parse<Expr> {
    let name = p.label()?;
    if is_ordinary(p) {
        return call(p, ObjectName::from(vec![name])).map(Expr::Function);
    }
    let (mut args, mut order, mut has_pairs) = (Vec::new(), Vec::new(), false);
    p.parens(|p| {
        if name.value == "json_array" && !matches!(p.peek().token, Token::LParen) && starts_query(p)
        {
            args.push(Label::Query.on(Expr::Subquery(query(p)?)));
        } else if p.peek().token != Token::RParen && !p.at(&["returning"]) {
            has_pairs = operands(p, name.value.starts_with("json_object"), &mut args)?;
        }
        if p.eat(&["order", "by"]) {
            order = order_by_list(p)?;
        }
        match name.value.as_str() {
            "json_exists" | "json_query" | "json_value" => query_clauses(p, &name.value, &mut args),
            form => constructor_clauses(p, form, &mut args),
        }
    })?;
    let has_clause = has_pairs
        || args
            .iter()
            .any(|arg| matches!(arg, FunctionArg::Named { .. }));
    let mut out = function(name, args, has_clause);
    if let (FunctionArguments::List(list), false) = (&mut out.args, order.is_empty()) {
        list.clauses.push(FunctionArgumentClause::OrderBy(order));
    }
    call_clauses(p, out).map(Expr::Function)
}

/// Parses the operands, and returns whether they are `key VALUE value` or `key : value`.
fn operands(p: &mut Parser<'_>, may_have_pairs: bool, args: &mut Vec<FunctionArg>) -> Parse<bool> {
    let mut has_pairs = None;
    p.commas(|p| {
        let first = operand(p)?;
        let is_key = may_have_pairs
            && has_pairs != Some(false)
            && matches!(first, FunctionArg::Unnamed(_))
            && (p.eat(&["value"]) || p.eat_token(&Token::Colon));
        if *has_pairs.get_or_insert(is_key) != is_key {
            return p.unexpected();
        }
        args.push(first);
        args.extend(is_key.then(|| operand(p)).transpose()?);
        Ok(())
    })?;
    Ok(has_pairs == Some(true))
}

fn operand(p: &mut Parser<'_>) -> Parse<FunctionArg> {
    let value = expr(p)?;
    Ok(match format_json(p)? {
        true => Label::Formatted.on(value),
        false => Label::Operand.on(value),
    })
}

/// Parses `FORMAT JSON [ENCODING UTF8]`, if it is next.
fn format_json(p: &mut Parser<'_>) -> Parse<bool> {
    if !p.eat(&["format", "json"]) {
        return Ok(false);
    }
    if p.eat(&["encoding"]) {
        let (position, name) = (p.position(), p.label()?.value);
        let error = match name.as_str() {
            "utf8" => return Ok(true),
            "utf16" | "utf32" => {
                SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "unsupported JSON encoding")
                    .with_hint("Only UTF8 JSON encoding is supported.")
            }
            _ => SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("unrecognized JSON encoding: {name}"),
            ),
        };
        return Err(error.at(position).into());
    }
    Ok(true)
}

/// Parses a type, and FORMAT JSON after it.
fn result_type(p: &mut Parser<'_>, args: &mut Vec<FunctionArg>) -> Parse<()> {
    args.push(Label::Returning.on(Expr::Cast {
        kind: CastKind::Cast,
        expr: Box::new(Expr::value(Value::Null)),
        data_type: type_name(p)?,
        format: None,
    }));
    let span = p.peek().span;
    args.extend(format_json(p)?.then(|| Label::Clause.on_text("FORMAT JSON", span)));
    Ok(())
}

/// Parses the first of these clauses that is next, each as its words and its shortest form.
fn clause(p: &mut Parser<'_>, choices: &[(&str, &str)], args: &mut Vec<FunctionArg>) {
    let span = p.peek().span;
    let mut choices = choices.iter();
    let found = choices.find(|(words, _)| p.eat(&Vec::from_iter(words.split(' '))));
    args.extend(found.map(|(_, shortest)| Label::Clause.on_text(shortest, span)));
}

fn constructor_clauses(p: &mut Parser<'_>, form: &str, args: &mut Vec<FunctionArg>) -> Parse<()> {
    const ON_NULL: [(&str, &str); 2] = [
        ("null on null", "NULL ON NULL"),
        ("absent on null", "ABSENT ON NULL"),
    ];
    const UNIQUE: [(&str, &str); 4] = [
        ("with unique keys", "WITH UNIQUE KEYS"),
        ("with unique", "WITH UNIQUE KEYS"),
        ("without unique keys", "WITHOUT UNIQUE KEYS"),
        ("without unique", "WITHOUT UNIQUE KEYS"),
    ];
    if form.starts_with("json_object") || form.starts_with("json_array") {
        clause(p, &ON_NULL, args);
    }
    if form.starts_with("json_object") || form == "json" {
        clause(p, &UNIQUE, args);
    }
    if !matches!(form, "json" | "json_scalar") && p.eat(&["returning"]) {
        result_type(p, args)?;
    }
    Ok(())
}

fn passing(p: &mut Parser<'_>, args: &mut Vec<FunctionArg>) -> Parse<()> {
    if p.eat(&["passing"]) {
        p.commas(|p| {
            args.push(operand(p)?);
            p.expect_words(&["as"])?;
            let name = p.label()?;
            args.push(Label::Variable.on_text(&name.value, name.span));
            Ok(())
        })?;
    }
    Ok(())
}

fn query_clauses(p: &mut Parser<'_>, form: &str, args: &mut Vec<FunctionArg>) -> Parse<()> {
    passing(p, args)?;
    if form != "json_exists" && p.eat(&["returning"]) {
        result_type(p, args)?;
    }
    if form == "json_query" {
        wrapper_and_quotes(p, args);
    }
    behaviors(p, form != "json_exists", args)
}

fn wrapper_and_quotes(p: &mut Parser<'_>, args: &mut Vec<FunctionArg>) {
    const WRAPPERS: [(&str, &str); 8] = [
        ("without wrapper", "WITHOUT WRAPPER"),
        ("without array wrapper", "WITHOUT WRAPPER"),
        ("with wrapper", "WITH UNCONDITIONAL WRAPPER"),
        ("with array wrapper", "WITH UNCONDITIONAL WRAPPER"),
        ("with unconditional wrapper", "WITH UNCONDITIONAL WRAPPER"),
        (
            "with unconditional array wrapper",
            "WITH UNCONDITIONAL WRAPPER",
        ),
        ("with conditional wrapper", "WITH CONDITIONAL WRAPPER"),
        ("with conditional array wrapper", "WITH CONDITIONAL WRAPPER"),
    ];
    const QUOTES: [(&str, &str); 4] = [
        ("keep quotes on scalar string", "KEEP QUOTES"),
        ("keep quotes", "KEEP QUOTES"),
        ("omit quotes on scalar string", "OMIT QUOTES"),
        ("omit quotes", "OMIT QUOTES"),
    ];
    clause(p, &WRAPPERS, args);
    clause(p, &QUOTES, args);
}

/// Parses `behavior ON EMPTY`, if that is allowed, and `behavior ON ERROR`.
fn behaviors(p: &mut Parser<'_>, mut may_be_empty: bool, args: &mut Vec<FunctionArg>) -> Parse<()> {
    const WORDS: [&[&str]; 8] = [
        &["error"],
        &["null"],
        &["true"],
        &["false"],
        &["unknown"],
        &["empty", "array"],
        &["empty", "object"],
        &["empty"],
    ];
    loop {
        let span = p.peek().span;
        let default = p.eat(&["default"]).then(|| expr(p)).transpose()?;
        let words = default
            .is_none()
            .then(|| WORDS.into_iter().find(|words| p.eat(words)));
        if words == Some(None) {
            return Ok(());
        }
        p.expect_words(&["on"])?;
        let is_on_empty = std::mem::take(&mut may_be_empty) && p.eat(&["empty"]);
        if !is_on_empty {
            p.expect_words(&["error"])?;
        }
        let behavior = match words.flatten() {
            Some(["empty"]) => "EMPTY ARRAY".to_owned(),
            words => words.unwrap_or(&["default"]).join(" ").to_uppercase(),
        };
        let (event, label) = match is_on_empty {
            true => ("EMPTY", Label::DefaultOnEmpty),
            false => ("ERROR", Label::DefaultOnError),
        };
        args.push(Label::Clause.on_text(&format!("{behavior} ON {event}"), span));
        args.extend(default.map(|value| label.on(value)));
        if !is_on_empty {
            return Ok(());
        }
    }
}

/// Whether JSON_TABLE is next, and not the call of a function of that name.
pub(crate) fn at_json_table(p: &Parser<'_>) -> bool {
    if !p.at(&["json_table"]) || *p.ahead(1) != Token::LParen {
        return false;
    }
    let mut depth = 0_usize;
    for ahead in 1.. {
        match p.ahead(ahead) {
            Token::LParen if depth == 1 && p.word_at(ahead - 1) == Some("columns") => return true,
            Token::LParen => depth += 1,
            Token::RParen if depth > 1 => depth -= 1,
            Token::RParen | Token::EOF => break,
            _ => {}
        }
    }
    false
}

/// Parses JSON_TABLE.
pub(crate) fn json_table(p: &mut Parser<'_>) -> Parse<Expr> {
    let (name, mut args) = (p.label()?, Vec::new());
    p.parens(|p| {
        args.push(operand(p)?);
        if !p.eat_token(&Token::Comma) {
            return p.unexpected();
        }
        args.push(Label::Operand.on(expr(p)?));
        path_name(p, &mut args)?;
        passing(p, &mut args)?;
        columns(p, &mut args)?;
        behaviors(p, false, &mut args)
    })?;
    Ok(Expr::Function(function(name, args, true)))
}

fn path_name(p: &mut Parser<'_>, args: &mut Vec<FunctionArg>) -> Parse<()> {
    if p.eat(&["as"]) {
        let name = p.column_id()?;
        args.push(Label::Name.on_text(&name.value, name.span));
    }
    Ok(())
}

fn path(p: &mut Parser<'_>) -> Parse<FunctionArg> {
    let span = p.peek().span;
    Ok(Label::Operand.on_text(&p.string()?, span))
}

fn columns(p: &mut Parser<'_>, args: &mut Vec<FunctionArg>) -> Parse<()> {
    p.expect_words(&["columns"])?;
    args.extend(p.parens(|p| p.commas(|p| with_stack(|| column(p))))?);
    Ok(())
}

fn column(p: &mut Parser<'_>) -> Parse<FunctionArg> {
    let (span, mut args) = (p.peek().span, Vec::new());
    let is_path_at = |ahead| matches!(p.ahead(ahead), Token::SingleQuotedString(_));
    let kind =
        if p.at(&["nested"]) && (is_path_at(1) || p.word_at(1) == Some("path") && is_path_at(2)) {
            p.advance();
            p.eat(&["path"]);
            args.push(path(p)?);
            path_name(p, &mut args)?;
            columns(p, &mut args)?;
            "nested"
        } else {
            args.push(Label::Name.on_text(&p.column_id()?.value, span));
            if p.eat(&["for", "ordinality"]) {
                "ordinality"
            } else {
                result_type(p, &mut args)?;
                let is_test = p.eat(&["exists"]);
                args.extend(p.eat(&["path"]).then(|| path(p)).transpose()?);
                if !is_test {
                    wrapper_and_quotes(p, &mut args);
                }
                behaviors(p, !is_test, &mut args)?;
                if is_test { "json_exists" } else { "json_value" }
            }
        };
    let call = function(Ident::with_span(span, kind), args, true);
    Ok(Label::Column.on(Expr::Function(call)))
}
