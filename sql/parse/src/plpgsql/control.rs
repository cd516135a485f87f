//! Parses IF, CASE, the loops, EXIT, CONTINUE and RETURN.

use pontoon_base::error::SqlState;
use sqlparser::tokenizer::Token;

use super::body::BodyParser;
use super::step::NamedStep;
use super::tree::{Choice, Command, Flow, Iteration, StepKind};
use crate::cursor::Parse;
use crate::lexer::DOT_DOT;

impl BodyParser<'_> {
    /// The rest of IF.
    pub(super) fn conditional(&mut self) -> Parse<StepKind> {
        let mut branches = Vec::new();
        while branches.is_empty() || self.p.eat(&["elsif"]) || self.p.eat(&["elseif"]) {
            let condition = self.expression_before(&["then"])?;
            self.p.expect_words(&["then"])?;
            branches.push((condition, self.steps()?));
        }
        let otherwise = Some(if self.p.eat(&["else"]) {
            self.steps()?
        } else {
            Vec::new()
        });
        self.p.expect_words(&["end", "if"])?;
        Ok(StepKind::Choice(
            Choice {
                operand: None,
                branches,
                otherwise,
            }
            .into(),
        ))
    }

    /// The rest of CASE.
    pub(super) fn case(&mut self) -> Parse<StepKind> {
        let name = format!("__Case__Variable_{}__", self.program.variables.len());
        let (mut operand, mut branches) = (None, Vec::new());
        if !self.p.at(&["when"]) {
            operand = Some((self.declare(&name), self.expression_before(&["when"])?));
        }
        while branches.is_empty() || self.p.at(&["when"]) {
            self.p.expect_words(&["when"])?;
            let written = self.text_before(&["then"])?;
            let condition = match operand {
                Some(_) => self.expression(&format!("\"{name}\" IN ({written})"))?,
                None => self.expression(&written)?,
            };
            self.p.expect_words(&["then"])?;
            branches.push((condition, self.steps()?));
        }
        let otherwise = self.p.eat(&["else"]).then(|| self.steps()).transpose()?;
        self.p.expect_words(&["end", "case"])?;
        Ok(StepKind::Choice(
            Choice {
                operand,
                branches,
                otherwise,
            }
            .into(),
        ))
    }

    /// A loop of any kind.
    pub(super) fn repetition(&mut self, label: Option<String>) -> Parse<NamedStep> {
        let depth = self.open_scope(label, true);
        let (name, iteration) = if self.p.eat(&["while"]) {
            (
                "at WHILE",
                Iteration::While(Some(self.expression_before(&["loop"])?)),
            )
        } else if self.p.eat(&["foreach"]) {
            ("at FOREACH over array", self.elements()?)
        } else if !self.p.eat(&["for"]) {
            ("at LOOP", Iteration::While(None))
        } else if let Some(iteration) = self.cursor_loop()? {
            ("at FOR over cursor", iteration)
        } else if self.p.token_at(self.end_before(&["..", "loop"])).token == DOT_DOT {
            ("at FOR with integer loop variable", self.integers()?)
        } else {
            self.rows()?
        };
        self.p.expect_words(&["loop"])?;
        let steps = self.steps()?;
        self.p.expect_words(&["end", "loop"])?;
        self.close_scope()?;
        Ok((name, StepKind::Loop(depth, iteration.into(), steps)))
    }

    fn integers(&mut self) -> Parse<Iteration> {
        let name = self.p.label()?.value;
        self.p.expect_words(&["in"])?;
        let is_reverse = self.p.eat(&["reverse"]);
        let mut bounds = vec![self.expression_before(&[".."])?];
        self.expect(&DOT_DOT)?;
        bounds.push(self.expression_before(&["by", "loop"])?);
        if self.p.eat(&["by"]) {
            bounds.push(self.expression_before(&["loop"])?);
        }
        Ok(Iteration::Integers {
            counter: self.declare(&name),
            is_reverse,
            bounds,
        })
    }

    fn rows(&mut self) -> Parse<(&'static str, Iteration)> {
        if self.next_variable().is_none() {
            let message = "loop variable of loop over rows must be a record variable or list of scalar variables";
            return self.reject(SqlState::SYNTAX_ERROR, message);
        }
        let targets = self.commas(Self::target)?;
        self.p.expect_words(&["in"])?;
        let name = match self.p.at(&["execute"]) {
            true => "at FOR over EXECUTE statement",
            false => "at FOR over SELECT rows",
        };
        Ok((name, Iteration::Rows(targets, self.row_source(&["loop"])?)))
    }

    fn elements(&mut self) -> Parse<Iteration> {
        let targets = self.commas(Self::target)?;
        let slice = self
            .p
            .eat(&["slice"])
            .then(|| self.p.integer())
            .transpose()?;
        let Ok(slice) = usize::try_from(slice.unwrap_or(0)) else {
            return self.p.unexpected();
        };
        self.p.expect_words(&["in", "array"])?;
        Ok(Iteration::Elements {
            targets,
            slice,
            array: self.expression_before(&["loop"])?,
        })
    }

    /// A query, or EXECUTE.
    pub(super) fn row_source(&mut self, ends: &[&str]) -> Parse<Command> {
        if !self.p.eat(&["execute"]) {
            return self.query_before(ends).map(Command::Static);
        }
        let text = self.expression_before(&["using", "loop"])?;
        Ok(Command::Dynamic(text, self.using()?))
    }

    /// The rest of EXIT or CONTINUE.
    pub(super) fn jump(&mut self, is_exit: bool) -> Parse<StepKind> {
        let has_label = !self.p.finished() && !self.p.at(&["when"]);
        let label = has_label
            .then(|| self.p.label())
            .transpose()?
            .map(|label| label.value);
        let mut scopes = self.scopes.iter().enumerate();
        let found = scopes.rfind(|(_, scope)| {
            if has_label {
                scope.label == label
            } else {
                scope.is_loop
            }
        });
        let message = match (found, label) {
            (Some((depth, scope)), _) if is_exit || scope.is_loop => {
                let flow = if is_exit {
                    Flow::Exit(depth)
                } else {
                    Flow::Continue(depth)
                };
                let has_condition = self.p.eat(&["when"]);
                return Ok(StepKind::Jump(
                    flow,
                    self.last_expression_if(has_condition)?,
                ));
            }
            (Some(_), Some(label)) => format!("block label \"{label}\" cannot be used in CONTINUE"),
            (None, Some(label)) => format!(
                "there is no label \"{label}\" attached to any block or loop enclosing this statement"
            ),
            (_, None) if is_exit => {
                "EXIT cannot be used outside a loop, unless it has a label".to_owned()
            }
            (_, None) => "CONTINUE cannot be used outside a loop".to_owned(),
        };
        self.reject(SqlState::SYNTAX_ERROR, message)
    }

    /// The rest of RETURN, RETURN NEXT or RETURN QUERY.
    pub(super) fn returning(&mut self) -> Parse<NamedStep> {
        let heading = self.heading;
        let is_variable = self.next_variable().is_some() && !heading.returns_set;
        let form = match self.p.word().filter(|_| !is_variable) {
            Some("next") => "RETURN NEXT",
            Some("query") => "RETURN QUERY",
            _ => "RETURN",
        };
        if form != "RETURN" && !heading.returns_set {
            return self.reject(
                SqlState::DATATYPE_MISMATCH,
                format!("cannot use {form} in a non-SETOF function"),
            );
        }
        if heading.returns_set && self.p.eat(&["query"]) {
            return Ok((
                "at RETURN QUERY",
                StepKind::ReturnQuery(self.row_source(&[])?.into()),
            ));
        }
        let is_next = heading.returns_set && self.p.eat(&["next"]);
        if heading.is_procedure && *self.p.ahead(0) != Token::SemiColon {
            return self.reject(
                SqlState::SYNTAX_ERROR,
                "RETURN cannot have a parameter in a procedure",
            );
        }
        let kinds_without_value = [
            (heading.returns_set && !is_next, "returning set"),
            (heading.returns_void && !is_next, "returning void"),
            (heading.has_outputs, "with OUT parameters"),
        ];
        let without_value = kinds_without_value
            .into_iter()
            .find(|(applies, _)| *applies);
        if let Some((_, kind)) = without_value.filter(|_| *self.p.ahead(0) != Token::SemiColon) {
            return self.reject(
                SqlState::DATATYPE_MISMATCH,
                format!("{form} cannot have a parameter in function {kind}"),
            );
        }
        let value = self.last_expression_if(without_value.is_none())?;
        Ok(match is_next {
            true => ("at RETURN NEXT", StepKind::ReturnNext(value)),
            false => ("at RETURN", StepKind::Return(value)),
        })
    }
}
