//! Refuses the templates of `to_char` and its family whose result depends on a locale other than `C`, and
//! amounts of `money` under such a locale.

use super::number_template::{NumberPattern, Template};
use crate::error::SqlError;
use crate::types::datetime;
use crate::types::registry::EvalContext;

/// Locales with the same symbols and names as `C`.
const PLAIN: &[&str] = &["", "C", "POSIX"];
/// Locales that differ from `C` in their currency only.
const ENGLISH: &[&str] = &["en_US", "en_GB", "en_AU", "en_CA"];

/// The value of a setting, unless it names one of the `known` locales in any encoding.
fn other_than(cx: &dyn EvalContext, setting: &str, known: &[&[&str]]) -> Option<String> {
    cx.setting(setting).filter(|locale| {
        let name = locale.split('.').next().unwrap_or_default();
        !known.iter().any(|names| names.contains(&name))
    })
}

fn refusal(pattern: &str, setting: &str, locale: &str) -> SqlError {
    SqlError::unsupported(format!("{pattern} with {setting} \"{locale}\""))
        .with_hint(format!("Set {setting} to \"C\"."))
}

/// Checks a template of dates and times.
pub(super) fn check_time(cx: &dyn EvalContext, template: &str) -> Result<(), SqlError> {
    if datetime::follows_locale(template)
        && let Some(locale) = other_than(cx, "lc_time", &[PLAIN, ENGLISH])
    {
        return Err(refusal("modifier \"TM\"", "lc_time", &locale));
    }
    Ok(())
}

/// Checks a template of numbers.
pub(super) fn check_number(cx: &dyn EvalContext, template: &Template) -> Result<(), SqlError> {
    if template.follows_locale
        && let Some(locale) = other_than(cx, "lc_numeric", &[PLAIN, ENGLISH])
    {
        return Err(refusal("pattern \"D\" or \"G\"", "lc_numeric", &locale));
    }
    if template.patterns.contains(&NumberPattern::Currency)
        && let Some(locale) = other_than(cx, "lc_monetary", &[PLAIN])
    {
        return Err(refusal("pattern \"L\"", "lc_monetary", &locale));
    }
    Ok(())
}

/// Checks that `money` has the notation of `C`, which is also that of the United States.
pub(in crate::types) fn check_monetary(cx: &dyn EvalContext) -> Result<(), SqlError> {
    match other_than(cx, "lc_monetary", &[PLAIN, &["en_US"]]) {
        Some(locale) => Err(refusal("type money", "lc_monetary", &locale)),
        None => Ok(()),
    }
}
