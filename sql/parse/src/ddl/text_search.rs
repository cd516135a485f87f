//! The syntax that changes the mapping of a text search configuration.

use super::function::{FunctionChange, FunctionSignature};
use crate::cursor::{Parse, Parser};
use crate::statement::{Name, Statement};

/// What ALTER TEXT SEARCH CONFIGURATION does to the dictionaries of some token types.
#[derive(Debug, Clone)]
pub enum MappingAction {
    /// ADD MAPPING.
    Add(Vec<Name>),
    /// ALTER MAPPING with a list.
    Set(Vec<Name>),
    /// ALTER MAPPING with REPLACE: the old dictionary and the new one.
    Replace(Name, Name),
    /// DROP MAPPING, with or without IF EXISTS.
    Drop(bool),
}

/// A change of a configuration's mapping.
#[derive(Debug, Clone)]
pub struct AlterMapping {
    /// The configuration.
    pub signature: FunctionSignature,
    /// The token types after FOR; empty for all.
    pub token_types: Vec<String>,
    /// The change.
    pub action: MappingAction,
}

/// The rest of ALTER TEXT SEARCH CONFIGURATION, after its name.
pub(super) fn alter_mapping(p: &mut Parser<'_>, signature: FunctionSignature) -> Parse<Statement> {
    let Some(verb) = ["add", "alter", "drop"]
        .into_iter()
        .find(|verb| p.eat(&[verb, "mapping"]))
    else {
        return p.unexpected();
    };
    let if_exists = verb == "drop" && p.eat(&["if", "exists"]);
    let mut token_types = Vec::new();
    if verb != "alter" || !p.at(&["replace"]) {
        p.expect_words(&["for"])?;
        token_types = p.commas(|p| p.column_id().map(|name| name.value))?;
    }
    let action = if verb == "drop" {
        MappingAction::Drop(if_exists)
    } else if verb == "alter" && p.eat(&["replace"]) {
        let old = p.qualified()?;
        p.expect_words(&["with"])?;
        MappingAction::Replace(old, p.qualified()?)
    } else {
        p.expect_words(&["with"])?;
        let dictionaries = p.commas(Parser::qualified)?;
        if verb == "add" {
            MappingAction::Add(dictionaries)
        } else {
            MappingAction::Set(dictionaries)
        }
    };
    Ok(FunctionChange::AlterMapping(AlterMapping {
        signature,
        token_types,
        action,
    })
    .into_statement())
}
