//! The statement AST: sqlparser's for queries and expressions, and structs with unresolved names for
//! everything else.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use sqlparser::ast::{Expr, Ident, ObjectName, Query, SelectItem, TableWithJoins, With};

use crate::ddl::access::{AccessChange, RoleName};
use crate::ddl::domain::AlterDomain;
use crate::ddl::extension::{AlterExtension, CreateExtension};
use crate::ddl::index::{Reindex, ReindexScope};
use crate::ddl::inheritance::Relink;
use crate::ddl::policy::PolicyChange;
use crate::ddl::trigger::TriggerChange;
use crate::ddl::user_type::AlterType;
use crate::queries::merge::Merge;
use crate::queries::with::WithWrites;
use crate::syntax::clauses::Tree;

pub use crate::backup::{BackupAction, BackupObjects, BackupStatement, JobAction};
pub use crate::ddl::ddl_ast::*;
pub use sqlparser::ast::DataType;

/// One statement of a query string.
#[derive(Debug)]
pub struct Parsed {
    /// Its text, without the semicolon.
    pub text: Arc<str>,
    /// Equal for statements that differ only in their constants, case and spacing.
    pub fingerprint: i64,
    /// Its AST.
    pub statement: Statement,
    /// The expression of AS OF SYSTEM TIME, which gives the read timestamp.
    pub as_of: Option<Expr>,
    /// The number of characters before it in the query string. Error positions include this offset already:
    /// they count from the start of the query string, as in PostgreSQL.
    pub offset: usize,
    /// Notices from parsing, for the client.
    pub notices: Vec<SqlError>,
}

impl std::ops::Drop for Parsed {
    fn drop(&mut self) {
        // Long chains of operators are deep trees, and dropping a tree recurses.
        let statement = std::mem::replace(&mut self.statement, Statement::Empty);
        let as_of = self.as_of.take();
        if matches!(statement, Statement::Empty) && as_of.is_none() {
            return;
        }
        pontoon_base::stack::with_stack(move || drop((statement, as_of)));
    }
}

/// A name of one or more parts (`schema.table`); unquoted parts are folded to lower case.
pub type Name = ObjectName;

/// A statement.
#[derive(Debug, Clone)]
pub enum Statement {
    /// Nothing but blanks.
    Empty,
    /// SELECT, VALUES, TABLE, WITH.
    Query(Tree<Query>),
    /// The query of DECLARE, which also returns the keys of its rows for WHERE CURRENT OF. The parser does not
    /// produce it.
    CursorQuery(Tree<Query>),
    /// INSERT.
    Insert(Tree<Insert>),
    /// UPDATE.
    Update(Tree<Update>),
    /// DELETE.
    Delete(Tree<Delete>),
    /// MERGE.
    Merge(Tree<Merge>),
    /// One of the above with a data-modifying statement in WITH.
    WithWrites(Tree<WithWrites>),
    /// A statement that changes the catalog.
    Ddl(SchemaChange),
    /// ALTER TABLE | INDEX ... SPLIT AT, UNSPLIT AT or UNSPLIT ALL: adds or removes range split points.
    AlterSplitPoints(Box<AlterSplitPoints>),
    /// BEGIN or START TRANSACTION, with its command tag.
    Begin(TransactionModes, &'static str),
    /// COMMIT, END.
    Commit {
        /// AND CHAIN.
        chain: bool,
    },
    /// ROLLBACK, ABORT.
    Rollback {
        /// AND CHAIN.
        chain: bool,
    },
    /// PREPARE TRANSACTION.
    PrepareTransaction(String),
    /// COMMIT PREPARED.
    CommitPrepared(String),
    /// ROLLBACK PREPARED.
    RollbackPrepared(String),
    /// SAVEPOINT.
    Savepoint(String),
    /// RELEASE SAVEPOINT.
    Release(String),
    /// ROLLBACK TO SAVEPOINT.
    RollbackTo(String),
    /// SET TRANSACTION, or SET SESSION CHARACTERISTICS AS TRANSACTION.
    SetTransaction {
        /// For the session's later transactions.
        session: bool,
        /// The modes.
        modes: TransactionModes,
    },
    /// SET TRANSACTION SNAPSHOT.
    SetSnapshot(String),
    /// SET CONSTRAINTS.
    SetConstraints {
        /// The constraints; empty for ALL.
        names: Vec<Name>,
        /// DEFERRED rather than IMMEDIATE.
        deferred: bool,
    },
    /// SET name TO value. SET TIME ZONE, NAMES, SCHEMA and the like become a SET of the equivalent variable.
    Set(Set),
    /// RESET name; `None` for ALL.
    Reset(Option<String>),
    /// SHOW name; `all` for all.
    Show(String),
    /// PREPARE.
    Prepare(Box<Prepare>),
    /// EXECUTE.
    Execute(Execute),
    /// DEALLOCATE; `None` for ALL.
    Deallocate(Option<String>),
    /// DECLARE CURSOR.
    Declare(Box<DeclareCursor>),
    /// FETCH and MOVE.
    Fetch(Fetch),
    /// CLOSE; `None` for ALL.
    Close(Option<String>),
    /// COPY.
    Copy(Box<Copy>),
    /// EXPLAIN.
    Explain(Box<Explain>),
    /// VACUUM or ANALYZE.
    Maintenance(Box<Maintenance>),
    /// DISCARD.
    Discard(DiscardWhat),
    /// LOCK TABLE.
    Lock(LockTable),
    /// LISTEN.
    Listen(String),
    /// NOTIFY channel, payload.
    Notify(String, String),
    /// UNLISTEN; `None` for `*`.
    Unlisten(Option<String>),
    /// DO, with its body in PL/pgSQL.
    Do(String),
    /// CALL.
    Call(Tree<sqlparser::ast::Function>),
    /// CHECKPOINT.
    Checkpoint,
    /// BACKUP, SCHEDULE BACKUP and RESTORE.
    Backup(Box<BackupStatement>),
    /// PAUSE, RESUME or CANCEL JOB, with the id of the job.
    ControlJob(JobAction, i64),
    /// An unsupported PostgreSQL statement, by name ("CREATE SERVER").
    Unsupported(&'static str),
}

/// How a session runs a statement. All but `Long` start on the thread that reads the socket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StatementClass {
    /// A query or a write, which is bound and planned.
    Bindable,
    /// Ends a transaction block or a part of it. A failed block accepts only these.
    EndsBlock,
    /// A utility statement that is fast, or moves to the long-statement pool later.
    Short,
    /// Runs on the thread pool for long statements, where it does not block other sessions' sockets.
    Long,
}

impl Statement {
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn class(&self) -> StatementClass {
        match self {
            Self::Query(..)
            | Self::CursorQuery(..)
            | Self::Insert(..)
            | Self::Update(..)
            | Self::Delete(..)
            | Self::Merge(..)
            | Self::WithWrites(..)
            | Self::Call(..) => StatementClass::Bindable,
            Self::Commit { .. }
            | Self::Rollback { .. }
            | Self::RollbackTo(..)
            | Self::PrepareTransaction(..) => StatementClass::EndsBlock,
            Self::Empty
            | Self::Begin(..)
            | Self::CommitPrepared(..)
            | Self::RollbackPrepared(..)
            | Self::Savepoint(..)
            | Self::Release(..)
            | Self::SetTransaction { .. }
            | Self::SetSnapshot(..)
            | Self::SetConstraints { .. }
            | Self::Set(..)
            | Self::Reset(..)
            | Self::Show(..)
            | Self::Execute(..)
            | Self::Deallocate(..)
            | Self::Fetch(..)
            | Self::Listen(..)
            | Self::Notify(..)
            | Self::Unlisten(..)
            | Self::Close(..) => StatementClass::Short,
            Self::Ddl(..)
            | Self::AlterSplitPoints(..)
            | Self::Prepare(..)
            | Self::Declare(..)
            | Self::Copy(..)
            | Self::Explain(..)
            | Self::Maintenance(..)
            | Self::Discard(..)
            | Self::Lock(..)
            | Self::Do(..)
            | Self::Checkpoint
            | Self::Backup(..)
            | Self::ControlJob(..)
            | Self::Unsupported(..) => StatementClass::Long,
        }
    }
}

/// A statement that changes the catalog.
#[derive(Debug, Clone)]
pub enum SchemaChange {
    /// CREATE TABLE.
    CreateTable(Box<CreateTable>),
    /// CREATE TABLE AS, SELECT INTO and CREATE MATERIALIZED VIEW.
    CreateTableAs(Box<CreateTableAs>),
    /// DROP TABLE, VIEW, INDEX, SEQUENCE, SCHEMA, TYPE.
    Drop(Drop),
    /// ALTER TABLE (and ALTER VIEW / INDEX / SEQUENCE with the same actions).
    AlterTable(Box<AlterTable>),
    /// CREATE INDEX.
    CreateIndex(Box<CreateIndex>),
    /// REINDEX.
    Reindex(Reindex),
    /// CREATE SEQUENCE.
    CreateSequence(Box<CreateSequence>),
    /// ALTER SEQUENCE.
    AlterSequence(Box<AlterSequence>),
    /// CREATE VIEW.
    CreateView(Box<CreateView>),
    /// CLUSTER, with its table and index.
    Cluster(Option<Name>, Option<Ident>),
    /// UPDATE of a system catalog.
    UpdateCatalog(Box<crate::ddl::catalog_update::CatalogUpdate>),
    /// CREATE TYPE name AS ENUM (labels).
    CreateEnum(Name, Vec<String>),
    /// CREATE TYPE name AS (attributes).
    CreateComposite(Name, Vec<crate::ddl::user_type::AttributeDef>),
    /// CREATE TYPE name AS RANGE (attributes).
    CreateRange(Name, Box<crate::ddl::user_type::RangeDef>),
    /// ALTER TYPE.
    AlterType(Name, AlterType),
    /// CREATE DOMAIN.
    CreateDomain(Name, Box<ColumnDef>),
    /// ALTER DOMAIN.
    AlterDomain(Name, AlterDomain),
    /// CREATE EXTENSION.
    CreateExtension(Box<CreateExtension>),
    /// ALTER EXTENSION, with its name.
    AlterExtension(String, AlterExtension),
    /// CREATE COLLATION.
    CreateCollation(Box<crate::ddl::collation::CreateCollation>),
    /// ALTER COLLATION; without an action, REFRESH VERSION.
    AlterCollation(Name, Option<AlterType>),
    /// CREATE SCHEMA.
    CreateSchema(CreateSchema),
    /// ALTER SCHEMA ... RENAME TO.
    RenameSchema {
        /// Old name.
        name: Ident,
        /// New name.
        to: Ident,
    },
    /// ALTER SCHEMA name OWNER TO role.
    SchemaOwner(Ident, RoleName),
    /// CREATE, ALTER or DROP DATABASE, with its name.
    Database(String, DatabaseCommand),
    /// REFRESH MATERIALIZED VIEW.
    Refresh(Refresh),
    /// TRUNCATE.
    Truncate(Truncate),
    /// UNDROP TABLE, which restores a dropped table from MVCC history. Not in PostgreSQL.
    Undrop(Name),
    /// COMMENT ON.
    Comment(Comment),
    /// A statement about roles, privileges or host rules.
    Access(Box<AccessChange>),
    /// CREATE, ALTER or DROP POLICY.
    Policy(Box<PolicyChange>),
    /// CREATE, ALTER or DROP RULE.
    Rule(Box<crate::ddl::rule::RuleChange>),
    /// CREATE, ALTER and DROP TRIGGER.
    Trigger(Box<TriggerChange>),
    /// CREATE, ALTER or DROP FUNCTION.
    Function(Box<crate::ddl::function::FunctionChange>),
    /// A statement about a publication or a subscription.
    Replication(Box<crate::ddl::publication::ReplicationChange>),
}

impl SchemaChange {
    /// The name of the command, if PostgreSQL refuses it in a transaction block.
    pub fn refused_in_block(&self) -> Option<&'static str> {
        let detaches = |action: &AlterAction| {
            matches!(
                action,
                AlterAction::Relink(Relink::Detach {
                    concurrently: true,
                    ..
                })
            )
        };
        let reindex = match self {
            Self::Reindex(reindex) => reindex,
            Self::AlterTable(alter) if alter.actions.iter().any(detaches) => {
                return Some("ALTER TABLE ... DETACH CONCURRENTLY");
            }
            _ => return None,
        };
        match reindex.scope {
            _ if reindex.concurrently => Some("REINDEX CONCURRENTLY"),
            ReindexScope::Schema => Some("REINDEX SCHEMA"),
            ReindexScope::Database => Some("REINDEX DATABASE"),
            ReindexScope::System => Some("REINDEX SYSTEM"),
            ReindexScope::Index | ReindexScope::Table => None,
        }
    }

    /// The name of the command, for messages.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn name(&self) -> &'static str {
        match self {
            Self::CreateTable(_) => "CREATE TABLE",
            Self::CreateTableAs(c) if c.select_into => "SELECT INTO",
            Self::CreateTableAs(c) if c.view_text.is_some() => "CREATE MATERIALIZED VIEW",
            Self::Refresh(_) => "REFRESH MATERIALIZED VIEW",
            Self::CreateTableAs(_) => "CREATE TABLE AS",
            Self::Drop(d) => match d.kind {
                ObjectKind::Table => "DROP TABLE",
                ObjectKind::View => "DROP VIEW",
                ObjectKind::MaterializedView => "DROP MATERIALIZED VIEW",
                ObjectKind::Index => "DROP INDEX",
                ObjectKind::Sequence => "DROP SEQUENCE",
                ObjectKind::Schema => "DROP SCHEMA",
                ObjectKind::Type => "DROP TYPE",
                ObjectKind::Domain => "DROP DOMAIN",
                ObjectKind::Extension => "DROP EXTENSION",
                ObjectKind::Collation => "DROP COLLATION",
            },
            Self::AlterTable(_) => "ALTER TABLE",
            Self::CreateIndex(_) => "CREATE INDEX",
            Self::Reindex(_) => "REINDEX",
            Self::CreateSequence(_) => "CREATE SEQUENCE",
            Self::AlterSequence(_) => "ALTER SEQUENCE",
            Self::CreateView(_) => "CREATE VIEW",
            Self::Cluster(..) => "CLUSTER",
            Self::UpdateCatalog(_) => "UPDATE",
            Self::CreateEnum(..) | Self::CreateComposite(..) | Self::CreateRange(..) => {
                "CREATE TYPE"
            }
            Self::AlterType(..) => "ALTER TYPE",
            Self::CreateDomain(..) => "CREATE DOMAIN",
            Self::AlterDomain(..) => "ALTER DOMAIN",
            Self::CreateExtension(_) => "CREATE EXTENSION",
            Self::AlterExtension(_, AlterExtension::LanguageOwner(_)) => "ALTER LANGUAGE",
            Self::AlterExtension(..) => "ALTER EXTENSION",
            Self::CreateCollation(_) => "CREATE COLLATION",
            Self::AlterCollation(..) => "ALTER COLLATION",
            Self::CreateSchema(_) => "CREATE SCHEMA",
            Self::RenameSchema { .. } | Self::SchemaOwner(..) => "ALTER SCHEMA",
            Self::Database(_, DatabaseCommand::Create(_)) => "CREATE DATABASE",
            Self::Database(_, DatabaseCommand::Drop { .. }) => "DROP DATABASE",
            Self::Database(..) => "ALTER DATABASE",
            Self::Truncate(_) => "TRUNCATE TABLE",
            Self::Undrop(_) => "UNDROP TABLE",
            Self::Comment(_) => "COMMENT",
            Self::Access(change) => change.tag(),
            Self::Policy(change) => change.tag(),
            Self::Rule(change) => change.tag(),
            Self::Trigger(change) => change.tag(),
            Self::Function(change) => change.tag(),
            Self::Replication(change) => change.tag(),
        }
    }
}

/// INSERT.
#[derive(Debug, Clone)]
pub struct Insert {
    /// WITH.
    pub with: Option<With>,
    /// The target table.
    pub table: Name,
    /// Its alias.
    pub alias: Option<Ident>,
    /// Columns, if given.
    pub columns: Vec<InsertTarget>,
    /// OVERRIDING.
    pub overriding: Option<Overriding>,
    /// Rows; `None` for DEFAULT VALUES.
    pub source: Option<Box<Query>>,
    /// ON CONFLICT.
    pub on_conflict: Option<OnConflict>,
    /// RETURNING.
    pub returning: ReturningList,
}

/// An item of the column list of INSERT.
#[derive(Debug, Clone)]
pub struct InsertTarget {
    /// The column.
    pub name: Ident,
    /// The subscripts and fields that address a part of it; empty for the whole column.
    pub path: Vec<sqlparser::ast::AccessExpr>,
}

/// OVERRIDING ... VALUE.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overriding {
    /// SYSTEM
    System,
    /// USER
    User,
}

/// ON CONFLICT.
#[derive(Debug, Clone)]
pub struct OnConflict {
    /// The conflict target.
    pub target: Option<ConflictTarget>,
    /// The SET list and WHERE condition of DO UPDATE; `None` for DO NOTHING.
    pub update: Option<(Vec<SetClause>, Option<Expr>)>,
    /// The character position of the clause in the query string, for errors.
    pub position: usize,
}

/// The target of ON CONFLICT.
#[derive(Debug, Clone)]
pub enum ConflictTarget {
    /// Columns or expressions, and a WHERE.
    Columns(Vec<Expr>, Option<Box<Expr>>),
    /// ON CONSTRAINT.
    Constraint(Ident),
}

/// One part of SET.
#[derive(Debug, Clone)]
pub enum SetClause {
    /// `a = expr`
    One(Ident, Expr),
    /// `a[i] = expr`, `a.field = expr`
    Part(Ident, Vec<sqlparser::ast::AccessExpr>, Expr),
    /// `(a, b) = (...)` or `= (SELECT ...)`
    Many(Vec<Ident>, Expr),
}

/// The WHERE clause of UPDATE and DELETE.
#[derive(Debug, Clone)]
pub enum WriteFilter {
    /// A condition.
    Condition(Box<Expr>),
    /// CURRENT OF this cursor.
    CurrentOf(Ident),
}

/// UPDATE.
#[derive(Debug, Clone)]
pub struct Update {
    /// WITH.
    pub with: Option<With>,
    /// The table.
    pub table: Name,
    /// Its alias.
    pub alias: Option<Ident>,
    /// ONLY.
    pub only: bool,
    /// SET.
    pub set: Vec<SetClause>,
    /// FROM.
    pub from: Vec<TableWithJoins>,
    /// WHERE.
    pub filter: Option<WriteFilter>,
    /// RETURNING.
    pub returning: ReturningList,
}

/// DELETE.
#[derive(Debug, Clone)]
pub struct Delete {
    /// WITH.
    pub with: Option<With>,
    /// The table.
    pub table: Name,
    /// Its alias.
    pub alias: Option<Ident>,
    /// ONLY.
    pub only: bool,
    /// USING.
    pub using: Vec<TableWithJoins>,
    /// WHERE.
    pub filter: Option<WriteFilter>,
    /// RETURNING.
    pub returning: ReturningList,
}

/// An isolation level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// READ UNCOMMITTED
    ReadUncommitted,
    /// READ COMMITTED
    ReadCommitted,
    /// REPEATABLE READ
    RepeatableRead,
    /// SERIALIZABLE
    Serializable,
}

/// Modes of a transaction; omitted ones are `None`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TransactionModes {
    /// ISOLATION LEVEL.
    pub isolation: Option<Isolation>,
    /// READ ONLY (true), READ WRITE (false).
    pub read_only: Option<bool>,
    /// DEFERRABLE.
    pub deferrable: Option<bool>,
}

/// SET.
#[derive(Debug, Clone)]
pub struct Set {
    /// The variable, folded.
    pub name: String,
    /// LOCAL.
    pub local: bool,
    /// Values as text, in order; `None` for DEFAULT.
    pub values: Option<Vec<SetValue>>,
}

/// A value of SET.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SetValue {
    /// A word (folded) or quoted identifier.
    Word(String),
    /// A string.
    String(String),
    /// A number.
    Number(String),
    /// The INTERVAL of SET TIME ZONE, as text, and its fields, such as `hour to minute`.
    Interval(String, Option<String>),
}

impl SetValue {
    /// The text.
    pub fn text(&self) -> &str {
        match self {
            Self::Word(s) | Self::String(s) | Self::Number(s) | Self::Interval(s, _) => s,
        }
    }
}

/// PREPARE.
#[derive(Debug, Clone)]
pub struct Prepare {
    /// Its name.
    pub name: String,
    /// Types of the parameters.
    pub types: Vec<DataType>,
    /// The statement.
    pub statement: Statement,
    /// Its text.
    pub text: String,
}

/// EXECUTE.
#[derive(Debug, Clone)]
pub struct Execute {
    /// The prepared statement.
    pub name: String,
    /// Arguments.
    pub args: Vec<Expr>,
}

/// DECLARE CURSOR.
#[derive(Debug, Clone)]
pub struct DeclareCursor {
    /// Its name.
    pub name: String,
    /// BINARY.
    pub binary: bool,
    /// SCROLL (true), NO SCROLL (false).
    pub scroll: Option<bool>,
    /// WITH HOLD.
    pub hold: bool,
    /// The query.
    pub query: Tree<Query>,
    /// Its text.
    pub text: String,
}

/// The direction and count of FETCH.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchDirection {
    /// FORWARD n (negative: backward); `i64::MAX` for ALL, `i64::MIN` for BACKWARD ALL.
    Forward(i64),
    /// ABSOLUTE n, one row.
    Absolute(i64),
    /// RELATIVE n, one row.
    RelativeOne(i64),
}

/// FETCH, MOVE.
#[derive(Debug, Clone)]
pub struct Fetch {
    /// The cursor.
    pub cursor: String,
    /// Direction and count.
    pub direction: FetchDirection,
    /// MOVE.
    pub is_move: bool,
}

/// The table or query of COPY.
#[derive(Debug, Clone)]
pub enum CopySubject {
    /// A table and columns.
    Table(Name, Vec<Ident>),
    /// A query.
    Query(Box<Statement>),
}

/// COPY.
#[derive(Debug, Clone)]
pub struct Copy {
    /// The table or query.
    pub subject: CopySubject,
    /// FROM rather than TO.
    pub from: bool,
    /// The file name or PROGRAM command, which execution rejects; `None` for STDIN and STDOUT.
    pub file: Option<String>,
    /// Options: name (folded) and value.
    pub options: Vec<(String, CopyOption)>,
    /// WHERE.
    pub filter: Option<Expr>,
}

/// A value of an option of COPY.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopyOption {
    /// Without a value.
    On,
    /// A word, string or number.
    Text(String),
    /// A list of columns.
    Columns(Vec<String>),
    /// `*`
    All,
}

/// EXPLAIN.
#[derive(Debug, Clone)]
pub struct Explain {
    /// Options: name (folded) and value.
    pub options: Vec<(String, Option<String>)>,
    /// The statement.
    pub statement: Statement,
}

/// VACUUM or ANALYZE.
#[derive(Debug, Clone)]
pub struct Maintenance {
    /// VACUUM rather than ANALYZE.
    pub is_vacuum: bool,
    /// Options: name (folded) and value.
    pub options: Vec<(String, Option<String>)>,
    /// The tables, each with its list of columns.
    pub tables: Vec<(Name, Vec<Ident>)>,
}

impl Maintenance {
    /// The command tag.
    pub fn command(&self) -> &'static str {
        if self.is_vacuum { "VACUUM" } else { "ANALYZE" }
    }
}

/// DISCARD.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiscardWhat {
    /// ALL
    All,
    /// PLANS
    Plans,
    /// SEQUENCES
    Sequences,
    /// TEMP
    Temp,
}

/// LOCK TABLE.
#[derive(Debug, Clone)]
pub struct LockTable {
    /// The tables, each with true for ONLY.
    pub tables: Vec<(Name, bool)>,
    /// The mode.
    pub mode: pontoon_kv_api::LockMode,
    /// NOWAIT.
    pub nowait: bool,
}

/// RETURNING.
#[derive(Debug, Clone, Default)]
pub struct ReturningList {
    /// Empty without the clause.
    pub items: Vec<SelectItem>,
    /// The names of the row before and after the write, if the list may use them.
    pub rows: [Option<RowAlias>; 2],
}

/// The name of the old or the new row in RETURNING.
#[derive(Debug, Clone)]
pub struct RowAlias {
    pub name: Ident,
    /// `WITH (OLD AS name)` gives it. Otherwise a table or a variable of that name hides the row.
    pub is_declared: bool,
}

impl ReturningList {
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }
}
