//! `ts_headline`: excerpts of a document, with the words that a query names marked.
//!
//! A *cover* is a range of tokens that begins and ends with such a word and satisfies the query. A headline is
//! either the best cover, stretched or cut to the wanted number of words, or several fragments of covers.

use std::cmp::Reverse;

use pontoon_base::error::SqlError;
use pontoon_base::interrupt::{self, InterruptCounter};
use pontoon_base::memory_limit::{self, Buffer};
use pontoon_types::search::configuration::Configuration;
use pontoon_types::search::matching::{Excerpt, TermHits};
use pontoon_types::search::query::QueryTree;
use pontoon_types::search::tokens::TokenKind;

use super::headline_options::HeadlineOptions;

/// A cover has fewer tokens than this many for each word of a headline.
const COVER_TOKENS_PER_WORD: i64 = 10;
/// That limit is not lower than this.
const COVER_TOKENS_MIN: i64 = 100;

/// A token of the document. One that several terms name is followed by a copy for each further term.
#[derive(Clone, Copy)]
struct HeadlineToken<'a> {
    text: &'a str,
    kind: TokenKind,
    /// A term of the query matches its lexeme.
    is_named: bool,
    is_copy: bool,
    /// It is part of the headline.
    is_shown: bool,
}

/// A range of tokens.
#[derive(Clone, Copy)]
struct Passage {
    first: usize,
    last: usize,
    words: i64,
    /// The words that the query names.
    matches: i64,
}

struct Highlighter<'a> {
    tokens: Vec<HeadlineToken<'a>>,
    options: &'a HeadlineOptions,
}

pub(super) fn headline(
    document: &str,
    configuration: &Configuration,
    query: Option<&QueryTree>,
    options: &HeadlineOptions,
) -> Result<String, SqlError> {
    let (mut tokens, mut hits) = (Vec::new(), TermHits::new());
    let terms: Vec<_> = query.into_iter().flat_map(QueryTree::terms).collect();
    configuration.tokens(document, &mut 0, |text, kind, lexeme, position| {
        let mut token = HeadlineToken {
            text,
            kind,
            is_named: false,
            is_copy: false,
            is_shown: false,
        };
        for term in terms
            .iter()
            .filter(|term| lexeme.as_ref().is_some_and(|l| term.matches_lexeme(l)))
        {
            (token.is_copy, token.is_named) = (token.is_named, true);
            hits.entry(*term)
                .or_default()
                .push((tokens.len(), position.into()));
            memory_limit::push(&mut tokens, token, size_of::<(usize, usize)>())?;
        }
        if token.is_named {
            Ok(())
        } else {
            memory_limit::push(&mut tokens, token, 0)
        }
    })?;
    let mut highlighter = Highlighter { tokens, options };
    if options.shows_all && options.fragments_max == 0 {
        highlighter.show(0, usize::MAX);
        return highlighter.write();
    }
    let covers = query.map_or(Ok(Vec::new()), |query| highlighter.covers(query, &hits))?;
    match options.fragments_max {
        0 => highlighter.show_best(&covers)?,
        _ => highlighter.show_fragments(&covers)?,
    }
    if !highlighter.tokens.iter().any(|token| token.is_shown) && options.words_min > 0 {
        let start = highlighter.passage(0, usize::MAX, options.words_min);
        highlighter.show(start.first, start.last);
    }
    highlighter.write()
}

impl Highlighter<'_> {
    /// Whether a token exists at `index` and passes `test`.
    fn is(&self, index: usize, test: impl Fn(&HeadlineToken<'_>) -> bool) -> bool {
        self.tokens.get(index).is_some_and(test)
    }

    fn is_match(&self, index: usize) -> bool {
        self.is(index, |token| token.is_named && !token.is_copy)
    }

    /// Whether a headline should not begin or end with this token.
    fn is_poor_end(&self, index: usize) -> bool {
        let is_short = |text: &str| text.len() as i64 <= self.options.short_word_bytes;
        !self.is_match(index)
            && self.is(index, |token| {
                !token.kind.may_end_headline() || is_short(token.text)
            })
    }

    /// Adds a token to the counts of a passage, or removes it if `sign` is -1.
    fn count(&self, index: usize, sign: i64, passage: &mut Passage) {
        passage.words += sign * i64::from(self.is(index, |token| token.kind.counts_as_word()));
        passage.matches += sign * i64::from(self.is_match(index));
    }

    /// The tokens from `first` to `last`, or fewer if they have more words than `words_max`.
    fn passage(&self, first: usize, last: usize, words_max: i64) -> Passage {
        let mut passage = Passage {
            first,
            last: first,
            words: 0,
            matches: 0,
        };
        for index in (first..self.tokens.len()).take_while(|index| *index <= last) {
            if passage.words >= words_max {
                break;
            }
            self.count(index, 1, &mut passage);
            passage.last = index;
        }
        passage
    }

    /// The shortest cover from each named token, as its first and last index.
    fn covers(&self, query: &QueryTree, hits: &TermHits) -> Result<Vec<(usize, usize)>, SqlError> {
        let tokens_max = (self.options.words_max * COVER_TOKENS_PER_WORD).max(COVER_TOKENS_MIN);
        let tokens_max = tokens_max.saturating_mul(self.options.fragments_max.max(1)) as usize;
        let named = (0..self.tokens.len()).filter(|index| self.is(*index, |token| token.is_named));
        let (named, mut covers) = (Vec::from_iter(named), Vec::new());
        for (skipped, first) in named.iter().enumerate() {
            for last in named
                .iter()
                .skip(skipped)
                .take_while(|last| *last - first < tokens_max)
            {
                let items = *first..=*last;
                if query.matches(&Excerpt { hits, items })? {
                    covers.push((*first, *last));
                    break;
                }
            }
        }
        Ok(covers)
    }

    fn show(&mut self, first: usize, last: usize) {
        for token in self
            .tokens
            .iter_mut()
            .take(last.saturating_add(1))
            .skip(first)
        {
            token.is_shown = !token.is_copy;
        }
    }

    /// Stretches or cuts a cover to an allowed number of words and, if possible, to a good end.
    fn fitted(&self, (first, last): (usize, usize)) -> Passage {
        let (words_min, words_max) = (self.options.words_min, self.options.words_max);
        let mut passage = self.passage(first, last, words_max);
        if passage.words >= words_max {
            let from = last.min(passage.last + 1);
            for index in (1..=from)
                .rev()
                .take_while(|index| self.is_poor_end(*index))
            {
                if passage.words <= words_min {
                    break;
                }
                self.count(index, -1, &mut passage);
                passage.last = index - 1;
            }
            return passage;
        }
        let is_complete = |passage: &Passage, end| {
            passage.words >= words_max || passage.words >= words_min && !self.is_poor_end(end)
        };
        while !is_complete(&passage, passage.last) && passage.last + 1 < self.tokens.len() {
            passage.last += 1;
            self.count(passage.last, 1, &mut passage);
        }
        if passage.words < words_min {
            while !is_complete(&passage, passage.first) && passage.first > 0 {
                passage.first -= 1;
                self.count(passage.first, 1, &mut passage);
            }
        }
        passage
    }

    /// Prefers a passage that has its whole cover, then more matches, then a good end, then the earliest.
    fn show_best(&mut self, covers: &[(usize, usize)]) -> Result<(), SqlError> {
        let mut best = None;
        for cover in covers {
            interrupt::check()?;
            let passage = self.fitted(*cover);
            let score = (
                passage.last >= cover.1,
                passage.matches,
                !self.is_poor_end(passage.last),
            );
            if best.is_none_or(|(known, _)| score > known) {
                best = Some((score, passage));
            }
        }
        best.into_iter()
            .for_each(|(_, passage)| self.show(passage.first, passage.last));
        Ok(())
    }

    /// The first fragment of what remains of a cover: it begins and ends with a match.
    fn fragment(&self, from: usize, last: usize) -> Passage {
        let first = (from..last)
            .find(|index| self.is_match(*index))
            .unwrap_or(last);
        let mut passage = self.passage(first, last, self.options.words_max);
        if passage.last + 1 >= last {
            return Passage { last, ..passage };
        }
        passage.last += 1;
        while !self.is_match(passage.last) && passage.last > first {
            self.count(passage.last, -1, &mut passage);
            passage.last -= 1;
        }
        passage
    }

    /// Adds context on both sides of a fragment, up to the tokens that are shown already.
    fn stretched(&self, core: Passage) -> Passage {
        let (mut passage, words_max) = (core, self.options.words_max);
        let is_free = |index| self.is(index, |token| !token.is_shown);
        let words_with_left = core.words + (words_max - core.words) / 2;
        while passage.words < words_with_left && passage.first > 0 && is_free(passage.first - 1) {
            passage.first -= 1;
            self.count(passage.first, 1, &mut passage);
        }
        while passage.first < core.first && self.is_poor_end(passage.first) {
            self.count(passage.first, -1, &mut passage);
            passage.first += 1;
        }
        while passage.words < words_max && is_free(passage.last + 1) {
            passage.last += 1;
            self.count(passage.last, 1, &mut passage);
        }
        while passage.last > core.last && self.is_poor_end(passage.last) {
            passage.last -= 1;
        }
        passage
    }

    /// Prefers fragments with more matches, then with fewer words. They do not overlap.
    fn show_fragments(&mut self, covers: &[(usize, usize)]) -> Result<(), SqlError> {
        let (mut candidates, mut steps) = (Vec::new(), InterruptCounter::default());
        for (mut from, last) in covers.iter().copied() {
            while from <= last {
                let fragment = self.fragment(from, last);
                steps.steps(fragment.last + 1 - from)?;
                memory_limit::push(&mut candidates, fragment, 0)?;
                from = fragment.last + 1;
            }
        }
        for _ in 0..self.options.fragments_max {
            steps.steps(candidates.len())?;
            let Some(best) = candidates
                .iter()
                .min_by_key(|each| (Reverse(each.matches), each.words))
            else {
                break;
            };
            let Passage { first, last, .. } = self.stretched(*best);
            self.show(first, last);
            candidates.retain(|other| other.last < first || other.first > last);
        }
        Ok(())
    }

    fn write(&self) -> Result<String, SqlError> {
        let (mut out, mut steps) = (Buffer::with_capacity(0)?, InterruptCounter::default());
        let (options, mut has_fragment, mut is_in_fragment) = (self.options, false, false);
        for token in self.tokens.iter().filter(|token| !token.is_copy) {
            steps.step()?;
            if token.is_shown && has_fragment && !is_in_fragment {
                out.push(&options.fragment_delimiter)?;
            }
            is_in_fragment = token.is_shown;
            has_fragment |= token.is_shown;
            let parts: &[&str] = match token.kind {
                // The parts of a compound follow it.
                kind if !token.is_shown || kind.is_compound() => &[],
                TokenKind::Tag if !options.shows_all => &[" "],
                _ if token.is_named => &[&options.match_start, token.text, &options.match_stop],
                _ => &[token.text],
            };
            parts.iter().try_for_each(|part| out.push(part))?;
        }
        Ok(out.finish()?.to_string())
    }
}
