//! Compares the encodings of a value of each type with the golden file `sql/encodings.txt`: in a row, in
//! keys, in an array and in messages between nodes.

use std::sync::Arc;

use pontoon_types::defined::catalog_text;
use pontoon_types::registry::registry;
use pontoon_types::terms::{TermKind, append_term};
use pontoon_types::testing::FixedContext;
use pontoon_types::{ArrayValue, Datum, Oid, PgType};

use super::{Layout, key};
use crate::desc::{ColumnDesc, TableDesc};

#[path = "../../../../sqllogictest/tests/source/golden.rs"]
mod golden;

/// A type name and a value as text. "enum" stands for a user-defined enum; its value is given as stored
/// bytes.
const VALUES: &[(&str, &str)] = &[
    ("bool", "t"),
    ("int2", "-2"),
    ("int4", "258"),
    ("int8", "-259"),
    ("oid", "260"),
    ("float4", "1.5"),
    ("float8", "-2.25"),
    ("numeric", "-12345.6700"),
    ("numeric", "NaN"),
    ("text", "é"),
    ("bytea", r"\x0001ff"),
    ("date", "2001-02-03"),
    ("time", "04:05:06.7"),
    ("timetz", "04:05:06+07"),
    ("timestamp", "2001-02-03 04:05:06"),
    ("timestamptz", "2001-02-03 04:05:06+07"),
    ("interval", "1 mon 2 days 3 s"),
    ("uuid", "00010203-0405-0607-0809-0a0b0c0d0e0f"),
    ("jsonb", r#"{"a": [1, "b", null, true]}"#),
    ("inet", "1.2.3.4/8"),
    ("cidr", "102::/16"),
    ("enum", r"\x0180"),
    ("macaddr", "08:00:2b:01:02:ff"),
    ("macaddr8", "08:00:2b:01:02:03:04:ff"),
    ("citext", "aÉ"),
    ("hstore", "a=>1, bb=>NULL"),
    ("ltree", "a.bb"),
    ("int4range", "[1,300)"),
    ("numrange", "(,1.50]"),
    ("daterange", "empty"),
    ("int8multirange", "{[1,2),[4,)}"),
    ("jsonpath", "strict $.a ? (@ > 1)"),
    ("bit", "1000000001"),
    ("varbit", "0111111"),
    ("money", "-2.58"),
    ("pg_lsn", "1/A0B"),
    ("txid_snapshot", "3:9:4,5"),
    ("pg_snapshot", "3:9:"),
    ("xid8", "4294969867"),
    ("point", "(1,-2.5)"),
    ("line", "{1,2,3}"),
    ("lseg", "[(1,2),(3,4)]"),
    ("box", "(1,2),(3,4)"),
    ("path", "[(1,2),(3,4)]"),
    ("polygon", "((1,2),(3,4))"),
    ("circle", "<(1,2),3>"),
    ("tsvector", "a:1,3B bb"),
    ("tsquery", "!a <2> (bb:* | c & d)"),
];

/// A value for each kind of terms, the byte strings under which an inverted index lists a row.
const INDEXED: &[(TermKind, &str, &str)] = &[
    (TermKind::Value, "int2", "-2"),
    (TermKind::Elements, "_text", "{a,NULL}"),
    (TermKind::Elements, "_int4", "{}"),
    (
        TermKind::JsonScalars,
        "jsonb",
        r#"{"a": [1.0, {"b": "c"}]}"#,
    ),
    (TermKind::JsonScalarsAndKeys, "jsonb", r#"{"a": null}"#),
    (TermKind::Pairs, "hstore", "a=>1, b=>NULL"),
    (TermKind::Lexemes, "tsvector", "a:1 bb"),
    (TermKind::Trigrams, "text", "aÉ"),
    (TermKind::Paths, "ltree", "a.bb"),
    (TermKind::Cells, "int8multirange", "{[17,19),[400,)}"),
];

fn parse(type_name: &str, text: &str) -> (Oid, Datum) {
    let mut types = registry().types().chain(registry().extension_types());
    let oid = types
        .find(|ty| ty.name == type_name)
        .map_or(Oid(1).to_user_type(), |ty| ty.oid);
    (
        oid,
        catalog_text::parse_value(text, PgType::new(oid), &FixedContext::UTC).unwrap(),
    )
}

#[test]
fn encodings_are_as_pinned() {
    let mut samples = golden::Samples::default();
    for (name, text) in VALUES {
        let (oid, value) = parse(name, text);
        let array = ArrayValue::vector(oid, vec![value.clone(), Datum::Null]);
        let row = [value, Datum::Null, Datum::Array(Arc::new(array))];
        let types = [oid, oid, registry().array_of(oid).unwrap()];
        let columns = (1..)
            .zip(types)
            .map(|(attnum, ty)| ColumnDesc::plain(attnum, "c", PgType::new(ty)));
        let table = TableDesc {
            columns: columns.collect(),
            storage_key: vec![0, 2],
            storage: 7,
            ..TableDesc::default()
        };
        let layout = Layout::new(&table, &FixedContext::UTC).unwrap();
        samples.add(&format!("{name} row"), layout.encode(&row).unwrap());
        samples.add(&format!("{name} key"), key::row_key(&table, &row).unwrap());
        let mut descending = Vec::new();
        for value in &row[..2] {
            key::append_secondary(value, oid, true, true, &mut descending);
        }
        samples.add(&format!("{name} descending"), descending);
        samples.add(
            &format!("{name} message"),
            postcard::to_vec(&row[0]).unwrap(),
        );
    }
    for (kind, name, text) in INDEXED {
        let mut keys = Vec::new();
        for term in kind.terms(&parse(name, text).1).unwrap() {
            append_term(&term, &mut keys);
        }
        samples.add(&format!("{name} terms {kind:?}"), keys);
    }
    samples.assert_file("sql/encodings.txt");
}
