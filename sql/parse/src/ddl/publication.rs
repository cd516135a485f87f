//! The AST and the grammar of CREATE, ALTER and DROP PUBLICATION, and what subscriptions share with them.

use pontoon_base::error::{SqlError, SqlState};
use sqlparser::ast::Ident;
use sqlparser::tokenizer::Token;

use super::access::RoleName;
use super::policy::{PolicyCondition, condition};
use super::role::role_name;
use super::storage::parenthesized;
use super::subscription::SubscriptionAction;
use crate::cursor::{Parse, Parser};
use crate::statement::{Name, SchemaChange, Statement, StorageOption};

/// The two ends of logical replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationEnd {
    /// PUBLICATION.
    Publication,
    /// SUBSCRIPTION.
    Subscription,
}

impl ReplicationEnd {
    /// Its keyword.
    pub fn name(self) -> &'static str {
        match self {
            Self::Publication => "publication",
            Self::Subscription => "subscription",
        }
    }

    pub(crate) fn eat(p: &mut Parser<'_>) -> Option<Self> {
        let mut both = [Self::Publication, Self::Subscription].into_iter();
        both.find(|end| p.eat(&[end.name()]))
    }
}

/// A table in the list of a publication.
#[derive(Clone, Debug)]
pub struct PublishedTable {
    /// Its name.
    pub name: Name,
    /// ONLY.
    pub only: bool,
    /// Its column list.
    pub columns: Option<Vec<Ident>>,
    /// WHERE.
    pub filter: Option<PolicyCondition>,
}

/// The list of a publication.
#[derive(Clone, Debug, Default)]
pub struct PublishedObjects {
    /// TABLE.
    pub tables: Vec<PublishedTable>,
    /// TABLES IN SCHEMA; `None` for CURRENT_SCHEMA.
    pub schemas: Vec<Option<String>>,
}

/// What ALTER does with a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListChange {
    /// ADD.
    Add,
    /// SET.
    Set,
    /// DROP.
    Drop,
}

impl ListChange {
    pub(super) fn parse(p: &mut Parser<'_>) -> Parse<Self> {
        let mut all = [("add", Self::Add), ("set", Self::Set), ("drop", Self::Drop)].into_iter();
        match all.find(|(word, _)| p.eat(&[word])) {
            Some((_, change)) => Ok(change),
            None => p.unexpected(),
        }
    }
}

/// What a statement does with a publication or a subscription.
#[derive(Clone, Debug)]
pub enum ReplicationAction {
    /// CREATE PUBLICATION; no list stands for ALL TABLES.
    CreatePublication(Option<PublishedObjects>, Vec<StorageOption>),
    /// ALTER PUBLICATION with a list.
    AlterPublished(ListChange, PublishedObjects),
    /// ALTER PUBLICATION with parameters.
    SetPublication(Vec<StorageOption>),
    /// The forms of CREATE and ALTER that only subscriptions have.
    Subscribe(SubscriptionAction),
    /// RENAME TO.
    Rename(String),
    /// OWNER TO.
    SetOwner(RoleName),
    /// COMMENT ON.
    Comment(Option<String>),
    /// DROP, with the names after the first.
    Drop {
        /// IF EXISTS.
        if_exists: bool,
        /// The further names.
        others: Vec<String>,
    },
}

/// A statement about a publication or a subscription.
#[derive(Clone, Debug)]
pub struct ReplicationChange {
    /// The kind of the object.
    pub end: ReplicationEnd,
    /// Its name.
    pub name: String,
    /// The action.
    pub action: ReplicationAction,
}

impl ReplicationChange {
    /// The command tag.
    pub fn tag(&self) -> &'static str {
        use {ReplicationAction as Action, ReplicationEnd::Publication};
        match (&self.action, self.end) {
            (Action::Comment(_), _) => "COMMENT",
            (Action::CreatePublication(..), _) => "CREATE PUBLICATION",
            (Action::Subscribe(SubscriptionAction::Create { .. }), _) => "CREATE SUBSCRIPTION",
            (Action::Drop { .. }, Publication) => "DROP PUBLICATION",
            (Action::Drop { .. }, _) => "DROP SUBSCRIPTION",
            (_, Publication) => "ALTER PUBLICATION",
            _ => "ALTER SUBSCRIPTION",
        }
    }
}

/// Parses a name, and then the action.
fn change(
    p: &mut Parser<'_>,
    end: ReplicationEnd,
    action: impl FnOnce(&mut Parser<'_>) -> Parse<ReplicationAction>,
) -> Parse<Statement> {
    let (name, action) = (p.column_id()?.value, action(p)?);
    let change = ReplicationChange { end, name, action };
    Ok(Statement::Ddl(SchemaChange::Replication(Box::new(change))))
}

/// Parses an optional `WITH (parameters)`.
pub(super) fn parameters(p: &mut Parser<'_>) -> Parse<Vec<StorageOption>> {
    match p.eat(&["with"]) {
        true => parenthesized(p),
        false => Ok(Vec::new()),
    }
}

fn invalid_list(message: &'static str, position: usize) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, message).at(position)
}

fn table(p: &mut Parser<'_>) -> Parse<PublishedTable> {
    let only = p.eat(&["only"]);
    let name = match only && matches!(p.ahead(0), Token::LParen) {
        true => p.parens(Parser::qualified)?,
        false => p.qualified()?,
    };
    if !only {
        p.eat_token(&Token::Mul);
    }
    let has_columns = matches!(p.ahead(0), Token::LParen);
    Ok(PublishedTable {
        name,
        only,
        columns: has_columns.then(|| p.column_list()).transpose()?,
        filter: p.eat(&["where"]).then(|| condition(p)).transpose()?,
    })
}

fn schema(p: &mut Parser<'_>) -> Parse<Option<String>> {
    if p.eat(&["current_schema"]) {
        return Ok(None);
    }
    let (position, named) = (p.position(), table(p)?);
    let message = match (&named.filter, &named.columns, named.name.0.as_slice()) {
        (Some(_), ..) => "WHERE clause not allowed for schema",
        (_, Some(_), _) => "column specification not allowed for schema",
        (.., [name]) if let Some(name) = name.as_ident() => return Ok(Some(name.value.clone())),
        _ => "invalid schema name",
    };
    Err(invalid_list(message, position).into())
}

/// An item without a keyword is of the kind of the one before it.
fn objects(p: &mut Parser<'_>) -> Parse<PublishedObjects> {
    let (mut objects, mut are_schemas) = (PublishedObjects::default(), None);
    p.commas(|p| {
        if p.eat(&["tables", "in", "schema"]) {
            are_schemas = Some(true);
        } else if p.eat(&["table"]) {
            are_schemas = Some(false);
        }
        match are_schemas {
            Some(true) => objects.schemas.push(schema(p)?),
            Some(false) => objects.tables.push(table(p)?),
            None => {
                let detail = "One of TABLE or TABLES IN SCHEMA must be specified before a standalone \
                              table or schema name.";
                let error = invalid_list("invalid publication object list", p.position());
                return Err(error.with_detail(detail).into());
            }
        }
        Ok(())
    })?;
    Ok(objects)
}

/// Parses what follows CREATE and the keyword.
pub(crate) fn create(p: &mut Parser<'_>, end: ReplicationEnd) -> Parse<Statement> {
    change(p, end, |p| {
        if end == ReplicationEnd::Subscription {
            return super::subscription::create(p).map(ReplicationAction::Subscribe);
        }
        let list = if p.eat(&["for", "all", "tables"]) {
            None
        } else if p.eat(&["for"]) {
            Some(objects(p)?)
        } else {
            Some(PublishedObjects::default())
        };
        Ok(ReplicationAction::CreatePublication(list, parameters(p)?))
    })
}

/// Parses what follows ALTER and the keyword.
pub(crate) fn alter(p: &mut Parser<'_>, end: ReplicationEnd) -> Parse<Statement> {
    change(p, end, |p| {
        Ok(if p.eat(&["rename", "to"]) {
            ReplicationAction::Rename(p.column_id()?.value)
        } else if p.eat(&["owner", "to"]) {
            ReplicationAction::SetOwner(role_name(p)?)
        } else if end == ReplicationEnd::Subscription {
            ReplicationAction::Subscribe(super::subscription::alter(p)?)
        } else if matches!(p.ahead(1), Token::LParen) && p.eat(&["set"]) {
            ReplicationAction::SetPublication(parenthesized(p)?)
        } else {
            ReplicationAction::AlterPublished(ListChange::parse(p)?, objects(p)?)
        })
    })
}

/// Parses what follows DROP and the keyword. No object depends on either kind.
pub(crate) fn drop(p: &mut Parser<'_>, end: ReplicationEnd) -> Parse<Statement> {
    let if_exists = p.eat(&["if", "exists"]);
    change(p, end, |p| {
        let mut others = Vec::new();
        while end == ReplicationEnd::Publication && p.eat_token(&Token::Comma) {
            others.push(p.column_id()?.value);
        }
        let _ = p.eat(&["cascade"]) || p.eat(&["restrict"]);
        Ok(ReplicationAction::Drop { if_exists, others })
    })
}

/// Parses what follows COMMENT ON and the keyword.
pub(crate) fn comment(p: &mut Parser<'_>, end: ReplicationEnd) -> Parse<Statement> {
    change(p, end, |p| {
        p.expect_words(&["is"])?;
        let text = (!p.eat(&["null"])).then(|| p.string()).transpose()?;
        Ok(ReplicationAction::Comment(text))
    })
}
