//! Logging setup: levels, the text and JSON formats, and suppression of lines repeated within a minute.

use std::collections::HashMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pontoon_sql::engine::STATEMENT_LOG;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};

use super::log_output::LogOutput;
use crate::node::{Failure, LogFormat};

/// A line is suppressed if an identical one was written within this time.
const SUPPRESS_FOR: Duration = Duration::from_secs(60);
/// Maximum lines tracked for suppression; lines beyond that are always written.
const REMEMBERED_MAX: usize = 4_096;
/// This target logs state transitions, so its lines are never suppressed.
const HEALTH: &str = "pontoon::health";

/// Module path prefixes, each with the component name that its log lines show. The first match counts.
const COMPONENTS: &[(&str, &str)] = &[
    (HEALTH, "cluster"),
    ("pontoon::rpc", "network"),
    ("pontoon::certs", "certificates"),
    ("pontoon::pgwire", "sql"),
    ("pontoon::admin", "admin"),
    ("pontoon::console", "console"),
    ("pontoon::", "node"),
    ("pontoon_sql", "sql"),
    ("pontoon_exec", "sql"),
    ("pontoon_engine", "sql"),
    ("pontoon_ddl", "sql"),
    ("pontoon_backup", "sql"),
    ("pontoon_base", "sql"),
    ("pontoon_kv::events", "events"),
    ("pontoon_kv::coordinator", "cluster"),
    ("pontoon_kv::metadata", "cluster"),
    ("pontoon_kv::store::drain", "cluster"),
    ("pontoon_kv::store::full_disks", "cluster"),
    ("pontoon_kv::store::vacate", "cluster"),
    ("pontoon_kv::txn::node_lease", "cluster"),
    ("pontoon_kv::db::open", "cluster"),
    ("pontoon_kv::storage", "storage"),
    ("pontoon_kv::shell", "storage"),
    ("pontoon_kv::store::disk", "storage"),
    ("pontoon_kv::store::reclaim", "storage"),
    ("pontoon_kv::store::watchdog", "storage"),
    ("pontoon_kv", "ranges"),
    ("pontoon_raft::log_store", "storage"),
    ("pontoon_raft", "raft"),
    // fjall writes through the crate `log`.
    ("log", "storage"),
];

/// Sends the log to standard error; with `is_quiet` only warnings, errors and logged statements.
pub(super) fn start(format: LogFormat, is_quiet: bool) -> Result<(), Failure> {
    let output = LogOutput::start(std::io::stderr());
    let output = output.map_err(|e| Failure::Message(format!("cannot start threads: {e}")))?;
    // Library logs are not meant for operators. The Raft host itself logs why a group stops.
    let default = match is_quiet {
        true => "warn,openraft=off,pontoon_sql::statements=info",
        false => "info,openraft=off,fjall=warn,lsm_tree=warn",
    };
    let filter = EnvFilter::try_from_env("PONTOON_LOG").unwrap_or_else(|_| EnvFilter::new(default));
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        // Reporting a failed write would panic once the terminal is closed.
        .log_internal_errors(false)
        .with_writer(output);
    match format {
        LogFormat::Text => {
            let builder = builder.with_ansi(std::io::stderr().is_terminal());
            let lines = builder.event_format(Text).finish();
            lines.with(Repeats::default()).init();
        }
        LogFormat::Json => builder.json().finish().with(Repeats::default()).init(),
    }
    Ok(())
}

/// The operating system's error message, if the event comes from fjall (the storage engine) and contains an
/// I/O error in `Debug` format.
fn storage_os_error_message(event: &Event<'_>) -> Option<String> {
    if event.metadata().target() != "log" {
        return None;
    }
    let mut text = String::new();
    event.record(&mut |_: &Field, value: &dyn fmt::Debug| text += &format!("{value:?}"));
    let (_, os_error) = text.split_once("Os { code: ")?;
    os_error.split('"').nth(1).map(str::to_owned)
}

/// `time LEVEL component: message fields`
struct Text;

impl<S, N> FormatEvent<S, N> for Text
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut line: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let (level, target) = (event.metadata().level(), event.metadata().target());
        let known = COMPONENTS
            .iter()
            .find(|(prefix, _)| target.starts_with(prefix));
        let component = known.map_or(target, |(_, component)| component);
        SystemTime.format_time(&mut line)?;
        write!(line, " {level:>5} {component}: ")?;
        match storage_os_error_message(event) {
            Some(cause) => write!(line, "the store could not access its files: {cause}")?,
            None => context.format_fields(line.by_ref(), event)?,
        }
        writeln!(line)
    }
}

/// Leaves out a line that repeats a recent one in its text and all of its fields.
#[derive(Default)]
struct Repeats {
    /// When each line was last written, by its hash.
    written: Mutex<HashMap<u64, Instant>>,
}

impl Repeats {
    fn is_new(&self, line: u64, now: Instant) -> bool {
        let is_recent = |at: &Instant| now.duration_since(*at) < SUPPRESS_FOR;
        let mut written = self.written.lock();
        if written.get(&line).is_some_and(is_recent) {
            return false;
        }
        if written.len() >= REMEMBERED_MAX {
            written.retain(|_, at| is_recent(at));
        }
        if written.len() < REMEMBERED_MAX {
            written.insert(line, now);
        }
        true
    }
}

impl<S: Subscriber> Layer<S> for Repeats {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        let target = metadata.target();
        if *metadata.level() > Level::INFO || target.starts_with(HEALTH) || target == STATEMENT_LOG
        {
            return true;
        }
        let mut line = DefaultHasher::new();
        match storage_os_error_message(event) {
            Some(cause) => cause.hash(&mut line),
            None => event.record(&mut |_: &Field, value: &dyn fmt::Debug| {
                format!("{value:?}").hash(&mut line)
            }),
        }
        self.is_new(line.finish(), Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_io_error_of_the_store_is_one_plain_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = tracing_subscriber::fmt().with_writer(file.reopen().unwrap());
        let log = log.event_format(Text).finish().with(Repeats::default());
        tracing::subscriber::with_default(log, || {
            let error = std::io::Error::from_raw_os_error(28);
            tracing::error!(target: "log", "Flush error: Io({error:?})");
            tracing::error!(target: "log", "Worker #3 crashed: Storage(Io({error:?}))");
        });
        let lines = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(
            lines.split_once(' ').unwrap().1,
            "ERROR storage: the store could not access its files: No space left on device\n"
        );
    }

    #[test]
    fn a_repeated_line_is_logged_once_a_minute() {
        let (repeats, start) = (Repeats::default(), Instant::now());
        let is_new = |line, seconds| repeats.is_new(line, start + Duration::from_secs(seconds));
        assert!(is_new(1, 0) && is_new(2, 1));
        assert!(!is_new(1, 30) && !is_new(1, 59));
        assert!(is_new(1, 60) && !is_new(2, 60));
    }
}
