//! Files as other programs write them: their dialects, headers, encodings and compressions.

use std::io::Write;

use encoding_rs::{MACINTOSH, WINDOWS_1252};

use super::tests::{assert_mentions, created};

#[track_caller]
fn assert_rows(cases: &[(&str, &str)]) {
    for (text, expected) in cases {
        assert_eq!(created(text, ""), *expected, "{text}");
    }
}

#[test]
fn the_dialect_follows_from_all_lines() {
    assert_rows(&[
        (
            "id\titem\n1\t\"Long\n2\tHook\n3\tRail 12\"\n",
            "id bigint, item text\n1|\"Long\n2|Hook\n3|Rail 12\"\n",
        ),
        (
            "id\titem\n1\t\"Oak\" shelf\n",
            "id bigint, item text\n1|\"Oak\" shelf\n",
        ),
        (
            "id\titem\n1\t\"two\nlines\"\n2\t\"a \"\"b\"\"\"\n",
            "id bigint, item text\n1|two\\nlines\n2|a \"b\"\n",
        ),
        (
            "id\tv\n1\t\\N\n2\tC:\\\\temp\\n\n3\t\n4\ta\\\tb\\\nc\n",
            "id bigint, v text\n1|\\N\n2|C:\\\\temp\\n\n3|\n4|a\\tb\\nc\n",
        ),
        (
            "id\tv\n1\t\\\\host\\share\n",
            "id bigint, v text\n1|\\\\\\\\host\\\\share\n",
        ),
        ("id\tv\n1\tC:\\temp\n", "id bigint, v text\n1|C:\\\\temp\n"),
        (
            "id\tv\n1\t\"a\\\\b\"\n",
            "id bigint, v text\n1|a\\\\\\\\b\n",
        ),
        (
            "id,v\n1,\"say \\\"hi\\\", \\\\\"\n2,\\N\n",
            "id bigint, v text\n1|say \"hi\", \\\\\n2|\\N\n",
        ),
        ("id,v\n1,\"C:\\\"\n", "id bigint, v text\n1|C:\\\\\n"),
    ]);
    assert_mentions(
        &created("id\tv\n1\t\\\\nas\\reports\n", ""),
        &["--dialect csv", "--dialect copy"],
    );
    let late = format!("id\tv\n{}2\t\"a\n3\tb\"\n", "1\tx\n".repeat(500));
    assert!(created(late, "").ends_with("2|\"a\n3|b\"\n"));
    assert_mentions(
        &created("id\tv\n1\t\"a\nb\"\n2\t\"c\n", ""),
        &["line 4", "never closed"],
    );
    assert_eq!(
        created("id\tv\n1\ta\\\\b\n", "--dialect plain"),
        "id bigint, v text\n1|a\\\\\\\\b\n"
    );
}

#[test]
fn a_header_is_told_from_titles_and_data() {
    let people = "name text, city text\nAnn|Rome\nBo|Oslo\n";
    assert_rows(&[
        ("# staff, by city\nname,city\nAnn,Rome\nBo,Oslo\n", people),
        ("Staff, March\n\nname,city\nAnn,Rome\nBo,Oslo\n", people),
        ("# name,city\nAnn,Rome\nBo,Oslo\n", people),
        ("name, city\nAnn,Rome\nBo,Oslo\n", people),
        ("name,city\n\nAnn,Rome\n\nBo,Oslo\n", people),
        (
            "Sales, 2024\nname,n\nAnn,1\n",
            "name text, n bigint\nAnn|1\n",
        ),
        ("# x,y\n1,2\n3,4\n", "x bigint, y bigint\n1|2\n3|4\n"),
        (
            "region,2021,2022\nEast,1.5,2\n",
            "region text, 2021 numeric, 2022 bigint\nEast|1.5|2\n",
        ),
        (
            "tree,height\nash,NA\nelm,2\n",
            "tree text, height text\nash|NA\nelm|2\n",
        ),
        ("image,xmin\na,4\n", "image text, xmin_ bigint\na|4\n"),
    ]);
    for header in ["Name, Age", "# of name,age"] {
        let text = format!("{header}\nAnn,unknown\nBob,30\nCy,40\n");
        assert_mentions(&created(text, ""), &["line 2", "--keep-odd-rows"]);
    }
    assert_mentions(
        &created("East,2021,2022\nWest,2019,2023\n", ""),
        &["--no-header"],
    );
}

#[test]
fn many_rows_may_end_early_unless_a_line_break_cuts_them() {
    assert_rows(&[(
        "id,tree,remark\n1,ash\n2,elm,tall\n3,oak\n",
        "id bigint, tree text, remark text\n1|ash|\\N\n2|elm|tall\n3|oak|\\N\n",
    )]);
    let cut = created("id,tree,remark\n1,a\nsh,low\n2,elm,tall\n", "");
    assert_mentions(&cut, &["line 2", "2 fields"]);
}

#[test]
fn numbers_follow_what_is_usual_beside_their_delimiter() {
    assert_rows(&[
        ("k,v\na,1.234\n", "k text, v numeric\na|1.234\n"),
        ("k,v\na,\"1,234\"\n", "k text, v bigint\na|1234\n"),
        ("k;v\na;1,234\n", "k text, v numeric\na|1.234\n"),
        ("k,v\na,101 205\nb,7\n", "k text, v text\na|101 205\nb|7\n"),
        ("k;v\na;101 205\nb;7\n", "k text, v bigint\na|101205\nb|7\n"),
        (
            "k,v\na,2-\nb,1.50-\nc,3\n",
            "k text, v numeric\na|-2\nb|-1.50\nc|3\n",
        ),
        (
            "{\"v\": NaN, \"s\": \"NaN\", \"j\": [-Infinity]}\n{\"v\": 1.5}",
            "v numeric, s text, j jsonb\nNaN|NaN|[\"-Infinity\"]\n1.5|\\N|\\N\n",
        ),
    ]);
}

#[test]
fn punctuation_and_line_ends_show_the_encoding() {
    let western = WINDOWS_1252.encode("v\nit’s £5 – “new”\n").0;
    assert_eq!(created(western, ""), "v text\nit’s £5 – “new”\n");
    let mac = MACINTOSH.encode("v\rMartínez\rPeña\r").0;
    assert_eq!(created(mac, ""), "v text\nMartínez\nPeña\n");
    let unclear = created(MACINTOSH.encode("v\nMartínez\n").0, "");
    assert_mentions(
        &unclear,
        &["\"Martínez\" is right, add --encoding macintosh"],
    );
}

#[test]
fn a_compressed_file_is_unpacked() {
    let text = b"k,v\na,1\n";
    let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    let mut xz =
        lzma_rust2::XzWriter::new(Vec::new(), lzma_rust2::XzOptions::with_preset(0)).unwrap();
    bzip2.write_all(text).unwrap();
    xz.write_all(text).unwrap();
    let zstandard = zstd::encode_all(&text[..], 1);
    for packed in [bzip2.finish(), xz.finish(), zstandard] {
        let packed = packed.unwrap();
        assert_eq!(created(&packed, ""), "k text, v bigint\na|1\n");
        let cut = super::input::Input::new({
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(&packed[..packed.len() - 8]).unwrap();
            file
        });
        assert!(cut.is_err());
    }
    assert_mentions(&created(b"7z\xbc\xaf\x27\x1c", ""), &["unpack"]);
}

#[test]
fn the_rows_of_parquet_are_counted_by_their_groups() {
    use arrow::array::{Int32Array, RecordBatch};
    use parquet::basic::Compression;
    use parquet::file::properties::WriterProperties;

    let column = std::sync::Arc::new(Int32Array::from(vec![7; 21]));
    let batch = RecordBatch::try_from_iter([("n", column as _)]).unwrap();
    let brotli =
        WriterProperties::builder().set_compression(Compression::BROTLI(Default::default()));
    let mut writer =
        parquet::arrow::ArrowWriter::try_new(Vec::new(), batch.schema(), Some(brotli.build()))
            .unwrap();
    writer.write(&batch).unwrap();
    let mut file = writer.into_inner().unwrap();
    // In Thrift: the count of 21 rows, and then the list of one row group.
    let count = file
        .windows(4)
        .position(|bytes| bytes == [0x16, 42, 0x19, 0x1c]);
    file[count.unwrap() + 1] = 0;
    assert_eq!(created(file, "").lines().count(), 22);
}
