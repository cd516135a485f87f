//! The replication protocol, without its frames.
//!
//! * `grammar`: the commands. `walsender`: runs them. `stream`: what follows `START_REPLICATION`.

mod grammar;
mod stream;
mod walsender;

pub use stream::ChangeSender;
pub use walsender::{CommandAnswer, Walsender};
