//! The AST and the grammar of the forms of CREATE and ALTER SUBSCRIPTION that publications lack.

use sqlparser::tokenizer::Token;

use super::publication::{ListChange, parameters};
use super::storage::parenthesized;
use crate::cursor::{Parse, Parser};
use crate::statement::StorageOption;

/// A connection string. `Debug` does not show it, since it may hold a password.
#[derive(Clone)]
pub struct ConnectionText(pub String);

impl std::fmt::Debug for ConnectionText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ConnectionText")
    }
}

/// What a statement does with a subscription.
#[derive(Clone, Debug)]
pub enum SubscriptionAction {
    /// CREATE SUBSCRIPTION.
    Create {
        /// CONNECTION.
        connection: ConnectionText,
        /// PUBLICATION.
        publications: Vec<String>,
        /// WITH.
        parameters: Vec<StorageOption>,
    },
    /// CONNECTION.
    SetConnection(ConnectionText),
    /// ADD, SET or DROP PUBLICATION.
    AlterPublications(ListChange, Vec<String>, Vec<StorageOption>),
    /// REFRESH PUBLICATION.
    Refresh(Vec<StorageOption>),
    /// ENABLE, or DISABLE.
    Enable(bool),
    /// SET with parameters.
    Set(Vec<StorageOption>),
    /// SKIP.
    Skip(Vec<StorageOption>),
}

fn publications(p: &mut Parser<'_>) -> Parse<Vec<String>> {
    p.expect_words(&["publication"])?;
    p.commas(|p| Ok(p.column_id()?.value))
}

pub(super) fn create(p: &mut Parser<'_>) -> Parse<SubscriptionAction> {
    p.expect_words(&["connection"])?;
    Ok(SubscriptionAction::Create {
        connection: ConnectionText(p.string()?),
        publications: publications(p)?,
        parameters: parameters(p)?,
    })
}

pub(super) fn alter(p: &mut Parser<'_>) -> Parse<SubscriptionAction> {
    Ok(if p.eat(&["connection"]) {
        SubscriptionAction::SetConnection(ConnectionText(p.string()?))
    } else if p.eat(&["refresh", "publication"]) {
        SubscriptionAction::Refresh(parameters(p)?)
    } else if p.eat(&["enable"]) {
        SubscriptionAction::Enable(true)
    } else if p.eat(&["disable"]) {
        SubscriptionAction::Enable(false)
    } else if p.eat(&["skip"]) {
        SubscriptionAction::Skip(parenthesized(p)?)
    } else if matches!(p.ahead(1), Token::LParen) && p.eat(&["set"]) {
        SubscriptionAction::Set(parenthesized(p)?)
    } else {
        let change = ListChange::parse(p)?;
        SubscriptionAction::AlterPublications(change, publications(p)?, parameters(p)?)
    })
}
