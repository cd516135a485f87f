//! A session's side of sequences: the values of `currval`, and the record of its transaction's calls.
//!
//! No rollback undoes a call, so a replay takes the recorded results and leaves the counter alone. The position in
//! the record is part of the [state](super::state) that the replay rewinds.

use std::collections::BTreeMap;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::SequenceDesc;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_types::Oid;

use super::context::SharedSession;
use super::sequences::Position;

/// Maximum recorded calls per transaction. Another one prevents a replay.
const CALLS_MAX: usize = 250_000;

/// A use of a sequence's counter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SequenceCall {
    Next,
    Read,
    Set(Position),
}

/// What a session has obtained from sequences.
#[derive(Clone, Default, PartialEq)]
pub(super) struct SequenceValues {
    /// The `currval` of each sequence.
    pub(super) current: BTreeMap<Oid, i64>,
    /// The sequence that `lastval` reports.
    pub(super) last: Option<Oid>,
    /// By storage id, how many of the recorded calls this attempt has made.
    calls_made: BTreeMap<u32, usize>,
}

impl SequenceValues {
    fn calls_on(&self, storage: u32) -> usize {
        self.calls_made.get(&storage).copied().unwrap_or(0)
    }

    pub(super) fn end_transaction(&mut self) {
        self.calls_made.clear();
    }

    fn note(
        &mut self,
        (storage, sequence): Counter,
        (call, result): RecordedCall,
        calls_made: usize,
    ) {
        self.calls_made.insert(storage, calls_made);
        let Some(sequence) = sequence else { return };
        if call != SequenceCall::Read && result.called {
            self.current.insert(sequence, result.last);
        }
        if call == SequenceCall::Next {
            self.last = Some(sequence);
        }
    }
}

/// The storage id of a counter, and its sequence. The OIDs of large objects have none.
type Counter = (u32, Option<Oid>);

/// A call and the position after it.
type RecordedCall = (SequenceCall, Position);

/// The calls of the open transaction.
#[derive(Default)]
pub(super) struct SequenceCalls {
    /// By storage id, so that a replay draws anew from a sequence that has been restarted.
    by_counter: BTreeMap<u32, Vec<RecordedCall>>,
    count: usize,
}

impl SequenceCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.by_counter.is_empty()
    }

    /// Makes the retry of a statement draw new values, which are above those of the transaction that it has waited
    /// for. The calls on a sequence that it has set stay: setting it again would issue values twice.
    pub(super) fn forget_draws_after(&mut self, values: &SequenceValues) {
        for (storage, calls) in &mut self.by_counter {
            let made = values.calls_on(*storage);
            let mut later = calls.iter().skip(made);
            if !later.any(|(call, _)| matches!(call, SequenceCall::Set(_))) {
                calls.truncate(made);
            }
        }
    }

    pub(super) fn forget_all_after(&mut self, values: &SequenceValues) {
        for (storage, calls) in &mut self.by_counter {
            calls.truncate(values.calls_on(*storage));
        }
    }
}

impl SharedSession {
    /// The position after a call: the recorded one if an earlier attempt has made the call, else that of `execute`.
    pub(super) fn call_sequence(
        &self,
        sequence: &SequenceDesc,
        call: SequenceCall,
        execute: impl FnOnce() -> Result<Position, SqlError>,
    ) -> Result<Position, SqlError> {
        if let SequenceCall::Set(to) = call {
            self.state()
                .note_effect((&sequence.name, to.last, to.called));
        }
        self.recorded((sequence.storage, Some(sequence.oid)), call, || {
            // A replay creates the transaction's temporary sequences again.
            if matches!(call, SequenceCall::Set(_)) && sequence.schema != TEMPORARY {
                self.check_not_replaying()?;
            }
            execute()
        })
    }

    /// An OID from `draw`, or the one that an earlier attempt has drawn at this point.
    pub(crate) fn drawn_once(&self, draw: impl FnOnce() -> u32) -> Result<Oid, SqlError> {
        let execute = || {
            Ok(Position {
                last: draw().into(),
                called: true,
            })
        };
        let drawn = self.recorded((0, None), SequenceCall::Next, execute)?;
        u32::try_from(drawn.last)
            .map(Oid)
            .map_err(SqlError::internal)
    }

    fn recorded(
        &self,
        counter: Counter,
        call: SequenceCall,
        execute: impl FnOnce() -> Result<Position, SqlError>,
    ) -> Result<Position, SqlError> {
        if let Some(result) = self.repeat_call(counter, call)? {
            return Ok(result);
        }
        let result = execute()?;
        let all = &mut *self.sequence_calls.lock();
        let calls = all.by_counter.entry(counter.0).or_default();
        if all.count < CALLS_MAX {
            all.count += 1;
            calls.push((call, result));
        } else {
            self.prevent_replay();
        }
        self.state()
            .sequences()
            .note(counter, (call, result), calls.len());
        Ok(result)
    }

    fn repeat_call(
        &self,
        counter: Counter,
        call: SequenceCall,
    ) -> Result<Option<Position>, SqlError> {
        let mut all = self.sequence_calls.lock();
        let Some(calls) = all.by_counter.get_mut(&counter.0) else {
            return Ok(None);
        };
        let mut state = self.state();
        let values = state.sequences();
        let made = values.calls_on(counter.0);
        match calls.get(made) {
            Some(&(recorded, result)) if recorded == call => {
                values.note(counter, (call, result), made + 1);
                return Ok(Some(result));
            }
            Some(_) => self.check_not_replaying()?,
            None => {}
        }
        calls.truncate(made);
        Ok(None)
    }

    /// DISCARD SEQUENCES.
    pub fn forget_sequences(&self) {
        let mut state = self.state();
        let values = state.sequences();
        (values.current, values.last) = (BTreeMap::new(), None);
    }
}
