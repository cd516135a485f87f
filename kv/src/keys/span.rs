//! Keys, values and spans of keys.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A key as transactions see it, without a version timestamp.
pub type Key = Bytes;

/// A value as transactions see it, without a version header.
pub type Value = Bytes;

/// Keys from `start` (inclusive) to `end` (exclusive).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Span {
    /// First key.
    pub start: Key,
    /// First key after the span.
    pub end: Key,
}

impl Span {
    /// The span of all keys that begin with `prefix`, which must have a byte below 0xff.
    pub fn prefix(prefix: &[u8]) -> Self {
        let mut end = prefix.to_vec();
        while let Some(last) = end.last_mut() {
            if *last == 0xff {
                end.pop();
            } else {
                *last += 1;
                break;
            }
        }
        Self {
            start: Bytes::copy_from_slice(prefix),
            end: end.into(),
        }
    }

    /// The span of exactly one key.
    pub fn point(key: &[u8]) -> Self {
        let mut end = Vec::with_capacity(key.len() + 1);
        end.extend_from_slice(key);
        end.push(0);
        Self {
            start: Bytes::copy_from_slice(key),
            end: end.into(),
        }
    }

    /// The intersection with `other`; `None` if it is empty.
    pub fn intersection(&self, other: &Span) -> Option<Span> {
        let start = (&self.start).max(&other.start);
        let end = (&self.end).min(&other.end);
        (start < end).then(|| Span {
            start: start.clone(),
            end: end.clone(),
        })
    }

    /// The parts of this span that lie outside `other`.
    pub fn without(&self, other: &Self) -> Vec<Self> {
        if self.intersection(other).is_none() {
            return vec![self.clone()];
        }
        let below = Self {
            start: self.start.clone(),
            end: other.start.clone().min(self.end.clone()),
        };
        let above = Self {
            start: other.end.clone().max(self.start.clone()),
            end: self.end.clone(),
        };
        let parts = [below, above].into_iter();
        parts.filter(|part| part.start < part.end).collect()
    }

    /// Whether `key` lies in the span.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start.as_ref() <= key && key < self.end.as_ref()
    }

    /// Whether all keys of `other` lie in this span.
    pub fn covers(&self, other: &Self) -> bool {
        self.start <= other.start && other.end <= self.end
    }
}

/// The first key after `key`.
pub(crate) fn after(key: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next.into()
}
