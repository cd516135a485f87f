//! The syntax of CREATE, ALTER and DROP TRIGGER, and of ENABLE and DISABLE TRIGGER.

use pontoon_base::error::{SqlError, SqlState};
use serde::{Deserialize, Serialize};
use sqlparser::ast::Ident;
use sqlparser::tokenizer::Token;

use super::table::{cascade, refuse};
use crate::cursor::{Parse, Parser};
use crate::statement::{AlterAction, Deferral, Name, SchemaChange, Statement, Triggers};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TriggerTiming {
    Before,
    After,
    InsteadOf,
}

impl TriggerTiming {
    pub fn keyword(self) -> &'static str {
        match self {
            Self::Before => "BEFORE",
            Self::After => "AFTER",
            Self::InsteadOf => "INSTEAD OF",
        }
    }
}

/// In the order of a printed definition, and of the bits of `tgtype`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TriggerEvent {
    Insert,
    Delete,
    Update,
    Truncate,
}

impl TriggerEvent {
    pub fn keyword(self) -> &'static str {
        match self {
            Self::Insert => "INSERT",
            Self::Delete => "DELETE",
            Self::Update => "UPDATE",
            Self::Truncate => "TRUNCATE",
        }
    }
}

/// The values of `session_replication_role` under which a trigger fires or a rule applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TriggerMode {
    Origin,
    Replica,
    Always,
    Disabled,
}

impl TriggerMode {
    /// Each mode with its words in ALTER, longer ones first.
    const WORDS: [(Self, &'static [&'static str]); 4] = [
        (Self::Replica, &["enable", "replica"]),
        (Self::Always, &["enable", "always"]),
        (Self::Origin, &["enable"]),
        (Self::Disabled, &["disable"]),
    ];

    /// Consumes the words of a mode, if they and then `following` are next.
    pub(super) fn eat(p: &mut Parser<'_>, following: &[&str]) -> Option<Self> {
        let mut all = Self::WORDS.into_iter();
        Some(
            all.find(|(_, words)| p.eat(&[words, following].concat()))?
                .0,
        )
    }

    /// The words of ALTER that set it.
    pub fn keywords(self) -> String {
        let words = Self::WORDS.iter().find(|(own, _)| *own == self);
        words.map_or_else(String::new, |(_, words)| words.join(" ").to_uppercase())
    }

    /// Whether it applies in a session that `is_replica`, or in any other.
    pub fn is_enabled(self, is_replica: bool) -> bool {
        match self {
            Self::Origin => !is_replica,
            Self::Replica => is_replica,
            Self::Always => true,
            Self::Disabled => false,
        }
    }

    /// `tgenabled` and `evtenabled`.
    pub fn letter(self) -> char {
        match self {
            Self::Origin => 'O',
            Self::Replica => 'R',
            Self::Always => 'A',
            Self::Disabled => 'D',
        }
    }
}

/// The clauses of CREATE TRIGGER that are stored as they are written.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TriggerClauses {
    pub timing: TriggerTiming,
    /// Sorted.
    pub events: Vec<TriggerEvent>,
    pub is_for_row: bool,
    pub deferral: Deferral,
    /// The names of the transition tables: OLD TABLE, then NEW TABLE.
    pub transition_tables: [Option<String>; 2],
    pub arguments: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct CreateTrigger {
    pub replace: bool,
    pub is_constraint: bool,
    pub clauses: TriggerClauses,
    /// UPDATE OF.
    pub columns: Vec<Ident>,
    /// FROM of a constraint trigger.
    pub referenced: Option<Name>,
    /// The text of WHEN.
    pub condition: Option<String>,
    pub function: Name,
}

#[derive(Clone, Debug)]
pub enum TriggerAction {
    Create(Box<CreateTrigger>),
    Rename(String),
    Drop { if_exists: bool },
}

/// A statement about a trigger.
#[derive(Clone, Debug)]
pub struct TriggerChange {
    pub name: String,
    pub table: Name,
    pub action: TriggerAction,
}

impl TriggerChange {
    pub fn tag(&self) -> &'static str {
        match self.action {
            TriggerAction::Create(_) => "CREATE TRIGGER",
            TriggerAction::Rename(_) => "ALTER TRIGGER",
            TriggerAction::Drop { .. } => "DROP TRIGGER",
        }
    }
}

fn statement((name, table): (Ident, Name), action: TriggerAction) -> Statement {
    Statement::Ddl(SchemaChange::Trigger(Box::new(TriggerChange {
        name: name.value,
        table,
        action,
    })))
}

/// `name ON table`.
pub(crate) fn name_on_table(p: &mut Parser<'_>) -> Parse<(Ident, Name)> {
    let name = p.column_id()?;
    p.expect_words(&["on"])?;
    Ok((name, p.qualified()?))
}

/// The events, and the columns of UPDATE OF.
fn events(p: &mut Parser<'_>) -> Parse<(Vec<TriggerEvent>, Vec<Ident>)> {
    let (mut events, mut columns) = (Vec::new(), Vec::new());
    while events.is_empty() || p.eat(&["or"]) {
        let event = match p.word() {
            Some("insert") => TriggerEvent::Insert,
            Some("delete") => TriggerEvent::Delete,
            Some("update") => TriggerEvent::Update,
            Some("truncate") => TriggerEvent::Truncate,
            _ => return p.unexpected(),
        };
        if events.contains(&event) {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "duplicate trigger events specified",
            )
            .at(p.position())
            .into());
        }
        p.advance();
        events.push(event);
        if event == TriggerEvent::Update && p.eat(&["of"]) {
            columns = p.commas(Parser::column_id)?;
        }
    }
    events.sort_unstable();
    Ok((events, columns))
}

/// The rest of REFERENCING.
fn transition_tables(p: &mut Parser<'_>) -> Parse<[Option<String>; 2]> {
    let (mut old, mut new) = (None, None);
    loop {
        let (name, keyword) = match p.word() {
            Some("old") => (&mut old, "OLD"),
            Some("new") => (&mut new, "NEW"),
            _ if old.is_some() || new.is_some() => return Ok([old, new]),
            _ => return p.unexpected(),
        };
        p.advance();
        if p.at(&["row"]) {
            return refuse(p, "ROW variable naming in the REFERENCING clause");
        }
        p.expect_words(&["table"])?;
        p.eat(&["as"]);
        if name.replace(p.column_id()?.value).is_some() {
            let message = format!("{keyword} TABLE cannot be specified multiple times");
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message).into());
        }
    }
}

fn arguments(p: &mut Parser<'_>) -> Parse<Vec<String>> {
    if *p.ahead(0) == Token::RParen {
        return Ok(Vec::new());
    }
    p.commas(|p| match p.eat_number() {
        Some(number) => Ok(number
            .parse::<i32>()
            .map_or(number, |whole| whole.to_string())),
        None => p.string().or_else(|_| Ok(p.label()?.value)),
    })
}

fn condition(p: &mut Parser<'_>) -> Parse<String> {
    let start = p.index();
    crate::expressions::expr::expr(p).map(|_| p.text_since(start))
}

/// CREATE TRIGGER, from `[CONSTRAINT] TRIGGER` on.
pub(crate) fn create(p: &mut Parser<'_>, replace: bool) -> Parse<Statement> {
    let is_constraint = p.eat(&["constraint"]);
    p.expect_words(&["trigger"])?;
    if is_constraint && replace {
        return refuse(p, "CREATE OR REPLACE CONSTRAINT TRIGGER");
    }
    let name = p.column_id()?;
    let timing = if !is_constraint && p.eat(&["before"]) {
        TriggerTiming::Before
    } else if !is_constraint && p.eat(&["instead", "of"]) {
        TriggerTiming::InsteadOf
    } else {
        p.expect_words(&["after"]).map(|()| TriggerTiming::After)?
    };
    let (events, columns) = events(p)?;
    p.expect_words(&["on"])?;
    let (table, mut referenced) = (p.qualified()?, None);
    let mut clauses = TriggerClauses {
        timing,
        events,
        is_for_row: is_constraint,
        deferral: Deferral::Never,
        transition_tables: [None, None],
        arguments: Vec::new(),
    };
    if is_constraint {
        referenced = p.eat(&["from"]).then(|| p.qualified()).transpose()?;
        clauses.deferral = super::constraint::deferral(p)?;
        p.expect_words(&["for", "each", "row"])?;
    } else {
        if p.eat(&["referencing"]) {
            clauses.transition_tables = transition_tables(p)?;
        }
        if (p.eat(&["for", "each"]) || p.eat(&["for"])) && !p.eat(&["statement"]) {
            p.expect_words(&["row"])?;
            clauses.is_for_row = true;
        }
    }
    let condition = p.eat(&["when"]).then(|| p.parens(condition)).transpose()?;
    if !p.eat(&["execute", "procedure"]) {
        p.expect_words(&["execute", "function"])?;
    }
    let function = super::function::function_name(p)?;
    clauses.arguments = p.parens(arguments)?;
    let create = CreateTrigger {
        replace,
        is_constraint,
        clauses,
        columns,
        referenced,
        condition,
        function,
    };
    Ok(statement(
        (name, table),
        TriggerAction::Create(create.into()),
    ))
}

/// The rest of ALTER TRIGGER.
pub(crate) fn alter(p: &mut Parser<'_>) -> Parse<Statement> {
    let named = name_on_table(p)?;
    if matches!(p.word(), Some("depends" | "no")) {
        return refuse(p, "the dependency of a trigger on an extension");
    }
    p.expect_words(&["rename", "to"])?;
    Ok(statement(
        named,
        TriggerAction::Rename(p.column_id()?.value),
    ))
}

/// The rest of DROP TRIGGER. No object depends on a trigger, so CASCADE changes nothing.
pub(crate) fn drop(p: &mut Parser<'_>) -> Parse<Statement> {
    let (if_exists, named) = (p.eat(&["if", "exists"]), name_on_table(p)?);
    cascade(p);
    Ok(statement(named, TriggerAction::Drop { if_exists }))
}

/// ENABLE or DISABLE of a trigger or a rule, if that is next.
pub(crate) fn enable_action(p: &mut Parser<'_>) -> Parse<Option<AlterAction>> {
    if let Some(mode) = TriggerMode::eat(p, &["rule"]) {
        return Ok(Some(AlterAction::EnableRule(p.column_id()?, mode)));
    }
    let Some(mode) = TriggerMode::eat(p, &["trigger"]) else {
        return Ok(None);
    };
    let triggers = match matches!(mode, TriggerMode::Origin | TriggerMode::Disabled) {
        true if p.eat(&["all"]) => Triggers::All,
        true if p.eat(&["user"]) => Triggers::User,
        _ => Triggers::Named(p.column_id()?),
    };
    Ok(Some(AlterAction::EnableTriggers(triggers, mode)))
}
