//! Reads files as an import does, without a server: the types that it chooses, and the rows that it would send.

use std::io::Write;
use std::ops::ControlFlow;

use clap::Parser;
use encoding_rs::{Encoding, SHIFT_JIS, WINDOWS_1250, WINDOWS_1251, WINDOWS_1252};
use indicatif::ProgressBar;

use super::input::Input;
use super::options::ImportOptions;
use super::table::TableColumn;
use super::{columns, load, plan, survey};
use crate::files::column_type::ColumnType;
use crate::files::error::FileError;
use crate::files::report::Report;

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    options: ImportOptions,
}

/// The columns with their inferred types on one line, then the COPY data with `|` for its tabs.
fn read(bytes: &[u8], flags: &str, table: Option<&[TableColumn]>) -> Result<String, FileError> {
    let words = ["import", "-"].into_iter().chain(flags.split_whitespace());
    let mut options = CommandLine::parse_from(words).options;
    options.create = table.is_none();
    let (report, bar) = (Report { is_quiet: true }, ProgressBar::hidden());
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    let mut source = load::open(Input::new(file).unwrap(), table, &options, report)?;
    let (profiles, _) = survey::survey(source.as_mut(), &bar)?;
    let mut assignments = columns::select(source.fields(), &profiles, &options)?;
    match table {
        Some(table) => assignments = columns::match_columns(assignments, table, &options, report)?,
        None => columns::name_new_columns(&mut assignments, report),
    }
    let mut types = Vec::new();
    let readings = plan::plan(
        &assignments,
        &mut types,
        source.usual_mark(),
        &options,
        report,
    );
    let names = readings.iter().zip(types).map(|(reading, name)| {
        Vec::from_iter([reading.column.clone()].into_iter().chain(name)).join(" ")
    });
    let mut text = (Vec::from_iter(names).join(", ") + "\n").into_bytes();
    source.scan(&bar, &mut |record| {
        load::write_row(&record, &readings, &mut text).map(ControlFlow::Continue)
    })?;
    Ok(String::from_utf8(text).unwrap().replace('\t', "|"))
}

pub(super) fn created(bytes: impl AsRef<[u8]>, flags: &str) -> String {
    read(bytes.as_ref(), flags, None).unwrap_or_else(|error| error.to_string())
}

/// Loads into a table with the columns `name text` and `v` of this type.
fn loaded(text: &str, flags: &str, column_type: ColumnType) -> String {
    let table =
        [("name", ColumnType::Other), ("v", column_type)].map(|(name, column_type)| TableColumn {
            name: name.to_owned(),
            column_type,
            is_generated: false,
        });
    read(text.as_bytes(), flags, Some(&table)).unwrap_or_else(|error| error.to_string())
}

#[track_caller]
pub(super) fn assert_mentions(message: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| message.contains(part)), "{message}");
}

fn encoded(encoding: &'static Encoding, text: &str) -> Vec<u8> {
    encoding.encode(text).0.into_owned()
}

const CLEAN: &str = "name,unit_price,day\nMüller,1234.5,2024-01-31\nAnn,-2.25,2024-02-01\nBo,,\n";
const ROWS: &str = "name text, unit_price numeric, day date\nMüller|1234.5|2024-01-31\nAnn|-2.25|2024-02-01\nBo|\\N|\\N\n";

#[test]
fn ordinary_variants_give_the_rows_of_the_clean_file() {
    let german =
        "Name;Unit Price;Day\r\nMüller;1.234,5;31.01.2024\r\nAnn;-2,25;01.02.2024\r\nBo;;\r\n";
    let utf16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    let variants: [Vec<u8>; 14] = [
        CLEAN.into(),
        german.into(),
        encoded(WINDOWS_1252, german),
        utf16(&format!("\u{feff}{}", CLEAN.replace(',', "\t"))),
        utf16(CLEAN),
        format!("\u{feff}sep=|\n{}", CLEAN.replace(',', "|")).into(),
        CLEAN.trim_end().replace('\n', "\r").into(),
        CLEAN.replace(',', ", ").into(),
        CLEAN.replace('\n', ",\n").into(),
        format!("Sales, by day,\n,,\n{CLEAN},,\n\n").into(),
        format!(
            "# exported today\nSales\n{}",
            CLEAN.replace("Ann", "\n  \nAnn")
        )
        .into(),
        format!(
            "\"{}\"",
            CLEAN
                .trim_end()
                .replace(',', "\",\"")
                .replace('\n', "\"\n\"")
        )
        .into(),
        "name,unit_price,day\nMüller,\"1,234.5\",1/31/2024\nAnn,(2.25),2/1/2024\nBo,,\n".into(),
        "name,unit_price,day\nMüller,1.2345E+03,31 Jan 2024\nAnn,−2.25,\"Feb 1, 2024\"\nBo,,\n"
            .into(),
    ];
    for variant in variants {
        assert_eq!(
            created(&variant, ""),
            ROWS,
            "{}",
            String::from_utf8_lossy(&variant)
        );
    }
}

#[test]
fn an_ambiguity_names_the_line_the_value_and_the_option_that_settles_it() {
    for (text, parts, flags, rows) in [
        (
            "a;b\nx;7\ny;1.234\n",
            &["line 3", "\"1.234\"", "--decimal comma"][..],
            "--decimal comma",
            "x|7\ny|1234\n",
        ),
        (
            "a\tb\nx\t1.234\n",
            &["line 2", "\"1.234\"", "--decimal point"],
            "--decimal point",
            "x|1.234\n",
        ),
        (
            "a,b\nx,01/02/2024\n",
            &["line 2", "01/02/2024", "--date-order mdy"],
            "--date-order mdy",
            "x|2024-01-02\n",
        ),
        (
            "a,b,c\nx,1,2\ny,2\n",
            &["line 3", "2 fields", "--keep-short-rows"],
            "--keep-short-rows",
            "x|1|2\ny|2|\\N\n",
        ),
        (
            "a;b, c\nx;1,5\n",
            &["line 1", "--delimiter ';'"],
            "--delimiter ;",
            "x|1.5\n",
        ),
        (
            "x,1\ny,2\n",
            &["line 1", "\"1\"", "--no-header"],
            "--no-header",
            "x|1\ny|2\n",
        ),
        (
            "name\nSmith, J\nDoe, J\n",
            &["line 1", "--header-line"],
            "--delimiter ;",
            "Smith, J\nDoe, J\n",
        ),
        (
            "a,b\n,kg\nx,1\n",
            &["line 2", "\"kg\"", "--skip-lines 2"],
            "--skip-lines 2",
            "x|1\n",
        ),
        (
            "Who,What\na,b\nx,1\n",
            &["line 2", "--header-line 2"],
            "--header-line 2",
            "x|1\n",
        ),
        (
            "a,b\nx,1\nTotal,1\n",
            &["line 3", "totals", "--keep-odd-rows"],
            "--keep-odd-rows",
            "x|1\nTotal|1\n",
        ),
        (
            "a,b\nx,1\n\nSource: us,\n",
            &["line 4", "--skip-lines 4"],
            "--skip-lines 4",
            "x|1\n",
        ),
        (
            "a,b\nx,1\na,b\n",
            &["line 3", "repeated header"],
            "--skip-lines 3",
            "x|1\n",
        ),
        (
            "a,,c\nx,y,z\n",
            &["\"y\" in line 2", "--skip-column column_2"],
            "--skip-column column_2",
            "x|z\n",
        ),
    ] {
        assert_mentions(&created(text, ""), parts);
        assert_eq!(
            created(text, flags).split_once('\n').unwrap().1,
            rows,
            "{text}"
        );
    }
}

#[test]
fn the_last_row_or_another_field_settles_an_ambiguity() {
    let text = format!(
        "a;b\n{}1.000,5;13/02/2024\n",
        "1.234;01/02/2024\n".repeat(500)
    );
    assert!(created(text, "").starts_with("a numeric, b date\n1234|2024-02-01\n"));
    assert_eq!(
        created("a;b\n1.234;0,5\n", ""),
        "a bigint, b numeric\n1234|0.5\n"
    );
    assert_mentions(&created("a;b;c\n1.234;0,5;0.5\n", ""), &["ambiguous"]);
    assert_mentions(&created("a;b\n01/02/2024;31.01.2024\n", ""), &["ambiguous"]);
}

#[test]
fn a_new_column_is_text_unless_a_type_keeps_every_value() {
    for (values, expected) in [
        (["1", "-999999999999999"], "bigint"),
        (
            ["1", "0.1234567890123456789012345678901234567890"],
            "numeric",
        ),
        (["TRUE", "false"], "boolean"),
        (["2024-01-31", "2024-01-31 10:00"], "timestamp"),
        (
            ["2024-01-31T10:00:00Z", "2024-01-31 10:00+0530"],
            "timestamptz",
        ),
        (["1", "007"], "text"),
        (["1", "4111111111111111"], "text"),
        (["1", "n/a"], "text"),
        (["1.5", "1,5"], "text"),
        (["(1)", "(2)"], "text"),
        (["2", "2-"], "text"),
        (["1.2.10", "1.3.11"], "text"),
        (["31/01/49", "01/02/50"], "text"),
        (["31/01/2024", "01/31/2024"], "text"),
        (["2024-01-31", "2024-02-30"], "text"),
        (["2024-01-31 10:00Z", "2024-01-31 10:00"], "text"),
        (
            ["2024-01-31 10:00", "2024-01-31 10:00:00.123456789"],
            "text",
        ),
    ] {
        let result = created(format!("k;v\n1;{}\n2;{}\n", values[0], values[1]), "");
        assert!(
            result.starts_with(&format!("k bigint, v {expected}\n")),
            "{result}"
        );
        assert!(
            expected != "text" || result.ends_with(&format!("1|{}\n2|{}\n", values[0], values[1]))
        );
    }
}

#[test]
fn the_type_of_a_column_guides_the_reading_and_nothing_is_rounded_unasked() {
    let (integer, cents) = (
        ColumnType::Integer { bits: 32 },
        ColumnType::Numeric(Some((10, 2))),
    );
    let local = ColumnType::Timestamp {
        digits: 6,
        has_zone: false,
    };
    for (column_type, row, flags, expected) in [
        (&integer, "x;1.234", "", "x|1234\n"),
        (&integer, "x;12,0", "", "x|12\n"),
        (&integer, "x;-0,5", "", "--round"),
        (&integer, "x;-0,5", "--round", "x|-1\n"),
        (&integer, "x;3 kg", "", "has a unit"),
        (&integer, "x;n/a", "", "--null"),
        (&integer, "x;n/a", "--null n/a", "x|\\N\n"),
        (&cents, "x;1.230", "", "ambiguous"),
        (&cents, "x;1,230", "", "x|1.230\n"),
        (&cents, "x;1,239", "", "--round"),
        (
            &cents,
            "x;1,5\ny;2.5",
            "",
            "line 3: column \"v\": \"2.5\" is not a number with a decimal comma",
        ),
        (&ColumnType::Other, "x;01/02/2024", "", "x|01/02/2024\n"),
        (&ColumnType::Date, "x;31/01/49", "", "--first-year"),
        (
            &ColumnType::Date,
            "x;31/01/49",
            "--first-year 1950 --date-order dmy",
            "x|2049-01-31\n",
        ),
        (&ColumnType::Date, "x;45322", "", "serial number"),
        (
            &ColumnType::Date,
            "x;2024-01-31 00:00",
            "",
            "x|2024-01-31\n",
        ),
        (&ColumnType::Date, "x;2024-01-31 10:00", "", "time of day"),
        (&ColumnType::Date, "x;today", "", "not a date"),
        (&local, "x;1/31/2024 1:05 PM", "", "x|2024-01-31 13:05:00\n"),
        (&local, "x;2024-01-31 10:00+02", "", "time zone"),
        (&local, "x;2024-01-31 10:00 CET", "", "time zone"),
    ] {
        assert_mentions(
            &loaded(&format!("NAME;V\n{row}\n"), flags, column_type.clone()),
            &[expected],
        );
    }
}

#[test]
fn fields_find_their_columns_by_name() {
    let text = |file, flags| loaded(file, flags, ColumnType::Other);
    assert_eq!(text("Report\n V ,Name\na,b\n", ""), "v, name\na|b\n");
    assert_eq!(text("a,b\n", "--no-header"), "name, v\na|b\n");
    assert_eq!(
        text("who,x\na,b\n", "--column who=name --skip-column x"),
        "name\na\n"
    );
    assert_mentions(
        &text("name,x\na,b\n", ""),
        &["no column \"x\"", "--skip-column"],
    );
    assert_mentions(&text("v,V\na,b\n", ""), &["fields 1 and 2"]);
    assert_mentions(&text("a,b\nname,v\n", ""), &["line 1", "--header-line 2"]);
    assert_mentions(&text("a,b\n", ""), &["line 1", "--no-header"]);
    assert_eq!(
        created("Price (€),Price ($),%\na,b,c\n", ""),
        "price text, price_2 text, column_3 text\na|b|c\n"
    );
}

#[test]
fn quotes_keep_text_as_it_is_and_broken_ones_are_errors() {
    let text = "a,b\n\" x\",\"\"\n\"1\r\n\"\"2\"\"\",5\" nail\n=\"007\",\"=\"\"a\"\"\"\n";
    assert_eq!(
        created(text, ""),
        "a text, b text\n x|\n1\\r\\n\"2\"|5\" nail\n007|=\"a\"\n"
    );
    assert_mentions(
        &created("a,b\n\"x\ny\",1\n\"z,2\nw,3\n", ""),
        &["line 4", "never closed"],
    );
    assert_mentions(
        &created("a,b\nw,0\n\"x,1\n\"y\",2\n", ""),
        &["line 3", "must be doubled"],
    );
    assert_mentions(
        &created("a,b,c\nx,1,\ny,1,5,\nz,2,\n", ""),
        &["line 3", "4 fields"],
    );
    assert_mentions(&created("a,b\nx,1\ny,2\nz", ""), &["line 4", "1 field"]);
}

#[test]
fn lines_are_counted_across_the_reader_s_buffers() {
    // With rows of 7 bytes, the buffers end at every offset within a row.
    let text = format!("a,b\r\n{}x,1,2\r\n", "é,12\r\n".repeat(70_000));
    assert_mentions(&created(text, ""), &["line 70002"]);
}

#[test]
fn a_legacy_encoding_is_accepted_only_on_good_evidence() {
    for (encoding, word) in [
        (WINDOWS_1250, "Łódź"),
        (WINDOWS_1251, "Москва"),
        (SHIFT_JIS, "東京"),
        (WINDOWS_1252, "Peña"),
    ] {
        let bytes = encoded(encoding, &format!("city\nRome\n{word}\n"));
        assert_mentions(&created(&bytes, ""), &["line 3", "--encoding"]);
        let named = created(&bytes, &format!("--encoding {}", encoding.name()));
        assert_eq!(named, format!("city text\nRome\n{word}\n"));
    }
    let words = "съешь же ещё этих мягких французских булок да выпей чаю в чащах юга жил бы цитрус но \
        фальшивый экземпляр широкая электрификация южных губерний даст мощный толчок подъёму сельского \
        хозяйства нашей большой страны";
    let rows = words.replace(' ', "\n") + "\n";
    assert_eq!(
        created(encoded(WINDOWS_1251, &format!("w\n{rows}")), ""),
        format!("w text\n{rows}")
    );
    assert_mentions(
        &created(b"a\nM\xc3\xbcller\nM\xfcller\n", ""),
        &["line 3", "--encoding"],
    );
    assert_mentions(&created(b"a\nK\x8ase\n", ""), &["line 2", "--encoding"]);
}

#[test]
fn json_keeps_digits_strings_and_structure() {
    let objects = [
        r#"{"n": 12345678901234567890.10, "s": "12", "d": "2024-01-31", "j": {"a": [1.0, "}\""]}}"#,
        r#"{"j": "x", "n": 1.234, "late": true}"#,
    ];
    let expected = "n numeric, s text, d date, j jsonb, late boolean\n\
        12345678901234567890.10|12|2024-01-31|{\"a\":[1.0,\"}\\\\\"\"]}|\\N\n1.234|\\N|\\N|\"x\"|true\n";
    assert_eq!(created(objects.join("\n\n"), ""), expected);
    assert_eq!(
        created(format!("[\n{}\n]", objects.join(",\n")), ""),
        expected
    );
    let array = ColumnType::Array(Box::new(ColumnType::Integer { bits: 32 }));
    assert_eq!(
        loaded(r#"{"v": [[1.0], [null]]}"#, "", array),
        "v\n{{\"1\"},{NULL}}\n"
    );
    for (text, parts) in [
        ("{\"a\": 1}\n{\"a\": 1, \"a\": 2}", ["line 2", "twice"]),
        (
            "{\"a\": 1}\n{\"a\": 1\n{\"a\": 2}",
            ["line 2", "not valid JSON"],
        ),
        ("{\"a\": 1}\n7", ["line 2", "expected a JSON object"]),
        ("[{\"a\": 1},", ["line 1", "ends before"]),
    ] {
        assert_mentions(&created(text, ""), &parts);
    }
    assert_mentions(
        &created("{}", "--no-header"),
        &["--no-header does not apply"],
    );
}

#[test]
fn nested_int96_times_keep_their_years() {
    use parquet::data_type::{Int96, Int96Type};
    use parquet::file::writer::SerializedFileWriter;

    let schema = "message m { required group s { required int96 at; } }";
    let schema = parquet::schema::parser::parse_message_type(schema).unwrap();
    let mut writer =
        SerializedFileWriter::new(Vec::new(), schema.into(), std::sync::Arc::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    // The Julian day of 9999-12-31.
    let last_day = [Int96::from(vec![0, 0, 5_373_484])];
    column
        .typed::<Int96Type>()
        .write_batch(&last_day, None, None)
        .unwrap();
    column.close().unwrap();
    group.close().unwrap();
    let rows = created(writer.into_inner().unwrap(), "");
    assert!(rows.contains("9999-12-31 00:00:00"), "{rows}");
}
