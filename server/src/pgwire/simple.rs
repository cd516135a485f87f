//! The simple protocol: a string of statements in, all their results out. The extended protocol shares the
//! functions that send rows and build command tags.
//!
//! Outside a transaction block, the string is one implicit transaction. It ends after the rows of the last
//! statement and before its CommandComplete, so that a failed commit is never announced as success.

use std::time::Instant;

use pgwire::messages::response::EmptyQueryResponse;
use pontoon_sql::SqlError;
use pontoon_sql::result::{Format, Outcome, ResultStream, RowsTag};
use pontoon_sql::session::Parsed;

use super::connection::Connection;
use super::io::{FLUSH_BYTES, Stream};
use super::out;
use super::rows::RowEncoder;

/// The end of a statement's answer.
enum Completion {
    /// CommandComplete with this tag.
    Tag(String),
    /// EmptyQueryResponse.
    Empty,
}

impl Completion {
    fn rows(&self) -> u64 {
        match self {
            Self::Tag(tag) => rows_in(tag),
            Self::Empty => 0,
        }
    }
}

impl<S: Stream> Connection<S> {
    /// Runs the string; the caller sends ReadyForQuery.
    pub(crate) async fn query(&mut self, sql: &str) {
        if let Err(e) = self.query_inner(sql).await {
            self.report(e);
        }
    }

    async fn query_inner(&mut self, sql: &str) -> Result<(), SqlError> {
        self.unnamed = None;
        self.session.close_statement("");
        self.session.admit_text(sql).await?;
        if self.walsender.is_some()
            && let Some(outcome) = Box::pin(self.replication_command(sql)).await?
        {
            if let Completion::Tag(tag) = Box::pin(self.answer(outcome, Format::Text)).await? {
                out::complete(&mut self.io.out, tag);
            }
            return Ok(());
        }
        let statements = self.session.split(sql)?;
        if statements.is_empty() {
            self.session.finish().await?;
            out::send(&mut self.io.out, &EmptyQueryResponse::new());
            return Ok(());
        }
        for (i, statement) in statements.iter().enumerate() {
            let last = i + 1 == statements.len();
            if self.io.closed {
                return Err(connection_lost());
            }
            let began = Instant::now();
            let completion = self.statement(statement, last).await;
            self.note_end(began, completion.as_ref().ok().map(Completion::rows));
            let completion = completion?;
            self.write_notices_and_parameters();
            match completion {
                Completion::Tag(tag) => out::complete(&mut self.io.out, tag),
                Completion::Empty => out::send(&mut self.io.out, &EmptyQueryResponse::new()),
            }
        }
        Ok(())
    }

    /// Runs one statement of the string and sends its rows; the last one commits an implicit transaction.
    async fn statement(&mut self, statement: &Parsed, last: bool) -> Result<Completion, SqlError> {
        self.metrics.statements.add();
        let outcome = {
            let Self {
                io,
                session,
                cancel,
                ..
            } = self;
            io.run_cancellable(cancel, session.run(statement, last))
                .await?
        };
        let completion = self
            .answer(outcome, self.session.simple_format(statement))
            .await?;
        if last {
            let Self {
                io,
                session,
                cancel,
                ..
            } = self;
            io.run_cancellable(cancel, session.finish()).await?;
        }
        Ok(completion)
    }

    /// Sends a statement's rows or runs its COPY; returns the message that is to end the answer.
    async fn answer(&mut self, outcome: Outcome, format: Format) -> Result<Completion, SqlError> {
        Ok(match outcome {
            Outcome::Rows {
                columns,
                source,
                tag,
            } => {
                out::row_description(&mut self.io.out, &columns, &[format]);
                let mut encoder =
                    RowEncoder::new(&columns, &[format], self.session.output_context());
                let is_select = matches!(tag, RowsTag::Counted("SELECT"));
                let rows_max = self.console_rows_max.filter(|_| is_select);
                let mut result_stream = ResultStream::new(source, tag, None);
                let (sent, _) = self
                    .send_rows(
                        &mut result_stream,
                        &mut encoder,
                        rows_max.unwrap_or(usize::MAX),
                    )
                    .await?;
                Completion::Tag(rows_tag(&result_stream.tag, sent))
            }
            Outcome::Done(tag) => Completion::Tag(tag.to_string()),
            Outcome::Empty => Completion::Empty,
            Outcome::CopyIn(sink) => Completion::Tag(self.copy_in(sink).await?),
            Outcome::CopyOut(source) => Completion::Tag(self.copy_out(source).await?),
        })
    }

    /// Sends at most `rows_max` rows; returns their number, and whether the source ended before the limit.
    pub(crate) async fn send_rows(
        &mut self,
        result_stream: &mut ResultStream,
        encoder: &mut RowEncoder,
        rows_max: usize,
    ) -> Result<(usize, bool), SqlError> {
        let mut sent = 0;
        loop {
            let (batch, from) = match result_stream.pending.take() {
                Some(pending) => pending,
                None => {
                    let Self { io, cancel, .. } = self;
                    match io
                        .run_cancellable(cancel, result_stream.source.next())
                        .await?
                    {
                        Some(batch) => (batch, 0),
                        None => return Ok((sent, true)),
                    }
                }
            };
            let rows = batch.len();
            let mut at = from;
            while at < rows && sent < rows_max {
                let until = rows.min(at.saturating_add(rows_max - sent));
                let n = encoder.write(&batch, at..until, &mut self.io.out, FLUSH_BYTES)?;
                at += n;
                sent += n;
                result_stream.sent += n as u64;
                if self.io.out.len() >= FLUSH_BYTES {
                    self.io.flush().await;
                    if self.io.closed {
                        return Err(connection_lost());
                    }
                }
            }
            if at < rows {
                result_stream.pending = Some((batch, at));
            }
            if sent >= rows_max {
                return Ok((sent, false));
            }
        }
    }
}

fn connection_lost() -> SqlError {
    SqlError::new(
        pontoon_sql::SqlState::CONNECTION_FAILURE,
        "connection to client lost",
    )
}

/// The command tag for a result of `rows` rows.
pub(crate) fn rows_tag(tag: &RowsTag, rows: usize) -> String {
    match tag {
        RowsTag::Counted(verb) => [verb, " ", itoa::Buffer::new().format(rows)].concat(),
        RowsTag::Fixed(tag) => (*tag).to_owned(),
    }
}

/// The row count in a command tag; 0 if it has none.
pub(crate) fn rows_in(tag: &str) -> u64 {
    let count = tag.rsplit_once(' ').map(|(_, count)| count.parse());
    count.and_then(Result::ok).unwrap_or(0)
}
