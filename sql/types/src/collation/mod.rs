//! Collations: their descriptors, and the built-in ones.
//!
//! Under a *deterministic* collation, texts are equal only if their bytes are. So equality, hashing, grouping and the
//! keys of indexes ignore it. Where order matters, the binder compares collation keys in place of the texts. Under a
//! nondeterministic one, all of these use ICU's sort keys, which are then part of the stored format.
//!
//! * `locale`: reads an ICU locale and builds its collator.

pub mod locale;

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::oid::Oid;

pub use locale::check_locale;

/// The collation of the database, which is byte order.
pub const DEFAULT_COLLATION: Oid = Oid(100);
/// Qualifies the OID of a user-defined collation in stored SQL: `pg_collation."16400"`.
pub const COLLATION_SCHEMA: &str = "pg_collation";
/// The OID of the collation of the first locale in `locales.tsv`.
const FIRST_ICU_OID: u32 = 10_000;

/// How a collation orders texts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Provider {
    /// As the database does.
    Default,
    /// By bytes, under the name of a locale of the C library.
    Bytes(String),
    /// By ICU's rules for a locale.
    Icu(String),
}

/// A collation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CollationDesc {
    pub oid: Oid,
    pub name: String,
    pub schema: Oid,
    pub comment: Option<String>,
    pub provider: Provider,
    #[serde(default = "crate::acl::bootstrap_owner")]
    pub owner: Oid,
    /// Texts between which the locale finds no difference are equal.
    #[serde(default)]
    pub is_nondeterministic: bool,
}

impl CollationDesc {
    /// Its locale, unless it is byte order.
    pub fn icu_locale(&self) -> Option<&str> {
        match &self.provider {
            Provider::Icu(locale) => Some(locale),
            Provider::Default | Provider::Bytes(_) => None,
        }
    }
}

/// The collations of pg_catalog, in OID order.
pub static BUILT_IN: LazyLock<Vec<CollationDesc>> = LazyLock::new(|| {
    let collation = |oid, name: String, provider| CollationDesc {
        oid: Oid(oid),
        is_nondeterministic: false,
        name,
        // pg_catalog
        schema: Oid(11),
        comment: None,
        owner: crate::acl::POSTGRES_ROLE,
        provider,
    };
    let default = collation(DEFAULT_COLLATION.0, "default".into(), Provider::Default);
    let bytes = [
        (950, "C", "C"),
        (951, "POSIX", "POSIX"),
        (9_900, "ucs_basic", "C"),
        (9_901, "C.utf8", "C.utf8"),
        (9_902, "C.UTF-8", "C.UTF-8"),
    ];
    let bytes = bytes
        .map(|(oid, name, locale)| collation(oid, name.into(), Provider::Bytes(locale.into())));
    let icu = (FIRST_ICU_OID..).zip(include_str!("locales.tsv").lines().skip(1));
    let icu = icu.map(|(oid, locale)| {
        collation(oid, format!("{locale}-x-icu"), Provider::Icu(locale.into()))
    });
    std::iter::once(default).chain(bytes).chain(icu).collect()
});
