//! [`BodyParser`]: the state of parsing one body, with the variables and labels in scope.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::stack::{too_deep, with_stack};
use sqlparser::tokenizer::Token;

use super::settings::BodySettings;
use super::tree::{Embedded, NameConflict, Program, ScopeDepth, Slot, Step, StepKind, VariableDef};
use crate::cursor::{Parse, Parser};
use crate::lexer::{Lexed, lex};
use crate::plpgsql::tree::TRIGGER_VARIABLES;

/// How deep blocks, conditions and loops may nest.
const NESTING_MAX: usize = 500;

/// What the grammar needs to know of a function.
#[derive(Default)]
pub struct Heading<'a> {
    pub name: &'a str,
    /// The names of the parameters that are variables; empty for one without a name.
    pub parameters: Vec<&'a str>,
    pub has_outputs: bool,
    pub returns_set: bool,
    pub returns_void: bool,
    pub is_trigger: bool,
    pub is_event_trigger: bool,
    pub is_procedure: bool,
    pub settings: BodySettings,
}

/// The function, a block or a loop.
pub(super) struct NameScope {
    pub(super) label: Option<String>,
    pub(super) is_loop: bool,
    pub(super) names: Vec<(String, Slot)>,
}

impl NameScope {
    fn find(&self, name: &str) -> Option<Slot> {
        self.names
            .iter()
            .rfind(|(own, _)| own == name)
            .map(|(_, slot)| *slot)
    }
}

pub(super) struct BodyParser<'a> {
    pub(super) p: Parser<'a>,
    pub(super) text: &'a str,
    pub(super) tokens: &'a [Lexed],
    pub(super) heading: &'a Heading<'a>,
    pub(super) program: Program,
    /// Innermost last.
    pub(super) scopes: Vec<NameScope>,
    /// The offset of each line feed.
    line_ends: Vec<usize>,
    nesting: usize,
}

/// The text of a token that can name a variable.
pub(super) fn name_in(token: &Token) -> Option<&str> {
    match token {
        Token::Word(word) => Some(&word.value),
        Token::Placeholder(number) => Some(number),
        _ => None,
    }
}

/// Parses a body in PL/pgSQL.
pub fn parse_plpgsql(text: &str, heading: &Heading<'_>) -> Result<Program, SqlError> {
    let (mut program, block) = parse(text, heading, |body| {
        body.declare("$0");
        body.declare("found");
        for name in TRIGGER_VARIABLES.iter().filter(|_| heading.is_trigger) {
            body.declare(name);
        }
        for name in ["tg_event", "tg_tag"]
            .iter()
            .filter(|_| heading.is_event_trigger)
        {
            body.declare(name);
        }
        body.directives()?;
        let (label, line) = (body.opening_label()?, body.line());
        let (name, kind) = body.block(label)?;
        body.p.eat_token(&Token::SemiColon);
        body.expect(&Token::EOF).map(|()| Step { line, name, kind })
    })?;
    program.steps.push(block);
    Ok(program)
}

/// Parses a body in SQL.
pub fn parse_sql(text: &str, heading: &Heading<'_>) -> Result<Program, SqlError> {
    let (mut program, statements) = parse(text, heading, |body| body.sql_statements())?;
    let last = statements.len();
    for (line, mut statement) in (1..).zip(statements) {
        let is_result = line == last && !heading.returns_void;
        if is_result && !heading.returns_set {
            statement.stop_after(1);
        }
        let kind = match is_result {
            true => StepKind::FinalStatement(statement.into()),
            false => StepKind::Perform(statement.into()),
        };
        program.steps.push(Step {
            line,
            name: "",
            kind,
        });
    }
    program.settings.conflict = NameConflict::UseColumn;
    Ok(program)
}

/// Parses the text of EXECUTE. The slots are the indexes of its `count` values.
pub fn dynamic_statements(text: &str, count: usize) -> Result<Vec<Embedded>, SqlError> {
    let heading = Heading {
        parameters: vec![""; count],
        ..Heading::default()
    };
    Ok(parse(text, &heading, |body| body.sql_statements())?.1)
}

fn parse<T>(
    text: &str,
    heading: &Heading<'_>,
    rule: impl FnOnce(&mut BodyParser<'_>) -> Parse<T>,
) -> Result<(Program, T), SqlError> {
    let tokens = &lex(text).map_err(|error| error.within(text))?;
    let mut body = BodyParser {
        p: Parser::new(text, tokens),
        text,
        tokens,
        heading,
        program: Program {
            variables: Vec::new(),
            steps: Vec::new(),
            embedded_count: 0,
            settings: heading.settings,
            shadowing: Vec::new(),
        },
        scopes: Vec::new(),
        line_ends: text.match_indices('\n').map(|(at, _)| at).collect(),
        nesting: 0,
    };
    body.open_scope(Some(heading.name.to_owned()), false);
    for name in &heading.parameters {
        let slot = body.declare(name);
        body.add_name(format!("${}", slot + 1), slot);
    }
    match rule(&mut body) {
        Ok(parsed) => Ok((body.program, parsed)),
        Err(error) => Err(body.p.report(error).within(text)),
    }
}

impl BodyParser<'_> {
    fn sql_statements(&mut self) -> Parse<Vec<Embedded>> {
        let mut all = Vec::new();
        while *self.p.ahead(0) != Token::EOF {
            if !self.p.eat_token(&Token::SemiColon) {
                all.push(self.query_before(&[])?);
            }
        }
        Ok(all)
    }

    fn directives(&mut self) -> Parse<()> {
        while self.eat_operator("#") {
            if self.p.word() == Some("option") {
                return Err(SqlError::unsupported("this option of PL/pgSQL")
                    .at(self.p.position())
                    .into());
            }
            let name = match self.p.eat(&["print_strict_params"]) {
                true => "plpgsql.print_strict_params",
                false => self
                    .p
                    .expect_words(&["variable_conflict"])
                    .map(|()| "plpgsql.variable_conflict")?,
            };
            match self
                .p
                .word()
                .and_then(|value| self.program.settings.with(name, value))
            {
                Some(changed) => self.program.settings = changed,
                None => return self.p.unexpected(),
            }
            self.p.advance();
        }
        Ok(())
    }

    pub(super) fn expect(&mut self, token: &Token) -> Parse<()> {
        match self.p.eat_token(token) {
            true => Ok(()),
            false => self.p.unexpected(),
        }
    }

    fn eat_operator(&mut self, operator: &str) -> bool {
        self.p
            .eat_token(&Token::CustomBinaryOperator(operator.to_owned()))
    }

    pub(super) fn eat_assignment(&mut self) -> bool {
        self.p.eat_token(&Token::Assignment) || self.p.eat_token(&Token::Eq)
    }

    /// Fails at the next token.
    pub(super) fn reject<T>(&self, state: SqlState, message: impl Into<String>) -> Parse<T> {
        Err(SqlError::new(state, message.into())
            .at(self.p.position())
            .into())
    }

    /// The byte at which the next token starts.
    pub(super) fn offset(&self) -> usize {
        self.tokens
            .get(self.p.index())
            .map_or(self.text.len(), |next| next.start)
    }

    /// The line of the next token.
    pub(super) fn line(&self) -> usize {
        self.line_ends.partition_point(|end| *end < self.offset()) + 1
    }

    pub(super) fn commas<T>(&mut self, item: impl Fn(&mut Self) -> Parse<T>) -> Parse<Vec<T>> {
        let mut all = vec![item(self)?];
        while self.p.eat_token(&Token::Comma) {
            all.push(item(self)?);
        }
        Ok(all)
    }

    /// The steps up to the end of a block, a branch or a handler.
    pub(super) fn steps(&mut self) -> Parse<Vec<Step>> {
        self.nesting += 1;
        if self.nesting > NESTING_MAX {
            return Err(too_deep().into());
        }
        let mut all = Vec::new();
        while self.at_assignment()
            || !matches!(
                self.p.word(),
                Some("end" | "else" | "elsif" | "elseif" | "when" | "exception")
            )
        {
            all.push(with_stack(|| self.step())?);
        }
        self.nesting -= 1;
        Ok(all)
    }

    pub(super) fn opening_label(&mut self) -> Parse<Option<String>> {
        if !self.eat_operator("<<") {
            return Ok(None);
        }
        let label = self.p.label()?.value;
        match self.eat_operator(">>") {
            true => Ok(Some(label)),
            false => self.p.unexpected(),
        }
    }

    pub(super) fn open_scope(&mut self, label: Option<String>, is_loop: bool) -> ScopeDepth {
        self.scopes.push(NameScope {
            label,
            is_loop,
            names: Vec::new(),
        });
        self.scopes.len() - 1
    }

    /// Ends the innermost scope, and checks the label after its END.
    pub(super) fn close_scope(&mut self) -> Parse<()> {
        let label = self.scopes.pop().and_then(|scope| scope.label);
        let message = match (name_in(self.p.ahead(0)), label) {
            (None, _) => return Ok(()),
            (Some(end), Some(label)) if end == label => return self.p.label().map(drop),
            (Some(end), Some(label)) => {
                format!("end label \"{end}\" differs from block's label \"{label}\"")
            }
            (Some(end), None) => format!("end label \"{end}\" specified for unlabeled block"),
        };
        self.reject(SqlState::SYNTAX_ERROR, message)
    }

    pub(super) fn add_name(&mut self, name: String, slot: Slot) {
        if let Some(scope) = self.scopes.last_mut() {
            scope.names.push((name, slot));
        }
    }

    /// Adds a variable to the innermost scope.
    pub(super) fn define(&mut self, variable: VariableDef) -> Slot {
        if variable.ty.is_some()
            && self
                .scopes
                .iter()
                .any(|scope| scope.find(&variable.name).is_some())
        {
            self.program.shadowing.push(variable.name.clone());
        }
        let slot = self.program.variables.len();
        self.add_name(variable.name.clone(), slot);
        self.program.variables.push(variable);
        slot
    }

    /// Adds a variable without a written type.
    pub(super) fn declare(&mut self, name: &str) -> Slot {
        self.define(VariableDef {
            name: name.to_owned(),
            ..VariableDef::default()
        })
    }

    /// The variable that the first tokens name, and the one or two parts of that name.
    pub(super) fn variable_in(&self, tokens: &[Lexed]) -> Option<(Slot, Vec<String>)> {
        let token = |at: usize| tokens.get(at).map(|lexed| &lexed.token.token);
        let first = name_in(token(0)?)?;
        let second = token(2)
            .filter(|_| token(1) == Some(&Token::Period))
            .and_then(name_in);
        let mut labelled = self
            .scopes
            .iter()
            .rev()
            .filter(|scope| scope.label.as_deref() == Some(first));
        if let Some(second) = second
            && let Some(slot) = labelled.find_map(|scope| scope.find(second))
        {
            return Some((slot, vec![first.to_owned(), second.to_owned()]));
        }
        let slot = self
            .scopes
            .iter()
            .rev()
            .find_map(|scope| scope.find(first))?;
        Some((slot, vec![first.to_owned()]))
    }

    /// The variable that the next tokens name, and the number of those tokens.
    pub(super) fn next_variable(&self) -> Option<(Slot, usize)> {
        let (slot, name) = self.variable_in(self.tokens.get(self.p.index()..)?)?;
        Some((slot, 2 * name.len() - 1))
    }

    pub(super) fn eat_variable(&mut self) -> Option<Slot> {
        let (slot, tokens) = self.next_variable()?;
        (0..tokens).for_each(|_| self.p.advance());
        Some(slot)
    }
}
