//! Domains: base types with a default and constraints.
//!
//! No value has a domain as its type. A column or a cast has the base type, and records the domain separately.

use serde::{Deserialize, Serialize};

use crate::registry::registry;
use crate::{Oid, PgType, TypeDefinition, TypeDesc, UserTypes};

/// A CHECK constraint of a domain or a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CheckDesc {
    /// OID in pg_constraint.
    pub oid: Oid,
    /// Its name.
    pub name: String,
    /// The condition as SQL text in canonical form: deparsed from the bound expression, not as typed.
    pub expr: String,
    /// NOT VALID: pre-existing rows may violate it.
    #[serde(default)]
    pub not_valid: bool,
    /// NOT ENFORCED: no write tests it. It is also `not_valid`.
    #[serde(default, with = "crate::defined::stored_only")]
    pub is_unenforced: bool,
}

/// The definition of a domain. Expressions are SQL text in canonical form.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DomainDesc {
    /// The type of its values; never a domain.
    pub base: PgType,
    /// The domain or array of a domain that it is declared over, if any.
    pub parent: Option<Oid>,
    pub not_null: bool,
    pub default: Option<String>,
    /// Sorted by name, the order in which they are tested.
    pub checks: Vec<CheckDesc>,
    /// COLLATE, its own or that of `parent`.
    #[serde(default)]
    pub collation: Option<Oid>,
    /// COMMENT ON CONSTRAINT, by constraint OID.
    #[serde(default)]
    pub check_comments: Vec<(Oid, String)>,
}

impl DomainDesc {
    /// The type that it is declared over.
    pub fn declared_base(&self) -> PgType {
        self.parent.map_or(self.base, PgType::new)
    }
}

impl TypeDesc {
    pub fn as_domain(&self) -> Option<&DomainDesc> {
        match &self.definition {
            TypeDefinition::Domain(domain) => Some(domain),
            _ => None,
        }
    }
}

/// The type of the values of a domain, or of an array of one. `None` for other types, and for an array of a
/// domain over an array.
pub fn base_of(oid: Oid, types: &dyn UserTypes) -> Option<PgType> {
    let element = oid.underlying_user_type()?;
    let base = types.user_type(element)?.as_domain()?.base;
    if element == oid {
        return Some(base);
    }
    let array = registry().type_info(base.oid)?.array;
    (array != Oid::INVALID).then(|| PgType::with_typmod(array, base.typmod))
}
