//! VACUUM and ANALYZE. Background jobs remove old row versions, and the planner uses no column statistics, so
//! these statements have no work. They check their options, tables and columns as PostgreSQL does.

use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_catalog::settings::variables::option_flag;
use pontoon_parse::statement::Maintenance;
use pontoon_plan::result::Outcome;

use super::state::Session;
use super::statement::done;
use crate::ddl;

/// The largest value of the option PARALLEL.
const WORKERS_MAX: i32 = 1_024;

/// The options that affect the response.
struct MaintenanceOptions {
    analyze: bool,
    verbose: bool,
}

impl Session {
    pub(super) async fn maintain(&mut self, statement: &Maintenance) -> Result<Outcome, SqlError> {
        let (command, options) = (statement.command(), check_options(statement)?);
        if !options.analyze
            && statement
                .tables
                .iter()
                .any(|(_, columns)| !columns.is_empty())
        {
            let message = "ANALYZE option must be specified when a column list is provided";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        if statement.is_vacuum {
            self.require_no_block(command)?;
        }
        for (name, columns) in &statement.tables {
            let table = self.table_named(name).await?;
            for column in columns {
                ddl::alteration::alter::column(&table, column)?;
            }
        }
        if options.verbose {
            let message = format!("{command} has nothing to do");
            let notice =
                SqlError::notice(Severity::Notice, SqlState::SUCCESSFUL_COMPLETION, message);
            let detail = "Old row versions are removed in the background, and no column statistics are kept.";
            self.shared.notice(notice.with_detail(detail));
        }
        done(command)
    }
}

fn syntax_error(message: String) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, message)
}

fn check_options(statement: &Maintenance) -> Result<MaintenanceOptions, SqlError> {
    let mut options = MaintenanceOptions {
        analyze: !statement.is_vacuum,
        verbose: false,
    };
    for (name, value) in &statement.options {
        let value = value.as_deref();
        match (name.as_str(), statement.is_vacuum) {
            ("verbose", _) => options.verbose = option_flag(name, value)?,
            ("analyze", true) => options.analyze = option_flag(name, value)?,
            ("parallel", true) => check_workers(value)?,
            ("index_cleanup", true) if value.is_some_and(|v| v.eq_ignore_ascii_case("auto")) => {}
            ("skip_locked", _)
            | ("full" | "freeze" | "disable_page_skipping", true)
            | ("index_cleanup" | "process_toast" | "truncate", true) => {
                option_flag(name, value)?;
            }
            _ => {
                let command = statement.command();
                return Err(syntax_error(format!(
                    "unrecognized {command} option \"{name}\""
                )));
            }
        }
    }
    Ok(options)
}

fn check_workers(value: Option<&str>) -> Result<(), SqlError> {
    Err(syntax_error(match value.map(str::parse) {
        Some(Ok(0..=WORKERS_MAX)) => return Ok(()),
        Some(Ok(_)) => format!("parallel workers for vacuum must be between 0 and {WORKERS_MAX}"),
        Some(Err(_)) => "parallel requires an integer value".to_owned(),
        None => format!("parallel option requires a value between 0 and {WORKERS_MAX}"),
    }))
}
