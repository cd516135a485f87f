//! COPY ... TO STDOUT.

use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_bind::tree::OutputColumn;
use pontoon_engine::run::rows_of;
use pontoon_exec::vector::batch_size::{BATCH_ROWS, next_batch_length};
use pontoon_plan::result::{CopySource, RowSource};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, PgType, io};

use super::binary::SIGNATURE;
use super::encode::{csv_field, text_field};
use super::options::{CopyFormat, CopyOptions, Header};

/// Streams the rows of a query as COPY data.
pub(crate) struct CopyOut {
    source: Box<dyn RowSource>,
    columns: Arc<[OutputColumn]>,
    options: CopyOptions,
    eval: Arc<dyn EvalContext>,
    /// Rows of the source that are not encoded yet.
    pending: std::vec::IntoIter<Vec<Datum>>,
    /// Rows encoded so far.
    count: u64,
    header_sent: bool,
    source_exhausted: bool,
}

impl CopyOut {
    /// Encodes the rows of `source`. Fails if FORCE_QUOTE names a column that they lack, or one twice.
    pub(crate) fn new(
        source: Box<dyn RowSource>,
        columns: Arc<[OutputColumn]>,
        options: CopyOptions,
        eval: Arc<dyn EvalContext>,
    ) -> Result<Self, SqlError> {
        for (_, names) in options.forced() {
            for (i, name) in names.iter().enumerate() {
                if !columns.iter().any(|column| *column.name == **name) {
                    let message = format!("column \"{name}\" does not exist");
                    return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
                }
                if names.iter().take(i).any(|earlier| earlier == name) {
                    let message = format!("column \"{name}\" specified more than once");
                    return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
                }
            }
        }
        Ok(Self {
            pending: Vec::new().into_iter(),
            source,
            columns,
            options,
            eval,
            count: 0,
            header_sent: false,
            source_exhausted: false,
        })
    }
}

impl CopyOut {
    /// The header, unless it was taken before. That of the binary format must start the message of the first row,
    /// as psycopg expects.
    fn take_header(&mut self) -> Option<Vec<u8>> {
        match self.options.format {
            _ if std::mem::replace(&mut self.header_sent, true) => None,
            CopyFormat::Binary => {
                let mut header = SIGNATURE.to_vec();
                // The flags and the length of the header extension, four bytes each.
                header.extend_from_slice(&[0; 8]);
                Some(header)
            }
            _ if self.options.header == Header::No => None,
            format => {
                let mut line = Vec::new();
                for (i, column) in self.columns.iter().enumerate() {
                    if i > 0 {
                        line.push(self.options.delimiter);
                    }
                    if format == CopyFormat::Csv {
                        let is_only_column = self.columns.len() == 1;
                        csv_field(
                            &column.name,
                            &self.options,
                            false,
                            is_only_column,
                            &mut line,
                        );
                    } else {
                        text_field(&column.name, &self.options, &mut line);
                    }
                }
                line.push(b'\n');
                Some(line)
            }
        }
    }

    /// A line in the encoding of the option ENCODING.
    fn converted(&self, line: Vec<u8>) -> Result<Vec<u8>, SqlError> {
        match self.options.encoding {
            Some(encoding) => Ok(encoding
                .encode(&String::from_utf8_lossy(&line))?
                .into_owned()),
            None => Ok(line),
        }
    }

    /// Encodes one row. `text` is a buffer that is reused for the text form of each value.
    fn row(&self, row: &[Datum], text: &mut String) -> Result<Vec<u8>, SqlError> {
        let _reservation = memory_limit::reserve(row.iter().map(Datum::estimated_memory).sum())?;
        let mut line = Vec::with_capacity(16 * row.len());
        if self.options.format == CopyFormat::Binary {
            let count = i16::try_from(row.len()).map_err(SqlError::internal)?;
            line.extend_from_slice(&count.to_be_bytes());
            let mut bytes = Vec::new();
            for (value, column) in row.iter().zip(self.columns.iter()) {
                if value.is_null() {
                    line.extend_from_slice(&(-1_i32).to_be_bytes());
                    continue;
                }
                bytes.clear();
                // A copy of a stored column must outlast an alias.
                match column.origin.is_some_and(|(_, attnum)| attnum > 0) {
                    true => io::send(value, column.ty.oid, self.eval.types(), &mut bytes),
                    false => io::wire_binary(
                        value,
                        PgType::new(column.ty.oid),
                        self.eval.types(),
                        &mut bytes,
                    ),
                }
                let length = i32::try_from(bytes.len()).map_err(|_| {
                    SqlError::new(
                        SqlState::PROGRAM_LIMIT_EXCEEDED,
                        "a value is too long for COPY",
                    )
                })?;
                line.extend_from_slice(&length.to_be_bytes());
                line.extend_from_slice(&bytes);
            }
            return Ok(line);
        }
        let csv = self.options.format == CopyFormat::Csv;
        for (i, (value, column)) in row.iter().zip(self.columns.iter()).enumerate() {
            if i > 0 {
                line.push(self.options.delimiter);
            }
            if value.is_null() {
                line.extend_from_slice(self.options.null.as_bytes());
                continue;
            }
            text.clear();
            io::output(value, column.ty, self.eval.as_ref(), text);
            if csv {
                let force = self.options.force_quote.has(&column.name);
                csv_field(text, &self.options, force, row.len() == 1, &mut line);
            } else {
                text_field(text, &self.options, &mut line);
            }
        }
        line.push(b'\n');
        Ok(line)
    }
}

impl CopySource for CopyOut {
    /// The number of columns, and whether the format is binary.
    fn shape(&self) -> (usize, bool) {
        (
            self.columns.len(),
            self.options.format == CopyFormat::Binary,
        )
    }

    fn next(&mut self) -> BoxFuture<'_, Result<Option<Vec<Vec<u8>>>, SqlError>> {
        Box::pin(async {
            if self.options.format != CopyFormat::Binary
                && let Some(first) = self.take_header()
            {
                return Ok(Some(vec![self.converted(first)?]));
            }
            if self.source_exhausted {
                return Ok(None);
            }
            self.eval.check_cancelled()?;
            if self.pending.len() == 0 {
                let Some(batch) = self.source.next().await? else {
                    self.source_exhausted = true;
                    let mut trailer = self.take_header().unwrap_or_default();
                    trailer.extend((-1_i16).to_be_bytes());
                    let binary = self.options.format == CopyFormat::Binary;
                    return Ok(binary.then(|| vec![trailer]));
                };
                self.pending = rows_of(batch, &self.columns).into_iter();
            }
            let count = next_batch_length(self.pending.as_slice(), BATCH_ROWS);
            let rows: Vec<_> = self.pending.by_ref().take(count).collect();
            let mut text = String::new();
            self.count += rows.len() as u64;
            let messages = rows
                .iter()
                .map(|row| self.converted(self.row(row, &mut text)?));
            let mut messages = messages.collect::<Result<Vec<_>, _>>()?;
            if let Some(first) = messages.first_mut()
                && let Some(header) = self.take_header()
            {
                first.splice(..0, header);
            }
            Ok(Some(messages))
        })
    }

    fn tag(&self) -> String {
        format!("COPY {}", self.count)
    }
}
