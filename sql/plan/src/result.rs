//! Types exchanged between the server and a session. No logic.

use std::fmt;
use std::sync::Arc;

use arrow::array::ArrayRef;
use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_bind::tree::OutputColumn;
use pontoon_types::Datum;

/// Wire format of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// Text.
    Text,
    /// Binary.
    Binary,
}

/// The state that ReadyForQuery shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionStatus {
    /// No transaction block.
    Idle,
    /// In a transaction block.
    InBlock,
    /// In a failed transaction block.
    Failed,
}

/// Some rows of a result.
#[derive(Clone, Debug)]
pub enum RowBatch {
    /// Row-major values, from statements that bypass DataFusion.
    Rows(Vec<Vec<Datum>>),
    /// Columns, from DataFusion; all have `rows` values.
    Columns {
        /// The columns in the Arrow form of [`pontoon_types::datum`].
        columns: Vec<ArrayRef>,
        /// Number of rows.
        rows: usize,
    },
}

impl RowBatch {
    /// Number of rows.
    pub fn len(&self) -> usize {
        match self {
            Self::Rows(rows) => rows.len(),
            Self::Columns { rows, .. } => *rows,
        }
    }

    /// Whether there is no row.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A stream of result rows.
pub trait RowSource: Send {
    /// The next rows, `None` at the end.
    fn next(&mut self) -> BoxFuture<'_, Result<Option<RowBatch>, SqlError>>;
}

/// The result of one statement.
pub enum Outcome {
    /// Rows, then a command tag. A write with RETURNING has done its work before the first row.
    Rows {
        /// Columns.
        columns: Arc<[OutputColumn]>,
        /// Rows.
        source: Box<dyn RowSource>,
        /// How to build the command tag.
        tag: RowsTag,
    },
    /// No rows; the tag is complete ("INSERT 0 1").
    Done(CommandTag),
    /// An empty statement.
    Empty,
    /// COPY ... FROM STDIN: the server hands the data to the sink, then ends it.
    CopyIn(Box<dyn CopySink>),
    /// COPY ... TO STDOUT.
    CopyOut(Box<dyn CopySource>),
}

/// The rows of a result that are yet to be sent. The session keeps those of a suspended portal.
pub struct ResultStream {
    /// The source of the rows.
    pub source: Box<dyn RowSource>,
    /// A batch that comes before them, and how many of its rows were sent.
    pub pending: Option<(RowBatch, usize)>,
    /// How many rows were sent in all.
    pub sent: u64,
    /// The command tag.
    pub tag: RowsTag,
    /// The query id in `pg_stat_statements` to which the rows of a resumed portal are added.
    pub fingerprint: Option<i64>,
}

impl ResultStream {
    /// A result of which no row was sent.
    pub fn new(source: Box<dyn RowSource>, tag: RowsTag, fingerprint: Option<i64>) -> Self {
        Self {
            source,
            pending: None,
            sent: 0,
            tag,
            fingerprint,
        }
    }
}

/// The tag of a statement that returns no rows. It displays as the text of CommandComplete.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CommandTag {
    /// The text before the count: "CREATE TABLE", "INSERT 0".
    pub command: &'static str,
    /// The number of rows processed, if the command reports one.
    pub rows: Option<u64>,
}

impl CommandTag {
    /// The tag of a command that reports a number of rows.
    pub fn counted(command: &'static str, rows: u64) -> Self {
        Self {
            command,
            rows: Some(rows),
        }
    }

    /// The number of rows processed; 0 if the command reports none.
    pub fn row_count(self) -> usize {
        usize::try_from(self.rows.unwrap_or(0)).unwrap_or(usize::MAX)
    }
}

impl From<&'static str> for CommandTag {
    fn from(command: &'static str) -> Self {
        Self {
            command,
            rows: None,
        }
    }
}

impl fmt::Display for CommandTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.command)?;
        self.rows.map_or(Ok(()), |rows| write!(f, " {rows}"))
    }
}

/// How the tag of a statement with rows is made.
#[derive(Clone, Debug)]
pub enum RowsTag {
    /// "SELECT n", "FETCH n", "INSERT 0 n": this text, a blank, the number of rows sent.
    Counted(&'static str),
    /// Complete already ("SHOW", "EXPLAIN").
    Fixed(&'static str),
}

/// Receives the data of COPY FROM STDIN.
pub trait CopySink: Send {
    /// Number of columns and whether the format is binary.
    fn shape(&self) -> (usize, bool);
    /// Consumes a chunk of the stream, split at any byte.
    fn data<'a>(&'a mut self, piece: &'a [u8]) -> BoxFuture<'a, Result<(), SqlError>>;
    /// Ends the input and returns the command tag.
    fn done(self: Box<Self>) -> BoxFuture<'static, Result<String, SqlError>>;
}

/// Produces the data of COPY TO STDOUT.
pub trait CopySource: Send {
    /// Number of columns and whether the format is binary.
    fn shape(&self) -> (usize, bool);
    /// The next rows, one CopyData message each.
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Vec<Vec<u8>>>, SqlError>>;
    /// The tag, after the last rows.
    fn tag(&self) -> String;
}

/// The response to Describe for a statement.
#[derive(Clone, Debug)]
pub struct StatementDescription {
    /// Types of the parameters.
    pub parameters: Vec<pontoon_types::Oid>,
    /// Columns, `None` for a statement without rows.
    pub columns: Option<Arc<[OutputColumn]>>,
}

/// A parameter as it came from the client.
#[derive(Clone, Debug)]
pub struct WireValue {
    /// `None` for NULL.
    pub bytes: Option<bytes::Bytes>,
    /// Its format.
    pub format: Format,
}

/// What NOTIFY has sent.
#[derive(Clone, Debug)]
pub struct Notification {
    /// The process id of the sending session.
    pub sender: i32,
    /// The channel.
    pub channel: Arc<str>,
    /// The payload; empty if there is none.
    pub payload: Arc<str>,
}

/// An asynchronous message to the client.
#[derive(Clone, Debug)]
pub enum SideMessage {
    /// NOTICE, WARNING, INFO.
    Notice(SqlError),
    /// ParameterStatus: the name and the new value of a configuration variable.
    Parameter(&'static str, String),
}
