//! A set of positions in a text, as bits.

/// Byte offsets between a first and a last one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Positions {
    first: usize,
    bits: Vec<u64>,
}

impl Positions {
    /// An empty set for positions from `first` to `last`.
    pub(super) fn new(first: usize, last: usize) -> Self {
        Self {
            first,
            bits: vec![0; (last - first) / 64 + 1],
        }
    }

    /// Adds a position, which must be within the bounds.
    pub(super) fn insert(&mut self, position: usize) {
        if let Some(at) = position.checked_sub(self.first)
            && let Some(word) = self.bits.get_mut(at / 64)
        {
            *word |= 1 << (at % 64);
        }
    }

    /// Whether a position is in the set.
    pub(super) fn contains(&self, position: usize) -> bool {
        position
            .checked_sub(self.first)
            .and_then(|at| Some(self.bits.get(at / 64)? >> (at % 64) & 1 == 1))
            .unwrap_or(false)
    }

    /// The first position that is not before `from`.
    pub(super) fn next(&self, from: usize) -> Option<usize> {
        let at = from.saturating_sub(self.first);
        let mut word = at / 64;
        let mut bits = self.bits.get(word)? & (u64::MAX << (at % 64));
        while bits == 0 {
            word += 1;
            bits = *self.bits.get(word)?;
        }
        Some(self.first + word * 64 + bits.trailing_zeros() as usize)
    }
}
