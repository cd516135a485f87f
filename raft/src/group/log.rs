//! openraft's log storage on top of a [`GroupLog`].
//!
//! `append` returns when the entries are readable and reports durability through the callback. On a follower
//! with a fast disk it also writes them inline: on the calling thread instead of the log thread. `save_vote`
//! always waits for the sync, since openraft may act on a vote immediately afterwards.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use futures::Stream;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use tokio::sync::oneshot;

use super::convert;
use super::leadership::LeaderCell;
use super::types::{Command, LogId, RaftEntry, RaftVote, Types};
use super::unsynced::Unsynced;
use crate::codec::Malformed;
use crate::counts::Counters;
use crate::group::pacer::AppendPacer;
use crate::log_store::GroupLog;
use crate::membership::Membership;
use crate::state_machine::{Entry, EntryPayload, StorageError};

/// Most bytes of entries read at once.
const READ_BYTES_MAX: usize = 2 << 20;
/// The largest command that stays in memory behind a backlog of entries to apply.
const WAITING_COMMAND_BYTES_MAX: usize = 4 << 10;

/// The log of one replica as openraft sees it. Clones share the log.
#[derive(Clone)]
pub(crate) struct LogAdapter {
    pub(super) log: Arc<dyn GroupLog>,
    /// Tracks whether this replica leads and may serve reads. It is told of votes and memberships before they
    /// are written.
    pub(super) cell: Arc<LeaderCell>,
    /// The appends that are not durable yet; the state machine waits for them.
    pub(super) unsynced: Arc<Unsynced>,
    /// Delays appends to followers that the quorum does not need, so it must know the members.
    pub(super) pacer: Arc<AppendPacer>,
    pub(super) counters: Arc<Counters>,
}

impl LogAdapter {
    /// Reads `from..to` in openraft's indexes, which start at 0; those of the log start at 1.
    fn read(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<RaftEntry>, io::Error> {
        let entries = self
            .log
            .entries(from + 1, to.saturating_add(1), bytes_max)?;
        entries
            .into_iter()
            .map(|entry| convert::raft_entry(entry).map_err(malformed))
            .collect()
    }
}

/// The start and the exclusive end of a range of openraft's indexes.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index + 1,
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX - 1,
    };
    (from, to)
}

/// The entry with its command, if `entries_stream` has left that out.
pub(super) fn with_command(log: &dyn GroupLog, entry: Entry) -> Result<Entry, io::Error> {
    if !matches!(&entry.payload, EntryPayload::Command(command) if command.is_empty()) {
        return Ok(entry);
    }
    let position = entry.position;
    let read = log
        .entries(position.index, position.index + 1, usize::MAX)?
        .pop();
    read.filter(|read| read.position == position)
        .ok_or_else(|| {
            io::Error::other(format!("the raft log lacks the committed entry {position}"))
        })
}

fn malformed(error: Malformed) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

impl RaftLogReader<Types> for LogAdapter {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> Result<Vec<RaftEntry>, io::Error> {
        let (from, to) = bounds(&range);
        self.read(from, to, usize::MAX)
    }

    /// Reads entries to apply. openraft holds up to 1,024 of any size while it applies earlier ones, so large
    /// commands that have to wait are left empty, and [`with_command`] reads them again.
    async fn entries_stream<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> impl Stream<Item = Result<RaftEntry, io::Error>> + Send {
        let (mut from, to) = bounds(&range);
        let is_next = from <= self.cell.applied_index();
        let mut bytes_left = if is_next { READ_BYTES_MAX } else { 0 };
        let mut entries = Vec::new();
        while from < to {
            let read = match self.read(from, to, READ_BYTES_MAX) {
                Ok(read) => read,
                Err(error) => {
                    entries.push(Err(error));
                    break;
                }
            };
            from = read.last().map_or(to, |last| last.log_id.index + 1);
            entries.extend(read.into_iter().map(|mut entry| {
                if let openraft::EntryPayload::Normal(Command(command)) = &mut entry.payload {
                    if command.len() > bytes_left.max(WAITING_COMMAND_BYTES_MAX) {
                        *command = Bytes::new();
                    }
                    bytes_left = bytes_left.saturating_sub(command.len());
                }
                Ok(entry)
            }));
        }
        futures::stream::iter(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<RaftVote>, io::Error> {
        Ok(self.log.state().vote.as_ref().map(convert::raft_vote))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<RaftEntry>, io::Error> {
        self.read(start, end, READ_BYTES_MAX)
    }
}

impl RaftLogStorage<Types> for LogAdapter {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let state = self.log.state();
        Ok(LogState {
            last_purged_log_id: state.purged.map(convert::log_id),
            last_log_id: state.last.map(convert::log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> Result<(), io::Error> {
        let vote = convert::vote(vote);
        if self.cell.on_vote(&vote) {
            self.counters.elections.add();
        }
        let (sender, receiver) = oneshot::channel();
        self.log.save_vote(
            vote,
            Box::new(move |result| {
                let _ = sender.send(result);
            }),
        );
        match receiver.await {
            Ok(result) => result.map_err(io::Error::from),
            Err(_) => Err(io::Error::other("raft log stopped")),
        }
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = RaftEntry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<_> = entries.into_iter().map(convert::entry).collect();
        for entry in &entries {
            if let EntryPayload::Membership(bytes) = &entry.payload {
                let membership = Membership::decode(bytes).map_err(malformed)?;
                self.cell
                    .on_membership_appended(entry.position.index, &membership);
                self.pacer.set_members(membership);
            }
        }
        if let Some(first) = entries.first() {
            self.unsynced.begin(first.position.index);
        }
        let unsynced = Arc::clone(&self.unsynced);
        let is_empty = entries.is_empty();
        let done = move |result: Result<(), StorageError>| {
            if !is_empty {
                unsynced.end(&result);
            }
            callback.io_completed(result.map_err(io::Error::from));
        };
        // A follower (`led_term` is 0) cannot respond before the sync, so it writes inline. A leader leaves
        // the write to the log thread and replicates meanwhile.
        if self.cell.led_term() == 0 {
            self.log.append_without_wake(entries, Box::new(done));
            self.log.write_inline();
        } else {
            self.log.append(entries, Box::new(done));
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        self.log
            .truncate_after(last.as_ref().map(convert::position));
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.log.purge(convert::position(&upto));
        Ok(())
    }
}
