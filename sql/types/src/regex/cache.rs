//! Caches compiled regular expressions, parses the `flags` argument, and iterates over matches.

use std::cell::RefCell;
use std::rc::Rc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit::GrowthCheck;

use super::{Groups, Options, Regex};

/// Maximum number of compiled expressions cached per thread.
const CACHED_MAX: usize = 32;

/// Estimated memory that the caller retains per match: an array of one text.
const MATCH_BYTES: usize = 128;

/// Maximum total of NFA states cached per thread, so that large patterns evict others.
const CACHED_STATES_MAX: usize = 1 << 18;

struct Cached {
    pattern: String,
    options: Options,
    regex: Rc<Regex>,
}

thread_local! {
    /// Most recently used first.
    static CACHE: RefCell<Vec<Cached>> = const { RefCell::new(Vec::new()) };
}

/// The compiled form of a pattern.
pub fn compile(pattern: &str, options: Options) -> Result<Rc<Regex>, SqlError> {
    let known = CACHE.with_borrow_mut(|cache| {
        let at = cache
            .iter()
            .position(|c| c.options == options && c.pattern == pattern)?;
        cache.get_mut(..=at)?.rotate_right(1);
        cache.first().map(|c| Rc::clone(&c.regex))
    });
    if let Some(regex) = known {
        return Ok(regex);
    }
    let regex = Rc::new(Regex::new(pattern, options)?);
    CACHE.with_borrow_mut(|cache| {
        let entry = Cached {
            pattern: pattern.to_owned(),
            options,
            regex: Rc::clone(&regex),
        };
        cache.insert(0, entry);
        let mut states = 0;
        let fit = cache.iter().take(CACHED_MAX).take_while(|c| {
            states += c.regex.states();
            states <= CACHED_STATES_MAX
        });
        let fit = fit.count();
        cache.truncate(fit);
    });
    Ok(regex)
}

/// Parses a `flags` argument; also returns whether it contains `g`.
pub fn flags(text: &str) -> Result<(Options, bool), SqlError> {
    let mut options = Options::default();
    let mut global = false;
    for flag in text.chars() {
        if flag == 'g' {
            global = true;
        } else if !options.apply_flag(flag) {
            return Err(SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("invalid regular expression option: \"{flag}\""),
            ));
        }
    }
    Ok((options, global))
}

/// Whether a pattern with these [`flags`] matches anywhere in a text.
pub fn regex_matches(pattern: &str, letters: &str, text: &str) -> Result<bool, SqlError> {
    compile(pattern, flags(letters)?.0)?.is_match(text)
}

/// Start and end of a whole match.
pub fn match_span(groups: &Groups) -> (usize, usize) {
    groups.first().copied().flatten().unwrap_or_default()
}

/// Calls `each` with the matches from a position on, until it returns false.
pub fn for_matches(
    regex: &Regex,
    text: &str,
    from: usize,
    mut each: impl FnMut(&Groups) -> bool,
) -> Result<(), SqlError> {
    let mut matcher = regex.matcher(text)?;
    let (mut found, mut growth) = (0, GrowthCheck::default());
    let mut at = from;
    while at <= text.len()
        && let Some(groups) = matcher.find(at)?
        && each(&groups)
    {
        found += 1;
        growth.check_size(found * MATCH_BYTES)?;
        let (start, end) = match_span(&groups);
        let next = text.get(end..).and_then(|rest| rest.chars().next());
        // after an empty match the search resumes one character later
        at = match next {
            Some(c) if start == end => end + c.len_utf8(),
            None if start == end => end + 1,
            _ => end,
        };
    }
    Ok(())
}
