//! Tells the node's [`RetryWatch`](pontoon_engine::retries::RetryWatch) of a session's transactions.
//!
//! A transaction counts as another run of a failed one if its first statement on a table has the same text and
//! parameters, and if it reaches the statement at which, or after which, that has failed.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_engine::retries::{Application, Signature};
use pontoon_parse::statement::Isolation;
use pontoon_types::Datum;
use xxhash_rust::xxh3::xxh3_64;

use super::replay::{append_value, is_conflict};
use super::state::Session;

/// The first statement of a transaction that uses a table.
pub(super) struct Opening {
    pub(super) query: Arc<str>,
    pub(super) params: Arc<[Datum]>,
}

impl Session {
    fn signed_run(&self) -> Option<(Application, Signature)> {
        let (opening, mut bytes) = (
            self.opening.as_ref()?,
            self.conflicts_id?.to_le_bytes().to_vec(),
        );
        bytes.extend(xxh3_64(opening.query.as_bytes()).to_le_bytes());
        opening
            .params
            .iter()
            .for_each(|value| append_value(value, &mut bytes));
        let name = self
            .shared
            .values()
            .show("application_name")
            .unwrap_or_default();
        Some(((self.shared.catalog.database, name), xxh3_64(&bytes)))
    }

    /// Follows each statement that succeeds.
    pub(super) fn note_possible_retry(&self) {
        let retries = &self.shared.engine.retries;
        if retries.is_waiting()
            && let Some((application, signature)) = self.signed_run()
        {
            retries.note_run(&application, signature);
        }
    }

    /// Follows each error that the client receives.
    pub(super) fn await_retry(&mut self, error: &SqlError) {
        // An application that has chosen a level above its default knows of the error.
        let default = self.shared.values().modes.isolation;
        if error.state == SqlState::SERIALIZATION_FAILURE
            && is_conflict(error)
            && matches!(default, Isolation::Serializable | Isolation::RepeatableRead)
            && let Some((application, signature)) = self.signed_run()
            && let Some(database) = self.shared.catalog.latest().databases.0.get(&application.0)
        {
            self.shared
                .engine
                .await_retry(application, database.name.clone(), signature);
        }
        self.opening = None;
    }
}
