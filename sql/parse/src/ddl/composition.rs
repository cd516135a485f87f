//! The syntax of CREATE AGGREGATE, CREATE OPERATOR and CREATE CAST, and of the signatures that name these objects.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::parameter_mode::ParameterMode;
use sqlparser::ast::Ident;
use sqlparser::tokenizer::Token;

use super::function::{
    FunctionChange, FunctionSignature, RoutineKeyword, WrittenParameter, WrittenType,
    function_name, parameter, signature, written_type,
};
use super::table::refuse;
use crate::cursor::{Parse, Parser};
use crate::expressions::expr::any_operator;
use crate::lexer::lex;
use crate::statement::{Name, Statement};

/// The value of an attribute, in the form that its name asks for.
#[derive(Debug, Clone)]
pub enum AttributeValue {
    /// A type.
    Type(WrittenType),
    /// A function or an operator.
    Name(Name),
    /// A word, a number or a string; `true` if the attribute has no value.
    Text(String),
}

/// CREATE AGGREGATE, CREATE OPERATOR or CREATE TEXT SEARCH.
#[derive(Debug, Clone)]
pub struct CreateComposed {
    /// Its kind and its name. An aggregate has parameters, unless it has the attribute `basetype`.
    pub signature: FunctionSignature,
    /// OR REPLACE.
    pub replace: bool,
    /// The list in parentheses.
    pub attributes: Vec<(String, AttributeValue)>,
}

/// The clause of CREATE CAST that says how it converts.
#[derive(Debug, Clone)]
pub enum WrittenConversion {
    /// WITH FUNCTION.
    Function(FunctionSignature),
    /// WITH INOUT.
    InOut,
    /// WITHOUT FUNCTION.
    Binary,
}

/// CREATE CAST.
#[derive(Debug, Clone)]
pub struct CreateCast {
    /// Its parameters are the source and the target.
    pub signature: FunctionSignature,
    /// How it converts.
    pub conversion: WrittenConversion,
    /// AS IMPLICIT.
    pub is_implicit: bool,
    /// AS ASSIGNMENT.
    pub is_for_assignment: bool,
}

fn operand(ty: WrittenType) -> WrittenParameter {
    WrittenParameter {
        mode: ParameterMode::In,
        is_mode_written: false,
        name: String::new(),
        ty,
        default: None,
    }
}

/// `op` or `schema.op`.
fn operator_symbol(p: &mut Parser<'_>) -> Parse<Name> {
    let schema = (*p.ahead(1) == Token::Period)
        .then(|| p.label())
        .transpose()?;
    p.eat_token(&Token::Period);
    let symbol = Ident::new(any_operator(p)?);
    Ok(Vec::from_iter(schema.into_iter().chain([symbol])).into())
}

/// `(*)`, or the parameters of an aggregate.
fn aggregate_parameters(p: &mut Parser<'_>) -> Parse<Vec<WrittenParameter>> {
    p.parens(|p| {
        let all = match p.eat_token(&Token::Mul) || p.at(&["order", "by"]) {
            true => Vec::new(),
            false => p.commas(parameter)?,
        };
        match all.iter().any(|own| own.mode.is_output()) {
            _ if p.at(&["order", "by"]) => refuse(p, "a user-defined ordered-set aggregate"),
            true => Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "aggregates cannot have output arguments",
            )
            .into()),
            false if all.iter().any(|own| own.default.is_some()) => p.unexpected(),
            false => Ok(all),
        }
    })
}

fn operands(p: &mut Parser<'_>) -> Parse<Vec<WrittenParameter>> {
    let side = |p: &mut Parser<'_>| {
        (!p.eat(&["none"]))
            .then(|| written_type(p).map(operand))
            .transpose()
    };
    let sides = p.parens(|p| p.commas(side))?;
    let error = |message| SqlError::new(SqlState::SYNTAX_ERROR, message);
    match sides.as_slice() {
        [_, Some(_)] => Ok(sides.into_iter().flatten().collect()),
        [Some(_), None] => Err(error("postfix operators are not supported").into()),
        [Some(_)] => Err(error("missing argument")
            .with_hint("Use NONE to denote the missing argument of a unary operator.")
            .into()),
        _ => p.unexpected(),
    }
}

/// The signature of an aggregate, an operator or a cast.
pub(super) fn composed_signature(
    p: &mut Parser<'_>,
    keyword: RoutineKeyword,
) -> Parse<FunctionSignature> {
    let (name, parameters) = match keyword {
        RoutineKeyword::Operator => (operator_symbol(p)?, operands(p)?),
        RoutineKeyword::SearchConfiguration
        | RoutineKeyword::SearchDictionary
        | RoutineKeyword::Statistics => (p.qualified()?, Vec::new()),
        RoutineKeyword::EventTrigger => (p.column_id()?.into(), Vec::new()),
        RoutineKeyword::Cast => {
            let types = p.parens(|p| {
                let source = written_type(p)?;
                p.expect_words(&["as"])?;
                Ok([source, written_type(p)?])
            })?;
            (Ident::new("").into(), types.map(operand).into())
        }
        _ => (function_name(p)?, aggregate_parameters(p)?),
    };
    Ok(FunctionSignature {
        keyword,
        name,
        parameters: Some(parameters),
    })
}

/// Runs `rule` on the next tokens, or on the content of a string.
pub(super) fn in_string_or_bare<T>(
    p: &mut Parser<'_>,
    rule: impl FnOnce(&mut Parser<'_>) -> Parse<T>,
) -> Parse<T> {
    match p.string() {
        Ok(text) => Ok(crate::split::run_prefix(&text, &lex(&text)?, rule)?),
        Err(_) => rule(p),
    }
}

fn attribute(p: &mut Parser<'_>) -> Parse<(String, AttributeValue)> {
    let name = p.label()?.value;
    if !p.eat_token(&Token::Eq) {
        return Ok((name, AttributeValue::Text("true".to_owned())));
    }
    let is_any = p.at(&["any"])
        || matches!(p.ahead(0), Token::SingleQuotedString(own) if own.eq_ignore_ascii_case("any"));
    let value = match name.to_ascii_lowercase().as_str() {
        "basetype" if is_any => {
            p.advance();
            AttributeValue::Text("any".to_owned())
        }
        "leftarg" | "rightarg" if p.at(&["setof"]) => {
            let message = "SETOF type not allowed for operator argument";
            return Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message).into());
        }
        "basetype" | "stype" | "stype1" | "mstype" | "leftarg" | "rightarg" => {
            AttributeValue::Type(in_string_or_bare(p, written_type)?)
        }
        "commutator" | "negator" | "sortop" | "sort1" | "sort2" | "ltcmp" | "gtcmp" => {
            AttributeValue::Name(match p.eat(&["operator"]) {
                true => p.parens(operator_symbol)?,
                false => in_string_or_bare(p, operator_symbol)?,
            })
        }
        "parser" | "copy" | "template" => {
            AttributeValue::Name(in_string_or_bare(p, |p| match p.at(&["default"]) {
                true => Ok(p.label()?.into()),
                false => p.qualified(),
            })?)
        }
        own if own.ends_with("func")
            || matches!(
                own,
                "sfunc1" | "function" | "procedure" | "restrict" | "join"
            ) =>
        {
            AttributeValue::Name(
                in_string_or_bare(p, |p| signature(p, RoutineKeyword::Function))?.name,
            )
        }
        _ => {
            let sign = if p.eat_token(&Token::Minus) { "-" } else { "" };
            AttributeValue::Text(match p.eat_number() {
                Some(number) => format!("{sign}{number}"),
                None => p.string().or_else(|_| p.label().map(|word| word.value))?,
            })
        }
    };
    Ok((name, value))
}

fn create_cast(p: &mut Parser<'_>) -> Parse<FunctionChange> {
    let types = composed_signature(p, RoutineKeyword::Cast)?;
    let conversion = if p.eat(&["with", "function"]) {
        WrittenConversion::Function(signature(p, RoutineKeyword::Function)?)
    } else if p.eat(&["with", "inout"]) {
        WrittenConversion::InOut
    } else {
        p.expect_words(&["without", "function"])?;
        WrittenConversion::Binary
    };
    let is_implicit = p.eat(&["as", "implicit"]);
    Ok(FunctionChange::CreateCast(CreateCast {
        signature: types,
        conversion,
        is_implicit,
        is_for_assignment: !is_implicit && p.eat(&["as", "assignment"]),
    }))
}

/// The rest of CREATE AGGREGATE, CREATE OPERATOR or CREATE CAST.
pub(super) fn create(
    p: &mut Parser<'_>,
    keyword: RoutineKeyword,
    replace: bool,
) -> Parse<Statement> {
    let (name, parameters) = match keyword {
        RoutineKeyword::Aggregate => {
            let name = function_name(p)?;
            (
                name,
                (*p.ahead(2) != Token::Eq)
                    .then(|| aggregate_parameters(p))
                    .transpose()?,
            )
        }
        _ if replace => {
            p.back();
            return p.unexpected();
        }
        RoutineKeyword::Cast => return create_cast(p).map(FunctionChange::into_statement),
        RoutineKeyword::Operator => (operator_symbol(p)?, None),
        _ => (p.qualified()?, None),
    };
    Ok(FunctionChange::CreateComposed(CreateComposed {
        signature: FunctionSignature {
            keyword,
            name,
            parameters,
        },
        replace,
        attributes: p.parens(|p| p.commas(attribute))?,
    })
    .into_statement())
}
