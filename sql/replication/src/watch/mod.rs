//! `pontoon_watch`: the rows of a table and their changes, a page for each call, under the caller's rights.
//!
//! A watch keeps no state in its session, so it works through any driver, pooler and node. Its tables record whole rows
//! until no call has come for an hour.
//!
//! * `position`: where a watch stands. `page`: one call. `visible`: what the caller may see of a row.

mod page;
mod position;
mod visible;

pub(crate) use page::watch;
