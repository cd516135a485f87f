//! Types without a [`Datum`] variant of their own, such as inet, ranges and enums. A value is a type OID and
//! bytes.
//!
//! A built-in type of this kind needs only its [`TypeOps`], an entry in [`TYPES`], and catalog rows from
//! `scripts/catalog`. Storage, keys, arrays, comparisons, `min` and `max` work on the bytes alone.
//! Its other functions are listed in `pontoon_functions`' module `library`.
//!
//! Invariant: if a type has an order, the bytes of two values compare as the values do in PostgreSQL. These
//! bytes are stored in rows and keys, so their layout is part of the data format.
//!
//! Where equal values can print differently, as in `citext`, a *spelling* follows the compared bytes:
//!
//! ```text
//! compared bytes ‖ spelling ‖ number of compared bytes (4)
//! ```

use std::sync::Arc;

use pontoon_base::error::SqlError;
use serde::{Deserialize, Serialize};

use crate::datum::Datum;
use crate::defined::enumeration;
use crate::defined::user::UserTypes;
use crate::oid::Oid;
use crate::range::{RangeSet, RangeType};
use crate::registry::{CastMethod, EvalContext, registry};
use crate::{extension, geometry};

const TYPES: &[&TypeOps] = &[
    &crate::kinds::inet::INET,
    &crate::kinds::inet::CIDR,
    &crate::kinds::macaddr::MACADDR,
    &crate::kinds::macaddr::MACADDR8,
    &crate::jsonpath::JSONPATH,
    &crate::kinds::bit::BIT,
    &crate::kinds::bit::VARBIT,
    &crate::kinds::money::MONEY,
    &crate::kinds::lsn::PG_LSN,
    &crate::kinds::tid::TID,
    &crate::kinds::xid8::XID8,
    &crate::kinds::snapshot::OF_TXIDS,
    &crate::kinds::snapshot::OF_XID8S,
    &geometry::POINT,
    &geometry::LINE,
    &geometry::LSEG,
    &geometry::BOX,
    &geometry::PATH,
    &geometry::POLYGON,
    &geometry::CIRCLE,
    &extension::citext::CITEXT,
    &extension::cube::CUBE,
    &extension::hstore::HSTORE,
    &extension::intarray::QUERY_INT,
    &extension::lquery::LQUERY,
    &extension::lquery::LTXTQUERY,
    &extension::ltree::LTREE,
];

/// The conversions of a type.
pub struct TypeOps {
    pub oid: Oid,
    /// Parses the text format.
    pub input: fn(&str) -> Result<Datum, SqlError>,
    /// Parses the binary format.
    pub(crate) receive: fn(&[u8]) -> Result<Datum, SqlError>,
    /// The text format of a value's bytes; `None` if they are malformed.
    pub output: fn(&[u8]) -> Option<String>,
    /// The binary format of a value's bytes; `None` if they are malformed.
    pub(crate) send: fn(&[u8]) -> Option<Vec<u8>>,
}

impl TypeOps {
    /// `None` for an enum or a range, and for a type with its own [`Datum`] variant.
    pub fn of(ty: Oid) -> Option<&'static Self> {
        TYPES.iter().copied().find(|ops| ops.oid == ty)
    }

    /// Whether two types of this kind store equal values as equal bytes: one is binary-coercible to the other.
    pub fn share_bytes(a: Oid, b: Oid) -> bool {
        let is_coercible = |source, target| {
            let cast = registry().cast(source, target);
            cast.is_some_and(|cast| matches!(cast.method, CastMethod::Binary))
        };
        Self::of(a).is_some() && (a == b || is_coercible(a, b) || is_coercible(b, a))
    }
}

/// Whether the values of a type are [`OtherValue`]s.
pub(crate) fn is_other(ty: Oid) -> bool {
    ty.is_enum() || TypeOps::of(ty).is_some() || RangeType::of(ty).is_some()
}

/// The text format of a type whose bytes are its text.
pub(crate) fn utf8(bytes: &[u8]) -> Option<String> {
    str::from_utf8(bytes).ok().map(str::to_owned)
}

/// Whether the values of a type have a spelling, which comparisons ignore.
pub(crate) fn has_spelling(ty: Oid) -> bool {
    ty == extension::citext::CITEXT.oid
        || ty == extension::cube::CUBE.oid
        || RangeType::of(ty).is_some()
}

/// The compared bytes and the spelling of a value that has one.
pub(crate) fn split_spelling(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (both, length) = bytes.split_last_chunk()?;
    both.split_at_checked(u32::from_be_bytes(*length) as usize)
}

/// A value of an enum, of a range type, or of a type that [`TypeOps`] describes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OtherValue {
    ty: Oid,
    bytes: Arc<[u8]>,
}

impl OtherValue {
    /// A value from bytes that are valid for `ty`.
    pub fn datum(ty: Oid, bytes: &[u8]) -> Datum {
        Datum::Other(Self {
            ty,
            bytes: bytes.into(),
        })
    }

    /// A value of a type for which [`has_spelling`] holds.
    pub(crate) fn with_spelling(ty: Oid, compared: &[u8], spelling: &[u8]) -> Datum {
        let length = (compared.len() as u32).to_be_bytes();
        Self::datum(ty, &[compared, spelling, &length].concat())
    }

    /// A value from stored bytes; `None` if they are malformed.
    pub(crate) fn stored(ty: Oid, bytes: &[u8]) -> Option<Datum> {
        let is_valid = match RangeType::of(ty) {
            Some(_) => RangeSet::decode(bytes).is_some(),
            None => ty.is_enum() || (TypeOps::of(ty)?.send)(bytes).is_some(),
        };
        is_valid.then(|| Self::datum(ty, bytes))
    }

    pub fn ty(&self) -> Oid {
        self.ty
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The bytes that determine its order and equality.
    pub fn compared_bytes(&self) -> &[u8] {
        let parts = has_spelling(self.ty).then(|| split_spelling(&self.bytes));
        parts
            .flatten()
            .map_or(&self.bytes, |(compared, _)| compared)
    }

    /// Appends the text format.
    pub fn output(&self, cx: &dyn EvalContext, out: &mut String) {
        match TypeOps::of(self.ty) {
            Some(ops) => out.extend((ops.output)(&self.bytes)),
            None if let Some((types, set)) = self.range() => {
                out.push_str(&types.output(&set, self.ty, cx))
            }
            None => out.push_str(self.label(cx.types())),
        }
    }

    /// Appends the binary format.
    pub fn send(&self, types: &dyn UserTypes, out: &mut Vec<u8>) {
        match TypeOps::of(self.ty) {
            Some(ops) => out.extend((ops.send)(&self.bytes).unwrap_or_default()),
            None if let Some((types, set)) = self.range() => types.send(&set, self.ty, out),
            None => out.extend_from_slice(self.label(types).as_bytes()),
        }
    }

    pub fn is_empty_range(&self) -> bool {
        self.range().is_some_and(|(_, set)| set.0.is_empty())
    }

    fn range(&self) -> Option<(RangeType, RangeSet)> {
        Some((RangeType::of(self.ty)?, RangeSet::decode(&self.bytes)?))
    }

    /// The label of an enum value, or `???` if its type is dropped: a `WITH HOLD` cursor or another session's
    /// temporary table can outlive the type.
    fn label<'a>(&self, types: &'a dyn UserTypes) -> &'a str {
        enumeration::label(self, types).unwrap_or("???")
    }
}
