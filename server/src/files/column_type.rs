//! [`ColumnType`]: the classes of SQL types that files treat differently, looked up in the server's catalog.

use pontoon_client::Client;
use pontoon_sql::types::Oid;

use super::error::FileError;

/// The keys of a Parquet field's metadata that keep a built-in type which Parquet lacks.
pub(super) const OID_KEY: &str = "postgresql.oid";
pub(super) const TYPMOD_KEY: &str = "postgresql.typmod";
/// Types below this OID have it in every cluster.
pub(super) const BUILT_IN_OIDS_END: u32 = 10_000;

/// The digits of a second's fraction that the server keeps.
pub(super) const SECOND_DIGITS_MAX: usize = 6;

/// A type; a domain counts as its base type.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ColumnType {
    Boolean,
    Integer {
        bits: u8,
    },
    Float {
        bits: u8,
    },
    /// With the declared precision and scale.
    Numeric(Option<(i32, i32)>),
    Money,
    Date,
    /// `digits` are those of a second's fraction.
    Time {
        digits: usize,
    },
    Timestamp {
        digits: usize,
        has_zone: bool,
    },
    Json,
    Bytes,
    Array(Box<ColumnType>),
    /// Text, and every type whose text a file holds unchanged.
    Other,
}

impl ColumnType {
    /// The type with this OID and typmod.
    pub(super) fn of(client: &mut Client, oid: u32, typmod: i32) -> Result<Self, FileError> {
        let digits = usize::try_from(typmod).unwrap_or(SECOND_DIGITS_MAX);
        Ok(match Oid(oid) {
            Oid::BOOL => Self::Boolean,
            Oid::INT2 => Self::Integer { bits: 16 },
            Oid::INT4 => Self::Integer { bits: 32 },
            Oid::INT8 => Self::Integer { bits: 64 },
            Oid::FLOAT4 => Self::Float { bits: 32 },
            Oid::FLOAT8 => Self::Float { bits: 64 },
            // After a header of 4, the precision is in the upper half, and the scale in 11 signed bits.
            Oid::NUMERIC => Self::Numeric(
                (typmod >= 4).then(|| ((typmod - 4) >> 16, (((typmod - 4) & 0x7ff) ^ 1024) - 1024)),
            ),
            Oid::MONEY => Self::Money,
            Oid::DATE => Self::Date,
            Oid::TIME => Self::Time { digits },
            Oid::TIMESTAMP => Self::Timestamp {
                digits,
                has_zone: false,
            },
            Oid::TIMESTAMPTZ => Self::Timestamp {
                digits,
                has_zone: true,
            },
            Oid::JSON | Oid::JSONB => Self::Json,
            Oid::BYTEA => Self::Bytes,
            // The vectors are arrays with another syntax.
            Oid::TEXT | Oid::VARCHAR | Oid::INT2VECTOR | Oid::OIDVECTOR => Self::Other,
            _ => return Self::of_derived(client, oid, typmod),
        })
    }

    /// The type that SQL writes as `name`.
    pub(super) fn named(client: &mut Client, name: &str) -> Result<Self, FileError> {
        match client
            .describe(&format!("SELECT CAST(NULL AS {name})"))?
            .as_slice()
        {
            [column] => Self::of(client, column.type_oid, column.typmod),
            _ => Err(FileError::Invalid(format!("{name} is not a type"))),
        }
    }

    /// Resolves a domain or an array. The server limits how deeply they nest.
    fn of_derived(client: &mut Client, oid: u32, typmod: i32) -> Result<Self, FileError> {
        let sql = format!(
            "SELECT typbasetype::int8, typtypmod, \
             CASE WHEN typcategory = 'A' AND typdelim = ',' THEN typelem::int8 ELSE 0 END \
             FROM pg_catalog.pg_type WHERE oid = {oid}"
        );
        let row = client.query(&sql)?.rows.pop().unwrap_or_default();
        Ok(match (number(&row, 0), number(&row, 2)) {
            (0, 0) => Self::Other,
            (0, element) => Self::Array(Box::new(Self::of(client, element, typmod)?)),
            (base, _) => Self::of(client, base, number(&row, 1))?,
        })
    }

    pub(super) fn is_number(&self) -> bool {
        matches!(
            self,
            Self::Integer { .. } | Self::Float { .. } | Self::Numeric(_) | Self::Money
        )
    }

    /// Whether a value has a day.
    pub(super) fn is_dated(&self) -> bool {
        matches!(self, Self::Date | Self::Timestamp { .. })
    }
}

/// A value of a result row; empty for NULL.
pub(super) fn text(row: &[Option<String>], at: usize) -> &str {
    row.get(at).and_then(Option::as_deref).unwrap_or_default()
}

/// A number in a result row; zero for NULL.
pub(super) fn number<T: std::str::FromStr + Default>(row: &[Option<String>], at: usize) -> T {
    text(row, at).parse().unwrap_or_default()
}

/// The name of a table as a statement can hold it, from the name as the user writes it in SQL.
pub(super) fn table_name(client: &mut Client, name: &str) -> Result<String, FileError> {
    let sql = "SELECT pg_catalog.quote_ident(part) FROM pg_catalog.unnest(pg_catalog.parse_ident($1)) AS part";
    let parts = client.extended(sql, &[Some(name)])?.rows;
    Ok(Vec::from_iter(parts.iter().map(|part| text(part, 0))).join("."))
}
