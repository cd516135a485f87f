//! The AST of statements that change the catalog, and of SPLIT AT. Names are unresolved.

use serde::{Deserialize, Serialize};
use sqlparser::ast::{DataType, Expr, Ident, Query};

use super::access::RoleName;
use super::inheritance::{BoundClause, PartitionBy, Relink};
use crate::OnCommit;
use crate::statement::{Name, SetValue};
use crate::syntax::clauses::Tree;

/// CREATE TABLE.
#[derive(Debug, Clone)]
pub struct CreateTable {
    /// UNLOGGED.
    pub is_unlogged: bool,
    /// Its name.
    pub name: Name,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// Columns, constraints and LIKE clauses in the order written.
    pub elements: Vec<TableElement>,
    /// The tables of INHERITS, or the one of PARTITION OF.
    pub parents: Vec<Name>,
    /// The bound of PARTITION OF. The columns among `elements` then have no type.
    pub bound: Option<BoundClause>,
    /// The type of OF. The columns among `elements` then have no type.
    pub of_type: Option<Name>,
    /// PARTITION BY.
    pub partition_by: Option<PartitionBy>,
    /// ON COMMIT.
    pub on_commit: Option<OnCommit>,
    /// WITH (fillfactor = ...) and so on.
    pub options: Vec<StorageOption>,
}

/// A storage parameter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageOption {
    /// Its name, with that of its namespace: `toast.autovacuum_enabled`.
    pub name: String,
    /// Its value, if there is one.
    pub value: Option<String>,
}

/// A part of CREATE TABLE.
#[derive(Debug, Clone)]
pub enum TableElement {
    /// A column.
    Column(Box<ColumnDef>),
    /// A table constraint.
    Constraint(Constraint),
    /// LIKE source.
    Like(LikeClause),
    /// `NOT NULL column`, as PostgreSQL 18 writes it for an inherited column, and its name.
    NotNull(Ident, Option<Ident>),
}

/// LIKE source INCLUDING ...
#[derive(Debug, Clone)]
pub struct LikeClause {
    /// The source table.
    pub source: Name,
    /// INCLUDING DEFAULTS.
    pub defaults: bool,
    /// INCLUDING CONSTRAINTS (CHECK).
    pub constraints: bool,
    /// INCLUDING INDEXES.
    pub indexes: bool,
    /// INCLUDING IDENTITY.
    pub identity: bool,
    /// INCLUDING GENERATED.
    pub generated: bool,
    /// INCLUDING COMMENTS.
    pub comments: bool,
    /// INCLUDING STORAGE.
    pub storage: bool,
    /// INCLUDING COMPRESSION.
    pub compression: bool,
    /// INCLUDING STATISTICS.
    pub statistics: bool,
}

/// A column.
#[derive(Debug, Clone)]
pub struct ColumnDef {
    /// Its name.
    pub name: Ident,
    /// Its type; for serial columns the integer type.
    pub ty: DataType,
    /// smallserial, serial, bigserial.
    pub serial: bool,
    /// COLLATE.
    pub collation: Option<Name>,
    /// NOT NULL (true), NULL (false), neither.
    pub not_null: Option<bool>,
    /// The name of the constraint NOT NULL.
    pub not_null_name: Option<Ident>,
    /// DEFAULT.
    pub default: Option<Expr>,
    /// GENERATED ... AS IDENTITY.
    pub identity: Option<IdentityDef>,
    /// GENERATED ALWAYS AS (...) STORED.
    pub generated: Option<Expr>,
    /// It is generated, and not declared STORED.
    pub is_virtual: bool,
    /// PRIMARY KEY, UNIQUE, CHECK, REFERENCES of this column, as table constraints: `UNIQUE (column)`.
    pub constraints: Vec<Constraint>,
}

/// GENERATED ... AS IDENTITY.
#[derive(Debug, Clone)]
pub struct IdentityDef {
    /// ALWAYS rather than BY DEFAULT.
    pub always: bool,
    /// Options of the sequence.
    pub options: SequenceOptions,
}

/// A constraint.
#[derive(Debug, Clone)]
pub struct Constraint {
    /// CONSTRAINT name.
    pub name: Option<Ident>,
    /// Its kind.
    pub kind: ConstraintKind,
    /// NOT VALID: existing rows are not checked.
    pub not_valid: bool,
    /// NOT ENFORCED: no row is checked.
    pub is_unenforced: bool,
    /// NO INHERIT of a check.
    pub no_inherit: bool,
    /// WITH (...) of its index.
    pub options: Vec<StorageOption>,
    /// DEFERRABLE, INITIALLY.
    pub deferral: Deferral,
}

/// What ALTER CONSTRAINT changes.
#[derive(Debug, Clone, Copy)]
pub struct ConstraintChange {
    pub deferral: Option<Deferral>,
    pub is_enforced: Option<bool>,
}

/// FOREIGN KEY or REFERENCES.
#[derive(Debug, Clone)]
pub struct ForeignKeyDef {
    /// The referring columns.
    pub columns: Vec<Ident>,
    /// The referenced table.
    pub parent: Name,
    /// Its columns; empty for its primary key.
    pub parent_columns: Vec<Ident>,
    /// MATCH FULL.
    pub match_full: bool,
    /// ON UPDATE.
    pub on_update: ReferentialAction,
    /// ON DELETE.
    pub on_delete: ReferentialAction,
    /// The columns of ON DELETE SET NULL or SET DEFAULT; empty for all.
    pub delete_sets: Vec<Ident>,
}

/// The kind of a constraint.
#[derive(Debug, Clone)]
pub enum ConstraintKind {
    /// PRIMARY KEY.
    PrimaryKey {
        /// Key columns.
        columns: Vec<Ident>,
        /// INCLUDE.
        include: Vec<Ident>,
    },
    /// UNIQUE.
    Unique {
        /// Key columns.
        columns: Vec<Ident>,
        /// INCLUDE.
        include: Vec<Ident>,
        /// NULLS NOT DISTINCT.
        nulls_not_distinct: bool,
    },
    /// CHECK.
    Check(Box<Expr>),
    /// PRIMARY KEY / UNIQUE USING INDEX.
    UsingIndex {
        /// PRIMARY KEY.
        primary: bool,
        /// The index.
        index: Ident,
    },
    /// FOREIGN KEY.
    ForeignKey(Box<ForeignKeyDef>),
    /// EXCLUDE.
    Exclude(Box<IndexDefinition>),
}

/// REFRESH MATERIALIZED VIEW.
#[derive(Debug, Clone)]
pub struct Refresh {
    /// The view.
    pub name: Name,
    /// CONCURRENTLY.
    pub concurrently: bool,
    /// WITH DATA (the default).
    pub with_data: bool,
}

/// CREATE TABLE AS, SELECT INTO, CREATE MATERIALIZED VIEW.
#[derive(Debug, Clone)]
pub struct CreateTableAs {
    /// UNLOGGED.
    pub is_unlogged: bool,
    /// Its name.
    pub name: Name,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// Column names, if given.
    pub columns: Vec<Ident>,
    /// The query, which may have writes in its WITH, or an EXECUTE.
    pub query: crate::statement::Statement,
    /// WITH DATA (the default).
    pub with_data: bool,
    /// Written as SELECT INTO, which has a different command tag.
    pub select_into: bool,
    /// ON COMMIT.
    pub on_commit: Option<OnCommit>,
    /// The text of the query, for CREATE MATERIALIZED VIEW.
    pub view_text: Option<String>,
    /// WITH (...).
    pub options: Vec<StorageOption>,
}

/// The kind of object that a statement targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectKind {
    /// TABLE
    Table,
    /// VIEW
    View,
    /// MATERIALIZED VIEW
    MaterializedView,
    /// INDEX
    Index,
    /// SEQUENCE
    Sequence,
    /// SCHEMA
    Schema,
    /// A user-defined type.
    Type,
    /// DOMAIN
    Domain,
    /// EXTENSION
    Extension,
    /// COLLATION.
    Collation,
}

/// DROP.
#[derive(Debug, Clone)]
pub struct Drop {
    /// CONCURRENTLY.
    pub concurrently: bool,
    /// The kind of the objects.
    pub kind: ObjectKind,
    /// Their names.
    pub names: Vec<Name>,
    /// IF EXISTS.
    pub if_exists: bool,
    /// CASCADE.
    pub cascade: bool,
}

/// ALTER TABLE.
#[derive(Debug, Clone)]
pub struct AlterTable {
    /// TABLE, VIEW, MATERIALIZED VIEW, INDEX or SEQUENCE.
    pub kind: ObjectKind,
    /// The relation.
    pub name: Name,
    /// ONLY: the actions do not apply to its children.
    pub only: bool,
    /// IF EXISTS.
    pub if_exists: bool,
    /// Actions.
    pub actions: Vec<AlterAction>,
}

/// ALTER TABLE | INDEX ... SPLIT AT and UNSPLIT: adds or removes manual range boundaries at values of the
/// leading key columns.
#[derive(Debug, Clone)]
pub struct AlterSplitPoints {
    /// TABLE, INDEX.
    pub kind: ObjectKind,
    /// The table or index.
    pub name: Name,
    /// IF EXISTS.
    pub if_exists: bool,
    /// The split points.
    pub points: SplitPoints,
}

/// The split points to add or remove.
#[derive(Debug, Clone)]
pub enum SplitPoints {
    /// SPLIT AT: values of the leading key columns, a row for each boundary.
    Split(Tree<Query>),
    /// UNSPLIT AT, likewise.
    Unsplit(Tree<Query>),
    /// UNSPLIT ALL.
    UnsplitAll,
}

/// An action of ALTER TABLE.
#[derive(Debug, Clone)]
pub enum AlterAction {
    /// ADD COLUMN.
    AddColumn {
        /// IF NOT EXISTS.
        if_not_exists: bool,
        /// The column.
        column: Box<ColumnDef>,
    },
    /// DROP COLUMN.
    DropColumn {
        /// The column.
        name: Ident,
        /// IF EXISTS.
        if_exists: bool,
        /// CASCADE.
        cascade: bool,
    },
    /// RENAME TO.
    Rename(Ident),
    /// RENAME COLUMN old TO new.
    RenameColumn(Ident, Ident),
    /// RENAME CONSTRAINT old TO new.
    RenameConstraint(Ident, Ident),
    /// ADD constraint.
    AddConstraint(Constraint),
    /// DROP CONSTRAINT.
    DropConstraint {
        /// The constraint.
        name: Ident,
        /// IF EXISTS.
        if_exists: bool,
        /// CASCADE.
        cascade: bool,
    },
    /// ALTER COLUMN SET DEFAULT.
    SetDefault(Ident, Expr),
    /// ALTER COLUMN DROP DEFAULT.
    DropDefault(Ident),
    /// ALTER COLUMN SET NOT NULL, and the name of the constraint.
    SetNotNull(Ident, Option<Ident>),
    /// ALTER COLUMN DROP NOT NULL.
    DropNotNull(Ident),
    /// ALTER COLUMN TYPE.
    SetType {
        /// The column.
        name: Ident,
        /// The new type.
        ty: DataType,
        /// COLLATE.
        collation: Option<Name>,
        /// USING.
        using: Option<Expr>,
    },
    /// ALTER COLUMN ADD GENERATED AS IDENTITY.
    AddIdentity(Ident, IdentityDef),
    /// ALTER COLUMN of an identity column: SET GENERATED, RESTART, or SET of a sequence option.
    SetIdentity {
        /// The column.
        name: Ident,
        /// SET GENERATED ALWAYS (true) or BY DEFAULT (false).
        always: Option<bool>,
        /// Options of the sequence.
        options: SequenceOptions,
    },
    /// ALTER COLUMN DROP IDENTITY; true with IF EXISTS.
    DropIdentity(Ident, bool),
    /// ALTER COLUMN DROP EXPRESSION; true with IF EXISTS.
    DropExpression(Ident, bool),
    /// OWNER TO.
    Owner(RoleName),
    /// SET SCHEMA.
    SetSchema(Ident),
    /// ALTER CONSTRAINT.
    AlterConstraint(Ident, ConstraintChange),
    /// VALIDATE CONSTRAINT.
    ValidateConstraint(Ident),
    /// ENABLE and DISABLE TRIGGER.
    EnableTriggers(Triggers, super::trigger::TriggerMode),
    /// ENABLE, DISABLE, FORCE or NO FORCE ROW LEVEL SECURITY.
    RowSecurity(super::policy::RowSecurityAction),
    /// ENABLE or DISABLE RULE.
    EnableRule(Ident, super::trigger::TriggerMode),
    /// SET (parameter = value, ...).
    SetOptions(Vec<StorageOption>),
    /// RESET (parameter, ...).
    ResetOptions(Vec<StorageOption>),
    /// Sets a property that is recorded but has no effect in Pontoon, such as CLUSTER ON or SET STATISTICS.
    Tune(super::tuning::Tune),
    /// ATTACH, DETACH, INHERIT or NO INHERIT.
    Relink(Relink),
    /// SET WITHOUT OIDS, or SET LOGGED or UNLOGGED of a sequence.
    Ignored,
}

/// The triggers of a table that ENABLE and DISABLE TRIGGER name.
#[derive(Debug, Clone)]
pub enum Triggers {
    /// ALL: those of foreign keys and deferrable constraints too.
    All,
    /// USER: those of CREATE TRIGGER.
    User,
    /// One trigger, by name.
    Named(Ident),
}

/// CREATE INDEX.
#[derive(Debug, Clone)]
pub struct CreateIndex {
    /// CONCURRENTLY.
    pub concurrently: bool,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// Its name, if given.
    pub name: Option<Ident>,
    /// On which table.
    pub table: Name,
    /// ONLY: its partitions get no index.
    pub only: bool,
    /// The index.
    pub definition: IndexDefinition,
}

/// An index, as CREATE INDEX or an exclusion constraint defines it.
#[derive(Debug, Clone, Default)]
pub struct IndexDefinition {
    /// UNIQUE.
    pub unique: bool,
    /// For an exclusion constraint, the operator after WITH of each key.
    pub exclusion: Vec<String>,
    /// The key WITHOUT OVERLAPS that the exclusion constraint stands for.
    pub temporal: Option<TemporalKey>,
    /// USING ("btree").
    pub method: Option<String>,
    /// Key columns or expressions.
    pub columns: Vec<IndexElement>,
    /// INCLUDE.
    pub include: Vec<Ident>,
    /// NULLS NOT DISTINCT.
    pub nulls_not_distinct: bool,
    /// WITH (...).
    pub options: Vec<StorageOption>,
    /// WHERE.
    pub filter: Option<Expr>,
}

/// The kind of a key whose last column is WITHOUT OVERLAPS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum TemporalKey {
    Primary,
    Unique,
}

/// A key of an index.
#[derive(Debug, Clone)]
pub struct IndexElement {
    /// The key expression; an identifier for a plain column.
    pub expr: Expr,
    /// Operator class.
    pub class: Option<Name>,
    /// Its parameters.
    pub class_options: Vec<StorageOption>,
    /// DESC.
    pub descending: bool,
    /// NULLS FIRST / LAST.
    pub nulls_first: Option<bool>,
}

/// Options of CREATE and ALTER SEQUENCE; omitted ones are `None`.
#[derive(Debug, Clone, Default)]
pub struct SequenceOptions {
    /// AS type.
    pub ty: Option<DataType>,
    /// START.
    pub start: Option<i64>,
    /// RESTART: `Some(None)` without a value.
    pub restart: Option<Option<i64>>,
    /// INCREMENT.
    pub increment: Option<i64>,
    /// MINVALUE; `Some(None)` for NO MINVALUE.
    pub min: Option<Option<i64>>,
    /// MAXVALUE; `Some(None)` for NO MAXVALUE.
    pub max: Option<Option<i64>>,
    /// CACHE.
    pub cache: Option<i64>,
    /// CYCLE.
    pub cycle: Option<bool>,
    /// UNLOGGED or LOGGED.
    pub is_unlogged: Option<bool>,
    /// OWNED BY table.column; `Some(None)` for NONE.
    pub owned_by: Option<Option<Name>>,
    /// SEQUENCE NAME (identity columns).
    pub name: Option<Name>,
}

/// CREATE SEQUENCE.
#[derive(Debug, Clone)]
pub struct CreateSequence {
    /// Its name.
    pub name: Name,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// Options.
    pub options: SequenceOptions,
}

/// ALTER SEQUENCE.
#[derive(Debug, Clone)]
pub struct AlterSequence {
    /// The sequence.
    pub name: Name,
    /// IF EXISTS.
    pub if_exists: bool,
    /// Options.
    pub options: SequenceOptions,
}

/// CREATE VIEW.
#[derive(Debug, Clone)]
pub struct CreateView {
    /// Its name.
    pub name: Name,
    /// OR REPLACE.
    pub replace: bool,
    /// Column names, if given.
    pub columns: Vec<Ident>,
    /// WITH (...), and WITH CHECK OPTION as `check_option`.
    pub options: Vec<StorageOption>,
    /// The query.
    pub query: Tree<Query>,
    /// Its text as written.
    pub query_text: String,
}

/// CREATE SCHEMA.
#[derive(Debug, Clone)]
pub struct CreateSchema {
    /// Its name; `None` for that of its owner.
    pub name: Option<String>,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// AUTHORIZATION.
    pub owner: Option<RoleName>,
    /// The tables, views, indexes and sequences that are created in it.
    pub elements: Vec<crate::statement::SchemaChange>,
}

/// TRUNCATE.
#[derive(Debug, Clone)]
pub struct Truncate {
    /// Which tables, each with true for ONLY.
    pub tables: Vec<(Name, bool)>,
    /// RESTART IDENTITY.
    pub restart_identity: bool,
    /// CASCADE.
    pub cascade: bool,
}

/// The object of COMMENT ON.
#[derive(Debug, Clone)]
pub enum CommentTarget {
    /// A relation, schema or type.
    Object(ObjectKind, Name),
    /// COLUMN table.column.
    Column(Name),
    /// CONSTRAINT name ON table.
    Constraint(Ident, Name),
    /// CONSTRAINT name ON DOMAIN domain.
    DomainCheck(Ident, Name),
    /// POLICY name ON table.
    Policy(Ident, Name),
    /// RULE name ON table.
    Rule(Ident, Name),
    /// A trigger of a relation.
    Trigger(Ident, Name),
    /// FUNCTION.
    Function(super::function::FunctionSignature),
    /// DATABASE.
    Database(String),
}

/// COMMENT ON.
#[derive(Debug, Clone)]
pub struct Comment {
    /// The object.
    pub target: CommentTarget,
    /// The text; `None` removes it.
    pub text: Option<String>,
}

/// A command on a database.
#[derive(Debug, Clone)]
pub enum DatabaseCommand {
    /// CREATE DATABASE.
    Create(Vec<DatabaseOption>),
    /// ALTER DATABASE with options.
    Alter(Vec<DatabaseOption>),
    /// RENAME TO.
    Rename(String),
    /// OWNER TO.
    Owner(RoleName),
    /// SET a variable; without values, RESET it.
    Set(String, Option<Vec<SetValue>>),
    /// RESET ALL.
    ResetAll,
    /// DROP DATABASE.
    Drop {
        /// IF EXISTS.
        if_exists: bool,
        /// WITH (FORCE).
        force: bool,
    },
}

/// An option of CREATE or ALTER DATABASE.
#[derive(Debug, Clone)]
pub struct DatabaseOption {
    /// Its name, folded.
    pub name: String,
    /// `None` for DEFAULT.
    pub value: Option<String>,
    /// Its character position in the query string, for errors.
    pub position: usize,
}

/// When a constraint is checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deferral {
    /// NOT DEFERRABLE.
    #[default]
    Never,
    /// DEFERRABLE INITIALLY IMMEDIATE.
    InitiallyImmediate,
    /// DEFERRABLE INITIALLY DEFERRED.
    InitiallyDeferred,
}

impl Deferral {
    /// Whether SET CONSTRAINTS applies.
    pub fn is_deferrable(self) -> bool {
        self != Self::Never
    }
}

/// The action on referencing (child) rows when the referenced (parent) row is deleted or its key changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReferentialAction {
    /// Fails, unless another parent row has the key when the constraint is checked.
    #[default]
    NoAction,
    /// Fails at the end of the statement.
    Restrict,
    /// Deletes the child rows or updates their key.
    Cascade,
    /// Sets the referencing columns to NULL.
    SetNull,
    /// Sets the referencing columns to their defaults.
    SetDefault,
}

impl ReferentialAction {
    /// Whether it writes the child table.
    pub fn writes(self) -> bool {
        !matches!(self, Self::NoAction | Self::Restrict)
    }

    /// As SQL spells it.
    pub fn words(self) -> &'static str {
        match self {
            Self::NoAction => "NO ACTION",
            Self::Restrict => "RESTRICT",
            Self::Cascade => "CASCADE",
            Self::SetNull => "SET NULL",
            Self::SetDefault => "SET DEFAULT",
        }
    }
}

impl ColumnDef {
    /// A column without clauses.
    pub fn plain(name: Ident, ty: DataType) -> Self {
        Self {
            name,
            ty,
            serial: false,
            collation: None,
            not_null: None,
            not_null_name: None,
            default: None,
            identity: None,
            generated: None,
            is_virtual: false,
            constraints: Vec::new(),
        }
    }
}
