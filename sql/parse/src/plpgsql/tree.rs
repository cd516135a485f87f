//! The tree of a function's body. A *step* is a statement of PL/pgSQL, as opposed to one of SQL.

use std::sync::Arc;

use pontoon_base::error::{Severity, SqlState};

use super::settings::BodySettings;
use crate::Parsed;
use crate::ddl::function::WrittenType;
use crate::statement::FetchDirection;

/// The index of a variable. The parameters come first, then `$0`, FOUND and the [`TRIGGER_VARIABLES`].
pub type Slot = usize;

/// Identifies a block or a loop among those that enclose a step.
pub type ScopeDepth = usize;

/// The variables of a trigger function.
pub const TRIGGER_VARIABLES: [&str; 12] = [
    "old",
    "new",
    "tg_name",
    "tg_when",
    "tg_level",
    "tg_op",
    "tg_relid",
    "tg_relname",
    "tg_table_name",
    "tg_table_schema",
    "tg_nargs",
    "tg_argv",
];

/// A parsed body.
pub struct Program {
    pub variables: Vec<VariableDef>,
    pub steps: Vec<Step>,
    /// The number of [`Embedded`]s.
    pub embedded_count: usize,
    /// With the changes that the body's directives make.
    pub settings: BodySettings,
    /// The declared variables that hide an outer one.
    pub shadowing: Vec<String>,
}

/// What a name means that is both a variable and a column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NameConflict {
    #[default]
    Error,
    UseVariable,
    UseColumn,
}

#[derive(Default)]
pub struct VariableDef {
    pub name: String,
    pub is_constant: bool,
    pub is_not_null: bool,
    /// `None` for a parameter, and for a variable that a step declares.
    pub ty: Option<TypeOfVariable>,
}

pub enum TypeOfVariable {
    Written(WrittenType),
    /// `variable%TYPE`.
    SameAs(Slot),
    /// `type COLLATE name`.
    Collated(Box<TypeOfVariable>, sqlparser::ast::ObjectName),
    /// A bound cursor.
    Cursor(Box<CursorQuery>),
}

/// An SQL statement within a body. An expression is a SELECT.
pub struct Embedded {
    /// Its number within the program.
    pub id: usize,
    pub parsed: Parsed,
    pub is_expression: bool,
    /// The names that may mean variables, by position. The binder decides which do.
    pub references: Arc<[VariableReference]>,
    /// The variable of each parameter.
    pub slots: Vec<Slot>,
}

/// A place where embedded SQL has the name of a variable.
#[derive(Debug)]
pub struct VariableReference {
    pub position: usize,
    /// The name, after its label if it has one.
    pub name: Vec<String>,
    pub parameter: usize,
}

pub struct Step {
    /// Its line in PL/pgSQL, or its number in an SQL function.
    pub line: usize,
    /// Its name in the context of an error.
    pub name: &'static str,
    pub kind: StepKind,
}

pub enum StepKind {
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
    Diagnostics(Vec<(Target, DiagnosticsItem)>),
    Null,
    Open(Box<OpenCursor>),
    Fetch(Box<FetchCursor>),
    Close(Slot),
    /// COMMIT or ROLLBACK.
    EndTransaction {
        commits: bool,
        chain: bool,
    },
}

/// Where the execution continues after a step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    Next,
    Exit(ScopeDepth),
    Continue(ScopeDepth),
    Return,
}

pub struct Block {
    pub depth: ScopeDepth,
    pub declarations: Vec<Step>,
    pub steps: Vec<Step>,
    /// The variables SQLSTATE and SQLERRM, and the handlers.
    pub exception: Option<([Slot; 2], Vec<Handler>)>,
}

pub struct Handler {
    /// `None` is OTHERS.
    pub conditions: Vec<Option<SqlState>>,
    pub steps: Vec<Step>,
}

/// IF or CASE.
pub struct Choice {
    /// The operand of a simple CASE, and the variable in which the conditions find it.
    pub operand: Option<(Slot, Embedded)>,
    pub branches: Vec<(Embedded, Vec<Step>)>,
    /// `None` for a CASE without ELSE.
    pub otherwise: Option<Vec<Step>>,
}

/// The head of a loop.
pub enum Iteration {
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
    /// The record variable and a bound cursor.
    Cursor(Slot, OpenCursor),
}

/// An SQL statement to run.
pub enum Command {
    Static(Embedded),
    /// EXECUTE: the text and the values of USING.
    Dynamic(Embedded, Vec<Embedded>),
}

pub struct CursorQuery {
    pub parameters: Vec<Slot>,
    pub scroll: bool,
    pub command: Command,
}

pub struct OpenCursor {
    pub slot: Slot,
    /// For a bound cursor, the value of each parameter.
    pub arguments: Vec<(Slot, Embedded)>,
    /// `None` for a bound cursor.
    pub query: Option<CursorQuery>,
}

/// FETCH or MOVE.
pub struct FetchCursor {
    pub slot: Slot,
    pub direction: FetchDirection,
    /// The factor of the number in `direction`.
    pub count: Option<Embedded>,
    /// Empty for MOVE.
    pub targets: Vec<Target>,
}

pub struct IntoClause {
    pub targets: Vec<Target>,
    pub is_strict: bool,
}

/// A variable, or a part of one, that gets a value.
pub struct Target {
    pub slot: Slot,
    pub path: Vec<TargetPart>,
}

pub enum TargetPart {
    Field(String),
    Element(Vec<Embedded>),
    /// The lower and the upper bound of each dimension; `None` for an omitted one.
    Slice(Vec<[Option<Embedded>; 2]>),
}

pub struct Raise {
    pub severity: Severity,
    /// The name of the condition, or its SQLSTATE.
    pub condition: Option<String>,
    /// The texts around the placeholders of the format; empty without a format.
    pub pieces: Vec<String>,
    pub arguments: Vec<Embedded>,
    pub options: Vec<(&'static str, ErrorField, Embedded)>,
}

/// What GET DIAGNOSTICS reads.
#[derive(Clone, Copy)]
pub enum DiagnosticsItem {
    RowCount,
    Context,
    Stacked(ErrorField),
}

/// A field of an error that RAISE sets or GET STACKED DIAGNOSTICS reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ErrorField {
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
