//! Index access methods and their operator classes, those of extensions included.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::extension::citext::CITEXT;
use crate::load::{number, rows};
use crate::registry::{CastContext, CastMethod, registry};
use crate::{Oid, RangeType};

/// The access method of an index. `gin` and `gist` are both stored as inverted indexes ([`crate::terms`]).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexMethod {
    /// One entry for each row, in the order of the keys.
    #[default]
    Btree,
    /// `gin`
    Gin,
    /// `gist`
    Gist,
}

impl IndexMethod {
    pub(crate) const ALL: [Self; 3] = [Self::Btree, Self::Gist, Self::Gin];

    pub fn name(self) -> &'static str {
        match self {
            Self::Btree => "btree",
            Self::Gin => "gin",
            Self::Gist => "gist",
        }
    }

    /// Its OID in pg_am.
    pub fn oid(self) -> Oid {
        match self {
            Self::Btree => Oid(403),
            Self::Gin => Oid(2742),
            Self::Gist => Oid(783),
        }
    }
}

/// A row of pg_opclass.
pub struct OperatorClass {
    pub oid: Oid,
    pub name: &'static str,
    pub method: IndexMethod,
    /// `opcintype`: the type that the class indexes.
    pub input: Oid,
    /// Except for pg_catalog's b-tree classes, each class is its own family.
    pub family: Oid,
    pub is_default: bool,
    /// `opckeytype`: the type of the data in PostgreSQL's index; 0 means the same as `input`.
    pub stored_type: Oid,
}

/// Sorted by OID.
static CLASSES: LazyLock<Vec<OperatorClass>> = LazyLock::new(|| {
    let class = |method, [oid, name, input, family, default, stored_type]: [&'static str; 6]| {
        OperatorClass {
            oid: number(oid),
            name,
            method,
            input: number(input),
            family: number(family),
            is_default: default == "t",
            stored_type: number(stored_type),
        }
    };
    let b_trees =
        rows(include_str!("../rows/opclass.tsv")).map(|row| class(IndexMethod::Btree, row));
    let others = rows(include_str!("../extension/rows/opclass.tsv")).filter_map(
        |[oid, name, input, method, default]| {
            let method = IndexMethod::ALL
                .into_iter()
                .find(|each| each.oid() == number(method))?;
            Some(class(method, [oid, name, input, oid, default, "0"]))
        },
    );
    let mut all: Vec<_> = b_trees.chain(others).collect();
    all.sort_by_key(|class| class.oid);
    all
});

impl OperatorClass {
    pub fn all() -> &'static [Self] {
        &CLASSES
    }

    pub fn by_oid(oid: Oid) -> Option<&'static Self> {
        CLASSES.get(CLASSES.binary_search_by_key(&oid, |class| class.oid).ok()?)
    }

    /// The default class for a type; it may belong to an extension that is not installed.
    pub fn default_for(method: IndexMethod, ty: Oid) -> Option<&'static Self> {
        let fitting = CLASSES
            .iter()
            .filter(|class| class.method == method && class.is_default && class.accepts(ty));
        fitting.min_by_key(|class| (class.input != ty, class.input != Oid::TEXT))
    }

    /// Whether it can index values of a type.
    pub fn accepts(&self, ty: Oid) -> bool {
        match self.input {
            input if input == ty => true,
            Oid::ANYARRAY => registry().element_of(ty).is_some(),
            Oid::ANYENUM => ty.is_enum(),
            Oid::RECORD => ty.is_composite(),
            Oid::ANYRANGE => RangeType::of(ty).is_some_and(|types| types.range == ty),
            Oid::ANYMULTIRANGE => RangeType::of(ty).is_some_and(|types| types.multirange == ty),
            Oid::TEXT if ty == CITEXT.oid => true,
            input => registry().cast(ty, input).is_some_and(|cast| {
                cast.context == CastContext::Implicit && matches!(cast.method, CastMethod::Binary)
            }),
        }
    }
}
