//! CREATE, ALTER and DROP COLLATION, and the COLLATE clause of a column, attribute or domain.

use std::collections::{BTreeMap, BTreeSet};

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::expressions::collation::{is_collatable, not_collatable};
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{ColumnDesc, PG_CATALOG};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::types::collation::{libc_locale_error, user_defined};
use pontoon_parse::ddl::collation::CreateCollation;
use pontoon_parse::ddl::user_type::AlterType;
use pontoon_parse::statement::{Drop, Name};
use pontoon_types::collation::{BUILT_IN, CollationDesc, Provider, check_locale};
use pontoon_types::{Oid, PgType, io};

use crate::change::{check_user_schema, creation_target};
use crate::execute::Ddl;

const ATTRIBUTES: [&str; 6] = [
    "locale",
    "lc_collate",
    "lc_ctype",
    "provider",
    "deterministic",
    "version",
];

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}

/// The attributes of CREATE COLLATION by name.
fn by_name(attributes: &[(String, String)]) -> Result<BTreeMap<&str, &str>, SqlError> {
    let conflict = || SqlError::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options");
    let mut given = BTreeMap::new();
    for (name, value) in attributes {
        if !ATTRIBUTES.contains(&name.as_str()) {
            let message = format!("collation attribute \"{name}\" not recognized");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        if given.insert(name.as_str(), value.as_str()).is_some() {
            return Err(conflict());
        }
    }
    if given.contains_key("locale") && given.keys().any(|name| name.starts_with("lc_")) {
        return Err(conflict()
            .with_detail("LOCALE cannot be specified together with LC_COLLATE or LC_CTYPE."));
    }
    Ok(given)
}

/// The provider that the attributes describe, and whether the collation is nondeterministic.
fn provider_of(attributes: &[(String, String)]) -> Result<(Provider, bool), SqlError> {
    let given = by_name(attributes)?;
    if given.contains_key("version") {
        return Err(SqlError::unsupported("the VERSION of a collation")
            .with_hint("Omit it: every release has the same collation keys."));
    }
    let locale = |name: &str| {
        let locale = given.get("locale").or(given.get(name));
        locale
            .copied()
            .ok_or_else(|| invalid(format!("parameter \"{name}\" must be specified")))
    };
    let written = given.get("provider").copied().unwrap_or("libc");
    let provider = if written.eq_ignore_ascii_case("icu") {
        check_locale(locale("locale")?)?;
        Provider::Icu(locale("locale")?.to_owned())
    } else if written.eq_ignore_ascii_case("libc") {
        let locales = [locale("lc_collate")?, locale("lc_ctype")?];
        let providers = locales.map(|locale| Provider::Bytes(locale.to_owned()));
        for (locale, provider) in locales.iter().zip(&providers) {
            if !BUILT_IN
                .iter()
                .any(|built_in| built_in.provider == *provider)
            {
                return Err(libc_locale_error(locale));
            }
        }
        let [collate, _] = providers;
        collate
    } else {
        return Err(invalid(format!(
            "unrecognized collation provider: {written}"
        )));
    };
    let written = given.get("deterministic");
    let is_nondeterministic = !written.map_or(Ok(true), |value| io::parse_bool(value))?;
    if is_nondeterministic && !matches!(provider, Provider::Icu(_)) {
        let message = "nondeterministic collations not supported with this provider";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    Ok((provider, is_nondeterministic))
}

impl Ddl {
    fn collation(&self, name: &Name) -> Result<&CollationDesc, SqlError> {
        self.rights().check_qualifier(name)?;
        self.catalog().collation_named(self.search_path(), name)
    }

    /// The user-defined collation of that name, to be changed.
    pub(crate) fn own_collation(&self, name: &Name) -> Result<CollationDesc, SqlError> {
        let collation = self.collation(name)?;
        match user_defined(Some(collation.oid)) {
            Some(_) => Ok(collation.clone()),
            None => Err(SqlError::unsupported("changing a built-in collation")),
        }
    }

    /// The collation of a domain, or of the elements of an array of one.
    pub(crate) fn collation_of_domain(&self, domain: Option<Oid>) -> Option<Oid> {
        self.catalog()
            .domain(domain?.underlying_user_type()?)?
            .collation
    }

    /// The collation of a column, attribute or domain of type `ty`: that of its COLLATE clause, or else that of
    /// its `domain`.
    pub(crate) fn declared_collation(
        &self,
        clause: Option<&Name>,
        ty: PgType,
        domain: Option<Oid>,
    ) -> Result<Option<Oid>, SqlError> {
        let Some(name) = clause else {
            return Ok(self.collation_of_domain(domain));
        };
        let collation = self.collation(name)?;
        match is_collatable(ty.oid) {
            true => Ok(Some(collation.oid)),
            // Earlier releases accept the built-in collations of byte order on any type.
            false if collation.schema == PG_CATALOG && collation.icu_locale().is_none() => Ok(None),
            false => Err(not_collatable(domain.map_or(ty, PgType::new), self)),
        }
    }

    /// Fails if a column of the table `child` orders differently from that of its parent.
    pub(crate) fn check_inherited_collation(
        &self,
        child: &str,
        own: &ColumnDesc,
        inherited: &ColumnDesc,
    ) -> Result<(), SqlError> {
        if !self
            .catalog()
            .collations_conflict(own.collation, inherited.collation)
        {
            return Ok(());
        }
        let message = format!(
            "child table \"{child}\" has different collation for column \"{}\"",
            own.name
        );
        Err(SqlError::new(SqlState::COLLATION_MISMATCH, message))
    }

    /// Adds a collation, or stores it under a new name or schema.
    pub(crate) fn put_collation(&mut self, collation: CollationDesc) -> Result<(), SqlError> {
        if collation.schema == TEMPORARY {
            return Err(SqlError::unsupported("a collation in the temporary schema"));
        }
        let taken = self
            .catalog()
            .collation_in(collation.schema, &collation.name);
        if taken.is_some_and(|other| other.oid != collation.oid) {
            let name = &collation.name;
            let is_new = !self.catalog().collations.contains_key(&collation.oid);
            let message = match self.catalog().schemas.get(&collation.schema) {
                Some(schema) if !is_new => format!(
                    "collation \"{name}\" for encoding \"UTF8\" already exists in schema \"{}\"",
                    schema.name
                ),
                _ => format!("collation \"{name}\" already exists"),
            };
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        self.change.put(collation).map(drop)
    }

    pub(crate) async fn create_collation(
        &mut self,
        create: &CreateCollation,
    ) -> Result<(), SqlError> {
        let (schema, _, name) = creation_target(self.catalog(), self.search_path(), &create.name)?;
        let (provider, is_nondeterministic) = match &create.copied {
            Some(copied) => {
                let copied = self.collation(copied)?;
                (copied.provider.clone(), copied.is_nondeterministic)
            }
            None => provider_of(&create.attributes)?,
        };
        if is_nondeterministic {
            self.require_feature(pontoon_kv::Feature::NondeterministicCollations)?;
        }
        if provider == Provider::Default {
            return Err(invalid("collation \"default\" cannot be copied".to_owned()));
        }
        let (oid, comment) = (self.new_oid().await?, None);
        match self.put_collation(CollationDesc {
            oid,
            name,
            schema,
            comment,
            provider,
            owner: self.user(),
            is_nondeterministic,
        }) {
            Err(error) if create.if_not_exists && error.state == SqlState::DUPLICATE_OBJECT => {
                self.notice(error.state, format!("{}, skipping", error.message));
                Ok(())
            }
            put => put,
        }
    }

    /// `action` is `None` for REFRESH VERSION.
    pub(crate) fn alter_collation(
        &mut self,
        name: &Name,
        action: Option<&AlterType>,
    ) -> Result<(), SqlError> {
        let Some(action) = action else {
            self.collation(name)?;
            self.notice(
                SqlState::SUCCESSFUL_COMPLETION,
                "version has not changed".to_owned(),
            );
            return Ok(());
        };
        let mut collation = self.own_collation(name)?;
        match action {
            AlterType::Rename(new) => collation.name.clone_from(new),
            AlterType::SetSchema(schema) => {
                collation.schema = self.schema(schema)?.oid;
                check_user_schema(collation.schema, schema, &collation.name)?;
            }
            AlterType::Owner(role) => {
                return self.change_owner(Securable::Collation(collation.into()), role);
            }
            _ => return Err(SqlError::internal("unexpected ALTER COLLATION action")),
        }
        self.put_collation(collation)
    }

    pub(crate) async fn drop_collations(&mut self, drop: &Drop) -> Result<(), SqlError> {
        let mut dropped = BTreeSet::new();
        for name in &drop.names {
            match self.own_collation(name) {
                Ok(collation) => dropped.extend([collation.oid]),
                Err(error) if drop.if_exists && self.collation(name).is_err() => {
                    let message = error.message.replace(" for encoding \"UTF8\"", "");
                    self.notice(
                        SqlState::SUCCESSFUL_COMPLETION,
                        format!("{message}, skipping"),
                    );
                }
                Err(error) => return Err(error),
            }
        }
        self.drop_with_dependents(&dropped, drop.cascade).await
    }
}
