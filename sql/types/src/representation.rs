//! [`Representation`]: the one mapping from a type to its [`Datum`](crate::Datum) variant, which determines its
//! Arrow type and its stored form.

use arrow::datatypes::{DataType, TimeUnit};

use crate::oid::Oid;
use crate::other::is_other;
use crate::registry::registry;

/// How the values of a type are held.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Representation {
    /// bool, one byte
    Bool,
    /// int2
    Int2,
    /// int4
    Int4,
    /// int8
    Int8,
    /// oid, xid, cid, and the OID alias types such as regclass
    Oid,
    /// float4
    Float4,
    /// float8
    Float8,
    /// date
    Date,
    /// time
    Time,
    /// timestamp
    Timestamp,
    /// timestamptz
    Timestamptz,
    /// interval: months, days and microseconds in 16 bytes, big endian
    Interval,
    /// uuid
    Uuid,
    /// timetz: microseconds and zone offset in 12 bytes, big endian
    TimeTz,
    /// UTF-8
    Text,
    /// json, jsonb
    Json,
    /// bytea
    Bytea,
    /// numeric: bytes that sort by value, then the display scale
    Numeric,
    /// arrays, each serialized into one byte string
    Array,
    /// record and composite types
    Record,
    /// An enum, a range, or a type that [`crate::TypeOps`] describes.
    Other(Oid),
}

impl Representation {
    /// Pseudo-types are held as text. A test keeps that default from applying to any other type.
    pub fn of(ty: Oid) -> Self {
        Self::declared(ty).unwrap_or(Self::Text)
    }

    /// The representation that is listed for the type; `None` if `of` falls back to text.
    fn declared(ty: Oid) -> Option<Self> {
        Some(match ty {
            Oid::BOOL => Self::Bool,
            Oid::INT2 => Self::Int2,
            Oid::INT4 => Self::Int4,
            Oid::INT8 => Self::Int8,
            Oid::FLOAT4 => Self::Float4,
            Oid::FLOAT8 => Self::Float8,
            Oid::NUMERIC => Self::Numeric,
            Oid::BYTEA => Self::Bytea,
            Oid::DATE => Self::Date,
            Oid::TIME => Self::Time,
            Oid::TIMETZ => Self::TimeTz,
            Oid::TIMESTAMP => Self::Timestamp,
            Oid::TIMESTAMPTZ => Self::Timestamptz,
            Oid::INTERVAL => Self::Interval,
            Oid::UUID => Self::Uuid,
            _ if ty.is_record() => Self::Record,
            Oid::JSON | Oid::JSONB => Self::Json,
            Oid::OID
            | Oid::XID
            | Oid::CID
            | Oid::REGCLASS
            | Oid::REGTYPE
            | Oid::REGPROC
            | Oid::REGPROCEDURE
            | Oid::REGOPER
            | Oid::REGOPERATOR
            | Oid::REGNAMESPACE
            | Oid::REGCONFIG
            | Oid::REGDICTIONARY
            | Oid::REGCOLLATION
            | Oid::REGROLE => Self::Oid,
            Oid::TEXT
            | Oid::VARCHAR
            | Oid::BPCHAR
            | Oid::NAME
            | Oid::CHAR
            | Oid::ACLITEM
            | Oid::PG_NODE_TREE
            | Oid::REFCURSOR
            | Oid::XML
            | Oid::TSVECTOR
            | Oid::TSQUERY => Self::Text,
            Oid::INT2VECTOR | Oid::OIDVECTOR | Oid::ANYARRAY | Oid::RECORD_ARRAY => Self::Array,
            _ if is_other(ty) => Self::Other(ty),
            _ if registry().element_of(ty).is_some() => Self::Array,
            _ => return None,
        })
    }

    /// The Arrow type of a column of such values.
    pub fn arrow_type(self) -> DataType {
        match self {
            Self::Bool => DataType::Boolean,
            Self::Int2 => DataType::Int16,
            Self::Int4 => DataType::Int32,
            Self::Int8 => DataType::Int64,
            Self::Oid => DataType::UInt32,
            Self::Float4 => DataType::Float32,
            Self::Float8 => DataType::Float64,
            Self::Date => DataType::Date32,
            Self::Time => DataType::Time64(TimeUnit::Microsecond),
            Self::Timestamp | Self::Timestamptz => DataType::Timestamp(TimeUnit::Microsecond, None),
            Self::TimeTz => DataType::FixedSizeBinary(12),
            Self::Interval | Self::Uuid => DataType::FixedSizeBinary(16),
            Self::Text | Self::Json => DataType::Utf8,
            Self::Numeric => DataType::BinaryView,
            Self::Bytea | Self::Array | Self::Record | Self::Other(_) => DataType::Binary,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_base_type_declares_its_representation() {
        for ty in registry().types().filter(|ty| ty.kind != 'p') {
            assert!(Representation::declared(ty.oid).is_some(), "{}", ty.name);
        }
    }
}
