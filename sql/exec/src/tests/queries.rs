//! Hand-built queries and their plans. Most run on both the row engine and the vector engine (DataFusion).

use std::sync::Arc;

use pontoon_bind::tree::{
    BoundStatement, Column, Expr, JoinKind, Rel, SetOp, Subquery, SubqueryId, SubqueryKind,
};
use pontoon_catalog::desc::TableDesc;

use pontoon_plan::result::RowBatch;
use pontoon_types::registry::Comparison;

use super::setup::plan_of;
use super::setup::*;
use super::writes::{filled, insert, row};
use crate::query::collect_by_rows;
use crate::rows::Executor;
use crate::vector;

/// Runs a relation on both engines. `expected` is sorted, with `|` between values and `-` for NULL.
async fn check_engines(db: &Database, rel: Rel, columns: &[Column], expected: &[&str]) {
    let cx = db.context(Vec::new()).await;
    let plan = plan_of(&rel, columns);
    let rows = collect_by_rows(&plan, columns, &cx).await.expect("rows");
    let mut by_rows: Vec<String> = rows.iter().map(|r| row_text(r)).collect();
    by_rows.sort();
    assert_eq!(by_rows, expected, "row engine: {plan:#?}");
    let executor = Executor::new(cx);
    let mut source = vector::stream(&executor, &plan, columns)
        .await
        .expect("stream");
    let mut found = Vec::new();
    while let Some(batch) = source.next().await.expect("batch") {
        if let RowBatch::Columns {
            columns: arrays,
            rows,
        } = batch
        {
            vector::rows_of(&arrays, rows, columns, &mut found).expect("rows");
        }
    }
    let mut by_vector: Vec<String> = found.iter().map(|r| row_text(r)).collect();
    by_vector.sort();
    assert_eq!(by_vector, expected, "vector engine: {plan:#?}");
}

/// `t(a int4 primary key, b text, c int8, d numeric)` with indexes on `b` and `c`, and `h(x int4, y text)`, with
/// four rows each.
async fn two_tables() -> (Database, Arc<TableDesc>, Arc<TableDesc>) {
    let (db, t) = filled().await;
    let h = heap();
    let rows = vec![
        vec![int(1), text("one")],
        vec![int(3), text("x")],
        vec![int(3), text("y")],
        vec![null(INT4), text("z")],
    ];
    db.run(BoundStatement::Insert(insert(&h, rows)))
        .await
        .expect("insert");
    (db, t, h)
}

#[tokio::test]
async fn filters_and_expressions() {
    let (db, t) = filled().await;
    let mut ids = Ids::new();
    let (scan, c) = ids.scan(&t);
    let twice = ids.column("twice", INT8);
    let rel = Rel::Project {
        input: Box::new(filter(scan, op(">", col(&c[3]), numeric("1.5")))),
        exprs: vec![
            (col(&c[0]), c[0].clone()),
            (op("+", col(&c[2]), col(&c[2])), twice.clone()),
        ],
    };
    check_engines(&db, rel, &[c[0].clone(), twice], &["2|40", "3|20", "4|-"]).await;
}

#[tokio::test]
async fn joins() {
    let (db, t, h) = two_tables().await;
    let make = |kind| {
        let mut ids = Ids::new();
        let ((l, lc), (r, rc)) = (ids.scan(&t), ids.scan(&h));
        let on = op("=", col(&lc[0]), col(&rc[0]));
        (join(kind, l, r, on), vec![lc[0].clone(), rc[1].clone()])
    };
    let (rel, columns) = make(JoinKind::Inner);
    check_engines(&db, rel, &columns, &["1|one", "3|x", "3|y"]).await;
    let (rel, columns) = make(JoinKind::Left);
    check_engines(&db, rel, &columns, &["1|one", "2|-", "3|x", "3|y", "4|-"]).await;
    let (rel, columns) = make(JoinKind::Right);
    check_engines(&db, rel, &columns, &["-|z", "1|one", "3|x", "3|y"]).await;
    let (rel, columns) = make(JoinKind::Full);
    check_engines(
        &db,
        rel,
        &columns,
        &["-|z", "1|one", "2|-", "3|x", "3|y", "4|-"],
    )
    .await;
}

#[tokio::test]
async fn grouping_by_numeric_ignores_scale() {
    let (db, t) = filled().await;
    let mut ids = Ids::new();
    let (scan, c) = ids.scan(&t);
    let (count, sum) = (ids.column("count", INT8), ids.column("sum", INT8));
    let rel = Rel::Aggregate {
        input: Box::new(scan),
        keys: vec![(col(&c[3]), c[3].clone())],
        sets: None,
        grouping: Vec::new(),
        calls: vec![
            (call_agg("count", Vec::new()), count.clone()),
            (call_agg("sum", vec![col(&c[0])]), sum.clone()),
        ],
    };
    check_engines(&db, rel, &[count, sum], &["1|1", "1|4", "2|5"]).await;
}

#[tokio::test]
async fn count_star_over_all_rows_and_over_no_rows() {
    let (db, t) = filled().await;
    let mut ids = Ids::new();
    let (scan, c) = ids.scan(&t);
    let count = ids.column("count", INT8);
    let aggregate = |input| Rel::Aggregate {
        input: Box::new(input),
        keys: Vec::new(),
        sets: None,
        grouping: Vec::new(),
        calls: vec![(call_agg("count", Vec::new()), count.clone())],
    };
    check_engines(
        &db,
        aggregate(scan.clone()),
        std::slice::from_ref(&count),
        &["4"],
    )
    .await;
    let none = filter(scan, op(">", col(&c[3]), numeric("100")));
    check_engines(&db, aggregate(none), std::slice::from_ref(&count), &["0"]).await;
}

#[tokio::test]
async fn correlated_and_plain_subqueries() {
    let (db, t, h) = two_tables().await;
    let mut ids = Ids::new();
    let ((scan, c), (inner, ic)) = (ids.scan(&t), ids.scan(&h));
    let exists = Expr::Subquery(Box::new(Subquery {
        id: SubqueryId(0),
        rel: filter(inner.clone(), op("=", col(&ic[0]), col(&c[0]))),
        columns: vec![ic[1].clone()],
        kind: SubqueryKind::Exists,
        ty: BOOL,
    }));
    let rel = filter(scan.clone(), exists);
    check_engines(&db, rel, &c[..1], &["1", "3"]).await;
    // NOT IN with a NULL in the list is never true.
    let ne = op("<>", col(&c[0]), col(&ic[0]));
    let Expr::Call { function, .. } = ne else {
        panic!("call")
    };
    let not_in = Expr::Subquery(Box::new(Subquery {
        id: SubqueryId(1),
        rel: inner,
        columns: vec![ic[0].clone()],
        kind: SubqueryKind::Compare {
            left: vec![col(&c[0])],
            functions: vec![function],
            comparison: Comparison::Ne,
            all: true,
        },
        ty: BOOL,
    }));
    check_engines(&db, filter(scan, not_in), &c[..1], &[]).await;
}

#[tokio::test]
async fn unions_and_limits() {
    let (db, t) = filled().await;
    let mut ids = Ids::new();
    let ((l, lc), (r, rc)) = (ids.scan(&t), ids.scan(&t));
    let (out, projected) = (ids.column("c", INT8), ids.column("w", INT8));
    let only = |rel, c: &Column, to: &Column| Rel::Project {
        input: Box::new(rel),
        exprs: vec![(col(c), to.clone())],
    };
    let make = |op, all| Rel::SetOp {
        op,
        all,
        left: Box::new(only(l.clone(), &lc[2], &projected)),
        right: Box::new(only(r.clone(), &rc[2], &projected)),
        columns: vec![out.clone()],
    };
    let columns = [out.clone()];
    check_engines(&db, make(SetOp::Union, false), &columns, &["-", "10", "20"]).await;
    check_engines(
        &db,
        make(SetOp::Union, true),
        &columns,
        &["-", "-", "10", "10", "10", "10", "20", "20"],
    )
    .await;
    check_engines(&db, make(SetOp::Except, true), &columns, &[]).await;
    let top = Rel::Limit {
        input: Box::new(sort(make(SetOp::Union, true), vec![asc(col(&out))])),
        limit: Some(big(3)),
        offset: Some(big(2)),
        with_ties: None,
    };
    check_engines(&db, top, &columns, &["10", "10", "20"]).await;
}

#[tokio::test]
async fn key_access_equals_full_scan() {
    let (db, t) = filled().await;
    let rows = (100..200)
        .map(|i| row(i, &format!("r{i}"), i64::from(i % 7), "1"))
        .collect();
    db.run(BoundStatement::Insert(insert(&t, rows)))
        .await
        .expect("insert");
    // The same condition on a column, and on an expression that cannot use an index.
    for (position, value) in [(0, 150), (2, 3), (2, 10)] {
        for name in ["=", "<", "<=", ">", ">="] {
            let make = |defeats_index: bool| {
                let mut ids = Ids::new();
                let (scan, c) = ids.scan(&t);
                let (zero, constant) = if position == 0 {
                    (int(0), int(value))
                } else {
                    (big(0), big(value.into()))
                };
                let left = col(&c[position]);
                let left = if defeats_index {
                    op("+", left, zero)
                } else {
                    left
                };
                query(filter(scan, op(name, left, constant)), &c)
            };
            let by_key = db.run(make(false)).await.expect("key").sorted();
            let by_scan = db.run(make(true)).await.expect("scan").sorted();
            assert_eq!(by_key, by_scan, "column {position} {name} {value}");
        }
    }
}

#[tokio::test]
async fn order_by_the_primary_key_needs_no_sort() {
    let (db, t) = filled().await;
    let mut ids = Ids::new();
    let (scan, c) = ids.scan(&t);
    let mut key = asc(col(&c[0]));
    key.descending = true;
    key.nulls_first = true;
    let top = Rel::Limit {
        input: Box::new(sort(scan, vec![key])),
        limit: Some(big(2)),
        offset: None,
        with_ties: None,
    };
    let plan = plan_of(&top, &c[..1]);
    assert!(!format!("{plan:?}").contains("Sort"), "{plan:#?}");
    let found = db.run(query(top, &c[..1])).await.expect("select");
    assert_eq!(found.rows, ["4", "3"]);
}

#[tokio::test]
async fn correlated_exists_is_a_join() {
    let (db, t, h) = two_tables().await;
    for negated in [false, true] {
        let mut ids = Ids::new();
        let ((scan, c), (inner, ic)) = (ids.scan(&t), ids.scan(&h));
        let on = op("=", col(&ic[0]), col(&c[0]));
        let other = op("<>", col(&ic[1]), col(&c[1]));
        let exists = Expr::Subquery(Box::new(Subquery {
            id: SubqueryId(2),
            rel: filter(inner, Expr::And(vec![on, other])),
            columns: vec![ic[1].clone()],
            kind: SubqueryKind::Exists,
            ty: BOOL,
        }));
        let (condition, expected): (_, &[&str]) = if negated {
            (Expr::Not(Box::new(exists)), &["1", "2", "4"])
        } else {
            (exists, &["3"])
        };
        let rel = filter(scan, condition);
        let plan = format!("{:?}", plan_of(&rel, &c[..1]));
        assert!(
            plan.contains(if negated { "Anti" } else { "Semi" }),
            "{plan}"
        );
        check_engines(&db, rel, &c[..1], expected).await;
    }
}
