//! `ts_rank`, which weighs how often and how close together the lexemes of a query occur, and `ts_rank_cd`,
//! the cover density of Clarke, Cormack and Tudhope ("Relevance ranking for one to three term queries").
//!
//! Each operation has the precision that it has in PostgreSQL, so that equal ranks are equal here too.

use std::collections::{BTreeMap, BTreeSet};
use std::f64::consts::LN_2;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;
use pontoon_base::memory_limit;
use pontoon_types::array::ArrayValue;
use pontoon_types::body::{Args, DatumResult};
use pontoon_types::datum::Datum;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::registry::EvalContext;
use pontoon_types::search::matching::{Excerpt, TermHits};
use pontoon_types::search::query::{Connective, QueryTree, Term, TextQuery};
use pontoon_types::search::vector::{POSITION_MAX, Vector};

/// The sum of 1 / n² over all n, to the digits that PostgreSQL has.
const INVERSE_SQUARES: f64 = 1.644_934_066_85;
/// Lexemes that are further apart count as unrelated.
const RELATED_DISTANCE_MAX: u16 = 100;

// The bits of the argument `normalization`, which name what the rank is divided by.
const BY_LOG_LENGTH: i64 = 1;
const BY_LENGTH: i64 = 2;
const BY_COVER_DISTANCE: i64 = 4;
const BY_LEXEMES: i64 = 8;
const BY_LOG_LEXEMES: i64 = 16;
const BY_ITSELF_PLUS_ONE: i64 = 32;

/// The values of the weights D, C, B and A.
#[derive(Clone, Copy)]
struct WeightValues([f32; 4]);

impl WeightValues {
    const DEFAULT: Self = Self([0.1, 0.2, 0.4, 1.0]);

    /// A negative element stands for the default.
    fn parse(array: &ArrayValue) -> Result<Self, SqlError> {
        let error =
            |state, problem| Err(SqlError::new(state, format!("array of weight {problem}")));
        let mut values = Self::DEFAULT;
        if array.dims.len() != 1 {
            return error(SqlState::ARRAY_SUBSCRIPT_ERROR, "must be one-dimensional");
        } else if array.items.len() < values.0.len() {
            return error(SqlState::ARRAY_SUBSCRIPT_ERROR, "is too short");
        } else if array.items.iter().any(Datum::is_null) {
            return error(SqlState::NULL_VALUE_NOT_ALLOWED, "must not contain nulls");
        }
        for (index, value) in values.0.iter_mut().enumerate() {
            match array.items.float(index)? as f32 {
                given if given > 1.0 => return Err(invalid_parameter("weight out of range")),
                given if given >= 0.0 => *value = given,
                _ => {}
            }
        }
        Ok(values)
    }

    fn of(self, weight: u8) -> f32 {
        self.0.get(usize::from(weight)).copied().unwrap_or_default()
    }
}

/// The arguments `([weights,] vector, query [, normalization])`.
struct RankCall {
    weights: WeightValues,
    vector: Vector,
    query: QueryTree,
    normalization: i64,
}

/// The positions of a lexeme with the values of their weights. `None` is a position that is not known.
type Occurrences = Vec<(Option<u16>, f32)>;

/// The factor by which `ts_rank` weighs two occurrences that are `distance` positions apart.
fn closeness(distance: u16) -> f32 {
    match distance {
        ..=RELATED_DISTANCE_MAX => {
            (1.0 / (1.005 + 0.05 * (f64::from(distance) / 1.5 - 2.0).exp())) as f32
        }
        _ => 1e-30,
    }
}

impl RankCall {
    /// `None` if the vector or the query is empty.
    fn parse(args: &[Datum]) -> Result<Option<Self>, SqlError> {
        let (weights, args) = match args {
            [Datum::Array(weights), rest @ ..] => (WeightValues::parse(weights)?, rest),
            all => (WeightValues::DEFAULT, all),
        };
        let vector = Vector::parse(args.text(0)?)?;
        let query = TextQuery::parse(args.text(1)?, None)?.tree;
        Ok(query
            .filter(|_| !vector.lexemes.is_empty())
            .map(|query| Self {
                weights,
                vector,
                query,
                normalization: args.datum(2).as_i64().unwrap_or(0),
            }))
    }

    /// The lexemes that a term names, whatever their weights.
    fn occurrences<'a>(&'a self, term: &'a Term) -> impl Iterator<Item = Occurrences> {
        self.vector
            .lexemes_matching(term)
            .map(|(_, positions)| match positions.is_empty() {
                true => vec![(None, self.weights.of(0))],
                false => positions
                    .iter()
                    .map(|(at, weight)| (Some(*at), self.weights.of(*weight)))
                    .collect(),
            })
    }

    /// The n-th occurrence of a lexeme counts 1 / n² of its weight, except that the heaviest counts fully.
    fn by_frequency(&self, terms: &[&Term]) -> Result<f32, SqlError> {
        let (mut rank, mut steps) = (0.0_f32, InterruptCounter::default());
        for occurrences in terms.iter().flat_map(|term| self.occurrences(term)) {
            steps.steps(occurrences.len())?;
            let (mut sum, mut heaviest, mut its_share) = (0.0_f32, -1.0_f32, 0.0);
            for (n, (_, weight)) in (1_u32..).zip(occurrences) {
                let share = weight / (n * n) as f32;
                sum += share;
                if weight > heaviest {
                    (heaviest, its_share) = (weight, share);
                }
            }
            rank =
                (f64::from(rank) + f64::from(heaviest + sum - its_share) / INVERSE_SQUARES) as f32;
        }
        Ok(rank / terms.len() as f32)
    }

    /// Combines the closeness of all pairs of occurrences of different terms, as independent probabilities.
    fn by_proximity(&self, terms: &[&Term]) -> Result<f32, SqlError> {
        let (mut rank, mut steps) = (None, InterruptCounter::default());
        let mut earlier: Vec<Occurrences> = Vec::new();
        for term in terms {
            let mut last = None;
            for own in self.occurrences(term) {
                let pairs = earlier.iter().flat_map(|theirs| {
                    own.iter()
                        .flat_map(move |a| theirs.iter().map(move |b| (*a, *b)))
                });
                for ((a, a_weight), (b, b_weight)) in pairs {
                    steps.step()?;
                    let distance = match a
                        .unwrap_or(POSITION_MAX)
                        .abs_diff(b.unwrap_or(POSITION_MAX))
                    {
                        0 if a.and(b).is_some() => continue,
                        0 => POSITION_MAX,
                        distance => distance,
                    };
                    let pair = (a_weight * b_weight * closeness(distance)).sqrt();
                    let either =
                        |rank: f32| 1.0 - (1.0 - f64::from(rank)) * (1.0 - f64::from(pair));
                    rank = Some(rank.map_or(pair, |rank| either(rank) as f32));
                }
                last = Some(own);
            }
            earlier.extend(last);
        }
        Ok(rank.unwrap_or(1e-20))
    }

    /// The number of words of the document.
    fn length(&self) -> f64 {
        let counts = self
            .vector
            .lexemes
            .values()
            .map(|positions| positions.len().max(1));
        counts.sum::<usize>() as f64
    }

    /// Divides a rank as `normalization` says. `round` gives each result the precision of the rank.
    fn normalize(
        &self,
        rank: f64,
        log_length: f64,
        cover_distance: f64,
        round: fn(f64) -> f64,
    ) -> f32 {
        let lexemes = self.vector.lexemes.len() as f64;
        let divisors = [
            (BY_LOG_LENGTH, log_length),
            (BY_LENGTH, self.length()),
            (BY_COVER_DISTANCE, cover_distance),
            (BY_LEXEMES, lexemes),
            (BY_LOG_LEXEMES, (lexemes + 1.0).ln() / LN_2),
        ];
        let chosen = divisors
            .into_iter()
            .filter(|(bit, _)| self.normalization & bit != 0);
        let rank = chosen.fold(rank, |rank, (_, divisor)| round(rank / divisor));
        match self.normalization & BY_ITSELF_PLUS_ONE {
            0 => rank as f32,
            _ => (rank / round(rank + 1.0)) as f32,
        }
    }

    fn rank(&self) -> Result<f32, SqlError> {
        let mut distinct = BTreeMap::new();
        for term in self.query.terms() {
            distinct.entry(&term.lexeme).or_insert(term);
        }
        let terms: Vec<&Term> = distinct.into_values().collect();
        let rank = match self.query {
            QueryTree::Pair(Connective::And | Connective::Phrase(_), ..) if terms.len() > 1 => {
                self.by_proximity(&terms)?
            }
            _ => self.by_frequency(&terms)?,
        };
        let log_length = (self.length() + 1.0).ln() / LN_2;
        Ok(self.normalize(rank.into(), log_length, 1.0, |rank| f64::from(rank as f32)))
    }

    /// The position and weight of each word that a term accepts, in order. The second result has, for
    /// each term, the indexes in that list and the positions of the words that it accepts.
    fn words(&self) -> Result<(Vec<(u16, u8)>, TermHits), SqlError> {
        let accepted = |term| {
            let lexemes = self.vector.lexemes_matching(term);
            let words =
                lexemes.flat_map(|(lexeme, all)| all.iter().map(move |(at, w)| (*at, *w, lexeme)));
            words.filter(move |(_, weight, _)| Term::accepts(term, *weight))
        };
        let (mut words, mut steps) = (BTreeSet::new(), InterruptCounter::default());
        for word in self.query.terms().flat_map(accepted) {
            steps.step()?;
            words.insert(word);
        }
        let words = Vec::from_iter(words);
        let mut hits = TermHits::new();
        for term in self.query.terms() {
            let found = accepted(term)
                .filter_map(|word| Some((words.binary_search(&word).ok()?, word.0.into())));
            let mut found: Vec<_> = found.collect();
            steps.steps(found.len())?;
            memory_limit::track_retained(size_of_val(found.as_slice()))?;
            found.sort_unstable();
            hits.insert(term, found);
        }
        Ok((
            words.iter().map(|(at, weight, _)| (*at, *weight)).collect(),
            hits,
        ))
    }

    /// The first of the ranges of words that satisfies the query.
    fn first_match(
        &self,
        hits: &TermHits,
        ranges: impl Iterator<Item = (usize, usize)>,
    ) -> Result<Option<(usize, usize)>, SqlError> {
        for (first, last) in ranges {
            let items = first..=last;
            if self.query.matches(&Excerpt { hits, items })? {
                return Ok(Some((first, last)));
            }
        }
        Ok(None)
    }

    /// Sums over the covers, which are the shortest ranges of words that satisfy the query. A cover counts
    /// the harmonic mean of its weights, divided by one more than the number of other words within it.
    fn cover_density(&self) -> Result<f32, SqlError> {
        let (words, hits) = self.words()?;
        let (mut rank, mut centers, mut from) = (0.0, Vec::new(), 0);
        while let Some((_, last)) =
            self.first_match(&hits, (from..words.len()).map(|last| (from, last)))?
            && let Some((first, _)) =
                self.first_match(&hits, (from..=last).rev().map(|first| (first, last)))?
            && let Some(cover @ ([(start, _), .., (end, _)] | [(start @ end, _)])) =
                words.get(first..=last)
        {
            let inverses = cover
                .iter()
                .map(|(_, weight)| 1.0 / f64::from(self.weights.of(*weight)));
            let others = usize::from(end - start).checked_sub(last - first);
            let others = others.unwrap_or((last - first) / 2);
            rank += cover.len() as f64 / inverses.sum::<f64>() / (1 + others) as f64;
            centers.push(f64::from(start + end) / 2.0);
            from = first + 1;
        }
        let gaps = centers
            .iter()
            .zip(centers.iter().skip(1))
            .map(|(a, b)| b - a);
        let inverse_gaps: f64 = gaps.filter(|gap| *gap > 0.0).map(f64::recip).sum();
        let cover_distance = if inverse_gaps > 0.0 {
            centers.len() as f64 / inverse_gaps
        } else {
            1.0
        };
        Ok(
            self.normalize(rank, (self.length() + 1.0).ln(), cover_distance, |rank| {
                rank
            }),
        )
    }
}

pub(super) fn ts_rank(_: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    RankCall::parse(args)?
        .map_or(Ok(0.0), |call| call.rank())
        .map(Datum::Float4)
}

pub(super) fn ts_rank_cd(_: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    RankCall::parse(args)?
        .map_or(Ok(0.0), |call| call.cover_density())
        .map(Datum::Float4)
}
