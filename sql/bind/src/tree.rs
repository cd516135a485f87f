//! The bound tree: a statement with all names resolved.
//!
//! Relational operators with scalar expressions. Every column that an operator produces has an id ([`ColId`])
//! that is unique within the statement, so a tree can be rearranged freely and the lowering to DataFusion
//! names columns `c<id>`. A correlated reference is an [`Expr::Column`] whose id the operators below do not
//! produce.
//!
//! A column's *position* (in the descriptor) is its index in `TableDesc::columns`. The *tree* of a table is the
//! table with its partitions or inheriting tables; a row of the tree has the table's columns, then `tableoid`,
//! then the columns that only its descendants have.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_types::defined::user_function::UserCallee;
use pontoon_types::io::serialize;
use pontoon_types::order::elements::ElementSetCache;
use pontoon_types::registry::{Comparison, Function};
use pontoon_types::{Datum, Oid, PgType, RowNames};
use serde::{Deserialize, Serialize};

use crate::definitions::index::BoundIndex;
use crate::queries::table_tree::TableTree;

pub use crate::expressions::collation::Derivation;
pub use crate::routines::callee::Callee;
pub use crate::writes::write::RowTests;

/// Id of a column within one statement.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ColId(pub u32);

/// Id of a subquery within one statement. Copies of a subquery share the id and are evaluated once per row.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SubqueryId(pub u32);

/// A column that an operator produces.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Column {
    /// Its id.
    pub id: ColId,
    /// PostgreSQL's name for it (for messages and outputs; not unique).
    pub name: Arc<str>,
    /// Its type.
    pub ty: PgType,
    /// Its collation, which only the binder needs.
    #[serde(skip)]
    pub collation: Derivation,
}

/// The method of a cast.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum CastKind {
    /// By a function of pg_cast.
    Function(#[serde(with = "serialize::function")] &'static Function),
    /// Binary-coercible: the representation is unchanged.
    Binary,
    /// I/O conversion through the text form.
    InOut,
    /// Applies the type modifier of the target (length of varchar, scale of numeric, ...).
    Typmod,
    /// Element by element.
    Array(Box<CastKind>),
    /// Tests the constraints of a domain. Unlike other casts, it can fail for NULL.
    #[serde(skip)]
    Domain(Arc<crate::expressions::domain::BoundDomain>),
    /// Gives a composite type to a row whose fields have the types of its attributes.
    #[serde(skip)]
    Row,
    /// Gives a collation to the value, which stays as it is.
    #[serde(skip)]
    Collate(Derivation),
}

/// A scalar expression. All variants but `Subquery` and `UserCall` can be serialized for other nodes of the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Expr {
    /// A constant.
    Const(Datum, PgType),
    /// A parameter by index: 0 is `$1`.
    Param(usize, PgType),
    /// A column, of this query or an enclosing one.
    Column(ColId, PgType),
    /// A call of a scalar function or operator.
    Call {
        /// The function.
        #[serde(with = "serialize::function")]
        function: &'static Function,
        /// Arguments, already cast to the declared types. Variadic ones are expanded.
        args: Vec<Expr>,
        /// The result type, polymorphism resolved.
        ty: PgType,
        /// The comparison that an operator stands for.
        comparison: Option<Comparison>,
    },
    /// A cast.
    Cast {
        /// The operand.
        arg: Box<Expr>,
        /// The cast method.
        kind: CastKind,
        /// The target type.
        ty: PgType,
        /// Written by the user (truncates varchar) rather than by assignment (checks it).
        explicit: bool,
    },
    /// All true.
    And(Vec<Expr>),
    /// Any true.
    Or(Vec<Expr>),
    /// Not.
    Not(Box<Expr>),
    /// IS `[NOT]` NULL; for records: all fields.
    IsNull {
        /// The operand.
        arg: Box<Expr>,
        /// IS NOT NULL.
        negated: bool,
    },
    /// IS `[NOT]` TRUE / FALSE / UNKNOWN (`None`).
    IsBool {
        /// The operand.
        arg: Box<Expr>,
        /// The truth value tested for.
        value: Option<bool>,
        /// IS NOT.
        negated: bool,
    },
    /// IS `[NOT]` DISTINCT FROM, on operands cast to the argument types of `equals`.
    IsDistinct {
        /// Left.
        left: Box<Expr>,
        /// Right.
        right: Box<Expr>,
        /// The equality function.
        #[serde(with = "serialize::function")]
        equals: &'static Function,
        /// IS NOT DISTINCT FROM.
        negated: bool,
    },
    /// CASE WHEN; `CASE x WHEN` is bound to comparisons.
    Case {
        /// Conditions and results.
        whens: Vec<(Expr, Expr)>,
        /// ELSE, NULL if missing.
        otherwise: Option<Box<Expr>>,
        /// Type of all results.
        ty: PgType,
    },
    /// COALESCE.
    Coalesce(Vec<Expr>, PgType),
    /// GREATEST / LEAST, by this `<` function.
    Extreme {
        /// Operands of one type.
        args: Vec<Expr>,
        /// The `<` of that type.
        #[serde(with = "serialize::function")]
        less: &'static Function,
        /// GREATEST.
        greatest: bool,
        /// The type.
        ty: PgType,
    },
    /// `left op ANY|ALL (array)`; IN lists whose items have a common type are bound to it with
    /// [`Expr::Array`] on the right.
    ArrayCompare {
        /// Left operand.
        left: Box<Expr>,
        /// The operator's function (element on the right).
        #[serde(with = "serialize::function")]
        function: &'static Function,
        /// The comparison that the operator implements.
        comparison: Option<Comparison>,
        /// The array.
        array: Box<Expr>,
        /// ALL instead of ANY.
        all: bool,
        /// Lookup cache of the array's elements.
        #[serde(skip)]
        elements: ElementSetCache,
    },
    /// ARRAY[...] with elements of one type.
    Array {
        /// Elements (arrays themselves for more dimensions).
        items: Vec<Expr>,
        /// The array type.
        ty: PgType,
    },
    /// `array[i]`, `array[i:j]`.
    Subscript {
        /// The array.
        array: Box<Expr>,
        /// Lower and upper bound; for plain subscripts only the second.
        bounds: Vec<(Option<Expr>, Option<Expr>)>,
        /// Slice syntax.
        slice: bool,
        /// Type of the result.
        ty: PgType,
    },
    /// ROW(...), or the row of a table with the names of its columns.
    Row(Vec<Expr>, Option<RowNames>),
    /// `(record).field`, by position.
    Field {
        /// The record.
        record: Box<Expr>,
        /// Position from 0.
        index: usize,
        /// Type of the field.
        ty: PgType,
    },
    /// A subquery as a value.
    #[serde(skip)]
    Subquery(Box<Subquery>),
    /// A call of a user-defined function or operator, which the session runs.
    #[serde(skip)]
    UserCall {
        /// The function.
        callee: Arc<UserCallee>,
        /// One argument for each input parameter.
        args: Vec<Expr>,
        /// The result type, without its domain.
        ty: PgType,
    },
}

/// A subquery within an expression.
#[derive(Clone, Debug)]
pub struct Subquery {
    /// Its id.
    pub id: SubqueryId,
    /// The query.
    pub rel: Rel,
    /// Its output columns, in order.
    pub columns: Vec<Column>,
    /// How its result is used.
    pub kind: SubqueryKind,
    /// Type of the value.
    pub ty: PgType,
}

/// How the result of a subquery is used.
#[derive(Clone, Debug)]
pub enum SubqueryKind {
    /// Its one value, a record if there are several columns; NULL without a row, error 21000 with two.
    Scalar,
    /// Whether there is a row.
    Exists,
    /// `left op ANY|ALL (subquery)`, row-wise for several columns. IN is `= ANY`; NOT IN is `<> ALL` for one
    /// column, and a negated `= ANY` for several.
    Compare {
        /// Left operands, as many as `columns`.
        left: Vec<Expr>,
        /// One operator function for each column.
        functions: Vec<&'static Function>,
        /// The comparison that the operator implements.
        comparison: Comparison,
        /// ALL.
        all: bool,
    },
    /// ARRAY(subquery).
    Array,
    /// A synthetic subquery: the body of a user-defined function, or a volatile operand that is used more than
    /// once. Its copies share one value per row.
    PerRow,
}

/// A key of ORDER BY.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SortKey {
    /// The sort expression.
    pub expr: Expr,
    /// DESC.
    pub descending: bool,
    /// NULLs first (PostgreSQL's default: with DESC).
    pub nulls_first: bool,
}

/// An aggregate call.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AggCall {
    /// The aggregate.
    pub function: Callee,
    /// Arguments (none: `count(*)`).
    pub args: Vec<Expr>,
    /// DISTINCT.
    pub distinct: bool,
    /// ORDER BY within the call (also WITHIN GROUP).
    pub order: Vec<SortKey>,
    /// FILTER.
    pub filter: Option<Expr>,
    /// Type of the result.
    pub ty: PgType,
}

/// A window frame bound.
#[derive(Clone, Debug)]
pub enum FrameBound {
    /// UNBOUNDED PRECEDING
    UnboundedPreceding,
    /// n PRECEDING
    Preceding(Expr),
    /// CURRENT ROW
    CurrentRow,
    /// n FOLLOWING
    Following(Expr),
    /// UNBOUNDED FOLLOWING
    UnboundedFollowing,
}

/// Unit of a window frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FrameUnit {
    /// ROWS
    Rows,
    /// RANGE
    Range,
    /// GROUPS
    Groups,
}

/// A call with OVER.
#[derive(Clone, Debug)]
pub struct WindowCall {
    /// A window function or an aggregate.
    pub function: Callee,
    /// Arguments.
    pub args: Vec<Expr>,
    /// FILTER (aggregates only).
    pub filter: Option<Expr>,
    /// PARTITION BY.
    pub partition: Vec<Expr>,
    /// ORDER BY.
    pub order: Vec<SortKey>,
    /// Unit and bounds; `None`: PostgreSQL's default frame.
    pub frame: Option<(FrameUnit, FrameBound, FrameBound)>,
    /// EXCLUDE of the frame.
    pub exclusion: Option<pontoon_parse::Exclusion>,
    /// Type of the result.
    pub ty: PgType,
}

/// Kind of a join.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JoinKind {
    /// INNER, CROSS
    Inner,
    /// LEFT
    Left,
    /// RIGHT
    Right,
    /// FULL
    Full,
}

/// A set operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SetOp {
    /// UNION
    Union,
    /// INTERSECT
    Intersect,
    /// EXCEPT
    Except,
}

/// A relational operator.
#[derive(Clone, Debug)]
pub enum Rel {
    /// One row without columns.
    Unit,
    /// A stored table. `columns` are the live (not dropped) columns that the query may use, by
    /// position in [`TableDesc::columns`]; for writes and row locks also the hidden row id, which is the
    /// key of a table created without a primary key.
    Scan {
        /// The table.
        table: Arc<TableDesc>,
        /// Position in the descriptor and the column.
        columns: Vec<(usize, Column)>,
        /// The table's partial, expression and inverted indexes.
        indexes: Vec<Arc<BoundIndex>>,
        /// The statement's name for the table, if it has given one.
        alias: Option<Arc<str>>,
    },
    /// A stored table with its partitions or inheriting tables.
    TreeScan {
        /// The tables.
        tree: Arc<TableTree>,
        /// Position in a row of the tree, and the column.
        columns: Vec<(usize, Column)>,
        /// The statement's name for the table, if it has given one.
        alias: Option<Arc<str>>,
    },
    /// A catalog view computed from the catalog snapshot (pg_catalog, information_schema).
    Virtual {
        /// The view's definition.
        table: &'static pontoon_catalog::virtual_tables::VirtualTable,
        /// Position in its columns and the column.
        columns: Vec<(usize, Column)>,
    },
    /// Rows of expressions.
    Values {
        /// The rows.
        rows: Vec<Vec<Expr>>,
        /// Their columns.
        columns: Vec<Column>,
    },
    /// A set-returning function in FROM (arguments may be correlated: LATERAL).
    FunctionScan {
        /// The function.
        function: Callee,
        /// Its arguments.
        args: Vec<Expr>,
        /// Columns of the result.
        columns: Vec<Column>,
        /// WITH ORDINALITY: the extra int8 column.
        ordinality: Option<Column>,
    },
    /// Computes columns; only the listed ones are output.
    Project {
        /// Input.
        input: Box<Rel>,
        /// Expressions and the columns that they make.
        exprs: Vec<(Expr, Column)>,
    },
    /// Set-returning functions in the select list: the input columns repeat for each result row.
    ProjectSet {
        /// Input.
        input: Box<Rel>,
        /// Function, arguments, column.
        sets: Vec<(Callee, Vec<Expr>, Column)>,
    },
    /// Rows for which the predicate is true.
    Filter {
        /// Input.
        input: Box<Rel>,
        /// Predicate.
        predicate: Expr,
    },
    /// The rows of the input. An expression above it that could reveal a value, as by an error, is evaluated for
    /// no other rows.
    Barrier {
        /// Input.
        input: Box<Rel>,
    },
    /// A join; outputs the columns of both sides.
    Join {
        /// Kind.
        kind: JoinKind,
        /// Left input.
        left: Box<Rel>,
        /// Right input.
        right: Box<Rel>,
        /// The condition; `None` matches every pair of rows.
        on: Option<Expr>,
        /// The right side refers to columns of the left.
        lateral: bool,
    },
    /// Grouping; outputs only keys and aggregates.
    Aggregate {
        /// Input.
        input: Box<Rel>,
        /// Keys.
        keys: Vec<(Expr, Column)>,
        /// Grouping sets as positions in `keys`; `None`: one set of all.
        sets: Option<Vec<Vec<usize>>>,
        /// GROUPING(...) calls: positions in `keys`, column.
        grouping: Vec<(Vec<usize>, Column)>,
        /// Aggregates.
        calls: Vec<(AggCall, Column)>,
    },
    /// Window functions; also outputs the input columns.
    Window {
        /// Input.
        input: Box<Rel>,
        /// Calls.
        calls: Vec<(WindowCall, Column)>,
    },
    /// Distinct rows (`on` empty) or the first row for each value of `on` in the input's order.
    Distinct {
        /// Input.
        input: Box<Rel>,
        /// DISTINCT ON.
        on: Vec<Expr>,
    },
    /// ORDER BY.
    Sort {
        /// Input.
        input: Box<Rel>,
        /// Keys.
        keys: Vec<SortKey>,
    },
    /// LIMIT and OFFSET, as int8 expressions without columns of the input.
    Limit {
        /// Input.
        input: Box<Rel>,
        /// LIMIT.
        limit: Option<Expr>,
        /// OFFSET.
        offset: Option<Expr>,
        /// FETCH ... WITH TIES, by the sort keys of the input.
        with_ties: Option<Vec<SortKey>>,
    },
    /// FOR UPDATE and other locking clauses: locks its input rows. Placed above the query's LIMIT.
    Lock {
        /// Input.
        input: Box<Rel>,
        /// One for each locking clause and table that it covers.
        locks: Vec<RowLock>,
    },
    /// UNION and family; inputs have the same number and types of columns, by position.
    SetOp {
        /// The operation.
        op: SetOp,
        /// ALL.
        all: bool,
        /// Left input.
        left: Box<Rel>,
        /// Right input.
        right: Box<Rel>,
        /// The columns of the result.
        columns: Vec<Column>,
    },
    /// A common table expression that is used more than once, recursive, volatile or MATERIALIZED: binds
    /// `cte` for [`Rel::CteRef`] in `body`.
    With {
        /// Id of the CTE within the statement.
        cte: u32,
        /// Its query; for a recursive one the non-recursive part.
        query: Box<Rel>,
        /// The recursive part (refers to itself by [`Rel::CteRef`]), and whether UNION ALL.
        recursive: Option<(Box<Rel>, bool)>,
        /// Columns of the query in order.
        columns: Vec<Column>,
        /// The query that references it.
        body: Box<Rel>,
        /// The name of the CTE.
        name: Arc<str>,
    },
    /// A reference to a CTE, with its own column ids.
    CteRef {
        /// Id of the CTE.
        cte: u32,
        /// Columns.
        columns: Vec<Column>,
    },
}

/// A column of the result that a client sees.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OutputColumn {
    /// PostgreSQL's name.
    pub name: Arc<str>,
    /// Type.
    pub ty: PgType,
    /// The source table column, if any: table OID and attnum.
    pub origin: Option<(Oid, i16)>,
    /// The domain that is its type, if any.
    pub domain: Option<Oid>,
    /// Its collation, for a table or view that is created from the query.
    pub collation: Derivation,
}

/// A query with its outputs.
#[derive(Clone, Debug)]
pub struct BoundQuery {
    /// The operators.
    pub rel: Rel,
    /// The output columns of `rel`, in order.
    pub columns: Vec<Column>,
    /// Their description for the client.
    pub output: Arc<[OutputColumn]>,
    /// Whether the query has a [`Rel::Lock`], perhaps in a subquery.
    pub takes_locks: bool,
}

/// FOR UPDATE / NO KEY UPDATE / SHARE / KEY SHARE on a table of the query.
#[derive(Clone, Debug)]
pub struct RowLock {
    /// The scan's table.
    pub table: Arc<TableDesc>,
    /// The tree below `table`, if the scan reads it.
    pub tree: Option<Arc<TableTree>>,
    /// The columns that make the row's key, in key order; for a tree, those of its `key_positions`.
    pub key: Vec<Expr>,
    /// Strength.
    pub strength: pontoon_kv::LockStrength,
    /// NOWAIT, SKIP LOCKED.
    pub wait: pontoon_kv::LockWait,
}

/// RETURNING: expressions over the input columns and the written row.
#[derive(Clone, Debug)]
pub struct Returning {
    /// Expressions without subqueries.
    pub exprs: Vec<Expr>,
    /// Their description for the client.
    pub output: Arc<[OutputColumn]>,
}

/// INSERT.
#[derive(Clone, Debug)]
pub struct BoundInsert {
    /// The target table.
    pub table: Arc<TableDesc>,
    /// Produces one column for each live column of the table, in the order of
    /// [`TableDesc::columns`], defaults filled in and cast to the column's type. A generated column is NULL.
    pub source: Rel,
    /// The columns of `source`, each with its position in the descriptor.
    pub columns: Vec<(usize, Column)>,
    /// For a partitioned table: the column that stands for the partition's OID in RETURNING.
    pub table_oid: Option<Column>,
    /// With ON CONFLICT: the column that tells RETURNING whether a row was updated rather than inserted.
    pub existed: Option<Column>,
    /// The columns that stand in RETURNING for the row that ON CONFLICT has updated, by position.
    pub previous: Vec<(usize, Column)>,
    /// For a table without a primary key: the hidden row id in RETURNING, by position.
    pub row_id: Option<(usize, Column)>,
    /// ON CONFLICT.
    pub on_conflict: Option<OnConflict>,
    /// RETURNING, over `columns` (the row as inserted, or as updated by ON CONFLICT).
    pub returning: Option<Returning>,
    /// The tests of its new rows.
    pub tests: RowTests,
}

/// ON CONFLICT.
#[derive(Clone, Debug)]
pub struct OnConflict {
    /// The arbiter indexes; empty for any unique index (DO NOTHING only).
    pub arbiters: Vec<Arc<IndexDesc>>,
    /// DO UPDATE; `None`: DO NOTHING.
    pub update: Option<ConflictUpdate>,
}

/// DO UPDATE SET.
#[derive(Clone, Debug)]
pub struct ConflictUpdate {
    /// The columns of the existing row, each with its position in the descriptor.
    pub existing: Vec<(usize, Column)>,
    /// Position and new value, over `existing` and the insert's `columns` (EXCLUDED).
    pub set: Vec<(usize, Expr)>,
    /// WHERE.
    pub filter: Option<Expr>,
    /// The tests of the updated row.
    pub tests: RowTests,
}

/// UPDATE.
#[derive(Clone, Debug)]
pub struct BoundUpdate {
    /// The table.
    pub table: Arc<TableDesc>,
    /// The tree below `table`, if it is updated too. All positions are then those in a row of the tree.
    pub tree: Option<Arc<TableTree>>,
    /// Produces the old row and the new values (and what RETURNING needs of other tables). A row
    /// that a join produces twice is updated once.
    pub source: Rel,
    /// The old row: every live column (and the hidden row id), by position in the descriptor.
    pub old: Vec<(usize, Column)>,
    /// New values, by position.
    pub set: Vec<(usize, Column)>,
    /// RETURNING, over the columns of `source`, where the columns of `returning_row` stand for
    /// the new row.
    pub returning: Option<Returning>,
    /// Columns that stand for the new row in RETURNING, by position.
    pub returning_row: Vec<(usize, Column)>,
    /// The tests of its new rows.
    pub tests: RowTests,
}

/// DELETE.
#[derive(Clone, Debug)]
pub struct BoundDelete {
    /// The table.
    pub table: Arc<TableDesc>,
    /// The tree below `table`, if its rows are deleted too. All positions are then those in a row of the tree.
    pub tree: Option<Arc<TableTree>>,
    /// Produces the old row (and what RETURNING needs of other tables).
    pub source: Rel,
    /// The old row: every live column (and the hidden row id), by position in the descriptor.
    pub old: Vec<(usize, Column)>,
    /// RETURNING, over the columns of `source`.
    pub returning: Option<Returning>,
}

/// A statement that reads or writes rows.
#[derive(Clone, Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "a statement has one, behind an `Arc`"
)]
pub enum BoundStatement {
    /// SELECT, VALUES, TABLE.
    Query(BoundQuery),
    /// INSERT.
    Insert(BoundInsert),
    /// UPDATE.
    Update(BoundUpdate),
    /// DELETE.
    Delete(BoundDelete),
    /// A statement that runs as several of the above.
    Steps(crate::writes::steps::BoundSteps),
}

impl Expr {
    /// Type of the value.
    pub fn ty(&self) -> PgType {
        match self {
            Self::Const(_, ty)
            | Self::Param(_, ty)
            | Self::Column(_, ty)
            | Self::Call { ty, .. }
            | Self::UserCall { ty, .. }
            | Self::Cast { ty, .. }
            | Self::Case { ty, .. }
            | Self::Coalesce(_, ty)
            | Self::Extreme { ty, .. }
            | Self::Array { ty, .. }
            | Self::Subscript { ty, .. }
            | Self::Field { ty, .. } => *ty,
            Self::Subquery(s) => s.ty,
            Self::Row(..) => PgType::new(Oid::RECORD),
            Self::And(_)
            | Self::Or(_)
            | Self::Not(_)
            | Self::IsNull { .. }
            | Self::IsBool { .. }
            | Self::IsDistinct { .. }
            | Self::ArrayCompare { .. } => PgType::new(Oid::BOOL),
        }
    }

    /// Calls `f` for each direct operand (not into subqueries' relations).
    pub fn for_each_child<'a>(&'a self, f: &mut dyn FnMut(&'a Self)) {
        crate::analysis::walk::children(self, f);
    }

    /// The columns that it uses outside of subqueries.
    pub fn columns(&self) -> BTreeSet<ColId> {
        fn walk(e: &Expr, out: &mut BTreeSet<ColId>) {
            if let Expr::Column(id, _) = e {
                out.insert(*id);
            }
            e.for_each_child(&mut |c| walk(c, out));
        }
        let mut out = BTreeSet::new();
        walk(self, &mut out);
        out
    }

    /// Whether it has a subquery anywhere.
    pub fn has_subquery(&self) -> bool {
        if matches!(self, Self::Subquery(_)) {
            return true;
        }
        let mut found = false;
        self.for_each_child(&mut |c| found |= c.has_subquery());
        found
    }
}

impl Rel {
    /// Gives a scan its alias.
    pub(crate) fn set_alias(&mut self, name: &str) {
        if let Self::Scan { alias, .. } | Self::TreeScan { alias, .. } = self {
            *alias = Some(name.into());
        }
    }

    /// Calls `f` for each column that the operator itself defines rather than passes on.
    pub fn for_each_produced(&self, f: &mut dyn FnMut(&Column)) {
        match self {
            Self::Unit
            | Self::Filter { .. }
            | Self::Barrier { .. }
            | Self::Join { .. }
            | Self::Distinct { .. }
            | Self::Sort { .. }
            | Self::Limit { .. }
            | Self::Lock { .. } => {}
            Self::Scan { columns, .. }
            | Self::TreeScan { columns, .. }
            | Self::Virtual { columns, .. } => {
                columns.iter().for_each(|(_, c)| f(c));
            }
            Self::Values { columns, .. }
            | Self::SetOp { columns, .. }
            | Self::With { columns, .. }
            | Self::CteRef { columns, .. } => columns.iter().for_each(f),
            Self::FunctionScan {
                columns,
                ordinality,
                ..
            } => columns.iter().chain(ordinality).for_each(f),
            Self::Project { exprs, .. } => exprs.iter().for_each(|(_, c)| f(c)),
            Self::ProjectSet { sets, .. } => sets.iter().for_each(|(_, _, c)| f(c)),
            Self::Aggregate {
                keys,
                grouping,
                calls,
                ..
            } => {
                keys.iter().for_each(|(_, c)| f(c));
                grouping.iter().for_each(|(_, c)| f(c));
                calls.iter().for_each(|(_, c)| f(c));
            }
            Self::Window { calls, .. } => calls.iter().for_each(|(_, c)| f(c)),
        }
    }

    /// Its output columns, in order, including those that it passes on from its inputs.
    pub fn output(&self) -> Vec<Column> {
        let without_positions =
            |v: &[(usize, Column)]| v.iter().map(|(_, c)| c.clone()).collect::<Vec<_>>();
        match self {
            Self::Unit => Vec::new(),
            Self::Scan { columns, .. }
            | Self::TreeScan { columns, .. }
            | Self::Virtual { columns, .. } => without_positions(columns),
            Self::Values { columns, .. }
            | Self::SetOp { columns, .. }
            | Self::CteRef { columns, .. } => columns.clone(),
            Self::FunctionScan {
                columns,
                ordinality,
                ..
            } => columns.iter().chain(ordinality).cloned().collect(),
            Self::Project { exprs, .. } => exprs.iter().map(|(_, c)| c.clone()).collect(),
            Self::ProjectSet { input, sets } => {
                let mut out = input.output();
                out.extend(sets.iter().map(|(_, _, c)| c.clone()));
                out
            }
            Self::Filter { input, .. }
            | Self::Barrier { input }
            | Self::Distinct { input, .. }
            | Self::Sort { input, .. }
            | Self::Limit { input, .. }
            | Self::Lock { input, .. } => input.output(),
            Self::Join { left, right, .. } => {
                let mut out = left.output();
                out.extend(right.output());
                out
            }
            Self::Aggregate {
                keys,
                grouping,
                calls,
                ..
            } => keys
                .iter()
                .map(|(_, c)| c.clone())
                .chain(grouping.iter().map(|(_, c)| c.clone()))
                .chain(calls.iter().map(|(_, c)| c.clone()))
                .collect(),
            Self::Window { input, calls } => {
                let mut out = input.output();
                out.extend(calls.iter().map(|(_, c)| c.clone()));
                out
            }
            Self::With { body, .. } => body.output(),
        }
    }
}
