//! Refuses results that depend on a locale other than `C`.

use pontoon_base::error::SqlError;

use crate::registry::EvalContext;

/// Locales with the same symbols and names as `C`.
pub const PLAIN: &[&str] = &["", "C", "POSIX"];

/// The value of a setting, unless it names one of the `known` locales in any encoding.
pub fn other_than(cx: &dyn EvalContext, setting: &str, known: &[&[&str]]) -> Option<String> {
    cx.setting(setting).filter(|locale| {
        let name = locale.split('.').next().unwrap_or_default();
        !known.iter().any(|names| names.contains(&name))
    })
}

pub fn refusal(pattern: &str, setting: &str, locale: &str) -> SqlError {
    SqlError::unsupported(format!("{pattern} with {setting} \"{locale}\""))
        .with_hint(format!("Set {setting} to \"C\"."))
}

/// Checks that `money` has the notation of `C`, which is also that of the United States.
pub fn check_monetary(cx: &dyn EvalContext) -> Result<(), SqlError> {
    match other_than(cx, "lc_monetary", &[PLAIN, &["en_US"]]) {
        Some(locale) => Err(refusal("type money", "lc_monetary", &locale)),
        None => Ok(()),
    }
}
