//! The variables of PostgreSQL that can be set and have no effect, and the notices that say so.

use pontoon_base::error::{Severity, SqlError, SqlState};

use super::variables::{Changeable, Variable, canonicalize, find};

/// The beginnings of their names. They concern PostgreSQL's planner, storage, statistics and log.
const IGNORED: &[&str] = &[
    "authentication_timeout",
    "autovacuum",
    "checkpoint_",
    "client_connection_check_interval",
    "commit_",
    "compute_query_id",
    "constraint_exclusion",
    "cpu_",
    "cursor_tuple_fraction",
    "debug_parallel_query",
    "default_toast_compression",
    "effective_",
    "enable_",
    "from_collapse_limit",
    "fsync",
    "full_page_writes",
    "geqo",
    "gin_pending_list_limit",
    "hash_mem_multiplier",
    "io_combine_limit",
    "jit",
    "join_collapse_limit",
    "lc_messages",
    "log_min_error_statement",
    "log_min_messages",
    "log_timezone",
    "logical_decoding_work_mem",
    "maintenance_",
    "max_parallel_",
    "max_stack_depth",
    "max_wal_size",
    "md5_password_warnings",
    "min_parallel_",
    "min_wal_size",
    "parallel_",
    "plan_cache_mode",
    "random_page_cost",
    "recursive_worktable_factor",
    "seq_page_cost",
    "stats_fetch_consistency",
    "synchronize_seqscans",
    "synchronous_commit",
    "tcp_",
    "temp_buffers",
    "temp_file_limit",
    "track_",
    "vacuum_",
    "wal_",
    "work_mem",
];
/// The exceptions among those.
const EFFECTIVE: [&str; 3] = [
    "enable_seqscan",
    "max_parallel_workers_per_gather",
    "wal_sender_timeout",
];

impl Variable {
    /// Whether it can be set, and changes nothing.
    pub fn is_ignored(&self) -> bool {
        !matches!(self.changeable, Changeable::Internal | Changeable::Restart)
            && IGNORED.iter().any(|start| self.name.starts_with(start))
            && !EFFECTIVE.contains(&self.name)
    }
}

/// What a client has to know of a valid assignment that will have no effect. The default value asks for none.
pub fn notice_of_assignment(name: &str, value: &str) -> Option<SqlError> {
    let Some(variable) = find(name) else {
        let (prefix, _) = name.split_once('.')?;
        return prefix.eq_ignore_ascii_case("pontoon").then(|| {
            let message = format!("unrecognized configuration parameter \"{name}\" has no effect");
            SqlError::notice(Severity::Warning, SqlState::UNDEFINED_OBJECT, message)
                .with_hint("SHOW ALL lists the parameters whose names begin with \"pontoon.\".")
        });
    };
    (variable.is_ignored() && canonicalize(variable, value).ok()? != variable.default).then(|| {
        let message = format!("parameter \"{}\" has no effect in Pontoon", variable.name);
        SqlError::notice(Severity::Notice, SqlState::SUCCESSFUL_COMPLETION, message)
    })
}
