//! Parses the declaration of a bound cursor, OPEN, FETCH, MOVE and the loop over a cursor.

use pontoon_base::error::SqlState;
use sqlparser::tokenizer::Token;

use super::body::{BodyParser, name_in};
use super::tree::{
    Command, CursorQuery, Embedded, FetchCursor, Iteration, OpenCursor, Slot, StepKind,
    TypeOfVariable, VariableDef,
};
use crate::cursor::Parse;
use crate::statement::{FetchDirection, Statement};

impl BodyParser<'_> {
    fn scroll(&mut self) -> bool {
        self.p.eat(&["scroll"]) || !self.p.eat(&["no", "scroll"])
    }

    /// A query, which also returns the keys for WHERE CURRENT OF, or EXECUTE.
    fn cursor_command(&mut self) -> Parse<Command> {
        let mut command = self.row_source(&[])?;
        if let Command::Static(sql) = &mut command
            && let Statement::Query(query) = &sql.parsed.statement
        {
            sql.parsed.statement = Statement::CursorQuery(query.clone());
        }
        Ok(command)
    }

    /// The declaration of a cursor, after its name.
    pub(super) fn bound_cursor(&mut self, name: &str) -> Parse<TypeOfVariable> {
        let (scroll, mut parameters) = (self.scroll(), Vec::new());
        self.p.expect_words(&["cursor"])?;
        self.open_scope(Some(name.to_owned()), false);
        if self.p.eat_token(&Token::LParen) {
            parameters = self.commas(|body| {
                let (name, ty) = (body.p.label()?.value, Some(body.variable_type()?));
                Ok(body.define(VariableDef {
                    name,
                    ty,
                    ..VariableDef::default()
                }))
            })?;
            self.expect(&Token::RParen)?;
        }
        if !self.p.eat(&["is"]) {
            self.p.expect_words(&["for"])?;
        }
        let command = self.cursor_command()?;
        self.scopes.pop();
        Ok(TypeOfVariable::Cursor(
            CursorQuery {
                parameters,
                scroll,
                command,
            }
            .into(),
        ))
    }

    pub(super) fn cursor_variable(&mut self) -> Parse<Slot> {
        match (self.eat_variable(), name_in(self.p.ahead(0))) {
            (Some(slot), _) => Ok(slot),
            (None, Some(name)) => self.reject(
                SqlState::SYNTAX_ERROR,
                format!("\"{name}\" is not a known variable"),
            ),
            (None, None) => self.p.unexpected(),
        }
    }

    fn name_of(&self, slot: Slot) -> &str {
        self.program.variables.get(slot).map_or("", |own| &own.name)
    }

    /// `None` unless the variable is a bound cursor.
    fn cursor_parameters(&self, slot: Slot) -> Option<Vec<Slot>> {
        match &self.program.variables.get(slot)?.ty {
            Some(TypeOfVariable::Cursor(query)) => Some(query.parameters.clone()),
            _ => None,
        }
    }

    fn cursor_arguments(
        &mut self,
        cursor: Slot,
        parameters: &[Slot],
    ) -> Parse<Vec<(Slot, Embedded)>> {
        let (cursor, mut given) = (format!("cursor \"{}\"", self.name_of(cursor)), Vec::new());
        let syntax = SqlState::SYNTAX_ERROR;
        match (self.p.eat_token(&Token::LParen), parameters) {
            (false, []) => return Ok(given),
            (false, _) => return self.reject(syntax, format!("{cursor} has arguments")),
            (true, []) => return self.reject(syntax, format!("{cursor} has no arguments")),
            (true, _) => {}
        }
        for mut slot in parameters {
            if !given.is_empty() && !self.p.eat_token(&Token::Comma) {
                return self.reject(syntax, format!("not enough arguments for {cursor}"));
            }
            if *self.p.ahead(1) == Token::Assignment {
                let name = self.p.label()?.value;
                self.p.advance();
                match parameters.iter().find(|own| self.name_of(**own) == name) {
                    Some(named) => slot = named,
                    None => {
                        return self
                            .reject(syntax, format!("{cursor} has no argument named \"{name}\""));
                    }
                }
            }
            if given.iter().any(|(earlier, _)| earlier == slot) {
                let name = self.name_of(*slot);
                return self.reject(
                    syntax,
                    format!("value for parameter \"{name}\" of {cursor} specified more than once"),
                );
            }
            given.push((*slot, self.expression_before(&[",", ")"])?));
        }
        match self.p.eat_token(&Token::RParen) {
            true => Ok(given),
            false => self.reject(syntax, format!("too many arguments for {cursor}")),
        }
    }

    /// The rest of OPEN.
    pub(super) fn open(&mut self) -> Parse<OpenCursor> {
        let slot = self.cursor_variable()?;
        if let Some(parameters) = self.cursor_parameters(slot) {
            return Ok(OpenCursor {
                slot,
                arguments: self.cursor_arguments(slot, &parameters)?,
                query: None,
            });
        }
        let scroll = self.scroll();
        self.p.expect_words(&["for"])?;
        let query = CursorQuery {
            parameters: Vec::new(),
            scroll,
            command: self.cursor_command()?,
        };
        Ok(OpenCursor {
            slot,
            arguments: Vec::new(),
            query: Some(query),
        })
    }

    /// The rest of FOR, if it names a bound cursor.
    pub(super) fn cursor_loop(&mut self) -> Parse<Option<Iteration>> {
        let source = self
            .tokens
            .get(self.p.index() + 2..)
            .and_then(|rest| self.variable_in(rest));
        if self.p.word_at(1) != Some("in")
            || source
                .and_then(|(slot, _)| self.cursor_parameters(slot))
                .is_none()
        {
            return Ok(None);
        }
        let record = self.p.label()?.value;
        self.p.advance();
        let open = self.open()?;
        Ok(Some(Iteration::Cursor(self.declare(&record), open)))
    }

    /// A direction, and whether a count follows.
    fn direction(&mut self) -> (FetchDirection, bool) {
        use FetchDirection::{Absolute, Forward, RelativeOne};
        let ends_at = |ahead| matches!(self.p.word_at(ahead), Some("from" | "in"));
        let forms: [(&[&str], _, _); 11] = [
            (&["next"], Forward(1), false),
            (&["prior"], Forward(-1), false),
            (&["first"], Absolute(1), false),
            (&["last"], Absolute(-1), false),
            (&["absolute"], Absolute(1), true),
            (&["relative"], RelativeOne(1), true),
            (&["all"], Forward(i64::MAX), false),
            (&["forward", "all"], Forward(i64::MAX), false),
            (&["backward", "all"], Forward(-i64::MAX), false),
            (&["forward"], Forward(1), !ends_at(1)),
            (&["backward"], Forward(-1), !ends_at(1)),
        ];
        let (is_variable, is_absent) = (self.next_variable().is_some(), ends_at(0));
        match forms
            .into_iter()
            .find(|(words, ..)| !is_variable && self.p.eat(words))
        {
            Some((_, direction, has_count)) => (direction, has_count),
            None => (Forward(1), !is_variable && !is_absent),
        }
    }

    /// The rest of FETCH or MOVE.
    pub(super) fn fetch(&mut self, is_move: bool) -> Parse<StepKind> {
        let (direction, has_count) = self.direction();
        let count = has_count
            .then(|| self.expression_before(&["from", "in"]))
            .transpose()?;
        if !self.p.eat(&["from"]) {
            self.p.eat(&["in"]);
        }
        let (slot, mut targets) = (self.cursor_variable()?, Vec::new());
        if !is_move {
            if matches!(direction, FetchDirection::Forward(rows) if has_count || rows.abs() > 1) {
                return self.reject(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "FETCH statement cannot return multiple rows",
                );
            }
            self.p.expect_words(&["into"])?;
            targets = self.commas(Self::target)?;
        }
        Ok(StepKind::Fetch(
            FetchCursor {
                slot,
                direction,
                count,
                targets,
            }
            .into(),
        ))
    }
}
