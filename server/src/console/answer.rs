//! Reads the output of a local session into the JSON of `/sql`.
//!
//! Rows are written as text while they arrive, and what exceeds a limit is read and dropped. So the memory of a
//! request does not depend on its result, and a limit never interrupts a statement that writes.

use std::fmt::Write;
use std::io;
use std::time::Instant;

use pgwire::messages::data::RowDescription;
use pgwire::messages::response::ErrorResponse;
use pgwire::messages::{DecodeContext, Message};
use pontoon_client::{Column, ServerError, messages};
use pontoon_sql::SqlState;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::error::{ApiError, error_json};
use crate::pgwire::local::LocalClient;

/// The longest value; the rest of one is cut off.
const CELL_BYTES_MAX: u64 = 64 << 10;
/// The JSON of all results; further rows are left out.
const ANSWER_BYTES_MAX: usize = 32 << 20;
/// The part of a message other than a row that is read.
const MESSAGE_BYTES_MAX: u64 = 256 << 10;
/// The text of all notices; further ones are left out.
const NOTICE_BYTES_MAX: usize = 1 << 20;
/// The results of one request; further ones are left out.
const RESULTS_MAX: usize = 1_000;

/// The result of the statement that is being read.
#[derive(Default)]
struct OpenResult {
    columns: Option<Vec<Column>>,
    /// JSON arrays, separated by commas.
    rows: String,
    row_count: usize,
    is_truncated: bool,
    cut_cells: Vec<[usize; 2]>,
}

/// What a session has answered to one request.
#[derive(Default)]
pub(super) struct SqlAnswer {
    /// JSON objects.
    results: Vec<String>,
    result_bytes: usize,
    open: OpenResult,
    notices: Vec<Value>,
    notice_bytes: usize,
    /// Results or notices are left out.
    is_incomplete: bool,
    pub(super) error: Option<ServerError>,
    is_in_transaction: bool,
    duration_ms: f64,
}

fn ended() -> ServerError {
    ServerError {
        code: SqlState::ADMIN_SHUTDOWN.code().to_owned(),
        message: "the session has ended".to_owned(),
        ..ServerError::default()
    }
}

fn decoded<M: Message>(body: &[u8]) -> Option<M> {
    M::decode_body(&mut body.into(), body.len() + 4, &DecodeContext::default()).ok()
}

/// An error or a notice, which have one layout. The zero bytes end a body that was cut off.
fn server_error(body: &[u8]) -> ServerError {
    let error = decoded::<ErrorResponse>(&[body, &[0, 0]].concat());
    ServerError::of_fields(error.map(|own| own.fields).unwrap_or_default())
}

/// Runs statements of this program without their results; returns their error.
pub(super) async fn run(session: &mut LocalClient, sql: &str) -> Option<ServerError> {
    match messages::query(sql) {
        Ok(request) => exchange(session, &request, 0).await.error,
        Err(_) => Some(ended()),
    }
}

/// Waits for the start of the session.
pub(super) async fn await_ready(session: &mut LocalClient) -> Result<(), ApiError> {
    let answer = exchange(session, &[], 0).await;
    answer
        .error
        .map_or(Ok(()), |error| Err(ApiError::of_session(error)))
}

/// Sends `messages`, and reads up to ReadyForQuery. A result keeps at most `rows_max`.
pub(super) async fn exchange(
    session: &mut LocalClient,
    messages: &[u8],
    rows_max: usize,
) -> SqlAnswer {
    let (mut answer, began) = (SqlAnswer::default(), Instant::now());
    let (mut reader, mut writer) = tokio::io::split(&mut session.pipe);
    // The session may answer one message before it reads the next, and the pipe is small.
    let (_, read) = tokio::join!(
        writer.write_all(messages),
        answer.read(&mut reader, rows_max)
    );
    if read.is_err() {
        answer.error.get_or_insert_with(ended);
    }
    answer.duration_ms = began.elapsed().as_secs_f64() * 1e3;
    answer
}

/// Ends the session, which rolls back its open transaction.
pub(super) async fn close(mut session: LocalClient) {
    // An error means that it has ended already.
    let _ = session.pipe.write_all(&messages::terminate()).await;
    let _ = tokio::io::copy(&mut session.pipe, &mut tokio::io::sink()).await;
}

trait Pipe: AsyncReadExt + Unpin {}
impl<T: AsyncReadExt + Unpin> Pipe for T {}

/// Reads `length` bytes, and returns the first `kept_max` of them.
async fn read_prefix(pipe: &mut impl Pipe, length: u64, kept_max: u64) -> io::Result<Vec<u8>> {
    let kept = length.min(kept_max);
    let mut bytes = vec![0; usize::try_from(kept).map_err(io::Error::other)?];
    pipe.read_exact(&mut bytes).await?;
    if length > kept {
        tokio::io::copy(&mut pipe.take(length - kept), &mut tokio::io::sink()).await?;
    }
    Ok(bytes)
}

impl SqlAnswer {
    async fn read(&mut self, pipe: &mut impl Pipe, rows_max: usize) -> io::Result<()> {
        loop {
            let kind = pipe.read_u8().await?;
            let length = u64::from(pipe.read_u32().await?.saturating_sub(4));
            if kind == b'D' && !self.open.is_truncated && self.open.row_count < rows_max {
                self.read_row(pipe).await?;
                continue;
            }
            let body = read_prefix(
                pipe,
                length,
                if kind == b'D' { 0 } else { MESSAGE_BYTES_MAX },
            )
            .await?;
            match kind {
                b'D' => self.open.is_truncated = true,
                b'T' => self.open.columns = decoded::<RowDescription>(&body).map(messages::columns),
                b'C' => self.end_result(String::from_utf8_lossy(&body).trim_end_matches('\0')),
                // PortalSuspended.
                b's' => self.end_result(""),
                b'E' => drop(self.error.get_or_insert_with(|| server_error(&body))),
                b'N' => self.add_notice(&body),
                b'Z' => {
                    self.is_in_transaction = body != b"I";
                    return Ok(());
                }
                _ => {}
            }
        }
    }

    async fn read_row(&mut self, pipe: &mut impl Pipe) -> io::Result<()> {
        let room = ANSWER_BYTES_MAX.saturating_sub(self.result_bytes);
        let open = &mut self.open;
        let (start, cut_before) = (open.rows.len(), open.cut_cells.len());
        open.rows
            .push_str(if open.row_count == 0 { "[" } else { ",[" });
        for column in 0..usize::from(pipe.read_u16().await?) {
            let value = match u64::try_from(pipe.read_i32().await?) {
                Err(_) => Value::Null,
                Ok(length) => {
                    let kept_max = if open.rows.len() < room {
                        CELL_BYTES_MAX
                    } else {
                        0
                    };
                    let bytes = read_prefix(pipe, length, kept_max).await?;
                    let text = String::from_utf8_lossy(&bytes);
                    if length <= kept_max {
                        text.into()
                    } else {
                        open.cut_cells.push([open.row_count, column]);
                        // The cut may fall within a character.
                        text.trim_end_matches(char::REPLACEMENT_CHARACTER).into()
                    }
                }
            };
            // Writing to a string cannot fail.
            let _ = write!(open.rows, "{}{value}", if column == 0 { "" } else { "," });
        }
        open.rows.push(']');
        if open.rows.len() < room {
            open.row_count += 1;
        } else {
            open.rows.truncate(start);
            open.cut_cells.truncate(cut_before);
            open.is_truncated = true;
        }
        Ok(())
    }

    fn end_result(&mut self, tag: &str) {
        let result = std::mem::take(&mut self.open);
        // The session has stopped such a query early, so its count means nothing.
        let tag = match result.is_truncated && tag.starts_with("SELECT ") {
            true => format!("SELECT {}", result.row_count),
            false => tag.to_owned(),
        };
        let column = |column: Column| json!({"name": column.name, "type_oid": column.type_oid});
        let columns = json!(
            result
                .columns
                .map(|all| Vec::from_iter(all.into_iter().map(column)))
        );
        let text = format!(
            r#"{{"columns":{columns},"rows":[{}],"tag":{},"is_truncated":{},"cut_cells":{}}}"#,
            result.rows,
            json!(tag),
            result.is_truncated,
            json!(result.cut_cells),
        );
        if self.results.len() < RESULTS_MAX {
            self.result_bytes += text.len();
            self.results.push(text);
        } else {
            self.is_incomplete = true;
        }
    }

    fn add_notice(&mut self, body: &[u8]) {
        self.notice_bytes = self.notice_bytes.saturating_add(body.len());
        if self.notice_bytes > NOTICE_BYTES_MAX {
            self.is_incomplete = true;
            return;
        }
        let notice = server_error(body);
        self.notices
            .push(json!({"severity": notice.severity, "message": notice.message}));
    }

    pub(super) fn into_json(mut self) -> String {
        if self.is_incomplete {
            let message = "the response leaves out further results or notices";
            self.notices
                .push(json!({"severity": "WARNING", "message": message}));
        }
        format!(
            r#"{{"results":[{}],"notices":{},"error":{},"is_rolled_back":{},"duration_ms":{:.3}}}"#,
            self.results.join(","),
            json!(self.notices),
            json!(self.error.as_ref().map(error_json)),
            self.is_in_transaction,
            self.duration_ms,
        )
    }
}
