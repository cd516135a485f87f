//! [`Extension`]: the available extensions, and the implementations of their functions by name.

use std::sync::LazyLock;

use super::{
    citext, distance, fuzzystrmatch, hstore, intarray, ltree, pgcrypto, tablefunc, trigram,
    unaccent, uuid_ossp,
};
use crate::types::body::{Scalar, SetReturning};
use crate::types::load::{number, rows};
use crate::types::oid::Oid;
use crate::types::registry::{FunctionBody, SetBody};

/// The high byte of the OID of an extension and of its members (types, functions, operators, operator
/// classes).
const EXTENSION_TAG: u32 = 0x30;

/// A row of pg_available_extensions.
pub(crate) struct Extension {
    pub(crate) oid: Oid,
    pub(crate) name: &'static str,
    pub(crate) version: &'static str,
    pub(crate) comment: &'static str,
}

static AVAILABLE: LazyLock<Vec<Extension>> = LazyLock::new(|| {
    let extension = |[oid, name, version, comment]: [&'static str; 4]| Extension {
        oid: number(oid),
        name,
        version,
        comment,
    };
    rows(include_str!("rows/extension.tsv"))
        .map(extension)
        .collect()
});

impl Oid {
    /// The extension that this OID identifies, or one of whose members it identifies.
    pub(crate) fn extension(self) -> Option<Self> {
        (self.0 >> 24 == EXTENSION_TAG).then_some(Self(self.0 & !0xffff))
    }
}

impl Extension {
    pub(crate) fn available() -> &'static [Self] {
        &AVAILABLE
    }

    /// The extension with this OID, or with a member of this OID.
    pub(crate) fn of(oid: Oid) -> Option<&'static Self> {
        let oid = oid.extension()?;
        AVAILABLE.iter().find(|extension| extension.oid == oid)
    }

    /// Whether its members work without it.
    pub(crate) fn is_built_in(&self) -> bool {
        self.oid.extension().is_none()
    }

    /// The implementation of the extension's function with this name. All overloads share one implementation.
    pub(in crate::types) fn body(&self, function: &str) -> Option<FunctionBody> {
        let (scalars, sets): (&[Scalar], &[SetReturning]) = match self.name {
            "btree_gist" => (distance::SCALARS, &[]),
            "citext" => (citext::SCALARS, citext::SET_FUNCTIONS),
            "fuzzystrmatch" => (fuzzystrmatch::SCALARS, &[]),
            "hstore" => (hstore::SCALARS, hstore::SET_FUNCTIONS),
            "intarray" => (intarray::SCALARS, &[]),
            "ltree" => (ltree::SCALARS, &[]),
            "pg_trgm" => (trigram::SCALARS, &[]),
            "pgcrypto" => (pgcrypto::SCALARS, &[]),
            "tablefunc" => (&[], tablefunc::SET_FUNCTIONS),
            "unaccent" => (unaccent::SCALARS, &[]),
            "uuid-ossp" => (uuid_ossp::SCALARS, &[]),
            _ => return None,
        };
        if let Some(&(_, rows, columns)) = sets.iter().find(|(name, ..)| *name == function) {
            let body = SetBody::Computed(rows);
            return Some(FunctionBody::Set { body, columns });
        }
        let &(_, eval) = scalars.iter().find(|(name, _)| *name == function)?;
        Some(FunctionBody::Scalar { eval, vector: None })
    }
}
