//! Tests that valid messages pass the guard unchanged, and that the session's types reach the right fields.

use bytes::{BufMut, Bytes, BytesMut};
use pgwire::messages::data::{ParameterDescription, RowDescription};
use pgwire::messages::extendedquery::{Bind, Close, Describe, Execute, Parse};
use pgwire::messages::response::{CommandComplete, ErrorResponse, ReadyForQuery};
use pgwire::messages::{DecodeContext, Message, PgWireFrontendMessage as Frontend};
use pontoon_sql::bind::tree::OutputColumn;
use pontoon_sql::result::{Format, TransactionStatus};
use pontoon_sql::types::{Oid, PgType};
use pontoon_sql::{SqlError, SqlState};

use super::frames;
use super::out;

/// Encodes `message` with the pgwire crate and decodes it behind the guard; a Sync after it must remain.
fn read(message: &impl Message) -> Frontend {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes).unwrap();
    bytes.put_slice(b"S\0\0\0\x04");
    let mut frame = frames::Framer::default().take(&mut bytes).unwrap().unwrap();
    assert_eq!(frames::peek(&bytes), Some(b'S'));
    frame.decode(None).unwrap()
}

#[test]
fn frontend_messages_of_the_pgwire_crate_are_decoded() {
    let some = |s: &str| Some(s.to_owned());
    let parse = Parse::new(some("s"), "SELECT $1, '\u{fffd}'".to_owned(), vec![23, 0]);
    assert!(matches!(read(&parse), Frontend::Parse(m) if m == parse));

    let values = vec![Some(Bytes::from_static(b"x")), None];
    let bind = Bind::new(some("p"), None, vec![0, 1], values, vec![1]);
    assert!(matches!(read(&bind), Frontend::Bind(m) if m == bind));
    let parameters = frames::parameters(bind.parameters, &bind.parameter_format_codes);
    assert_eq!(parameters[0].bytes.as_deref(), Some(&b"x"[..]));
    assert_eq!(
        (parameters[0].format, parameters[1].format),
        (Format::Text, Format::Binary)
    );
    assert!(parameters[1].bytes.is_none());

    let execute = Execute::new(None, 7);
    assert!(matches!(read(&execute), Frontend::Execute(m) if m == execute));
    let describe = Describe::new(b'P', some("p"));
    assert!(matches!(read(&describe), Frontend::Describe(m) if m == describe));
    let close = Close::new(b'S', None);
    assert!(matches!(read(&close), Frontend::Close(m) if m == close));
}

#[test]
fn counts_of_parameters_are_unsigned() {
    let n = usize::from(u16::MAX);
    let parse = Parse::new(None, String::new(), vec![23; n]);
    assert!(matches!(read(&parse), Frontend::Parse(m) if m == parse));
    let bind = Bind::new(None, None, vec![1; n], vec![None; n], Vec::new());
    assert!(matches!(read(&bind), Frontend::Bind(m) if m == bind));
    let mut buffer = BytesMut::new();
    out::parameter_description(&mut buffer, &vec![Oid(23); n]);
    assert_eq!(decoded::<ParameterDescription>(&buffer).types.len(), n);
}

fn decoded<M: Message>(out: &[u8]) -> M {
    let mut bytes = BytesMut::from(out);
    let message = M::decode(&mut bytes, &DecodeContext::default())
        .unwrap()
        .unwrap();
    assert!(bytes.is_empty());
    message
}

#[test]
fn the_pgwire_crate_decodes_backend_messages() {
    let mut buffer = BytesMut::new();
    let columns = [
        OutputColumn {
            domain: None,
            name: "a".into(),
            ty: PgType::new(Oid::INT4),
            origin: Some((Oid(7), 2)),
            collation: Default::default(),
        },
        OutputColumn {
            domain: None,
            name: "b".into(),
            ty: PgType::with_typmod(Oid::VARCHAR, 14),
            origin: None,
            collation: Default::default(),
        },
    ];
    out::row_description(&mut buffer, &columns, &[Format::Binary, Format::Text]);
    let row: RowDescription = decoded(&buffer);
    let (a, b) = (&row.fields[0], &row.fields[1]);
    assert_eq!(
        (a.name.as_str(), a.table_id, a.column_id, a.type_id),
        ("a", 7, 2, 23)
    );
    assert_eq!((a.type_size, a.type_modifier, a.format_code), (4, -1, 1));
    assert_eq!(
        (b.type_id, b.type_size, b.type_modifier, b.format_code),
        (1043, -1, 14, 0)
    );

    buffer.clear();
    out::error(
        &mut buffer,
        &SqlError::new(SqlState::SYNTAX_ERROR, "no")
            .with_hint("try")
            .at(3),
    );
    let error: ErrorResponse = decoded(&buffer);
    let field = |code| {
        error
            .fields
            .iter()
            .find(|f| f.0 == code)
            .map(|f| f.1.as_str())
    };
    assert_eq!(
        b"SCMHP".map(field).map(Option::unwrap),
        ["ERROR", "42601", "no", "try", "3"]
    );

    buffer.clear();
    out::parameter_description(&mut buffer, &[Oid(20)]);
    assert_eq!(decoded::<ParameterDescription>(&buffer).types, [20]);
    buffer.clear();
    out::complete(&mut buffer, "INSERT 0 1");
    assert_eq!(decoded::<CommandComplete>(&buffer).tag, "INSERT 0 1");
    buffer.clear();
    out::ready(&mut buffer, TransactionStatus::InBlock);
    let ready: ReadyForQuery = decoded(&buffer);
    assert_eq!(
        ready.status,
        pgwire::messages::response::TransactionStatus::Transaction
    );
}
