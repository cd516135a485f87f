//! The entries of the registry of types, operators, functions and casts. A function's implementation
//! (its *body*) reaches the session and the catalog through an [`EvalContext`]. The binder resolves names in
//! the registry, both executors (row by row, and DataFusion) call its functions, and pg_type, pg_proc,
//! pg_operator and pg_cast expose it.

use arrow::array::ArrayRef;
use pontoon_base::error::SqlError;
use serde::{Deserialize, Serialize};

use crate::datum::Datum;
use crate::oid::{Oid, PgType};
use crate::properties::Printing;

pub use crate::context::eval::EvalContext;
pub use crate::load::{Registry, registry};
pub use crate::properties::{Arithmetic, Failure, Meaning, Properties};

/// PostgreSQL's `typcategory`.
pub type Category = char;

/// A row of pg_type.
#[derive(Clone, Copy, Debug)]
pub struct TypeInfo {
    /// Its OID.
    pub oid: Oid,
    /// Its name in pg_type ("int4"). Both names are empty for a user-defined type.
    pub name: &'static str,
    /// The SQL name that format_type prints ("integer").
    pub sql_name: &'static str,
    /// typcategory.
    pub category: Category,
    /// typispreferred.
    pub preferred: bool,
    /// typlen.
    pub len: i16,
    /// typbyval.
    pub by_value: bool,
    /// typtype: b, c, d, e, p.
    pub kind: char,
    /// typelem, for arrays, int2vector and oidvector.
    pub element: Oid,
    /// The array type of this type.
    pub array: Oid,
    /// typdelim.
    pub delimiter: char,
    /// typalign.
    pub align: char,
}

/// When the same arguments are guaranteed to give the same result.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Volatility {
    /// Always.
    Immutable,
    /// Within one statement.
    Stable,
    /// Never.
    Volatile,
}

impl Volatility {
    /// For a value of provolatile.
    pub fn of_letter(letter: char) -> Self {
        match letter {
            'i' => Self::Immutable,
            's' => Self::Stable,
            _ => Self::Volatile,
        }
    }
}

/// How a call and the other calls of its statement can tell in which order they run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// They cannot.
    None,
    /// Its result may show what another call has changed.
    Observes,
    /// It moves or reads the sequence that its first argument names, or else any.
    UsesSequence,
    /// It may change anything that another call observes.
    Changes,
}

/// The body of a scalar function on single values.
pub type ScalarFn = fn(&dyn EvalContext, &[Datum]) -> Result<Datum, SqlError>;

/// A kernel on whole columns, in the Arrow form of [`crate::datum`]; the `usize` is their number of rows. A column
/// of one row stands for all rows, but some column has them all. Without a kernel, or if it returns `None`, a
/// function has its [`ScalarFn`] called for each row.
pub type VectorFn = fn(&dyn EvalContext, &[ArrayRef], usize) -> Result<Option<ArrayRef>, SqlError>;

/// A running aggregate.
pub trait AggregateState: Send + Sync {
    /// Accumulates one row's arguments (strict aggregates are not called with NULLs).
    fn update(&mut self, args: &[Datum]) -> Result<(), SqlError>;
    /// Merges the [`Self::partial`] state of another instance.
    fn merge(&mut self, partial: &[Datum]) -> Result<(), SqlError>;
    /// The state as values of the types of [`AggregateImpl::partial`].
    fn partial(&self) -> Result<Vec<Datum>, SqlError>;
    /// The final result; any formatting of values follows the session's settings.
    fn finish(&self, cx: &dyn EvalContext) -> Result<Datum, SqlError>;
    /// Bytes held.
    fn bytes(&self) -> usize;
}

/// An aggregate function.
pub struct AggregateImpl {
    /// A fresh state for arguments of these types.
    pub start: fn(&[PgType]) -> Box<dyn AggregateState>,
    /// Types of the partial state.
    pub partial: &'static [Oid],
    /// Whether rows with a NULL argument are left out.
    pub strict: bool,
    /// The DataFusion aggregate with identical results on the Arrow form, if any ("count", "min", "max",
    /// "sum", "bool_and" ...). It is preferred because it is faster.
    pub native: Option<&'static str>,
}

/// A set-returning function: arguments in, rows out.
pub type SetFn = fn(&dyn EvalContext, &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError>;

/// The body of a set-returning function.
#[derive(Clone, Copy)]
pub enum SetBody {
    /// Computes the rows.
    Computed(SetFn),
    /// The executor fetches the rows from the cluster, because a [`SetFn`] cannot await a response.
    Cluster(ClusterCall),
}

/// A function's request to the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClusterCall {
    /// `pontoon_internal.watch`: the changes to the cluster metadata after a *revision*, an MVCC timestamp.
    Watch,
    /// `pontoon_internal.revision`: the current revision, from which a watch can start.
    Revision,
    /// `pontoon_diff`: the differences in a table's rows between two timestamps.
    Diff,
}

/// The kind of a function, with its implementation.
pub enum FunctionBody {
    /// A scalar function.
    Scalar {
        /// On single values.
        eval: ScalarFn,
        /// On columns.
        vector: Option<VectorFn>,
    },
    /// An aggregate function.
    Aggregate(AggregateImpl),
    /// A window function that is not an aggregate; the row engine computes its values.
    Window {
        /// The executor's name ("row_number", "rank", "lag" ...).
        native: &'static str,
    },
    /// A set-returning function.
    Set {
        /// The body.
        body: SetBody,
        /// Names and types of the columns of the result; a single column of the function's own
        /// name if empty.
        columns: &'static [(&'static str, Oid)],
    },
}

/// A row of pg_proc.
pub struct Function {
    /// Its OID, as in PostgreSQL.
    pub oid: Oid,
    /// Its name, folded; that of a function of pontoon_internal begins with the schema and a dot.
    pub name: &'static str,
    /// Argument types; may be the polymorphic ones.
    pub args: &'static [Oid],
    /// Element type of a final VARIADIC argument (which is not among `args`).
    pub variadic: Option<Oid>,
    /// How many of the last arguments may be left out (the body sees fewer values).
    pub defaults: u8,
    /// Result type; may be a polymorphic one.
    pub result: Oid,
    /// Whether a NULL argument makes the result NULL without a call.
    pub strict: bool,
    /// provolatile.
    pub volatility: Volatility,
    /// Whether a single call on short arguments may run long, by building large values or by searching.
    pub is_long: bool,
    /// What else the binder, the planner and the executors know about it.
    pub properties: Properties,
    /// Its body.
    pub body: FunctionBody,
}

impl Function {
    /// What it is recognised as.
    pub fn meaning(&self) -> Meaning {
        self.properties.meaning
    }

    /// Whether an argument of this type must be cast to text before the call, because the function uses its
    /// text form and the datum alone does not determine it (object names, `char(n)` padding).
    pub fn wants_text_of(&self, ty: PgType) -> bool {
        let depends_on_type = match ty.oid {
            Oid::BPCHAR => ty.padded_width().is_some(),
            Oid::REGCLASS
            | Oid::REGTYPE
            | Oid::REGPROC
            | Oid::REGPROCEDURE
            | Oid::REGOPER
            | Oid::REGOPERATOR
            | Oid::REGNAMESPACE
            | Oid::REGCONFIG
            | Oid::REGDICTIONARY
            | Oid::REGCOLLATION
            | Oid::REGROLE => true,
            Oid::INT2VECTOR | Oid::OIDVECTOR => self.properties.printing != Printing::AsJson,
            _ => false,
        };
        depends_on_type && self.properties.printing != Printing::None
    }

    /// Whether the binder passes the type of the first argument as an extra, last argument. A call like
    /// `enum_first(NULL::mood)` needs the type, and a NULL datum does not carry one.
    pub fn has_type_argument(&self) -> bool {
        let is_of_enum = self.args.first() == Some(&Oid::ANYENUM)
            && matches!(self.body, FunctionBody::Scalar { .. });
        !self.strict && (is_of_enum || self.meaning() == Meaning::PopulateRecord)
    }

    /// Whether only later versions of PostgreSQL have it. Applications for 15 define such functions themselves, so a
    /// user-defined one of its name hides it.
    pub fn is_of_later_version(&self) -> bool {
        (9_200..9_300).contains(&self.oid.0)
    }

    /// The arguments of a call without the one of [`Self::has_type_argument`].
    pub fn written_args<'a, T>(&self, args: &'a [T]) -> &'a [T] {
        match args {
            [written @ .., _] if self.has_type_argument() => written,
            all => all,
        }
    }

    /// The types of its parameters as pg_proc has them, the variadic array included.
    pub fn parameter_types(&self) -> Vec<Oid> {
        let variadic = self.variadic.map(|element| match element {
            Oid::ANY => Oid::ANY,
            Oid::ANYELEMENT => Oid::ANYARRAY,
            other => registry().array_of(other).unwrap_or_default(),
        });
        self.args.iter().copied().chain(variadic).collect()
    }

    /// Its schema, if that is not pg_catalog, and its name within it.
    pub fn qualified(&self) -> (Option<&'static str>, &'static str) {
        match self.name.split_once('.') {
            Some((schema, name)) => (Some(schema), name),
            None => (None, self.name),
        }
    }
}

/// Functions compare by OID: the compiler may duplicate or merge function addresses.
impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        self.oid == other.oid
    }
}

impl Eq for Function {}

impl std::fmt::Debug for Function {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{:?}", self.name, self.args)
    }
}

/// A row of pg_operator.
#[derive(Debug)]
pub struct Operator {
    /// Its OID, as in PostgreSQL.
    pub oid: Oid,
    /// Its name ("+").
    pub name: &'static str,
    /// Left argument; `Oid::INVALID` for prefix operators.
    pub left: Oid,
    /// Right argument.
    pub right: Oid,
    /// The implementing function, which also gives the result type.
    pub function: &'static Function,
    /// For planning: the equivalent native comparison on the Arrow forms (or sort keys) of both sides.
    pub comparison: Option<Comparison>,
    /// The name of the commutator (oprcom).
    pub commutator: Option<&'static str>,
    /// The operator that is true where this one is false.
    pub negator: Option<&'static str>,
}

/// The six comparisons.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Comparison {
    /// `=`
    Eq,
    /// `<>`
    Ne,
    /// `<`
    Lt,
    /// `<=`
    Le,
    /// `>`
    Gt,
    /// `>=`
    Ge,
}

impl Comparison {
    /// The comparison with its operands swapped.
    #[must_use]
    pub fn flipped(self) -> Self {
        match self {
            Self::Lt => Self::Gt,
            Self::Le => Self::Ge,
            Self::Gt => Self::Lt,
            Self::Ge => Self::Le,
            Self::Eq | Self::Ne => self,
        }
    }
}

/// The contexts in which a cast may be applied.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum CastContext {
    /// Anywhere.
    Implicit,
    /// When a value is stored in a column.
    Assignment,
    /// Only in an explicit cast.
    Explicit,
}

impl CastContext {
    /// castcontext.
    pub fn letter(self) -> &'static str {
        match self {
            Self::Implicit => "i",
            Self::Assignment => "a",
            Self::Explicit => "e",
        }
    }
}

/// How a cast works.
#[derive(Debug, Clone, Copy)]
pub enum CastMethod {
    /// By a function of one argument.
    Function(&'static Function),
    /// The value stays as it is (`castmethod` b).
    Binary,
    /// Through the text form of both types.
    InOut,
}

/// A row of pg_cast.
#[derive(Debug)]
pub struct Cast {
    /// Source type.
    pub source: Oid,
    /// Target type.
    pub target: Oid,
    /// castcontext.
    pub context: CastContext,
    /// castmethod.
    pub method: CastMethod,
}
