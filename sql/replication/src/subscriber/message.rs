//! The messages of a publisher: those of the replication protocol, and within them those of `pgoutput` version 1.

use bytes::{Buf, Bytes};
use pontoon_base::error::{SqlError, SqlState};
use pontoon_plan::result::{Format, WireValue};

use crate::lsn::PROTOCOL_EPOCH_MICROS;

/// A table as the publisher describes it.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Relation {
    pub(super) id: u32,
    pub(super) schema: String,
    pub(super) name: String,
    /// Its replica identity is FULL.
    pub(super) is_full: bool,
    /// The name of each column, and whether it is a part of the replica identity.
    pub(super) columns: Vec<(String, bool)>,
}

/// The values of a row; `None` for a long value that an update has not changed.
pub(super) type Tuple = Vec<Option<WireValue>>;

/// A message of `pgoutput`. Times are microseconds since 1970.
pub(super) enum Logical {
    Begin {
        commit: u64,
    },
    Commit {
        end: u64,
        time: i64,
    },
    Relation(Relation),
    /// An insert has no old row, and a delete no new one. An update has an old one if that has another identity.
    Row {
        kind: u8,
        relation: u32,
        old: Option<Tuple>,
        new: Option<Tuple>,
    },
    Truncate {
        relations: Vec<u32>,
        restarts_identity: bool,
    },
    /// One that a subscriber does not need.
    Other,
}

/// A message of the replication protocol.
pub(super) struct Streamed {
    /// Of its data; for a keepalive, up to which the publisher has sent all.
    pub(super) position: u64,
    pub(super) sent_at: i64,
    /// `None` for a keepalive.
    pub(super) data: Option<Logical>,
    pub(super) asks_reply: bool,
}

pub(super) fn malformed(what: impl std::fmt::Display) -> SqlError {
    SqlError::new(
        SqlState::PROTOCOL_VIOLATION,
        format!("the publisher has sent an invalid message: {what}"),
    )
}

/// Reads the fields of a message.
struct Fields(Bytes);

impl Fields {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], SqlError> {
        let array = *self
            .0
            .first_chunk()
            .ok_or_else(|| malformed("it ends too early"))?;
        self.0.advance(N);
        Ok(array)
    }

    fn byte(&mut self) -> Result<u8, SqlError> {
        self.array().map(u8::from_be_bytes)
    }

    fn count(&mut self) -> Result<u16, SqlError> {
        self.array().map(u16::from_be_bytes)
    }

    fn word(&mut self) -> Result<u32, SqlError> {
        self.array().map(u32::from_be_bytes)
    }

    fn position(&mut self) -> Result<u64, SqlError> {
        self.array().map(u64::from_be_bytes)
    }

    fn time(&mut self) -> Result<i64, SqlError> {
        Ok(self
            .array()
            .map(i64::from_be_bytes)?
            .saturating_add(PROTOCOL_EPOCH_MICROS))
    }

    fn bytes(&mut self, length: usize) -> Result<Bytes, SqlError> {
        (length <= self.0.len())
            .then(|| self.0.split_to(length))
            .ok_or_else(|| malformed("it ends too early"))
    }

    fn name(&mut self) -> Result<String, SqlError> {
        let length = self
            .0
            .iter()
            .position(|byte| *byte == 0)
            .unwrap_or(usize::MAX);
        let name = String::from_utf8(self.bytes(length)?.into()).map_err(malformed)?;
        self.byte().map(|_| name)
    }

    fn tuple(&mut self) -> Result<Tuple, SqlError> {
        let count = self.count()?;
        let value = |_| {
            let format = match self.byte()? {
                b'u' => return Ok(None),
                b'n' => {
                    return Ok(Some(WireValue {
                        bytes: None,
                        format: Format::Text,
                    }));
                }
                b't' => Format::Text,
                b'b' => Format::Binary,
                other => {
                    return Err(malformed(format_args!(
                        "a value of kind {}",
                        other.escape_ascii()
                    )));
                }
            };
            let length = self.word()? as usize;
            Ok(Some(WireValue {
                bytes: Some(self.bytes(length)?),
                format,
            }))
        };
        (0..count).map(value).collect()
    }

    fn relation(&mut self) -> Result<Relation, SqlError> {
        let (id, schema, name, is_full) = (
            self.word()?,
            self.name()?,
            self.name()?,
            self.byte()? == b'f',
        );
        let count = self.count()?;
        let column = |_| {
            let (is_key, name) = (self.byte()? & 1 == 1, self.name()?);
            // Its type and modifier. The types of the subscriber's columns decide.
            self.array::<8>().map(|_| (name, is_key))
        };
        Ok(Relation {
            id,
            schema,
            name,
            is_full,
            columns: (0..count).map(column).collect::<Result<_, _>>()?,
        })
    }

    fn row(&mut self, kind: u8) -> Result<Logical, SqlError> {
        let (relation, mut tag) = (self.word()?, self.byte()?);
        let old = (kind != b'I' && matches!(tag, b'K' | b'O'))
            .then(|| self.tuple())
            .transpose()?;
        if kind == b'U' && old.is_some() {
            tag = self.byte()?;
        }
        match (kind, tag, &old) {
            (b'D', _, Some(_)) => Ok(Logical::Row {
                kind,
                relation,
                old,
                new: None,
            }),
            (b'I' | b'U', b'N', _) => Ok(Logical::Row {
                kind,
                relation,
                old,
                new: Some(self.tuple()?),
            }),
            _ => Err(malformed(format_args!(
                "a row of kind {}",
                tag.escape_ascii()
            ))),
        }
    }

    fn logical(&mut self) -> Result<Logical, SqlError> {
        Ok(match self.byte()? {
            b'B' => Logical::Begin {
                commit: self.position()?,
            },
            b'C' => {
                // Its flags, and the position that Begin has named.
                self.array::<9>()?;
                Logical::Commit {
                    end: self.position()?,
                    time: self.time()?,
                }
            }
            b'R' => Logical::Relation(self.relation()?),
            kind @ (b'I' | b'U' | b'D') => self.row(kind)?,
            b'T' => {
                let (count, options) = (self.word()?, self.byte()?);
                let relations = (0..count).map(|_| self.word()).collect::<Result<_, _>>()?;
                Logical::Truncate {
                    relations,
                    restarts_identity: options & 2 != 0,
                }
            }
            b'O' | b'Y' | b'M' => Logical::Other,
            other => {
                return Err(malformed(format_args!(
                    "its type is {}",
                    other.escape_ascii()
                )));
            }
        })
    }
}

impl Streamed {
    pub(super) fn decode(message: Bytes) -> Result<Self, SqlError> {
        let mut fields = Fields(message);
        let (kind, position) = (fields.byte()?, fields.position()?);
        Ok(match kind {
            b'w' => {
                let (_, sent_at) = (fields.position()?, fields.time()?);
                Self {
                    position,
                    sent_at,
                    data: Some(fields.logical()?),
                    asks_reply: false,
                }
            }
            b'k' => Self {
                position,
                sent_at: fields.time()?,
                data: None,
                asks_reply: fields.byte()? != 0,
            },
            other => {
                return Err(malformed(format_args!(
                    "its type is {}",
                    other.escape_ascii()
                )));
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cut_of_a_message_is_an_error() {
        let messages: [&[u8]; 4] = [
            b"U\0\0\0\x01K\0\x02t\0\0\0\x011nN\0\x02t\0\0\0\x012u",
            b"R\0\0\0\x01public\0t\0d\0\x01\x01id\0\0\0\0\x17\xff\xff\xff\xff",
            b"T\0\0\0\x01\x02\0\0\0\x01",
            b"D\0\0\0\x01O\0\x01b\0\0\0\x02ab",
        ];
        for data in messages {
            let whole = Bytes::from([b"w", &[0; 24][..], data].concat());
            assert!(Streamed::decode(whole.clone()).is_ok());
            for end in 0..whole.len() {
                let error = Streamed::decode(whole.slice(..end)).err().unwrap();
                assert_eq!(error.state, SqlState::PROTOCOL_VIOLATION);
            }
        }
    }
}
