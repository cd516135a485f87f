//! [`Extension`]: the available extensions.

use std::sync::LazyLock;

use crate::load::{number, rows};
use crate::oid::Oid;

/// The high byte of the OID of an extension and of its members (types, functions, operators, operator
/// classes).
const EXTENSION_TAG: u32 = 0x30;

/// A row of pg_available_extensions.
pub struct Extension {
    pub oid: Oid,
    pub name: &'static str,
    pub version: &'static str,
    pub comment: &'static str,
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
    pub fn extension(self) -> Option<Self> {
        (self.0 >> 24 == EXTENSION_TAG).then_some(Self(self.0 & !0xffff))
    }
}

impl Extension {
    /// The name of the extension that must be installed first.
    pub fn required(&self) -> Option<&'static str> {
        (self.name == "earthdistance").then_some("cube")
    }

    pub fn available() -> &'static [Self] {
        &AVAILABLE
    }

    /// The extension with this OID, or with a member of this OID.
    pub fn of(oid: Oid) -> Option<&'static Self> {
        let oid = oid.extension()?;
        AVAILABLE.iter().find(|extension| extension.oid == oid)
    }

    /// Whether its members work without it.
    pub fn is_built_in(&self) -> bool {
        self.oid.extension().is_none()
    }
}

/// The extension's dictionary `unaccent`, which the function takes as an optional first argument.
pub const UNACCENT_DICTIONARY: Oid = Oid(0x3004_0001);
