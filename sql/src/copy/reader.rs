//! [`Reader`]: the input of COPY FROM as batches of rows. It does no IO and uses no transaction.

use std::collections::VecDeque;
use std::ops::Range;

use pontoon_base::error::SqlError;
use pontoon_bind::routines::user_function::calls_user_function;
use pontoon_exec::vector::batch_size::batch_bytes;
use pontoon_exec::write::RowChange;
use pontoon_types::Datum;

use super::binary::{BinaryDecoder, Tuple};
use super::convert::{RowConverter, SHOWN_BYTES_MAX};
use super::decode::Decoder;
use super::options::CopyFormat;

/// Rows inserted at once.
const BATCH_ROWS: usize = 4_096;

/// Rows awaiting insertion.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) rows: Vec<RowChange>,
    /// Bytes of `rows`.
    bytes: usize,
    /// For messages: the line number of each row, and where its line is in `texts`.
    lines: Vec<(u64, Range<usize>)>,
    /// The start of each line, longer than a message shows; nothing in the binary format.
    texts: String,
}

impl Batch {
    fn push(&mut self, row: Vec<Datum>, line: u64, text: &str) {
        self.bytes += row.iter().map(Datum::memory).sum::<usize>();
        self.rows.push(RowChange::insert(row));
        let start = self.texts.len();
        let kept = text.get(..text.ceil_char_boundary(SHOWN_BYTES_MAX + 1));
        self.texts.push_str(kept.unwrap_or(text));
        self.lines.push((line, start..self.texts.len()));
    }

    fn is_full(&self) -> bool {
        self.rows.len() >= BATCH_ROWS || self.bytes >= batch_bytes()
    }

    /// The number of a row's line and the start of its text.
    pub(super) fn line(&self, row: usize) -> (u64, &str) {
        let (number, text) = self.lines.get(row).cloned().unwrap_or_default();
        (number, self.texts.get(text).unwrap_or_default())
    }
}

enum Input {
    /// The text format or CSV.
    Records(Box<Decoder>),
    Binary {
        decoder: BinaryDecoder,
        unread: VecDeque<Tuple>,
        /// Tuples read so far; the line number in messages.
        count: u64,
    },
}

/// Converts input that arrives in chunks.
pub(super) struct Reader {
    input: Input,
    converter: RowConverter,
    batch: Batch,
}

impl Reader {
    pub(super) fn new(converter: RowConverter) -> Self {
        let input = match converter.options.format {
            CopyFormat::Binary => Input::Binary {
                decoder: BinaryDecoder::default(),
                unread: VecDeque::new(),
                count: 0,
            },
            _ => Input::Records(Box::new(Decoder::new(&converter.options))),
        };
        Self {
            input,
            converter,
            batch: Batch::default(),
        }
    }

    /// Takes the next chunk; `None` ends the input.
    pub(super) fn push(&mut self, chunk: Option<&[u8]>) -> Result<(), SqlError> {
        match (&mut self.input, chunk) {
            (Input::Records(decoder), _) => {
                decoder.push(chunk);
                Ok(())
            }
            (
                Input::Binary {
                    decoder, unread, ..
                },
                Some(chunk),
            ) => decoder.push(chunk, unread),
            (Input::Binary { decoder, .. }, None) => decoder.finish(),
        }
    }

    /// Whether another thread may call [`Self::next_full_batch`] while the session writes. A default or a WHERE
    /// clause can call a function that uses the transaction, and binary input converts too quickly to gain.
    pub(super) fn can_read_ahead(&self) -> bool {
        matches!(self.input, Input::Records(_))
            && self.converter.defaults.is_empty()
            && !self
                .converter
                .generated
                .iter()
                .any(|(_, own)| calls_user_function(own))
            && self.converter.filter.is_none()
            && self.converter.options.skipping.is_none()
    }

    pub(super) fn report_skipped(&self) -> Result<(), SqlError> {
        self.converter.report_skipped()
    }

    /// Bytes of text that no row has come from yet.
    pub(super) fn unread_bytes(&self) -> usize {
        match &self.input {
            Input::Records(decoder) => decoder.unread_bytes(),
            Input::Binary { .. } => 0,
        }
    }

    /// The rows converted and not yet handed out, and those that the WHERE clause has rejected.
    pub(super) fn held_and_excluded(&self) -> (u64, u64) {
        (self.batch.rows.len() as u64, self.converter.excluded)
    }

    /// The next batch; `None` if the input so far does not fill one.
    pub(super) fn next_full_batch(&mut self) -> Result<Option<Batch>, SqlError> {
        while self.batch.rows.is_empty() || !(self.batch.is_full() || self.converter.is_row_by_row)
        {
            if !self.read_row()? {
                return Ok(None);
            }
        }
        // The next batch is probably as large.
        let next = Batch {
            rows: Vec::with_capacity(self.batch.rows.len()),
            bytes: 0,
            lines: Vec::with_capacity(self.batch.lines.len()),
            texts: String::with_capacity(self.batch.texts.len()),
        };
        Ok(Some(std::mem::replace(&mut self.batch, next)))
    }

    /// The rows converted since the last batch.
    pub(super) fn take_batch(&mut self) -> Batch {
        std::mem::take(&mut self.batch)
    }

    /// Converts a record or tuple. Returns whether the input so far has one.
    fn read_row(&mut self) -> Result<bool, SqlError> {
        match &mut self.input {
            Input::Records(decoder) => match decoder.next_record() {
                Ok(Some(record)) => {
                    if let Some(row) = self.converter.record(&record)? {
                        self.batch.push(row, record.line, record.raw);
                    }
                }
                Ok(None) => return Ok(false),
                Err(error) => {
                    let (table, line) = (&self.converter.table.name, decoder.line());
                    return Err(error.with_context(format!("COPY {table}, line {line}")));
                }
            },
            Input::Binary { unread, count, .. } => {
                let Some(tuple) = unread.pop_front() else {
                    return Ok(false);
                };
                *count += 1;
                if let Some(row) = self.converter.tuple(&tuple, *count)? {
                    self.batch.push(row, *count, "");
                }
            }
        }
        Ok(true)
    }
}
