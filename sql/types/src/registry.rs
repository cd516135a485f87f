//! The entries of the registry of types, operators, functions and casts, and the traits through which a
//! function's implementation (its *body*) reaches the session and the catalog. The binder resolves names in
//! the registry, both executors (row by row, and DataFusion) call its functions, and pg_type, pg_proc,
//! pg_operator and pg_cast expose it.

use std::time::Duration;

use arrow::array::ArrayRef;
use pontoon_base::error::SqlError;
use pontoon_kv_api::StoredBytes;
use serde::{Deserialize, Serialize};

use crate::context::advisory::AdvisoryCall;
use crate::context::backend::{Backend, Signal};
use crate::context::statistics::{StatementFilter, StatementStatistics};
use crate::context::stored::StoredObject;
use crate::datum::Datum;
use crate::defined::user::{NoUserTypes, UserTypes};
use crate::oid::{KEEPS_BLANKS_TYPMOD, Oid, PgType};

pub use crate::load::{Registry, registry};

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
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Volatility {
    /// Always.
    Immutable,
    /// Within one statement.
    Stable,
    /// Never.
    Volatile,
}

/// The session and statement state available to functions.
///
/// One trait object for each statement, shared by all threads that run it.
pub trait EvalContext: Send + Sync {
    /// Microseconds since 1970-01-01 UTC at the start of the transaction (`now()`).
    fn transaction_time(&self) -> i64;
    /// The same at the start of the statement.
    fn statement_time(&self) -> i64;
    /// The same at this moment (`clock_timestamp()`).
    fn clock_time(&self) -> i64;
    /// The session's zone.
    fn time_zone(&self) -> crate::datetime::Zone;
    /// The digits with which floats are written.
    fn extra_float_digits(&self) -> crate::io::ExtraDigits {
        crate::io::ExtraDigits::EXACT
    }
    /// A session variable as text (`current_setting`), `None` if there is none of that name.
    fn setting(&self, name: &str) -> Option<String>;
    /// `DateStyle`.
    fn date_style(&self) -> crate::datetime::DateStyle {
        crate::datetime::DateStyle::default()
    }
    /// `IntervalStyle`.
    fn interval_style(&self) -> crate::datetime::IntervalStyle {
        crate::datetime::IntervalStyle::default()
    }
    /// This context with the defaults of these two; `None` if it has them.
    fn with_default_styles(&self) -> Option<Box<dyn EvalContext>> {
        None
    }
    /// This context with another current role; `None` if it has that one.
    fn acting_as(&self, _role: Oid) -> Option<std::sync::Arc<dyn EvalContext>> {
        None
    }
    /// Tests values against the domains within their type.
    fn check_domains(&self, _values: &[Datum], _ty: Oid) -> Result<(), SqlError> {
        Err(SqlError::internal("a domain outside a session"))
    }
    /// The session's prepared statements that have a name.
    fn prepared_statements(&self) -> Vec<crate::context::backend::ListedStatement> {
        Vec::new()
    }
    /// The session's cursors.
    fn cursors(&self) -> Vec<crate::context::backend::ListedCursor> {
        Vec::new()
    }
    /// How long to wait for a row lock, in milliseconds (`lock_timeout`); 0 means no timeout.
    fn lock_timeout_ms(&self) -> u64 {
        0
    }
    /// Whether `session_replication_role` is `replica`: foreign keys and deferrable keys are not checked.
    fn is_replica(&self) -> bool {
        false
    }
    /// Sets a session variable (`set_config`); `None` resets it.
    fn set_setting(&self, name: &str, value: Option<&str>, local: bool)
    -> Result<String, SqlError>;
    /// The next value of a sequence.
    fn sequence_next(&self, sequence: Oid) -> Result<i64, SqlError>;
    /// The last value that this session obtained from a sequence (`None`: from any).
    fn sequence_current(&self, sequence: Option<Oid>) -> Result<i64, SqlError>;
    /// `setval`: with `called`, the next `nextval` returns the value after `value`, else `value` itself.
    fn sequence_set(&self, sequence: Oid, value: i64, called: bool) -> Result<i64, SqlError>;
    /// The `last_value` and `is_called` of a sequence.
    fn sequence_position(&self, sequence: Oid) -> Result<(i64, bool), SqlError>;
    /// Catalog look-ups (`regclass` input and output, `format_type`, `pg_get_indexdef` ...).
    fn catalog(&self) -> &dyn CatalogLookup;
    /// The user-defined types.
    fn types(&self) -> &dyn UserTypes {
        &NoUserTypes
    }
    /// The role whose rights apply: `current_user`.
    fn current_role(&self) -> Oid;
    /// `session_user`.
    fn session_role(&self) -> Oid;
    /// Name of the database.
    fn current_database(&self) -> &str;
    /// The backend's process id.
    fn backend_pid(&self) -> i32;
    /// The addresses of the session's connection.
    fn endpoints(&self) -> Option<crate::context::backend::Endpoints> {
        None
    }
    /// Microseconds since 1970-01-01 UTC at the start of the node.
    fn node_start_time(&self) -> Option<i64> {
        None
    }
    /// The backends that block the given one on a row lock.
    fn blocking_pids(&self, _backend: i32) -> Result<Vec<i32>, SqlError> {
        Ok(Vec::new())
    }
    /// The sessions of all nodes.
    fn backends(&self) -> Result<Vec<Backend>, SqlError> {
        Ok(Vec::new())
    }
    /// The same with the progress of their statements.
    fn backends_with_progress(&self) -> Result<Vec<Backend>, SqlError> {
        Ok(Vec::new())
    }
    /// The statistics of statements, summed over all nodes.
    fn statement_statistics(&self) -> Result<Vec<StatementStatistics>, SqlError> {
        Ok(Vec::new())
    }
    /// Discards statistics of statements on all nodes.
    fn reset_statistics(&self, _of: StatementFilter) -> Result<(), SqlError> {
        Err(SqlError::unsupported("pg_stat_statements_reset here"))
    }
    /// The storage size of an object in one replica.
    fn stored_bytes(&self, _of: StoredObject) -> Result<StoredBytes, SqlError> {
        Ok(StoredBytes::default())
    }
    /// Signals a session and waits up to `wait_max` for it to end; false if it does not exist or the wait
    /// times out.
    fn signal(
        &self,
        _backend: i32,
        _signal: Signal,
        _wait_max: Duration,
    ) -> Result<bool, SqlError> {
        Err(SqlError::unsupported("a signal to a session here"))
    }
    /// The number of the transaction: unique in the cluster, and higher for a later start.
    fn transaction_id(&self) -> Result<i64, SqlError> {
        Err(SqlError::unsupported("txid_current here"))
    }
    /// The id of the transaction that wrote a row, if that exists. `key` encodes the row's key columns.
    fn row_writer(&self, _table: Oid, _key: &[u8]) -> Result<Option<i64>, SqlError> {
        Err(SqlError::unsupported("xmin here"))
    }
    /// The key column at a position of a table's scanned row, in the row that a cursor is on.
    fn cursor_key(&self, _cursor: &str, _table: Oid, _at: i16) -> Result<Option<Datum>, SqlError> {
        Err(SqlError::unsupported("WHERE CURRENT OF here"))
    }
    /// `client_encoding`, unless that needs no conversion.
    fn client_encoding(&self) -> Option<crate::encoding::Encoding> {
        None
    }
    /// Exports the snapshot and returns the id by which other transactions import it.
    fn export_snapshot(&self) -> Result<String, SqlError> {
        Err(SqlError::unsupported("pg_export_snapshot here"))
    }
    /// Acquires or releases an advisory lock; returns whether that succeeded.
    fn advisory(&self, _call: AdvisoryCall) -> Result<bool, SqlError> {
        Err(SqlError::unsupported("an advisory lock here"))
    }
    /// Runs a user-defined function for the arguments of an internal call. Returns its value, or one for each row.
    fn call_function(&self, _args: &[Datum]) -> Result<Vec<Datum>, SqlError> {
        Err(SqlError::unsupported("a user-defined function here"))
    }
    /// Whether a statement that has called the running function holds old rows of a table.
    fn is_changed_by_caller(&self, _table: Oid) -> bool {
        false
    }
    /// Sends a notification when the transaction commits.
    fn notify(&self, _channel: &str, _payload: &str) -> Result<(), SqlError> {
        Err(SqlError::unsupported("pg_notify here"))
    }
    /// The channels that the session listens on.
    fn listening_channels(&self) -> Vec<std::sync::Arc<str>> {
        Vec::new()
    }
    /// The largest share of its limit that the notifications waiting for a session of this node take.
    fn notification_queue_usage(&self) -> f64 {
        0.0
    }
    /// 64 bits from the generator that `setseed` reseeds. Not cryptographically secure.
    fn random_u64(&self) -> u64;
    /// Fails when the statement was cancelled or timed out; long loops call it.
    fn check_cancelled(&self) -> Result<(), SqlError>;
    /// Publishes the progress of the statement; `None` ends it.
    fn report_progress(&self, _: Option<crate::context::backend::Progress>) {}
    /// Sleeps (`pg_sleep`), ended early by a cancel.
    fn sleep(&self, micros: i64) -> Result<(), SqlError>;
}

/// Catalog lookups for functions. Implemented by the session over its catalog snapshot.
pub trait CatalogLookup: Send + Sync {
    /// OID of the relation of that (possibly qualified, already folded) name.
    fn relation_oid(&self, schema: Option<&str>, name: &str) -> Option<Oid>;
    /// Schema and name of a relation, and whether the search path makes it visible unqualified.
    fn relation_name(&self, oid: Oid) -> Option<(String, String, bool)>;
    /// OID of a schema.
    fn schema_oid(&self, name: &str) -> Option<Oid>;
    /// Name of a schema.
    fn schema_name(&self, oid: Oid) -> Option<String>;
    /// The existing schemas of the search path, in order (`current_schemas`). `implicit` includes those that
    /// are searched without being listed, such as pg_catalog.
    fn search_path(&self, implicit: bool) -> Vec<String>;
    /// Evaluates any other catalog information function by its SQL name, e.g. `pg_get_indexdef`,
    /// `pg_get_constraintdef`, `pg_get_expr`, `obj_description`, `pg_get_viewdef`.
    fn describe(&self, function: &str, args: &[Datum]) -> Result<Datum, SqlError>;
}

/// The body of a scalar function on single values.
pub type ScalarFn = fn(&dyn EvalContext, &[Datum]) -> Result<Datum, SqlError>;

/// A kernel on whole columns, in the Arrow form of [`crate::datum`]; the `usize` is their number of rows. A
/// function without one has its [`ScalarFn`] called for each row.
pub type VectorFn = fn(&dyn EvalContext, &[ArrayRef], usize) -> Result<ArrayRef, SqlError>;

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
    /// Its body.
    pub body: FunctionBody,
}

/// Functions that print arguments of any type as text, and those sensitive to `char(n)` padding.
const TEXT_SENSITIVE: &[&str] = &[
    "anytextcat",
    "bpchariclike",
    "bpcharicnlike",
    "bpcharicregexeq",
    "bpcharicregexne",
    "bpcharlike",
    "bpcharnlike",
    "bpcharregexeq",
    "bpcharregexne",
    "concat",
    "concat_ws",
    "format",
    "json_agg",
    "json_build_array",
    "json_build_object",
    "json_object_agg",
    "jsonb_agg",
    "jsonb_build_array",
    "jsonb_build_object",
    "jsonb_object_agg",
    "octet_length",
    "pontoon_json_row",
    "quote_literal",
    "quote_nullable",
    "textanycat",
    "to_json",
    "to_jsonb",
];

impl Function {
    /// Whether an argument of this type must be cast to text before the call, because the function uses its
    /// text form and the datum alone does not determine it (object names, `char(n)` padding).
    pub fn wants_text_of(&self, ty: PgType) -> bool {
        let depends_on_type = match ty.oid {
            Oid::BPCHAR => ty.padded_width().is_some() || ty.typmod == KEEPS_BLANKS_TYPMOD,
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
            | Oid::REGROLE
            | Oid::INT2VECTOR
            | Oid::OIDVECTOR => true,
            _ => false,
        };
        depends_on_type && TEXT_SENSITIVE.contains(&self.name)
    }

    /// Whether the binder passes the type of the first argument as an extra, last argument. A call like
    /// `enum_first(NULL::mood)` needs the type, and a NULL datum does not carry one.
    pub fn has_type_argument(&self) -> bool {
        let is_of_enum = self.args.first() == Some(&Oid::ANYENUM)
            && matches!(self.body, FunctionBody::Scalar { .. });
        !self.strict && (is_of_enum || self.name.contains("populate_record"))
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
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CastContext {
    /// Anywhere.
    Implicit,
    /// When a value is stored in a column.
    Assignment,
    /// Only in an explicit cast.
    Explicit,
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
