//! EXPLAIN: describes a plan in PostgreSQL's terms.
//!
//! ANALYZE runs the statement and adds the actual rows and time to the first line; per-operator row counts
//! are planner estimates. [`crate::explain_dist`] formats the DIST section.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::time::Instant;

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_base::stack::with_ample_stack;
use pontoon_bind::routines::user_function::as_user_call;
use pontoon_bind::tree::{BoundStatement, ColId, Expr, SetOp, SortKey};
use pontoon_plan::build;
use pontoon_plan::node::{Access, InvertedAccess, KeyAccess, Op, Plan};
use pontoon_plan::prune::children;
use pontoon_plan::result::Outcome;
use pontoon_types::registry::{Function, registry};
use pontoon_types::{Datum, io};

use crate::context::ExecContext;
use crate::explain_dist::{self, DistReport};
use crate::explain_report::{ExplainReport, Measured, PlanLine, ShownOperator};
use crate::point::PointPlan;
use crate::prepared::Executable;
use crate::remote::FragmentStats;
use crate::rows::Executor;
use crate::vector::explain_fragments::assign_fragments;

/// The name and the arguments of a call as the statement has them.
fn as_written<'e>(function: &Function, args: &'e [Expr]) -> (&'e str, &'e [Expr]) {
    match as_user_call(function, args) {
        Some((stored, args)) => (
            stored.split_once('.').map_or(stored, |(_, name)| name),
            args,
        ),
        None => (function.name, function.written_args(args)),
    }
}

/// Options of EXPLAIN.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExplainOptions {
    /// Run the statement and measure.
    pub analyze: bool,
    /// Show the columns that each operator outputs.
    pub verbose: bool,
    /// Omit row estimates.
    pub no_costs: bool,
    /// DIST: show which node runs each plan fragment, and the requests to each range.
    pub dist: bool,
    /// Show the measured time in the first line.
    pub timing: bool,
    /// Show the times of planning and execution at the end.
    pub summary: bool,
    /// Show the planner's settings that were changed.
    pub settings: bool,
    /// BUFFERS. Pontoon has no such counters, which the session reports in a notice.
    pub buffers: bool,
    /// WAL, handled like BUFFERS.
    pub wal: bool,
    /// FORMAT JSON.
    pub is_json: bool,
}

/// The rows of EXPLAIN. `settings` is the text that the SETTINGS option adds.
pub fn explain(
    executable: &Executable,
    mut cx: ExecContext,
    options: ExplainOptions,
    settings: Option<String>,
) -> BoxFuture<'_, Result<Vec<String>, SqlError>> {
    Box::pin(async move {
        executable.check_runnable(&cx.catalog, &*cx.eval)?;
        if options.dist {
            cx.fragment_stats = Some(FragmentStats::new(!options.analyze));
            cx.txn.count_requests();
        }
        let mut out = Printer {
            cx: &cx,
            options,
            names: HashMap::new(),
            outputs: HashMap::new(),
            scans: HashMap::new(),
            report: ExplainReport::default(),
        };
        let (statement, started) = (&executable.statement, Instant::now());
        let point = executable.point().filter(|_| cx.fast_path);
        let plan = out.statement(statement, 0)?;
        let planning_ms = started.elapsed().as_secs_f64() * 1_000.0;
        if let Some(plan) = &plan {
            out.engine(point, plan);
        }
        let mut report = out.report;
        report
            .properties
            .extend(settings.map(|text| ("Settings", text)));
        report
            .times_ms
            .extend(options.summary.then_some(("Planning Time", planning_ms)));
        let local_reason = explain_dist::local_reason(&cx);
        if options.analyze {
            let started = Instant::now();
            let rows = count_rows(crate::execute(executable, cx.clone()).await?).await?;
            let elapsed_ms = started.elapsed().as_secs_f64() * 1_000.0;
            let time_ms = options.timing.then_some(elapsed_ms);
            report.measured = Some(Measured { rows, time_ms });
            report
                .times_ms
                .extend(options.summary.then_some(("Execution Time", elapsed_ms)));
        }
        if options.is_json {
            // Its values nest as deeply as the plan.
            return Ok(vec![with_ample_stack(|| report.json())]);
        }
        let mut lines = report.text();
        if let Some(fragment_stats) = &cx.fragment_stats {
            if !options.analyze
                && let Some(plan) = &plan
            {
                assign_fragments(&Executor::new(cx.clone()), plan)?;
            }
            lines.extend(explain_dist::lines(&DistReport::of(
                &cx,
                fragment_stats,
                local_reason,
            )));
        }
        Ok(lines)
    })
}

/// The number of rows that a statement returns or writes.
async fn count_rows(outcome: Outcome) -> Result<usize, SqlError> {
    let mut rows = 0;
    match outcome {
        Outcome::Rows { mut source, .. } => {
            while let Some(batch) = source.next().await? {
                rows += batch.len();
            }
        }
        Outcome::Done(tag) => rows = tag.row_count(),
        _ => {}
    }
    Ok(rows)
}

/// The key in JSON of the table that an operator reads or writes.
const RELATION: &str = "Relation Name";

struct Printer<'a> {
    cx: &'a ExecContext,
    options: ExplainOptions,
    names: HashMap<ColId, String>,
    /// How VERBOSE shows a column: with its table, or as the expression that computes it.
    outputs: HashMap<ColId, String>,
    /// The number of scans of each table so far. Later ones get a suffix, in place of an alias.
    scans: HashMap<String, usize>,
    report: ExplainReport,
}

impl Printer<'_> {
    /// Plans and prints a statement. Returns the plan unless the statement runs as several (*steps*), as
    /// MERGE does.
    fn statement(
        &mut self,
        statement: &BoundStatement,
        mut depth: usize,
    ) -> Result<Option<Plan>, SqlError> {
        let verb = match statement {
            BoundStatement::Query(_) => "",
            BoundStatement::Insert(_) => "Insert",
            BoundStatement::Update(_) => "Update",
            BoundStatement::Delete(_) => "Delete",
            BoundStatement::Steps(all) => {
                for (number, step) in (1..).zip(&all.steps) {
                    let cte = step
                        .cte
                        .map(|cte| format!(": CTE {cte}"))
                        .unwrap_or_default();
                    self.line(0, &format!("Step {number}{cte}"), None);
                    self.statement(&step.statement, 1)?;
                }
                return Ok(None);
            }
        };
        let Some((rel, wanted)) = statement.source() else {
            return Ok(None);
        };
        let plan = build::plan(rel, &wanted, &|storage| {
            self.cx.node_resources.row_estimate(storage)
        })?;
        self.collect_names(&plan);
        if let Some(table) = statement.target_table() {
            let write = self.operator(depth, verb, None);
            let object = Some((RELATION, table.name.clone()));
            self.report.plan.push(PlanLine::Operator(ShownOperator {
                object,
                is_write: true,
                ..write
            }));
            depth += 1;
        }
        self.plan(&plan, depth);
        Ok(Some(plan))
    }

    fn collect_names(&mut self, plan: &Plan) {
        for column in &plan.columns {
            self.names
                .entry(column.id)
                .or_insert_with(|| column.name.to_string());
        }
        for child in children(plan) {
            self.collect_names(child);
        }
    }

    /// Adds a line that says how the statement runs: by a `point` plan (direct key access without the
    /// planner) or vectorized by DataFusion. The default, row-at-a-time execution, gets no line.
    fn engine(&mut self, point: Option<&PointPlan>, plan: &Plan) {
        let (name, value) = match point {
            Some(PointPlan::Insert { .. }) => ("Compiled", "insert of values"),
            Some(_) => ("Compiled", "access by key"),
            None if crate::query::is_worth_vectorizing(plan, &self.cx.node_resources) => {
                ("Engine", "vectorized")
            }
            None => return,
        };
        self.report.properties.push((name, value.to_owned()));
    }

    fn operator(&self, depth: usize, kind: &str, rows: Option<f64>) -> ShownOperator {
        ShownOperator {
            depth,
            kind: kind.to_owned(),
            rows: rows.filter(|_| !self.options.no_costs),
            ..ShownOperator::default()
        }
    }

    fn line(&mut self, depth: usize, kind: &str, rows: Option<f64>) {
        let operator = self.operator(depth, kind, rows);
        self.report.plan.push(PlanLine::Operator(operator));
    }

    /// Adds an operator that reads the object `name`, perhaps by an index. `key` is the kind of that in JSON.
    fn scan(
        &mut self,
        (depth, rows): (usize, f64),
        kind: &str,
        (key, name): (&'static str, &str),
        index: Option<&str>,
    ) {
        let operator = ShownOperator {
            object: Some((key, name.to_owned())),
            index: index.map(str::to_owned),
            ..self.operator(depth, kind, Some(rows))
        };
        self.report.plan.push(PlanLine::Operator(operator));
    }

    /// Adds a detail, such as the filter, to the operator at `depth`.
    fn note(&mut self, depth: usize, name: &'static str, value: String) {
        self.report.plan.push(PlanLine::Detail(depth, name, value));
    }

    fn conditions(&self, conditions: &[Expr]) -> String {
        let parts: Vec<String> = conditions.iter().map(|c| self.expr(c)).collect();
        match parts.as_slice() {
            [one] => one.clone(),
            _ => format!("({})", parts.join(" AND ")),
        }
    }

    fn keys(&self, keys: &[SortKey]) -> String {
        let parts: Vec<String> = keys
            .iter()
            .map(|k| {
                let mut text = self.expr(&k.expr);
                if k.descending {
                    text.push_str(" DESC");
                }
                if k.nulls_first != k.descending {
                    text.push_str(if k.nulls_first {
                        " NULLS FIRST"
                    } else {
                        " NULLS LAST"
                    });
                }
                text
            })
            .collect();
        parts.join(", ")
    }

    fn list(&self, exprs: &[Expr]) -> String {
        exprs
            .iter()
            .map(|e| self.expr(e))
            .collect::<Vec<_>>()
            .join(", ")
    }

    /// Prints a scan through inverted indexes (`gin`, `gist`).
    fn search(&mut self, depth: usize, table: &str, access: &InvertedAccess, rows: f64) {
        let mut indexes: Vec<&str> = access
            .search
            .leaves()
            .iter()
            .map(|leaf| &*leaf.index.name)
            .collect();
        indexes.sort_unstable();
        indexes.dedup();
        self.scan(
            (depth, rows),
            "Inverted Index Scan",
            (RELATION, table),
            Some(&indexes.join(", ")),
        );
        self.note(depth, "Index Cond", self.conditions(&access.conditions));
    }

    /// Prints a scan by key. `primary` is the name of the primary key index that stores the rows, if any.
    fn access(
        &mut self,
        depth: usize,
        table: &str,
        access: &KeyAccess,
        primary: Option<&str>,
        rows: f64,
    ) {
        let index = access.index.as_ref().map(|i| i.name.as_str()).or(primary);
        let kind = index.map_or("Tid Range Scan", |_| "Index Scan");
        self.scan((depth, rows), kind, (RELATION, table), index);
        if !access.conditions.is_empty() {
            let text = self.conditions(&access.conditions);
            self.note(depth, "Index Cond", text);
        }
    }

    fn plan(&mut self, plan: &Plan, depth: usize) {
        let first = self.report.plan.len();
        self.operators(plan, depth);
        if self.options.verbose {
            let texts = self.output_texts(plan);
            let ids = plan.columns.iter().map(|column| column.id);
            self.outputs.extend(ids.zip(texts.iter().cloned()));
            // A projection has no line of its own, and replaces the output of its input.
            if let Some(PlanLine::Operator(operator)) = self.report.plan.get_mut(first) {
                operator.output = texts;
            }
        }
    }

    /// The columns of an operator whose inputs have been printed.
    fn output_texts(&mut self, plan: &Plan) -> Vec<String> {
        let table = match &plan.op {
            Op::Scan(scan) => Some(scan.table.name.as_str()),
            Op::Virtual { table, .. } => Some(table.name),
            _ => None,
        };
        if let Some(table) = table {
            let earlier = self.scans.entry(table.to_owned()).or_default();
            let suffix = if *earlier == 0 {
                String::new()
            } else {
                format!("_{earlier}")
            };
            *earlier += 1;
            return Vec::from_iter(
                plan.columns
                    .iter()
                    .map(|column| format!("{table}{suffix}.{}", column.name)),
            );
        }
        let text = |expr: &Expr| match expr {
            Expr::Column(id, _) if let Some(known) = self.outputs.get(id) => known.clone(),
            other => self.expr(other),
        };
        match &plan.op {
            Op::Project { exprs, .. } => exprs.iter().map(text).collect(),
            _ => Vec::from_iter(
                plan.columns
                    .iter()
                    .map(|column| text(&Expr::Column(column.id, column.ty))),
            ),
        }
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each operator")]
    fn operators(&mut self, plan: &Plan, depth: usize) {
        let rows = Some(plan.rows);
        match &plan.op {
            Op::Project { input, .. } => return self.plan(input, depth),
            Op::Filter { input, conditions } => {
                let at = self.report.plan.len();
                self.plan(input, depth);
                let note = PlanLine::Detail(depth, "Filter", self.conditions(conditions));
                self.report
                    .plan
                    .insert((at + 1).min(self.report.plan.len()), note);
                return;
            }
            Op::Unit => self.line(depth, "Result", rows),
            Op::Empty => {
                self.line(depth, "Result", rows);
                self.note(depth, "One-Time Filter", "false".to_owned());
            }
            Op::Scan(scan) => {
                let name = scan.table.name.clone();
                let primary = scan
                    .table
                    .indexes
                    .iter()
                    .find(|i| pontoon_catalog::table::key::is_primary(i));
                match &scan.access {
                    Access::Full | Access::Part(_) => {
                        self.scan((depth, plan.rows), "Seq Scan", (RELATION, &name), None)
                    }
                    Access::Inverted(access) => self.search(depth, &name, access, plan.rows),
                    Access::Key(access) => {
                        let primary = primary.map(|i| i.name.as_str());
                        self.access(depth, &name, access, primary, plan.rows);
                    }
                }
                if !scan.filter.is_empty() {
                    let text = self.conditions(&scan.filter);
                    self.note(depth, "Filter", text);
                }
            }
            Op::Virtual { table, .. } => {
                self.scan(
                    (depth, plan.rows),
                    "Catalog Scan",
                    (RELATION, table.name),
                    None,
                );
            }
            Op::Values(_) => self.line(depth, "Values Scan", rows),
            Op::Function { function, args, .. } => {
                self.scan(
                    (depth, plan.rows),
                    "Function Scan",
                    ("Function Name", as_written(function, args).0),
                    None,
                );
            }
            Op::ProjectSet { .. } => self.line(depth, "ProjectSet", rows),
            Op::Join {
                kind,
                keys,
                residual,
                lateral,
                ..
            } => {
                let method = if *lateral || keys.is_empty() {
                    "Nested Loop"
                } else {
                    "Hash Join"
                };
                let operator = ShownOperator {
                    join_type: Some(*kind),
                    ..self.operator(depth, method, rows)
                };
                self.report.plan.push(PlanLine::Operator(operator));
                if !keys.is_empty() {
                    let parts: Vec<String> = keys
                        .iter()
                        .map(|k| format!("({} = {})", self.expr(&k.left), self.expr(&k.right)))
                        .collect();
                    let text = match parts.as_slice() {
                        [one] => one.clone(),
                        _ => format!("({})", parts.join(" AND ")),
                    };
                    self.note(depth, "Hash Cond", text);
                }
                if !residual.is_empty() {
                    let text = self.conditions(residual);
                    self.note(depth, "Join Filter", text);
                }
            }
            Op::Aggregate { keys, sets, .. } => {
                let name = match (keys.is_empty(), sets) {
                    (true, _) => "Aggregate",
                    (false, None) => "HashAggregate",
                    (false, Some(_)) => "MixedAggregate",
                };
                self.line(depth, name, rows);
                if !keys.is_empty() {
                    let text = self.list(keys);
                    self.note(depth, "Group Key", text);
                }
            }
            Op::Window { .. } => self.line(depth, "WindowAgg", rows),
            Op::Distinct { on, .. } => {
                let name = if on.is_empty() {
                    "HashAggregate"
                } else {
                    "Unique"
                };
                self.line(depth, name, rows);
            }
            Op::Sort { keys, .. } => {
                self.line(depth, "Sort", rows);
                let text = self.keys(keys);
                self.note(depth, "Sort Key", text);
            }
            Op::Limit { .. } => self.line(depth, "Limit", rows),
            Op::Lock { .. } => self.line(depth, "LockRows", rows),
            Op::Append { branches, pruning } => {
                self.line(depth, "Append", rows);
                let selected = self
                    .cx
                    .selected_branches(branches, pruning.as_deref(), None);
                if selected.len() < branches.len() {
                    self.note(
                        depth,
                        "Subplans Removed",
                        (branches.len() - selected.len()).to_string(),
                    );
                }
                return selected
                    .into_iter()
                    .for_each(|branch| self.plan(branch, depth + 1));
            }
            Op::SetOp { op, all, .. } => {
                let name = match (op, all) {
                    (SetOp::Union, true) => "Append",
                    (SetOp::Union, false) => "HashAggregate (Append)",
                    (SetOp::Intersect, true) => "HashSetOp Intersect All",
                    (SetOp::Intersect, false) => "HashSetOp Intersect",
                    (SetOp::Except, true) => "HashSetOp Except All",
                    (SetOp::Except, false) => "HashSetOp Except",
                };
                self.line(depth, name, rows);
            }
            Op::With {
                recursive,
                query,
                body,
                cte,
                ..
            } => {
                self.plan(body, depth);
                self.report.plan.push(PlanLine::Cte(depth, *cte));
                if recursive.is_some() {
                    self.line(depth + 1, "Recursive Union", None);
                    self.plan(query, depth + 2);
                    if let Some((step, _)) = recursive {
                        self.plan(step, depth + 2);
                    }
                } else {
                    self.plan(query, depth + 1);
                }
                return;
            }
            Op::CteRef { cte, .. } => self.scan(
                (depth, plan.rows),
                "CTE Scan",
                ("CTE Name", &cte.to_string()),
                None,
            ),
            Op::ExchangeInput(number) => {
                self.line(depth, &format!("Exchange Input {number}"), rows)
            }
        }
        for child in children(plan) {
            self.plan(child, depth + 1);
        }
    }

    fn constant(&self, value: &Datum, ty: pontoon_types::PgType) -> String {
        let mut text = String::new();
        match value {
            Datum::Null => text.push_str("NULL"),
            _ => {
                io::output(value, ty, self.cx.eval.as_ref(), &mut text);
                if !matches!(
                    value,
                    Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) | Datum::Bool(_)
                ) {
                    text = format!(
                        "'{}'::{}",
                        text.replace('\'', "''"),
                        pontoon_types::format_type(ty, self.cx.eval.types())
                    );
                }
            }
        }
        text
    }

    /// An expression, roughly as PostgreSQL writes it.
    fn expr(&self, expr: &Expr) -> String {
        match expr {
            Expr::Const(value, ty) => self.constant(value, *ty),
            Expr::Param(n, _) => format!("${}", n + 1),
            Expr::Column(id, _) => self
                .names
                .get(id)
                .cloned()
                .unwrap_or_else(|| format!("c{}", id.0)),
            Expr::Call { function, args, .. } => self.call(function, args),
            Expr::Cast { arg, ty, .. } => {
                format!(
                    "({})::{}",
                    self.expr(arg),
                    pontoon_types::format_type(*ty, self.cx.eval.types())
                )
            }
            Expr::And(items) => self.joined(items, " AND "),
            Expr::Or(items) => self.joined(items, " OR "),
            Expr::Not(arg) => format!("(NOT {})", self.expr(arg)),
            Expr::IsNull { arg, negated } => {
                format!(
                    "({} IS {}NULL)",
                    self.expr(arg),
                    if *negated { "NOT " } else { "" }
                )
            }
            Expr::IsBool {
                arg,
                value,
                negated,
            } => {
                let value = match value {
                    Some(true) => "TRUE",
                    Some(false) => "FALSE",
                    None => "UNKNOWN",
                };
                let not = if *negated { "NOT " } else { "" };
                format!("({} IS {not}{value})", self.expr(arg))
            }
            Expr::IsDistinct {
                left,
                right,
                negated,
                ..
            } => {
                let not = if *negated { "NOT " } else { "" };
                format!(
                    "({} IS {not}DISTINCT FROM {})",
                    self.expr(left),
                    self.expr(right)
                )
            }
            Expr::Case {
                whens, otherwise, ..
            } => {
                let mut text = String::from("CASE");
                for (c, r) in whens {
                    let _ = write!(text, " WHEN {} THEN {}", self.expr(c), self.expr(r));
                }
                if let Some(o) = otherwise {
                    let _ = write!(text, " ELSE {}", self.expr(o));
                }
                text.push_str(" END");
                text
            }
            Expr::Coalesce(items, _) => format!("COALESCE({})", self.list(items)),
            Expr::Extreme { args, greatest, .. } => {
                let name = if *greatest { "GREATEST" } else { "LEAST" };
                format!("{name}({})", self.list(args))
            }
            Expr::ArrayCompare {
                left,
                function,
                array,
                all,
                ..
            } => {
                let operator = registry()
                    .operators()
                    .find(|o| o.function == *function)
                    .map_or(function.name, |o| o.name);
                let word = if *all { "ALL" } else { "ANY" };
                format!(
                    "({} {operator} {word} ({}))",
                    self.expr(left),
                    self.expr(array)
                )
            }
            Expr::Array { items, .. } => format!("ARRAY[{}]", self.list(items)),
            Expr::Subscript { array, .. } => format!("({})[...]", self.expr(array)),
            Expr::Row(items, _) => format!("ROW({})", self.list(items)),
            Expr::Field { record, index, .. } => format!("({}).f{}", self.expr(record), index + 1),
            Expr::Subquery(_) => "(SubPlan)".to_owned(),
        }
    }

    fn call(&self, function: &Function, args: &[Expr]) -> String {
        let operator = registry().operators().find(|o| o.function == function);
        match (operator.map(|o| o.name), args) {
            (Some(op), [a, b]) => format!("({} {op} {})", self.expr(a), self.expr(b)),
            (Some(op), [a]) => format!("({op} {})", self.expr(a)),
            _ => {
                let (name, args) = as_written(function, args);
                format!("{name}({})", self.list(args))
            }
        }
    }

    fn joined(&self, items: &[Expr], by: &str) -> String {
        format!(
            "({})",
            items
                .iter()
                .map(|e| self.expr(e))
                .collect::<Vec<_>>()
                .join(by)
        )
    }
}
