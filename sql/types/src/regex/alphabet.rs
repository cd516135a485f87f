//! Character equivalence classes ("colors") of a regular expression.
//!
//! Two characters have the same color if every character set of the pattern (a literal, a class, a bracket
//! expression) contains both or neither.

use std::collections::HashMap;

use super::char_set::CharSet;

/// Colors by character, and membership by set and color.
#[derive(Debug)]
pub(super) struct Alphabet {
    /// The color of each ASCII character.
    ascii: Vec<usize>,
    /// The first code point of each *run*: an interval of code points within which no set begins or ends.
    /// Ascending.
    starts: Vec<u32>,
    /// The color of each run in `starts`.
    colors: Vec<usize>,
    /// The number of colors.
    count: usize,
    /// Whether a set contains a color, at `set * count + color`.
    members: Vec<bool>,
}

impl Alphabet {
    /// The alphabet of these sets.
    pub(super) fn new(sets: &[CharSet]) -> Self {
        let mut starts: Vec<u32> = std::iter::once(0)
            .chain(
                sets.iter()
                    .flat_map(CharSet::ranges)
                    .flat_map(|(from, to)| [*from, to + 1]),
            )
            .collect();
        starts.sort_unstable();
        starts.dedup();
        let mut colors = vec![0_usize; starts.len()];
        let mut count = 1;
        // each set splits the colors that it partly contains
        for set in sets {
            let mut split: HashMap<usize, usize> = HashMap::new();
            for_runs(set, &starts, |run| {
                if let Some(color) = colors.get_mut(run) {
                    *color = *split.entry(*color).or_insert_with(|| {
                        count += 1;
                        count - 1
                    });
                }
            });
        }
        // renumber to drop unused colors
        let mut renumbered = HashMap::new();
        for color in &mut colors {
            let next = renumbered.len();
            *color = *renumbered.entry(*color).or_insert(next);
        }
        let count = renumbered.len();
        let mut members = vec![false; sets.len() * count];
        for (i, set) in sets.iter().enumerate() {
            for_runs(set, &starts, |run| {
                let color = colors.get(run).copied().unwrap_or_default();
                if let Some(member) = members.get_mut(i * count + color) {
                    *member = true;
                }
            });
        }
        let mut alphabet = Self {
            ascii: Vec::new(),
            starts,
            colors,
            count,
            members,
        };
        alphabet.ascii = (0..128).map(|c| alphabet.find(c)).collect();
        alphabet
    }

    /// Number of colors.
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// The color of a character.
    pub(super) fn color(&self, c: u32) -> usize {
        match self.ascii.get(c as usize) {
            Some(color) => *color,
            None => self.find(c),
        }
    }

    fn find(&self, c: u32) -> usize {
        let after = self.starts.partition_point(|start| *start <= c);
        self.colors
            .get(after.saturating_sub(1))
            .copied()
            .unwrap_or_default()
    }

    /// Whether a set has the characters of a color.
    pub(super) fn has(&self, set: usize, color: usize) -> bool {
        self.members.get(set * self.count + color) == Some(&true)
    }
}

/// Calls `each` with the index of every run that is part of the set.
fn for_runs(set: &CharSet, starts: &[u32], mut each: impl FnMut(usize)) {
    for (from, to) in set.ranges() {
        let first = starts.partition_point(|start| start < from);
        let end = starts.partition_point(|start| start <= to);
        (first..end).for_each(&mut each);
    }
}
