//! Finds collations: by OID, by name, and in the SQL that the catalog stores, which names a user-defined one
//! by its OID.

use std::ops::Range;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::keywords::quoted;
use pontoon_parse::lexer::{Lexed, lex_beginning};
use pontoon_types::Oid;
use pontoon_types::collation::{
    BUILT_IN, COLLATION_SCHEMA, CollationDesc, DEFAULT_COLLATION, check_locale,
};
use pontoon_types::extension::citext::CITEXT;
use pontoon_types::registry::registry;
use sqlparser::ast::ObjectName;
use sqlparser::tokenizer::Token;

use crate::desc::{CatalogSnapshot, FIRST_USER_OID, PG_CATALOG};
use crate::names;

/// `collation`, if a user has defined it; objects depend only on those.
pub fn user_defined(collation: Option<Oid>) -> Option<Oid> {
    collation.filter(|oid| oid.0 >= FIRST_USER_OID)
}

/// The name of a collation in stored SQL.
pub fn stored_name(collation: Oid) -> String {
    match BUILT_IN.iter().find(|built_in| built_in.oid == collation) {
        Some(built_in) => quoted(&built_in.name).into_owned(),
        None => format!("{COLLATION_SCHEMA}.\"{}\"", collation.0),
    }
}

/// The user-defined collations in stored SQL, each with the bytes of its name.
pub(crate) fn collations_in(sql: &str) -> Vec<(Oid, Range<usize>)> {
    if !sql.contains(COLLATION_SCHEMA) {
        return Vec::new();
    }
    let reference = |tokens: &[Lexed]| {
        let [schema, period, name] = tokens.first_chunk()?;
        match [schema, period, name].map(|lexed| &lexed.token.token) {
            [Token::Word(first), Token::Period, Token::Word(number)]
                if first.value == COLLATION_SCHEMA =>
            {
                Some((Oid(number.value.parse().ok()?), schema.start..name.end))
            }
            _ => None,
        }
    };
    lex_beginning(sql)
        .windows(3)
        .filter_map(reference)
        .collect()
}

/// The error for a locale of the C library, such as `de_DE.utf8`, whose order ICU does not reproduce.
pub fn libc_locale_error(locale: &str) -> SqlError {
    let tag = locale
        .split(['.', '@'])
        .next()
        .unwrap_or(locale)
        .replace('_', "-");
    SqlError::unsupported(format!("collation \"{locale}\" of the C library"))
        .with_hint(format!("Use ICU's collation \"{tag}-x-icu\"."))
}

fn is_libc_locale(name: &str) -> bool {
    name.split_once('_').is_some_and(|(language, region)| {
        language.len() <= 3 && region.starts_with(|c: char| c.is_ascii_uppercase())
    })
}

impl CatalogSnapshot {
    /// The built-in and the user-defined collations.
    pub fn all_collations(&self) -> impl Iterator<Item = &CollationDesc> {
        BUILT_IN
            .iter()
            .chain(self.collations.values().map(AsRef::as_ref))
    }

    pub fn collation(&self, oid: Oid) -> Option<&CollationDesc> {
        match BUILT_IN.binary_search_by_key(&oid, |collation| collation.oid) {
            Ok(at) => BUILT_IN.get(at),
            Err(_) => self.collations.get(&oid).map(AsRef::as_ref),
        }
    }

    /// The locale of a collation; `None` for byte order, which includes the default.
    pub fn icu_locale(&self, collation: Option<Oid>) -> Option<&str> {
        self.collation(collation?)?.icu_locale()
    }

    /// The locale of a collation, if that is nondeterministic.
    pub fn equating_locale(&self, collation: Option<Oid>) -> Option<&str> {
        let own = self.collations.get(&collation?)?;
        own.icu_locale().filter(|_| own.is_nondeterministic)
    }

    pub fn has_nondeterministic_collations(&self) -> bool {
        self.collations.values().any(|own| own.is_nondeterministic)
    }

    /// The locale of ICU that maps letter case under a collation, or under the default one.
    pub fn case_locale(&self, collation: Option<Oid>) -> Option<&str> {
        match collation {
            Some(_) => self.icu_locale(collation),
            None => self.databases.0.get(&self.database)?.locale.icu.as_deref(),
        }
    }

    /// The locale that orders values of a type under a collation, or under the default one; `None` for byte order.
    pub fn ordering_locale(&self, collation: Option<Oid>, ty: Oid) -> Option<&str> {
        if collation.is_some_and(|own| own != DEFAULT_COLLATION) {
            return self.icu_locale(collation);
        }
        let order = self.databases.0.get(&self.database)?.locale.order()?;
        self.has_default_collated_text(ty).then_some(order)
    }

    /// Whether the order of a type may depend on the default collation. A name has the collation "C".
    pub fn has_default_collated_text(&self, ty: Oid) -> bool {
        let ty = registry().element_of(ty).unwrap_or(ty);
        let relation = ty
            .underlying_user_type()
            .and_then(Oid::relation_of_row_type);
        match relation.and_then(|oid| self.tables.get(&oid)) {
            Some(table) => table.live_columns().any(|(_, field)| {
                field.collation.is_none() && self.has_default_collated_text(field.ty.oid)
            }),
            None => {
                matches!(
                    ty,
                    Oid::TEXT | Oid::VARCHAR | Oid::BPCHAR | Oid::JSONB | Oid::RECORD
                ) || ty == CITEXT.oid
            }
        }
    }

    /// Whether two collations differ and are not both byte order. Earlier releases take all collations of byte
    /// order for one, so those never conflict.
    pub fn collations_conflict(&self, a: Option<Oid>, b: Option<Oid>) -> bool {
        a != b && self.icu_locale(a).or(self.icu_locale(b)).is_some()
    }

    pub fn collation_in(&self, schema: Oid, name: &str) -> Option<&CollationDesc> {
        self.all_collations()
            .find(|collation| collation.schema == schema && collation.name == name)
    }

    /// The collation that an unqualified name finds.
    pub(crate) fn visible_collation(
        &self,
        search_path: &[String],
        name: &str,
    ) -> Option<&CollationDesc> {
        let mut schemas = std::iter::once(PG_CATALOG).chain(names::path_schemas(self, search_path));
        schemas.find_map(|schema| self.collation_in(schema, name))
    }

    /// Resolves the name of a collation.
    ///
    /// # Errors
    /// `42704`; `0A000` for a locale of the C library.
    pub fn collation_named(
        &self,
        search_path: &[String],
        written: &ObjectName,
    ) -> Result<&CollationDesc, SqlError> {
        let (schema, name) = names::split(self, written)?;
        let found = match schema.as_deref() {
            Some(COLLATION_SCHEMA) => name.parse().ok().and_then(|oid| self.collation(Oid(oid))),
            Some(schema) => self
                .schema_named(schema)
                .and_then(|schema| self.collation_in(schema, &name)),
            None => self.visible_collation(search_path, &name),
        };
        // Earlier releases accept any schema before a collation of byte order.
        let of_byte_order = || {
            self.collation_in(PG_CATALOG, &name)
                .filter(|found| found.icu_locale().is_none())
        };
        if let Some(locale) = found.and_then(CollationDesc::icu_locale) {
            check_locale(locale)?;
        }
        found.or_else(of_byte_order).ok_or_else(|| {
            let shown = names::parts(written).join(".");
            let message = format!("collation \"{shown}\" for encoding \"UTF8\" does not exist");
            let error = match is_libc_locale(&name) {
                true => libc_locale_error(&name),
                false => SqlError::new(SqlState::UNDEFINED_OBJECT, message),
            };
            error.at(names::position(written))
        })
    }
}
