//! [`MergeNewest`]: a merge of sorted writes that keeps the newest write of each key.

use std::borrow::Cow;

use crate::error::Error;
use crate::range::WriteEntry;

/// The next write of a source.
struct Head<'a, K> {
    key: K,
    write: Cow<'a, WriteEntry>,
    source: usize,
}

/// An iterator over the writes of sources that are sorted by key and are given from old to new.
pub(in crate::txn) struct MergeNewest<'a, K, I> {
    sources: Vec<I>,
    /// In descending order of key and source, so the last is the oldest write of the least key.
    heads: Vec<Head<'a, K>>,
    failed: Option<Error>,
}

impl<'a, K: Ord, I> MergeNewest<'a, K, I>
where
    I: Iterator<Item = Result<(K, Cow<'a, WriteEntry>), Error>>,
{
    /// Merges `sources`.
    pub(in crate::txn) fn of(sources: Vec<I>) -> Self {
        let mut newest = Self {
            heads: Vec::with_capacity(sources.len()),
            sources,
            failed: None,
        };
        for source in 0..newest.sources.len() {
            newest.advance(source);
        }
        newest
    }

    fn advance(&mut self, source: usize) {
        let (key, write) = match self.sources.get_mut(source).and_then(Iterator::next) {
            Some(Ok(next)) => next,
            Some(Err(error)) => return self.failed = Some(error),
            None => return,
        };
        let follows = |head: &Head<'a, K>| (&head.key, head.source) > (&key, source);
        // The sources of an ordered load do not overlap, so one comparison is usually enough.
        let at = match self.heads.last().is_none_or(follows) {
            true => self.heads.len(),
            false => self.heads.partition_point(follows),
        };
        self.heads.insert(at, Head { key, write, source });
    }
}

impl<'a, K: Ord, I> Iterator for MergeNewest<'a, K, I>
where
    I: Iterator<Item = Result<(K, Cow<'a, WriteEntry>), Error>>,
{
    type Item = Result<(K, Cow<'a, WriteEntry>), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(error) = self.failed.take() {
            self.heads.clear();
            return Some(Err(error));
        }
        let mut least = self.heads.pop()?;
        while let Some(mut newer) = self.heads.pop_if(|head| head.key == least.key) {
            newer.write.to_mut().supersede(&least.write);
            self.advance(least.source);
            least = newer;
        }
        self.advance(least.source);
        Some(Ok((least.key, least.write)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timestamp::Timestamp;

    fn write(key: u8, value: &'static str, base: u64) -> (u8, Cow<'static, WriteEntry>) {
        let write = WriteEntry {
            value: Some(value.into()),
            base: Timestamp(base),
            is_new_key: false,
        };
        (key, Cow::Owned(write))
    }

    #[test]
    fn a_key_gets_its_newest_value_and_oldest_base_and_an_error_ends_the_merge() {
        let sources = [
            vec![write(1, "a", 1), write(3, "a", 1)],
            vec![],
            vec![write(1, "b", 2), write(2, "b", 2)],
            vec![write(0, "c", 3), write(1, "c", 3)],
        ];
        let sources = sources.map(|source| source.into_iter().map(Ok)).into();
        let all: Vec<_> = MergeNewest::of(sources).map(Result::unwrap).collect();
        let expected = [(0, "c", 3), (1, "c", 1), (2, "b", 2), (3, "a", 1)];
        assert_eq!(
            all,
            expected.map(|(key, value, base)| write(key, value, base))
        );
        let broken = vec![vec![Ok(write(1, "a", 1)), Err(Error::DiskFull)].into_iter()];
        let all: Vec<_> = MergeNewest::of(broken).collect();
        assert!(matches!(all.as_slice(), [Ok((1, _)), Err(Error::DiskFull)]));
    }
}
