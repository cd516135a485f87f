//! The syntax of DO and CALL, of CREATE, ALTER and DROP for functions and procedures, and of the signature by which a
//! statement names one.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::keywords;
use pontoon_base::parameter_mode::ParameterMode;
use sqlparser::ast::{DataType, Expr};
use sqlparser::tokenizer::Token;

use super::composition::{CreateCast, CreateComposed, composed_signature};
use super::event_trigger::CreateEventTrigger;
use super::statistics::CreateStatistics;
use super::table::{cascade, refuse};
use super::text_search::{AlterMapping, alter_mapping};
use super::trigger::TriggerMode;
use super::user_type::{AlterType, common_action};
use crate::cursor::{Parse, Parser};
use crate::expressions::type_name::type_name;
use crate::statement::{Name, SchemaChange, SetValue, Statement};

/// The type of a parameter, a result or a variable.
#[derive(Debug, Clone)]
pub enum WrittenType {
    Named(DataType),
    /// `relation.column%TYPE`, or `relation%ROWTYPE`.
    OfRelation(Name, Option<String>),
}

#[derive(Debug, Clone)]
pub struct WrittenParameter {
    pub mode: ParameterMode,
    pub is_mode_written: bool,
    /// Empty if it has none.
    pub name: String,
    pub ty: WrittenType,
    pub default: Option<Expr>,
}

/// The word before a signature, which limits what it can name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoutineKeyword {
    Function,
    Procedure,
    Routine,
    Aggregate,
    Operator,
    Cast,
    /// TEXT SEARCH CONFIGURATION.
    SearchConfiguration,
    /// TEXT SEARCH DICTIONARY.
    SearchDictionary,
    EventTrigger,
    Statistics,
}

impl RoutineKeyword {
    pub fn word(self) -> &'static str {
        match self {
            Self::Function => "function",
            Self::Procedure => "procedure",
            Self::Routine => "routine",
            Self::Aggregate => "aggregate",
            Self::Operator => "operator",
            Self::Cast => "cast",
            Self::SearchConfiguration => "configuration",
            Self::SearchDictionary => "dictionary",
            Self::EventTrigger => "event trigger",
            Self::Statistics => "statistics",
        }
    }

    /// [`Self::eat`], or the word for an object that is made of functions.
    pub(crate) fn eat_any(p: &mut Parser<'_>) -> Option<Self> {
        let is_class =
            matches!(p.word_at(1), Some("class" | "family")) && *p.ahead(2) != Token::Period;
        let mut composed = [Self::Aggregate, Self::Operator, Self::Cast].into_iter();
        let mut of_search = [Self::SearchConfiguration, Self::SearchDictionary].into_iter();
        Self::eat(p)
            .or_else(|| composed.find(|own| !is_class && p.eat(&[own.word()])))
            .or_else(|| of_search.find(|own| p.eat(&["text", "search", own.word()])))
            .or_else(|| p.eat(&["event", "trigger"]).then_some(Self::EventTrigger))
            .or_else(|| p.eat(&["statistics"]).then_some(Self::Statistics))
    }

    /// Whether it names something else than a function or a procedure.
    fn is_composed(self) -> bool {
        !matches!(self, Self::Function | Self::Procedure | Self::Routine)
    }

    pub(crate) fn eat(p: &mut Parser<'_>) -> Option<Self> {
        [Self::Function, Self::Procedure, Self::Routine]
            .into_iter()
            .find(|own| p.eat(&[own.word()]))
    }
}

/// A function as a statement names it.
#[derive(Debug, Clone)]
pub struct FunctionSignature {
    pub keyword: RoutineKeyword,
    pub name: Name,
    /// `None` without parentheses.
    pub parameters: Option<Vec<WrittenParameter>>,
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
    /// `[NOT]` LEAKPROOF.
    Leakproof(bool),
    /// PARALLEL.
    Parallel(String),
    /// COST.
    Cost(f32),
    /// ROWS.
    Rows(f32),
    /// SECURITY DEFINER, or INVOKER.
    Definer(bool),
    /// SET of a variable, or RESET if it has no values; `None` for RESET ALL.
    Set(Option<(String, Option<Vec<SetValue>>)>),
    /// SET FROM CURRENT.
    SetFromCurrent(String),
}

/// CREATE FUNCTION.
#[derive(Debug, Clone)]
pub struct CreateFunction {
    pub signature: FunctionSignature,
    pub replace: bool,
    pub result: Option<WrittenType>,
    pub returns_set: bool,
    pub options: Vec<FunctionOption>,
    /// A body that is not a string: its statements, and whether it is `RETURN expression`.
    pub unquoted_body: Option<(String, bool)>,
}

/// A statement about functions.
#[derive(Debug, Clone)]
pub enum FunctionChange {
    /// CREATE FUNCTION.
    Create(CreateFunction),
    /// CREATE AGGREGATE, OPERATOR or TEXT SEARCH.
    CreateComposed(CreateComposed),
    /// CREATE CAST.
    CreateCast(CreateCast),
    CreateEventTrigger(CreateEventTrigger),
    /// ENABLE or DISABLE of an event trigger.
    SetMode(FunctionSignature, TriggerMode),
    CreateStatistics(CreateStatistics),
    /// ALTER STATISTICS with SET STATISTICS, and its IF EXISTS.
    SetTarget(FunctionSignature, i64, bool),
    /// ALTER FUNCTION with a new name, schema or owner.
    Alter(FunctionSignature, AlterType),
    /// ALTER FUNCTION with options.
    SetOptions(FunctionSignature, Vec<FunctionOption>),
    /// ALTER TEXT SEARCH CONFIGURATION with MAPPING.
    AlterMapping(AlterMapping),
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
    pub fn tag(&self) -> &'static str {
        let (signature, verb) = match self {
            Self::Create(CreateFunction { signature, .. })
            | Self::CreateComposed(CreateComposed { signature, .. })
            | Self::CreateEventTrigger(CreateEventTrigger { signature, .. })
            | Self::CreateStatistics(CreateStatistics { signature, .. })
            | Self::CreateCast(CreateCast { signature, .. }) => (Some(signature), 0),
            Self::Alter(own, _)
            | Self::SetOptions(own, _)
            | Self::SetMode(own, _)
            | Self::SetTarget(own, ..)
            | Self::AlterMapping(AlterMapping { signature: own, .. }) => (Some(own), 1),
            Self::Drop { signatures, .. } => (signatures.first(), 2),
        };
        let tags = match signature.map(|own| own.keyword) {
            Some(RoutineKeyword::Function) | None => {
                ["CREATE FUNCTION", "ALTER FUNCTION", "DROP FUNCTION"]
            }
            Some(RoutineKeyword::Procedure) => {
                ["CREATE PROCEDURE", "ALTER PROCEDURE", "DROP PROCEDURE"]
            }
            Some(RoutineKeyword::Routine) => ["", "ALTER ROUTINE", "DROP ROUTINE"],
            Some(RoutineKeyword::Aggregate) => {
                ["CREATE AGGREGATE", "ALTER AGGREGATE", "DROP AGGREGATE"]
            }
            Some(RoutineKeyword::Operator) => {
                ["CREATE OPERATOR", "ALTER OPERATOR", "DROP OPERATOR"]
            }
            Some(RoutineKeyword::EventTrigger) => [
                "CREATE EVENT TRIGGER",
                "ALTER EVENT TRIGGER",
                "DROP EVENT TRIGGER",
            ],
            Some(RoutineKeyword::Statistics) => {
                ["CREATE STATISTICS", "ALTER STATISTICS", "DROP STATISTICS"]
            }
            Some(RoutineKeyword::Cast) => ["CREATE CAST", "", "DROP CAST"],
            Some(RoutineKeyword::SearchConfiguration) => [
                "CREATE TEXT SEARCH CONFIGURATION",
                "ALTER TEXT SEARCH CONFIGURATION",
                "DROP TEXT SEARCH CONFIGURATION",
            ],
            Some(RoutineKeyword::SearchDictionary) => [
                "CREATE TEXT SEARCH DICTIONARY",
                "ALTER TEXT SEARCH DICTIONARY",
                "DROP TEXT SEARCH DICTIONARY",
            ],
        };
        tags.get(verb).copied().unwrap_or_default()
    }

    pub(super) fn into_statement(self) -> Statement {
        Statement::Ddl(SchemaChange::Function(Box::new(self)))
    }
}

fn mode(p: &mut Parser<'_>) -> Option<ParameterMode> {
    let modes: [(&[&str], _); 5] = [
        (&["in", "out"], ParameterMode::InOut),
        (&["inout"], ParameterMode::InOut),
        (&["in"], ParameterMode::In),
        (&["out"], ParameterMode::Out),
        (&["variadic"], ParameterMode::Variadic),
    ];
    modes
        .into_iter()
        .find(|(words, _)| p.eat(words))
        .map(|(_, mode)| mode)
}

pub(crate) fn written_type(p: &mut Parser<'_>) -> Parse<WrittenType> {
    let before_percent = |p: &mut Parser<'_>| {
        let name = p.qualified()?;
        if p.eat_token(&Token::Mod) {
            Ok(name)
        } else {
            p.unexpected()
        }
    };
    let Some(mut name) = p.attempt(before_percent) else {
        return type_name(p).map(WrittenType::Named);
    };
    if p.eat(&["rowtype"]) {
        return Ok(WrittenType::OfRelation(name, None));
    }
    let column = name
        .0
        .pop()
        .and_then(|part| Some(part.as_ident()?.value.clone()));
    match !name.0.is_empty() && p.eat(&["type"]) {
        true => Ok(WrittenType::OfRelation(name, column)),
        false => p.unexpected(),
    }
}

pub(super) fn parameter(p: &mut Parser<'_>) -> Parse<WrittenParameter> {
    let (first_mode, start) = (mode(p), p.index());
    let is_unnamed = written_type(p).is_ok()
        && (p.at(&["default"]) || p.at(&["order"]) || !matches!(p.ahead(0), Token::Word(_)));
    while p.index() > start {
        p.back();
    }
    let name = if is_unnamed {
        String::new()
    } else {
        p.label()?.value
    };
    let mode = first_mode.or_else(|| mode(p));
    let ty = written_type(p)?;
    let has_default = p.eat(&["default"]) || p.eat_token(&Token::Eq);
    Ok(WrittenParameter {
        mode: mode.unwrap_or(ParameterMode::In),
        is_mode_written: mode.is_some(),
        name,
        ty,
        default: has_default
            .then(|| crate::expressions::expr::expr(p))
            .transpose()?,
    })
}

fn table_column(p: &mut Parser<'_>) -> Parse<WrittenParameter> {
    Ok(WrittenParameter {
        mode: ParameterMode::Table,
        is_mode_written: false,
        name: p.label()?.value,
        ty: written_type(p)?,
        default: None,
    })
}

fn language(p: &mut Parser<'_>) -> Parse<String> {
    p.string().or_else(|_| Ok(p.label()?.value))
}

pub fn no_language(name: &str) -> SqlError {
    SqlError::new(
        SqlState::UNDEFINED_OBJECT,
        format!("language \"{name}\" does not exist"),
    )
}

/// DO.
pub(crate) fn code_block(p: &mut Parser<'_>) -> Parse<Statement> {
    p.advance();
    let clause = |p: &mut Parser<'_>| p.eat(&["language"]).then(|| language(p));
    let (before, body) = (clause(p), p.string()?);
    match before.or_else(|| clause(p)).transpose()?.as_deref() {
        None | Some("plpgsql") => Ok(Statement::Do(body)),
        Some(name @ ("sql" | "c" | "internal")) => Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("language \"{name}\" does not support inline code execution"),
        )
        .into()),
        Some(name) => Err(no_language(name).into()),
    }
}

/// CALL.
pub(crate) fn call(p: &mut Parser<'_>) -> Parse<Statement> {
    p.advance();
    match crate::expressions::expr::expr(p)? {
        Expr::Function(call) if call.over.is_none() && call.filter.is_none() => {
            Ok(Statement::Call(p.tree(Box::new(call))))
        }
        _ => p.unexpected(),
    }
}

fn signed_number(p: &mut Parser<'_>) -> Parse<f32> {
    let sign = if p.eat_token(&Token::Minus) {
        -1.0
    } else {
        1.0
    };
    let number = p.eat_number().and_then(|number| number.parse::<f32>().ok());
    number.map_or_else(|| p.unexpected(), |number| Ok(sign * number))
}

/// SET or RESET.
fn setting(p: &mut Parser<'_>) -> Parse<FunctionOption> {
    let from_current = |p: &mut Parser<'_>| {
        p.expect_words(&["set"])?;
        let name = p.qualified()?;
        let parts = Vec::from_iter(
            name.0
                .iter()
                .filter_map(|part| Some(part.as_ident()?.value.as_str())),
        );
        p.expect_words(&["from", "current"])
            .map(|()| parts.join("."))
    };
    match p.attempt(from_current) {
        Some(name) if matches!(&*name, "role" | "session_authorization") => {
            return refuse(p, "this option of a function");
        }
        Some(name) => return Ok(FunctionOption::SetFromCurrent(name)),
        None => {}
    }
    let parse = if p.at(&["set"]) {
        crate::utility::set
    } else {
        crate::utility::reset
    };
    p.advance();
    Ok(FunctionOption::Set(match parse(p)? {
        Statement::Set(set)
            if !set.local && !matches!(&*set.name, "role" | "session_authorization") =>
        {
            Some((set.name, set.values))
        }
        Statement::Reset(name) => name.map(|name| (name, None)),
        _ => return refuse(p, "this option of a function"),
    }))
}

pub(crate) fn function_name(p: &mut Parser<'_>) -> Parse<Name> {
    match p.word().is_some_and(keywords::is_function_name) && *p.ahead(1) == Token::LParen {
        true => Ok(p.label()?.into()),
        false => p.qualified(),
    }
}

pub(crate) fn signature(p: &mut Parser<'_>, keyword: RoutineKeyword) -> Parse<FunctionSignature> {
    if keyword.is_composed() {
        return composed_signature(p, keyword);
    }
    let name = function_name(p)?;
    let list = |p: &mut Parser<'_>| match p.ahead(0) {
        Token::RParen => Ok(Vec::new()),
        _ => p.commas(parameter),
    };
    let parameters = (*p.ahead(0) == Token::LParen)
        .then(|| p.parens(list))
        .transpose()?;
    Ok(FunctionSignature {
        keyword,
        name,
        parameters,
    })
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
    (&["security", "invoker"], FunctionOption::Definer(false)),
    (&["security", "definer"], FunctionOption::Definer(true)),
];

/// Parses an option. Only a new function takes AS and LANGUAGE.
fn option(p: &mut Parser<'_>, is_new: bool) -> Parse<FunctionOption> {
    if p.at(&["external", "security"]) {
        p.advance();
    }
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
        return language(p).map(FunctionOption::Language);
    }
    if p.eat(&["parallel"]) {
        return Ok(FunctionOption::Parallel(p.column_id()?.value));
    }
    if p.eat(&["cost"]) {
        return signed_number(p).map(FunctionOption::Cost);
    }
    if p.eat(&["rows"]) {
        return signed_number(p).map(FunctionOption::Rows);
    }
    match p.word() {
        Some("set" | "reset") => setting(p),
        Some("support" | "transform" | "window" | "depends" | "no") => {
            refuse(p, "this option of a function")
        }
        _ => p.unexpected(),
    }
}

fn options(p: &mut Parser<'_>, is_new: bool) -> Parse<Vec<FunctionOption>> {
    let mut all = Vec::new();
    while !p.finished() && !matches!(p.word(), Some("restrict" | "return" | "begin")) {
        let (position, next) = (p.position(), option(p, is_new)?);
        if !matches!(
            next,
            FunctionOption::Set(_) | FunctionOption::SetFromCurrent(_)
        ) && all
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

/// `RETURN expression` or another statement of a body that is not a string, as the text of an SQL statement.
fn body_statement(p: &mut Parser<'_>) -> Parse<String> {
    let (is_return, start) = (p.eat(&["return"]), p.index());
    match is_return {
        true => p
            .subtree(crate::expressions::expr::expr)
            .map(|_| format!("SELECT {}", p.definition_since(start))),
        false => p
            .subtree(|p| p.nested(crate::command::statement))
            .map(|_| p.definition_since(start)),
    }
}

/// [`CreateFunction::unquoted_body`].
fn unquoted_body(p: &mut Parser<'_>) -> Parse<Option<(String, bool)>> {
    if !p.eat(&["begin", "atomic"]) {
        return p
            .at(&["return"])
            .then(|| Ok((body_statement(p)?, true)))
            .transpose();
    }
    let mut statements = Vec::new();
    while !p.eat(&["end"]) {
        if *p.ahead(0) != Token::SemiColon {
            statements.push(body_statement(p)?);
        }
        if !p.eat_token(&Token::SemiColon) {
            return p.unexpected();
        }
    }
    Ok(Some((statements.join(";\n "), false)))
}

/// The rest of CREATE, after the `keyword`.
pub(crate) fn create(
    p: &mut Parser<'_>,
    keyword: RoutineKeyword,
    replace: bool,
) -> Parse<Statement> {
    match keyword {
        RoutineKeyword::Function | RoutineKeyword::Procedure => {}
        RoutineKeyword::Routine => {
            p.back();
            return p.unexpected();
        }
        RoutineKeyword::EventTrigger | RoutineKeyword::Statistics if replace => {
            p.back();
            return p.unexpected();
        }
        RoutineKeyword::EventTrigger => return super::event_trigger::create(p),
        RoutineKeyword::Statistics => return super::statistics::create(p),
        _ => return super::composition::create(p, keyword, replace),
    }
    let mut signature = signature(p, keyword)?;
    if keyword == RoutineKeyword::Procedure && p.at(&["returns"]) {
        return p.unexpected();
    }
    let Some(parameters) = &mut signature.parameters else {
        return p.unexpected();
    };
    let (mut result, mut returns_set) = (None, p.eat(&["returns", "table"]));
    if returns_set {
        if parameters.iter().any(|own| own.mode.is_output()) {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "OUT and INOUT arguments aren't allowed in TABLE functions",
            )
            .into());
        }
        parameters.extend(p.parens(|p| p.commas(table_column))?);
    } else if !p.at(&["returns", "null"]) && p.eat(&["returns"]) {
        (returns_set, result) = (p.eat(&["setof"]), Some(written_type(p)?));
    }
    let options = options(p, true)?;
    Ok(FunctionChange::Create(CreateFunction {
        signature,
        replace,
        result,
        returns_set,
        options,
        unquoted_body: unquoted_body(p)?,
    })
    .into_statement())
}

/// The rest of ALTER FUNCTION.
pub(crate) fn alter(p: &mut Parser<'_>, keyword: RoutineKeyword) -> Parse<Statement> {
    let if_exists = keyword == RoutineKeyword::Statistics && p.eat(&["if", "exists"]);
    let signature = signature(p, keyword)?;
    let may_change = match keyword {
        RoutineKeyword::Statistics => !if_exists && !p.at(&["set", "statistics"]),
        RoutineKeyword::EventTrigger => !p.at(&["set"]),
        RoutineKeyword::Operator => !p.at(&["rename"]),
        _ => keyword != RoutineKeyword::Cast,
    };
    if may_change && let Some(action) = common_action(p)? {
        return Ok(FunctionChange::Alter(signature, action).into_statement());
    }
    match keyword {
        RoutineKeyword::Operator if p.at(&["set"]) => return refuse(p, "ALTER OPERATOR ... SET"),
        RoutineKeyword::EventTrigger => return super::event_trigger::alter(p, signature),
        RoutineKeyword::Statistics => {
            p.expect_words(&["set", "statistics"])?;
            let target = if p.eat(&["default"]) {
                -1
            } else {
                p.integer()?
            };
            return Ok(FunctionChange::SetTarget(signature, target, if_exists).into_statement());
        }
        RoutineKeyword::SearchConfiguration => return alter_mapping(p, signature),
        RoutineKeyword::SearchDictionary => {
            return refuse(p, "changing the options of a dictionary");
        }
        _ if keyword.is_composed() => return p.unexpected(),
        _ => {}
    }
    let options = options(p, false)?;
    if options.is_empty() {
        return p.unexpected();
    }
    p.eat(&["restrict"]);
    Ok(FunctionChange::SetOptions(signature, options).into_statement())
}

/// The rest of DROP FUNCTION.
pub(crate) fn drop(p: &mut Parser<'_>, keyword: RoutineKeyword) -> Parse<Statement> {
    let (if_exists, signatures) = (
        p.eat(&["if", "exists"]),
        p.commas(|p| signature(p, keyword))?,
    );
    Ok(FunctionChange::Drop {
        signatures,
        if_exists,
        cascade: cascade(p),
    }
    .into_statement())
}
