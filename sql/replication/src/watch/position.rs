//! [`Position`]: where a watch goes on. Its text is an LSN, and among the current rows also their timestamp and the next key.
//!
//! Invariant: a client gets that key only [sealed](Seal), since it may be of a row or a column that its role must not see.

use std::fmt;
use std::str::FromStr;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_kv::{Key, Timestamp};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::lsn::Lsn;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Position {
    /// The changes from here on are still to come.
    pub(super) lsn: u64,
    /// Before them, the rows of this timestamp from this key on.
    pub(super) rows: Option<(Timestamp, Key)>,
}

impl Position {
    pub(super) fn at(lsn: u64) -> Self {
        Self { lsn, rows: None }
    }
}

/// A sealed key is padded to a multiple of this, so its length tells little.
const PADDING_BYTES: usize = 64;

/// Encrypts the key of a position, and binds it to the rest.
pub(super) struct Seal(LessSafeKey);

fn bound_to(lsn: u64, at: Timestamp) -> Aad<Vec<u8>> {
    Aad::from([lsn, at.0].map(u64::to_be_bytes).concat())
}

impl Seal {
    pub(super) fn new(secret: &[u8; 32]) -> Result<Self, SqlError> {
        let key = UnboundKey::new(&CHACHA20_POLY1305, secret).map_err(SqlError::internal)?;
        Ok(Self(LessSafeKey::new(key)))
    }

    pub(super) fn close(&self, Position { lsn, rows }: Position) -> Result<Position, SqlError> {
        let Some((at, key)) = rows else {
            return Ok(Position::at(lsn));
        };
        let (nonce, mut bytes) = (rand::random::<[u8; NONCE_LEN]>(), [&*key, &[1]].concat());
        bytes.resize(bytes.len().next_multiple_of(PADDING_BYTES), 0);
        let sealed = self.0.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            bound_to(lsn, at),
            &mut bytes,
        );
        sealed.map_err(SqlError::internal)?;
        Ok(Position {
            lsn,
            rows: Some((at, [&nonce, &*bytes].concat().into())),
        })
    }

    /// `None` for a position that this seal has not closed.
    pub(super) fn open(&self, Position { lsn, rows }: &Position) -> Option<Position> {
        let Some((at, sealed)) = rows else {
            return Some(Position::at(*lsn));
        };
        let (nonce, bytes) = sealed.split_first_chunk()?;
        let (nonce, mut bytes) = (Nonce::assume_unique_for_key(*nonce), bytes.to_vec());
        let padded = self
            .0
            .open_in_place(nonce, bound_to(*lsn, *at), &mut bytes)
            .ok()?;
        let key = padded.get(..padded.iter().rposition(|byte| *byte != 0)?)?;
        Some(Position {
            lsn: *lsn,
            rows: Some((*at, Key::copy_from_slice(key))),
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Lsn(self.lsn).fmt(f)?;
        let Some((at, key)) = &self.rows else {
            return Ok(());
        };
        write!(f, ":{:X}:", at.0)?;
        key.iter().try_for_each(|byte| write!(f, "{byte:02X}"))
    }
}

fn parse(text: &str) -> Option<Position> {
    let mut parts = text.split(':');
    let Lsn(lsn) = parts.next()?.parse().ok()?;
    let Some(at) = parts.next() else {
        return Some(Position::at(lsn));
    };
    let (at, digits) = (u64::from_str_radix(at, 16).ok()?, parts.next()?);
    let byte = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    let key: Option<Key> = (0..digits.len()).step_by(2).map(byte).collect();
    let rows = Some((Timestamp(at), key?));
    parts.next().is_none().then_some(Position { lsn, rows })
}

impl FromStr for Position {
    type Err = SqlError;

    fn from_str(text: &str) -> Result<Self, SqlError> {
        parse(text).ok_or_else(|| {
            SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("\"{text}\" is not the position of a watch"),
            )
            .with_hint(
                "Give the column \"position\" of the last row that an earlier call has returned.",
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_read_from_its_text() {
        let position = Position {
            lsn: 1 << 32 | 10,
            rows: Some((Timestamp(255), Key::from_static(&[0, 32]))),
        };
        assert_eq!(position.to_string(), "1/A:FF:0020");
        assert_eq!("1/A:FF:0020".parse::<Position>().unwrap(), position);
        for text in [
            "",
            "1/A:",
            "1/A:FF",
            "1/A:FF:002",
            "1/A:FF:é0",
            "1/A:FF:00:1",
        ] {
            assert!(text.parse::<Position>().is_err(), "{text}");
        }
    }
}
