//! Test fixtures: an in-memory database, two table descriptors, results as text, and short constructors for
//! bound expressions and relations.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_bind::tree::{
    AggCall, BoundQuery, BoundStatement, ColId, Column, Expr, JoinKind, OutputColumn, Rel, SortKey,
};
use pontoon_catalog::desc::{
    CatalogSnapshot, ColumnDesc, IndexColumn, IndexDesc, IndexKind, RelationKind, TableDesc,
};
use pontoon_kv::{Db, TxnOptions};
use pontoon_plan::result::{Outcome, RowBatch};
use pontoon_types::registry::{FunctionBody, registry};
use pontoon_types::testing::FixedContext;
use pontoon_types::{Datum, Oid, PgType};

use crate::context::{ExecContext, NodeResources};
use crate::{ColumnCache, Executable, SpillFiles};

pub(crate) const INT4: PgType = PgType::new(Oid::INT4);
pub(crate) const INT8: PgType = PgType::new(Oid::INT8);
pub(crate) const TEXT: PgType = PgType::new(Oid::TEXT);
pub(crate) const NUMERIC: PgType = PgType::new(Oid::NUMERIC);
pub(crate) const BOOL: PgType = PgType::new(Oid::BOOL);

fn column(attnum: i16, name: &str, ty: PgType, not_null: bool) -> ColumnDesc {
    ColumnDesc {
        not_null,
        ..ColumnDesc::plain(attnum, name, ty)
    }
}

pub(crate) fn index(id: u32, name: &str, columns: &[usize], kind: IndexKind) -> Arc<IndexDesc> {
    Arc::new(IndexDesc {
        oid: Oid(20_000 + id),
        id,
        name: name.to_owned(),
        columns: columns
            .iter()
            .map(|c| IndexColumn {
                column: *c,
                descending: false,
                nulls_first: false,
                expression: None,
                class: None,
                collation: None,
                equating_locale: None,
                signature_bytes: None,
            })
            .collect(),
        kind,
        constraint: None,
        nulls_not_distinct: false,
        include: Vec::new(),
        comment: None,
        deferral: Default::default(),
        ..IndexDesc::default()
    })
}

/// `t(a int4 primary key, b text, c int8, d numeric not null)` with a unique index on b and a
/// plain one on c.
pub(crate) fn table() -> Arc<TableDesc> {
    Arc::new(TableDesc {
        oid: Oid(16_384),
        name: "t".to_owned(),
        schema: Oid(2_200),
        schema_name: "public".to_owned(),
        kind: RelationKind::Table,
        version: 1,
        columns: vec![
            column(1, "a", INT4, true),
            column(2, "b", TEXT, false),
            column(3, "c", INT8, false),
            column(4, "d", NUMERIC, true),
        ],
        storage_key: vec![0],
        storage: 16_384,
        indexes: vec![
            index(1, "t_pkey", &[0], IndexKind::Primary),
            index(2, "t_b_key", &[1], IndexKind::UniqueConstraint),
            index(3, "t_c_idx", &[2], IndexKind::Plain),
        ],
        next_index: 4,
        checks: Vec::new(),
        owner: Oid(10),
        depends: Vec::new(),
        options: Vec::new(),
        view: None,
        comment: None,
        ..TableDesc::default()
    })
}

/// `h(x int4, y text)` without primary key.
pub(crate) fn heap() -> Arc<TableDesc> {
    let mut desc = TableDesc::clone(&table());
    desc.oid = Oid(16_400);
    desc.storage = 16_400;
    desc.name = "h".to_owned();
    desc.columns = vec![
        column(1, "x", INT4, false),
        column(2, "y", TEXT, false),
        column(0, "rowid", INT8, true),
    ];
    desc.storage_key = vec![2];
    desc.indexes = Vec::new();
    Arc::new(desc)
}

pub(crate) struct Database {
    pub(crate) db: Db,
    pub(crate) node_resources: Arc<NodeResources>,
}

impl Database {
    pub(crate) fn new() -> Self {
        Self {
            db: Db::in_memory(),
            node_resources: Arc::new(
                NodeResources::new(
                    64 << 20,
                    SpillFiles::in_memory(),
                    ColumnCache::new(16 << 20),
                )
                .expect("runtime"),
            ),
        }
    }

    pub(crate) async fn context(&self, params: Vec<Datum>) -> ExecContext {
        ExecContext {
            reader: None,
            txn: self.db.begin(TxnOptions::default()).await.expect("begin"),
            catalog: Arc::new(CatalogSnapshot::default()),
            eval: Arc::new(FixedContext::UTC),
            params: params.into(),
            node_resources: Arc::clone(&self.node_resources),
            fast_path: true,
            distribute: true,
            broadcast_max_bytes: 8 << 20,
            enough_rows: None,

            allows_full_scans: true,
            workers: 0,
            forces_datafusion: false,
            measurements: None,
            deferred: Arc::default(),
            locks: Arc::new(crate::write::table_lock::TransactionLocks::new(
                &self.db,
                0,
                Oid::INVALID,
            )),
            // Row changes that foreign keys, deferrable unique keys and exclusion constraints check;
            // `execute` sets it if needed.
            changes_to_check: None,
            step: None,
            triggers: None,
        }
    }

    /// Runs a statement in a transaction of its own.
    pub(crate) async fn run(&self, statement: BoundStatement) -> Result<Shown, SqlError> {
        self.run_with(&statement.into(), Vec::new(), true).await
    }

    /// [`Self::run`] with parameters. `fast_path` permits the shortcut for statements that access rows by
    /// key.
    pub(crate) async fn run_with(
        &self,
        statement: &Executable,
        params: Vec<Datum>,
        fast_path: bool,
    ) -> Result<Shown, SqlError> {
        let mut cx = self.context(params).await;
        cx.fast_path = fast_path;
        let shown = show(crate::execute(statement, cx.clone()).await?).await?;
        cx.txn.commit().await?;
        Ok(shown)
    }
}

/// Rows as text, and the tag of a statement without rows.
#[derive(Debug, PartialEq)]
pub(crate) struct Shown {
    pub(crate) rows: Vec<String>,
    pub(crate) tag: String,
}

impl Shown {
    pub(crate) fn sorted(mut self) -> Vec<String> {
        self.rows.sort();
        self.rows
    }
}

pub(crate) fn row_text(row: &[Datum]) -> String {
    let parts: Vec<String> = row
        .iter()
        .map(|v| match v {
            Datum::Null => "-".to_owned(),
            Datum::Numeric(n) => n.to_string(),
            Datum::Text(s) => s.to_string(),
            Datum::Bool(b) => b.to_string(),
            other => other
                .as_i64()
                .map_or_else(|| format!("{other:?}"), |n| n.to_string()),
        })
        .collect();
    parts.join("|")
}

async fn show(outcome: Outcome) -> Result<Shown, SqlError> {
    let mut shown = Shown {
        rows: Vec::new(),
        tag: String::new(),
    };
    match outcome {
        Outcome::Rows {
            columns,
            mut source,
            ..
        } => {
            let types: Vec<Column> = columns
                .iter()
                .map(|c| Column {
                    id: ColId(0),
                    name: Arc::clone(&c.name),
                    ty: c.ty,
                    collation: Default::default(),
                })
                .collect();
            while let Some(batch) = source.next().await? {
                let mut rows = Vec::new();
                match batch {
                    RowBatch::Rows(r) => rows = r,
                    RowBatch::Columns { columns, rows: n } => {
                        crate::vector::rows_of(&columns, n, &types, &mut rows)?;
                    }
                }
                shown.rows.extend(rows.iter().map(|r| row_text(r)));
            }
        }
        Outcome::Done(tag) => shown.tag = tag.to_string(),
        _ => shown.tag = "?".to_owned(),
    }
    Ok(shown)
}

pub(crate) fn int(v: i32) -> Expr {
    Expr::Const(Datum::Int4(v), INT4)
}
pub(crate) fn big(v: i64) -> Expr {
    Expr::Const(Datum::Int8(v), INT8)
}
pub(crate) fn text(v: &str) -> Expr {
    Expr::Const(Datum::text(v), TEXT)
}
pub(crate) fn null(ty: PgType) -> Expr {
    Expr::Const(Datum::Null, ty)
}
pub(crate) fn numeric(v: &str) -> Expr {
    let value = pontoon_types::io::input(v, NUMERIC, &FixedContext::UTC).expect("numeric");
    Expr::Const(value, NUMERIC)
}
pub(crate) fn param(n: usize, ty: PgType) -> Expr {
    Expr::Param(n, ty)
}
pub(crate) fn op(name: &str, left: Expr, right: Expr) -> Expr {
    let found = registry()
        .operators_named(name)
        .iter()
        .find(|o| o.left == left.ty().oid && o.right == right.ty().oid)
        .unwrap_or_else(|| panic!("operator {name}"));
    Expr::Call {
        function: found.function,
        ty: PgType::new(found.function.result),
        args: vec![left, right],
        comparison: found.comparison,
    }
}
pub(crate) fn call_agg(name: &str, args: Vec<Expr>) -> AggCall {
    let function = registry()
        .functions_named(name)
        .iter()
        .find(|f| {
            matches!(f.body, FunctionBody::Aggregate(_))
                && f.args.len() == args.len()
                && f.args
                    .iter()
                    .zip(&args)
                    .all(|(a, b)| *a == b.ty().oid || *a == Oid::ANY)
        })
        .unwrap_or_else(|| panic!("aggregate {name}"));
    AggCall {
        function: pontoon_bind::tree::Callee::BuiltIn(function),
        ty: PgType::new(function.result),
        args,
        distinct: false,
        order: Vec::new(),
        filter: None,
    }
}

/// Allocates column ids.
pub(crate) struct Ids(u32);

impl Ids {
    pub(crate) fn new() -> Self {
        Self(0)
    }
    pub(crate) fn column(&mut self, name: &str, ty: PgType) -> Column {
        self.0 += 1;
        Column {
            id: ColId(self.0),
            name: name.into(),
            ty,
            collation: Default::default(),
        }
    }
    pub(crate) fn scan(&mut self, table: &Arc<TableDesc>) -> (Rel, Vec<Column>) {
        let columns: Vec<(usize, Column)> = table
            .columns
            .iter()
            .enumerate()
            .map(|(p, c)| (p, self.column(&c.name, c.ty)))
            .collect();
        let plain = columns.iter().map(|(_, c)| c.clone()).collect();
        (
            Rel::Scan {
                alias: None,
                table: Arc::clone(table),
                columns,
                indexes: Vec::new(),
            },
            plain,
        )
    }
}

pub(crate) fn col(c: &Column) -> Expr {
    Expr::Column(c.id, c.ty)
}
pub(crate) fn filter(input: Rel, predicate: Expr) -> Rel {
    Rel::Filter {
        input: Box::new(input),
        predicate,
    }
}
pub(crate) fn join(kind: JoinKind, left: Rel, right: Rel, on: Expr) -> Rel {
    Rel::Join {
        kind,
        left: Box::new(left),
        right: Box::new(right),
        on: Some(on),
        lateral: false,
    }
}
pub(crate) fn asc(expr: Expr) -> SortKey {
    SortKey {
        expr,
        descending: false,
        nulls_first: false,
    }
}
pub(crate) fn sort(input: Rel, keys: Vec<SortKey>) -> Rel {
    Rel::Sort {
        input: Box::new(input),
        keys,
    }
}
pub(crate) fn query(rel: Rel, columns: &[Column]) -> BoundStatement {
    BoundStatement::Query(BoundQuery {
        rel,
        columns: columns.to_vec(),
        output: columns
            .iter()
            .map(|c| OutputColumn {
                domain: None,
                name: Arc::clone(&c.name),
                ty: c.ty,
                origin: None,
                collation: Default::default(),
            })
            .collect(),
        takes_locks: false,
    })
}

/// A plan for tables of unknown size, whose full scans run in batches.
pub(crate) fn plan_of(rel: &Rel, wanted: &[Column]) -> Arc<pontoon_plan::node::Plan> {
    let env = pontoon_plan::Environment {
        forces_batches: false,
        has_steps_on_demand: false,
        table: &|_| Default::default(),
        eval: &FixedContext::UTC,
        params: &[],
        has_peers: false,
        allows_full_scans: true,
        cache_bytes: 0.0,
        cache_disk_bytes: 0.0,
    };
    pontoon_plan::plan(rel, wanted, env).unwrap().plan
}
