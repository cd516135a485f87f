//! VACUUM and ANALYZE. Background jobs remove old row versions, so VACUUM only checks its options and tables.

use std::sync::Arc;

use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::access::rights::Rights;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{RelationKind, TableDesc};
use pontoon_catalog::settings::variables::option_flag;
use pontoon_ddl as ddl;
use pontoon_engine::analyze::{DEFAULT_TARGET, holds_rows};
use pontoon_exec::analyze::sample;
use pontoon_kv::RowChanges;
use pontoon_parse::statement::Maintenance;
use pontoon_plan::result::Outcome;

use crate::session::state::Session;
use crate::session::statement::done;

/// The largest value of the option PARALLEL.
const WORKERS_MAX: i32 = 1_024;

/// The options that affect the response.
struct MaintenanceOptions {
    analyze: bool,
    verbose: bool,
}

fn may_maintain(rights: &Rights<'_>, table: &Arc<TableDesc>) -> bool {
    rights.has_privileges_of(table.owner)
        || rights.has(
            &Securable::Relation(Arc::clone(table)),
            Privileges::MAINTAIN,
        )
        || rights
            .database()
            .is_some_and(|own| rights.check_owner(&own).is_ok())
}

impl Session {
    pub(in crate::session) async fn maintain(
        &mut self,
        statement: &Maintenance,
    ) -> Result<Outcome, SqlError> {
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
        let mut named = Vec::new();
        for (name, columns) in &statement.tables {
            let table = self.table_named(name).await?;
            for column in columns {
                ddl::alteration::alter::column(&table, column)?;
            }
            named.push((
                table,
                Vec::from_iter(columns.iter().map(|column| column.value.as_str())),
            ));
        }
        if options.verbose && statement.is_vacuum {
            let notice = SqlError::notice(
                Severity::Notice,
                SqlState::SUCCESSFUL_COMPLETION,
                "VACUUM has nothing to do",
            );
            self.shared
                .notice(notice.with_detail("Old row versions are removed in the background."));
        }
        if options.analyze {
            Box::pin(self.analyze(named, options.verbose)).await?;
        }
        done(command)
    }

    /// Samples tables with their partitions, each for the given columns or for all. Without any, it samples all tables.
    async fn analyze(
        &mut self,
        named: Vec<(Arc<TableDesc>, Vec<&str>)>,
        verbose: bool,
    ) -> Result<(), SqlError> {
        let (runner, catalog) = self.newest_for_lookup().await?;
        let mut tables = Vec::from_iter(
            catalog
                .tables
                .values()
                .filter(|table| named.is_empty() && holds_rows(table))
                .map(|table| (table, &[][..])),
        );
        for (table, columns) in &named {
            let partitions = catalog
                .descendants(table)
                .into_iter()
                .filter(|_| table.is_partitioned());
            tables.extend(
                [table]
                    .into_iter()
                    .chain(partitions)
                    .map(|own| (own, columns.as_slice())),
            );
        }
        tables.retain(|(table, _)| {
            let reason = match may_maintain(&runner.rights(&catalog), table) {
                false => "only table or database owner can analyze it",
                true if table.kind != RelationKind::Table => {
                    "cannot analyze non-tables or special system tables"
                }
                true => return holds_rows(table),
            };
            self.shared.notice(SqlError::notice(
                Severity::Warning,
                SqlState::WARNING,
                format!("skipping \"{}\" --- {reason}", table.name),
            ));
            false
        });
        if runner.txn.options().as_of.is_some() {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "ANALYZE is not supported in a transaction that reads the past",
            ));
        }
        pontoon_base::scheduling::move_to_pool().await;
        let target = runner
            .values
            .value("default_statistics_target")
            .and_then(|value| value.parse().ok())
            .unwrap_or(DEFAULT_TARGET);
        let (engine, cx) = (&self.shared.engine, runner.context(&catalog, Arc::from([])));
        for (table, columns) in tables {
            if verbose {
                let message = format!("analyzing \"{}.{}\"", table.schema_name, table.name);
                self.shared.notice(SqlError::notice(
                    Severity::Info,
                    SqlState::SUCCESSFUL_COMPLETION,
                    message,
                ));
            }
            let changes = RowChanges {
                database: catalog.database.0,
                ..cx.txn.row_changes(table.storage)
            };
            let mut statistics = runner.interrupts.run(sample(&cx, table, target, 0)).await?;
            let before = engine
                .node_resources
                .statistics
                .of(table.storage)
                .unwrap_or_default();
            for (_, other) in table
                .live_columns()
                .filter(|(_, own)| !columns.is_empty() && !columns.contains(&own.name.as_str()))
            {
                statistics.columns.remove(&other.attnum);
                statistics.columns.extend(
                    before
                        .column(other)
                        .map(|kept| (other.attnum, Arc::clone(kept))),
                );
            }
            let is_committed = !cx.txn.has_changed_rows(table.storage) && !catalog.is_uncommitted();
            runner
                .interrupts
                .run(engine.publish_statistics(
                    &cx.txn,
                    table.storage,
                    statistics,
                    changes,
                    is_committed,
                ))
                .await?;
        }
        Ok(())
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
            ("buffer_usage_limit", _) if value.is_some() => {}
            ("skip_locked", _)
            | ("process_main" | "skip_database_stats" | "only_database_stats", true)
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
