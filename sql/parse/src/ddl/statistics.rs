//! CREATE STATISTICS.

use sqlparser::ast::Ident;
use sqlparser::tokenizer::Token;

use super::function::{FunctionChange, FunctionSignature, RoutineKeyword, signature};
use super::table::refuse;
use crate::cursor::{Parse, Parser};
use crate::statement::{Name, Statement};

#[derive(Debug, Clone)]
pub struct CreateStatistics {
    /// Its name is empty if the statement has none.
    pub signature: FunctionSignature,
    pub if_not_exists: bool,
    pub kinds: Vec<Ident>,
    pub columns: Vec<Ident>,
    pub table: Name,
}

fn column(p: &mut Parser<'_>) -> Parse<Ident> {
    let is_plain = *p.ahead(1) == Token::Comma || p.word_at(1) == Some("from");
    match p.ahead(0) {
        Token::LParen if *p.ahead(2) == Token::RParen => p.parens(Parser::column_id),
        _ if !is_plain && (0..2).any(|at| *p.ahead(at) == Token::LParen) => {
            refuse(p, "statistics on an expression")
        }
        _ => p.column_id(),
    }
}

/// The rest of CREATE STATISTICS.
pub(super) fn create(p: &mut Parser<'_>) -> Parse<Statement> {
    let (keyword, if_not_exists) = (RoutineKeyword::Statistics, p.eat(&["if", "not", "exists"]));
    let signature = match !if_not_exists && (p.at(&["on"]) || *p.ahead(0) == Token::LParen) {
        true => FunctionSignature {
            keyword,
            name: Ident::new("").into(),
            parameters: None,
        },
        false => signature(p, keyword)?,
    };
    let kinds = match p.ahead(0) {
        Token::LParen => p.column_list()?,
        _ => Vec::new(),
    };
    p.expect_words(&["on"])?;
    let columns = p.commas(column)?;
    p.expect_words(&["from"])?;
    Ok(FunctionChange::CreateStatistics(CreateStatistics {
        signature,
        if_not_exists,
        kinds,
        columns,
        table: p.qualified()?,
    })
    .into_statement())
}
