//! Chooses the rule of a step by its first words, and parses assignments and the steps that run SQL.

use pontoon_base::error::SqlState;
use pontoon_base::stack::too_deep;
use sqlparser::tokenizer::Token;

use super::body::{BodyParser, name_in};
use super::settings::ExtraCheck;
use super::tree::{Command, Embedded, IntoClause, Step, StepKind, Target, TargetPart};
use crate::cursor::{Parse, text_of};

/// The most fields and groups of subscripts after the variable of an assignment.
const PATH_MAX: usize = 100;

/// A step with its name in the context of an error.
pub(super) type NamedStep = (&'static str, StepKind);

impl BodyParser<'_> {
    pub(super) fn at_assignment(&self) -> bool {
        name_in(self.p.ahead(0)).is_some()
            && matches!(
                self.p.ahead(1),
                Token::Assignment | Token::Eq | Token::LBracket | Token::Period
            )
    }

    pub(super) fn step(&mut self) -> Parse<Step> {
        let (label, line) = (self.opening_label()?, self.line());
        let (name, kind) = match self.p.word() {
            Some("declare" | "begin") => self.block(label)?,
            Some("loop" | "while" | "for" | "foreach") => self.repetition(label)?,
            _ if label.is_some() => return self.p.unexpected(),
            _ if self.at_assignment() => {
                let target = self.assigned_target()?;
                (
                    "at assignment",
                    StepKind::Assign(target, self.expression_before(&[])?.into()),
                )
            }
            _ => self.keyword_step()?,
        };
        self.expect(&Token::SemiColon)
            .map(|()| Step { line, name, kind })
    }

    fn keyword_step(&mut self) -> Parse<NamedStep> {
        let first = self.p.next_token();
        Ok(match text_of(&first).unwrap_or_default() {
            "if" => ("at IF", self.conditional()?),
            "case" => ("at CASE", self.case()?),
            "exit" => ("at EXIT", self.jump(true)?),
            "continue" => ("at CONTINUE", self.jump(false)?),
            "return" => self.returning()?,
            "raise" => ("at RAISE", self.raise()?),
            "get" => self.diagnostics()?,
            "null" => ("at NULL", StepKind::Null),
            "execute" => ("at EXECUTE", self.execute()?),
            "perform" => {
                let query = format!("SELECT {}", self.text_before(&[])?);
                (
                    "at PERFORM",
                    StepKind::Perform(self.statement(&query)?.into()),
                )
            }
            "assert" => {
                let condition = self.expression_before(&[","])?;
                let message = self
                    .p
                    .eat_token(&Token::Comma)
                    .then(|| self.expression_before(&[]));
                (
                    "at ASSERT",
                    StepKind::Assert((condition, message.transpose()?).into()),
                )
            }
            "open" => ("at OPEN", StepKind::Open(self.open()?.into())),
            "fetch" => ("at FETCH", self.fetch(false)?),
            "move" => ("at MOVE", self.fetch(true)?),
            "close" => ("at CLOSE", StepKind::Close(self.cursor_variable()?)),
            "commit" => ("at COMMIT", self.end_of_transaction(true)),
            "rollback" => ("at ROLLBACK", self.end_of_transaction(false)),
            "call" => {
                self.p.back();
                ("at CALL", self.sql_step()?)
            }
            _ => {
                self.p.back();
                ("at SQL statement", self.sql_step()?)
            }
        })
    }

    fn end_of_transaction(&mut self, commits: bool) -> StepKind {
        let chain = !self.p.eat(&["and", "no", "chain"]) && self.p.eat(&["and", "chain"]);
        StepKind::EndTransaction { commits, chain }
    }

    /// An SQL statement. Blanks replace its INTO, which may stand anywhere.
    fn sql_step(&mut self) -> Parse<StepKind> {
        let (start, mut into) = (self.offset(), None);
        let mut text = String::new();
        while !self.p.finished() {
            let (from, is_of_sql) = (
                self.offset(),
                matches!(text_of(self.p.previous()), Some("insert" | "merge")),
            );
            if is_of_sql || !self.p.at(&["into"]) {
                self.p.advance();
                text.push_str(self.text.get(from..self.offset()).unwrap_or_default());
            } else if into.is_some() || from == start {
                return self.reject(
                    SqlState::SYNTAX_ERROR,
                    "INTO specified more than once at or near \"INTO\"",
                );
            } else {
                into = self.destination()?;
                text.push_str(&" ".repeat(self.offset() - from));
            }
        }
        let mut statement = self.statement(&text)?;
        if let Some(into) = &into {
            let counts = self
                .program
                .settings
                .severity(ExtraCheck::TooManyRows)
                .is_some();
            statement.stop_after(if into.is_strict || counts { 2 } else { 1 });
        }
        Ok(StepKind::Run(Command::Static(statement).into(), into))
    }

    /// The rest of EXECUTE, whose INTO and USING come in any order.
    fn execute(&mut self) -> Parse<StepKind> {
        let text = self.expression_before(&["into", "using"])?;
        let (mut into, values) = (self.destination()?, self.using()?);
        if into.is_none() {
            into = self.destination()?;
        }
        Ok(StepKind::Run(Command::Dynamic(text, values).into(), into))
    }

    /// The values of USING, if that is next.
    pub(super) fn using(&mut self) -> Parse<Vec<Embedded>> {
        match self.p.eat(&["using"]) {
            true => self.commas(|body| body.expression_before(&[",", "into", "loop"])),
            false => Ok(Vec::new()),
        }
    }

    /// INTO, if that is next.
    fn destination(&mut self) -> Parse<Option<IntoClause>> {
        if !self.p.eat(&["into"]) {
            return Ok(None);
        }
        let is_strict = self.p.eat(&["strict"]);
        Ok(Some(IntoClause {
            is_strict,
            targets: self.commas(Self::target)?,
        }))
    }

    /// A target, and the operator of assignment.
    pub(super) fn assigned_target(&mut self) -> Parse<Target> {
        let target = self.target()?;
        if self.eat_assignment() {
            Ok(target)
        } else {
            self.p.unexpected()
        }
    }

    pub(super) fn target(&mut self) -> Parse<Target> {
        let Some(slot) = self.eat_variable() else {
            return match name_in(self.p.ahead(0)) {
                Some(name) => self.reject(
                    SqlState::SYNTAX_ERROR,
                    format!("\"{name}\" is not a known variable"),
                ),
                None => self.p.unexpected(),
            };
        };
        if let Some(constant) = self
            .program
            .variables
            .get(slot)
            .filter(|own| own.is_constant)
        {
            self.p.back();
            return self.reject(
                SqlState::ERROR_IN_ASSIGNMENT,
                format!("variable \"{}\" is declared CONSTANT", constant.name),
            );
        }
        let mut path = Vec::new();
        while path.len() < PATH_MAX {
            if self.p.eat_token(&Token::Period) {
                path.push(TargetPart::Field(self.p.label()?.value));
            } else if *self.p.ahead(0) == Token::LBracket {
                path.push(self.subscripts()?);
            } else {
                return Ok(Target { slot, path });
            }
        }
        Err(too_deep().into())
    }

    fn bound_before(&mut self, ends: &[&str]) -> Parse<Option<Embedded>> {
        match self.p.ahead(0) {
            Token::Colon | Token::RBracket => Ok(None),
            _ => self.expression_before(ends).map(Some),
        }
    }

    /// Adjacent subscripts. If one is a slice, a single number stands for `1:number`.
    fn subscripts(&mut self) -> Parse<TargetPart> {
        let mut all = Vec::new();
        while self.p.eat_token(&Token::LBracket) {
            let first = self.bound_before(&[":", "]"])?;
            let last = self
                .p
                .eat_token(&Token::Colon)
                .then(|| self.bound_before(&["]"]))
                .transpose()?;
            if first.is_none() && last.is_none() {
                return self.p.unexpected();
            }
            all.push((first, last));
            self.expect(&Token::RBracket)?;
        }
        if all.iter().all(|(_, last)| last.is_none()) {
            return Ok(TargetPart::Element(
                all.into_iter().filter_map(|(index, _)| index).collect(),
            ));
        }
        let bounds = all.into_iter().map(|written| match written {
            (first, Some(last)) => Ok([first, last]),
            (last, None) => Ok([Some(self.expression("1")?), last]),
        });
        bounds.collect::<Parse<_>>().map(TargetPart::Slice)
    }
}
