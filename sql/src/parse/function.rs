//! The syntax of CREATE, ALTER and DROP FUNCTION, and of the signature by which a statement names a function.

use sqlparser::ast::{DataType, Ident};
use sqlparser::tokenizer::Token;

use super::cursor::{Parse, Parser};
use super::keywords;
use super::statement::{Name, SchemaChange, Statement};
use super::table::{cascade, refuse};
use super::type_name::type_name;
use super::user_type::{AlterType, common_action};
use crate::error::{SqlError, SqlState};

/// A function as a statement names it.
#[derive(Debug, Clone)]
pub struct FunctionSignature {
    pub(crate) name: Name,
    /// The name, if any, and the type of each parameter. `None` without parentheses.
    pub(crate) parameters: Option<Vec<(Option<Ident>, DataType)>>,
}

/// A clause of CREATE or ALTER FUNCTION.
#[derive(Debug, Clone)]
pub enum FunctionOption {
    /// AS.
    Body(String),
    /// LANGUAGE.
    Language(String),
    /// IMMUTABLE, STABLE or VOLATILE, by its first letter.
    Volatility(char),
    /// STRICT, or CALLED ON NULL INPUT.
    Strict(bool),
    /// [NOT] LEAKPROOF.
    Leakproof(bool),
    /// PARALLEL.
    Parallel(String),
    /// COST.
    Cost(f32),
    /// SECURITY INVOKER.
    Invoker,
}

/// CREATE FUNCTION.
#[derive(Debug, Clone)]
pub struct CreateFunction {
    pub(crate) signature: FunctionSignature,
    pub(crate) replace: bool,
    pub(crate) result: Option<DataType>,
    pub(crate) options: Vec<FunctionOption>,
}

/// A statement about functions.
#[derive(Debug, Clone)]
pub enum FunctionChange {
    /// CREATE FUNCTION.
    Create(CreateFunction),
    /// ALTER FUNCTION with a new name, schema or owner.
    Alter(FunctionSignature, AlterType),
    /// ALTER FUNCTION with options.
    SetOptions(FunctionSignature, Vec<FunctionOption>),
    /// DROP FUNCTION.
    Drop {
        /// The functions.
        signatures: Vec<FunctionSignature>,
        /// IF EXISTS.
        if_exists: bool,
        /// CASCADE.
        cascade: bool,
    },
}

impl FunctionChange {
    pub(crate) fn tag(&self) -> &'static str {
        match self {
            Self::Create(_) => "CREATE FUNCTION",
            Self::Alter(..) | Self::SetOptions(..) => "ALTER FUNCTION",
            Self::Drop { .. } => "DROP FUNCTION",
        }
    }

    fn into_statement(self) -> Statement {
        Statement::Ddl(SchemaChange::Function(Box::new(self)))
    }
}

fn mode(p: &mut Parser<'_>) -> Parse<()> {
    p.eat(&["in"]);
    match p.word() {
        Some("out" | "inout" | "variadic") => refuse(p, "an OUT or VARIADIC parameter"),
        _ => Ok(()),
    }
}

fn function_type(p: &mut Parser<'_>) -> Parse<DataType> {
    if matches!(p.word(), Some("setof" | "table")) {
        return refuse(p, "a user-defined function that returns a set");
    }
    let ty = type_name(p)?;
    match p.word_at(1) {
        Some("type") if p.peek().token.to_string() == "%" => refuse(p, "%TYPE"),
        _ => Ok(ty),
    }
}

fn parameter(p: &mut Parser<'_>) -> Parse<(Option<Ident>, DataType)> {
    mode(p)?;
    let start = p.index();
    let is_unnamed =
        type_name(p).is_ok() && (p.at(&["default"]) || !matches!(p.ahead(0), Token::Word(_)));
    while p.index() > start {
        p.back();
    }
    let name = (!is_unnamed).then(|| p.label()).transpose()?;
    mode(p)?;
    let ty = function_type(p)?;
    if p.at(&["default"]) || *p.ahead(0) == Token::Eq {
        return refuse(p, "the default of a parameter");
    }
    Ok((name, ty))
}

pub(super) fn signature(p: &mut Parser<'_>) -> Parse<FunctionSignature> {
    let name =
        match p.word().is_some_and(keywords::is_function_name) && *p.ahead(1) == Token::LParen {
            true => p.label()?.into(),
            false => p.qualified()?,
        };
    let list = |p: &mut Parser<'_>| match p.ahead(0) {
        Token::RParen => Ok(Vec::new()),
        _ => p.commas(parameter),
    };
    let parameters = (*p.ahead(0) == Token::LParen)
        .then(|| p.parens(list))
        .transpose()?;
    Ok(FunctionSignature { name, parameters })
}

/// The options that have no argument.
const KEYWORD_OPTIONS: [(&[&str], FunctionOption); 10] = [
    (&["immutable"], FunctionOption::Volatility('i')),
    (&["stable"], FunctionOption::Volatility('s')),
    (&["volatile"], FunctionOption::Volatility('v')),
    (&["strict"], FunctionOption::Strict(true)),
    (
        &["returns", "null", "on", "null", "input"],
        FunctionOption::Strict(true),
    ),
    (
        &["called", "on", "null", "input"],
        FunctionOption::Strict(false),
    ),
    (&["leakproof"], FunctionOption::Leakproof(true)),
    (&["not", "leakproof"], FunctionOption::Leakproof(false)),
    (&["security", "invoker"], FunctionOption::Invoker),
    (
        &["external", "security", "invoker"],
        FunctionOption::Invoker,
    ),
];

/// Parses an option. Only a new function takes AS and LANGUAGE.
fn option(p: &mut Parser<'_>, is_new: bool) -> Parse<FunctionOption> {
    if let Some((_, option)) = KEYWORD_OPTIONS.into_iter().find(|(words, _)| p.eat(words)) {
        return Ok(option);
    }
    if is_new && p.eat(&["as"]) {
        let body = p.string()?;
        return match p.ahead(0) {
            Token::Comma => refuse(p, "a function in a shared library"),
            _ => Ok(FunctionOption::Body(body)),
        };
    }
    if is_new && p.eat(&["language"]) {
        return p
            .string()
            .or_else(|_| Ok(p.label()?.value))
            .map(FunctionOption::Language);
    }
    if p.eat(&["parallel"]) {
        return Ok(FunctionOption::Parallel(p.column_id()?.value));
    }
    if p.eat(&["cost"]) {
        let sign = if p.eat_token(&Token::Minus) {
            -1.0
        } else {
            1.0
        };
        let cost = p.eat_number().and_then(|number| number.parse::<f32>().ok());
        return cost.map_or_else(
            || p.unexpected(),
            |cost| Ok(FunctionOption::Cost(sign * cost)),
        );
    }
    match p.word() {
        Some("return" | "begin") => refuse(p, "a function body that is not a string"),
        Some("security" | "external") => refuse(p, "SECURITY DEFINER"),
        Some("set" | "reset" | "rows" | "support" | "transform" | "window" | "depends" | "no") => {
            refuse(p, "this option of a function")
        }
        _ => p.unexpected(),
    }
}

fn options(p: &mut Parser<'_>, is_new: bool) -> Parse<Vec<FunctionOption>> {
    let mut all = Vec::new();
    while !p.finished() && !p.at(&["restrict"]) {
        let (position, next) = (p.position(), option(p, is_new)?);
        if all
            .iter()
            .any(|earlier| std::mem::discriminant(earlier) == std::mem::discriminant(&next))
        {
            let error = SqlError::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options");
            return Err(error.at(position).into());
        }
        all.push(next);
    }
    Ok(all)
}

/// The rest of CREATE FUNCTION.
pub(super) fn create(p: &mut Parser<'_>, replace: bool) -> Parse<Statement> {
    let signature = signature(p)?;
    if signature.parameters.is_none() {
        return p.unexpected();
    }
    let has_result = !p.at(&["returns", "null"]) && p.eat(&["returns"]);
    let result = has_result.then(|| function_type(p)).transpose()?;
    let options = options(p, true)?;
    Ok(FunctionChange::Create(CreateFunction {
        signature,
        replace,
        result,
        options,
    })
    .into_statement())
}

/// The rest of ALTER FUNCTION.
pub(super) fn alter(p: &mut Parser<'_>) -> Parse<Statement> {
    let signature = signature(p)?;
    if let Some(action) = common_action(p)? {
        return Ok(FunctionChange::Alter(signature, action).into_statement());
    }
    let options = options(p, false)?;
    if options.is_empty() {
        return p.unexpected();
    }
    p.eat(&["restrict"]);
    Ok(FunctionChange::SetOptions(signature, options).into_statement())
}

/// The rest of DROP FUNCTION.
pub(super) fn drop(p: &mut Parser<'_>) -> Parse<Statement> {
    let (if_exists, signatures) = (p.eat(&["if", "exists"]), p.commas(signature)?);
    Ok(FunctionChange::Drop {
        signatures,
        if_exists,
        cascade: cascade(p),
    }
    .into_statement())
}
