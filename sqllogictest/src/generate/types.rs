//! The types that generated statements use, the values that their columns hold, and typed [`Expression`]s.
//!
//! Each type has few values, so that joins and groups find equal ones. They include empty values, extremes,
//! and equal values with different text. To "shrink" is to minimize a statement that the servers answer
//! differently.

use super::tree::{Role, Tree};

/// A type that Pontoon and PostgreSQL both have. Plurals are arrays: `Int4s` is `int4[]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Type {
    Int2,
    Int4,
    Int8,
    Numeric,
    Float4,
    Float8,
    Text,
    Varchar,
    Char,
    Bytea,
    Bool,
    Date,
    Time,
    Timetz,
    Timestamp,
    Timestamptz,
    Interval,
    Uuid,
    Json,
    Jsonb,
    Int4s,
    Texts,
    Numerics,
    Dates,
}

/// All types, for random draws; a type is repeated to be drawn more often.
pub(super) const TYPES: [Type; 32] = [
    Type::Int4,
    Type::Int4,
    Type::Int4,
    Type::Int4,
    Type::Text,
    Type::Text,
    Type::Text,
    Type::Bool,
    Type::Numeric,
    Type::Date,
    Type::Int2,
    Type::Int4,
    Type::Int8,
    Type::Numeric,
    Type::Float4,
    Type::Float8,
    Type::Text,
    Type::Varchar,
    Type::Char,
    Type::Bytea,
    Type::Time,
    Type::Timetz,
    Type::Timestamp,
    Type::Timestamptz,
    Type::Interval,
    Type::Uuid,
    Type::Json,
    Type::Jsonb,
    Type::Int4s,
    Type::Texts,
    Type::Numerics,
    Type::Dates,
];

impl Type {
    /// The type's name in a cast.
    pub(super) fn sql(self) -> &'static str {
        match self {
            Self::Int2 => "int2",
            Self::Int4 => "int4",
            Self::Int8 => "int8",
            Self::Numeric => "numeric",
            Self::Float4 => "float4",
            Self::Float8 => "float8",
            Self::Text => "text",
            Self::Varchar => "varchar",
            Self::Char => "char(4)",
            Self::Bytea => "bytea",
            Self::Bool => "bool",
            Self::Date => "date",
            Self::Time => "time",
            Self::Timetz => "timetz",
            Self::Timestamp => "timestamp",
            Self::Timestamptz => "timestamptz",
            Self::Interval => "interval",
            Self::Uuid => "uuid",
            Self::Json => "json",
            Self::Jsonb => "jsonb",
            Self::Int4s => "int4[]",
            Self::Texts => "text[]",
            Self::Numerics => "numeric[]",
            Self::Dates => "date[]",
        }
    }

    /// The type's OID.
    pub(super) fn oid(self) -> u32 {
        match self {
            Self::Int2 => 21,
            Self::Int4 => 23,
            Self::Int8 => 20,
            Self::Numeric => 1700,
            Self::Float4 => 700,
            Self::Float8 => 701,
            Self::Text => 25,
            Self::Varchar => 1043,
            Self::Char => 1042,
            Self::Bytea => 17,
            Self::Bool => 16,
            Self::Date => 1082,
            Self::Time => 1083,
            Self::Timetz => 1266,
            Self::Timestamp => 1114,
            Self::Timestamptz => 1184,
            Self::Interval => 1186,
            Self::Uuid => 2950,
            Self::Json => 114,
            Self::Jsonb => 3802,
            Self::Int4s => 1007,
            Self::Texts => 1009,
            Self::Numerics => 1231,
            Self::Dates => 1182,
        }
    }

    /// The name that columns of this type have in every table: equal names are of one type, so that
    /// USING and NATURAL find partners.
    pub(super) fn column(self) -> &'static str {
        match self {
            Self::Int2 => "s",
            Self::Int4 => "i",
            Self::Int8 => "b",
            Self::Numeric => "n",
            Self::Float4 => "r",
            Self::Float8 => "f",
            Self::Text => "t",
            Self::Varchar => "v",
            Self::Char => "c",
            Self::Bytea => "y",
            Self::Bool => "o",
            Self::Date => "d",
            Self::Time => "h",
            Self::Timetz => "hz",
            Self::Timestamp => "m",
            Self::Timestamptz => "z",
            Self::Interval => "p",
            Self::Uuid => "u",
            Self::Json => "j",
            Self::Jsonb => "x",
            Self::Int4s => "ia",
            Self::Texts => "ta",
            Self::Numerics => "na",
            Self::Dates => "da",
        }
    }

    /// Values as text, in the form that COPY and a quoted literal take.
    #[expect(clippy::too_many_lines, reason = "one arm for each type")]
    pub(super) fn values(self) -> &'static [&'static str] {
        match self {
            Self::Int2 => &["0", "1", "2", "3", "-1", "7", "100", "32767", "-32768"],
            Self::Int4 => &[
                "0",
                "1",
                "2",
                "3",
                "-1",
                "7",
                "10",
                "2147483647",
                "-2147483648",
            ],
            Self::Int8 => &[
                "0",
                "1",
                "2",
                "3",
                "-1",
                "9007199254740993",
                "-9223372036854775808",
            ],
            Self::Numeric => &[
                "0",
                "1",
                "2.50",
                "-1.25",
                "0.005",
                "1.00",
                "100",
                "12345678.9",
                "NaN",
            ],
            Self::Float4 => &["0", "1", "2.5", "-1.25", "0.1", "100000", "NaN", "Infinity"],
            Self::Float8 => &["0", "1", "2.5", "-1.25", "0.1", "1e15", "NaN", "-Infinity"],
            Self::Text => &[
                "", "a", "b", "ab", "A", "ä", " a ", "foo bar", "10", "b%_", "Zoß", "ΑΣ",
            ],
            Self::Varchar => &["", "a", "b", "ab", "B ", "é", "abc", "a.b"],
            Self::Char => &["", "a", "b", "ab", "a b", "ü"],
            Self::Bytea => &[r"\x", r"\x00", r"\x61", r"\x6162", r"\xff00ff"],
            Self::Bool => &["t", "f"],
            Self::Date => &[
                "2020-01-01",
                "2020-02-29",
                "2020-01-31",
                "1999-12-31",
                "0001-01-01",
                "2038-01-19",
            ],
            Self::Time => &["00:00:00", "12:30:00", "23:59:59.999999", "01:02:03.5"],
            Self::Timetz => &["00:00:00+00", "12:30:00+02", "10:30:00+00", "01:02:03.5-08"],
            Self::Timestamp => &[
                "2020-01-01 00:00:00",
                "2020-02-29 12:30:00",
                "1999-12-31 23:59:59.999999",
                "1970-01-01 00:00:00",
                "2020-03-29 02:30:00",
            ],
            Self::Timestamptz => &[
                "2020-01-01 00:00:00+00",
                "2020-02-29 12:30:00+02",
                "1999-12-31 23:59:59.5+00",
                "2020-03-29 01:30:00+00",
            ],
            Self::Interval => &[
                "00:00:00",
                "1 day",
                "24:00:00",
                "1 mon",
                "30 days",
                "-1 day +02:03:04",
                "1 year 2 mons",
                "00:00:00.000001",
            ],
            Self::Uuid => &[
                "00000000-0000-0000-0000-000000000000",
                "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11",
                "ffffffff-ffff-ffff-ffff-ffffffffffff",
            ],
            Self::Json => &[
                "1",
                "null",
                r#""a""#,
                r#"{"a": 1, "b": [1, 2]}"#,
                r#"{"b":2,"b":3}"#,
                "[]",
            ],
            Self::Jsonb => &[
                "1",
                "null",
                "true",
                r#""a""#,
                r#"{"a": 1, "b": [1, 2]}"#,
                r#"{"a": {"b": null}}"#,
                "[]",
                "[1, 2]",
                "{}",
            ],
            Self::Int4s => &["{}", "{1}", "{1,2}", "{NULL}", "{2,1,NULL}"],
            Self::Texts => &[
                "{}",
                "{a}",
                "{a,b}",
                "{NULL}",
                r#"{"",NULL}"#,
                r#"{"a b","c,d"}"#,
            ],
            Self::Numerics => &["{}", "{1}", "{1.0,2.50}", "{NULL,NaN}"],
            Self::Dates => &["{}", "{2020-01-01}", "{2020-02-29,NULL}"],
        }
    }

    /// The constant that an expression of this type shrinks to.
    pub(super) fn constant(self) -> String {
        match self {
            Self::Int4 => "1".to_owned(),
            Self::Bool => "true".to_owned(),
            Self::Text => "'a'".to_owned(),
            _ => literal(self, self.values().get(1).copied().unwrap_or_default()),
        }
    }

    /// Has an ordering and an equality.
    pub(super) fn is_comparable(self) -> bool {
        self != Self::Json
    }

    /// Equal values may be written differently: 1.0 and 1.00, 1 day and 24:00:00, 0 and -0. PostgreSQL may
    /// return any of them.
    pub(super) fn has_multiple_forms(self) -> bool {
        matches!(
            self,
            Self::Numeric
                | Self::Float4
                | Self::Float8
                | Self::Char
                | Self::Interval
                | Self::Numerics
        )
    }

    /// The bits that an integer of this type has beside its sign.
    pub(super) fn magnitude_bits(self) -> u32 {
        match self {
            Self::Int2 => 15,
            Self::Int4 => 31,
            _ => 63,
        }
    }

    /// The element type of an array.
    pub(super) fn element(self) -> Option<Self> {
        match self {
            Self::Int4s => Some(Self::Int4),
            Self::Texts => Some(Self::Text),
            Self::Numerics => Some(Self::Numeric),
            Self::Dates => Some(Self::Date),
            _ => None,
        }
    }
}

/// A quoted literal with a cast.
pub(super) fn literal(ty: Type, text: &str) -> String {
    format!("{}::{}", quoted(text), ty.sql())
}

/// A quoted string.
pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// An expression with the known properties of its values.
#[derive(Debug, Clone)]
pub(super) struct Expression {
    pub(super) tree: Tree,
    pub(super) ty: Type,
    /// An integer's magnitude is at most two to this power. The generator avoids arithmetic that could
    /// overflow: the plan decides for which rows it is evaluated, so only one server might raise the error.
    pub(super) magnitude_bits: u32,
    /// Equal values are written alike, even if the type has multiple forms.
    pub(super) is_canonical: bool,
    /// It is a qualified column reference, which a subquery may use too.
    pub(super) is_qualified_column: bool,
}

impl Expression {
    pub(super) fn new(ty: Type, tree: Tree) -> Self {
        Self {
            tree,
            ty,
            magnitude_bits: ty.magnitude_bits() + 1,
            is_canonical: !ty.has_multiple_forms(),
            is_qualified_column: false,
        }
    }

    /// The template `form` with each `{}` replaced by the next child. It may shrink to a subexpression.
    pub(super) fn form(ty: Type, form: &str, children: Vec<Tree>) -> Self {
        Self::new(ty, Tree::form(Role::Value(ty), form, children))
    }

    pub(super) fn with_magnitude_bits(self, magnitude_bits: u32) -> Self {
        Self {
            magnitude_bits,
            ..self
        }
    }

    /// Wraps the expression so that equal values print alike. Shrinking keeps the wrapper: without it each
    /// server could return a different one of several equal values.
    pub(super) fn canonical(self) -> Self {
        let form = match self.ty {
            Type::Numeric => "round({}, 4)",
            Type::Float4 => "({} + 0::float4)",
            Type::Float8 => "({} + 0)",
            Type::Char => "{}::char(8)",
            Type::Interval => "justify_interval({})",
            Type::Numerics => "{}::numeric(60,4)[]",
            _ => return self,
        };
        Self {
            tree: Tree::form(Role::Plain, form, vec![self.tree]),
            is_canonical: true,
            is_qualified_column: false,
            ..self
        }
    }
}
