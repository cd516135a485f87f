//! The syntax of CREATE, ALTER and DROP RULE.

use pontoon_base::error::{SqlError, SqlState};
use sqlparser::ast::Expr;
use sqlparser::tokenizer::Token;

use super::table::{cascade, refuse};
use super::trigger::{TriggerEvent, name_on_table};
use crate::cursor::{Parse, Parser, text_of};
use crate::expressions::expr::expr;
use crate::statement::{Name, SchemaChange, Statement};
use crate::syntax::clauses::Tree;

/// What follows AS in CREATE RULE.
#[derive(Clone, Debug)]
pub struct RuleBody {
    pub event: TriggerEvent,
    pub table: Name,
    pub condition: Option<Tree<Expr>>,
    pub is_instead: bool,
    pub commands: Vec<RuleCommand>,
    /// The whole, in the frame that `pg_get_ruledef` prints.
    pub text: String,
}

#[derive(Clone, Debug)]
pub struct RuleCommand {
    /// A query, INSERT, UPDATE, DELETE or NOTIFY.
    pub statement: Statement,
    /// It has the word `old` or `new`, or the rule has a condition.
    pub names_rows: bool,
}

#[derive(Clone, Debug)]
pub enum RuleAction {
    Create { replace: bool, body: RuleBody },
    Rename(String),
    Drop { if_exists: bool },
}

/// A statement about a rule.
#[derive(Clone, Debug)]
pub struct RuleChange {
    pub name: String,
    pub table: Name,
    pub action: RuleAction,
}

impl RuleChange {
    pub fn tag(&self) -> &'static str {
        match self.action {
            RuleAction::Create { .. } => "CREATE RULE",
            RuleAction::Rename(_) => "ALTER RULE",
            RuleAction::Drop { .. } => "DROP RULE",
        }
    }
}

/// Whether a stored text is the body of a rule, and not a query.
pub fn is_rule(stored: &str) -> bool {
    stored.starts_with("ON ")
}

fn statement(name: String, table: Name, action: RuleAction) -> Statement {
    Statement::Ddl(SchemaChange::Rule(Box::new(RuleChange {
        name,
        table,
        action,
    })))
}

/// Whether the command from the token `start` on names `old` or `new`, other than as a column that it assigns or
/// qualifies.
fn names_rows(p: &Parser<'_>, start: usize) -> bool {
    let is_word =
        |index, words: &[&str]| text_of(p.token_at(index)).is_some_and(|own| words.contains(&own));
    let is_target =
        |index: &usize| is_word(start, &["insert"]) && !is_word(*index, &["values", "select"]);
    (start..p.index()).skip_while(is_target).any(|index| {
        matches!(&p.token_at(index).token, Token::Word(word) if matches!(&*word.value, "old" | "new"))
            && p.token_at(index + 1).token != Token::Eq
            && p.token_at(index.saturating_sub(1)).token != Token::Period
    })
}

/// A command with its text.
fn command(p: &mut Parser<'_>) -> Parse<(RuleCommand, String)> {
    let start = p.index();
    let is_command = matches!(
        text_of(p.peek()),
        Some("select" | "values" | "table" | "with" | "insert" | "update" | "delete" | "notify")
    );
    if !is_command && p.peek().token != Token::LParen {
        return p.unexpected();
    }
    let statement = p.nested(crate::command::statement)?;
    if let Statement::WithWrites(_) | Statement::Merge(_) | Statement::Ddl(_) = statement {
        return refuse(p, "this command in a rule");
    }
    let names_rows = names_rows(p, start);
    let command = RuleCommand {
        statement,
        names_rows,
    };
    Ok((command, p.definition_since(start)))
}

fn commands(p: &mut Parser<'_>) -> Parse<Vec<(RuleCommand, String)>> {
    if p.eat(&["nothing"]) {
        return Ok(Vec::new());
    }
    if p.peek().token != Token::LParen {
        return Ok(vec![command(p)?]);
    }
    p.parens(|p| {
        let mut all = Vec::new();
        loop {
            if !matches!(p.peek().token, Token::SemiColon | Token::RParen) {
                all.push(command(p)?);
            }
            if !p.eat_token(&Token::SemiColon) {
                return Ok(all);
            }
        }
    })
}

fn event(p: &mut Parser<'_>) -> Parse<TriggerEvent> {
    let event = match p.word() {
        Some("insert") => TriggerEvent::Insert,
        Some("update") => TriggerEvent::Update,
        Some("delete") => TriggerEvent::Delete,
        Some("select") => return refuse(p, "a rule on SELECT"),
        _ => return p.unexpected(),
    };
    p.advance();
    Ok(event)
}

pub(crate) fn body(p: &mut Parser<'_>) -> Parse<RuleBody> {
    p.expect_words(&["on"])?;
    let event = event(p)?;
    p.expect_words(&["to"])?;
    let (start, table) = (p.index(), p.qualified()?);
    let mut text = format!("ON {} TO {}", event.keyword(), p.text_since(start));
    let mut condition = None;
    if p.eat(&["where"]) {
        let start = p.index();
        condition = Some(expr(p).map(|root| p.tree(Box::new(root)))?);
        text += &format!("\n   WHERE {}", p.definition_since(start));
    }
    p.expect_words(&["do"])?;
    let is_instead = !p.eat(&["also"]) && p.eat(&["instead"]);
    text += if is_instead { " DO INSTEAD " } else { " DO " };
    let (mut commands, texts): (Vec<_>, Vec<_>) = commands(p)?.into_iter().unzip();
    text += &match texts.as_slice() {
        [] => "NOTHING".to_owned(),
        [one] if !one.starts_with('(') => format!(" {one}"),
        all => format!("( {};\n)", all.join(";\n ")),
    };
    for command in &mut commands {
        command.names_rows |= condition.is_some();
        if condition.is_some() && matches!(command.statement, Statement::Notify(..)) {
            let message = "rules with WHERE conditions can only have SELECT, INSERT, UPDATE, or DELETE actions";
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message).into());
        }
    }
    Ok(RuleBody {
        event,
        table,
        condition,
        is_instead,
        commands,
        text,
    })
}

/// The rest of CREATE RULE.
pub(crate) fn create(p: &mut Parser<'_>, replace: bool) -> Parse<Statement> {
    let name = p.column_id()?.value;
    p.expect_words(&["as"])?;
    let body = body(p)?;
    let table = body.table.clone();
    Ok(statement(name, table, RuleAction::Create { replace, body }))
}

/// The rest of ALTER RULE.
pub(crate) fn alter(p: &mut Parser<'_>) -> Parse<Statement> {
    let (name, table) = name_on_table(p)?;
    p.expect_words(&["rename", "to"])?;
    let action = RuleAction::Rename(p.column_id()?.value);
    Ok(statement(name.value, table, action))
}

/// The rest of DROP RULE. No object depends on a rule, so CASCADE changes nothing.
pub(crate) fn drop(p: &mut Parser<'_>) -> Parse<Statement> {
    let (if_exists, (name, table)) = (p.eat(&["if", "exists"]), name_on_table(p)?);
    cascade(p);
    Ok(statement(name.value, table, RuleAction::Drop { if_exists }))
}
