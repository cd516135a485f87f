//! The message FunctionCall, by which drivers reach large objects. It runs as a statement that selects the function,
//! and is followed by ReadyForQuery as a simple query is.

use std::time::Instant;

use bytes::{Buf, BufMut, BytesMut};
use pgwire::messages::extendedquery::Bind;
use pontoon_sql::SqlError;
use pontoon_sql::result::Outcome;
use pontoon_sql::types::Oid;

use super::connection::Connection;
use super::frames::{self, Frame};
use super::io::Stream;
use super::out;
use super::rows::RowEncoder;

/// The name of its statement and its portal, which no client can write.
const OWN: &str = "\0";
/// The bytes of a DataRow before its first value.
const ROW_HEADER_BYTES: usize = 7;

impl<S: Stream> Connection<S> {
    pub(super) async fn function_call(&mut self, frame: &mut Frame) {
        let began = Instant::now();
        let value = match frame.decode_function_call() {
            Ok((function, arguments)) => self.value_of_call(function, arguments).await,
            Err(error) => Err(error),
        };
        self.session.close_portal(OWN);
        self.session.close_statement(OWN);
        self.note_end(began, value.as_ref().ok().map(|_| 1));
        match value {
            Ok(value) => {
                self.write_notices_and_parameters();
                let (at, out) = (self.io.out.len() + 1, &mut self.io.out);
                out.put_slice(b"V\0\0\0\0");
                out.put_slice(&value);
                out::close_frame(out, at);
            }
            Err(error) => self.report(error),
        }
    }

    /// The result with its length.
    async fn value_of_call(&mut self, function: Oid, call: Bind) -> Result<BytesMut, SqlError> {
        self.metrics.statements.add();
        let (sql, types) = self.session.call_of(function, call.parameters.len())?;
        let arguments = frames::parameters(call.parameters, &call.parameter_format_codes);
        let codes = call.result_column_format_codes.into_iter();
        let formats = Vec::from_iter(codes.map(frames::format));
        let Self {
            io,
            session,
            cancel,
            ..
        } = self;
        let running = async {
            session.prepare(OWN, &sql, &types).await?;
            session.bind(OWN, OWN, arguments, &formats).await?;
            let mut row = BytesMut::new();
            if let Outcome::Rows {
                columns,
                mut source,
                ..
            } = session.execute(OWN, usize::MAX, false).await?
            {
                let mut encoder = RowEncoder::new(&columns, &formats, session.output_context());
                while let Some(batch) = source.next().await? {
                    encoder.write(&batch, 0..batch.len(), &mut row, usize::MAX)?;
                }
            }
            row.advance(ROW_HEADER_BYTES.min(row.len()));
            Ok(row)
        };
        io.run_cancellable(cancel, Box::pin(running)).await
    }
}
