//! Golden plans over a small catalog, which need neither a store nor an executor. A file in `golden` has statements,
//! each followed by its indented plan. `PONTOON_REWRITE=1` rewrites the plans.

#![cfg(test)]

use std::sync::Arc;

use pontoon_bind::BindContext;
use pontoon_catalog::desc::{
    CatalogSnapshot, ColumnDesc, IndexColumn, IndexDesc, IndexKind, PUBLIC, SchemaDesc, TableDesc,
};
use pontoon_catalog::statistics::TableEstimate;
use pontoon_functions as _;
use pontoon_plan::node::{Access, Op, Plan, TableScan};
use pontoon_plan::{Environment, prune};
use pontoon_types::acl::{Grants, POSTGRES_ROLE};
use pontoon_types::testing::FixedContext;
use pontoon_types::{Datum, Oid, PgType};

fn index(id: u32, name: &str, column: usize, kind: IndexKind) -> Arc<IndexDesc> {
    let key = IndexColumn {
        column,
        descending: false,
        nulls_first: false,
        expression: None,
        class: None,
        collation: None,
        equating_locale: None,
        signature_bytes: None,
    };
    Arc::new(IndexDesc {
        id,
        name: name.to_owned(),
        columns: vec![key],
        kind,
        ..IndexDesc::default()
    })
}

/// The tables `t` and `u`, each `(id int PRIMARY KEY, k int NOT NULL, v int NOT NULL, m int NOT NULL)` with the
/// indexes `by_k` and `by_m`.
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
            columns: (1..).zip(["id", "k", "v", "m"]).map(column).collect(),
            storage,
            storage_key: vec![0],
            indexes: vec![
                index(1, "pkey", 0, IndexKind::Primary),
                index(2, "by_k", 1, IndexKind::Plain),
                index(3, "by_m", 3, IndexKind::Plain),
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
        words.extend((!key.alternatives.is_empty()).then_some("spans"));
    }
    words.extend(matches!(scan.access, Access::Search(_)).then_some("search"));
    words.extend(scan.entries.is_some().then_some("only"));
    words.extend(scan.is_provisional.then_some("provisional"));
    words.extend(scan.reverse.then_some("reverse"));
    words.extend((!scan.filter.is_empty()).then_some("filter"));
    words.join(" ")
}

/// The operators of a plan, without projections. Each has its subqueries after it, in brackets.
fn shape(plan: &Plan) -> String {
    plan.subplans
        .iter()
        .fold(operator_shape(plan), |text, subplan| {
            format!("{text} [{}]", shape(&subplan.plan))
        })
}

fn operator_shape(plan: &Plan) -> String {
    let inputs = Vec::from_iter(prune::children(plan).into_iter().map(shape)).join(", ");
    let name = match &plan.op {
        Op::Project { .. } => return inputs,
        Op::Scan(scan) => return scan_shape(scan),
        Op::Lookup { hashed, .. } => return format!("{inputs} or Hash({})", shape(&hashed.all)),
        Op::Append { merge, .. } if !merge.is_empty() => "Merge".to_owned(),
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

/// Plans a statement for a million rows in each table. `$1` is 1, and `$2` is NULL.
fn plan_of(sql: &str) -> String {
    let cx = BindContext {
        catalog: &catalog(),
        search_path: &["public".to_owned()],
        params: &[Oid::INT4; 2],
        eval: &FixedContext::UTC,
        virtual_table: |_, _| None,
    };
    let parsed = pontoon_parse::split(sql).unwrap();
    let bound = cx.bind_statement(
        |binder| binder.statement(&parsed[0].statement),
        |bound, _| Ok(bound.statement),
    );
    let bound = bound.unwrap();
    let (rel, wanted) = bound.source().unwrap();
    let env = Environment {
        forces_batches: false,
        has_steps_on_demand: false,
        table: &|_| TableEstimate {
            counted: Some(1e6),
            ..TableEstimate::default()
        },
        eval: &FixedContext::UTC,
        params: &[Datum::Int4(1), Datum::Null],
        has_peers: false,
        allows_full_scans: true,
        cache_bytes: 0.0,
        cache_disk_bytes: 0.0,
    };
    shape(&pontoon_plan::plan(rel, &wanted, env).unwrap().plan)
}

#[test]
fn plans_match_the_golden_files() {
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden")).unwrap() {
        let path = entry.unwrap().path();
        let expected = std::fs::read_to_string(&path).unwrap();
        let statements = expected.lines().filter(|line| !line.starts_with(' '));
        let actual =
            Vec::from_iter(statements.map(|sql| format!("{sql}\n    {}\n", plan_of(sql)))).concat();
        match std::env::var_os("PONTOON_REWRITE") {
            Some(_) => std::fs::write(path, actual).unwrap(),
            None => assert!(actual == expected, "{} is now:\n{actual}", path.display()),
        }
    }
}
