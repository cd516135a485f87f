//! PostgreSQL's logical replication in both directions, and watches of rows. `docs/internals/changes.md` has the design.
//!
//! * `node`: what one node holds, and how nodes ask each other. `state`: the stored rows of consumers.
//! * `slots`, `coverage`, `upkeep`: a slot's life, the tables that record for it, and the trimming of the log.
//! * `salvage`: ends the streams of a salvaged store.
//! * `reader`: decodes the log. `plugins`: the output formats. `sender`: the replication protocol.
//! * `subscriber`: subscriptions. `origins`: the progress of writers that apply another server's changes.
//! * `functions`, `views`, `watch`: what SQL reaches, through `host`.
//!
//! This crate opens no socket. The server gives it a [`Connector`], and carries the messages of a [`ChangeSender`].

// Nested async state machines exceed the default recursion limit.
#![recursion_limit = "256"]

mod coverage;
mod functions;
mod host;
mod lsn;
mod node;
mod origins;
mod plugins;
mod reader;
mod salvage;
mod sender;
mod session;
mod slots;
mod source;
mod state;
mod subscriber;
mod upkeep;
mod views;
mod watch;

pub use host::start;
pub use lsn::Lsn;
pub use salvage::after_salvage;
pub use sender::{ChangeSender, CommandAnswer, Walsender};
pub use source::{Connector, Source};
