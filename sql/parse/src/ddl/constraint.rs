//! Constraints of tables and columns: keys, checks, foreign keys, and when they are checked.

use pontoon_base::error::{SqlError, SqlState};
use sqlparser::ast::{Expr, Ident};
use sqlparser::tokenizer::Token;

use super::storage::index_options;
use crate::cursor::{Parse, Parser};
use crate::expressions::expr::expr;
use crate::statement::{
    Constraint, ConstraintChange, ConstraintKind, Deferral, ForeignKeyDef, IndexDefinition,
    IndexElement, ReferentialAction, TemporalKey,
};

fn fail<T>(state: SqlState, message: impl Into<String>, position: usize) -> Parse<T> {
    Err(SqlError::new(state, message.into()).at(position).into())
}

/// DEFERRABLE, INITIALLY and ENFORCED, where specified.
#[derive(Default)]
struct Attributes {
    deferrable: Option<bool>,
    deferred: Option<bool>,
    enforced: Option<bool>,
}

impl Attributes {
    /// Consumes one attribute, if present.
    fn eat(&mut self, p: &mut Parser<'_>) -> Parse<bool> {
        let position = p.position();
        let (attribute, value) = if p.eat(&["deferrable"]) {
            (&mut self.deferrable, true)
        } else if p.eat(&["not", "deferrable"]) {
            (&mut self.deferrable, false)
        } else if p.eat(&["initially", "deferred"]) {
            (&mut self.deferred, true)
        } else if p.eat(&["initially", "immediate"]) {
            (&mut self.deferred, false)
        } else if p.eat(&["enforced"]) {
            (&mut self.enforced, true)
        } else if p.eat(&["not", "enforced"]) {
            (&mut self.enforced, false)
        } else {
            return Ok(false);
        };
        if attribute.replace(value) == Some(!value) {
            let message = "conflicting constraint properties";
            return fail(SqlState::SYNTAX_ERROR, message, position);
        }
        if (self.deferrable, self.deferred) == (Some(false), Some(true)) {
            let message = "constraint declared INITIALLY DEFERRED must be DEFERRABLE";
            return fail(SqlState::SYNTAX_ERROR, message, position);
        }
        Ok(true)
    }

    fn deferral(&self) -> Deferral {
        match (self.deferrable, self.deferred) {
            (_, Some(true)) => Deferral::InitiallyDeferred,
            (Some(true), _) => Deferral::InitiallyImmediate,
            _ => Deferral::Never,
        }
    }
}

fn attributes(p: &mut Parser<'_>) -> Parse<Attributes> {
    let mut attributes = Attributes::default();
    while attributes.eat(p)? {}
    Ok(attributes)
}

/// Parses any DEFERRABLE and INITIALLY attributes of a constraint trigger.
pub(crate) fn deferral(p: &mut Parser<'_>) -> Parse<Deferral> {
    let (position, attributes) = (p.position(), attributes(p)?);
    match attributes.enforced {
        Some(false) => fail(
            SqlState::FEATURE_NOT_SUPPORTED,
            "TRIGGER constraints cannot be marked NOT ENFORCED",
            position,
        ),
        _ => Ok(attributes.deferral()),
    }
}

/// Parses the attributes of ALTER CONSTRAINT.
pub(crate) fn change(p: &mut Parser<'_>) -> Parse<ConstraintChange> {
    let attributes = attributes(p)?;
    let is_timed = attributes.deferrable.or(attributes.deferred).is_some();
    Ok(ConstraintChange {
        deferral: (is_timed || attributes.enforced.is_none()).then(|| attributes.deferral()),
        is_enforced: attributes.enforced,
    })
}

/// Parses the columns of a key. PERIOD is refused.
fn key_columns(p: &mut Parser<'_>) -> Parse<Vec<Ident>> {
    p.commas(
        |p| match p.at(&["period"]) && matches!(p.ahead(1), Token::Word(_)) {
            true => super::table::refuse(p, "a foreign key with PERIOD"),
            false => p.column_id(),
        },
    )
}

/// The exclusion constraint that enforces a key whose last column is WITHOUT OVERLAPS.
fn temporal_key(columns: Vec<Ident>, rest: IndexDefinition) -> Parse<ConstraintKind> {
    if columns.len() < 2 {
        let message = "constraint using WITHOUT OVERLAPS needs at least two columns";
        return fail(SqlState::SYNTAX_ERROR, message, 0);
    }
    let operators = std::iter::repeat_n("=", columns.len() - 1).chain(["&&"]);
    let element = |name| IndexElement {
        expr: Expr::Identifier(name),
        class: None,
        class_options: Vec::new(),
        descending: false,
        nulls_first: None,
    };
    Ok(ConstraintKind::Exclude(Box::new(IndexDefinition {
        exclusion: operators.map(str::to_owned).collect(),
        method: Some("gist".to_owned()),
        columns: columns.into_iter().map(element).collect(),
        ..rest
    })))
}

/// Consumes a DEFERRABLE or INITIALLY attribute of a column that follows no PRIMARY KEY, UNIQUE or
/// REFERENCES; false if there is none. Only NOT DEFERRABLE and INITIALLY IMMEDIATE are accepted there.
pub(crate) fn stray_attribute(p: &mut Parser<'_>) -> Parse<bool> {
    let (position, mut attributes) = (p.position(), Attributes::default());
    let found = attributes.eat(p)?;
    let message = match attributes.deferral() {
        _ if attributes.enforced == Some(true) => "misplaced ENFORCED clause",
        _ if attributes.enforced == Some(false) => "misplaced NOT ENFORCED clause",
        Deferral::Never => return Ok(found),
        Deferral::InitiallyImmediate => "misplaced DEFERRABLE clause",
        Deferral::InitiallyDeferred => "misplaced INITIALLY DEFERRED clause",
    };
    fail(SqlState::SYNTAX_ERROR, message, position)
}

/// Parses `NULLS [NOT] DISTINCT`; true for NOT DISTINCT.
pub(crate) fn eat_nulls_not_distinct(p: &mut Parser<'_>) -> bool {
    !p.eat(&["nulls", "distinct"]) && p.eat(&["nulls", "not", "distinct"])
}

/// The columns of INCLUDE.
pub(crate) fn include(p: &mut Parser<'_>) -> Parse<Vec<Ident>> {
    match p.eat(&["include"]) {
        true => p.column_list(),
        false => Ok(Vec::new()),
    }
}

/// Parses an optional column list.
pub(crate) fn optional_columns(p: &mut Parser<'_>) -> Parse<Vec<Ident>> {
    match p.peek().token {
        Token::LParen => p.column_list(),
        _ => Ok(Vec::new()),
    }
}

/// Parses the action of ON UPDATE or ON DELETE, with the column list of SET NULL or SET DEFAULT, if any.
fn action(p: &mut Parser<'_>) -> Parse<(ReferentialAction, Vec<Ident>)> {
    Ok(if p.eat(&["restrict"]) {
        (ReferentialAction::Restrict, Vec::new())
    } else if p.eat(&["cascade"]) {
        (ReferentialAction::Cascade, Vec::new())
    } else if p.eat(&["set", "null"]) {
        (ReferentialAction::SetNull, optional_columns(p)?)
    } else if p.eat(&["set"]) {
        p.expect_words(&["default"])?;
        (ReferentialAction::SetDefault, optional_columns(p)?)
    } else {
        p.expect_words(&["no", "action"])?;
        (ReferentialAction::NoAction, Vec::new())
    })
}

/// Parses the rest of a REFERENCES clause.
fn references(p: &mut Parser<'_>, columns: Vec<Ident>) -> Parse<ConstraintKind> {
    let parent = p.qualified()?;
    let parent_columns = optional_columns(p)?;
    if p.at(&["match", "partial"]) {
        let message = "MATCH PARTIAL not yet implemented";
        return fail(SqlState::FEATURE_NOT_SUPPORTED, message, p.position());
    }
    let match_full = !p.eat(&["match", "simple"]) && p.eat(&["match", "full"]);
    let (mut on_update, mut on_delete) = (None, None);
    loop {
        let position = p.position();
        if on_delete.is_none() && p.eat(&["on", "delete"]) {
            on_delete = Some(action(p)?);
        } else if on_update.is_none() && p.eat(&["on", "update"]) {
            let (action, set_columns) = action(p)?;
            if !set_columns.is_empty() {
                let words = action.words();
                let message =
                    format!("a column list with {words} is only supported for ON DELETE actions");
                return fail(SqlState::FEATURE_NOT_SUPPORTED, message, position);
            }
            on_update = Some(action);
        } else {
            break;
        }
    }
    let (on_delete, delete_sets) = on_delete.unwrap_or_default();
    Ok(ConstraintKind::ForeignKey(Box::new(ForeignKeyDef {
        columns,
        parent,
        parent_columns,
        match_full,
        on_update: on_update.unwrap_or_default(),
        on_delete,
        delete_sets,
    })))
}

/// Parses an optional PRIMARY KEY, UNIQUE, CHECK or REFERENCES of a column.
pub(crate) fn of_column(
    p: &mut Parser<'_>,
    column: &Ident,
    name: Option<Ident>,
) -> Parse<Option<Constraint>> {
    let (columns, include) = (vec![column.clone()], Vec::new());
    let (kind, options) = if p.eat(&["primary", "key"]) {
        (
            ConstraintKind::PrimaryKey { columns, include },
            index_options(p)?,
        )
    } else if p.eat(&["unique"]) {
        let kind = ConstraintKind::Unique {
            columns,
            include,
            nulls_not_distinct: eat_nulls_not_distinct(p),
        };
        (kind, index_options(p)?)
    } else if p.eat(&["check"]) {
        (ConstraintKind::Check(Box::new(p.parens(expr)?)), Vec::new())
    } else if p.eat(&["references"]) {
        (references(p, columns)?, Vec::new())
    } else {
        return Ok(None);
    };
    let (mut no_inherit, mut given, position) = (false, Attributes::default(), p.position());
    if let ConstraintKind::Check(_) = kind {
        no_inherit = p.eat(&["no", "inherit"]);
        if p.at(&["enforced"]) || p.at(&["not", "enforced"]) {
            given.eat(p)?;
        }
    } else {
        given = attributes(p)?;
    }
    if let (Some(is_enforced), ConstraintKind::PrimaryKey { .. } | ConstraintKind::Unique { .. }) =
        (given.enforced, &kind)
    {
        let message = format!(
            "misplaced {}ENFORCED clause",
            if is_enforced { "" } else { "NOT " }
        );
        return fail(SqlState::SYNTAX_ERROR, message, position);
    }
    Ok(Some(Constraint {
        name,
        kind,
        not_valid: false,
        is_unenforced: given.enforced == Some(false),
        no_inherit,
        options,
        deferral: given.deferral(),
    }))
}

/// NOT VALID, NO INHERIT and the other attributes of a table constraint.
fn table_attributes(p: &mut Parser<'_>, kind: &ConstraintKind) -> Parse<(bool, bool, Attributes)> {
    let (position, mut attributes) = (p.position(), Attributes::default());
    let (mut not_valid, mut no_inherit) = (false, false);
    loop {
        if p.eat(&["not", "valid"]) {
            not_valid = true;
        } else if p.eat(&["no", "inherit"]) {
            no_inherit = true;
        } else if !attributes.eat(p)? {
            break;
        }
    }
    let deferral = attributes.deferral();
    let what = match kind {
        ConstraintKind::Check(_) => "CHECK",
        ConstraintKind::ForeignKey(_) => "FOREIGN KEY",
        ConstraintKind::PrimaryKey { .. } | ConstraintKind::UsingIndex { primary: true, .. } => {
            "PRIMARY KEY"
        }
        ConstraintKind::Unique { .. } | ConstraintKind::UsingIndex { .. } => "UNIQUE",
        ConstraintKind::Exclude(_) => "EXCLUDE",
    };
    // An index covers all rows.
    let has_index = !matches!(
        kind,
        ConstraintKind::Check(_) | ConstraintKind::ForeignKey(_)
    );
    let mark = match attributes.enforced {
        _ if what == "CHECK" && deferral.is_deferrable() => "DEFERRABLE",
        _ if has_index && not_valid => "NOT VALID",
        Some(true) if has_index => "ENFORCED",
        Some(false) if has_index => "NOT ENFORCED",
        _ => return Ok((not_valid, no_inherit, attributes)),
    };
    let message = format!("{what} constraints cannot be marked {mark}");
    fail(SqlState::FEATURE_NOT_SUPPORTED, message, position)
}

/// A table constraint, with its name.
pub(crate) fn table_constraint(p: &mut Parser<'_>) -> Parse<Constraint> {
    let name = p.eat(&["constraint"]).then(|| p.column_id()).transpose()?;
    let primary = p.at(&["primary"]);
    let mut options = Vec::new();
    let kind = if p.eat(&["primary", "key"]) || p.eat(&["unique"]) {
        let nulls_not_distinct = !primary && eat_nulls_not_distinct(p);
        if p.eat(&["using", "index"]) {
            let index = p.column_id()?;
            ConstraintKind::UsingIndex { primary, index }
        } else {
            let (columns, is_temporal) =
                p.parens(|p| Ok((key_columns(p)?, p.eat(&["without", "overlaps"]))))?;
            let include = include(p)?;
            options = index_options(p)?;
            if is_temporal {
                let rest = IndexDefinition {
                    temporal: Some(if primary {
                        TemporalKey::Primary
                    } else {
                        TemporalKey::Unique
                    }),
                    include,
                    nulls_not_distinct,
                    options: std::mem::take(&mut options),
                    ..IndexDefinition::default()
                };
                temporal_key(columns, rest)?
            } else if primary {
                ConstraintKind::PrimaryKey { columns, include }
            } else {
                ConstraintKind::Unique {
                    columns,
                    include,
                    nulls_not_distinct,
                }
            }
        }
    } else if p.eat(&["check"]) {
        ConstraintKind::Check(Box::new(p.parens(expr)?))
    } else if p.eat(&["foreign", "key"]) {
        let columns = p.parens(key_columns)?;
        p.expect_words(&["references"])?;
        references(p, columns)?
    } else if p.eat(&["exclude"]) {
        ConstraintKind::Exclude(Box::new(super::index::exclusion(p)?))
    } else {
        return p.unexpected();
    };
    let (not_valid, no_inherit, attributes) = table_attributes(p, &kind)?;
    Ok(Constraint {
        name,
        kind,
        not_valid,
        is_unenforced: attributes.enforced == Some(false),
        no_inherit,
        options,
        deferral: attributes.deferral(),
    })
}
