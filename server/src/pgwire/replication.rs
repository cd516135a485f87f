//! The commands of a replication connection, and the COPY in both directions that carries a slot's changes.

use std::time::Duration;

use pgwire::messages::PgWireFrontendMessage as Frontend;
use pgwire::messages::copy::{CopyBothResponse, CopyData, CopyDone};
use pontoon_replication::{ChangeSender, CommandAnswer};
use pontoon_sql::result::Outcome;
use pontoon_sql::{SqlError, SqlState};

use super::connection::Connection;
use super::io::{FLUSH_BYTES, Stream};
use super::out;

/// While a consumer takes no data, its slot and its silence are checked this often.
const STALL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a consumer that gets an error has to read what was sent before.
const LAST_WORDS_TIME_MAX: Duration = Duration::from_secs(5);

impl<S: Stream> Connection<S> {
    /// Runs a replication command up to its outcome; `None` if the text is SQL, or the connection an ordinary one.
    pub(crate) async fn replication_command(
        &mut self,
        text: &str,
    ) -> Result<Option<Outcome>, SqlError> {
        let Self {
            io,
            session,
            cancel,
            walsender,
            ..
        } = self;
        let Some(running) = walsender.as_mut().and_then(|own| own.run(session, text)) else {
            return Ok(None);
        };
        let mut sender = match io.run_cancellable(cancel, running).await? {
            CommandAnswer::Done(outcome) => return Ok(Some(outcome)),
            CommandAnswer::Stream(sender) => sender,
        };
        out::copy_response(&mut self.io.out, CopyBothResponse::new, 0, false);
        let ended = self.stream_changes(&mut sender).await;
        // The feedback of a consumer that has gone at once after sending it.
        drop(self.take_feedback(&mut sender));
        sender.finish().await;
        self.io.end_exchange(LAST_WORDS_TIME_MAX).await;
        ended?;
        out::send(&mut self.io.out, &CopyDone::new());
        out::complete(&mut self.io.out, "COPY 0");
        Ok(Some(Outcome::Done("START_REPLICATION".into())))
    }

    /// Sends changes until the consumer ends the COPY.
    async fn stream_changes(&mut self, sender: &mut ChangeSender) -> Result<(), SqlError> {
        loop {
            self.io.exchange(STALL_INTERVAL).await;
            if self.take_feedback(sender)? {
                return Ok(());
            }
            if self.io.closed || self.io.must_end() {
                return Err(SqlError::new(
                    SqlState::CONNECTION_FAILURE,
                    "connection to client lost",
                ));
            }
            let Self { io, cancel, .. } = self;
            let has_room = io.out.len() < FLUSH_BYTES;
            for message in io
                .run_cancellable(cancel, sender.next_messages(has_room))
                .await?
            {
                out::try_send(&mut io.out, &CopyData::new(message))?;
            }
        }
    }

    /// Passes on the consumer's messages, up to the first of another kind. True if that ends the COPY.
    fn take_feedback(&mut self, sender: &mut ChangeSender) -> Result<bool, SqlError> {
        while let Some(b'd' | b'c' | b'X' | b'H') = self.io.input.first() {
            let Some(mut frame) = self.io.take_frame()? else {
                return Ok(false);
            };
            match frame.decode(None)? {
                Frontend::CopyData(message) => sender.receive(&message.data)?,
                Frontend::CopyDone(_) => return Ok(true),
                Frontend::Terminate(_) => self.io.closed = true,
                _ => {}
            }
        }
        match self.io.input.first() {
            Some(kind) => {
                let message = format!("invalid standby message type \"{}\"", kind.escape_ascii());
                Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, message))
            }
            None => Ok(false),
        }
    }
}
