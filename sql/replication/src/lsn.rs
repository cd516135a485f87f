//! [`Lsn`]: a position in a stream of changes, as PostgreSQL writes it. Also the times of its protocol.

use std::fmt;
use std::str::FromStr;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::Datum;
use pontoon_types::kinds::lsn;

/// From 1970, where Pontoon's times begin, to 2000, where those of the protocol do.
pub(crate) const PROTOCOL_EPOCH_MICROS: i64 = 946_684_800_000_000;

/// A log sequence number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Lsn(pub u64);

impl Lsn {
    pub(crate) fn datum(self) -> Datum {
        lsn::lsn(self.0)
    }

    /// The value of a `pg_lsn`; `None` for NULL.
    pub(crate) fn of_datum(value: Option<&Datum>) -> Option<u64> {
        match value? {
            Datum::Other(other) => lsn::decode(other.bytes()),
            _ => None,
        }
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 & 0xffff_ffff)
    }
}

impl FromStr for Lsn {
    type Err = SqlError;

    fn from_str(text: &str) -> Result<Self, SqlError> {
        let half = |digits: &str| {
            let is_plain = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
            u32::from_str_radix(digits, 16)
                .ok()
                .filter(|_| is_plain)
                .map(u64::from)
        };
        let halves = text
            .split_once('/')
            .and_then(|(high, low)| half(high).zip(half(low)));
        halves
            .map(|(high, low)| Self(high << 32 | low))
            .ok_or_else(|| {
                let message = format!("invalid input syntax for type pg_lsn: \"{text}\"");
                SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
            })
    }
}
