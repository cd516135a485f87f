//! Refuses the templates of `to_char` and its family whose result depends on a locale other than `C`.

use pontoon_base::error::SqlError;
use pontoon_types::datetime;
use pontoon_types::locale::{PLAIN, other_than, refusal};
use pontoon_types::registry::EvalContext;

use crate::numbers::number_template::{NumberPattern, Template};

/// Locales that differ from `C` in their currency only.
const ENGLISH: &[&str] = &["en_US", "en_GB", "en_AU", "en_CA"];

/// Checks a template of dates and times.
pub(crate) fn check_time(cx: &dyn EvalContext, template: &str) -> Result<(), SqlError> {
    if datetime::follows_locale(template)
        && let Some(locale) = other_than(cx, "lc_time", &[PLAIN, ENGLISH])
    {
        return Err(refusal("modifier \"TM\"", "lc_time", &locale));
    }
    Ok(())
}

/// Checks a template of numbers.
pub(crate) fn check_number(cx: &dyn EvalContext, template: &Template) -> Result<(), SqlError> {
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
