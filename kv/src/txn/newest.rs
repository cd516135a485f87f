//! [`MergeNewest`]: a merge of sorted sources that keeps the newest entry of each key.

use crate::error::Error;

/// An iterator over the entries of sources that are sorted by key and are given from old to new.
pub(super) struct MergeNewest<K, V, I> {
    sources: Vec<I>,
    /// The next entry of each source.
    heads: Vec<Option<(K, V)>>,
    failed: Option<Error>,
}

impl<K: Ord, V, I: Iterator<Item = Result<(K, V), Error>>> MergeNewest<K, V, I> {
    /// Merges `sources`.
    pub(super) fn of(sources: Vec<I>) -> Self {
        let heads = sources.iter().map(|_| None).collect();
        let mut newest = Self {
            sources,
            heads,
            failed: None,
        };
        for n in 0..newest.sources.len() {
            newest.advance(n);
        }
        newest
    }

    fn advance(&mut self, n: usize) {
        let next = self.sources.get_mut(n).and_then(Iterator::next);
        let next = next.transpose().unwrap_or_else(|error| {
            self.failed = Some(error);
            None
        });
        if let Some(head) = self.heads.get_mut(n) {
            *head = next;
        }
    }
}

impl<K: Ord, V, I: Iterator<Item = Result<(K, V), Error>>> Iterator for MergeNewest<K, V, I> {
    type Item = Result<(K, V), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(error) = self.failed.take() {
            self.heads.clear();
            return Some(Err(error));
        }
        let keys = || {
            let heads = self.heads.iter().enumerate();
            heads.filter_map(|(n, head)| Some((n, &head.as_ref()?.0)))
        };
        let least = keys().map(|(_, key)| key).min()?;
        let same: Vec<usize> = keys()
            .filter(|(_, key)| *key == least)
            .map(|(n, _)| n)
            .collect();
        let mut found = None;
        for n in same {
            found = self.heads.get_mut(n).and_then(Option::take);
            self.advance(n);
        }
        found.map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_entry_of_a_key_wins_and_an_error_ends_the_merge() {
        let sources = [vec![(1, 'a'), (3, 'a')], vec![], vec![(1, 'b'), (2, 'b')]];
        let sources = sources.map(|source| source.into_iter().map(Ok)).into();
        let all: Vec<_> = MergeNewest::of(sources).map(Result::unwrap).collect();
        assert_eq!(all, [(1, 'b'), (2, 'b'), (3, 'a')]);
        let broken = vec![vec![Ok((1, 'a')), Err(Error::DiskFull)].into_iter()];
        let all: Vec<_> = MergeNewest::of(broken).collect();
        assert!(matches!(
            all.as_slice(),
            [Ok((1, 'a')), Err(Error::DiskFull)]
        ));
    }
}
