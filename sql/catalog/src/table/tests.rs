//! Row and key encodings round-trip, and keys sort in value order.

use pontoon_types::arrow::datum_at;
use pontoon_types::testing::FixedContext;
use pontoon_types::{Datum, Oid, PgType};
use proptest::prelude::*;

use super::{Layout, columns, key};
use crate::desc::{ColumnDesc, TableDesc};

fn table_of_many_types() -> TableDesc {
    let types = [
        Oid::BOOL,
        Oid::INT2,
        Oid::TEXT,
        Oid::FLOAT8,
        Oid::DATE,
        Oid::TIMESTAMPTZ,
        Oid::UUID,
        Oid::BYTEA,
        Oid::NUMERIC,
        Oid::INT8,
        Oid::JSONB,
    ];
    let column = |(attnum, oid)| ColumnDesc::plain(attnum, "a", PgType::new(oid));
    TableDesc {
        columns: (1..).zip(types).map(column).collect(),
        storage_key: vec![0],
        storage: 16_384,
        ..TableDesc::default()
    }
}

fn value(oid: Oid) -> BoxedStrategy<Datum> {
    let some = match oid {
        Oid::BOOL => any::<bool>().prop_map(Datum::Bool).boxed(),
        Oid::INT2 => any::<i16>().prop_map(Datum::Int2).boxed(),
        Oid::TEXT => ".{0,30}".prop_map(|s: String| Datum::text(s)).boxed(),
        Oid::FLOAT8 => any::<f64>().prop_map(Datum::Float8).boxed(),
        Oid::DATE => any::<i32>().prop_map(Datum::Date).boxed(),
        Oid::TIMESTAMPTZ => any::<i64>().prop_map(Datum::Timestamptz).boxed(),
        Oid::UUID => any::<[u8; 16]>().prop_map(Datum::Uuid).boxed(),
        Oid::BYTEA => any::<Vec<u8>>()
            .prop_map(|b| Datum::Bytea(b.into()))
            .boxed(),
        Oid::NUMERIC => "-?[0-9]{1,12}\\.[0-9]{0,6}"
            .prop_map(|s: String| {
                pontoon_types::io::input(&s, PgType::new(Oid::NUMERIC), &FixedContext::UTC)
                    .expect("numeric")
            })
            .boxed(),
        Oid::JSONB => Just(Datum::Json("{\"a\": 1}".into())).boxed(),
        _ => any::<i64>().prop_map(Datum::Int8).boxed(),
    };
    prop_oneof![1 => Just(Datum::Null), 4 => some].boxed()
}

fn row() -> BoxedStrategy<Vec<Datum>> {
    table_of_many_types()
        .columns
        .iter()
        .map(|c| value(c.ty.oid))
        .collect::<Vec<_>>()
        .boxed()
}

fn text(row: &[Datum]) -> String {
    // Debug form: exact for every type.
    row.iter().map(|d| format!("{d:?};")).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn rows_round_trip(rows in prop::collection::vec(row(), 1..20)) {
        let desc = table_of_many_types();
        let layout = Layout::new(&desc, &FixedContext::UTC).expect("layout");
        let bytes: Vec<_> = rows.iter().map(|r| layout.encode(r).expect("encode")).collect();
        let views: Vec<_> = bytes.iter().map(|b| layout.view(b).expect("view")).collect();
        let positions: Vec<usize> = (0..desc.columns.len()).rev().collect();
        let arrays = columns::decode(&layout, &views, &positions).expect("decode");
        for (i, row) in rows.iter().enumerate() {
            prop_assert_eq!(text(&layout.datums(&bytes[i]).expect("datums")), text(row));
            for (array, position) in arrays.iter().zip(&positions) {
                let found = datum_at(array.as_ref(), i, desc.columns[*position].ty.oid);
                prop_assert_eq!(text(&[found]), text(&row[*position..=*position]));
            }
        }
    }

    #[test]
    fn columns_added_later_are_filled(row in row(), old_width in 1_usize..10) {
        let now = table_of_many_types();
        let mut before = table_of_many_types();
        before.columns.truncate(old_width);
        let mut altered = now;
        altered.columns[10].missing = Some("[1]".to_owned());
        let old = Layout::new(&before, &FixedContext::UTC).expect("layout");
        let new = Layout::new(&altered, &FixedContext::UTC).expect("layout");
        let bytes = old.encode(&row[..old_width]).expect("encode");
        let read = new.datums(&bytes).expect("datums");
        prop_assert_eq!(text(&read[..old_width]), text(&row[..old_width]));
        prop_assert!(read[old_width..10].iter().all(Datum::is_null));
        prop_assert_eq!(text(&read[10..]), text(&[Datum::Json("[1]".into())]));
    }

    #[test]
    fn damaged_rows_never_panic(bytes in any::<Vec<u8>>()) {
        let layout = Layout::new(&table_of_many_types(), &FixedContext::UTC).expect("layout");
        let _ = layout.datums(&bytes);
    }

    #[test]
    fn index_keys_sort_in_value_order(
        a in value(Oid::INT8), b in value(Oid::INT8), descending: bool, nulls_first: bool
    ) {
        let bytes = |v: &Datum| {
            let mut out = Vec::new();
            key::append_secondary(v, Oid::INT8, descending, nulls_first, &mut out);
            out
        };
        let rank = |v: &Datum| match v.as_i64() {
            None => (if nulls_first { 0 } else { 2 }, 0),
            Some(n) => (1, if descending { -i128::from(n) } else { i128::from(n) }),
        };
        prop_assert_eq!(bytes(&a).cmp(&bytes(&b)), rank(&a).cmp(&rank(&b)));
    }
}

#[test]
fn long_rows_take_wide_offsets() {
    let desc = table_of_many_types();
    let layout = Layout::new(&desc, &FixedContext::UTC).expect("layout");
    let mut row = vec![Datum::Null; desc.columns.len()];
    row[2] = Datum::text("x".repeat(70_000));
    row[7] = Datum::Bytea(vec![7; 10].into());
    let bytes = layout.encode(&row).expect("encode");
    assert_eq!(text(&layout.datums(&bytes).expect("datums")), text(&row));
}
