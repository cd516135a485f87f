//! The output plugins: `pgoutput`, `test_decoding`, and `wal2json` in its format 2.
//!
//! * `decoder`: turns the log into the messages of one of them. `plugin`: what they share.

mod decoder;
mod pgoutput;
mod plugin;
mod test_decoding;
mod wal2json;

pub(crate) use decoder::{Decoded, Decoder, PluginName};
pub(crate) use plugin::{Message, PluginOption};
