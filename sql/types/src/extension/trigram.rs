//! The extension pg_trgm: the similarity of texts, measured by the trigrams that they share.
//!
//! A text is split into words of letters and digits. Each word is folded to lower case and padded with two
//! blanks before and one after it; its trigrams are all runs of three characters. Indexes store trigrams, so
//! these rules are part of the data format.

use std::collections::{BTreeSet, HashMap};

use pontoon_base::error::SqlError;
use pontoon_base::interrupt::{InterruptCounter, interruptible_chars};
use pontoon_base::memory_limit;

use crate::Datum;
use crate::body::{Args, DatumResult};
use crate::case::{is_of_word, lower_char};
use crate::registry::EvalContext;

/// Three ASCII characters, or a hash of three characters that are not all ASCII.
pub type Trigram = [u8; 3];

/// The part of the second text that a similarity compares with the first text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// All of it.
    Whole,
    /// The most similar run of its trigrams.
    AnyRun,
    /// The most similar run of its words.
    Words,
}

/// Encodes three characters. The hash for non-ASCII characters equals PostgreSQL's, because `show_trgm` prints
/// it: a CRC-32 that shifts left with the reflected table.
fn trigram(chars: [char; 3]) -> Trigram {
    if chars.iter().all(char::is_ascii) {
        return chars.map(|c| c as u8);
    }
    let table = |index: u32| (0..8).fold(index, |crc, _| crc >> 1 ^ ((crc & 1) * 0xedb8_8320));
    let text = String::from_iter(chars);
    let crc = text.bytes().fold(u32::MAX, |crc, byte| {
        table(crc >> 24 ^ u32::from(byte)) ^ crc << 8
    });
    let [a, b, c, _] = (!crc).to_le_bytes();
    [a, b, c]
}

/// A trigram at a position of a text.
struct Occurrence {
    trigram: Trigram,
    starts_word: bool,
    ends_word: bool,
}

/// The trigrams of a text, in order. `None` stands for unknown characters, which are part of no trigram.
fn occurrences(chars: impl Iterator<Item = Option<char>>) -> impl Iterator<Item = Occurrence> {
    let mut before = [Some(' '); 2];
    chars.chain([Some(' ')]).filter_map(move |c| {
        let c = c.map(|c| if is_of_word(c) { lower_char(c) } else { ' ' });
        let [first, second] = before;
        let (starts_word, ends_word) = (second == Some(' '), c == Some(' '));
        before = [if ends_word { c } else { second }, c];
        let trigram = trigram([first?, second?, c?]);
        (!(starts_word && ends_word)).then_some(Occurrence {
            trigram,
            starts_word,
            ends_word,
        })
    })
}

fn distinct(chars: impl Iterator<Item = Option<char>>) -> BTreeSet<Trigram> {
    let mut set = BTreeSet::new();
    set.extend(occurrences(chars).map(|found| found.trigram));
    set
}

pub fn trigrams(text: &str) -> BTreeSet<Trigram> {
    distinct(interruptible_chars(text).map(Some))
}

/// The trigrams that a text must have to match this pattern of LIKE or ILIKE.
pub(crate) fn trigrams_of_pattern(pattern: &str) -> BTreeSet<Trigram> {
    let mut chars = interruptible_chars(pattern);
    distinct(std::iter::from_fn(|| {
        Some(match chars.next()? {
            '%' | '_' => None,
            '\\' => chars.next(),
            c => Some(c),
        })
    }))
}

/// The Jaccard index of two sets, from their sizes.
fn ratio(shared: usize, left: usize, right: usize) -> f32 {
    shared as f32 / (left + right - shared).max(1) as f32
}

/// The best similarity of `wanted` with a run of `text`. As in PostgreSQL the search is greedy: for each end
/// of the run, its start only advances.
fn best_run(
    wanted: &BTreeSet<Trigram>,
    text: &[Occurrence],
    extent: Extent,
) -> Result<f32, SqlError> {
    let (mut start, mut best, mut steps) = (0, 0.0_f32, InterruptCounter::default());
    // The end for which each trigram was last counted.
    let mut counted = HashMap::new();
    for (end, last) in text.iter().enumerate() {
        let may_end = match extent {
            Extent::Words => last.ends_word,
            Extent::Whole | Extent::AnyRun => wanted.contains(&last.trigram),
        };
        if !may_end {
            continue;
        }
        let (mut shared, mut size, mut best_here) = (0, 0, 0.0);
        for (at, first) in text.iter().enumerate().take(end + 1).skip(start).rev() {
            steps.step()?;
            if counted.insert(first.trigram, end) != Some(end) {
                size += 1;
                shared += usize::from(wanted.contains(&first.trigram));
            }
            let similarity = ratio(shared, wanted.len(), size);
            if similarity >= best_here && (first.starts_word || extent != Extent::Words) {
                (start, best_here) = (at, similarity);
            }
        }
        best = best.max(best_here);
    }
    Ok(best)
}

impl Extent {
    pub fn setting(self) -> &'static str {
        match self {
            Self::Whole => "pg_trgm.similarity_threshold",
            Self::AnyRun => "pg_trgm.word_similarity_threshold",
            Self::Words => "pg_trgm.strict_word_similarity_threshold",
        }
    }

    /// The similarity from which the operator for this extent is true.
    pub fn threshold(self, cx: &dyn EvalContext) -> Result<f64, SqlError> {
        let value = cx
            .setting(self.setting())
            .and_then(|text| text.parse().ok());
        value.ok_or_else(|| SqlError::internal("a similarity threshold is not set"))
    }

    /// The similarity of the argument at the position `first` with this extent of the other argument.
    pub fn similarity(self, a: &[Datum], first: usize) -> Result<f32, SqlError> {
        let (wanted, text) = (trigrams(a.text(first)?), a.text(1 - first)?);
        if self == Self::Whole {
            let other = trigrams(text);
            return Ok(ratio(
                wanted.intersection(&other).count(),
                wanted.len(),
                other.len(),
            ));
        }
        let _reservation = memory_limit::reserve(text.len() * size_of::<Occurrence>())?;
        let text: Vec<_> = occurrences(interruptible_chars(text).map(Some)).collect();
        best_run(&wanted, &text, self)
    }

    pub fn is_similar(self, cx: &dyn EvalContext, a: &[Datum], first: usize) -> DatumResult {
        Ok(Datum::Bool(
            f64::from(self.similarity(a, first)?) >= self.threshold(cx)?,
        ))
    }

    pub fn distance(self, a: &[Datum], first: usize) -> DatumResult {
        Ok(Datum::Float4(1.0 - self.similarity(a, first)?))
    }
}
