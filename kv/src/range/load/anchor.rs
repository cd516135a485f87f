//! [`AnchorVotes`]: finds the *anchor* of a range, the lower range in which most of its commits begin. Placement gives
//! both one leader, so that they commit through a [link](crate::range::link).

use std::collections::BTreeMap;

use bytes::Bytes;

/// The commits that decide.
const VOTES: usize = 32;
/// Without that many commits in so many reviews, a range has no anchor.
const REVIEWS_MAX: u32 = 5;

/// The first keys of some recent commits.
#[derive(Debug, Default)]
pub(super) struct AnchorVotes {
    first_keys: Vec<Bytes>,
    reviews: u32,
    pub(super) anchor: Option<u64>,
}

impl AnchorVotes {
    pub(super) fn add(&mut self, first_key: &[u8]) {
        if self.first_keys.len() < VOTES {
            self.first_keys.push(Bytes::copy_from_slice(first_key));
        }
    }

    /// Counts the votes if there are enough. `lower_range` finds the range of a key below this one.
    ///
    /// A range becomes the anchor with three quarters of them, and stays so with half.
    pub(super) fn review(&mut self, lower_range: impl Fn(&[u8]) -> Option<u64>) {
        self.reviews += 1;
        if self.first_keys.len() < VOTES && self.reviews < REVIEWS_MAX {
            return;
        }
        let mut counts = BTreeMap::<u64, usize>::new();
        for range in self
            .first_keys
            .drain(..)
            .filter_map(|key| lower_range(&key))
        {
            *counts.entry(range).or_default() += 1;
        }
        let wins = |(range, count): &(u64, usize)| match self.anchor == Some(*range) {
            true => 2 * count >= VOTES,
            false => 4 * count >= 3 * VOTES,
        };
        self.anchor = counts.into_iter().find(wins).map(|(range, _)| range);
        self.reviews = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_anchor_needs_most_commits_and_ends_with_them() {
        let mut votes = AnchorVotes::default();
        let mut anchor_after = |first: usize, second: usize, own: usize| {
            for (range, count) in [(2, first), (3, second), (0, own)] {
                (0..count).for_each(|_| votes.add(&[range]));
            }
            votes.review(|key| (key[0] > 0).then_some(key[0].into()));
            votes.anchor
        };
        assert_eq!(anchor_after(20, 12, 0), None);
        assert_eq!(anchor_after(20, 0, 12), None);
        assert_eq!(anchor_after(24, 4, 4), Some(2));
        assert_eq!(anchor_after(16, 16, 0), Some(2));
        assert_eq!(anchor_after(8, 24, 0), Some(3));
        let idle = [(); 5].map(|()| anchor_after(0, 1, 0));
        assert_eq!(idle, [Some(3), Some(3), Some(3), Some(3), None]);
    }
}
