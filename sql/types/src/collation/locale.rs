//! Reads an ICU locale, as a language tag (`de-u-co-phonebk`) or in ICU's older form
//! (`de_DE@collation=phonebook`), and builds its collator.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use icu_collator::options::{AlternateHandling, CaseLevel, CollatorOptions, MaxVariable, Strength};
use icu_collator::{Collator, CollatorBorrowed};
use icu_locale_core::Locale;
use pontoon_base::error::{SqlError, SqlState};

/// Collators that a thread keeps.
const CACHED_MAX: usize = 64;

/// Languages with an order of their own for which the library has no tables. It would use the root order.
const WITHOUT_TABLES: [&str; 6] = ["haw", "kl", "lkt", "se", "smn", "yi"];
/// Languages whose order PostgreSQL applies in every script, and the library in their usual script only.
const SAME_IN_ALL_SCRIPTS: [&str; 4] = ["az", "hi", "pa", "uz"];

/// The keywords and values of the older form, each with its name in a language tag.
const OLD_NAMES: [(&str, &str); 20] = [
    ("collation", "co"),
    ("colalternate", "ka"),
    ("colbackwards", "kb"),
    ("colcaselevel", "kc"),
    ("colcasefirst", "kf"),
    ("colnormalization", "kk"),
    ("colnumeric", "kn"),
    ("colreorder", "kr"),
    ("colstrength", "ks"),
    ("yes", "true"),
    ("no", "false"),
    ("phonebook", "phonebk"),
    ("traditional", "trad"),
    ("dictionary", "dict"),
    ("non-ignorable", "noignore"),
    ("primary", "level1"),
    ("secondary", "level2"),
    ("tertiary", "level3"),
    ("quaternary", "level4"),
    ("identical", "identic"),
];

/// A locale in either form as a language tag.
fn language_tag(locale: &str) -> String {
    let locale = locale.to_ascii_lowercase();
    let (name, keywords) = locale.split_once('@').unwrap_or((&locale, ""));
    // An encoding may follow a dot.
    let mut tag = match name.split('.').next().unwrap_or(name) {
        "" | "root" => "und".to_owned(),
        name => name.replace('_', "-").replace("-u-va-posix", "-posix"),
    };
    if !keywords.is_empty() {
        tag.push_str("-u");
        for word in keywords.split([';', '=']) {
            let renamed = OLD_NAMES.iter().find(|(old, _)| *old == word);
            tag.extend(["-", renamed.map_or(word, |(_, new)| new)]);
        }
    }
    tag
}

/// Applies a keyword of a language tag to `options`; false if it is not supported.
fn apply_keyword(key: &str, value: &str, options: &mut CollatorOptions) -> bool {
    match (key, value) {
        ("ks", "level1") => options.strength = Some(Strength::Primary),
        ("ks", "level2") => options.strength = Some(Strength::Secondary),
        ("ks", "level3") => options.strength = Some(Strength::Tertiary),
        ("ks", "level4") => options.strength = Some(Strength::Quaternary),
        ("ks", "identic") => options.strength = Some(Strength::Identical),
        ("ka", "noignore") => options.alternate_handling = Some(AlternateHandling::NonIgnorable),
        ("ka", "shifted") => options.alternate_handling = Some(AlternateHandling::Shifted),
        ("kc", "") => options.case_level = Some(CaseLevel::On),
        ("kc", "false") => options.case_level = Some(CaseLevel::Off),
        ("kv", "space") => options.max_variable = Some(MaxVariable::Space),
        ("kv", "punct") => options.max_variable = Some(MaxVariable::Punctuation),
        ("kv", "symbol") => options.max_variable = Some(MaxVariable::Symbol),
        ("kv", "currency") => options.max_variable = Some(MaxVariable::Currency),
        // The collator reads these from the locale, and always normalizes.
        ("kf", "upper" | "lower" | "false") | ("kn" | "kk", "" | "false") => {}
        // The library has no tables for these.
        ("co", "search" | "searchjl" | "big5han" | "gb2312") => return false,
        ("co", _) => {}
        // The keywords of collation begin with k; others, such as the calendar, do not affect it.
        _ => return !key.starts_with('k') && key != "vt",
    }
    true
}

fn build(locale: &str) -> Result<CollatorBorrowed<'static>, SqlError> {
    let invalid = || {
        let message = format!("could not open collator for locale \"{locale}\"");
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .with_hint("Write a language tag, such as 'de-CH' or 'en-u-kn-true'.")
    };
    let mut parsed: Locale = language_tag(locale).parse().map_err(|_| invalid())?;
    let language = parsed.id.language;
    if WITHOUT_TABLES.contains(&language.as_str()) {
        return Err(
            SqlError::unsupported(format!("collation for language \"{language}\""))
                .with_hint("\"und-x-icu\" sorts in the order that most languages share."),
        );
    }
    if SAME_IN_ALL_SCRIPTS.contains(&language.as_str()) {
        (parsed.id.script, parsed.id.region) = (None, None);
    }
    let mut options = CollatorOptions::default();
    for (key, value) in parsed.extensions.unicode.keywords.iter() {
        // The value `true` is written as no value.
        let (key, value) = (key.as_str(), value.to_string());
        if !apply_keyword(key, &value, &mut options) {
            let setting = format!("{key}-{value}");
            let setting = setting.trim_end_matches('-');
            return Err(SqlError::unsupported(format!(
                "collation setting \"{setting}\""
            )));
        }
    }
    Collator::try_new((&parsed).into(), options).map_err(|_| invalid())
}

/// The collator of a locale.
pub fn collator(locale: &str) -> Result<Rc<CollatorBorrowed<'static>>, SqlError> {
    thread_local! {
        static CACHE: RefCell<HashMap<String, Rc<CollatorBorrowed<'static>>>> = RefCell::default();
    }
    CACHE.with_borrow_mut(|cache| {
        if let Some(known) = cache.get(locale) {
            return Ok(Rc::clone(known));
        }
        if cache.len() >= CACHED_MAX {
            cache.clear();
        }
        let built = Rc::new(build(locale)?);
        cache.insert(locale.to_owned(), Rc::clone(&built));
        Ok(built)
    })
}

/// Fails for a malformed locale, and for one with a setting that is not supported.
pub fn check_locale(locale: &str) -> Result<(), SqlError> {
    collator(locale).map(drop)
}

/// Whether the language distinguishes dotted and dotless i in both cases.
pub fn is_turkic(locale: &str) -> bool {
    let language = locale.split(['-', '_', '@']).next().unwrap_or_default();
    ["tr", "az"]
        .iter()
        .any(|turkic| language.eq_ignore_ascii_case(turkic))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collation::{BUILT_IN, CollationDesc};

    #[test]
    fn a_built_in_locale_has_a_collator_unless_its_tables_are_missing() {
        let locales = Vec::from_iter(BUILT_IN.iter().filter_map(CollationDesc::icu_locale));
        assert!(locales.len() > 800);
        for locale in locales {
            let language = locale.split(['-', '_']).next().unwrap();
            let is_missing = WITHOUT_TABLES.contains(&language);
            assert_eq!(check_locale(locale).is_err(), is_missing, "{locale}");
        }
    }
}
