//! The requests of the client as bytes, and the parts of their answers. All values have the text format.

use bytes::{Buf, Bytes, BytesMut};
use pgwire::messages::Message;
use pgwire::messages::data::{DataRow, RowDescription};
use pgwire::messages::extendedquery::{
    Bind, Describe, Execute, Parse, Sync, TARGET_TYPE_BYTE_PORTAL, TARGET_TYPE_BYTE_STATEMENT,
};
use pgwire::messages::simplequery::Query;
use pgwire::messages::terminate::Terminate;

use crate::error::{ServerError, WireError};

/// A result column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// Output name.
    pub name: String,
    /// Type oid.
    pub type_oid: u32,
    /// The type's modifier; -1 for none.
    pub typmod: i32,
}

/// The answer to one statement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    /// `None` for a statement without a result set; an empty result has its columns.
    pub columns: Option<Vec<Column>>,
    /// Rows in text form; `None` is NULL.
    pub rows: Vec<Vec<Option<String>>>,
    /// The command tag, such as `INSERT 0 1`.
    pub tag: String,
}

impl Outcome {
    /// The number at the end of the command tag, or 0.
    pub fn affected(&self) -> u64 {
        let count = self.tag.rsplit(' ').next();
        count.and_then(|word| word.parse().ok()).unwrap_or(0)
    }

    /// The first value of the first row.
    pub fn into_scalar(self) -> Option<String> {
        self.rows.into_iter().next()?.into_iter().next()?
    }
}

/// The server's own error for a request that the protocol cannot carry.
fn refused(code: &str, message: &str) -> WireError {
    let (severity, code, message) = ("ERROR".to_owned(), code.to_owned(), message.to_owned());
    ServerError {
        severity,
        code,
        message,
        ..ServerError::default()
    }
    .into()
}

/// pgwire writes strings unchecked, and a zero byte would end one early.
fn statement(sql: &str) -> Result<String, WireError> {
    match sql.contains('\0') {
        true => Err(refused(
            "22021",
            "a statement must not contain the character U+0000",
        )),
        false => Ok(sql.to_owned()),
    }
}

pub(crate) fn append(mut request: BytesMut, message: &impl Message) -> Result<BytesMut, WireError> {
    let encoded = message.encode(&mut request);
    encoded.map_err(|error| refused("54000", &error.to_string()))?;
    Ok(request)
}

pub(crate) fn encoded(message: &impl Message) -> Result<BytesMut, WireError> {
    append(BytesMut::new(), message)
}

/// Runs a string of statements. Fails, like the other requests, for a text that the protocol cannot carry.
pub fn query(sql: &str) -> Result<BytesMut, WireError> {
    encoded(&Query::new(statement(sql)?))
}

/// Runs one statement with parameters, for at most `rows_max` rows; 0 is no limit.
pub fn extended(
    sql: &str,
    parameters: &[Option<&str>],
    rows_max: i32,
) -> Result<BytesMut, WireError> {
    if u16::try_from(parameters.len()).is_err() {
        return Err(refused("54000", "there must be at most 65535 parameters"));
    }
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    let values = parameters.iter().map(|value| value.map(bytes)).collect();
    let request = encoded(&Parse::new(None, statement(sql)?, Vec::new()))?;
    let request = append(
        request,
        &Bind::new(None, None, Vec::new(), values, Vec::new()),
    )?;
    let request = append(request, &Describe::new(TARGET_TYPE_BYTE_PORTAL, None))?;
    append(
        append(request, &Execute::new(None, rows_max))?,
        &Sync::new(),
    )
}

/// Asks for the result columns of one statement, which does not run.
pub(crate) fn describe(sql: &str) -> Result<BytesMut, WireError> {
    let request = encoded(&Parse::new(None, statement(sql)?, Vec::new()))?;
    append(
        append(request, &Describe::new(TARGET_TYPE_BYTE_STATEMENT, None))?,
        &Sync::new(),
    )
}

/// Ends the session.
pub fn terminate() -> BytesMut {
    encoded(&Terminate::new()).unwrap_or_default()
}

/// The columns of a result.
pub fn columns(description: RowDescription) -> Vec<Column> {
    let fields = description.fields.into_iter();
    fields
        .map(|field| Column {
            name: field.name,
            type_oid: field.type_id,
            typmod: field.type_modifier,
        })
        .collect()
}

/// The values of a row, which pgwire leaves encoded.
pub(crate) fn values(row: &DataRow) -> Result<Vec<Option<String>>, WireError> {
    let malformed = || WireError::Protocol("a row is shorter than its values".to_owned());
    let (mut rest, mut values) = (&*row.data, Vec::new());
    for _ in 0..row.field_count.cast_unsigned() {
        let length = usize::try_from(rest.try_get_i32().map_err(|_| malformed())?).ok();
        let value = length.map(|length| rest.split_off(..length).ok_or_else(malformed));
        values.push(
            value
                .transpose()?
                .map(|bytes| String::from_utf8_lossy(bytes).into_owned()),
        );
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_tells_null_from_the_empty_string_and_cannot_claim_more_than_it_has() {
        let row = |bytes: &[u8], count| values(&DataRow::new(bytes.into(), count));
        let bytes = [0, 0, 0, 1, b'x', 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0];
        assert_eq!(
            row(&bytes, 3).unwrap(),
            [Some("x".to_owned()), None, Some(String::new())]
        );
        assert!(row(&bytes, 4).is_err() && row(&[0x7f, 0, 0, 0, 1], 1).is_err());
    }

    #[test]
    fn a_zero_byte_cannot_cut_a_statement_short() {
        assert_eq!(
            query("DELETE FROM t\0 WHERE a").unwrap_err().code(),
            Some("22021")
        );
    }
}
