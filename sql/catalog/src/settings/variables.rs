//! Configuration variables: validation, canonical form and display of values. Stateless; [`super::values`]
//! holds the values of a session.
//!
//! A value whose PostgreSQL behaviour Pontoon does not implement is rejected with `0A000`
//! ([`unsupported_value`]), except that rare encodings count as invalid. Variables that only tune PostgreSQL's
//! planner or memory are accepted, validated and shown, but have no effect.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::keywords::quoted;
use pontoon_parse::statement::SetValue;
use pontoon_types::datetime::{DateStyle, Unit, Zone, parse_interval};
use pontoon_types::encoding::Encoding;
use pontoon_types::registry::EvalContext;

use super::zone;
use crate::settings::table::VARIABLES;

/// Type of a variable, with its limits.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// on or off.
    Bool,
    /// A whole number in the variable's unit.
    Int {
        /// Least value.
        min: i64,
        /// Greatest value.
        max: i64,
    },
    /// A number.
    Real {
        /// Least value.
        min: f64,
        /// Greatest value.
        max: f64,
    },
    /// One of these words.
    Enum(&'static [&'static str]),
    /// Any text, unless `check_meaning` has a rule for the variable.
    Text,
}

/// When a variable can be changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Changeable {
    /// Any session, at any time.
    User,
    /// Never: it reports a built-in value.
    Internal,
    /// Only before the server starts.
    Restart,
    /// Only in the server's configuration.
    Reload,
    /// Only when the connection is made.
    Start,
}

/// The version of PostgreSQL that a session reports.
pub const POSTGRES_VERSION: &str = "pontoon.postgres_version";

/// Whether a session reports PostgreSQL 18.
pub fn reports_later_version(cx: &dyn EvalContext) -> bool {
    cx.setting(POSTGRES_VERSION).as_deref() == Some("18")
}

/// A row of the table of variables.
#[derive(Debug)]
pub struct Variable {
    /// Its name, in PostgreSQL's spelling.
    pub name: &'static str,
    /// Its type.
    pub kind: Kind,
    /// Its unit ("ms", "s", "min", "B", "kB", "8kB", "MB"), or empty.
    pub unit: &'static str,
    /// Its value when nothing sets it, in its unit.
    pub default: &'static str,
    /// When it can be changed.
    pub changeable: Changeable,
    /// Whether clients are told of changes (ParameterStatus).
    pub reported: bool,
    /// `category` of pg_settings.
    pub category: &'static str,
    /// `short_desc` of pg_settings.
    pub description: &'static str,
}

/// Of the variables that a session can set, those that only a superuser may.
const OF_SUPERUSERS: [&str; 20] = [
    "commit_delay",
    "compute_query_id",
    "deadlock_timeout",
    "event_triggers",
    "lc_messages",
    "log_lock_waits",
    "log_min_duration_statement",
    "log_min_error_statement",
    "log_min_messages",
    "log_statement",
    "max_stack_depth",
    "session_replication_role",
    "temp_file_limit",
    "track_activities",
    "track_cost_delay_timing",
    "track_counts",
    "track_functions",
    "track_io_timing",
    "track_wal_io_timing",
    "wal_compression",
];

/// Whether only a superuser may set a variable.
pub fn needs_superuser(name: &str) -> bool {
    OF_SUPERUSERS
        .iter()
        .any(|own| own.eq_ignore_ascii_case(name))
}

/// Fails if only a superuser may set a variable, unless the role is one.
pub fn check_settable(name: &str, is_superuser: bool) -> Result<(), SqlError> {
    if needs_superuser(name) && !is_superuser {
        let message = format!(
            "permission denied to set parameter \"{}\"",
            name.to_ascii_lowercase()
        );
        return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
    }
    Ok(())
}

/// Looks up a variable by name, case-insensitively.
pub fn find(name: &str) -> Option<&'static Variable> {
    VARIABLES
        .binary_search_by(|v| {
            v.name
                .bytes()
                .map(|b| b.to_ascii_lowercase())
                .cmp(name.bytes().map(|b| b.to_ascii_lowercase()))
        })
        .ok()
        .and_then(|i| VARIABLES.get(i))
        .or_else(|| match name.to_ascii_lowercase().as_str() {
            "time zone" => find("TimeZone"),
            _ => None,
        })
}

/// The variable with the default replica count. Only ALTER SYSTEM and ALTER DATABASE set it.
pub const DEFAULT_REPLICAS: &str = "pontoon.replicas";
/// The variable that limits how far a replication slot may lag. Only ALTER SYSTEM sets it.
pub const SLOT_LAG_MAX: &str = "max_slot_wal_keep_size";
/// The variable that limits the prepared transactions of the cluster. Only ALTER SYSTEM sets it.
pub const PREPARED_MAX: &str = "max_prepared_transactions";
/// The variables whose stored value holds for the cluster, whatever a session has.
pub const OF_CLUSTER: [&str; 2] = [SLOT_LAG_MAX, PREPARED_MAX];

/// Parses a value of [`DEFAULT_REPLICAS`].
pub fn parse_replicas(value: &str) -> Result<u8, SqlError> {
    let variable = find(DEFAULT_REPLICAS).ok_or_else(|| unrecognized(DEFAULT_REPLICAS))?;
    let replicas = canonicalize(variable, value)?.parse();
    replicas.map_err(|_| invalid(variable, value))
}

/// `42704`: no such variable.
pub fn unrecognized(name: &str) -> SqlError {
    SqlError::new(
        SqlState::UNDEFINED_OBJECT,
        format!("unrecognized configuration parameter \"{name}\""),
    )
}

fn invalid(variable: &Variable, value: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_PARAMETER_VALUE,
        format!(
            "invalid value for parameter \"{}\": \"{value}\"",
            variable.name
        ),
    )
}

/// `0A000`: a value that is valid in PostgreSQL but unsupported in Pontoon.
fn unsupported_value(variable: &Variable, value: &str) -> SqlError {
    SqlError::unsupported(format!(
        "value \"{value}\" of parameter \"{}\"",
        variable.name
    ))
}

/// Parses a boolean as PostgreSQL does, accepting any unique prefix.
pub fn parse_bool(value: &str) -> Option<bool> {
    let value = value.trim().to_ascii_lowercase();
    let is = |word: &str, least: usize| value.len() >= least && word.starts_with(&value);
    if is("true", 1) || is("yes", 1) || is("on", 2) || value == "1" {
        Some(true)
    } else if is("false", 1) || is("no", 1) || is("off", 2) || value == "0" {
        Some(false)
    } else {
        None
    }
}

/// The Boolean option `name` of a statement; without a value it is on.
pub fn option_flag(name: &str, value: Option<&str>) -> Result<bool, SqlError> {
    value.map_or(Some(true), parse_bool).ok_or_else(|| {
        let message = format!("{name} requires a Boolean value");
        SqlError::new(SqlState::SYNTAX_ERROR, message)
    })
}

/// A unit's family (`'t'` for time, `'b'` for bytes) and its size in milliseconds or bytes.
fn unit_size(unit: &str) -> Option<(char, f64)> {
    Some(match unit {
        "us" => ('t', 0.001),
        "ms" => ('t', 1.0),
        "s" => ('t', 1e3),
        "min" => ('t', 6e4),
        "h" => ('t', 3.6e6),
        "d" => ('t', 8.64e7),
        "B" => ('b', 1.0),
        "kB" => ('b', 1024.0),
        "8kB" => ('b', 8192.0),
        "MB" => ('b', 1_048_576.0),
        "GB" => ('b', 1_073_741_824.0),
        "TB" => ('b', 1_099_511_627_776.0),
        _ => return None,
    })
}

/// A number with an optional unit, in the variable's unit.
fn parse_number(variable: &Variable, value: &str) -> Result<f64, SqlError> {
    let text = value.trim();
    let hex = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"));
    if let Some(hex) = hex {
        return i64::from_str_radix(hex, 16)
            .map(|n| n as f64)
            .map_err(|_| invalid(variable, value));
    }
    let split = text
        .char_indices()
        .find(|(i, c)| {
            !(c.is_ascii_digit()
                || *c == '.'
                || ((*c == '-' || *c == '+') && *i == 0)
                || ((*c == 'e' || *c == 'E')
                    && text.get(i + 1..).is_some_and(|r| {
                        r.starts_with(|d: char| d.is_ascii_digit() || d == '-' || d == '+')
                    }))
                || ((*c == '-' || *c == '+')
                    && text.get(..*i).is_some_and(|h| h.ends_with(['e', 'E']))))
        })
        .map_or(text.len(), |(i, _)| i);
    let (number, unit) = text.split_at(split);
    let number: f64 = number.parse().map_err(|_| invalid(variable, value))?;
    let unit = unit.trim();
    if unit.is_empty() {
        return Ok(number);
    }
    match (unit_size(unit), unit_size(variable.unit)) {
        (Some((a, size)), Some((b, variable_unit_size))) if a == b => {
            Ok(number * size / variable_unit_size)
        }
        (_, None) => Err(invalid(variable, value)),
        (_, Some((family, _))) => Err(invalid(variable, value).with_hint(if family == 't' {
            "Valid units for this parameter are \"us\", \"ms\", \"s\", \"min\", \"h\", and \"d\"."
        } else {
            "Valid units for this parameter are \"B\", \"kB\", \"MB\", \"GB\", and \"TB\"."
        })),
    }
}

/// Checks a value and brings it to its canonical form (numbers in the variable's unit).
pub(crate) fn canonicalize(variable: &Variable, value: &str) -> Result<String, SqlError> {
    let out_of_range = |shown: String, min: String, max: String| {
        let unit = if variable.unit.is_empty() {
            String::new()
        } else {
            format!(" {}", variable.unit)
        };
        SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!(
                "{shown}{unit} is outside the valid range for parameter \"{}\" ({min} .. {max})",
                variable.name
            ),
        )
    };
    let canonical = match variable.kind {
        Kind::Bool => parse_bool(value)
            .map(|b| if b { "on" } else { "off" }.to_owned())
            .ok_or_else(|| {
                SqlError::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    format!("parameter \"{}\" requires a Boolean value", variable.name),
                )
            })?,
        Kind::Int { min, max } => {
            let number = parse_number(variable, value)?.round_ties_even();
            if !(number >= min as f64 && number <= max as f64) {
                return Err(out_of_range(
                    number.to_string(),
                    min.to_string(),
                    max.to_string(),
                ));
            }
            // Adding zero turns -0 into 0.
            (number + 0.0).to_string()
        }
        Kind::Real { min, max } => {
            let number = parse_number(variable, value)?;
            if !(number >= min && number <= max) {
                return Err(out_of_range(
                    number.to_string(),
                    min.to_string(),
                    max.to_string(),
                ));
            }
            number.to_string()
        }
        Kind::Enum(words) => {
            let folded = value.trim().to_ascii_lowercase();
            match words.iter().find(|w| **w == folded) {
                Some(word) => (*word).to_owned(),
                // Enumerations with "on" and "off" take the other booleans too.
                None => match parse_bool(&folded).map(|b| if b { "on" } else { "off" }) {
                    Some(word) if words.contains(&word) => word.to_owned(),
                    _ => {
                        return Err(invalid(variable, value)
                            .with_hint(format!("Available values: {}.", words.join(", "))));
                    }
                },
            }
        }
        Kind::Text => value.to_owned(),
    };
    check_meaning(variable, canonical)
}

/// Applies the rules of individual variables to a value of the right type: rejects invalid and unsupported
/// values, and canonicalizes the others.
fn check_meaning(variable: &Variable, value: String) -> Result<String, SqlError> {
    let only = |accepted: &[&str]| {
        if accepted.contains(&value.as_str()) {
            Ok(value.clone())
        } else {
            Err(unsupported_value(variable, &value))
        }
    };
    match variable.name {
        "TimeZone" => zone::parse(&value)
            .map(|z| zone::spell(&z))
            .ok_or_else(|| invalid(variable, &value)),
        "client_encoding" => {
            let is_ascii = value.to_ascii_uppercase().ends_with("ASCII");
            let unconverted = if is_ascii { "SQL_ASCII" } else { "UTF8" };
            let encoding =
                Encoding::named(&value, || invalid(variable, &value).message.to_string())?;
            Ok(encoding.map_or(unconverted, Encoding::name).to_owned())
        }
        "DateStyle" => changed_date_style(variable, &value, [DateStyle::default(); 2]),
        "integer_datetimes" => only(&["on"]),

        "default_with_oids" => only(&["off"]),
        "array_nulls" => only(&["on"]),
        "createrole_self_grant" => only(&[""]),
        "scram_iterations" => only(&["4096"]),
        "timezone_abbreviations" => only(&["", "Default"]),
        "default_tablespace" | "temp_tablespaces" => only(&["", "pg_default"]),
        "default_table_access_method" => only(&["heap"]),
        "search_path" => split_names(&value)
            .map(|_| value.clone())
            .ok_or_else(|| invalid(variable, &value).with_detail("List syntax is invalid.")),
        "restrict_nonsystem_relation_kind" => split_names(&value)
            .filter(|kinds| {
                kinds
                    .iter()
                    .all(|kind| kind == "view" || kind == "foreign-table")
            })
            .map(|_| value.clone())
            .ok_or_else(|| invalid(variable, &value)),
        "application_name" | "cluster_name" => Ok(value
            .chars()
            .map(|c| if (' '..='~').contains(&c) { c } else { '?' })
            .take(63)
            .collect()),
        _ => Ok(value),
    }
}

/// The canonical value of `DateStyle` after it is set to `value`; see [`DateStyle::changed`].
pub(super) fn changed_date_style(
    variable: &Variable,
    value: &str,
    [current, initial]: [DateStyle; 2],
) -> Result<String, SqlError> {
    match current.changed(value, initial) {
        Ok(style) => Ok(style.to_string()),
        Err(detail) => Err(invalid(variable, value).with_detail(detail)),
    }
}

/// A canonical value as SHOW prints it: with the largest unit that divides it.
pub(crate) fn show(variable: &Variable, value: &str) -> String {
    let Kind::Int { .. } = variable.kind else {
        return match (variable.kind, variable.unit) {
            (Kind::Real { .. }, unit) if !unit.is_empty() && value != "0" => {
                format!("{value}{unit}")
            }
            _ => value.to_owned(),
        };
    };
    let (Ok(number), Some((family, variable_unit_size))) =
        (value.parse::<i64>(), unit_size(variable.unit))
    else {
        return value.to_owned();
    };
    if number <= 0 {
        return value.to_owned();
    }
    let units: &[&str] = match family {
        't' => &["d", "h", "min", "s", "ms"],
        _ => &["TB", "GB", "MB", "kB", "B"],
    };
    let base = number as f64 * variable_unit_size;
    for unit in units {
        if let Some((_, size)) = unit_size(unit)
            && base % size == 0.0
        {
            return format!("{}{unit}", base / size);
        }
    }
    value.to_owned()
}

/// Splits a list of identifiers: folds unquoted ones, `None` if the syntax is wrong.
pub fn split_names(list: &str) -> Option<Vec<String>> {
    let mut names = Vec::new();
    let mut rest = list.trim_start();
    if rest.is_empty() {
        return Some(names);
    }
    loop {
        let name;
        if let Some(quoted) = rest.strip_prefix('"') {
            let mut text = String::new();
            let mut chars = quoted.char_indices().peekable();
            let mut end = None;
            while let Some((i, c)) = chars.next() {
                if c != '"' {
                    text.push(c);
                } else if chars.peek().is_some_and(|(_, n)| *n == '"') {
                    text.push('"');
                    chars.next();
                } else {
                    end = Some(i + 1);
                    break;
                }
            }
            rest = quoted.get(end?..)?;
            name = text;
        } else {
            let end = rest
                .find(|c: char| c == ',' || c.is_whitespace())
                .unwrap_or(rest.len());
            let (word, tail) = rest.split_at(end);
            if word.is_empty() {
                return None;
            }
            name = word.to_ascii_lowercase();
            rest = tail;
        }
        names.push(name);
        rest = rest.trim_start();
        if rest.is_empty() {
            return Some(names);
        }
        rest = rest.strip_prefix(',')?.trim_start();
    }
}

/// The values of `SET name` as one text; `None` means that the variable is reset. `name` is in lower case.
pub fn join_set_values(name: &str, values: &[SetValue]) -> Result<Option<String>, SqlError> {
    let list = matches!(name, "search_path" | "datestyle" | "temp_tablespaces");
    match values {
        [SetValue::Word(word)] if word == "default" => Ok(None),
        [SetValue::Word(word)] if name == "timezone" && word == "local" => Ok(None),
        [SetValue::Interval(text, fields)] => interval_zone(text, fields.as_deref()).map(Some),
        [one] if name == "datestyle" => Ok(Some(one.text().to_owned())),
        many if name == "search_path" => {
            let names: Vec<_> = many.iter().map(|v| quoted(v.text())).collect();
            Ok(Some(names.join(", ")))
        }
        [one] => Ok(Some(one.text().to_owned())),
        many if list => Ok(Some(
            many.iter()
                .map(SetValue::text)
                .collect::<Vec<_>>()
                .join(", "),
        )),
        _ => Err(SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("SET {name} takes only one argument"),
        )),
    }
}

/// Converts `INTERVAL '-08:00' HOUR TO MINUTE` to a time zone; positive is east of UTC.
fn interval_zone(text: &str, fields: Option<&str>) -> Result<String, SqlError> {
    let (last_field, step) = match fields {
        None => (None, 1),
        Some("hour") => (Some(Unit::Hour), 3_600),
        Some("hour to minute") => (Some(Unit::Minute), 60),
        Some(_) => {
            let message = "time zone interval must be HOUR or HOUR TO MINUTE";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
    };
    let span = parse_interval(text, last_field.map(|last| (Unit::Hour, last)))?;
    let detail = match i32::try_from(span.micros / 1_000_000 / step * step) {
        _ if span.months != 0 => "Cannot specify months in time zone interval.",
        _ if span.days != 0 => "Cannot specify days in time zone interval.",
        Ok(seconds) if seconds.unsigned_abs() < 168 * 3_600 => {
            return Ok(zone::spell(&Zone::Fixed(seconds)));
        }
        _ => "UTC timezone offset is out of range.",
    };
    let message = format!("invalid value for parameter \"TimeZone\": \"INTERVAL '{text}'\"");
    Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message).with_detail(detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(name: &str, value: &str) -> Result<String, String> {
        let variable = find(name).ok_or("no variable")?;
        canonicalize(variable, value)
            .map(|v| show(variable, &v))
            .map_err(|e| e.to_string())
    }

    #[test]
    fn the_table_is_sorted() {
        for pair in VARIABLES.windows(2) {
            assert!(
                pair[0].name.to_lowercase() < pair[1].name.to_lowercase(),
                "{}",
                pair[1].name
            );
        }
        for variable in VARIABLES {
            assert!(find(variable.name).is_some());
            assert!(
                canonicalize(variable, variable.default).is_ok(),
                "{}",
                variable.name
            );
        }
    }

    #[test]
    fn units_and_limits() {
        assert_eq!(set("statement_timeout", "1500").unwrap(), "1500ms");
        assert_eq!(set("statement_timeout", "1min").unwrap(), "1min");
        assert_eq!(set("statement_timeout", "0").unwrap(), "0");
        assert_eq!(set("work_mem", "8MB").unwrap(), "8MB");
        assert_eq!(set("shared_buffers", "16384").unwrap(), "128MB");
        assert_eq!(
            set("statement_timeout", "-1").unwrap_err(),
            "-1 ms is outside the valid range for parameter \"statement_timeout\" \
             (0 .. 2147483647)"
        );
        assert_eq!(
            set("work_mem", "1s").unwrap_err(),
            "invalid value for parameter \"work_mem\": \"1s\""
        );
        assert_eq!(set("ENABLE_SEQSCAN", "of").unwrap(), "off");
        assert_eq!(
            set("enable_seqscan", "maybe").unwrap_err(),
            "parameter \"enable_seqscan\" requires a Boolean value"
        );
    }

    #[test]
    fn lists_of_names() {
        assert_eq!(
            split_names("\"$user\", Public,\"a\"\"b\"").unwrap(),
            vec!["$user", "public", "a\"b"]
        );
        assert!(split_names("a,,b").is_none());
        assert!(split_names("\"a").is_none());
        assert_eq!(split_names("").unwrap().len(), 0);
    }
}
