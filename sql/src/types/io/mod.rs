//! PostgreSQL's text input and output functions. Also re-exports the binary ones (`receive`, `send`) and the
//! `wire_` encoders, which write a value straight into a pgwire message.
//!
//! The `_at` encoders take the value from a row of an Arrow column. `type_of` infers a type from a value.

mod input;
mod output;
mod scalar;

pub use input::input;
pub(super) use output::output_with;
pub(crate) use output::{in_default_styles, output_exact, type_of};
pub use output::{output, quote_identifier, to_text};
pub use scalar::{
    ExtraDigits, parse_bool, parse_bytea, parse_float, parse_integer, parse_uuid, write_bytea,
    write_float4, write_float8, write_uuid,
};
pub(crate) use scalar::{is_space, push_hex};

pub use super::binary::{receive, send};
pub use super::wire::{wire_binary, wire_binary_at, wire_text, wire_text_at};
