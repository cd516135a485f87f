//! Runs `slt --known` on a small suite, and plants each change that must fail it.

#![cfg(test)]

use std::fs;
use std::process::Command;

use tempfile::TempDir;

const PASSES: &str = "query I\nSELECT 1\n----\n1\n\n";
const WRONG: &str = "query I\nSELECT 2\n----\n1\n\n";
const FAILS: &str = "query I\nSELECT 1 / 0\n----\n1\n\n";

struct Corpus(TempDir);

impl Corpus {
    fn new(unstable: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("duckdb")).unwrap();
        fs::write(folder.path().join("unstable.tsv"), unstable).unwrap();
        Self(folder)
    }

    fn slt(&self, records: &[&str]) -> Command {
        fs::write(self.0.path().join("duckdb/a.slt"), records.concat()).unwrap();
        let mut slt = Command::new(env!("CARGO_BIN_EXE_slt"));
        slt.current_dir(&self.0).env_remove("PONTOON_REWRITE");
        slt.args(["--family", "duckdb", "--corpus", ".", "--known", "."]);
        slt
    }
}

#[track_caller]
fn expect(slt: &mut Command, status: i32, text: &str) {
    let output = slt.output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(status), "{printed}");
    assert!(printed.contains(text), "{printed}");
}

#[test]
fn a_run_must_equal_its_list() {
    let corpus = Corpus::new("");
    let counts = "1 passed, 0 failed, 1 known, 0 skipped";
    expect(
        corpus.slt(&[PASSES, FAILS]).env("PONTOON_REWRITE", "1"),
        0,
        counts,
    );
    expect(&mut corpus.slt(&[PASSES, FAILS]), 0, counts);
    expect(
        &mut corpus.slt(&[WRONG, FAILS]),
        1,
        "a.slt:1: wrong, but not listed",
    );
    expect(
        &mut corpus.slt(&[PASSES, WRONG]),
        1,
        "but listed as error 22012",
    );
    expect(&mut corpus.slt(&[PASSES, PASSES]), 1, "PONTOON_REWRITE=1");
    expect(&mut corpus.slt(&[]), 2, "no record");
}

#[test]
fn an_unstable_record_may_return_any_rows_but_no_error() {
    let corpus = Corpus::new("duckdb/a.slt\t6-11\tany-rows\tchance\n");
    expect(
        &mut corpus.slt(&[PASSES, PASSES, WRONG]),
        0,
        "skipped 2: chance",
    );
    expect(&mut corpus.slt(&[PASSES, FAILS]), 1, "not listed");
    expect(&mut corpus.slt(&[PASSES]), 2, "covers no record");
}

#[test]
fn the_followers_of_a_slow_record_keep_their_session() {
    let corpus = Corpus::new("");
    let records = [
        "statement ok\nPREPARE p AS SELECT 1\n\n",
        "query T\nSELECT pg_sleep(3600)\n----\n(empty)\n\n",
        "statement ok\nEXECUTE p\n\n",
    ];
    let counts = "2 passed, 0 failed, 0 known, 1 skipped";
    let mut rewrite = corpus.slt(&records);
    rewrite
        .env("PONTOON_REWRITE", "1")
        .args(["--timeout-s", "45"]);
    expect(&mut rewrite, 0, counts);
    expect(&mut corpus.slt(&records), 0, counts);
}

#[test]
fn records_that_are_not_reached_fail_even_a_rewrite() {
    let ends =
        "query T\nSELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(3600)\n----\nt\n\n";
    let corpus = Corpus::new("");
    let mut slt = corpus.slt(&[&ends.repeat(12), PASSES]);
    expect(slt.env("PONTOON_REWRITE", "1"), 1, "a.slt:61: unreached");
}
