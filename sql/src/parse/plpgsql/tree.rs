//! The tree of a function's body. A *step* is a statement of PL/pgSQL, as opposed to one of SQL.

use std::sync::Arc;

use crate::error::{Severity, SqlState};
use crate::parse::Parsed;
use crate::parse::function::WrittenType;

/// The index of a variable. The parameters come first, then `$0` and FOUND.
pub(crate) type Slot = usize;

/// Identifies a block or a loop among those that enclose a step.
pub(crate) type ScopeDepth = usize;

/// A parsed body.
pub(crate) struct Program {
    pub(crate) variables: Vec<VariableDef>,
    pub(crate) steps: Vec<Step>,
    /// The number of [`Embedded`]s.
    pub(crate) embedded_count: usize,
    pub(crate) conflict: NameConflict,
}

/// What a name means that is both a variable and a column.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NameConflict {
    Error,
    UseVariable,
    UseColumn,
}

#[derive(Default)]
pub(crate) struct VariableDef {
    pub(crate) name: String,
    pub(crate) is_constant: bool,
    pub(crate) is_not_null: bool,
    /// `None` for a parameter, and for a variable that a step declares.
    pub(crate) ty: Option<TypeOfVariable>,
}

pub(crate) enum TypeOfVariable {
    Written(WrittenType),
    /// `variable%TYPE`.
    SameAs(Slot),
}

/// An SQL statement within a body. An expression is a SELECT.
pub(crate) struct Embedded {
    /// Its number within the program.
    pub(crate) id: usize,
    pub(crate) parsed: Parsed,
    pub(crate) is_expression: bool,
    /// The names that may mean variables, by position. The binder decides which do.
    pub(crate) references: Arc<[VariableReference]>,
    /// The variable of each parameter.
    pub(crate) slots: Vec<Slot>,
}

/// A place where embedded SQL has the name of a variable.
#[derive(Debug)]
pub(crate) struct VariableReference {
    pub(crate) position: usize,
    /// The name, after its label if it has one.
    pub(crate) name: Vec<String>,
    pub(crate) parameter: usize,
}

pub(crate) struct Step {
    /// Its line in PL/pgSQL, or its number in an SQL function.
    pub(crate) line: usize,
    /// Its name in the context of an error.
    pub(crate) name: &'static str,
    pub(crate) kind: StepKind,
}

pub(crate) enum StepKind {
    Block(Box<Block>),
    /// Sets a variable to its default, or to NULL.
    Declare(Slot, Option<Box<Embedded>>),
    Assign(Target, Box<Embedded>),
    Choice(Box<Choice>),
    Loop(ScopeDepth, Box<Iteration>, Vec<Step>),
    /// EXIT or CONTINUE, with its condition.
    Jump(Flow, Option<Box<Embedded>>),
    Return(Option<Box<Embedded>>),
    ReturnNext(Option<Box<Embedded>>),
    ReturnQuery(Box<Command>),
    /// The last statement of an SQL function.
    FinalStatement(Box<Embedded>),
    Perform(Box<Embedded>),
    Run(Box<Command>, Option<IntoClause>),
    Raise(Box<Raise>),
    /// RAISE without arguments.
    RaiseAgain,
    /// The condition and the message.
    Assert(Box<(Embedded, Option<Embedded>)>),
    /// GET DIAGNOSTICS; `None` is ROW_COUNT.
    Diagnostics(Vec<(Target, Option<ErrorField>)>),
    Null,
}

/// Where the execution continues after a step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flow {
    Next,
    Exit(ScopeDepth),
    Continue(ScopeDepth),
    Return,
}

pub(crate) struct Block {
    pub(crate) depth: ScopeDepth,
    pub(crate) declarations: Vec<Step>,
    pub(crate) steps: Vec<Step>,
    /// The variables SQLSTATE and SQLERRM, and the handlers.
    pub(crate) exception: Option<([Slot; 2], Vec<Handler>)>,
}

pub(crate) struct Handler {
    /// `None` is OTHERS.
    pub(crate) conditions: Vec<Option<SqlState>>,
    pub(crate) steps: Vec<Step>,
}

/// IF or CASE.
pub(crate) struct Choice {
    /// The operand of a simple CASE, and the variable in which the conditions find it.
    pub(crate) operand: Option<(Slot, Embedded)>,
    pub(crate) branches: Vec<(Embedded, Vec<Step>)>,
    /// `None` for a CASE without ELSE.
    pub(crate) otherwise: Option<Vec<Step>>,
}

/// The head of a loop.
pub(crate) enum Iteration {
    While(Option<Embedded>),
    Integers {
        counter: Slot,
        is_reverse: bool,
        bounds: Vec<Embedded>,
    },
    Rows(Vec<Target>, Command),
    Elements {
        targets: Vec<Target>,
        slice: usize,
        array: Embedded,
    },
}

/// An SQL statement to run.
pub(crate) enum Command {
    Static(Embedded),
    /// EXECUTE: the text and the values of USING.
    Dynamic(Embedded, Vec<Embedded>),
}

pub(crate) struct IntoClause {
    pub(crate) targets: Vec<Target>,
    pub(crate) is_strict: bool,
}

/// A variable, or a part of one, that gets a value.
pub(crate) struct Target {
    pub(crate) slot: Slot,
    pub(crate) path: Vec<TargetPart>,
}

pub(crate) enum TargetPart {
    Field(String),
    Element(Vec<Embedded>),
}

pub(crate) struct Raise {
    pub(crate) severity: Severity,
    /// The name of the condition, or its SQLSTATE.
    pub(crate) condition: Option<String>,
    /// The texts around the placeholders of the format; empty without a format.
    pub(crate) pieces: Vec<String>,
    pub(crate) arguments: Vec<Embedded>,
    pub(crate) options: Vec<(&'static str, ErrorField, Embedded)>,
}

/// A field of an error that RAISE sets or GET STACKED DIAGNOSTICS reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorField {
    State,
    Message,
    Detail,
    Hint,
    Context,
    Column,
    Constraint,
    DataType,
    Table,
    Schema,
}
