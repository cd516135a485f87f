//! The error that a client sees: SQLSTATE, message, detail, hint, position. Also maps the errors of
//! the KV layer to SQLSTATEs.

use std::borrow::Cow;
use std::fmt;
use std::panic::Location;

/// A five-character SQLSTATE.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct SqlState(pub [u8; 5]);

impl SqlState {
    /// The code as text.
    pub fn code(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or("XX000")
    }
}

impl fmt::Debug for SqlState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.code())
    }
}

macro_rules! states {
    ($($name:ident = $code:literal;)*) => {
        impl SqlState {
            $(#[doc = concat!("SQLSTATE ", stringify!($code))] pub const $name: Self = Self(*$code);)*
        }
    };
}

states! {
    SUCCESSFUL_COMPLETION = b"00000";
    WARNING = b"01000";
    PRIVILEGE_NOT_REVOKED = b"01006";
    PRIVILEGE_NOT_GRANTED = b"01007";
    NO_DATA = b"02000";
    CONNECTION_EXCEPTION = b"08000";
    CONNECTION_FAILURE = b"08006";
    TRANSACTION_RESOLUTION_UNKNOWN = b"08007";
    PROTOCOL_VIOLATION = b"08P01";
    FEATURE_NOT_SUPPORTED = b"0A000";
    STACKED_DIAGNOSTICS_WITHOUT_HANDLER = b"0Z002";
    CASE_NOT_FOUND = b"20000";
    CARDINALITY_VIOLATION = b"21000";
    DATA_EXCEPTION = b"22000";
    STRING_DATA_RIGHT_TRUNCATION = b"22001";
    NUMERIC_VALUE_OUT_OF_RANGE = b"22003";
    NULL_VALUE_NOT_ALLOWED = b"22004";
    ERROR_IN_ASSIGNMENT = b"22005";
    INVALID_DATETIME_FORMAT = b"22007";
    DATETIME_FIELD_OVERFLOW = b"22008";
    INVALID_TIME_ZONE_DISPLACEMENT_VALUE = b"22009";
    SUBSTRING_ERROR = b"22011";
    DIVISION_BY_ZERO = b"22012";
    INVALID_PRECEDING_OR_FOLLOWING_SIZE = b"22013";
    INVALID_ARGUMENT_FOR_NTILE = b"22014";
    INTERVAL_FIELD_OVERFLOW = b"22015";
    INVALID_ARGUMENT_FOR_NTH_VALUE = b"22016";
    INVALID_USE_OF_ESCAPE_CHARACTER = b"2200C";
    ZERO_LENGTH_CHARACTER_STRING = b"2200F";
    INVALID_ESCAPE_CHARACTER = b"22019";
    INVALID_ESCAPE_SEQUENCE = b"22025";
    INVALID_ARGUMENT_FOR_LOGARITHM = b"2201E";
    INVALID_ARGUMENT_FOR_POWER_FUNCTION = b"2201F";
    INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION = b"2201G";
    INVALID_REGULAR_EXPRESSION = b"2201B";
    INVALID_ROW_COUNT_IN_LIMIT_CLAUSE = b"2201W";
    INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE = b"2201X";
    CHARACTER_NOT_IN_REPERTOIRE = b"22021";
    INVALID_PARAMETER_VALUE = b"22023";
    UNTERMINATED_C_STRING = b"22024";
    STRING_DATA_LENGTH_MISMATCH = b"22026";
    ARRAY_SUBSCRIPT_ERROR = b"2202E";
    INVALID_TABLESAMPLE_REPEAT = b"2202G";
    INVALID_TABLESAMPLE_ARGUMENT = b"2202H";
    INVALID_TEXT_REPRESENTATION = b"22P02";
    INVALID_BINARY_REPRESENTATION = b"22P03";
    BAD_COPY_FILE_FORMAT = b"22P04";
    UNTRANSLATABLE_CHARACTER = b"22P05";
    NONSTANDARD_USE_OF_ESCAPE_CHARACTER = b"22P06";
    SEQUENCE_GENERATOR_LIMIT_EXCEEDED = b"2200H";
    DUPLICATE_JSON_OBJECT_KEY_VALUE = b"22030";
    INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION = b"22031";
    INVALID_JSON_TEXT = b"22032";
    INVALID_SQL_JSON_SUBSCRIPT = b"22033";
    MORE_THAN_ONE_SQL_JSON_ITEM = b"22034";
    NO_SQL_JSON_ITEM = b"22035";
    NON_NUMERIC_SQL_JSON_ITEM = b"22036";
    SINGLETON_SQL_JSON_ITEM_REQUIRED = b"22038";
    SQL_JSON_ARRAY_NOT_FOUND = b"22039";
    SQL_JSON_MEMBER_NOT_FOUND = b"2203A";
    SQL_JSON_NUMBER_NOT_FOUND = b"2203B";
    SQL_JSON_OBJECT_NOT_FOUND = b"2203C";
    SQL_JSON_SCALAR_REQUIRED = b"2203F";
    INTEGRITY_CONSTRAINT_VIOLATION = b"23000";
    NOT_NULL_VIOLATION = b"23502";
    FOREIGN_KEY_VIOLATION = b"23503";
    UNIQUE_VIOLATION = b"23505";
    CHECK_VIOLATION = b"23514";
    EXCLUSION_VIOLATION = b"23P01";
    INVALID_CURSOR_STATE = b"24000";
    INVALID_TRANSACTION_STATE = b"25000";
    ACTIVE_SQL_TRANSACTION = b"25001";
    READ_ONLY_SQL_TRANSACTION = b"25006";
    NO_ACTIVE_SQL_TRANSACTION = b"25P01";
    IN_FAILED_SQL_TRANSACTION = b"25P02";
    IDLE_IN_TRANSACTION_SESSION_TIMEOUT = b"25P03";
    TRANSACTION_TIMEOUT = b"25P04";
    INVALID_SQL_STATEMENT_NAME = b"26000";
    INVALID_AUTHORIZATION_SPECIFICATION = b"28000";
    INVALID_PASSWORD = b"28P01";
    INVALID_GRANT_OPERATION = b"0LP01";
    CONFIG_FILE_ERROR = b"F0000";
    INVALID_ARGUMENT_FOR_XQUERY = b"10608";
    INVALID_XML_DOCUMENT = b"2200M";
    INVALID_XML_CONTENT = b"2200N";
    INVALID_XML_COMMENT = b"2200S";
    INVALID_XML_PROCESSING_INSTRUCTION = b"2200T";
    DEPENDENT_OBJECTS_STILL_EXIST = b"2BP01";
    TRIGGERED_DATA_CHANGE_VIOLATION = b"27000";
    INVALID_TRANSACTION_TERMINATION = b"2D000";
    FUNCTION_EXECUTED_NO_RETURN_STATEMENT = b"2F005";
    INVALID_CURSOR_NAME = b"34000";
    TRIGGER_PROTOCOL_VIOLATED = b"39P01";
    EVENT_TRIGGER_PROTOCOL_VIOLATED = b"39P03";
    EXTERNAL_ROUTINE_INVOCATION_EXCEPTION = b"39000";
    INVALID_SAVEPOINT_SPECIFICATION = b"3B001";
    INVALID_CATALOG_NAME = b"3D000";
    INVALID_SCHEMA_NAME = b"3F000";
    SERIALIZATION_FAILURE = b"40001";
    DEADLOCK_DETECTED = b"40P01";
    SYNTAX_ERROR = b"42601";
    INSUFFICIENT_PRIVILEGE = b"42501";
    INVALID_COLUMN_DEFINITION = b"42611";
    NAME_TOO_LONG = b"42622";
    RESERVED_NAME = b"42939";
    DUPLICATE_COLUMN = b"42701";
    AMBIGUOUS_COLUMN = b"42702";
    UNDEFINED_COLUMN = b"42703";
    UNDEFINED_OBJECT = b"42704";
    INVALID_NAME = b"42602";
    DUPLICATE_OBJECT = b"42710";
    DUPLICATE_ALIAS = b"42712";
    DUPLICATE_FUNCTION = b"42723";
    AMBIGUOUS_FUNCTION = b"42725";
    GROUPING_ERROR = b"42803";
    DATATYPE_MISMATCH = b"42804";
    WRONG_OBJECT_TYPE = b"42809";
    INVALID_FOREIGN_KEY = b"42830";
    CANNOT_COERCE = b"42846";
    UNDEFINED_FUNCTION = b"42883";
    INVALID_FUNCTION_DEFINITION = b"42P13";
    GENERATED_ALWAYS = b"428C9";
    UNDEFINED_TABLE = b"42P01";
    UNDEFINED_PARAMETER = b"42P02";
    DUPLICATE_CURSOR = b"42P03";
    DUPLICATE_DATABASE = b"42P04";
    DUPLICATE_PREPARED_STATEMENT = b"42P05";
    DUPLICATE_SCHEMA = b"42P06";
    DUPLICATE_TABLE = b"42P07";
    AMBIGUOUS_PARAMETER = b"42P08";
    AMBIGUOUS_ALIAS = b"42P09";
    INVALID_COLUMN_REFERENCE = b"42P10";
    INVALID_CURSOR_DEFINITION = b"42P11";
    INVALID_SCHEMA_DEFINITION = b"42P15";
    INVALID_TABLE_DEFINITION = b"42P16";
    INVALID_OBJECT_DEFINITION = b"42P17";
    INDETERMINATE_DATATYPE = b"42P18";
    INVALID_RECURSION = b"42P19";
    WINDOWING_ERROR = b"42P20";
    COLLATION_MISMATCH = b"42P21";
    INDETERMINATE_COLLATION = b"42P22";
    WITH_CHECK_OPTION_VIOLATION = b"44000";
    INSUFFICIENT_RESOURCES = b"53000";
    DISK_FULL = b"53100";
    OUT_OF_MEMORY = b"53200";
    TOO_MANY_CONNECTIONS = b"53300";
    CONFIGURATION_LIMIT_EXCEEDED = b"53400";
    PROGRAM_LIMIT_EXCEEDED = b"54000";
    STATEMENT_TOO_COMPLEX = b"54001";
    TOO_MANY_COLUMNS = b"54011";
    TOO_MANY_ARGUMENTS = b"54023";
    OBJECT_NOT_IN_PREREQUISITE_STATE = b"55000";
    OBJECT_IN_USE = b"55006";
    CANT_CHANGE_RUNTIME_PARAM = b"55P02";
    LOCK_NOT_AVAILABLE = b"55P03";
    QUERY_CANCELED = b"57014";
    ADMIN_SHUTDOWN = b"57P01";
    CANNOT_CONNECT_NOW = b"57P03";
    IDLE_SESSION_TIMEOUT = b"57P05";
    IO_ERROR = b"58030";
    UNDEFINED_FILE = b"58P01";
    RAISE_EXCEPTION = b"P0001";
    NO_DATA_FOUND = b"P0002";
    TOO_MANY_ROWS = b"P0003";
    ASSERT_FAILURE = b"P0004";
    INTERNAL_ERROR = b"XX000";
    DATA_CORRUPTED = b"XX001";
}

/// Severity of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Severity {
    /// The statement failed.
    Error,
    /// The session ends.
    Fatal,
    /// A warning; the statement continues.
    Warning,
    /// Information; the statement continues.
    Notice,
    /// Information that the client gets regardless of `client_min_messages`.
    Info,
    /// Information for the node's log.
    Log,
    /// Information for developers.
    Debug,
}

/// An error (or notice) with all the fields that PostgreSQL's protocol has for it.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct SqlError(pub Box<Fields>);

/// The fields of a [`SqlError`].
#[derive(Clone, Debug)]
pub struct Fields {
    /// Severity.
    pub severity: Severity,
    /// The SQLSTATE.
    pub state: SqlState,
    /// Lower case, no full stop.
    pub message: Cow<'static, str>,
    /// A sentence with the particulars.
    pub detail: Option<String>,
    /// A sentence on what to do.
    pub hint: Option<String>,
    /// Character position in the statement, from 1.
    pub position: Option<usize>,
    /// The text within a function that has failed, and the position in it.
    pub internal: Option<(String, usize)>,
    /// Schema of the object concerned.
    pub schema: Option<String>,
    /// Table concerned.
    pub table: Option<String>,
    /// Column concerned.
    pub column: Option<String>,
    /// Type concerned.
    pub data_type: Option<String>,
    /// Constraint concerned.
    pub constraint: Option<String>,
    /// Whether `detail` shows values of the table that the foreign key `constraint` references, not of `table`.
    pub shows_referenced_key: bool,
    /// Where it happened ("COPY t, line 3, column a: ...").
    pub context: Option<String>,
    /// The name of PostgreSQL's source function, where clients depend on it.
    pub routine: Option<&'static str>,
    /// The line of code that has made it.
    pub source: &'static Location<'static>,
    /// How the session may recover instead of reporting the error.
    pub recovery: Option<Recovery>,
}

/// A failure after which a statement can run again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recovery {
    /// The statement locked a row with a newer version, which advanced the transaction's read timestamp. The
    /// rows that the statement has read may be stale.
    NewSnapshot,
    /// A node did not finish its plan fragment.
    LostFragment,
}

impl fmt::Display for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::ops::Deref for SqlError {
    type Target = Fields;
    fn deref(&self) -> &Fields {
        &self.0
    }
}

/// The `routine` of the error for a prepared statement whose result type has changed. By this name asyncpg, pgJDBC
/// and others know to prepare it again.
pub const STALE_STATEMENT_ROUTINE: &str = "RevalidateCachedQuery";

/// The `routine` of an error that RAISE has made.
pub const RAISE_ROUTINE: &str = "exec_stmt_raise";

impl SqlError {
    /// An error with a state and a message.
    #[track_caller]
    pub fn new(state: SqlState, message: impl Into<Cow<'static, str>>) -> Self {
        Self(Box::new(Fields {
            severity: Severity::Error,
            state,
            message: message.into(),
            detail: None,
            hint: None,
            position: None,
            internal: None,
            schema: None,
            table: None,
            column: None,
            data_type: None,
            constraint: None,
            shows_referenced_key: false,
            context: None,
            routine: None,
            source: Location::caller(),
            recovery: None,
        }))
    }

    /// A notice or warning.
    #[track_caller]
    pub fn notice(
        severity: Severity,
        state: SqlState,
        message: impl Into<Cow<'static, str>>,
    ) -> Self {
        let mut e = Self::new(state, message);
        e.0.severity = severity;
        e
    }

    /// `0A000`: a PostgreSQL feature that Pontoon does not support.
    #[track_caller]
    pub fn unsupported(what: impl fmt::Display) -> Self {
        Self::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("{what} is not supported"),
        )
    }

    /// `XX000`: reports a violated invariant instead of aborting the process.
    #[track_caller]
    pub fn internal(what: impl fmt::Display) -> Self {
        Self::new(SqlState::INTERNAL_ERROR, format!("internal error: {what}"))
    }

    /// Whether row values cause the error: a cardinality violation or data exception (classes 21 and 22).
    pub fn is_data_error(&self) -> bool {
        matches!(self.state.0, [b'2', b'1' | b'2', ..])
    }

    /// Marks the error as recoverable.
    #[must_use]
    pub fn with_recovery(mut self, recovery: Recovery) -> Self {
        self.0.recovery = Some(recovery);
        self
    }

    /// Adds a detail.
    #[must_use]
    pub fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.0.detail = Some(detail.into());
        self
    }

    /// Adds a hint.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.0.hint = Some(hint.into());
        self
    }

    /// Adds a position (characters from 1) unless there is one already.
    #[must_use]
    pub fn at(mut self, position: usize) -> Self {
        if self.0.position.is_none() && position > 0 {
            self.0.position = Some(position);
        }
        self
    }

    /// Adds a context line.
    #[must_use]
    pub fn with_context(mut self, context: impl Into<String>) -> Self {
        self.0.context = Some(context.into());
        self
    }

    /// Appends the context line of an enclosing statement or function.
    #[must_use]
    pub fn called_from(mut self, line: String) -> Self {
        match &mut self.0.context {
            Some(context) => context.extend(["\n", &line]),
            none => *none = Some(line),
        }
        self
    }

    /// Declares that its position is in `text`, not in the client's statement.
    #[must_use]
    pub fn within(mut self, text: &str) -> Self {
        if let Some(position) = self.0.position.take() {
            self.0.internal = Some((text.to_owned(), position));
        }
        self
    }

    /// Whether RAISE has made it, so that its state tells nothing about the transaction.
    pub fn is_raised(&self) -> bool {
        self.routine == Some(RAISE_ROUTINE)
    }

    /// Names the table that the error is about.
    #[must_use]
    pub fn with_table(mut self, schema: impl Into<String>, table: impl Into<String>) -> Self {
        self.0.schema = Some(schema.into());
        self.0.table = Some(table.into());
        self
    }

    /// Names the constraint and table that were violated.
    #[must_use]
    pub fn with_constraint(
        mut self,
        schema: impl Into<String>,
        table: impl Into<String>,
        constraint: impl Into<String>,
    ) -> Self {
        self.0.schema = Some(schema.into());
        self.0.table = Some(table.into());
        self.0.constraint = Some(constraint.into());
        self
    }
}

impl From<pontoon_kv_api::clock::UnknownTime> for SqlError {
    fn from(unknown: pontoon_kv_api::clock::UnknownTime) -> Self {
        use pontoon_kv_api::clock::{UnknownTime, skew_text};
        let text = |ms| {
            let time = chrono::DateTime::from_timestamp_millis(ms).unwrap_or_default();
            time.format("%Y-%m-%d %H:%M:%S%.3f+00")
        };
        let error = Self::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            "the commits up to that time cannot be determined",
        );
        match unknown {
            UnknownTime::Disputed { skew_ms } => error
                .with_detail(format!(
                    "The clocks of the nodes are {}.",
                    skew_text(skew_ms)
                ))
                .with_hint("Set the clocks or, if they are right, run \"pontoon clock confirm\"."),
            UnknownTime::Unrecorded { since_ms, until_ms } => {
                let since = (since_ms > 0).then(|| format!(" from {}", text(since_ms)));
                let (since, until) = (since.unwrap_or_default(), text(until_ms));
                error
                    .with_detail(format!(
                        "Commit timestamps followed a wrong clock{since} until {until}."
                    ))
                    .with_hint("Specify a time outside of that interval.")
            }
        }
    }
}

impl From<pontoon_kv_api::Error> for SqlError {
    fn from(e: pontoon_kv_api::Error) -> Self {
        use pontoon_kv_api::Error as Kv;
        let state = match &e {
            Kv::Conflict { .. } => SqlState::SERIALIZATION_FAILURE,
            Kv::Deadlock { .. } => SqlState::DEADLOCK_DETECTED,
            Kv::LockNotAvailable => SqlState::LOCK_NOT_AVAILABLE,
            Kv::Ambiguous => SqlState::TRANSACTION_RESOLUTION_UNKNOWN,
            Kv::Finished => SqlState::INVALID_TRANSACTION_STATE,
            Kv::Unavailable { .. } => SqlState::CANNOT_CONNECT_NOW,
            Kv::TooLarge { .. } => SqlState::OUT_OF_MEMORY,
            Kv::HistoryGone { .. } => SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            Kv::LowDiskSpace { .. } | Kv::ReplicaFull { .. } | Kv::DiskFull => SqlState::DISK_FULL,
            Kv::Storage { .. } | Kv::NotAdmitted { .. } => SqlState::IO_ERROR,
            Kv::Damaged { .. } => SqlState::DATA_CORRUPTED,
            Kv::Cancelled => SqlState::QUERY_CANCELED,
            Kv::SessionLockLost => SqlState::ADMIN_SHUTDOWN,
            Kv::KeyTooLong { .. } | Kv::ValueTooLong { .. } => SqlState::PROGRAM_LIMIT_EXCEEDED,
        };
        let error = Self::new(state, e.to_string());
        match e {
            Kv::HistoryGone { safe_point } => {
                let ms = i64::try_from(safe_point.millis()).unwrap_or(i64::MAX);
                let from = chrono::DateTime::from_timestamp_millis(ms).unwrap_or_default();
                let from = from.format("%Y-%m-%d %H:%M:%S+00");
                Self::new(
                    state,
                    format!("history before {from} is no longer retained"),
                )
            }
            Kv::LockNotAvailable => Self::new(state, "canceling statement due to lock timeout"),
            Kv::SessionLockLost => error
                .with_detail("The node had no contact with the others for several seconds.")
                .with_hint("Connect again, and take the locks again."),
            Kv::Deadlock { detail } => error
                .with_detail(detail)
                .with_hint("See server log for query details."),
            Kv::Conflict { .. } => error.with_hint("The transaction might succeed if retried. For applications that do not retry, \
                 set default_transaction_isolation to 'read committed'."),
            Kv::LowDiskSpace {
                needed_bytes,
                free_bytes,
                floor_bytes,
            } => error
                .with_detail(format!(
                    "{free_bytes} bytes are free on the disk, of which {floor_bytes} are reserved; the \
                     commit may need {needed_bytes}."
                ))
                .with_hint(
                    "Drop or truncate a table, or enlarge the disk. Deleted rows use disk space until \
                     their table's retention period (one day by default) has passed.",
                ),
            Kv::ReplicaFull { node } => error
                .with_detail(format!("Node n{node} holds a replica of these rows."))
                .with_hint(format!(
                    "Drop or truncate a table, enlarge the disk of n{node}, or add a node with free space."
                )),
            Kv::Damaged { .. } => error.with_hint(
                "A cluster rebuilds the node from the others, so try again. On a single node, restore a \
                 backup into a new data directory with pontoon restore.",
            ),
            Kv::ValueTooLong { .. } => error.with_hint("Split the value over several rows."),
            Kv::TooLarge { .. } => error.with_hint("Split the work into several transactions."),
            _ => error,
        }
    }
}
