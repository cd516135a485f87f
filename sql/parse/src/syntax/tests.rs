//! Tests that ids tell nodes apart, and that clauses stay with their nodes.

use std::collections::BTreeSet;

use sqlparser::ast::{Expr, ObjectName, Query, SetExpr, TableFactor};

use crate::queries::with::WithItem;
use crate::{Clauses, LockClauseId, Statement, SyntaxNode, expression, parse_query, split};

fn table(query: &Query, index: usize) -> &ObjectName {
    let SetExpr::Select(select) = &*query.body else {
        panic!("{query}")
    };
    let TableFactor::Table { name, .. } = &select.from[index].relation else {
        panic!("{query}")
    };
    name
}

#[test]
fn ids_differ_between_nodes_and_survive_a_clone() {
    let sql = "(a, a, (a), a + a + a, row(), (row()), array[]::int[], array[]::int[], \
               (row(), a), (row(), a), (table t), (table t), (values (1)), (values (1)))";
    let root = expression(sql).unwrap();
    let (mut pending, mut seen) = (vec![&root], BTreeSet::new());
    while let Some(e) = pending.pop() {
        assert_eq!(e.id(), e.clone().id());
        assert!(seen.insert(e.id()) || e.to_string() == "STRUCT()", "{e}");
        match e {
            Expr::Tuple(items) => pending.extend(items),
            Expr::Nested(inner) => pending.push(inner),
            Expr::BinaryOp { left, right, .. } => pending.extend([&**left, right]),
            _ => {}
        }
    }
}

#[test]
fn a_clause_applies_to_one_node_of_one_text() {
    let first = parse_query("select from only t, t tablesample system (1)").unwrap();
    let second = parse_query("select from      t, t").unwrap();
    let mut clauses = Clauses::default();
    let first = clauses.open_owned(first.clone());
    let second = clauses.open(&second);
    let tables = [
        table(&first, 0),
        table(&first, 1),
        table(second, 0),
        table(second, 1),
    ];
    assert_eq!(
        tables.map(|t| clauses.is_only(t)),
        [true, false, false, false]
    );
    assert_eq!(
        tables.map(|t| clauses.sample(t).is_some()),
        [false, true, false, false]
    );
}

#[test]
fn each_locking_clause_has_its_strength() {
    let tree = parse_query("table t for update for key share of a, b for share").unwrap();
    let mut clauses = Clauses::default();
    let query = clauses.open(&tree).id();
    let weak = [0, 1, 2, 3].map(|index| clauses.is_weak_lock(LockClauseId { query, index }));
    assert_eq!(weak, [false, true, true, false]);
}

#[test]
fn a_write_in_with_does_not_take_the_clauses_of_other_items() {
    let parsed =
        split("with a as (table only t), b as (delete from u), c as (table only t) select")
            .unwrap();
    let Statement::WithWrites(tree) = &parsed[0].statement else {
        panic!()
    };
    let mut clauses = Clauses::default();
    let [WithItem::Query(a), _, WithItem::Query(c)] = &*clauses.open(tree).items else {
        panic!()
    };
    assert!(clauses.is_only(table(&a.query, 0)) && clauses.is_only(table(&c.query, 0)));
}

#[test]
fn repeated_operands_are_limited_within_clauses() {
    let nested = |depth| {
        (0..depth).fold("1".to_owned(), |inner, _| {
            format!("(select 1 from t tablesample system ({inner})) between symmetric 1 and 2")
        })
    };
    assert!(expression(&nested(2)).is_ok());
    assert_eq!(expression(&nested(20)).unwrap_err().state.code(), "54001");
}
