//! The stored form of links, and the log entries that change it.
//!
//! ```text
//! key in `meta`: f ‖ first key of the range ‖ link (8) ‖ number (8)
//! number 0, in the target: term (8) ‖ last delivered number (8) ‖ first key of the source
//! number 1.., in the source: length (4) ‖ first key of the target ‖ { rows as in a commit }
//! ```
//!
//! Deterministic: [`StoredLinks`] equals the rows, so an entry's effect depends only on the applied state.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::{Buf, BufMut, Bytes};

use crate::error::Error;
use crate::keys::{Malformed, meta};
use crate::mvcc::Write;
use crate::range::command::{decode_writes, put_bytes, take_bytes};
use crate::storage::{Engine, Space, WriteBatch};

// Tags of `LinkChange`.
const OPEN: u8 = 1;
const RECORD: u8 = 2;
const DELIVER: u8 = 3;
const DELIVER_AND_CLOSE: u8 = 4;
const FORGET: u8 = 5;

/// A command of a link, which a timestamp identifies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LinkChange {
    /// In the target: begins the link, in the term of the entry.
    Open {
        /// The link.
        link: u64,
        /// The first key of the source.
        source: Bytes,
    },
    /// In the source: adds a record to the outbox.
    Record {
        /// The link.
        link: u64,
        /// One more than that of the previous record.
        number: u64,
        /// An encoded [`OutboxRecord`].
        record: Bytes,
    },
    /// In the target: writes the versions of consecutive records.
    Deliver {
        /// The link.
        link: u64,
        /// The last record of the previous delivery.
        after: u64,
        /// The last record of this one.
        upto: u64,
        /// The commits of the records, joined.
        commits: Bytes,
        /// The source has no further record, and admits none.
        closes: bool,
    },
    /// In the source: removes delivered records.
    Forget {
        /// The link.
        link: u64,
        /// The last of them.
        upto: u64,
    },
}

impl LinkChange {
    pub(in crate::range) fn put(&self, to: &mut Vec<u8>) {
        let mut put = |tag: u8, numbers: &[u64], bytes: &[u8]| {
            to.push(tag);
            numbers.iter().for_each(|number| to.put_u64(*number));
            put_bytes(to, bytes);
        };
        match self {
            Self::Open { link, source } => put(OPEN, &[*link], source),
            Self::Record {
                link,
                number,
                record,
            } => put(RECORD, &[*link, *number], record),
            Self::Deliver {
                link,
                after,
                upto,
                commits,
                closes,
            } => {
                let tag = if *closes { DELIVER_AND_CLOSE } else { DELIVER };
                put(tag, &[*link, *after, *upto], commits);
            }
            Self::Forget { link, upto } => put(FORGET, &[*link, *upto], &[]),
        }
    }

    pub(in crate::range) fn take(from: &mut Bytes) -> Option<Self> {
        let (tag, link) = (from.try_get_u8().ok()?, from.try_get_u64().ok()?);
        Some(match tag {
            OPEN => Self::Open {
                link,
                source: take_bytes(from)?,
            },
            RECORD => Self::Record {
                link,
                number: from.try_get_u64().ok()?,
                record: take_bytes(from)?,
            },
            DELIVER | DELIVER_AND_CLOSE => Self::Deliver {
                link,
                after: from.try_get_u64().ok()?,
                upto: from.try_get_u64().ok()?,
                commits: take_bytes(from)?,
                closes: tag == DELIVER_AND_CLOSE,
            },
            FORGET => {
                let upto = from.try_get_u64().ok()?;
                take_bytes(from)?;
                Self::Forget { link, upto }
            }
            _ => return None,
        })
    }

    /// The commits of a record or a delivery.
    #[cfg(test)]
    pub(crate) fn commits_of(commits: &[Vec<Write>]) -> Bytes {
        let mut to = Vec::new();
        commits
            .iter()
            .for_each(|writes| crate::range::command::put_writes(&mut to, writes));
        to.into()
    }

    /// Roughly the bytes of its encoding.
    pub(in crate::range) fn bytes(&self) -> usize {
        match self {
            Self::Open { source: bytes, .. }
            | Self::Record { record: bytes, .. }
            | Self::Deliver { commits: bytes, .. } => 32 + bytes.len(),
            Self::Forget { .. } => 32,
        }
    }
}

/// Reads the versions of transactions in a target, each encoded as in a commit.
pub(in crate::range) fn decode_commits(mut commits: Bytes) -> Result<Vec<Vec<Write>>, Malformed> {
    let mut decoded = Vec::new();
    while !commits.is_empty() {
        decoded.push(decode_writes(&mut commits).map_err(|_| Malformed)?);
    }
    Ok(decoded)
}

/// What the commits of one entry of the source write in one target.
pub(crate) struct OutboxRecord {
    /// The first key of the target.
    pub(crate) target: Bytes,
    pub(super) commits: Bytes,
}

impl OutboxRecord {
    pub(crate) fn encode(target: &[u8], commits: &[u8]) -> Bytes {
        let mut to = Vec::with_capacity(4 + target.len() + commits.len());
        put_bytes(&mut to, target);
        to.extend_from_slice(commits);
        to.into()
    }

    /// Reads a record of the source that begins at `first_key`.
    ///
    /// # Errors
    /// Also if it is missing.
    pub(crate) fn read(
        engine: &dyn Engine,
        first_key: &[u8],
        link: u64,
        number: u64,
    ) -> Result<Self, Error> {
        let stored = engine.get(Space::Meta, &meta::link_row(first_key, link, number))?;
        let mut commits = stored.ok_or_else(|| Error::Unavailable {
            message: "a record of an outbox is gone".into(),
        })?;
        let target = take_bytes(&mut commits).ok_or(Malformed)?;
        Ok(Self { target, commits })
    }

    /// The versions of all its commits.
    pub(crate) fn writes(&self) -> Result<impl Iterator<Item = Write> + use<>, Malformed> {
        Ok(decode_commits(self.commits.clone())?.into_iter().flatten())
    }
}

/// A link as its target stores it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct InboundLink {
    /// The term of the target in which it was opened.
    pub(super) term: u64,
    /// The number of the last delivered record.
    pub(crate) delivered: u64,
    /// The first key of the source.
    pub(crate) source: Bytes,
}

impl InboundLink {
    fn encode(&self) -> Vec<u8> {
        let numbers = [self.term, self.delivered].map(u64::to_be_bytes);
        [numbers.as_flattened(), &self.source].concat()
    }

    fn decode(mut from: Bytes) -> Option<Self> {
        Some(Self {
            term: from.try_get_u64().ok()?,
            delivered: from.try_get_u64().ok()?,
            source: Bytes::copy_from_slice(&from),
        })
    }
}

/// The rows of a range's links, without the contents of the records.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct StoredLinks {
    /// The links of which it is the target.
    pub(crate) inbound: BTreeMap<u64, InboundLink>,
    /// The numbers of its records, by link.
    pub(crate) outbox: BTreeMap<u64, RangeInclusive<u64>>,
}

impl StoredLinks {
    /// Reads those of the range that begins at `first_key`.
    pub(crate) fn read(engine: &dyn Engine, first_key: &[u8]) -> Result<Self, Error> {
        let [from, to] = [0, u64::MAX].map(|bound| meta::link_row(first_key, bound, bound));
        let mut rows = engine.snapshot().scan(Space::Meta, &from, &to, false);
        let mut found = Self::default();
        while let Some((key, stored)) = rows.next()? {
            match meta::decode_link_row(&key)? {
                (link, 0) => {
                    let stored = InboundLink::decode(stored).ok_or(Malformed)?;
                    found.inbound.insert(link, stored);
                }
                (link, number) => found.add_record(link, number),
            }
        }
        Ok(found)
    }

    fn add_record(&mut self, link: u64, number: u64) {
        let numbers = self.outbox.entry(link).or_insert(number..=number);
        *numbers = *numbers.start()..=number;
    }

    /// Stages a change in `term` of the range that begins at `first_key`, except for the versions of a delivery. False
    /// for a delivery that does not follow the last one.
    pub(in crate::range) fn stage(
        &mut self,
        change: &LinkChange,
        (first_key, term): (&[u8], u64),
        batch: &mut WriteBatch,
    ) -> bool {
        let row = |link: &u64, number| meta::link_row(first_key, *link, number);
        match change {
            LinkChange::Open { link, source } => {
                let opened = InboundLink {
                    term,
                    delivered: 0,
                    source: Bytes::copy_from_slice(source),
                };
                batch.put(Space::Meta, row(link, 0), opened.encode());
                self.inbound.insert(*link, opened);
            }
            LinkChange::Record {
                link,
                number,
                record,
            } => {
                batch.put(Space::Meta, row(link, *number), record.clone());
                self.add_record(*link, *number);
            }
            LinkChange::Deliver {
                link,
                after,
                upto,
                closes,
                ..
            } => {
                let stored = self.inbound.get_mut(link);
                let Some(stored) = stored.filter(|stored| stored.delivered == *after) else {
                    return false;
                };
                stored.delivered = *upto;
                if *closes {
                    self.inbound.remove(link);
                    batch.remove(Space::Meta, row(link, 0));
                } else {
                    batch.put(Space::Meta, row(link, 0), stored.encode());
                }
            }
            LinkChange::Forget { link, upto } => {
                let Some(numbers) = self.outbox.remove(link) else {
                    return true;
                };
                let (first, last) = numbers.into_inner();
                for number in first..=last.min(*upto) {
                    batch.remove(Space::Meta, row(link, number));
                }
                if *upto < last {
                    self.outbox.insert(*link, first.max(upto + 1)..=last);
                }
            }
        }
        true
    }
}
