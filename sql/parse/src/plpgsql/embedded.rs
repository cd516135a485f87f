//! Cuts SQL out of a body, up to a token that ends it, and parses it with the grammar of SQL.

use pontoon_base::error::{SqlError, SqlState};
use sqlparser::ast::{Expr, LimitClause, SetExpr, Value};
use sqlparser::tokenizer::Token;

use super::body::BodyParser;
use super::tree::{Embedded, VariableReference};
use crate::cursor::{Parse, text_of};
use crate::lexer::{DOT_DOT, char_position, lex};
use crate::{Statement, split};

impl Embedded {
    /// Makes a SELECT without a limit stop after `rows`, so that it neither computes nor locks further ones.
    pub(super) fn stop_after(&mut self, rows: u8) {
        if let Statement::Query(query) = &mut self.parsed.statement
            && matches!(&*query.body, SetExpr::Select(select) if !select.from.is_empty())
            && query.fetch.is_none()
        {
            query
                .limit_clause
                .get_or_insert_with(|| LimitClause::LimitOffset {
                    limit: Some(Expr::Value(
                        Value::Number(rows.to_string(), false).with_empty_span(),
                    )),
                    offset: None,
                    limit_by: Vec::new(),
                });
        }
    }
}

impl BodyParser<'_> {
    /// The index of the next semicolon, or of the first of `ends` outside parentheses and brackets.
    pub(super) fn end_before(&self, ends: &[&str]) -> usize {
        let mut depth = 0_usize;
        let is_end = |index: &usize| {
            let (next, is_outside) = (self.p.token_at(*index), depth == 0);
            match next.token {
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket => depth = depth.saturating_sub(1),
                _ => {}
            }
            let text = match &next.token {
                Token::SemiColon => return true,
                Token::Comma => ",",
                Token::Colon => ":",
                Token::RBracket => "]",
                Token::RParen => ")",
                token if *token == DOT_DOT => "..",
                _ if self.p.token_at(index.wrapping_sub(1)).token == Token::Period => "",
                _ => text_of(next).unwrap_or_default(),
            };
            is_outside && ends.contains(&text)
        };
        (self.p.index()..self.tokens.len())
            .find(is_end)
            .unwrap_or(self.tokens.len())
    }

    /// Consumes the tokens up to [`Self::end_before`].
    pub(super) fn skip_before(&mut self, ends: &[&str]) {
        (self.p.index()..self.end_before(ends)).for_each(|_| self.p.advance());
    }

    pub(super) fn text_before(&mut self, ends: &[&str]) -> Parse<String> {
        let start = self.p.index();
        self.skip_before(ends);
        match self.p.ahead(0) {
            _ if self.p.index() > start => Ok(self.p.text_since(start)),
            Token::EOF => self.p.unexpected(),
            next => self.reject(
                SqlState::SYNTAX_ERROR,
                format!("missing expression at or near \"{next}\""),
            ),
        }
    }

    pub(super) fn expression_before(&mut self, ends: &[&str]) -> Parse<Embedded> {
        let text = self.text_before(ends)?;
        self.expression(&text)
    }

    /// The expression that ends a step, if that has one.
    pub(super) fn last_expression_if(&mut self, has_one: bool) -> Parse<Option<Box<Embedded>>> {
        has_one
            .then(|| self.expression_before(&[]).map(Box::new))
            .transpose()
    }

    pub(super) fn expression(&mut self, text: &str) -> Parse<Embedded> {
        Ok(Embedded {
            is_expression: true,
            ..self.statement(&format!("SELECT {text}"))?
        })
    }

    pub(super) fn query_before(&mut self, ends: &[&str]) -> Parse<Embedded> {
        let text = self.text_before(ends)?;
        self.statement(&text)
    }

    /// Parses one statement, and finds the names in it that variables have.
    pub(super) fn statement(&mut self, text: &str) -> Parse<Embedded> {
        let Some(parsed) = split(text).map_err(|error| error.within(text))?.pop() else {
            return self.p.unexpected();
        };
        if parsed.as_of.is_some() {
            return Err(SqlError::unsupported("AS OF SYSTEM TIME in a function").into());
        }
        let (tokens, mut references, mut slots) = (lex(text)?, Vec::new(), Vec::new());
        for (index, first) in tokens.iter().enumerate() {
            if let Some((slot, name)) = tokens.get(index..).and_then(|rest| self.variable_in(rest))
            {
                let parameter = slots
                    .iter()
                    .position(|own| *own == slot)
                    .unwrap_or(slots.len());
                slots.extend((parameter == slots.len()).then_some(slot));
                references.push(VariableReference {
                    position: char_position(first.token.span.start),
                    name,
                    parameter,
                });
            }
        }
        let id = self.program.embedded_count;
        self.program.embedded_count += 1;
        Ok(Embedded {
            id,
            parsed,
            is_expression: false,
            references: references.into(),
            slots,
        })
    }
}
