//! Type OIDs, identical to PostgreSQL's so that drivers recognize them, and [`PgType`]: an OID with a typmod.
//!
//! Unlike in PostgreSQL, a `char(n)` datum has no trailing blanks and is padded on output by its typmod. An
//! expression that has no typmod in PostgreSQL must still carry the width; it does so in a negative typmod.

use serde::{Deserialize, Serialize};

/// The identifier of a catalog object.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Oid(pub u32);

impl Oid {
    /// No object: PostgreSQL's `InvalidOid`.
    pub const INVALID: Self = Self(0);

    /// Whether it is `int2vector` or `oidvector`: a type with elements that is not their array type.
    pub fn is_vector(self) -> bool {
        matches!(self, Self::INT2VECTOR | Self::OIDVECTOR)
    }
}

/// A type with its modifier (length of varchar, precision and scale of numeric, ...).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct PgType {
    /// Row of pg_type.
    pub oid: Oid,
    /// PostgreSQL's encoding of the modifier (length + 4 and so on); -1 for none. Values below -1 also mean
    /// none, but record the padding: [`KEEPS_BLANKS_TYPMOD`], or the negated typmod of the source `char(n)` (see
    /// [`PgType::padded_width`]).
    pub typmod: i32,
}

/// The typmod of a `bpchar` expression whose values have different widths, such as a UNION of `char(2)` and
/// `char(5)`. No one width can pad them, so these datums include their trailing blanks. A coercion to it
/// pads each value to its own width.
pub const KEEPS_BLANKS_TYPMOD: i32 = -2;

impl PgType {
    /// The type without a modifier.
    pub const fn new(oid: Oid) -> Self {
        Self { oid, typmod: -1 }
    }
    /// The type with a modifier.
    pub const fn with_typmod(oid: Oid, typmod: i32) -> Self {
        Self { oid, typmod }
    }

    /// The width in characters to which a `char(n)` value or array element is padded. Datums are unpadded; a
    /// result without a typmod, such as that of `min`, keeps the padding of its argument.
    pub fn padded_width(self) -> Option<usize> {
        let width = usize::try_from(self.typmod.saturating_abs() - 4).ok()?;
        (matches!(self.oid, Oid::BPCHAR | Oid::BPCHAR_ARRAY) && width > 0).then_some(width)
    }

    /// Whether it is `bpchar` without a width. Its datums hold their trailing blanks, which comparisons ignore.
    pub fn has_blanks(self) -> bool {
        self.oid == Oid::BPCHAR && self.padded_width().is_none()
    }

    /// The type `oid` for a result that is computed from `values` and declares no typmod. A `bpchar` result,
    /// or an array of it, inherits the padding of the `bpchar` types among `values` if they all have one
    /// width.
    pub fn with_padding_of(oid: Oid, values: impl IntoIterator<Item = Self>) -> Self {
        let mut widths = values.into_iter().filter_map(|ty| match ty.oid {
            Oid::BPCHAR | Oid::BPCHAR_ARRAY => {
                Some(ty.padded_width().map_or(0, |width| width as i32))
            }
            _ => None,
        });
        let is_char = matches!(oid, Oid::BPCHAR | Oid::BPCHAR_ARRAY);
        match widths.next().filter(|_| is_char) {
            Some(width) if width > 0 && widths.all(|other| other == width) => {
                Self::with_typmod(oid, -(width + 4))
            }
            _ => Self::new(oid),
        }
    }

    /// The common type of a result that passes values of these types through unchanged. A `bpchar` result
    /// inherits their common padding, or gets `KEEPS_BLANKS_TYPMOD` if they are padded differently.
    pub fn with_mixed_typmods(oid: Oid, values: impl Iterator<Item = Self> + Clone) -> Self {
        let values = values.map(|ty| if ty.oid == oid { ty } else { Self::new(oid) });
        let common = Self::with_padding_of(oid, values.clone());
        let is_padded = |ty: Self| ty.padded_width().is_some() || ty.typmod == KEEPS_BLANKS_TYPMOD;
        match common.typmod == -1 && oid == Oid::BPCHAR && values.clone().any(is_padded) {
            true => Self::with_typmod(oid, KEEPS_BLANKS_TYPMOD),
            false => common,
        }
    }

    /// The type to which the branches of a UNION, COALESCE or the like with this result type are coerced. It
    /// has no typmod, so no length is enforced, except [`KEEPS_BLANKS_TYPMOD`], which pads each branch to its
    /// own width.
    pub fn operand_type(self) -> Self {
        match self.typmod {
            KEEPS_BLANKS_TYPMOD => self,
            _ => Self::new(self.oid),
        }
    }

    /// The type as reported to clients and stored in the catalog.
    pub fn declared(self) -> Self {
        Self::with_typmod(self.oid, self.typmod.max(-1))
    }
}

macro_rules! oids {
    ($($name:ident = $n:literal;)*) => {
        impl Oid { $(#[doc = concat!("pg_type row ", stringify!($n))] pub const $name: Self = Self($n);)* }
    };
}

oids! {
    BOOL = 16; BYTEA = 17; CHAR = 18; NAME = 19; INT8 = 20; INT2 = 21; INT2VECTOR = 22; INT4 = 23;
    REGPROC = 24; TEXT = 25; OID = 26; TID = 27; TID_ARRAY = 1010; XID = 28; CID = 29; OIDVECTOR = 30;
    JSON = 114; XML = 142; PG_NODE_TREE = 194; REFCURSOR = 1790;
    POINT = 600; LSEG = 601; PATH = 602; BOX = 603; POLYGON = 604; LINE = 628; CIRCLE = 718;
    FLOAT4 = 700; FLOAT8 = 701; UNKNOWN = 705; MONEY = 790;
    INET = 869; ACLITEM = 1033; BPCHAR = 1042; VARCHAR = 1043; DATE = 1082; TIME = 1083;
    TIMESTAMP = 1114; TIMESTAMPTZ = 1184; INTERVAL = 1186; TIMETZ = 1266; BIT = 1560; VARBIT = 1562;
    BIT_ARRAY = 1561;
    NUMERIC = 1700; REGOPER_ARRAY = 2208; TIMETZ_ARRAY = 1270; INT2VECTOR_ARRAY = 1006;
    OIDVECTOR_ARRAY = 1013; REGPROCEDURE = 2202; REGOPER = 2203; REGOPERATOR = 2204; REGCLASS = 2205;
    REGTYPE = 2206; REGROLE = 4096; REGNAMESPACE = 4089;
    REGCONFIG = 3734; REGDICTIONARY = 3769; REGCOLLATION = 4191; TSVECTOR = 3614; TSQUERY = 3615;
    RECORD = 2249; CSTRING = 2275; ANY = 2276; ANYARRAY = 2277; VOID = 2278; TRIGGER = 2279;
    EVENT_TRIGGER = 3838;
    INTERNAL = 2281; ANYELEMENT = 2283; ANYNONARRAY = 2776; ANYENUM = 3500; ANYCOMPATIBLE = 5077;
    ANYCOMPATIBLEARRAY = 5078; ANYCOMPATIBLENONARRAY = 5079; ANYRANGE = 3831; ANYMULTIRANGE = 4537;
    ANYCOMPATIBLERANGE = 5080; ANYCOMPATIBLEMULTIRANGE = 4538;
    UUID = 2950; JSONB = 3802; JSONPATH = 4072; PG_LSN = 3220; XID8 = 5069; HSTORE = 0x3009_0002;
    BOOL_ARRAY = 1000; BYTEA_ARRAY = 1001; CHAR_ARRAY = 1002; NAME_ARRAY = 1003; INT2_ARRAY = 1005;
    INT4_ARRAY = 1007; TEXT_ARRAY = 1009; BPCHAR_ARRAY = 1014; VARCHAR_ARRAY = 1015;
    INT8_ARRAY = 1016; FLOAT4_ARRAY = 1021; FLOAT8_ARRAY = 1022; OID_ARRAY = 1028;
    ACLITEM_ARRAY = 1034; TIMESTAMP_ARRAY = 1115; DATE_ARRAY = 1182; TIME_ARRAY = 1183;
    TIMESTAMPTZ_ARRAY = 1185; INTERVAL_ARRAY = 1187; NUMERIC_ARRAY = 1231; JSON_ARRAY = 199;
    JSONB_ARRAY = 3807; UUID_ARRAY = 2951; RECORD_ARRAY = 2287; REGCLASS_ARRAY = 2210;
    REGTYPE_ARRAY = 2211; REGPROC_ARRAY = 1008;
}

impl Oid {
    /// Whether it is `anycompatible` or another type of that family.
    pub fn is_compatible_family(self) -> bool {
        matches!(
            self,
            Self::ANYCOMPATIBLE
                | Self::ANYCOMPATIBLEARRAY
                | Self::ANYCOMPATIBLENONARRAY
                | Self::ANYCOMPATIBLERANGE
                | Self::ANYCOMPATIBLEMULTIRANGE
        )
    }

    /// Whether it is a pseudo-type that stands for the type of an argument.
    pub fn is_polymorphic(self) -> bool {
        self.is_compatible_family()
            || matches!(
                self,
                Self::ANYELEMENT
                    | Self::ANYARRAY
                    | Self::ANYNONARRAY
                    | Self::ANYENUM
                    | Self::ANYRANGE
                    | Self::ANYMULTIRANGE
            )
    }
}
