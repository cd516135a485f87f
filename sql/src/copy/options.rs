//! The options of COPY, checked as PostgreSQL checks them.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::settings::variables::option_flag;
use pontoon_parse::statement::CopyOption;
use pontoon_types::encoding::Encoding;

/// The FORMAT option.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CopyFormat {
    Text,
    Csv,
    Binary,
}

/// The HEADER option.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Header {
    No,
    Yes,
    Match,
}

/// The options ON_ERROR ignore, LOG_VERBOSITY and REJECT_LIMIT.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Skipping {
    pub(crate) verbosity: Verbosity,
    pub(crate) rows_max: u64,
}

/// Which notices tell of skipped rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Verbosity {
    Silent,
    /// One with their count.
    #[default]
    Count,
    /// Also one for each.
    Rows,
}

/// Columns of a FORCE option.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum Columns {
    #[default]
    None,
    All,
    These(Vec<String>),
}

impl Columns {
    /// Whether it names the column.
    pub(crate) fn has(&self, name: &str) -> bool {
        match self {
            Self::None => false,
            Self::All => true,
            Self::These(names) => names.iter().any(|n| n == name),
        }
    }
}

/// The validated options of a COPY, with defaults filled in.
#[derive(Clone, Debug)]
pub(crate) struct CopyOptions {
    pub(crate) format: CopyFormat,
    pub(crate) delimiter: u8,
    pub(crate) null: String,
    pub(crate) header: Header,
    pub(crate) quote: u8,
    pub(crate) escape: u8,
    pub(crate) force_quote: Columns,
    pub(crate) force_not_null: Columns,
    pub(crate) force_null: Columns,
    /// `None` for UTF-8.
    pub(crate) encoding: Option<Encoding>,
    /// JOB: the description of the job that the COPY is.
    pub(crate) job: Option<String>,
    /// JOB_ROWS: the number of rows to expect, or 0.
    pub(crate) job_rows: u64,
    /// Set if a row with a value that its type refuses is left out.
    pub(crate) skipping: Option<Skipping>,
}

fn not_supported(message: impl Into<std::borrow::Cow<'static, str>>) -> SqlError {
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}

fn invalid(message: impl Into<std::borrow::Cow<'static, str>>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn text(name: &str, value: &CopyOption) -> Result<String, SqlError> {
    match value {
        CopyOption::Text(text) => Ok(text.clone()),
        _ => Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            format!("{name} requires a parameter"),
        )),
    }
}

fn flag(name: &str, value: &CopyOption) -> Result<bool, SqlError> {
    let text = match value {
        CopyOption::On => None,
        CopyOption::Text(text) => Some(text.as_str()),
        // Any text that is not a Boolean, so that `option_flag` reports the error.
        CopyOption::All | CopyOption::Columns(_) => Some("*"),
    };
    option_flag(name, text)
}

fn format_named(name: &str) -> Result<CopyFormat, SqlError> {
    match name {
        "text" => Ok(CopyFormat::Text),
        "csv" => Ok(CopyFormat::Csv),
        "binary" => Ok(CopyFormat::Binary),
        _ => Err(invalid(format!("COPY format \"{name}\" not recognized"))),
    }
}

fn columns(name: &str, value: &CopyOption) -> Result<Columns, SqlError> {
    match value {
        CopyOption::All => Ok(Columns::All),
        CopyOption::Columns(names) => Ok(Columns::These(names.clone())),
        _ => Err(invalid(format!(
            "argument to option \"{name}\" must be a list of column names"
        ))),
    }
}

fn one_byte(what: &str, text: &str) -> Result<u8, SqlError> {
    match text.as_bytes() {
        [one] => Ok(*one),
        _ => Err(not_supported(format!(
            "COPY {what} must be a single one-byte character"
        ))),
    }
}

/// The options as written, without defaults.
#[derive(Default)]
struct GivenOptions {
    format: Option<CopyFormat>,
    delimiter: Option<String>,
    null: Option<String>,
    header: Option<Header>,
    quote: Option<String>,
    escape: Option<String>,
    force_quote: Columns,
    force_not_null: Columns,
    force_null: Columns,
    /// The option ENCODING, if it is given; the inner `None` is UTF-8.
    encoding: Option<Option<Encoding>>,
    job: Option<String>,
    job_rows: u64,
    /// ON_ERROR, if it is given: whether it is `ignore`.
    skips: Option<bool>,
    verbosity: Verbosity,
    reject_limit: Option<u64>,
}

impl GivenOptions {
    /// Reads an option about rows with errors.
    fn read_skipping(&mut self, name: &str, value: &str) -> Result<(), SqlError> {
        match (name, value.to_lowercase().as_str()) {
            ("on_error", word @ ("stop" | "ignore")) => self.skips = Some(word == "ignore"),
            ("log_verbosity", "silent") => self.verbosity = Verbosity::Silent,
            ("log_verbosity", "default") => self.verbosity = Verbosity::Count,
            ("log_verbosity", "verbose") => self.verbosity = Verbosity::Rows,
            ("reject_limit", _) => {
                let limit = pontoon_types::io::parse_integer(value, "bigint", i64::MIN, i64::MAX)?;
                let positive = u64::try_from(limit).ok().filter(|limit| *limit > 0);
                let too_low =
                    || invalid(format!("REJECT_LIMIT ({limit}) must be greater than zero"));
                self.reject_limit = Some(positive.ok_or_else(too_low)?);
            }
            _ => {
                return Err(invalid(format!(
                    "COPY {} \"{value}\" not recognized",
                    name.to_uppercase()
                )));
            }
        }
        Ok(())
    }

    fn skipping(&self, is_copy_from: bool) -> Result<Option<Skipping>, SqlError> {
        let skips = self.skips == Some(true);
        if self.skips.is_some() && !is_copy_from {
            return Err(invalid("COPY ON_ERROR cannot be used with COPY TO"));
        } else if skips && self.format == Some(CopyFormat::Binary) {
            let message = "only ON_ERROR STOP is allowed in BINARY mode";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        } else if self.reject_limit.is_some() && !skips {
            return Err(invalid(
                "COPY REJECT_LIMIT requires ON_ERROR to be set to IGNORE",
            ));
        }
        Ok(skips.then_some(Skipping {
            verbosity: self.verbosity,
            rows_max: self.reject_limit.unwrap_or(u64::MAX),
        }))
    }

    fn read(given: &[(String, CopyOption)], is_copy_from: bool) -> Result<Self, SqlError> {
        let (mut options, mut seen) = (Self::default(), Vec::<&str>::new());
        for (name, value) in given {
            if seen.contains(&name.as_str()) {
                return Err(SqlError::new(
                    SqlState::SYNTAX_ERROR,
                    "conflicting or redundant options",
                ));
            }
            seen.push(name);
            match name.as_str() {
                "format" => options.format = Some(format_named(&text(name, value)?)?),
                "csv" => options.format = Some(CopyFormat::Csv),
                "binary" => options.format = Some(CopyFormat::Binary),
                "freeze" => {
                    flag(name, value)?;
                }
                "delimiter" => options.delimiter = Some(text(name, value)?),
                "null" => options.null = Some(text(name, value)?),
                "header" => {
                    options.header = Some(match value {
                        CopyOption::Text(word) if word.eq_ignore_ascii_case("match") => {
                            if !is_copy_from {
                                return Err(not_supported(
                                    "cannot use \"match\" with HEADER in COPY TO",
                                ));
                            }
                            Header::Match
                        }
                        other if flag(name, other)? => Header::Yes,
                        _ => Header::No,
                    });
                }
                "quote" => options.quote = Some(text(name, value)?),
                "escape" => options.escape = Some(text(name, value)?),
                "force_quote" => options.force_quote = columns(name, value)?,
                "force_not_null" => options.force_not_null = columns(name, value)?,
                "force_null" => options.force_null = columns(name, value)?,
                "encoding" => {
                    let word = text(name, value)?;
                    let invalid =
                        || format!("argument to option \"{name}\" must be a valid encoding name");
                    options.encoding = Some(Encoding::named(&word, invalid)?);
                }
                "on_error" | "log_verbosity" | "reject_limit" => {
                    options.read_skipping(name, &text(name, value)?)?
                }
                "default" => return Err(SqlError::unsupported("the option DEFAULT of COPY")),
                "job" if is_copy_from => options.job = Some(text(name, value)?),
                "job_rows" if is_copy_from => {
                    let count = text(name, value)?.parse();
                    options.job_rows =
                        count.map_err(|_| invalid("job_rows requires a number of rows"))?;
                }
                other => {
                    return Err(SqlError::new(
                        SqlState::SYNTAX_ERROR,
                        format!("option \"{other}\" not recognized"),
                    ));
                }
            }
        }
        Ok(options)
    }

    /// Refuses options that the format or the direction does not have.
    fn check_combination(&self, is_copy_from: bool) -> Result<(), SqlError> {
        let csv = self.format == Some(CopyFormat::Csv);
        if self.format == Some(CopyFormat::Binary) {
            for (name, is_given) in [
                ("DELIMITER", self.delimiter.is_some()),
                ("NULL", self.null.is_some()),
                ("HEADER", self.header.is_some()),
            ] {
                if is_given {
                    return Err(SqlError::new(
                        SqlState::SYNTAX_ERROR,
                        format!("cannot specify {name} in BINARY mode"),
                    ));
                }
            }
        }
        for (name, is_given) in [
            ("quote", self.quote.is_some()),
            ("escape", self.escape.is_some()),
            ("force quote", self.force_quote != Columns::None),
            ("force not null", self.force_not_null != Columns::None),
            ("force null", self.force_null != Columns::None),
        ] {
            if is_given && !csv {
                return Err(not_supported(format!(
                    "COPY {name} available only in CSV mode"
                )));
            }
        }
        if is_copy_from && self.force_quote != Columns::None {
            return Err(not_supported(
                "COPY force quote only available using COPY TO",
            ));
        }
        if !is_copy_from && self.force_not_null != Columns::None {
            return Err(not_supported(
                "COPY force not null only available using COPY FROM",
            ));
        }
        if !is_copy_from && self.force_null != Columns::None {
            return Err(not_supported(
                "COPY force null only available using COPY FROM",
            ));
        }
        Ok(())
    }
}

impl CopyOptions {
    /// The FORCE options that list columns, each with its name.
    pub(crate) fn forced(&self) -> impl Iterator<Item = (&'static str, &[String])> {
        let options = [
            ("FORCE_QUOTE", &self.force_quote),
            ("FORCE_NOT_NULL", &self.force_not_null),
            ("FORCE_NULL", &self.force_null),
        ];
        (options.into_iter()).filter_map(|(option, columns)| match columns {
            Columns::These(names) => Some((option, names.as_slice())),
            Columns::None | Columns::All => None,
        })
    }

    /// Parses the options of a statement. `client` is the session's encoding, the default of the option ENCODING.
    pub(crate) fn read(
        given: &[(String, CopyOption)],
        is_copy_from: bool,
        client: Option<Encoding>,
    ) -> Result<Self, SqlError> {
        let given = GivenOptions::read(given, is_copy_from)?;
        given.check_combination(is_copy_from)?;
        let skipping = given.skipping(is_copy_from)?;
        let format = given.format.unwrap_or(CopyFormat::Text);
        let csv = format == CopyFormat::Csv;
        let default_delimiter = if csv { "," } else { "\t" };
        let delimiter = one_byte(
            "delimiter",
            given.delimiter.as_deref().unwrap_or(default_delimiter),
        )?;
        if matches!(delimiter, b'\r' | b'\n') {
            return Err(invalid(
                "COPY delimiter cannot be newline or carriage return",
            ));
        }
        if !csv && b"\\.abcdefghijklmnopqrstuvwxyz0123456789".contains(&delimiter) {
            return Err(invalid(format!(
                "COPY delimiter cannot be \"{}\"",
                char::from(delimiter)
            )));
        }
        let null = given
            .null
            .unwrap_or_else(|| if csv { String::new() } else { "\\N".to_owned() });
        if null.contains(['\r', '\n']) {
            return Err(invalid(
                "COPY null representation cannot use newline or carriage return",
            ));
        }
        let quote = one_byte("quote", given.quote.as_deref().unwrap_or("\""))?;
        if csv && delimiter == quote {
            return Err(invalid("COPY delimiter and quote must be different"));
        }
        let escape = match given.escape {
            Some(text) => one_byte("escape", &text)?,
            None => quote,
        };
        if null.as_bytes().contains(&delimiter) && format != CopyFormat::Binary {
            return Err(invalid(
                "COPY delimiter must not appear in the NULL specification",
            ));
        }
        if csv && null.as_bytes().contains(&quote) {
            return Err(invalid(
                "CSV quote character must not appear in the NULL specification",
            ));
        }
        Ok(Self {
            format,
            delimiter,
            null,
            header: given.header.unwrap_or(Header::No),
            quote,
            escape,
            force_quote: given.force_quote,
            force_not_null: given.force_not_null,
            force_null: given.force_null,
            job: given.job,
            job_rows: given.job_rows,
            skipping,
            encoding: match (format, client) {
                (CopyFormat::Binary, Some(_)) => {
                    return Err(SqlError::unsupported(
                        "binary COPY with a client encoding other than UTF8",
                    ));
                }
                (CopyFormat::Binary, None) => None,
                _ => given.encoding.unwrap_or(client),
            },
        })
    }
}
