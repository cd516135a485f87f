//! Collations: their descriptors, and the built-in ones.
//!
//! Every collation is *deterministic*: texts are equal only if their bytes are. So equality, hashing, grouping
//! and the keys of indexes ignore collations, and nothing stored depends on the version of ICU's tables. Where
//! order matters, the binder compares [collation keys](key) in place of the texts.
//!
//! * `locale`: reads an ICU locale and builds its collator. `key`: the functions that bound statements call.

pub(super) mod key;
mod locale;

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::oid::Oid;

pub(crate) use locale::check_locale;

/// The collation of the database, which is byte order.
pub(crate) const DEFAULT_COLLATION: Oid = Oid(100);
/// Qualifies the OID of a user-defined collation in stored SQL: `pg_collation."16400"`.
pub(crate) const COLLATION_SCHEMA: &str = "pg_collation";
/// The OID of the collation of the first locale in `locales.tsv`.
const FIRST_ICU_OID: u32 = 10_000;

/// How a collation orders texts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Provider {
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
    pub(crate) oid: Oid,
    pub(crate) name: String,
    pub(crate) schema: Oid,
    pub(crate) comment: Option<String>,
    pub(crate) provider: Provider,
    #[serde(default = "super::acl::bootstrap_owner")]
    pub(crate) owner: Oid,
}

impl CollationDesc {
    /// Its locale, unless it is byte order.
    pub(crate) fn icu_locale(&self) -> Option<&str> {
        match &self.provider {
            Provider::Icu(locale) => Some(locale),
            Provider::Default | Provider::Bytes(_) => None,
        }
    }
}

/// The collations of pg_catalog, in OID order.
pub(crate) static BUILT_IN: LazyLock<Vec<CollationDesc>> = LazyLock::new(|| {
    let collation = |oid, name: String, provider| CollationDesc {
        oid: Oid(oid),
        name,
        // pg_catalog
        schema: Oid(11),
        comment: None,
        owner: super::acl::POSTGRES_ROLE,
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
