//! Tests every virtual table on a small catalog: rows match their columns, definitions match PostgreSQL's.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::*;
use pontoon_catalog::virtual_tables::{VirtualRowSource, VirtualTable};
use pontoon_kv::StoredBytes;
use pontoon_types::context::backend::{Backend, Signal};
use pontoon_types::context::catalog::CatalogFunction;
use pontoon_types::context::job::{JobProgress, JobRecord};
use pontoon_types::context::replication::ReplicationCall;
use pontoon_types::context::services::{ClusterAccess, SequenceAccess, Services};
use pontoon_types::context::statistics::{
    StatementConflicts, StatementFilter, StatementStatistics, StatementTraffic,
};
use pontoon_types::context::stored::{DroppedTable, PreparedTransaction, StoredObject};
use pontoon_types::defined::domain::CheckDesc;
use pontoon_types::testing::FixedContext;
use pontoon_types::{Datum, Oid, PgType};

use crate::{TABLES, describe, find};

/// An evaluation context with one setting, on an idle cluster.
const CONTEXT: FixedContext = FixedContext {
    setting: Some(("statement_timeout", "2min")),
    services: Services {
        sequences: Some(&IdleCluster),
        cluster: Some(&IdleCluster),
        ..Services::NONE
    },
    ..FixedContext::UTC
};

/// A cluster without sessions or data, which no view may change.
struct IdleCluster;

impl SequenceAccess for IdleCluster {
    fn sequence_next(&self, _: Oid) -> Result<i64, SqlError> {
        unreachable!()
    }
    fn sequence_current(&self, _: Option<Oid>) -> Result<i64, SqlError> {
        unreachable!()
    }
    fn sequence_set(&self, _: Oid, _: i64, _: bool) -> Result<i64, SqlError> {
        unreachable!()
    }
    fn sequence_position(&self, _: Oid) -> Result<(i64, bool), SqlError> {
        Ok((1, true))
    }
}

impl ClusterAccess for IdleCluster {
    fn replication(&self, _: ReplicationCall, _: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
        Ok(Vec::new())
    }
    fn jobs(&self) -> Result<Vec<(JobRecord, JobProgress)>, SqlError> {
        Ok(Vec::new())
    }
    fn node_start_time(&self) -> i64 {
        0
    }
    fn blocking_pids(&self, _: i32) -> Result<Vec<i32>, SqlError> {
        Ok(Vec::new())
    }
    fn backends(&self) -> Result<Vec<Backend>, SqlError> {
        Ok(Vec::new())
    }
    fn backends_with_progress(&self) -> Result<Vec<Backend>, SqlError> {
        Ok(Vec::new())
    }
    fn statement_statistics(&self) -> Result<Vec<StatementStatistics>, SqlError> {
        Ok(Vec::new())
    }
    fn statement_traffic(&self) -> Result<Vec<StatementTraffic>, SqlError> {
        Ok(Vec::new())
    }
    fn statement_conflicts(&self) -> Result<Vec<StatementConflicts>, SqlError> {
        Ok(Vec::new())
    }
    fn dropped_tables(&self) -> Result<Vec<DroppedTable>, SqlError> {
        Ok(Vec::new())
    }
    fn prepared_transactions(&self) -> Result<Vec<PreparedTransaction>, SqlError> {
        Ok(Vec::new())
    }
    fn reset_statistics(&self, _: StatementFilter) -> Result<(), SqlError> {
        unreachable!()
    }
    fn stored_bytes(&self, _: StoredObject) -> Result<StoredBytes, SqlError> {
        Ok(StoredBytes::default())
    }
    fn signal(&self, _: i32, _: Signal, _: std::time::Duration) -> Result<bool, SqlError> {
        unreachable!()
    }
}

/// The views that list the objects of a session.
const OF_SESSION: [&str; 2] = ["pg_cursors", "pg_prepared_statements"];
/// These read their rows in a transaction.
const OF_TRANSACTION: [&str; 2] = ["pg_largeobject", "pg_largeobject_metadata"];

#[test]
fn views_of_a_session_fail_without_one() {
    for name in OF_SESSION {
        let VirtualRowSource::Catalog(rows) = find("pg_catalog", name).unwrap().rows else {
            panic!("{name}");
        };
        let error = rows(&sample(), &CONTEXT).unwrap_err();
        assert_eq!(error.state.code(), "0A000");
    }
}

fn column(attnum: i16, name: &str, ty: PgType) -> ColumnDesc {
    ColumnDesc {
        not_null: attnum == 1,
        ..ColumnDesc::plain(attnum, name, ty)
    }
}

fn rows_of(table: &VirtualTable, s: &CatalogSnapshot) -> Vec<Vec<Datum>> {
    match table.rows {
        VirtualRowSource::Catalog(rows) => rows(s, &CONTEXT).unwrap(),
        VirtualRowSource::Listed(rows, _) => rows(s, &Default::default(), &CONTEXT).unwrap(),
        VirtualRowSource::Cluster(rows) => {
            rows(&crate::live::cluster::tests::overview(), s, &CONTEXT).unwrap()
        }
        VirtualRowSource::Locks(rows) => {
            rows(&crate::live::locks::tests::two_on_one_row(), s, &CONTEXT).unwrap()
        }
        VirtualRowSource::Events(rows) => rows(vec![pontoon_kv::events::Event {
            at_ms: 1,
            node: pontoon_kv::NodeId(1),
            kind: "role_changed".into(),
            severity: "info".into(),
            role: Some("postgres".into()),
            message: "a role is dropped".into(),
        }]),
    }
}

fn sample() -> CatalogSnapshot {
    let mut s = CatalogSnapshot::default();
    for (oid, name) in [
        (PG_CATALOG, "pg_catalog"),
        (PUBLIC, "public"),
        (INFORMATION_SCHEMA, "information_schema"),
    ] {
        let schema = SchemaDesc {
            grants: pontoon_types::acl::Grants::default(),
            oid,
            name: name.to_owned(),
            owner: Oid(10),
            comment: Some("c".to_owned()),
        };
        s.schemas.insert(oid, Arc::new(schema));
    }
    let mut id = column(1, "id", PgType::new(Oid::INT4));
    id.identity = Some(Identity::Always);
    id.sequence = Some(Oid(20_001));
    let mut label = column(2, "Label", PgType::with_typmod(Oid::VARCHAR, 24));
    label.default = Some("'x'::character varying".to_owned());
    label.comment = Some("a label".to_owned());
    let mut dropped_column = column(3, "gone", PgType::new(Oid::TEXT));
    dropped_column.dropped = true;
    let price = column(
        4,
        "price",
        PgType::with_typmod(Oid::NUMERIC, (8 << 16 | 2) + 4),
    );
    let key = |column, descending| IndexColumn {
        column,
        descending,
        nulls_first: descending,
        expression: None,
        class: None,
        collation: None,
        equating_locale: None,
        signature_bytes: None,
    };
    let index = |oid: u32, id, name: &str, columns, kind, constraint: Option<u32>| {
        Arc::new(IndexDesc {
            oid: Oid(oid),
            id,
            name: name.to_owned(),
            columns,
            kind,
            constraint: constraint.map(Oid),
            nulls_not_distinct: false,
            include: Vec::new(),
            comment: None,
            deferral: Default::default(),
            ..IndexDesc::default()
        })
    };
    let table = TableDesc {
        oid: Oid(20_000),
        name: "thing".to_owned(),
        schema: PUBLIC,
        schema_name: "public".to_owned(),
        kind: RelationKind::Table,
        version: 1,
        columns: vec![id, label, dropped_column, price],
        storage_key: vec![0],
        storage: 20_000,
        indexes: vec![
            index(
                20_002,
                1,
                "thing_pkey",
                vec![key(0, false)],
                IndexKind::Primary,
                Some(20_003),
            ),
            index(
                20_004,
                2,
                "thing_i",
                vec![key(3, true), key(1, false)],
                IndexKind::Plain,
                None,
            ),
        ],
        next_index: 3,
        checks: vec![CheckDesc {
            is_unenforced: false,
            oid: Oid(20_005),
            name: "thing_check".to_owned(),
            expr: "(price > 0.5) AND (\"Label\" <> 'id')".to_owned(),
            not_valid: false,
        }],
        owner: Oid(10),
        view: None,
        comment: Some("things".to_owned()),
        depends: Vec::new(),
        options: Vec::new(),
        ..TableDesc::default()
    };
    let view = TableDesc {
        oid: Oid(20_010),
        name: "v".to_owned(),
        kind: RelationKind::View,
        columns: vec![column(1, "id", PgType::new(Oid::INT4))],
        storage_key: Vec::new(),
        indexes: Vec::new(),
        checks: Vec::new(),
        view: Some("SELECT id FROM thing".to_owned()),
        ..table.clone()
    };
    let sequence = SequenceDesc {
        is_unlogged: false,
        grants: pontoon_types::acl::Grants::default(),
        oid: Oid(20_001),
        name: "thing_id_seq".to_owned(),
        schema: PUBLIC,
        schema_name: "public".to_owned(),
        ty: Oid::INT4,
        start: 1,
        increment: 1,
        min: 1,
        max: 2_147_483_647,
        cache: 1,
        cycle: false,
        owned_by: Some((Oid(20_000), 0)),
        owner: Oid(10),
        comment: Some("numbers".to_owned()),
        storage: 20_001,
    };
    s.add_table(Arc::new(table));
    s.add_table(Arc::new(view));
    s.add_sequence(Arc::new(sequence));
    s
}

/// Whether a value is valid for a column of that type.
fn fits(value: &Datum, ty: Oid) -> bool {
    match value {
        Datum::Null => true,
        Datum::Bool(_) => ty == Oid::BOOL,
        Datum::Int2(_) => ty == Oid::INT2,
        Datum::Int4(_) => ty == Oid::INT4,
        Datum::Int8(_) => ty == Oid::INT8,
        Datum::Float4(_) => ty == Oid::FLOAT4,
        Datum::Oid(_) => matches!(ty, Oid::OID | Oid::REGPROC | Oid::XID | Oid::REGTYPE),
        Datum::Text(_) => {
            matches!(
                ty,
                Oid::TEXT | Oid::NAME | Oid::CHAR | Oid::VARCHAR | Oid::PG_NODE_TREE
            )
        }
        Datum::Timestamptz(_) => ty == Oid::TIMESTAMPTZ,
        Datum::Interval(_) => ty == Oid::INTERVAL,
        Datum::Float8(_) => ty == Oid::FLOAT8,
        Datum::Array(a) => match ty {
            Oid::INT2VECTOR => a.element == Oid::INT2,
            Oid::OIDVECTOR => a.element == Oid::OID,
            Oid::INT8_ARRAY => a.element == Oid::INT8,
            Oid::INT2_ARRAY => a.element == Oid::INT2,
            Oid::OID_ARRAY => a.element == Oid::OID,
            Oid::TEXT_ARRAY => a.element == Oid::TEXT,
            Oid::CHAR_ARRAY => a.element == Oid::CHAR,
            Oid::ACLITEM_ARRAY => a.element == Oid::ACLITEM,
            _ => false,
        },
        _ => false,
    }
}

#[test]
fn rows_fit_their_columns() {
    let s = sample();
    let mut filled = 0;
    let left_out = [OF_SESSION, OF_TRANSACTION].concat();
    for table in TABLES.iter().filter(|t| !left_out.contains(&t.name)) {
        let rows = rows_of(table, &s);
        filled += usize::from(!rows.is_empty());
        for row in &rows {
            assert_eq!(row.len(), table.columns.len(), "{table:?}");
            for (value, (name, ty)) in row.iter().zip(table.columns) {
                assert!(fits(value, *ty), "{table:?}.{name}: {value:?}");
            }
        }
    }
    assert!(filled > 50, "{filled}");
}

#[test]
fn system_tables_satisfy_their_constraints() {
    let s = sample();
    for table in crate::system::system_tables::SYSTEM_TABLES.iter() {
        if OF_TRANSACTION.contains(&table.name.as_str()) {
            continue;
        }
        let rows = rows_of(find("pg_catalog", &table.name).unwrap(), &s);
        for (at, column) in table.live_columns().filter(|(_, column)| column.not_null) {
            assert!(rows.iter().all(|row| !row[at].is_null()), "{}", column.name);
        }
        for index in table.indexes.iter().filter(|index| index.is_unique()) {
            let mut seen = std::collections::BTreeSet::new();
            for row in &rows {
                let key = Vec::from_iter(index.columns.iter().map(|key| &row[key.column]));
                assert!(seen.insert(format!("{key:?}")), "{}: {key:?}", index.name);
            }
        }
    }
}

#[test]
fn oids_are_unique() {
    let mut oids: Vec<Oid> = TABLES.iter().map(|t| t.oid).collect();
    oids.sort_unstable();
    oids.dedup();
    assert_eq!(oids.len(), TABLES.len());
    assert!(find("pg_catalog", "pg_class").is_some());
    assert!(find("public", "pg_class").is_none());
}

/// The value of `column` in the row of a pg_catalog table whose column `key.0` holds the OID `key.1`.
fn cell(table: &str, column: &str, key: (&str, Oid)) -> Datum {
    let table = find("pg_catalog", table).unwrap();
    let at = |name: &str| table.columns.iter().position(|(n, _)| *n == name).unwrap();
    let rows = rows_of(table, &sample());
    let row = rows
        .into_iter()
        .find(|r| matches!(r[at(key.0)], Datum::Oid(o) if o == key.1));
    row.unwrap()[at(column)].clone()
}

#[test]
fn indexes_and_checks_list_their_columns() {
    let ints = |d: Datum| match d {
        Datum::Array(a) => a.items.iter().filter_map(Datum::as_i64).collect::<Vec<_>>(),
        _ => Vec::new(),
    };
    assert_eq!(
        ints(cell("pg_constraint", "conkey", ("oid", Oid(20_005)))),
        [4, 2]
    );
    assert_eq!(
        ints(cell("pg_index", "indkey", ("indexrelid", Oid(20_004)))),
        [4, 2]
    );
    assert_eq!(
        ints(cell("pg_index", "indoption", ("indexrelid", Oid(20_004)))),
        [3, 0]
    );
    assert_eq!(
        ints(cell("pg_index", "indclass", ("indexrelid", Oid(20_004)))),
        [3125, 3126]
    );
}

#[test]
fn definitions() {
    let s = sample();
    let text_of_call = |function: CatalogFunction, args: &[Datum]| match describe(
        &s,
        &CONTEXT,
        &["public".to_owned()],
        function,
        args,
    )
    .unwrap()
    {
        Datum::Text(text) => text.to_string(),
        other => format!("{other:?}"),
    };
    let oid_args = |oid: u32| [Datum::Oid(Oid(oid))];
    assert_eq!(
        text_of_call(CatalogFunction::IndexDefinition, &oid_args(20_004)),
        "CREATE INDEX thing_i ON public.thing USING btree (price DESC, \"Label\")"
    );
    let second = [Datum::Oid(Oid(20_004)), Datum::Int4(2), Datum::Bool(true)];
    assert_eq!(
        text_of_call(CatalogFunction::IndexDefinition, &second),
        "\"Label\""
    );
    assert_eq!(
        text_of_call(CatalogFunction::ConstraintDefinition, &oid_args(20_003)),
        "PRIMARY KEY (id)"
    );
    assert_eq!(
        text_of_call(CatalogFunction::ConstraintDefinition, &oid_args(20_005)),
        "CHECK ((price > 0.5) AND (\"Label\" <> 'id'))"
    );
    assert_eq!(
        text_of_call(CatalogFunction::ViewDefinition, &oid_args(20_010)),
        " SELECT thing.id\n   FROM thing;"
    );
    let args = [Datum::text("public.thing"), Datum::text("id")];
    assert_eq!(
        text_of_call(CatalogFunction::SerialSequence, &args),
        "public.thing_id_seq"
    );
    assert_eq!(
        text_of_call(
            CatalogFunction::ObjectComment,
            &[Datum::Oid(Oid(20_000)), Datum::text("pg_class")]
        ),
        "things"
    );
    assert_eq!(
        text_of_call(
            CatalogFunction::ColumnComment,
            &[Datum::Oid(Oid(20_000)), Datum::Int4(2)]
        ),
        "a label"
    );
    assert_eq!(
        text_of_call(CatalogFunction::RoleName, &oid_args(10)),
        "postgres"
    );
    assert_eq!(
        text_of_call(CatalogFunction::RoleName, &oid_args(99)),
        "unknown (OID=99)"
    );
}

#[test]
fn settings_are_in_their_unit() {
    let table = find("pg_catalog", "pg_settings").unwrap();
    let rows = rows_of(table, &sample());
    let row = rows
        .iter()
        .find(|r| r[0].as_str() == Some("statement_timeout"))
        .unwrap();
    assert_eq!(
        (row[1].as_str(), row[2].as_str()),
        (Some("120000"), Some("ms"))
    );
}
