//! Differential tests against results of PostgreSQL 15 in `testdata/*.tsv`; see each file's header.
//! Also tests ties in `min` and `max`, and the conversion of a row to JSON.

use pontoon_types::arrow::{build_array, datum_at};
use pontoon_types::datetime::Zone;
use pontoon_types::oid::{Oid, PgType};
use pontoon_types::order::compare::are_identical;
use pontoon_types::order::sort_key;
use pontoon_types::registry::{FunctionBody, SetBody, registry};
use pontoon_types::testing::FixedContext;
use pontoon_types::{Datum, call, compare, io};

/// Checks the function calls in `table`, one per line: `function oid \t argument type,... \t result type \t
/// argument ... \t = \t expected`. A value is its text or `\N` for NULL; an error is `!SQLSTATE message`.
/// Each row of a set ends with `;`.
fn check(name: &str, table: &str) {
    let cx = FixedContext::in_zone(Zone::parse("Europe/Berlin").unwrap());
    let (mut good, mut bad) = (0, Vec::new());
    for line in table.lines().filter(|l| !l.starts_with('#')) {
        let fields: Vec<String> = line.split('\t').map(unescape).collect();
        let function = registry().function(Oid(fields[0].parse().unwrap()));
        let types: Vec<Oid> = fields[1]
            .split(',')
            .filter(|t| !t.is_empty())
            .map(|t| Oid(t.parse().unwrap()))
            .collect();
        let result = Oid(fields[2].parse().unwrap());
        let expected = &fields[4 + types.len()];
        let Some(function) = function else {
            bad.push(format!("missing function: {line}"));
            continue;
        };
        let mut compute = || -> Result<String, pontoon_base::error::SqlError> {
            let mut args = Vec::new();
            for (text, ty) in fields[3..].iter().zip(&types) {
                args.push(if text == "\\N" {
                    Datum::Null
                } else {
                    io::input(text, PgType::new(*ty), &cx)?
                });
            }
            if let FunctionBody::Set {
                body: SetBody::Computed(rows),
                ..
            } = &function.body
            {
                let rows = rows(&cx, &args)?.into_iter();
                return Ok(rows.map(|row| row_text(row, &cx) + ";").collect());
            }
            let value = call(function, &args, &cx)?;
            // The vectorized implementation, if there is one, must give the same value.
            if let FunctionBody::Scalar {
                vector: Some(kernel),
                ..
            } = &function.body
            {
                let columns = args.iter().zip(&types);
                let columns: Vec<_> = columns
                    .map(|(v, t)| build_array(*t, std::iter::once(v)).unwrap())
                    .collect();
                if let Some(again) = kernel(&cx, &columns, 1)? {
                    let again = datum_at(again.as_ref(), 0, result);
                    assert!(
                        are_identical(&value, &again),
                        "{line}: {value:?} but {again:?}"
                    );
                }
            }
            Ok(if value.is_null() {
                "\\N".to_owned()
            } else {
                io::to_text(&value, result, &cx)
            })
        };
        let got = match std::panic::catch_unwind(std::panic::AssertUnwindSafe(&mut compute)) {
            Ok(Ok(text)) => text,
            Ok(Err(e)) => format!("!{} {}", e.state.code(), e.message),
            Err(_) => "panic".to_owned(),
        };
        if got == *expected {
            good += 1;
        } else {
            bad.push(format!(
                "{}({}) expected [{expected}] got [{got}]",
                function.name,
                fields[3..3 + types.len()].join(" | ")
            ));
        }
    }
    let total = good + bad.len();
    if let Ok(path) = std::env::var("PONTOON_DIFFERENTIAL_REPORT") {
        std::fs::write(format!("{path}/{name}.txt"), bad.join("\n")).unwrap();
    }
    assert!(
        bad.is_empty(),
        "{name}: {good} of {total}; first: {:#?}",
        &bad[..bad.len().min(30)]
    );
}

/// The text of a row's only column, or of the row as a record.
fn row_text(row: Vec<Datum>, cx: &FixedContext) -> String {
    let value = match row.as_slice() {
        [only] => only.clone(),
        _ => Datum::record(row.into_iter().map(|v| (io::type_of(&v), v)).collect()),
    };
    io::to_text(&value, io::type_of(&value), cx)
}

fn unescape(field: &str) -> String {
    if field == "\\N" {
        return field.to_owned();
    }
    let mut out = String::new();
    let mut chars = field.chars();
    while let Some(c) = chars.next() {
        match (c, c == '\\') {
            (_, false) => out.push(c),
            _ => out.push(match chars.next() {
                Some('n') => '\n',
                Some('t') => '\t',
                Some('r') => '\r',
                Some(other) => other,
                None => '\\',
            }),
        }
    }
    out
}

/// `type \t text \t expected`: input and output of a type.
fn check_io(name: &str, table: &str) {
    let cx = FixedContext::in_zone(Zone::parse("Europe/Berlin").unwrap());
    let mut bad = Vec::new();
    for line in table.lines().filter(|l| !l.starts_with('#')) {
        let fields: Vec<String> = line.split('\t').map(unescape).collect();
        let ty = Oid(fields[0].parse().unwrap());
        let got = match io::input(&fields[1], PgType::new(ty), &cx) {
            Ok(v) => {
                let mut key = Vec::new();
                sort_key::append(&v, ty, &mut key);
                let mut bytes = Vec::new();
                io::send(&v, ty, &pontoon_types::NoUserTypes, &mut bytes);
                match io::receive(&bytes, ty, &cx) {
                    Ok(back) => assert!(compare(&v, &back).is_eq(), "{line}: {back:?}"),
                    Err(e) => panic!("{line}: {e}"),
                }
                io::to_text(&v, ty, &cx)
            }
            Err(e) => format!("!{} {}", e.state.code(), e.message),
        };
        if got != fields[2] {
            bad.push(format!(
                "{} [{}] expected [{}] got [{got}]",
                ty.0, fields[1], fields[2]
            ));
        }
    }
    if let Ok(path) = std::env::var("PONTOON_DIFFERENTIAL_REPORT") {
        std::fs::write(format!("{path}/{name}.txt"), bad.join("\n")).unwrap();
    }
    assert!(
        bad.is_empty(),
        "{} differ; first: {:#?}",
        bad.len(),
        &bad[..bad.len().min(30)]
    );
}

#[test]
fn functions_give_postgresql_results() {
    check("functions", include_str!("testdata/functions.tsv"));
}

#[test]
fn regular_expressions_give_postgresql_results() {
    check("regexp", include_str!("testdata/regexp.tsv"));
}

#[test]
fn operators_give_postgresql_results() {
    check("operators", include_str!("testdata/operators.tsv"));
}

#[test]
fn types_read_and_write_as_postgresql() {
    check_io("io", include_str!("testdata/io.tsv"));
}

#[test]
fn json_paths_give_postgresql_results() {
    check_io("jsonpath_io", include_str!("testdata/jsonpath_io.tsv"));
    check("jsonpath", include_str!("testdata/jsonpath.tsv"));
}

#[test]
fn bit_strings_money_and_log_positions_give_postgresql_results() {
    check_io("bit_money_io", include_str!("testdata/bit_money_io.tsv"));
    check("bit_money", include_str!("testdata/bit_money.tsv"));
}

#[test]
fn geometric_types_give_postgresql_results() {
    check_io("geometry_io", include_str!("testdata/geometry_io.tsv"));
    check("geometry", include_str!("testdata/geometry.tsv"));
}

#[test]
fn text_search_gives_postgresql_results() {
    check_io("search_io", include_str!("testdata/search_io.tsv"));
    check("search", include_str!("testdata/search.tsv"));
}

#[test]
fn hashes_and_binary_formats_are_those_of_postgresql() {
    check("hash_send", include_str!("testdata/hash_send.tsv"));
}

#[test]
fn extra_float_digits_round_output_as_in_postgresql_but_not_stored_text() {
    let table = include_str!("testdata/float_digits.tsv");
    for line in table.lines().filter(|l| !l.starts_with('#')) {
        let [digits, ty, text, expected] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let cx = FixedContext {
            setting: Some(("extra_float_digits", digits)),
            ..FixedContext::UTC
        };
        let ty = PgType::new(Oid(ty.parse().unwrap()));
        let value = io::input(text, ty, &cx).unwrap();
        assert_eq!(io::to_text(&value, ty.oid, &cx), expected, "{line}");
        let exact = io::to_text(&value, ty.oid, &FixedContext::UTC);
        assert_eq!(
            pontoon_types::defined::catalog_text::value_text(&value, ty, &cx),
            exact
        );
    }
}

#[test]
fn the_longest_text_search_query_is_rewritten() {
    let phrase = |lexeme: &str| Datum::text([lexeme; 1_000].join(" <-> "));
    let function = registry().function(Oid(3684)).unwrap();
    let args = [phrase("a"), Datum::text("a"), Datum::text("b")];
    let rewritten = call(function, &args, &FixedContext::UTC).unwrap();
    assert_eq!(rewritten.as_str(), phrase("'b'").as_str());
}

#[test]
fn min_and_max_return_the_last_of_equal_values() {
    use pontoon_types::numeric::Numeric;
    use pontoon_types::registry::FunctionBody;
    for name in ["max", "min"] {
        let functions = registry().functions_named(name);
        let function = functions.iter().find(|f| f.args == [Oid::NUMERIC]).unwrap();
        let FunctionBody::Aggregate(aggregate) = &function.body else {
            panic!("{name}")
        };
        let mut state = (aggregate.start)(&[PgType::new(Oid::NUMERIC)]);
        for text in ["1.50", "1.5"] {
            state
                .update(&[Datum::Numeric(Numeric::parse(text).unwrap())])
                .unwrap();
        }
        let cx = FixedContext::in_zone(Zone::UTC);
        assert_eq!(
            io::to_text(&state.finish(&cx).unwrap(), Oid::NUMERIC, &cx),
            "1.5"
        );
    }
}

#[test]
fn column_names_and_values_become_a_json_object() {
    let cx = FixedContext::in_zone(Zone::UTC);
    let function = registry().functions_named("pontoon_json_row")[0];
    let names = io::input("{a,b}", PgType::new(Oid::TEXT_ARRAY), &cx).unwrap();
    let row = [names, Datum::Int4(1), Datum::text("x")];
    let json = call(function, &row, &cx).unwrap();
    assert_eq!(json.as_str(), Some(r#"{"a":1,"b":"x"}"#));
}
