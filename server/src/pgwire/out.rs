//! Builds pgwire's backend messages from the session's types, and appends them to one buffer.
//!
//! pgwire writes strings unchecked, so zero bytes are removed first. Nothing here writes to a socket.

use bytes::{BufMut, BytesMut};
use pgwire::error::PgWireError;
use pgwire::messages::Message;
use pgwire::messages::data::{
    FORMAT_CODE_BINARY, FORMAT_CODE_TEXT, FieldDescription, ParameterDescription, RowDescription,
};
use pgwire::messages::response::{
    self, CommandComplete, ErrorResponse, NoticeResponse, NotificationResponse, ReadyForQuery,
};
use pgwire::messages::startup::ParameterStatus;
use pontoon_sql::bind::tree::OutputColumn;
use pontoon_sql::error::Severity;
use pontoon_sql::result::{Format, Notification, SideMessage, TransactionStatus};
use pontoon_sql::types::Oid;
use pontoon_sql::types::registry::registry;
use pontoon_sql::{SqlError, SqlState};

/// Appends a message. Fails and appends nothing if it exceeds the 2 GiB that the protocol can carry.
pub(crate) fn try_send(out: &mut BytesMut, message: &impl Message) -> Result<(), SqlError> {
    let start = out.len();
    let mut encoded = message.encode(out);
    // pgwire stops after the type byte at limits that the protocol lacks, such as 30,000 bytes for a setting.
    if let Err(PgWireError::MessageTooLarge(_, length)) = encoded
        && let Ok(length) = i32::try_from(length)
    {
        out.put_i32(length);
        encoded = message.encode_body(out);
    }
    encoded.map_err(|cause| {
        out.truncate(start);
        SqlError::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            "message is too large to be sent",
        )
        .with_detail(cause.to_string())
    })
}

/// Appends a message, or the error of [`try_send`] in its place.
pub(crate) fn send(out: &mut BytesMut, message: &impl Message) {
    if let Err(e) = try_send(out, message) {
        error(out, &e);
    }
}

/// Fills in the length field at `at`.
pub(crate) fn close_frame(out: &mut [u8], at: usize) {
    let length = u32::try_from(out.len() - at)
        .unwrap_or(u32::MAX)
        .to_be_bytes();
    if let Some(place) = out.get_mut(at..at + 4) {
        place.copy_from_slice(&length);
    }
}

fn text(text: impl Into<String>) -> String {
    let text = text.into();
    // A zero byte would end the string for the client.
    match text.as_bytes().contains(&0) {
        true => text.replace('\0', ""),
        false => text,
    }
}

/// ReadyForQuery.
pub(crate) fn ready(out: &mut BytesMut, status: TransactionStatus) {
    let status = match status {
        TransactionStatus::Idle => response::TransactionStatus::Idle,
        TransactionStatus::InBlock => response::TransactionStatus::Transaction,
        TransactionStatus::Failed => response::TransactionStatus::Error,
    };
    send(out, &ReadyForQuery::new(status));
}

/// CommandComplete.
pub(crate) fn complete(out: &mut BytesMut, tag: impl Into<String>) {
    send(out, &CommandComplete::new(text(tag)));
}

/// ParameterStatus.
pub(crate) fn parameter_status(out: &mut BytesMut, name: &str, value: &str) {
    send(out, &ParameterStatus::new(text(name), text(value)));
}

/// ParameterDescription.
pub(crate) fn parameter_description(out: &mut BytesMut, types: &[Oid]) {
    let types = types.iter().map(|ty| ty.0).collect();
    send(out, &ParameterDescription::new(types));
}

/// RowDescription. Without `formats` all columns are text; a single format applies to all.
pub(crate) fn row_description(out: &mut BytesMut, columns: &[OutputColumn], formats: &[Format]) {
    let fields = columns.iter().enumerate().map(|(i, column)| {
        let (table, attnum) = column.origin.unwrap_or((Oid::INVALID, 0));
        FieldDescription::new(
            text(&*column.name),
            table.0.cast_signed(),
            attnum,
            column.ty.oid.0,
            registry().type_info(column.ty.oid).map_or(-1, |t| t.len),
            column.ty.declared().typmod,
            code(format_of(formats, i)),
        )
    });
    send(out, &RowDescription::new(fields.collect()));
}

fn code(format: Format) -> i16 {
    match format {
        Format::Text => FORMAT_CODE_TEXT,
        Format::Binary => FORMAT_CODE_BINARY,
    }
}

/// The format of column `i`: none given means text, one given means all.
pub(crate) fn format_of(formats: &[Format], i: usize) -> Format {
    match formats {
        [] => Format::Text,
        [one] => *one,
        many => many.get(i).copied().unwrap_or(Format::Text),
    }
}

/// CopyInResponse or CopyOutResponse, whichever `new` constructs.
pub(crate) fn copy_response<M: Message>(
    out: &mut BytesMut,
    new: fn(i8, i16, Vec<i16>) -> M,
    columns: usize,
    binary: bool,
) {
    let count = u16::try_from(columns).unwrap_or(u16::MAX).cast_signed();
    send(
        out,
        &new(binary.into(), count, vec![binary.into(); columns]),
    );
}

/// ErrorResponse or NoticeResponse, by severity.
pub(crate) fn error(out: &mut BytesMut, e: &SqlError) {
    let severity = match e.severity {
        Severity::Error => "ERROR",
        Severity::Fatal => "FATAL",
        Severity::Warning => "WARNING",
        Severity::Notice => "NOTICE",
        Severity::Info => "INFO",
        Severity::Log => "LOG",
        Severity::Debug => "DEBUG",
    };
    let mut fields = Vec::new();
    let mut field = |code: u8, value: &str| fields.push((code, text(value)));
    field(b'S', severity);
    field(b'V', severity);
    field(b'C', e.state.code());
    field(b'M', &e.message);
    let optional = [
        (b'D', &e.detail),
        (b'H', &e.hint),
        (b'W', &e.context),
        (b's', &e.schema),
        (b't', &e.table),
        (b'c', &e.column),
        (b'd', &e.data_type),
        (b'n', &e.constraint),
    ];
    for (code, value) in optional {
        if let Some(value) = value {
            field(code, value);
        }
    }
    if let Some((query, position)) = &e.internal {
        field(b'p', &position.to_string());
        field(b'q', query);
    }
    field(b'F', e.source.file().rsplit('/').next().unwrap_or_default());
    field(b'L', &e.source.line().to_string());
    if let Some(routine) = e.routine {
        field(b'R', routine);
    }
    if let Some(position) = e.position {
        field(b'P', &position.to_string());
    }
    match e.severity {
        Severity::Error | Severity::Fatal => send(out, &ErrorResponse::new(fields)),
        _ => send(out, &NoticeResponse::new(fields)),
    }
}

/// NotificationResponse.
pub(crate) fn notification(out: &mut BytesMut, notification: &Notification) {
    let (channel, payload) = (text(&*notification.channel), text(&*notification.payload));
    send(
        out,
        &NotificationResponse::new(notification.sender, channel, payload),
    );
}

/// NoticeResponse, or ParameterStatus for a changed setting.
pub(crate) fn side_message(out: &mut BytesMut, message: &SideMessage) {
    match message {
        SideMessage::Notice(e) => error(out, e),
        SideMessage::Parameter(name, value) => parameter_status(out, name, value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_fields() {
        let mut out = BytesMut::new();
        let e = SqlError::new(
            SqlState::UNDEFINED_TABLE,
            "relation \"a\0b\" does not exist",
        )
        .at(15);
        error(&mut out, &e);
        let line = e.source.line();
        let fields = format!(
            "SERROR\0VERROR\0C42P01\0Mrelation \"ab\" does not exist\0Fout.rs\0L{line}\0P15\0\0"
        );
        let length = u8::try_from(fields.len() + 4).unwrap();
        assert_eq!(out, [&[b'E', 0, 0, 0, length], fields.as_bytes()].concat());
    }

    #[test]
    fn frames_have_their_length() {
        let mut out = BytesMut::new();
        complete(&mut out, "SELECT 1");
        assert_eq!(&out[..], b"C\0\0\0\x0dSELECT 1\0");
        out.clear();
        ready(&mut out, TransactionStatus::Failed);
        assert_eq!(&out[..], b"Z\0\0\0\x05E");
    }

    #[test]
    fn a_setting_over_the_limit_of_pgwire_is_sent_whole() {
        let (mut out, value) = (BytesMut::new(), "x".repeat(1 << 16));
        parameter_status(&mut out, "a", &value);
        assert_eq!(out, format!("S\0\x01\0\x07a\0{value}\0"));
    }
}
