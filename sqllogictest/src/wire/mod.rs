//! A small blocking client for the PostgreSQL wire protocol, version 3.
//!
//! It exists beside the real drivers because tests need what drivers hide: raw frames, the
//! transaction status byte, COPY in the simple protocol, a deadline on every read. It knows text
//! format only. It has no encryption, and no authentication but "trust" and a clear-text password. It shares no
//! codec with the product.
//!
//! `Address` holds the connection parameters; `Outcome` is the answer to one statement.
//! `bind_body` encodes a Bind message; `data_row` and `row_description` decode the messages of those names.

mod client;
mod error;
mod frame;

pub use client::{Address, Client, Column, Outcome, bind_body, data_row, row_description};
pub use error::{ServerError, WireError};
pub use frame::{Frame, FrameReader, message, startup_message};
