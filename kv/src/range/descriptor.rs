//! Range descriptors: the bounds of a range and their generation.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::keys::{Malformed, Span};

/// The bounds of a range. Stored beside the applied position on every replica, and as a row of the system
/// range for routing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Descriptor {
    /// The range, which is also its Raft group.
    pub range: u64,
    /// Increases with every split, merge, freeze and unfreeze; 0 if the bounds are unknown.
    pub generation: u64,
    /// Its keys.
    pub span: Span,
    /// Set while the range awaits a merge and serves no requests. [`Self::encode`] stores it, but serde skips
    /// it: routing does not need it.
    #[serde(skip)]
    pub frozen: Option<Frozen>,
}

/// The pending merge of a frozen range.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Frozen {
    /// The id of the left neighbour into which the range merges.
    pub into: u64,
    /// The start key of the left neighbour, where the outcome of the merge is recorded.
    pub start: Bytes,
}

/// The first byte of an encoded descriptor, unless the range is frozen.
const FORMAT: u8 = 1;
/// The first byte if the range is frozen; [`Frozen`] then follows the span.
const FROZEN: u8 = 2;

impl Descriptor {
    /// The descriptor of a replica that awaits its first snapshot: generation 0 and an empty span.
    pub fn uninitialized(range: u64) -> Self {
        Self {
            range,
            generation: 0,
            span: Span {
                start: Bytes::new(),
                end: Bytes::new(),
            },
            frozen: None,
        }
    }

    /// Whether the range serves a key.
    pub fn serves(&self, key: &[u8]) -> bool {
        self.frozen.is_none() && self.span.contains(key)
    }

    /// The encoding.
    pub fn encode(&self) -> Bytes {
        let mut to = Vec::with_capacity(32);
        to.push(if self.frozen.is_some() {
            FROZEN
        } else {
            FORMAT
        });
        to.extend_from_slice(&self.range.to_be_bytes());
        to.extend_from_slice(&self.generation.to_be_bytes());
        crate::keys::encode_bytes(&mut to, &self.span.start, false);
        crate::keys::encode_bytes(&mut to, &self.span.end, false);
        if let Some(frozen) = &self.frozen {
            to.extend_from_slice(&frozen.into.to_be_bytes());
            crate::keys::encode_bytes(&mut to, &frozen.start, false);
        }
        to.into()
    }

    /// Reads what [`Self::encode`] wrote.
    pub fn decode(mut from: &[u8]) -> Result<Self, Error> {
        let Some((&format @ (FORMAT | FROZEN), rest)) = from.split_first() else {
            return Err(Malformed.into());
        };
        from = rest;
        let (range, generation) = (take_number(&mut from)?, take_number(&mut from)?);
        let span = Span {
            start: take_key(&mut from)?,
            end: take_key(&mut from)?,
        };
        let frozen = match format {
            FROZEN => Some(Frozen {
                into: take_number(&mut from)?,
                start: take_key(&mut from)?,
            }),
            _ => None,
        };
        Ok(Self {
            range,
            generation,
            span,
            frozen,
        })
    }
}

fn take_number(from: &mut &[u8]) -> Result<u64, Malformed> {
    let (bytes, rest) = from.split_first_chunk().ok_or(Malformed)?;
    *from = rest;
    Ok(u64::from_be_bytes(*bytes))
}

fn take_key(from: &mut &[u8]) -> Result<Bytes, Malformed> {
    let mut bytes = Vec::new();
    crate::keys::decode_bytes(from, false, &mut bytes)?;
    Ok(bytes.into())
}

/// The range of cluster metadata.
pub(crate) const SYSTEM_RANGE: u64 = 1;
