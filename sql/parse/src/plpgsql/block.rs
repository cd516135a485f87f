//! Parses a block: its declarations, its steps and its handlers of errors.

use pontoon_base::error::SqlState;
use sqlparser::tokenizer::Token;

use super::body::BodyParser;
use super::raise::condition_states;
use super::step::NamedStep;
use super::tree::{Block, Handler, Step, StepKind, TypeOfVariable, VariableDef};
use crate::cursor::Parse;
use crate::ddl::function::written_type;

impl BodyParser<'_> {
    pub(super) fn block(&mut self, label: Option<String>) -> Parse<NamedStep> {
        let (depth, mut declarations) = (self.open_scope(label, false), Vec::new());
        while self.p.eat(&["declare"]) {
            while !matches!(self.p.word(), Some("begin" | "declare")) {
                declarations.extend(self.declaration()?);
                self.expect(&Token::SemiColon)?;
            }
        }
        self.p.expect_words(&["begin"])?;
        let (steps, mut exception) = (self.steps()?, None);
        if self.p.eat(&["exception"]) {
            let slots = ["sqlstate", "sqlerrm"].map(|name| {
                self.define(VariableDef {
                    name: name.to_owned(),
                    is_constant: true,
                    ..VariableDef::default()
                })
            });
            let (_, handlers) = exception.insert((slots, vec![self.handler()?]));
            while self.p.at(&["when"]) {
                handlers.push(self.handler()?);
            }
        }
        self.p.expect_words(&["end"])?;
        self.close_scope()?;
        let block = Block {
            depth,
            declarations,
            steps,
            exception,
        };
        Ok(("at statement block", StepKind::Block(block.into())))
    }

    /// The step that initializes a variable; `None` for an alias.
    fn declaration(&mut self) -> Parse<Option<Step>> {
        let (line, name) = (self.line(), self.p.label()?.value);
        if self
            .scopes
            .last()
            .is_some_and(|scope| scope.names.iter().any(|(own, _)| *own == name))
        {
            self.p.back();
            return self.reject(
                SqlState::SYNTAX_ERROR,
                format!("duplicate declaration at or near \"{name}\""),
            );
        }
        if self.p.eat(&["alias", "for"]) {
            let Some(slot) = self.eat_variable() else {
                return self.reject(
                    SqlState::UNDEFINED_OBJECT,
                    format!("variable \"{}\" does not exist", self.p.ahead(0)),
                );
            };
            self.add_name(name, slot);
            return Ok(None);
        }
        let is_constant = self.p.eat(&["constant"]);
        let ty = Some(match self.p.word() {
            Some("cursor" | "scroll" | "no") => self.bound_cursor(&name)?,
            _ => self.variable_type()?,
        });
        let is_not_null = self.p.eat(&["not", "null"]);
        let has_default = self.eat_assignment() || self.p.eat(&["default"]);
        if is_not_null && !has_default {
            let message = format!(
                "variable \"{name}\" must have a default value, since it's declared NOT NULL"
            );
            return self.reject(SqlState::NULL_VALUE_NOT_ALLOWED, message);
        }
        let default = self.last_expression_if(has_default)?;
        let slot = self.define(VariableDef {
            name,
            is_constant,
            is_not_null,
            ty,
        });
        Ok(Some(Step {
            line,
            name: "during statement block local variable initialization",
            kind: StepKind::Declare(slot, default),
        }))
    }

    pub(super) fn variable_type(&mut self) -> Parse<TypeOfVariable> {
        let ty = match self.next_variable() {
            Some((slot, tokens))
                if *self.p.ahead(tokens) == Token::Mod
                    && self.p.word_at(tokens + 1) == Some("type") =>
            {
                (0..tokens + 2).for_each(|_| self.p.advance());
                TypeOfVariable::SameAs(slot)
            }
            _ => TypeOfVariable::Written(written_type(&mut self.p)?),
        };
        match self.p.eat(&["collate"]) {
            true => Ok(TypeOfVariable::Collated(Box::new(ty), self.p.qualified()?)),
            false => Ok(ty),
        }
    }

    fn handler(&mut self) -> Parse<Handler> {
        self.p.expect_words(&["when"])?;
        let mut conditions = Vec::new();
        while conditions.is_empty() || self.p.eat(&["or"]) {
            match self.p.eat(&["others"]) {
                true => conditions.push(None),
                false => conditions.extend(condition_states(&self.condition_name()?).map(Some)),
            }
        }
        self.p.expect_words(&["then"])?;
        Ok(Handler {
            conditions,
            steps: self.steps()?,
        })
    }
}
