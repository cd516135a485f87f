//! Runs rounds: creates tables, sends generated statements to both servers, and reports the differences.

use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

use super::difference::{Kind, Verdict, shown};
use super::generator::Generator;
use super::pair::{ComparisonFailure, Pair};
use super::random::Random;
use super::shrink::{Case, Shrinker};
use super::statement::Statement;
use super::table::{NAMES, Table};
use crate::mode::Mode;
use crate::wire::Address;

/// A round runs this many statements over one set of random tables.
const STATEMENTS_PER_ROUND: usize = 30;
/// Rounds between two lines of progress.
const PROGRESS_ROUNDS: u64 = 100;
/// Percentage of rounds that have one large table.
const LARGE_PERCENT: usize = 15;
/// Time zones of a session, which change from round to round.
const ZONES: [&str; 4] = ["UTC", "America/New_York", "Asia/Kolkata", "Europe/Berlin"];
/// Differences of one kind that are minimized and printed; further ones are counted.
const SHOWN_MAX: usize = 5;
/// Rows of an answer that are printed.
const ROWS_SHOWN: usize = 8;

/// The generator's options.
#[derive(Debug, Clone, Default)]
pub struct GenerateOptions {
    /// Determines every table and statement.
    pub seed: u64,
    /// How many statements.
    pub statements: usize,
    /// Statements that contain one of these texts are left out.
    pub left_out: Vec<String>,
    /// Where Pontoon runs; `None` starts one.
    pub pontoon: Option<Address>,
    /// The path that Pontoon takes.
    pub mode: Mode,
}

/// The results of a run.
#[derive(Debug, Default)]
pub struct Findings {
    /// Statements that both servers answered.
    pub compared: usize,
    /// Of these, answered with an error by both.
    pub same_errors: usize,
    /// Statements with different answers.
    pub different: usize,
    /// Refusals as not supported, by message.
    pub refused: BTreeMap<String, usize>,
    /// Statements that PostgreSQL refused or did not end in time.
    pub unanswered: usize,
    /// How often Pontoon had to be started again.
    pub restarts: usize,
}

/// Compares generated statements and prints every difference as a script.
///
/// # Errors
/// When a server cannot be started, or PostgreSQL's session ends.
pub fn generate(options: &GenerateOptions) -> Result<Findings, ComparisonFailure> {
    let started = Instant::now();
    let mut run = Run {
        pair: Pair::start(options.pontoon.clone(), options.mode)?,
        findings: Findings::default(),
        counts_by_kind: HashMap::new(),
        zone: ZONES[0],
    };
    let mut done = 0;
    let mut round = 0_u64;
    while done < options.statements {
        let seed = options.seed.wrapping_mul(1_000_003).wrapping_add(round);
        round += 1;
        done += run.round(seed, options)?;
        if round.is_multiple_of(PROGRESS_ROUNDS) {
            let different = run.findings.different;
            let seconds = started.elapsed().as_secs();
            eprintln!("{done} statements in {seconds} s: {different} different");
        }
    }
    run.findings.restarts = run.pair.restarts;
    let findings = run.findings;
    println!(
        "generated statements: {} of {} records pass; {} of them errors, seed {}, {} s",
        findings.compared - findings.different,
        findings.compared,
        findings.same_errors,
        options.seed,
        started.elapsed().as_secs()
    );
    Ok(findings)
}

struct Run {
    pair: Pair,
    findings: Findings,
    counts_by_kind: HashMap<Kind, usize>,
    zone: &'static str,
}

impl Run {
    /// Runs one round. Returns the number of statements generated, or 1 if the tables cannot be created, so
    /// that the run still ends.
    fn round(&mut self, seed: u64, options: &GenerateOptions) -> Result<usize, ComparisonFailure> {
        let mut random = Random::new(seed);
        let has_large = random.chance(LARGE_PERCENT);
        let tables: Vec<Table> = NAMES
            .iter()
            .enumerate()
            .map(|(index, name)| Table::new(name, has_large && index == 0, &mut random))
            .collect();
        let zone = random.one_of(ZONES);
        self.zone = zone;
        self.pair.set_zone(zone)?;
        if let Err(error) = self.pair.recreate_tables(&tables)? {
            let tables: Vec<String> = tables.iter().flat_map(Table::definition).collect();
            let tables = tables.join(";\n");
            println!("-- Seed {seed}: could not create the tables: {error}\n{tables};\n");
            self.findings.compared += 1;
            self.findings.different += 1;
            return Ok(1);
        }
        for number in 0..STATEMENTS_PER_ROUND as u64 {
            let statement = generate_statement(&tables, seed ^ ((number + 1) << 40));
            let sql = statement.tree.sql();
            if options.left_out.iter().any(|text| sql.contains(text)) {
                continue;
            }
            if self.compare(&tables, statement, seed)? {
                self.pair.recreate_tables(&tables)?.ok();
            }
        }
        Ok(STATEMENTS_PER_ROUND)
    }

    /// Runs a statement on both servers and reports a difference. Returns whether the tables must be
    /// recreated.
    fn compare(
        &mut self,
        tables: &[Table],
        statement: Statement,
        seed: u64,
    ) -> Result<bool, ComparisonFailure> {
        let is_script = statement.is_script();
        let kind = match self.pair.run_on_both(&statement)?.verdict {
            Verdict::Same(is_error) => {
                self.findings.compared += 1;
                self.findings.same_errors += usize::from(is_error);
                return Ok(is_script);
            }
            Verdict::Unsupported(message) => {
                *self.findings.refused.entry(message).or_default() += 1;
                return Ok(is_script);
            }
            Verdict::Unanswered => {
                self.findings.unanswered += 1;
                return Ok(is_script);
            }
            Verdict::Different(kind) => kind,
        };
        self.findings.compared += 1;
        self.findings.different += 1;
        let count = self.counts_by_kind.entry(kind.clone()).or_default();
        *count += 1;
        if *count > SHOWN_MAX {
            return Ok(is_script || kind == Kind::SessionLost);
        }
        let generated = statement.script();
        let case = Case {
            tables: tables.to_vec(),
            statement,
        };
        // Each attempt to minimize the statement would wait for the time limit again.
        if kind == Kind::Timeout {
            println!(
                "-- Seed {seed}: {kind:?}\nSET timezone = '{}';\n{}",
                self.zone,
                case.script()
            );
            return Ok(true);
        }
        self.pair.recreate_tables(&case.tables)?.ok();
        let case = Shrinker::new(&mut self.pair, kind.clone()).shrink(case)?;
        self.pair.recreate_tables(&case.tables)?.ok();
        let answers = self.pair.run_on_both(&case.statement)?;
        println!("-- Seed {seed}: {kind:?}");
        // Shrinking can lead to another fault of the same kind.
        println!("-- As generated:\n{}", comment(&generated));
        println!("SET timezone = '{}';\n{}", self.zone, case.script());
        println!(
            "-- PostgreSQL:\n{}",
            comment(&shown(Ok(&answers.postgres), ROWS_SHOWN))
        );
        println!(
            "-- Pontoon:\n{}\n",
            comment(&shown(answers.pontoon.as_ref(), ROWS_SHOWN))
        );
        Ok(true)
    }
}

fn comment(text: &str) -> String {
    text.lines()
        .map(|line| format!("--   {line}"))
        .collect::<Vec<_>>()
        .join("\n")
}

/// The statement of this seed.
fn generate_statement(tables: &[Table], seed: u64) -> Statement {
    let mut generator = Generator::new(tables, seed);
    match generator.random.below(100) {
        0..20 => generator.prepared(),
        20..35 => Statement::new(generator.script()),
        35..40 => Statement::new(generator.mistake()),
        40..42 => Statement::new(generator.volatile_count()),
        42..45 => Statement::new(generator.group_by_ordinals()),
        45..48 => Statement::new(generator.guarded_query()),
        48..50 => Statement::new(generator.hidden_rows()),
        50..52 => Statement::new(generator.recorded_calls()),
        _ => Statement::new(generator.whole_query()),
    }
}
