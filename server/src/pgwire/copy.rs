//! COPY FROM STDIN and COPY TO STDOUT, streamed in both directions.

use pgwire::messages::PgWireFrontendMessage as Frontend;
use pgwire::messages::copy::{CopyData, CopyDone, CopyInResponse, CopyOutResponse};
use pontoon_sql::result::{CopySink, CopySource};
use pontoon_sql::{SqlError, SqlState};

use super::connection::Connection;
use super::io::{Stream, WaitOutcome};
use super::out;

impl<S: Stream> Connection<S> {
    fn check_copy_client(&self) -> Result<(), SqlError> {
        match self.console_rows_max {
            None => Ok(()),
            Some(_) => Err(SqlError::unsupported("COPY in the console")
                .with_hint("Use pontoon import or pontoon export.")),
        }
    }

    /// Feeds the sink until the client ends the data; returns the command tag.
    pub(crate) async fn copy_in(
        &mut self,
        mut sink: Box<dyn CopySink>,
    ) -> Result<String, SqlError> {
        self.check_copy_client()?;
        let (columns, binary) = sink.shape();
        out::copy_response(&mut self.io.out, CopyInResponse::new, columns, binary);
        self.io.flush().await;
        let encoding = self.session.client_encoding();
        loop {
            let mut frame = match self.io.take_frame()? {
                Some(frame) => frame,
                None => match self.io.wait().await {
                    WaitOutcome::Input | WaitOutcome::Notified => continue,
                    WaitOutcome::Closed | WaitOutcome::Shutdown => {
                        return Err(SqlError::new(
                            SqlState::CONNECTION_FAILURE,
                            "unexpected EOF on client connection with an open transaction",
                        ));
                    }
                },
            };
            let kind = frame.kind;
            // As in PostgreSQL, the body of these messages is not read during COPY.
            if matches!(kind, b'c' | b'H' | b'S') {
                frame.body.clear();
            }
            let unexpected = || {
                SqlError::new(
                    SqlState::PROTOCOL_VIOLATION,
                    format!("unexpected message type 0x{kind:02X} during COPY from stdin"),
                )
            };
            let message = frame.decode(encoding);
            match message.map_err(|e| {
                if matches!(kind, b'd' | b'f') {
                    e
                } else {
                    unexpected()
                }
            })? {
                Frontend::CopyData(piece) => {
                    let Self { io, cancel, .. } = self;
                    io.run_cancellable(cancel, sink.data(&piece.data)).await?;
                }
                Frontend::CopyDone(_) => {
                    let Self { io, cancel, .. } = self;
                    let tag = io.run_cancellable(cancel, sink.done()).await?;
                    self.session.end_copy();
                    return Ok(tag);
                }
                Frontend::CopyFail(reason) => {
                    return Err(SqlError::new(
                        SqlState::QUERY_CANCELED,
                        format!("COPY from stdin failed: {}", reason.message),
                    ));
                }
                // Sent ahead by clients that do not wait for the answer to Execute.
                Frontend::Flush(_) | Frontend::Sync(_) => {}
                _ => return Err(unexpected()),
            }
        }
    }

    /// Sends all the data; returns the command tag.
    pub(crate) async fn copy_out(
        &mut self,
        mut source: Box<dyn CopySource>,
    ) -> Result<String, SqlError> {
        self.check_copy_client()?;
        let (columns, binary) = source.shape();
        out::copy_response(&mut self.io.out, CopyOutResponse::new, columns, binary);
        loop {
            let lines = {
                let Self { io, cancel, .. } = self;
                io.run_cancellable(cancel, source.next()).await?
            };
            let Some(lines) = lines else { break };
            for line in lines {
                out::try_send(&mut self.io.out, &CopyData::new(line.into()))?;
                self.io.flush_if_large().await;
            }
            if self.io.closed {
                return Err(SqlError::new(
                    SqlState::CONNECTION_FAILURE,
                    "connection to client lost",
                ));
            }
        }
        out::send(&mut self.io.out, &CopyDone::new());
        Ok(source.tag())
    }
}
