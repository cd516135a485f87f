//! [`Connection`]: a session past its login.
//!
//! A request ends at ReadyForQuery, or marks the session dead. Nothing here retries or has a time limit. Of COPY,
//! one message is in memory at a time; a caller that abandons one drops the session, and the server rolls back.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use pgwire::messages::copy::{CopyData, CopyDone, CopyFail};
use pgwire::messages::{DecodeContext, PgWireBackendMessage as Backend};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use crate::error::{ServerError, WireError};
use crate::messages::{self, Column, Outcome, encoded};

/// The longest message of a server: PostgreSQL's own limit. Memory grows only with the bytes that arrive.
const MESSAGE_BYTES_MAX: usize = 1 << 30;
/// The room for one read.
const READ_BYTES: usize = 64 << 10;
/// How much a server may send unasked while it does not read.
const READ_AHEAD_BYTES_MAX: usize = 16 << 20;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send + Sync {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Stream for T {}

/// One open session.
///
/// Cancellation: only the future of [`Self::read_copy`] may be dropped if the session is used again.
pub struct Connection {
    stream: Box<dyn Stream>,
    input: BytesMut,
    /// The first error of the request in progress.
    failure: Option<ServerError>,
    /// The client has a side of the COPY to end.
    is_copying_in: bool,
    pub(crate) is_dead: bool,
    pub(crate) on_notice: Option<fn(&ServerError)>,
    /// The limit of one message, and of the rows of one request.
    pub(crate) answer_bytes_max: usize,
}

pub(crate) fn unexpected() -> WireError {
    WireError::Protocol("a message is out of place".to_owned())
}

impl Connection {
    pub(crate) fn new(stream: Box<dyn Stream>) -> Self {
        Self {
            stream,
            input: BytesMut::new(),
            failure: None,
            is_copying_in: false,
            is_dead: false,
            on_notice: None,
            answer_bytes_max: usize::MAX,
        }
    }

    /// Limits each further message, and the rows of each further request together.
    pub fn limit_answers(&mut self, bytes_max: usize) {
        self.answer_bytes_max = bytes_max;
    }

    /// Runs a string of statements with the simple protocol; one outcome for each.
    ///
    /// # Errors
    /// The first error of the server, after which the session is ready again; others leave it dead.
    pub async fn query_all(&mut self, sql: &str) -> Result<Vec<Outcome>, WireError> {
        self.send(messages::query(sql)?).await?;
        self.collect().await
    }

    /// Runs one statement with the extended protocol. Fails as [`Self::query_all`], like all that follow.
    pub async fn extended(
        &mut self,
        sql: &str,
        parameters: &[Option<&str>],
    ) -> Result<Outcome, WireError> {
        self.send(messages::extended(sql, parameters, 0)?).await?;
        Ok(self.collect().await?.pop().unwrap_or_default())
    }

    /// The result columns of one statement, which does not run.
    pub async fn describe(&mut self, sql: &str) -> Result<Vec<Column>, WireError> {
        self.send(messages::describe(sql)?).await?;
        let outcome = self.collect().await?.pop();
        Ok(outcome.and_then(|own| own.columns).unwrap_or_default())
    }

    /// Starts `COPY FROM STDIN`, `COPY TO STDOUT` or `START_REPLICATION`.
    pub async fn begin_copy(&mut self, sql: &str) -> Result<(), WireError> {
        self.send(messages::query(sql)?).await?;
        match self.receive().await? {
            Backend::CopyOutResponse(_) => {}
            Backend::CopyInResponse(_) | Backend::CopyBothResponse(_) => self.is_copying_in = true,
            Backend::ReadyForQuery(_) => return Err(self.request_failure()),
            _ => return Err(self.fatal(unexpected())),
        }
        Ok(())
    }

    /// Sends a piece of COPY data. The server's error may concern an earlier piece, and ends the COPY.
    pub async fn write_copy(&mut self, data: Bytes) -> Result<(), WireError> {
        self.send(encoded(&CopyData::new(data))?).await?;
        self.take_remarks()?;
        match self.failure {
            Some(_) => self.collect().await.map(drop),
            None => Ok(()),
        }
    }

    /// Ends the data, and waits for the result of the COPY.
    pub async fn end_copy(&mut self) -> Result<Outcome, WireError> {
        self.send(encoded(&CopyDone::new())?).await?;
        Ok(self.collect().await?.pop().unwrap_or_default())
    }

    /// The next message of the server's COPY data; `None` once the statement has succeeded. After the end of a
    /// stream in both directions the session is dead.
    pub async fn read_copy(&mut self) -> Result<Option<Bytes>, WireError> {
        loop {
            match self.receive().await? {
                Backend::CopyData(piece) => return Ok(Some(piece.data)),
                Backend::CopyDone(_) | Backend::CommandComplete(_) if self.is_copying_in => {
                    self.is_dead = true;
                    return Ok(None);
                }
                Backend::CopyDone(_) | Backend::CommandComplete(_) => {}
                Backend::ReadyForQuery(_) if self.failure.is_none() => return Ok(None),
                Backend::ReadyForQuery(_) => return Err(self.request_failure()),
                _ => return Err(self.fatal(unexpected())),
            }
        }
    }

    /// Reads the results of a request, up to ReadyForQuery.
    async fn collect(&mut self) -> Result<Vec<Outcome>, WireError> {
        let (mut outcomes, mut open, mut bytes) = (Vec::new(), Outcome::default(), 0_usize);
        loop {
            match self.receive().await? {
                Backend::RowDescription(description) => {
                    open.columns = Some(messages::columns(description))
                }
                Backend::DataRow(row) => {
                    bytes += row.data.len()
                        + size_of::<Option<String>>()
                            * (1 + usize::from(row.field_count.cast_unsigned()));
                    open.rows
                        .push(messages::values(&row).map_err(|error| self.fatal(error))?);
                }
                Backend::CommandComplete(done) => {
                    let width = open
                        .columns
                        .iter()
                        .flatten()
                        .map(|column| size_of::<Column>() + column.name.len());
                    bytes += size_of::<Outcome>() + done.tag.len() + width.sum::<usize>();
                    outcomes.push(Outcome {
                        tag: done.tag,
                        ..std::mem::take(&mut open)
                    });
                }
                Backend::CopyInResponse(_) => {
                    self.send(encoded(&CopyFail::new("no data".to_owned()))?)
                        .await?
                }
                Backend::ReadyForQuery(_) if self.failure.is_some() => {
                    return Err(self.request_failure());
                }
                Backend::ReadyForQuery(_) => {
                    // A description has no tag.
                    outcomes.extend(open.columns.is_some().then_some(open));
                    return Ok(outcomes);
                }
                _ => {}
            }
            if bytes > self.answer_bytes_max {
                return Err(self.too_long(self.answer_bytes_max));
            }
        }
    }

    fn request_failure(&mut self) -> WireError {
        self.failure.take().map_or_else(unexpected, WireError::from)
    }

    /// Marks the session dead. An error that the server has sent before tells more than the one that follows it.
    fn fatal(&mut self, error: WireError) -> WireError {
        self.is_dead = true;
        self.failure.take().map_or(error, WireError::from)
    }

    fn too_long(&mut self, bytes_max: usize) -> WireError {
        self.fatal(WireError::Protocol(format!(
            "an answer is longer than {bytes_max} bytes"
        )))
    }

    /// The next message that is neither an error, which ends with its request, nor sent unasked.
    pub(crate) async fn receive(&mut self) -> Result<Backend, WireError> {
        loop {
            if self.take_remarks()?
                && let Some(message) = self.decode()?
            {
                self.is_copying_in &= !matches!(message, Backend::ReadyForQuery(_));
                return Ok(message);
            }
            let read = poll_fn(|cx| self.poll_input(cx)).await;
            read.map_err(|error| self.fatal(error.into()))?;
        }
    }

    /// Handles the errors, notices and notifications at the start of the input. True if another kind is next.
    fn take_remarks(&mut self) -> Result<bool, WireError> {
        while let Some(b'E' | b'N' | b'S' | b'A') = self.input.first() {
            match self.decode()? {
                Some(Backend::ErrorResponse(error)) => {
                    self.failure
                        .get_or_insert_with(|| ServerError::of_fields(error.fields));
                }
                Some(Backend::NoticeResponse(notice)) => {
                    if let Some(report) = self.on_notice {
                        report(&ServerError::of_fields(notice.fields));
                    }
                }
                Some(_) => {}
                None => return Ok(false),
            }
        }
        Ok(true)
    }

    fn decode(&mut self) -> Result<Option<Backend>, WireError> {
        let length = self
            .input
            .get(1..)
            .and_then(|mut rest| rest.try_get_u32().ok());
        let bytes_max = self.answer_bytes_max.min(MESSAGE_BYTES_MAX);
        if length.is_some_and(|length| length as usize > bytes_max) {
            return Err(self.too_long(bytes_max));
        }
        let message = Backend::decode(&mut self.input, &DecodeContext::default());
        message.map_err(|error| self.fatal(error.into()))
    }

    fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.input.capacity() - self.input.len() < READ_BYTES / 8 {
            self.input.reserve(READ_BYTES);
        }
        Poll::Ready(
            match ready!(pin!(self.stream.read_buf(&mut self.input)).poll(cx))? {
                0 => Err(io::ErrorKind::UnexpectedEof.into()),
                _ => Ok(()),
            },
        )
    }

    /// Sends all bytes. It reads meanwhile, since a server that waits to send its notices takes no data.
    pub(crate) async fn send(&mut self, mut bytes: BytesMut) -> Result<(), WireError> {
        if self.is_dead {
            return Err(WireError::Closed);
        }
        poll_fn(|cx| {
            while self.input.len() < READ_AHEAD_BYTES_MAX
                && let Poll::Ready(read) = self.poll_input(cx)
            {
                read.map_err(|error| self.fatal(error.into()))?;
                self.take_remarks()?;
            }
            self.poll_output(cx, &mut bytes)
                .map_err(|error| self.fatal(error.into()))
        })
        .await
    }

    fn poll_output(&mut self, cx: &mut Context<'_>, bytes: &mut BytesMut) -> Poll<io::Result<()>> {
        while !bytes.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => bytes.advance(count),
            }
        }
        Pin::new(&mut self.stream).poll_flush(cx)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // The server notices a closed socket too, so one attempt is enough.
        if !self.is_dead {
            let mut cx = Context::from_waker(std::task::Waker::noop());
            let _ = self.poll_output(&mut cx, &mut messages::terminate());
        }
    }
}

#[cfg(test)]
mod tests {
    use pgwire::messages::Message;
    use pgwire::messages::copy::CopyInResponse;
    use pgwire::messages::data::DataRow;
    use pgwire::messages::response::{
        CommandComplete, ErrorResponse, NoticeResponse, ReadyForQuery, TransactionStatus,
    };
    use tokio::io::{AsyncWriteExt, DuplexStream};

    use super::*;

    fn pair() -> (Connection, DuplexStream) {
        let (client, server) = tokio::io::duplex(1024);
        (Connection::new(Box::new(client)), server)
    }

    async fn say(server: &mut DuplexStream, message: &impl Message) -> io::Result<()> {
        server.write_all(&encoded(message).unwrap()).await
    }

    #[tokio::test]
    async fn copy_goes_on_while_the_server_waits_to_send_notices() {
        let (mut client, mut server) = pair();
        let serving = async {
            say(&mut server, &CopyInResponse::new(0, 0, Vec::new()))
                .await
                .unwrap();
            for _ in 0..100 {
                say(
                    &mut server,
                    &NoticeResponse::new(vec![(b'M', "n".repeat(100))]),
                )
                .await
                .unwrap();
            }
            server
                .read_exact(&mut vec![0; 10 + 10_005 + 5])
                .await
                .unwrap();
            say(&mut server, &CommandComplete::new("COPY 1".to_owned()))
                .await
                .unwrap();
            say(&mut server, &ReadyForQuery::new(TransactionStatus::Idle))
                .await
                .unwrap();
        };
        let copying = async {
            client.begin_copy("COPY").await.unwrap();
            client.write_copy(vec![b'1'; 10_000].into()).await.unwrap();
            client.end_copy().await.unwrap().affected()
        };
        assert_eq!(tokio::join!(copying, serving).0, 1);
    }

    #[tokio::test]
    async fn the_last_error_of_a_server_tells_why_it_has_gone() {
        let (mut client, mut server) = pair();
        say(
            &mut server,
            &ErrorResponse::new(vec![(b'C', "57P01".to_owned())]),
        )
        .await
        .unwrap();
        drop(server);
        assert_eq!(
            client.query_all("SELECT").await.unwrap_err().code(),
            Some("57P01")
        );
        assert!(client.is_dead);
    }

    #[tokio::test]
    async fn an_endless_answer_ends_the_session() {
        let (mut client, mut server) = pair();
        client.limit_answers(10_000);
        tokio::spawn(async move {
            while say(&mut server, &DataRow::new(BytesMut::new(), 0))
                .await
                .is_ok()
            {}
        });
        let error = client.query_all("SELECT").await.unwrap_err();
        assert!(
            error.to_string().contains("longer than 10000 bytes"),
            "{error}"
        );
    }
}
