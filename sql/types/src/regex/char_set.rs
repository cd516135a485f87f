//! Sets of characters as sorted ranges.
//!
//! Invariant: ranges are inclusive, in ascending order, and neither overlap nor touch.

/// The last code point.
const LAST: u32 = 0x10_FFFF;

/// A set of code points.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct CharSet(Vec<(u32, u32)>);

impl CharSet {
    /// The set of these inclusive ranges, in any order.
    pub(super) fn new(mut ranges: Vec<(u32, u32)>) -> Self {
        ranges.sort_unstable();
        let mut merged: Vec<(u32, u32)> = Vec::with_capacity(ranges.len());
        for (from, to) in ranges {
            match merged.last_mut() {
                Some(last) if from <= last.1.saturating_add(1) => last.1 = last.1.max(to),
                _ => merged.push((from, to)),
            }
        }
        Self(merged)
    }

    /// The set of one character.
    pub(super) fn one(c: u32) -> Self {
        Self(vec![(c, c)])
    }

    /// Every character.
    pub(super) fn all() -> Self {
        Self(vec![(0, LAST)])
    }

    /// The ranges in ascending order.
    pub(super) fn ranges(&self) -> &[(u32, u32)] {
        &self.0
    }

    /// Whether the character is in the set.
    pub(super) fn contains(&self, c: u32) -> bool {
        let after = self.0.partition_point(|(from, _)| *from <= c);
        after
            .checked_sub(1)
            .and_then(|i| self.0.get(i))
            .is_some_and(|(_, to)| c <= *to)
    }

    /// The characters that are not in the set.
    pub(super) fn complement(&self) -> Self {
        let mut ranges = Vec::with_capacity(self.0.len() + 1);
        let mut next = 0;
        for &(from, to) in &self.0 {
            if from > next {
                ranges.push((next, from - 1));
            }
            next = to.saturating_add(1);
        }
        if next <= LAST {
            ranges.push((next, LAST));
        }
        Self(ranges)
    }

    /// The set without one character.
    pub(super) fn without(&self, c: u32) -> Self {
        let mut others = self.complement().0;
        others.push((c, c));
        Self::new(others).complement()
    }
}
