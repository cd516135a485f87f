//! The shapes of plans over a small catalog. They need neither a store nor an executor.

#![cfg(test)]

use std::sync::Arc;

use pontoon_bind::BindContext;
use pontoon_catalog::desc::{
    CatalogSnapshot, ColumnDesc, IndexColumn, IndexDesc, IndexKind, PUBLIC, SchemaDesc, TableDesc,
};
use pontoon_functions as _;
use pontoon_plan::node::{Access, Op, Plan, TableScan};
use pontoon_plan::{build, prune};
use pontoon_types::acl::{Grants, POSTGRES_ROLE};
use pontoon_types::testing::FixedContext;
use pontoon_types::{Oid, PgType};

fn index(id: u32, name: &str, column: usize, kind: IndexKind) -> Arc<IndexDesc> {
    let key = IndexColumn {
        column,
        descending: false,
        nulls_first: false,
        expression: None,
        class: None,
        collation: None,
    };
    Arc::new(IndexDesc {
        id,
        name: name.to_owned(),
        columns: vec![key],
        kind,
        ..IndexDesc::default()
    })
}

/// The tables `t` and `u`, each `(id int PRIMARY KEY, k int NOT NULL, v int NOT NULL)` with an index `by_k`.
fn catalog() -> CatalogSnapshot {
    let mut catalog = CatalogSnapshot::default();
    let schema = SchemaDesc {
        oid: PUBLIC,
        name: "public".to_owned(),
        owner: POSTGRES_ROLE,
        grants: Grants::default(),
        comment: None,
    };
    catalog.schemas.insert(PUBLIC, Arc::new(schema));
    for (storage, name) in (16_384..).zip(["t", "u"]) {
        let column = |(attnum, name)| ColumnDesc {
            not_null: true,
            ..ColumnDesc::plain(attnum, name, PgType::new(Oid::INT4))
        };
        let table = TableDesc {
            oid: Oid(storage),
            name: name.to_owned(),
            schema: PUBLIC,
            owner: POSTGRES_ROLE,
            columns: (1..).zip(["id", "k", "v"]).map(column).collect(),
            storage,
            storage_key: vec![0],
            indexes: vec![
                index(1, "pkey", 0, IndexKind::Primary),
                index(2, "by_k", 1, IndexKind::Plain),
            ],
            ..TableDesc::default()
        };
        catalog.names.insert((PUBLIC, name.to_owned()), table.oid);
        catalog.tables.insert(table.oid, Arc::new(table));
    }
    catalog
}

fn scan_shape(scan: &TableScan) -> String {
    let mut words = vec![scan.table.name.as_str()];
    if let Access::Key(key) = &scan.access {
        words.push(key.index.as_ref().map_or("pkey", |index| &index.name));
        words.extend(key.range.is_some().then_some("range"));
    }
    words.extend(scan.reverse.then_some("reverse"));
    words.extend((!scan.filter.is_empty()).then_some("filter"));
    words.join(" ")
}

/// The operators of a plan, without projections.
fn shape(plan: &Plan) -> String {
    let inputs = Vec::from_iter(prune::children(plan).into_iter().map(shape)).join(", ");
    let name = match &plan.op {
        Op::Project { .. } => return inputs,
        Op::Scan(scan) => return scan_shape(scan),
        Op::Join {
            kind,
            lateral: true,
            ..
        } => format!("{kind:?}Lookup"),
        Op::Join { kind, keys, .. } if keys.is_empty() => format!("{kind:?}Loop"),
        Op::Join { kind, .. } => format!("{kind:?}Hash"),
        other => format!("{other:?}")
            .chars()
            .take_while(char::is_ascii_alphabetic)
            .collect(),
    };
    format!("{name}({inputs})")
}

/// Plans `SELECT t.v FROM ...` with a million rows in each table.
#[track_caller]
fn assert_plan(from: &str, expected: &str) {
    let cx = BindContext {
        catalog: &catalog(),
        search_path: &["public".to_owned()],
        params: &[],
        eval: &FixedContext::UTC,
        virtual_table: |_, _| None,
    };
    let parsed = pontoon_parse::split(&format!("SELECT t.v FROM {from}")).unwrap();
    let bound = cx.bind_statement(
        |binder| binder.statement(&parsed[0].statement),
        |bound, _| Ok(bound.statement),
    );
    let bound = bound.unwrap();
    let (rel, wanted) = bound.source().unwrap();
    let plan = build::plan(rel, &wanted, &|_| Some(1e6)).unwrap();
    assert_eq!(shape(&plan), expected, "{from}");
}

#[test]
fn conditions_on_keys_become_spans() {
    assert_plan("t WHERE v = 1", "t filter");
    assert_plan("t WHERE id IN (1, 2)", "t pkey");
    assert_plan("t WHERE id BETWEEN 1 AND 9", "t pkey range");
    assert_plan("t WHERE k = 1 AND v = 2", "t by_k filter");
    assert_plan("t WHERE k = 1 AND id = 2", "t pkey filter");
}

#[test]
fn a_condition_common_to_all_alternatives_becomes_a_span() {
    assert_plan(
        "t WHERE k = 1 AND v = 2 OR k = 1 AND v > 3",
        "t by_k filter",
    );
}

#[test]
fn conditions_enter_subqueries_but_do_not_pass_a_limit() {
    assert_plan("(SELECT * FROM u) t WHERE id = 1", "u pkey");
    assert_plan(
        "(SELECT * FROM u LIMIT 5) t WHERE id = 1",
        "Filter(Limit(u))",
    );
}

#[test]
fn the_order_of_the_key_replaces_a_sort() {
    assert_plan("t ORDER BY id LIMIT 5", "Limit(t)");
    assert_plan("t ORDER BY id DESC LIMIT 5", "Limit(t reverse)");
    assert_plan("t ORDER BY v LIMIT 5", "Limit(Sort(t))");
}

#[test]
fn few_rows_are_joined_by_lookups_and_many_by_a_hash_table() {
    assert_plan(
        "t JOIN u ON u.id = t.v WHERE t.id = 1",
        "InnerLookup(t pkey, u pkey)",
    );
    assert_plan("t LEFT JOIN u ON u.v = t.v", "LeftHash(t, u)");
}

#[test]
fn correlated_subqueries_become_semi_and_anti_joins() {
    assert_plan(
        "t WHERE v IN (SELECT v FROM u WHERE u.v = t.k)",
        "SemiHash(t, u)",
    );
    assert_plan(
        "t WHERE v NOT IN (SELECT v FROM u WHERE u.v = t.k)",
        "Filter(t)",
    );
    assert_plan(
        "t WHERE NOT EXISTS (SELECT FROM u WHERE u.v = t.v)",
        "AntiHash(t, u)",
    );
}
