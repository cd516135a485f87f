//! [`Decoder`]: turns the log into the messages of a slot's plugin.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_engine::context::SharedSession;
use pontoon_types::registry::EvalContext;

use super::pgoutput::Pgoutput;
use super::plugin::{Consumer, Message, Plugin, PluginOption};
use super::test_decoding::TestDecoding;
use super::wal2json::Wal2json;
use crate::reader::{Change, LogReader, Step};
use crate::state::Slot;

/// The plugins that are built in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PluginName {
    Pgoutput,
    TestDecoding,
    Wal2json,
}

impl PluginName {
    pub(crate) fn of(name: &str) -> Result<Self, SqlError> {
        match name {
            "pgoutput" => Ok(Self::Pgoutput),
            "test_decoding" => Ok(Self::TestDecoding),
            "wal2json" => Ok(Self::Wal2json),
            _ => {
                let message =
                    format!("could not access file \"{name}\": No such file or directory");
                Err(SqlError::new(SqlState::UNDEFINED_FILE, message)
                    .with_hint("The output plugins are pgoutput, test_decoding and wal2json."))
            }
        }
    }
}

/// What a step of a decoder has reached.
#[derive(PartialEq, Eq)]
pub(crate) enum Decoded {
    /// There may be more before the given position.
    Part,
    All,
    /// The log no longer has the changes.
    Trimmed,
}

pub(crate) struct Decoder {
    pub(crate) reader: LogReader,
    plugin: Box<dyn Plugin>,
    consumer: Consumer,
    /// The open transaction has had a message.
    has_begun: bool,
    /// Set by each change that a consumer of empty transactions passes.
    pub(crate) owes_empty: bool,
    /// The messages of one position.
    parts: Vec<Vec<u8>>,
}

impl Decoder {
    /// Decodes the transactions that commit at or after `start`.
    pub(crate) async fn new(
        (shared, eval): (&SharedSession, Arc<dyn EvalContext>),
        (slot, start): (&Slot, u64),
        options: &[PluginOption],
    ) -> Result<Self, SqlError> {
        let (_, catalog) = shared.refresh_catalog().await?;
        let plugin: Box<dyn Plugin> = match PluginName::of(&slot.plugin)? {
            PluginName::Pgoutput => Box::new(Pgoutput::new(options, &catalog)?),
            PluginName::TestDecoding => Box::new(TestDecoding::new(options)?),
            PluginName::Wal2json => Box::new(Wal2json::new(options)?),
        };
        Ok(Self {
            reader: LogReader::new(&shared.engine, slot.database, start),
            plugin,
            consumer: Consumer { eval, catalog },
            has_begun: false,
            owes_empty: false,
            parts: Vec::new(),
        })
    }

    pub(crate) fn is_binary(&self) -> bool {
        self.plugin.is_binary()
    }

    /// Appends the messages of the next change or commit before `end`, if it has any.
    pub(crate) async fn step(
        &mut self,
        end: u64,
        out: &mut Vec<Message>,
    ) -> Result<Decoded, SqlError> {
        let step = self.reader.next(end).await?;
        let (transaction, consumer) = (&self.reader.transaction, &self.consumer);
        let mut emit = |position, xid, parts: &mut Vec<Vec<u8>>| {
            let last = parts.len().saturating_sub(1);
            let message = |(at, data)| Message {
                position,
                is_preliminary: at < last,
                xid,
                data,
            };
            out.extend(parts.drain(..).enumerate().map(message));
        };
        match step {
            Step::Change(position, change) if !self.plugin.skips(transaction) => {
                self.owes_empty |=
                    self.plugin.sends_empty() && !matches!(change, Change::Reload(_));
                self.plugin
                    .change((position, &change), transaction, consumer, &mut self.parts)?;
                if let Change::Message {
                    is_transactional: false,
                    ..
                } = change
                {
                    emit(transaction.end, 0, &mut self.parts);
                } else if !self.parts.is_empty() || self.plugin.sends_empty() {
                    if !std::mem::replace(&mut self.has_begun, true) {
                        let mut begin = Vec::new();
                        self.plugin.begin(transaction, consumer, &mut begin);
                        emit(transaction.begin, transaction.xid, &mut begin);
                    }
                    emit(position, transaction.xid, &mut self.parts);
                }
            }
            Step::Commit if std::mem::take(&mut self.has_begun) => {
                self.plugin.commit(transaction, consumer, &mut self.parts);
                emit(transaction.end, transaction.xid, &mut self.parts);
            }
            Step::Change(..) | Step::Commit | Step::Progress => {}
            Step::End => return Ok(Decoded::All),
            Step::Trimmed => return Ok(Decoded::Trimmed),
        }
        Ok(Decoded::Part)
    }
}
