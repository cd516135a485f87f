//! [`Parser`]: the token cursor that the grammar reads from. Words are compared case-folded.

use std::collections::BTreeMap;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::keywords;
use sqlparser::ast::{Ident, ObjectName, ObjectNamePart};
use sqlparser::tokenizer::{Span, Token, TokenWithSpan};

use crate::depth::Height;
use crate::lexer::{Lexed, char_position};
use crate::syntax::clauses::{Clauses, Tree};

/// How deep statements may nest in EXPLAIN and PREPARE.
const NESTING_MAX: usize = 16;

/// The token at every index past the last.
static END: TokenWithSpan = TokenWithSpan {
    token: Token::EOF,
    span: Span::empty(),
};

pub(crate) type Parse<T> = Result<T, ParseError>;

/// Why a grammar rule fails.
#[derive(Debug)]
pub(crate) enum ParseError {
    /// A syntax error at the token with this index. It has no text yet, because the caller may backtrack.
    Unexpected(usize),
    /// The tokens fit the grammar, but are invalid or unsupported.
    Rejected(SqlError),
}

impl From<SqlError> for ParseError {
    fn from(error: SqlError) -> Self {
        Self::Rejected(error)
    }
}

/// A position in the tokens of one statement.
pub(crate) struct Parser<'a> {
    /// The whole query string.
    sql: &'a str,
    tokens: &'a [Lexed],
    index: usize,
    /// How many statements enclose the current one.
    nesting: usize,
    /// The greatest tree height among the operands of the current expression parsed so far. The expression
    /// parser uses it to reject trees too deep to recurse over.
    pub(crate) height: Height,
    /// The printed length of what those operands have in `clauses`, counted once for each copy.
    pub(crate) clause_bytes: usize,
    /// The clauses of the tree that is being parsed.
    clauses: Option<Box<Clauses>>,
    /// The aliases that are left out, by the index of the token after their place; `None` for that of a subquery.
    pub(crate) implied_aliases: BTreeMap<usize, Option<String>>,
}

/// The folded text of an unquoted word.
pub(crate) fn text_of(token: &TokenWithSpan) -> Option<&str> {
    match &token.token {
        Token::Word(w) if w.quote_style.is_none() => Some(&w.value),
        _ => None,
    }
}

impl<'a> Parser<'a> {
    pub(crate) fn new(sql: &'a str, tokens: &'a [Lexed]) -> Self {
        Self {
            sql,
            tokens,
            index: 0,
            nesting: 0,
            height: Height::default(),
            clause_bytes: 0,
            clauses: None,
            implied_aliases: BTreeMap::new(),
        }
    }

    /// Where a rule records a clause for which its node has no field.
    pub(crate) fn clauses(&mut self) -> &mut Clauses {
        self.clauses.get_or_insert_default()
    }

    /// Completes a tree with the clauses recorded so far.
    pub(crate) fn tree<T>(&mut self, root: Box<T>) -> Tree<T> {
        Tree::new(root, self.clauses.take())
    }

    /// Runs a rule that may complete a tree within the current one. That tree gets none of the earlier clauses.
    pub(crate) fn subtree<T>(&mut self, rule: impl FnOnce(&mut Self) -> Parse<T>) -> Parse<T> {
        let earlier = self.clauses.take();
        let parsed = rule(self);
        if let Some(rest) = std::mem::replace(&mut self.clauses, earlier) {
            self.clauses().add(&rest);
        }
        parsed
    }

    /// The index of the next token.
    pub(crate) fn index(&self) -> usize {
        self.index
    }

    pub(crate) fn token_at(&self, index: usize) -> &'a TokenWithSpan {
        self.tokens.get(index).map_or(&END, |lexed| &lexed.token)
    }

    /// The next token.
    pub(crate) fn peek(&self) -> &'a TokenWithSpan {
        self.token_at(self.index)
    }

    /// The token that was consumed last.
    pub(crate) fn previous(&self) -> &'a TokenWithSpan {
        self.token_at(self.index.saturating_sub(1))
    }

    /// Consumes a token.
    pub(crate) fn advance(&mut self) {
        self.index += 1;
    }

    /// Undoes [`Self::advance`].
    pub(crate) fn back(&mut self) {
        self.index = self.index.saturating_sub(1);
    }

    /// Consumes a token and returns it.
    pub(crate) fn next_token(&mut self) -> TokenWithSpan {
        self.advance();
        self.previous().clone()
    }

    /// Consumes `token` if it is next.
    pub(crate) fn eat_token(&mut self, token: &Token) -> bool {
        let is_next = self.peek().token == *token;
        self.index += usize::from(is_next);
        is_next
    }

    /// Runs `rule`, and consumes nothing if it fails.
    pub(crate) fn attempt<T>(&mut self, rule: impl FnOnce(&mut Self) -> Parse<T>) -> Option<T> {
        let start = self.index;
        rule(self).inspect_err(|_| self.index = start).ok()
    }

    /// Runs the `rule` of a statement within a statement.
    pub(crate) fn nested<T>(&mut self, rule: impl FnOnce(&mut Self) -> Parse<T>) -> Parse<T> {
        if self.nesting == NESTING_MAX {
            return self.unexpected();
        }
        self.nesting += 1;
        let parsed = rule(self);
        self.nesting -= 1;
        parsed
    }

    /// The source text of the tokens from the index `start` up to the cursor.
    pub(crate) fn text_since(&self, start: usize) -> String {
        let tokens = self.tokens.get(start..self.index).unwrap_or_default();
        let bounds = tokens.first().zip(tokens.last());
        let text = bounds.and_then(|(first, last)| self.sql.get(first.start..last.end));
        text.unwrap_or_default().to_owned()
    }

    /// [`Self::text_since`] with the implied aliases written out, for a definition that must outlast renames and name the
    /// table of each column. A subquery gets the alias that PostgreSQL 16 prints.
    pub(crate) fn definition_since(&self, start: usize) -> String {
        let (mut text, mut subqueries, mut added) = (self.text_since(start), 0, 0);
        for (after, name) in self.implied_aliases.range(start + 1..self.index + 1) {
            let alias = match name {
                Some(name) => format!(" AS {}", keywords::quoted(name)),
                None if subqueries == 0 => " unnamed_subquery ".to_owned(),
                None => format!(" unnamed_subquery_{subqueries} "),
            };
            subqueries += usize::from(name.is_none());
            if let Some((first, last)) = self.tokens.get(start).zip(self.tokens.get(after - 1)) {
                text.insert_str(last.end - first.start + added, &alias);
                added += alias.len();
            }
        }
        text
    }

    /// PostgreSQL's error for a failed rule, with its position in the whole query string.
    pub(crate) fn report(&self, error: ParseError) -> SqlError {
        let index = match error {
            ParseError::Unexpected(index) => index,
            ParseError::Rejected(error) => return error,
        };
        let end = self.tokens.last().map_or(0, |last| last.end);
        let rest = self.sql.get(end..).unwrap_or_default().trim_start();
        let (start, near) = match self.tokens.get(index) {
            Some(token) => (token.start, self.sql.get(token.start..token.end)),
            None if rest.starts_with(';') => (self.sql.len() - rest.len(), Some(";")),
            None => (self.sql.len(), None),
        };
        let message = match near {
            Some(near) => format!("syntax error at or near \"{near}\""),
            None => "syntax error at end of input".to_owned(),
        };
        let before = self.sql.get(..start).unwrap_or_default();
        SqlError::new(SqlState::SYNTAX_ERROR, message).at(before.chars().count() + 1)
    }

    /// The next token's folded text if it is an unquoted word.
    pub(crate) fn word(&self) -> Option<&str> {
        text_of(self.peek())
    }

    /// The same for a later token.
    pub(crate) fn word_at(&self, ahead: usize) -> Option<&str> {
        text_of(self.token_at(self.index + ahead))
    }

    /// The token `ahead` tokens after the next.
    pub(crate) fn ahead(&self, ahead: usize) -> &Token {
        &self.token_at(self.index + ahead).token
    }

    /// Whether the next tokens are these words.
    pub(crate) fn at(&self, words: &[&str]) -> bool {
        words
            .iter()
            .enumerate()
            .all(|(i, w)| self.word_at(i) == Some(*w))
    }

    /// Consumes these words if they are next.
    pub(crate) fn eat(&mut self, words: &[&str]) -> bool {
        let found = self.at(words);
        if found {
            for _ in words {
                self.advance();
            }
        }
        found
    }

    /// Consumes these words or fails.
    pub(crate) fn expect_words(&mut self, words: &[&str]) -> Parse<()> {
        for w in words {
            if !self.eat(&[w]) {
                return self.unexpected();
            }
        }
        Ok(())
    }

    /// The syntax error at the next token.
    pub(crate) fn unexpected<T>(&self) -> Parse<T> {
        Err(ParseError::Unexpected(self.index))
    }

    /// The character position of the next token in the query string, from 1; 0 at the end.
    pub(crate) fn position(&self) -> usize {
        char_position(self.peek().span.start)
    }

    /// A name of a column, table or other object (`ColId` of gram.y).
    pub(crate) fn column_id(&mut self) -> Parse<Ident> {
        match &self.peek().token {
            Token::Word(w) if w.quote_style.is_some() || keywords::is_column_name(&w.value) => {
                self.label()
            }
            _ => self.unexpected(),
        }
    }

    /// Any word, reserved ones included (`ColLabel` of gram.y).
    pub(crate) fn label(&mut self) -> Parse<Ident> {
        let token = self.peek();
        match &token.token {
            Token::Word(w) => {
                let ident = w.to_ident(token.span);
                self.advance();
                Ok(ident)
            }
            _ => self.unexpected(),
        }
    }

    /// A qualified name.
    pub(crate) fn qualified(&mut self) -> Parse<ObjectName> {
        let mut parts = vec![ObjectNamePart::Identifier(self.column_id()?)];
        while self.eat_token(&Token::Period) {
            parts.push(ObjectNamePart::Identifier(self.label()?));
        }
        Ok(ObjectName(parts))
    }

    /// A list of names in parentheses.
    pub(crate) fn column_list(&mut self) -> Parse<Vec<Ident>> {
        self.parens(|p| p.commas(Self::column_id))
    }

    /// A string.
    pub(crate) fn string(&mut self) -> Parse<String> {
        match &self.peek().token {
            Token::SingleQuotedString(s) => {
                let s = s.clone();
                self.advance();
                Ok(s)
            }
            _ => self.unexpected(),
        }
    }

    /// A number without sign, as written.
    pub(crate) fn eat_number(&mut self) -> Option<String> {
        match &self.peek().token {
            Token::Number(s, _) => {
                let s = s.clone();
                self.advance();
                Some(s)
            }
            _ => None,
        }
    }

    /// An integer with or without sign.
    pub(crate) fn integer(&mut self) -> Parse<i64> {
        let negative = self.eat_token(&Token::Minus);
        if !negative {
            let _ = self.eat_token(&Token::Plus);
        }
        let text = match &self.peek().token {
            Token::Number(s, _) => format!("{}{s}", if negative { "-" } else { "" }),
            _ => return self.unexpected(),
        };
        match text.parse() {
            Ok(n) => {
                self.advance();
                Ok(n)
            }
            Err(_) => self.unexpected(),
        }
    }

    /// A comma-separated list.
    pub(crate) fn commas<T>(&mut self, mut f: impl FnMut(&mut Self) -> Parse<T>) -> Parse<Vec<T>> {
        let mut out = vec![f(self)?];
        while self.eat_token(&Token::Comma) {
            out.push(f(self)?);
        }
        Ok(out)
    }

    /// An item in parentheses.
    pub(crate) fn parens<T>(&mut self, f: impl FnOnce(&mut Self) -> Parse<T>) -> Parse<T> {
        if !self.eat_token(&Token::LParen) {
            return self.unexpected();
        }
        let out = f(self)?;
        if !self.eat_token(&Token::RParen) {
            return self.unexpected();
        }
        Ok(out)
    }

    /// Whether all tokens are consumed.
    pub(crate) fn finished(&self) -> bool {
        matches!(self.peek().token, Token::EOF | Token::SemiColon)
    }
}
