//! `slt`: runs SQL suites against a server and prints how much of each passes.
//!
//! Without a choice of suites it runs our own cases and a sample of SQLite's sqllogictest files. Instead of
//! suites it can compare generated statements with PostgreSQL (`--generate`), rewrite the expected results
//! of our cases (`--rewrite`), or run a shell command against the server (`--with`).
//!
//! It starts a server unless `--connect` names one. It exits with 1 when a check fails or the server dies,
//! and with 2 when it cannot run.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use clap::Parser;
use clap::builder::ArgPredicate;
use pontoon_sqllogictest::cases::{rewrite, run_cases};
use pontoon_sqllogictest::corpus::{Dialect, Exclusions, SlowRecords, Suite, Unstable, list_files};
use pontoon_sqllogictest::generate::{GenerateOptions, generate};
use pontoon_sqllogictest::introspection::replay;
use pontoon_sqllogictest::known::KnownFailures;
use pontoon_sqllogictest::mode::Mode;
use pontoon_sqllogictest::scripts::{SCRIPT_SUITES, run_script};
use pontoon_sqllogictest::server::Engine;
use pontoon_sqllogictest::tally::{FileResult, Tally, shortened};
use pontoon_sqllogictest::target::Target;
use pontoon_sqllogictest::wire::Address;

/// Queries in the sample of the SQLite files; sized for three minutes on two cores.
const SQLITE_SAMPLE_QUERIES: usize = 4000;
/// A family is another project's suite in the format of sqllogictest-rs.
const FAMILIES: [&str; 5] = [
    "cockroach",
    "datafusion",
    "duckdb",
    "risingwave",
    "pgregress",
];
/// How many differences from a list of known failures are printed.
const DIFFERENCES_SHOWN_MAX: usize = 50;
/// One in this many generated statements may be refused, unless `--refused-max` is given.
const STATEMENTS_PER_REFUSAL: usize = 1000;
/// One in this many generated statements may lack an answer of PostgreSQL.
const STATEMENTS_PER_SKIP: usize = 50;

type BoxError = Box<dyn std::error::Error>;

#[derive(Debug, Parser)]
#[command(about = "Runs SQL suites against Pontoon or PostgreSQL")]
struct Options {
    /// Which database: pontoon or postgres.
    #[arg(long, default_value = "pontoon")]
    engine: Engine,
    /// Use the server at HOST:PORT instead of starting one.
    #[arg(long)]
    connect: Option<String>,
    /// Run our own cases.
    #[arg(long)]
    cases: bool,
    /// The path that the statements of the cases, the corpus or the generator are made to take.
    #[arg(long, value_enum, default_value_t, conflicts_with_all = ["rewrite", "with"])]
    mode: Mode,
    /// Run a sample of the SQLite files.
    #[arg(long)]
    sqlite: bool,
    /// Run the SQLite files whole.
    #[arg(long)]
    all: bool,
    /// Run a family: cockroach, datafusion, duckdb, risingwave, pgregress, or "every".
    #[arg(long)]
    family: Vec<String>,
    /// Replay the recorded introspection queries of drivers and tools.
    #[arg(long)]
    introspection: bool,
    /// Run a suite of the corpus that has its own script.
    #[arg(long, value_parser = SCRIPT_SUITES, conflicts_with = "file")]
    script: Vec<String>,
    /// Fail unless the failures of each foreign suite are those of its list in this folder. With
    /// PONTOON_REWRITE=1, write the list first.
    #[arg(long, conflicts_with_all = ["min_rate", "all", "generate", "rewrite", "with"])]
    known: Option<PathBuf>,
    /// Only files whose name contains this.
    #[arg(long, default_value = "")]
    file: String,
    /// Folder of the foreign suites.
    #[arg(long, env = "PONTOON_CORPUS", default_value = "../shared/corpus")]
    corpus: PathBuf,
    /// Folder of our own cases. Not built in: a checkout may be built in one place and run in
    /// another.
    #[arg(long, default_value = "sqllogictest/cases")]
    case_dir: PathBuf,
    /// Seconds that one statement may take; 300 with --known.
    #[arg(
        long,
        default_value_t = 20,
        default_value_if("known", ArgPredicate::IsPresent, "300")
    )]
    timeout_s: u64,
    /// How many causes of failure to print.
    #[arg(long, default_value_t = 25)]
    causes: usize,
    /// Write every failure to this file.
    #[arg(long)]
    report: Option<PathBuf>,
    /// Fail when less than this percentage of a foreign suite passes.
    #[arg(long)]
    min_rate: Option<f64>,
    /// Run this shell command with PGHOST, PGPORT, PGUSER and PGDATABASE set, instead of suites.
    #[arg(long)]
    with: Option<String>,
    /// Print a line for every file, not only for those with failures.
    #[arg(long, short)]
    verbose: bool,
    /// Compare generated statements with PostgreSQL instead of running suites.
    #[arg(long)]
    generate: bool,
    /// The seed of the generated statements.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many statements to generate.
    #[arg(long, default_value_t = 10_000)]
    statements: usize,
    /// How many generated statements Pontoon may refuse as unsupported; by default one in 1,000.
    #[arg(long)]
    refused_max: Option<usize>,
    /// Leave out generated statements that contain this text.
    #[arg(long)]
    leave_out: Vec<String>,
    /// Rewrite the expectations of our own cases from the server's answers (PostgreSQL).
    #[arg(long)]
    rewrite: bool,
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            eprintln!("slt: {error}");
            ExitCode::from(2)
        }
    }
}

/// Returns whether all checks passed, as do the functions for each suite and mode below.
fn run(options: &Options) -> Result<bool, BoxError> {
    if options.generate {
        return generated(options);
    }
    let mut target = open(options)?;
    if options.rewrite {
        for file in case_files(options)? {
            let path = options.case_dir.join(file);
            rewrite(&path, &mut target).map_err(|error| format!("{}: {error}", path.display()))?;
        }
        return Ok(true);
    }
    if let Some(command) = &options.with {
        let mut shell = Command::new("sh");
        let status = shell
            .args(["-c", command])
            .envs(target.libpq_variables())
            .status()?;
        return Ok(has_survived(&mut target) && status.success());
    }
    let has_suite_flag = options.cases
        || options.sqlite
        || options.all
        || options.introspection
        || !options.script.is_empty()
        || !options.family.is_empty();
    let mut report = String::new();
    let mut all_pass = true;
    if options.cases || !has_suite_flag {
        all_pass &= own_cases(options, &mut target, &mut report)?;
    }
    if options.sqlite || options.all || !has_suite_flag {
        all_pass &= sqlite(options, &mut target, &mut report)?;
    }
    let every: Vec<String> = FAMILIES.iter().map(|name| (*name).to_owned()).collect();
    let families = if options.family.iter().any(|name| name == "every") {
        &every
    } else {
        &options.family
    };
    for family in families {
        all_pass &= self::family(options, family, &mut target, &mut report)?;
    }
    if options.introspection {
        all_pass &= introspection(options, &mut target, &mut report)?;
    }
    for name in &options.script {
        if let Some(folder) = corpus_folder(options, name)? {
            let tally = run_script(name, &folder, &unstable(options, name)?, &target)?;
            all_pass &= judge(options, name, name, &tally, &mut report)?;
        }
    }
    if report.is_empty() && !options.file.is_empty() {
        return Err(format!("no file has {:?} in its name", options.file).into());
    }
    all_pass &= has_survived(&mut target);
    if let Some(path) = &options.report {
        std::fs::write(path, report)?;
    }
    Ok(all_pass)
}

fn has_survived(target: &mut Target) -> bool {
    let deaths = target.deaths();
    if deaths > 0 {
        println!("the server died {deaths} times");
    }
    deaths == 0
}

fn open(options: &Options) -> Result<Target, BoxError> {
    let wait_max = Duration::from_secs(options.timeout_s);
    Ok(match connect_address(options)? {
        None => Target::start(options.engine, wait_max, options.mode)?,
        Some(address) => Target::existing(options.engine, address, options.mode),
    })
}

/// The server that `--connect` names.
fn connect_address(options: &Options) -> Result<Option<Address>, BoxError> {
    let Some(place) = &options.connect else {
        return Ok(None);
    };
    let (host, port) = place.rsplit_once(':').ok_or("--connect needs HOST:PORT")?;
    Ok(Some(Address {
        host: host.to_owned(),
        wait_max: Duration::from_secs(options.timeout_s),
        ..Address::local(port.parse()?)
    }))
}

/// Compares generated statements; prints the unsupported features, the most frequent first.
fn generated(options: &Options) -> Result<bool, BoxError> {
    let findings = generate(&GenerateOptions {
        seed: options.seed,
        statements: options.statements,
        left_out: options.leave_out.clone(),
        pontoon: connect_address(options)?,
        mode: options.mode,
    })?;
    let mut refused: Vec<(&String, &usize)> = findings.refused.iter().collect();
    refused.sort_by_key(|(message, count)| (std::cmp::Reverse(**count), message.as_str()));
    for (message, count) in refused.into_iter().take(options.causes) {
        println!("  {count:>6}  {message}");
    }
    if findings.restarts > 0 {
        println!("the server died {} times", findings.restarts);
    }
    let refused: usize = findings.refused.values().sum();
    let refused_max = options
        .refused_max
        .unwrap_or(options.statements / STATEMENTS_PER_REFUSAL);
    let skipped_max = options.statements.div_ceil(STATEMENTS_PER_SKIP);
    let mut passes = findings.compared > 0 && findings.different == 0 && findings.restarts == 0;
    for (count, count_max, reason) in [
        (refused, refused_max, "Pontoon refuses the statement"),
        (
            findings.unanswered,
            skipped_max,
            "PostgreSQL refuses the statement or takes too long",
        ),
    ] {
        if count > 0 {
            println!("skipped {count}: {reason}; more than {count_max} fail the run");
        }
        passes &= count <= count_max;
    }
    Ok(passes)
}

fn case_files(options: &Options) -> Result<Vec<PathBuf>, BoxError> {
    let files = chosen_files(&options.case_dir, "slt", &options.file);
    if files.is_empty() {
        let folder = options.case_dir.display();
        return Err(format!("no case in {folder} has {:?} in its name", options.file).into());
    }
    Ok(files)
}

fn chosen_files(folder: &Path, extension: &str, filter: &str) -> Vec<PathBuf> {
    let mut files = list_files(folder, extension);
    files.retain(|file| file.display().to_string().contains(filter));
    files
}

fn own_cases(
    options: &Options,
    target: &mut Target,
    report: &mut String,
) -> Result<bool, BoxError> {
    let files = case_files(options)?;
    let tally = run_cases(&options.case_dir, &files, target, &mut progress(options))?;
    for failure in tally.failures() {
        println!("  {}  {}", failure.place, shortened(&failure.sql, 100));
        println!("    {}", failure.detail.trim_end().replace('\n', "\n    "));
    }
    print_rate("own cases", &tally, 0);
    append_report("own cases", &tally, report);
    let replays = (options.mode == Mode::Replay).then(|| target.replays());
    if let Some(replays) = replays {
        println!("own cases: {replays} replays");
    }
    Ok(tally.counted() > 0 && tally.passed() == tally.counted() && replays != Some(0))
}

fn sqlite(options: &Options, target: &mut Target, report: &mut String) -> Result<bool, BoxError> {
    let Some(folder) = corpus_folder(options, "sqlite")? else {
        return Ok(true);
    };
    if options.known.is_some() && !options.file.is_empty() {
        return Err(
            "--file changes the sample of the SQLite files, so --known does not apply".into(),
        );
    }
    let suite = Suite {
        files: chosen_files(&folder, "test", &options.file),
        folder,
        dialect: Dialect::Values,
        label: "postgresql".to_owned(),
        exclusions: Exclusions::read(&options.corpus.join("sqlite-exclude.tsv"))?,
        query_budget: (!options.all).then_some(SQLITE_SAMPLE_QUERIES),
        unstable: unstable(options, "sqlite")?,
        slow: slow(options, "sqlite")?,
    };
    let tally = suite.run(target, &mut progress(options))?;
    let name = if options.all {
        "SQLite, all"
    } else {
        "SQLite, sample"
    };
    judge(options, "sqlite", name, &tally, report)
}

fn family(
    options: &Options,
    name: &str,
    target: &mut Target,
    report: &mut String,
) -> Result<bool, BoxError> {
    if !FAMILIES.contains(&name) {
        return Err(format!("unknown family {name:?}; expected one of {FAMILIES:?}").into());
    }
    let Some(folder) = corpus_folder(options, name)? else {
        return Ok(true);
    };
    let mut files = chosen_files(&folder, "slt", &options.file);
    files.retain(|file| !file.starts_with("prelude"));
    let suite = Suite {
        files,
        folder,
        dialect: Dialect::Rows,
        label: target.engine().label().to_owned(),
        exclusions: Exclusions::default(),
        query_budget: None,
        unstable: unstable(options, name)?,
        slow: slow(options, name)?,
    };
    let tally = suite.run(target, &mut progress(options))?;
    judge(options, name, name, &tally, report)
}

fn introspection(
    options: &Options,
    target: &mut Target,
    report: &mut String,
) -> Result<bool, BoxError> {
    let Some(folder) = corpus_folder(options, "introspection")? else {
        return Ok(true);
    };
    let tally = replay(&folder, &options.file, target, &mut progress(options))?;
    judge(options, "introspection", "introspection", &tally, report)
}

/// The folder of an external suite. If it is absent, that is an error with `--known`, and else a notice.
fn corpus_folder(options: &Options, name: &str) -> Result<Option<PathBuf>, BoxError> {
    let folder = options.corpus.join(name);
    if folder.is_dir() {
        return Ok(Some(folder));
    }
    if options.known.is_some() {
        return Err(format!("{} does not exist", folder.display()).into());
    }
    println!("{name}: skipped, {} does not exist", folder.display());
    Ok(None)
}

fn rewrites_lists() -> bool {
    std::env::var_os("PONTOON_REWRITE").is_some()
}

fn known_failures(options: &Options, suite: &str) -> Result<Option<KnownFailures>, BoxError> {
    let Some(folder) = &options.known else {
        return Ok(None);
    };
    let path = folder.join(format!("{suite}.tsv"));
    Ok(Some(KnownFailures::read(&path, &options.file)?))
}

fn slow(options: &Options, suite: &str) -> Result<SlowRecords, BoxError> {
    Ok(match known_failures(options, suite)? {
        Some(_) if rewrites_lists() => SlowRecords::Measured,
        Some(list) => SlowRecords::Listed(list.slow()),
        None => SlowRecords::Listed(BTreeSet::new()),
    })
}

fn unstable(options: &Options, suite: &str) -> Result<Vec<Unstable>, BoxError> {
    let Some(folder) = &options.known else {
        return Ok(Vec::new());
    };
    let mut entries = Unstable::read(&folder.join("unstable.tsv"), suite)?;
    entries.retain(|entry| entry.file.contains(&options.file));
    Ok(entries)
}

/// Prints the results of a foreign suite under `title`, and checks them against `--known` or `--min-rate`.
fn judge(
    options: &Options,
    suite: &str,
    title: &str,
    tally: &Tally,
    report: &mut String,
) -> Result<bool, BoxError> {
    // `--file` may match in only one of several suites.
    if tally.files.is_empty() && !options.file.is_empty() {
        return Ok(true);
    }
    if tally.counted() == 0 {
        return Err(format!("{title}: no record has run").into());
    }
    append_report(title, tally, report);
    let skipped = tally.skipped();
    for (reason, count) in &skipped {
        println!("skipped {count}: {reason}");
    }
    let Some(mut list) = known_failures(options, suite)? else {
        print_rate(title, tally, options.causes);
        return Ok(options.min_rate.is_none_or(|rate| tally.rate() >= rate));
    };
    if rewrites_lists() {
        list.rewrite(tally)?;
    }
    let comparison = list.compare(tally);
    for difference in comparison.differences.iter().take(DIFFERENCES_SHOWN_MAX) {
        println!("  {difference}");
    }
    let failed = comparison.differences.len();
    if failed > 0 && !rewrites_lists() {
        println!("To accept these changes: PONTOON_REWRITE=1 scripts/test-suites {suite}");
    }
    println!(
        "{title}: {} passed, {failed} failed, {} known, {} skipped",
        tally.passed(),
        comparison.known,
        skipped.values().sum::<usize>()
    );
    Ok(failed == 0)
}

fn progress(options: &Options) -> impl FnMut(&FileResult) {
    let verbose = options.verbose;
    move |file| {
        if verbose || file.broken.is_some() {
            let note = file.broken.as_deref().unwrap_or_default();
            println!(
                "  {:>5} of {:>5}  {:>7.1} s  {}  {note}",
                file.passed,
                file.counted,
                file.elapsed_ms as f64 / 1000.0,
                file.name
            );
        }
    }
}

/// Prints a suite's pass rate and at most `causes` causes of failure.
fn print_rate(name: &str, tally: &Tally, causes: usize) {
    if causes > 0 && tally.passed() < tally.counted() {
        println!("{name}: most frequent causes of failure");
        print!("{}", tally.causes(causes));
    }
    println!(
        "{name}: {} of {} records pass ({:.2} %), {} files",
        tally.passed(),
        tally.counted(),
        tally.rate(),
        tally.files.len()
    );
}

/// Appends the results of each file and all failures to `report`.
fn append_report(name: &str, tally: &Tally, report: &mut String) {
    report.push_str(&format!(
        "# {name}\n{}\n{}\n",
        tally.file_table(),
        tally.causes(200)
    ));
    for failure in tally.failures() {
        report.push_str(&format!(
            "{}\n{}\n    {}\n\n",
            failure.place, failure.sql, failure.detail
        ));
    }
}
