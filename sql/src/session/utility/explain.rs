//! EXPLAIN: parses the options and binds the explained statement. [`pontoon_exec`] formats the plan.

use std::sync::Arc;

use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_bind::tree::OutputColumn;
use pontoon_catalog::settings::table::VARIABLES;
use pontoon_catalog::settings::values::SettingValues;
use pontoon_catalog::settings::variables::{Variable, option_flag};
use pontoon_engine::run::{BoundExecutable, ReadyRows};
use pontoon_exec::{self as exec, ExplainOptions};
use pontoon_parse::Statement;
use pontoon_parse::statement::Explain;
use pontoon_plan::result::{Outcome, RowsTag};
use pontoon_types::{Datum, Oid, PgType};

use crate::session::portals::prepared::is_query_or_dml;
use crate::session::state::{Session, StatementToRun};
use crate::session::statement::text_column;

/// Variables outside the category "Query Tuning" that PostgreSQL's SETTINGS option shows.
const OTHER_PLANNER_SETTINGS: [&str; 10] = [
    "effective_io_concurrency",
    "force_parallel_mode",
    "hash_mem_multiplier",
    "maintenance_io_concurrency",
    "max_parallel_workers",
    "max_parallel_workers_per_gather",
    "parallel_leader_participation",
    "search_path",
    "temp_buffers",
    "work_mem",
];

impl Session {
    /// EXPLAIN. `work` is the same statement, in its prepared form if it has one.
    pub(in crate::session) async fn explain(
        &mut self,
        explain: &Explain,
        work: &StatementToRun<'_>,
        mut params: Arc<[Datum]>,
    ) -> Result<Outcome, SqlError> {
        let mut options = explain_options(explain)?;
        options.is_fenced = (self.shared.advisory.fence()).is_ok_and(|fence| !fence.is_empty());
        let (inner, prepared);
        match &explain.statement {
            Statement::Execute(execute) => {
                (prepared, params) = self.resolve_execute(execute).await?;
                inner = StatementToRun::Prepared(Arc::clone(&prepared));
                if !is_query_or_dml(&prepared.parsed.statement) {
                    return Err(SqlError::unsupported("EXPLAIN of this statement"));
                }
            }
            statement if is_query_or_dml(statement) && !matches!(statement, Statement::Call(_)) => {
                inner = work.inner(statement)
            }
            _ => return Err(SqlError::unsupported("EXPLAIN of this statement")),
        }
        if options.buffers || options.wal {
            let message = "EXPLAIN does not count buffers or WAL";
            let notice =
                SqlError::notice(Severity::Notice, SqlState::FEATURE_NOT_SUPPORTED, message);
            self.shared
                .notice(notice.with_hint("The option DIST shows the requests to each range."));
        }
        let settings = options
            .settings
            .then(|| settings_line(&self.shared.values()))
            .flatten();
        let (mut runner, catalog) = Box::pin(
            self.begin_locked(&|runner, catalog| Ok(inner.bound(runner, catalog)?.dependencies)),
        )
        .await?;
        let interrupts = runner.interrupts.clone();
        let BoundExecutable {
            statement: bound,
            dependencies,
            calls,
            has_volatile_calls,
            ..
        } = inner.bound(&runner, &catalog)?;
        if options.analyze && runner.read_only {
            crate::session::state::check_read_only(&bound)?;
        }
        let caller = self.begin_calls(
            &mut runner,
            self.nesting_within(Some((&dependencies, &catalog))),
            calls,
        )?;
        let context = caller.context(&runner, &catalog, params, has_volatile_calls);
        let lines = interrupts
            .run(exec::explain(&bound, context, options, settings))
            .await?;
        self.end_calls(&caller);
        self.transaction().statements += 1;
        let row = |line: String| match options.is_json {
            true => vec![Datum::Json(line.into())],
            false => vec![Datum::text(line)],
        };
        let rows = lines.into_iter().map(row).collect();
        Ok(Outcome::Rows {
            columns: explain_columns(explain),
            source: Box::new(ReadyRows(Some(rows))),
            tag: RowsTag::Fixed("EXPLAIN"),
        })
    }
}

/// The column of the result.
pub(in crate::session) fn explain_columns(explain: &Explain) -> Arc<[OutputColumn]> {
    let mut column = text_column("QUERY PLAN");
    if explain_options(explain).is_ok_and(|options| options.is_json) {
        column.ty = PgType::new(Oid::JSON);
    }
    Arc::from([column])
}

/// Whether the statement is planned without values for its parameters.
pub(in crate::session) fn is_generic(explain: &Explain) -> bool {
    explain_options(explain).is_ok_and(|options| options.is_generic)
}

/// The planner's settings that differ from their defaults; `None` when none does.
fn settings_line(values: &SettingValues) -> Option<String> {
    let shown = |variable: &Variable| {
        let name = variable.name;
        let is_tuning =
            variable.category.starts_with("Query Tuning") && name != "default_statistics_target";
        let is_shown = is_tuning || OTHER_PLANNER_SETTINGS.contains(&name);
        if !is_shown || values.value(name)? == variable.default {
            return None;
        }
        Some(format!("{name} = '{}'", values.show(name)?))
    };
    let changed: Vec<String> = VARIABLES.iter().filter_map(shown).collect();
    (!changed.is_empty()).then(|| changed.join(", "))
}

/// Parses the options of EXPLAIN. For a repeated option the last value wins.
pub(in crate::session) fn explain_options(explain: &Explain) -> Result<ExplainOptions, SqlError> {
    let (mut options, mut timing, mut summary) = (ExplainOptions::default(), None, None);
    for (name, value) in &explain.options {
        let on = || option_flag(name, value.as_deref());
        match name.as_str() {
            "analyze" => options.analyze = on()?,
            "dist" => options.dist = on()?,
            "verbose" => options.verbose = on()?,
            "costs" => options.no_costs = !on()?,
            "summary" => summary = Some(on()?),
            "timing" => timing = Some(on()?),
            "settings" => options.settings = on()?,
            "buffers" => options.buffers = on()?,
            "generic_plan" => options.is_generic = on()?,
            "wal" => options.wal = on()?,
            "memory" | "serialize" => {
                return Err(SqlError::unsupported("EXPLAIN with MEMORY or SERIALIZE"));
            }
            "format" => match value.as_deref().map(str::to_ascii_lowercase).as_deref() {
                Some(format @ ("text" | "json")) => options.is_json = format == "json",
                Some("xml" | "yaml") => {
                    return Err(SqlError::unsupported("EXPLAIN in XML or YAML"));
                }
                other => {
                    let message = format!(
                        "unrecognized value for EXPLAIN option \"format\": \"{}\"",
                        other.unwrap_or_default()
                    );
                    return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
                }
            },
            other => {
                let message = format!("unrecognized EXPLAIN option \"{other}\"");
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
        }
    }
    if options.dist && options.is_json {
        return Err(SqlError::unsupported("the option DIST with FORMAT JSON"));
    }
    if options.is_generic && options.analyze {
        let message = "EXPLAIN options ANALYZE and GENERIC_PLAN cannot be used together";
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    if options.is_generic && options.dist {
        return Err(SqlError::unsupported("the option DIST with GENERIC_PLAN"));
    }
    options.timing = timing.unwrap_or(options.analyze);
    options.summary = summary.unwrap_or(options.analyze);
    for (name, is_on) in [("WAL", options.wal), ("TIMING", options.timing)] {
        if is_on && !options.analyze {
            let message = format!("EXPLAIN option {name} requires ANALYZE");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
    }
    Ok(options)
}
