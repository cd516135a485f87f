//! [`State`]: how far a move is. It is one row in the target, so any machine can continue it.

use pontoon_sql::types::defined::catalog_text::string_literal as literal;
use serde::{Deserialize, Serialize};

use super::side::{NAME, Place, Result, Side, refuse};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stage {
    /// The target has the schema, and gets the rows.
    Copying,
    /// This side takes the writes.
    Leading(Place),
    /// Writes move to this side, which takes none yet.
    Switching(Place),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct State {
    /// The system identifier of the source and the OID of its database.
    pub(super) source: String,
    pub(super) stage: Stage,
    /// The name of the slots.
    pub(super) slot: String,
    /// The tables whose rows move.
    pub(super) tables: Vec<String>,
    /// The tables of the source that the target has refused.
    pub(super) left_out: Vec<String>,
    /// Those without a key. They have `REPLICA IDENTITY FULL` during the move, and each had this identity before.
    pub(super) keyless: Vec<(String, String)>,
    /// Whether the side that does not lead follows the one that does.
    pub(super) is_linked: bool,
}

impl State {
    pub(super) fn read(target: &mut Side) -> Result<Option<Self>> {
        if !target.has_schema(NAME)? {
            return Ok(None);
        }
        let text = target.value(&format!("SELECT state FROM {NAME}.state"))?;
        serde_json::from_str(&text)
            .or_else(|error| refuse(format!("cannot read {NAME}.state in the target: {error}")))
    }

    /// Part of the transaction that creates the schema.
    pub(super) fn create(&self, target: &mut Side) -> Result<()> {
        target.run(&format!(
            "CREATE SCHEMA {NAME}; CREATE TABLE {NAME}.state AS SELECT ''::text AS state"
        ))?;
        self.write(target)
    }

    pub(super) fn write(&self, target: &mut Side) -> Result<()> {
        let text = serde_json::to_string(self).or_else(|error| refuse(error.to_string()))?;
        target.run(&format!(
            "UPDATE {NAME}.state SET state = {}",
            literal(&text)
        ))
    }

    pub(super) fn remove(target: &mut Side) -> Result<()> {
        target.run(&format!("DROP SCHEMA {NAME} CASCADE"))
    }
}
