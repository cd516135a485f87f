//! The options of `ts_headline`, which are written as `MaxWords=10, StartSel="<em>"`.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::io::{is_space, parse_integer};

pub(super) struct HeadlineOptions {
    pub(super) words_min: i64,
    pub(super) words_max: i64,
    /// A headline avoids ending at a word of at most this many bytes.
    pub(super) short_word_bytes: i64,
    /// 0 for a single excerpt, which is chosen by other rules than fragments are.
    pub(super) fragments_max: i64,
    pub(super) shows_all: bool,
    pub(super) match_start: String,
    pub(super) match_stop: String,
    pub(super) fragment_delimiter: String,
}

/// Reads a name or a value, and returns it with the rest. Within one of the `quotes`, that quote is doubled.
fn word<'a>(text: &'a str, quotes: &[char], end: char) -> Option<(String, &'a str)> {
    let first = text.chars().next()?;
    let mut rest = text.strip_prefix(first)?;
    if !quotes.contains(&first) {
        let rest = rest.trim_start_matches(|c| c != end && !is_space(c));
        return Some((text.strip_suffix(rest)?.to_owned(), rest));
    }
    let mut word = String::new();
    loop {
        let (part, after) = rest.split_once(first)?;
        word.push_str(part);
        match after.strip_prefix(first) {
            Some(more) => rest = more,
            None if first == '\'' => return Some((word.replace("\\\\", "\\"), after)),
            None => return Some((word, after)),
        }
        word.push(first);
    }
}

/// Reads `name = value`, and returns them with the rest.
fn pair(text: &str) -> Option<(String, String, &str)> {
    let (name, rest) = word(text, &['"'], '=')?;
    let rest = rest
        .trim_start_matches(is_space)
        .strip_prefix('=')?
        .trim_start_matches(is_space);
    let rest = rest
        .strip_prefix('E')
        .filter(|rest| rest.starts_with('\''))
        .unwrap_or(rest);
    let (value, rest) = word(rest, &['"', '\''], ',')?;
    Some((name, value, rest))
}

impl HeadlineOptions {
    pub(super) fn parse(text: &str) -> Result<Self, SqlError> {
        let mut options = Self {
            words_min: 15,
            words_max: 35,
            short_word_bytes: 3,
            fragments_max: 0,
            shows_all: false,
            match_start: "<b>".to_owned(),
            match_stop: "</b>".to_owned(),
            fragment_delimiter: " ... ".to_owned(),
        };
        let (mut rest, mut steps) = (text, InterruptCounter::default());
        loop {
            steps.step()?;
            rest = rest.trim_start_matches(|c| c == ',' || is_space(c));
            if rest.is_empty() {
                return options.validated();
            }
            let (name, value, after) = pair(rest).ok_or_else(|| {
                let message = format!("invalid parameter list format: \"{text}\"");
                SqlError::new(SqlState::SYNTAX_ERROR, message)
            })?;
            options.set(&name, value)?;
            rest = after;
        }
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), SqlError> {
        let number = || parse_integer(&value, "integer", i32::MIN.into(), i32::MAX.into());
        match name.to_ascii_lowercase().as_str() {
            "minwords" => self.words_min = number()?,
            "maxwords" => self.words_max = number()?,
            "shortword" => self.short_word_bytes = number()?,
            "maxfragments" => self.fragments_max = number()?,
            "highlightall" => {
                let value = value.to_ascii_lowercase();
                self.shows_all = matches!(&*value, "1" | "on" | "true" | "t" | "y" | "yes");
            }
            "startsel" => self.match_start = value,
            "stopsel" => self.match_stop = value,
            "fragmentdelimiter" => self.fragment_delimiter = value,
            _ => {
                return Err(invalid_parameter(format!(
                    "unrecognized headline parameter: \"{name}\""
                )));
            }
        }
        Ok(())
    }

    fn validated(self) -> Result<Self, SqlError> {
        let rules = [
            (
                self.words_min < self.words_max,
                "MinWords should be less than MaxWords",
            ),
            (self.words_min > 0, "MinWords should be positive"),
            (self.short_word_bytes >= 0, "ShortWord should be >= 0"),
            (self.fragments_max >= 0, "MaxFragments should be >= 0"),
        ];
        match rules.iter().find(|(holds, _)| !holds && !self.shows_all) {
            Some((_, message)) => Err(invalid_parameter(*message)),
            None => Ok(self),
        }
    }
}
