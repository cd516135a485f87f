//! PostgreSQL's text input and output functions. Also re-exports the binary ones (`receive`, `send`) and the
//! `wire_` encoders, which write a value straight into a pgwire message.
//!
//! The `_at` encoders take the value from a row of an Arrow column. `type_of` infers a type from a value.
//!
//! * `binary`: their binary format in the client protocol. `wire`: encodes values for clients.
//! * `serialize`: encodes them for messages between nodes.

mod array_io;
pub mod binary;
pub mod input;
pub mod output;
pub mod row_format;
mod scalar;
pub mod serialize;
pub mod wire;

pub use binary::{receive, send};
pub use input::input;
pub use output::{in_default_styles, output, quote_identifier, to_text, type_of};
pub(crate) use output::{output_exact, output_with};
pub use scalar::{
    ExtraDigits, is_space, parse_bool, parse_bytea, parse_float, parse_integer, parse_uuid,
    push_hex, write_bytea, write_float4, write_float8, write_uuid,
};
pub use wire::{wire_binary, wire_binary_at, wire_text, wire_text_at};
