//! Parses RAISE and GET DIAGNOSTICS, and knows the names of error conditions.

use std::cmp::Ordering;

use pontoon_base::error::{Severity, SqlError, SqlState};

use super::body::BodyParser;
use super::step::NamedStep;
use super::tree::{DiagnosticsItem, Embedded, ErrorField, Raise, StepKind};
use crate::cursor::Parse;

const LEVELS: [(&str, Severity); 6] = [
    ("exception", Severity::Error),
    ("warning", Severity::Warning),
    ("notice", Severity::Notice),
    ("info", Severity::Info),
    ("log", Severity::Log),
    ("debug", Severity::Debug),
];

/// Each field with its names in RAISE, if that sets it, and in GET STACKED DIAGNOSTICS.
const FIELDS: [(ErrorField, &str, &str); 10] = [
    (ErrorField::State, "errcode", "returned_sqlstate"),
    (ErrorField::Message, "message", "message_text"),
    (ErrorField::Detail, "detail", "pg_exception_detail"),
    (ErrorField::Hint, "hint", "pg_exception_hint"),
    (ErrorField::Context, "", "pg_exception_context"),
    (ErrorField::Column, "column", "column_name"),
    (ErrorField::Constraint, "constraint", "constraint_name"),
    (ErrorField::DataType, "datatype", "pg_datatype_name"),
    (ErrorField::Table, "table", "table_name"),
    (ErrorField::Schema, "schema", "schema_name"),
];

fn state_of_code(code: &str) -> Option<SqlState> {
    let is_valid = code
        .bytes()
        .all(|c| c.is_ascii_digit() || c.is_ascii_uppercase());
    code.as_bytes()
        .try_into()
        .ok()
        .filter(|_| is_valid)
        .map(SqlState)
}

/// The states that a code or the name of a condition stands for. A few names have two.
pub(super) fn condition_states(name: &str) -> impl Iterator<Item = SqlState> {
    let lines = include_str!("conditions.tsv").lines();
    let codes = lines.filter_map(move |line| line.strip_prefix(name)?.strip_prefix('\t'));
    [name].into_iter().chain(codes).filter_map(state_of_code)
}

/// The state that RAISE uses for a code or the name of a condition.
pub fn condition_state(name: &str) -> Result<SqlState, SqlError> {
    condition_states(name).next().ok_or_else(|| {
        SqlError::new(
            SqlState::UNDEFINED_OBJECT,
            format!("unrecognized exception condition \"{name}\""),
        )
    })
}

/// Splits a format at its placeholders.
fn pieces_of(format: &str) -> Vec<String> {
    let (mut pieces, mut piece, mut chars) = (Vec::new(), String::new(), format.chars().peekable());
    while let Some(c) = chars.next() {
        match c == '%' && chars.next_if_eq(&'%').is_none() {
            true => pieces.push(std::mem::take(&mut piece)),
            false => piece.push(c),
        }
    }
    pieces.push(piece);
    pieces
}

impl BodyParser<'_> {
    /// A known condition, or the code after SQLSTATE.
    pub(super) fn condition_name(&mut self) -> Parse<String> {
        if !self.p.eat(&["sqlstate"]) {
            let name = self.p.label()?.value;
            return Ok(condition_state(&name).map(|_| name)?);
        }
        let code = self.p.string()?;
        if state_of_code(&code).is_none() {
            self.p.back();
            return self.reject(
                SqlState::SYNTAX_ERROR,
                format!("invalid SQLSTATE code at or near \"'{code}'\""),
            );
        }
        Ok(code)
    }

    /// The rest of RAISE.
    pub(super) fn raise(&mut self) -> Parse<StepKind> {
        if self.p.finished() {
            return Ok(StepKind::RaiseAgain);
        }
        let level = LEVELS.into_iter().find(|(word, _)| self.p.eat(&[word]));
        let severity = level.map_or(Severity::Error, |(_, severity)| severity);
        let pieces = self
            .p
            .string()
            .map_or(Vec::new(), |format| pieces_of(&format));
        let has_condition = pieces.is_empty() && !self.p.at(&["using"]);
        let condition = has_condition.then(|| self.condition_name()).transpose()?;
        let (mut arguments, mut options) = (Vec::new(), Vec::new());
        while self.p.eat_token(&sqlparser::tokenizer::Token::Comma) {
            arguments.push(self.expression_before(&[",", "using"])?);
        }
        if self.p.eat(&["using"]) {
            options = self.commas(Self::raise_option)?;
        }
        let amount = match arguments.len().cmp(&pieces.len().saturating_sub(1)) {
            Ordering::Equal => {
                return Ok(StepKind::Raise(
                    Raise {
                        severity,
                        condition,
                        pieces,
                        arguments,
                        options,
                    }
                    .into(),
                ));
            }
            Ordering::Less => "few",
            Ordering::Greater => "many",
        };
        self.reject(
            SqlState::SYNTAX_ERROR,
            format!("too {amount} parameters specified for RAISE"),
        )
    }

    fn raise_option(&mut self) -> Parse<(&'static str, ErrorField, Embedded)> {
        match FIELDS.into_iter().find(|(_, name, _)| self.p.eat(&[name])) {
            Some((field, name, _)) if self.eat_assignment() => {
                Ok((name, field, self.expression_before(&[","])?))
            }
            _ => self.p.unexpected(),
        }
    }

    /// The rest of GET DIAGNOSTICS.
    pub(super) fn diagnostics(&mut self) -> Parse<NamedStep> {
        let is_stacked = !self.p.eat(&["current"]) && self.p.eat(&["stacked"]);
        self.p.expect_words(&["diagnostics"])?;
        let items =
            self.commas(|body| Ok((body.assigned_target()?, body.diagnostics_item(is_stacked)?)))?;
        let name = if is_stacked {
            "at GET STACKED DIAGNOSTICS"
        } else {
            "at GET DIAGNOSTICS"
        };
        Ok((name, StepKind::Diagnostics(items)))
    }

    fn diagnostics_item(&mut self, is_stacked: bool) -> Parse<DiagnosticsItem> {
        let item = self.p.word().unwrap_or_default();
        let field = match FIELDS.into_iter().find(|(.., name)| *name == item) {
            Some((field, ..)) => DiagnosticsItem::Stacked(field),
            None if item == "row_count" => DiagnosticsItem::RowCount,
            None if item == "pg_context" => DiagnosticsItem::Context,
            None => return self.p.unexpected(),
        };
        if matches!(field, DiagnosticsItem::Stacked(_)) != is_stacked {
            let (item, area) = (
                item.to_uppercase(),
                if is_stacked { "STACKED" } else { "CURRENT" },
            );
            return self.reject(
                SqlState::SYNTAX_ERROR,
                format!("diagnostics item {item} is not allowed in GET {area} DIAGNOSTICS"),
            );
        }
        self.p.advance();
        Ok(field)
    }
}
