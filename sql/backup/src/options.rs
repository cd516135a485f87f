//! [`BackupOptions`]: the options of BACKUP, SCHEDULE BACKUP and RESTORE.

use std::time::Duration;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::settings::variables::option_flag;
use pontoon_parse::statement::{BackupAction, BackupStatement};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, io};

const DAY: Duration = Duration::from_secs(86_400);
const PASSPHRASE_CHARS_MIN: usize = 8;

/// The options, or their defaults. It holds a secret.
pub struct BackupOptions {
    pub(crate) passphrase: Option<String>,
    /// The statement returns when the job has begun.
    pub is_detached: bool,
    pub is_incremental: bool,
    /// The most bytes of files a second.
    pub(crate) rate: Option<u64>,
    pub(crate) full_every: Duration,
    pub(crate) keep: Duration,
    /// The series to restore from.
    pub(crate) series: Option<String>,
    /// A restore leaves the indexes invalid that call users' functions.
    pub(crate) skips_function_indexes: bool,
}

impl Default for BackupOptions {
    fn default() -> Self {
        Self {
            passphrase: None,
            is_detached: false,
            is_incremental: false,
            rate: None,
            full_every: DAY,
            keep: 7 * DAY,
            series: None,
            skips_function_indexes: false,
        }
    }
}

fn invalid(name: &str, expected: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_PARAMETER_VALUE,
        format!("option \"{name}\" requires {expected}"),
    )
}

pub(super) fn check_passphrase(passphrase: &str) -> Result<(), SqlError> {
    match passphrase.chars().count() >= PASSPHRASE_CHARS_MIN {
        true => Ok(()),
        false => Err(invalid(
            "passphrase",
            &format!("at least {PASSPHRASE_CHARS_MIN} characters"),
        )),
    }
}

fn duration(text: &str, eval: &dyn EvalContext) -> Option<Duration> {
    let Datum::Interval(span) = io::input(text, PgType::new(Oid::INTERVAL), eval).ok()? else {
        return None;
    };
    let days = u32::try_from(i64::from(span.months) * 30 + i64::from(span.days)).ok()?;
    let duration = DAY * days + Duration::from_micros(span.micros.try_into().ok()?);
    (duration >= Duration::from_secs(1)).then_some(duration)
}

fn bytes(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(
        text.find(|c: char| !c.is_ascii_digit())
            .unwrap_or(text.len()),
    );
    let shift = match &*unit.trim().to_ascii_lowercase() {
        "" | "b" => 0,
        "kb" | "kib" => 10,
        "mb" | "mib" => 20,
        "gb" | "gib" => 30,
        _ => return None,
    };
    number
        .parse::<u64>()
        .ok()?
        .checked_mul(1 << shift)
        .filter(|own| *own > 0)
}

impl BackupOptions {
    pub fn of(statement: &BackupStatement, eval: &dyn EvalContext) -> Result<Self, SqlError> {
        let mut options = Self::default();
        let known: &[&str] = match statement.action {
            BackupAction::Now => &["passphrase", "rate", "detached", "incremental"],
            BackupAction::Schedule => &["passphrase", "rate", "full_every", "keep"],
            BackupAction::Restore(_) => &[
                "passphrase",
                "rate",
                "detached",
                "series",
                "skip_function_indexes",
            ],
        };
        for (name, value) in &statement.options {
            let (flag, text) = (value.as_deref(), value.as_deref().unwrap_or_default());
            let duration = || {
                duration(text, eval).ok_or_else(|| {
                    invalid(name, "an interval of at least a second, such as '1 day'")
                })
            };
            match known.iter().find(|own| *own == name).copied() {
                Some("passphrase") => options.passphrase = Some(text.to_owned()),
                Some("rate") => {
                    options.rate = Some(
                        bytes(text)
                            .ok_or_else(|| invalid(name, "bytes a second, such as '20MB'"))?,
                    )
                }
                Some("detached") => options.is_detached = option_flag(name, flag)?,
                Some("incremental") => options.is_incremental = option_flag(name, flag)?,
                Some("skip_function_indexes") => {
                    options.skips_function_indexes = option_flag(name, flag)?
                }
                Some("full_every") => options.full_every = duration()?,
                Some("keep") => options.keep = duration()?,
                Some(_) => options.series = Some(text.to_owned()),
                None => {
                    let message = format!("unrecognized {} option \"{name}\"", statement.command());
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message)
                        .with_hint(format!("The options are {}.", known.join(", "))));
                }
            }
        }
        Ok(options)
    }
}
