//! The operators of a plan. No logic.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use pontoon_bind::tree::{
    AggCall, Callee, ColId, Column, Expr, RowLock, SetOp, SortKey, SubqueryId, WindowCall,
};
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::listing::KeyKind;
use pontoon_catalog::table::entry::EntryDecoder;
use pontoon_catalog::virtual_tables::VirtualTable;
use pontoon_kv::Span;
use pontoon_types::terms::{QueryFn, TermQuery};
use serde::{Deserialize, Serialize};

/// An operator with its inputs.
#[derive(Debug)]
pub struct Plan {
    /// The operator.
    pub op: Op,
    /// The columns that it produces, in order.
    pub columns: Vec<Column>,
    /// Estimated row count.
    pub rows: f64,
    /// Estimated time, with that of its inputs.
    pub cost: Cost,
    /// Unique in the process for an operator that the planner has made, and 0 for any other.
    pub id: u64,
    /// The plans of the subqueries in its own expressions.
    pub subplans: Vec<Arc<SubPlan>>,
    /// Its calls alternate with those of its inputs, so the row engine runs it on one row at a time.
    pub is_interleaved: bool,
    /// The engine that runs it.
    pub engine: Engine,
}

/// The engine of an operator, which [`crate::engine`] chooses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Engine {
    /// The row engine.
    Rows,
    /// That of its consumer: DataFusion is faster for it, but not by enough to repay its own start.
    OfConsumer,
    /// DataFusion, also below an operator of the row engine.
    Vector,
}

/// Estimated microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    /// Before the first row.
    pub first: f64,
    /// For all rows.
    pub total: f64,
}

/// A planned subquery.
#[derive(Debug)]
pub struct SubPlan {
    /// The subquery.
    pub id: SubqueryId,
    /// Produces exactly the subquery's columns.
    pub plan: Arc<Plan>,
    /// Columns of enclosing rows that it uses.
    pub free: Vec<ColId>,
    /// CTEs that it reads and that are computed outside of it.
    pub ctes: Vec<u32>,
    /// It calls a volatile function.
    pub is_volatile: bool,
}

impl Clone for Plan {
    fn clone(&self) -> Self {
        Self {
            // Cloning recurses as deep as the query nests, so the stack may have to grow.
            op: pontoon_base::stack::with_stack(|| self.op.clone()),
            columns: self.columns.clone(),
            rows: self.rows,
            cost: self.cost,
            id: self.id,
            subplans: self.subplans.clone(),
            is_interleaved: self.is_interleaved,
            engine: self.engine,
        }
    }
}

/// The join type, which determines how unmatched rows are treated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum JoinType {
    /// Drops unmatched rows.
    Inner,
    /// Keeps unmatched left rows.
    Left,
    /// Keeps unmatched right rows.
    Right,
    /// Keeps unmatched rows of both sides.
    Full,
    /// Each matched left row once, without right columns.
    Semi,
    /// Unmatched left rows only.
    Anti,
}

/// An equality between the sides of a join that can be hashed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JoinKey {
    /// Over the left side.
    pub left: Expr,
    /// Over the right side, of a type that encodes equal values as the same bytes as the left one's.
    pub right: Expr,
}

/// A plan operator.
#[derive(Clone, Debug)]
pub enum Op {
    /// One row without columns.
    Unit,
    /// No row.
    Empty,
    /// Rows of a stored table.
    Scan(Box<TableScan>),
    /// A virtual catalog table.
    Virtual {
        /// The table.
        table: &'static VirtualTable,
        /// The position in the table of each output column.
        positions: Vec<usize>,
        /// Limits the objects whose rows are computed.
        key: Option<Box<CatalogKey>>,
    },
    /// Rows of expressions.
    Values(Vec<Vec<Expr>>),
    /// A set-returning function.
    Function {
        /// The function.
        function: Callee,
        /// Arguments.
        args: Vec<Expr>,
        /// WITH ORDINALITY: appends a row number column.
        ordinality: bool,
    },
    /// Computes columns.
    Project {
        /// Input.
        input: Box<Plan>,
        /// One for each column.
        exprs: Vec<Expr>,
    },
    /// Set-returning functions of the select list; the input's columns pass.
    ProjectSet {
        /// Input.
        input: Box<Plan>,
        /// Function and arguments.
        sets: Vec<(Callee, Vec<Expr>)>,
    },
    /// Keeps the rows that satisfy all conditions.
    Filter {
        /// Input.
        input: Box<Plan>,
        /// Conjuncts.
        conditions: Vec<Expr>,
    },
    /// A join.
    Join {
        /// Kind.
        kind: JoinType,
        /// Left input.
        left: Box<Plan>,
        /// Right input.
        right: Box<Plan>,
        /// Hashable equalities.
        keys: Vec<JoinKey>,
        /// Other conditions.
        residual: Vec<Expr>,
        /// The right side names columns of the left and is run for each left row.
        lateral: bool,
    },
    /// The rows that match an enclosing row. Once its runs have cost as much as a hash table of all rows, it builds one.
    Lookup {
        /// Finds the rows for one enclosing row.
        input: Box<Plan>,
        /// The alternative.
        hashed: Box<HashedLookup>,
    },
    /// Passes on rows that are in order. The sort or aggregate above takes each run of equal keys separately.
    Presorted {
        /// Input.
        input: Box<Plan>,
        /// Its order.
        keys: Vec<SortKey>,
    },
    /// Grouping and aggregation.
    Aggregate {
        /// Input.
        input: Box<Plan>,
        /// Grouping keys; the first output columns.
        keys: Vec<Expr>,
        /// Grouping sets as positions in `keys`.
        sets: Option<Vec<Vec<usize>>>,
        /// The arguments of each GROUPING() call, as positions in `keys`. The results follow the keys in the
        /// output.
        grouping: Vec<Vec<usize>>,
        /// Aggregates; the last columns.
        calls: Vec<AggCall>,
    },
    /// Appends window function results to the input's columns.
    Window {
        /// Input.
        input: Box<Plan>,
        /// Calls.
        calls: Vec<WindowCall>,
    },
    /// Distinct rows, or the first of each value of `on`.
    Distinct {
        /// Input.
        input: Box<Plan>,
        /// DISTINCT ON.
        on: Vec<Expr>,
    },
    /// Sorts.
    Sort {
        /// Input.
        input: Box<Plan>,
        /// Keys.
        keys: Vec<SortKey>,
    },
    /// LIMIT and OFFSET.
    Limit {
        /// Input.
        input: Box<Plan>,
        /// LIMIT.
        limit: Option<Expr>,
        /// OFFSET.
        offset: Option<Expr>,
        /// WITH TIES: the sort keys that define a tie.
        with_ties: Option<Vec<SortKey>>,
        /// It is known to take few rows.
        is_short: bool,
    },
    /// Locks the rows that pass.
    Lock {
        /// Input. If it is a `Limit`, the rows that SKIP LOCKED skips do not count towards the limit.
        input: Box<Plan>,
        /// One for each table.
        locks: Vec<RowLock>,
    },
    /// UNION, INTERSECT or EXCEPT; columns match by position.
    SetOp {
        /// The operation.
        op: SetOp,
        /// ALL.
        all: bool,
        /// Left input.
        left: Box<Plan>,
        /// Right input.
        right: Box<Plan>,
    },
    /// The rows of several plans, such as the tables of an inheritance tree.
    Append {
        /// Each is a projection to the same columns, with the same ids.
        branches: Vec<Plan>,
        /// Selects the branches for an execution; `None` if all run.
        pruning: Option<Arc<crate::access::Pruning>>,
        /// The order by which the branches are merged. If it is empty they are read in turn.
        merge: Vec<SortKey>,
    },
    /// Materializes a CTE, then runs the body.
    With {
        /// Its number.
        cte: u32,
        /// Its query.
        query: Box<Plan>,
        /// Recursive part, and whether UNION ALL.
        recursive: Option<(Box<Plan>, bool)>,
        /// The plan that references the CTE.
        body: Box<Plan>,
        /// Its name.
        name: Arc<str>,
    },
    /// Rows of a CTE.
    CteRef {
        /// Its number.
        cte: u32,
        /// Which of its columns.
        positions: Vec<usize>,
        /// It has so many rows that DataFusion reads it.
        is_batched: bool,
        /// It is another step of the statement, which makes each row when it is first read.
        is_on_demand: bool,
    },
    /// In a fragment (the part of a distributed plan that one node runs): the rows received from other
    /// fragments. The number is that of their stage.
    ExchangeInput(usize),
}

/// The hash table of an [`Op::Lookup`].
#[derive(Clone, Debug)]
pub struct HashedLookup {
    /// All rows that can match. It uses no enclosing row.
    pub all: Plan,
    /// `left` is over the enclosing rows, and `right` over `all`.
    pub keys: Vec<JoinKey>,
    /// The other conditions that use enclosing rows.
    pub residual: Vec<Expr>,
    /// The CTEs that `all` reads.
    pub ctes: Vec<u32>,
}

/// A scan of a stored table.
#[derive(Clone, Debug)]
pub struct TableScan {
    /// The table.
    pub table: Arc<TableDesc>,
    /// For each output column of the scan, its index in `table.columns`.
    pub positions: Vec<usize>,
    /// Which keys are read.
    pub access: Access,
    /// Residual conditions not enforced by the key access.
    pub filter: Vec<Expr>,
    /// Scan in descending key order.
    pub reverse: bool,
    /// The statement's name for the table, if it has given one.
    pub alias: Option<Arc<str>>,
    /// The columns in the conditions of its access, which it need not produce, for EXPLAIN.
    pub key_columns: Vec<Column>,
    /// Set if the entries of its index have all its columns, so that it reads no row.
    pub entries: Option<Arc<EntryDecoder>>,
    /// The operators above rely on its order.
    pub is_ordered: bool,
    /// It reads so many rows that it runs on DataFusion.
    pub is_batched: bool,
    /// It finds the candidates of SKIP LOCKED, which decides what is validated of its reads.
    pub is_provisional: bool,
}

/// Which keys a scan reads.
#[derive(Clone, Debug)]
pub enum Access {
    /// All rows.
    Full,
    /// Some keys of the primary storage (the rows, keyed by primary key or row id) or of a secondary index.
    Key(KeyAccess),
    /// The rows that a search of inverted indexes, or of several b-trees, finds.
    Search(SearchAccess),
    /// One plan fragment's share of a full or key scan.
    Part(SpanPart),
}

impl TableScan {
    /// A forward scan in batches, without a filter.
    pub fn new(table: Arc<TableDesc>, positions: Vec<usize>, access: Access) -> Self {
        Self {
            table,
            positions,
            access,
            filter: Vec::new(),
            reverse: false,
            alias: None,
            key_columns: Vec::new(),
            entries: None,
            is_ordered: false,
            is_batched: true,
            is_provisional: false,
        }
    }

    /// Whether its keys are entries of a secondary b-tree, whose rows it looks up.
    pub fn through_index(&self) -> bool {
        match &self.access {
            Access::Full | Access::Search(_) => false,
            Access::Key(access) => access.index.is_some(),
            Access::Part(part) => part.through_index,
        }
    }
}

/// One plan fragment's share of a distributed scan.
#[derive(Clone, Debug)]
pub struct SpanPart {
    /// Spans of keys, in order.
    pub spans: Arc<[Span]>,
    /// The spans belong to a secondary index.
    pub through_index: bool,
    /// The whole scan reads all rows of the table.
    pub is_full_scan: bool,
    /// Rows read so far by the scans of the fragment.
    pub read: Arc<AtomicUsize>,
}

/// Keys given by conditions on the leading columns.
#[derive(Clone, Debug, Default)]
pub struct KeyAccess {
    /// The secondary index; `None` is the primary storage.
    pub index: Option<Arc<IndexDesc>>,
    /// Equality terms on the leading columns.
    pub equal: Vec<KeyTerm>,
    /// Bounds of the column after those.
    pub range: Option<KeyRange>,
    /// Each combination of terms matches at most one row.
    pub unique: bool,
    /// The one term, or the bounds, are those of `ctid` instead.
    pub is_by_ctid: bool,
    /// If there are any, the keys are those of all these accesses to the same index instead.
    pub alternatives: Vec<KeyAccess>,
    /// The conditions that the keys come from, for EXPLAIN.
    pub conditions: Vec<Expr>,
}

/// An equality term on a key column. Its expressions do not reference columns of the scan.
#[derive(Clone, Debug)]
pub enum KeyTerm {
    /// One value.
    Equal(Expr),
    /// Any of these.
    AnyOf(Vec<Expr>),
    /// Any element of this array.
    AnyElement(Expr),
    /// Any row of this `IN (subquery)`.
    AnyRow(Expr),
    /// NULL.
    IsNull,
}

/// Bounds of a key column, each with an inclusive flag. Without any, the column is not NULL.
#[derive(Clone, Debug, Default)]
pub struct KeyRange {
    /// Lower bounds.
    pub low: Vec<(Expr, bool)>,
    /// Upper bounds.
    pub high: Vec<(Expr, bool)>,
    /// Texts that the column starts with. With the flag, it is the start of a LIKE pattern.
    pub prefixes: Vec<(Expr, bool)>,
}

/// The values that a key column of a catalog table can have in the rows that a query needs.
#[derive(Clone, Debug)]
pub struct CatalogKey {
    /// What the column's values identify, such as a relation by its OID or by its name.
    pub kind: KeyKind,
    /// One value or an array of them, computed from constants, parameters and enclosing rows.
    pub values: Expr,
}

/// A search that combines the rows of several index lookups.
#[derive(Clone, Debug)]
pub struct SearchAccess {
    /// One search for each condition, combined as the conditions are.
    pub search: TermQuery<IndexSearch>,
    /// The conditions that it serves, for EXPLAIN. The scan's filter has them too.
    pub conditions: Vec<Expr>,
}

/// The part of a search that reads one index.
#[derive(Clone, Debug)]
pub enum IndexSearch {
    /// An inverted index.
    Terms(TermSearch),
    /// A b-tree, or the primary storage.
    Keys(KeyAccess),
}

/// The search for one condition `indexed_column operator operand`.
#[derive(Clone, Debug)]
pub struct TermSearch {
    /// The inverted index.
    pub index: Arc<IndexDesc>,
    /// The position of the searched column or expression among those of the index, from 0.
    pub key: u8,
    /// Computes, from the value of `operand`, the terms to search for: the byte strings under which the index
    /// lists rows.
    pub query: QueryFn,
    /// The side of the condition that is not the key. It does not reference columns of the scan.
    pub operand: Expr,
}
