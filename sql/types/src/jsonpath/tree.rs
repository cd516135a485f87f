//! The syntax tree of a path. The parser bounds the tree's height, so that a recursive drop cannot overflow
//! the stack.

use super::item::Item;
use crate::registry::Comparison;

/// The level `last` of `.**{...}`.
pub const LAST_LEVEL: u32 = u32::MAX;

/// A whole path.
pub struct JsonPath {
    /// In lax mode, arrays are wrapped and unwrapped as an accessor needs, and a missing part is no error.
    pub is_lax: bool,
    pub root: PathExpr,
}

/// A source of items, and the steps that each item then passes.
pub struct PathExpr {
    pub source: Source,
    pub steps: Vec<PathStep>,
    /// The levels of expressions below this one.
    pub(super) height: usize,
}

impl PathExpr {
    /// Whether the grammar takes it as a condition, and not as an operand.
    pub(super) fn is_predicate(&self) -> bool {
        matches!(self.source, Source::Predicate(_)) && self.steps.is_empty()
    }
}

pub enum Source {
    Literal(Item),
    /// `$`
    Root,
    /// `@`
    Current,
    /// `last`
    Last,
    Variable(String),
    /// A unary `+` or `-`.
    Sign(Arithmetic, Box<PathExpr>),
    Arithmetic(Arithmetic, Box<[PathExpr; 2]>),
    Predicate(Box<Predicate>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Modulo,
}

impl Arithmetic {
    pub fn symbol(self) -> &'static str {
        match self {
            Self::Add => "+",
            Self::Subtract => "-",
            Self::Multiply => "*",
            Self::Divide => "/",
            Self::Modulo => "%",
        }
    }
}

/// The comparison operators; the canonical spelling comes first.
pub(super) const COMPARISONS: [(&str, Comparison); 7] = [
    ("==", Comparison::Eq),
    ("!=", Comparison::Ne),
    ("<>", Comparison::Ne),
    ("<=", Comparison::Le),
    (">=", Comparison::Ge),
    ("<", Comparison::Lt),
    (">", Comparison::Gt),
];

/// A condition, which is true, false or unknown. The operands of the logical ones are predicates.
pub enum Predicate {
    And([PathExpr; 2]),
    Or([PathExpr; 2]),
    Not(PathExpr),
    IsUnknown(PathExpr),
    Exists(PathExpr),
    Compare(Comparison, [PathExpr; 2]),
    StartsWith([PathExpr; 2]),
    LikeRegex(PathExpr, PathRegex),
}

/// The right side of `like_regex`.
pub struct PathRegex {
    pub pattern: String,
    /// Letters of XQuery, each once and in the order `ismxq`.
    pub(super) flags: String,
}

impl PathRegex {
    /// The same flags in the letters of the `regexp_` functions.
    pub fn engine_flags(&self) -> String {
        let has = |flag| self.flags.contains(flag);
        let mode = match (has('q'), has('s'), has('m')) {
            (true, ..) => 'q',
            (_, true, true) => 'w',
            (_, true, false) => 's',
            (_, false, true) => 'n',
            (_, false, false) => 'p',
        };
        [mode, if has('i') { 'i' } else { 'c' }].iter().collect()
    }
}

/// An accessor, a filter or a method.
pub enum PathStep {
    /// `.name`
    Member(String),
    /// `.*`
    Members,
    /// `[*]`
    Elements,
    /// `[1, 3 to 5]`
    Subscripts(Vec<(PathExpr, Option<PathExpr>)>),
    /// `.**{first to last}`
    Descendants(u32, u32),
    /// `? (predicate)`
    Filter(PathExpr),
    Method(Method),
    /// `.datetime()`, with its template.
    DateTime(Option<String>),
    /// With its precision and scale.
    Conversion(Conversion, Vec<i32>),
}

/// An item method that gives an item another type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Conversion {
    Bigint,
    Boolean,
    Date,
    Decimal,
    Integer,
    Number,
    String,
    Time,
    TimeTz,
    Timestamp,
    TimestampTz,
}

impl Conversion {
    /// Each with its name, and the most arguments that it takes.
    pub(super) const ALL: [(Self, &str, usize); 11] = [
        (Self::Bigint, "bigint", 0),
        (Self::Boolean, "boolean", 0),
        (Self::Date, "date", 0),
        (Self::Decimal, "decimal", 2),
        (Self::Integer, "integer", 0),
        (Self::Number, "number", 0),
        (Self::String, "string", 0),
        (Self::Time, "time", 1),
        (Self::TimeTz, "time_tz", 1),
        (Self::Timestamp, "timestamp", 1),
        (Self::TimestampTz, "timestamp_tz", 1),
    ];

    pub fn name(self) -> &'static str {
        let found = Self::ALL.iter().find(|(own, ..)| *own == self);
        found.map_or("", |(_, name, _)| name)
    }
}

/// An item method without arguments.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Abs,
    Ceiling,
    Double,
    Floor,
    KeyValue,
    Size,
    Type,
}

impl Method {
    pub(super) const ALL: [Self; 7] = [
        Self::Abs,
        Self::Ceiling,
        Self::Double,
        Self::Floor,
        Self::KeyValue,
        Self::Size,
        Self::Type,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Abs => "abs",
            Self::Ceiling => "ceiling",
            Self::Double => "double",
            Self::Floor => "floor",
            Self::KeyValue => "keyvalue",
            Self::Size => "size",
            Self::Type => "type",
        }
    }
}

impl PathStep {
    /// Whether lax mode applies it to the elements of an array instead of the array.
    pub fn unwraps(&self) -> bool {
        match self {
            Self::Member(_)
            | Self::Members
            | Self::Filter(_)
            | Self::DateTime(_)
            | Self::Conversion(..) => true,
            Self::Method(method) => !matches!(method, Method::Size | Method::Type),
            Self::Elements | Self::Subscripts(_) | Self::Descendants(..) => false,
        }
    }
}
