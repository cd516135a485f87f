//! The stored state of a job, as `pontoon_internal.jobs` shows it. Times are microseconds since 1970.

use serde::{Deserialize, Serialize};

use crate::oid::Oid;

/// Where a job stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobState {
    /// A node runs it, or is about to.
    Running,
    /// It keeps its position until it is resumed.
    Paused,
    /// It was cancelled or has failed, and removes what it has made.
    Reverting,
    /// It has ended with its effect.
    Succeeded,
    /// It has ended without effect, after an error.
    Failed,
    /// It has ended without effect, on request.
    Cancelled,
}

impl JobState {
    /// Its name in the view.
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Reverting => "reverting",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }

    /// Whether the state is final.
    pub fn is_finished(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Cancelled)
    }
}

/// The error that has ended a job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JobError {
    /// The SQLSTATE.
    pub state: [u8; 5],
    /// The message.
    pub message: String,
    /// The detail.
    pub detail: Option<String>,
    /// The hint.
    pub hint: Option<String>,
    /// The calls within which it has happened.
    #[serde(default)]
    pub context: Option<String>,
    /// The schema, table, column and constraint that it concerns.
    #[serde(default)]
    pub objects: [Option<String>; 4],
}

/// What a job is, and its state. It holds no secret.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JobRecord {
    /// Unique in the cluster.
    pub id: u32,
    /// Selects the code that runs it.
    pub kind: String,
    /// What it does, for people.
    pub description: String,
    /// The role that has started it.
    pub owner: Oid,
    /// Its state.
    pub state: JobState,
    /// The node that has claimed it last.
    pub node: u64,
    /// Counts the claims. Only the holder of the latest may write.
    pub epoch: u64,
    /// When it was created.
    pub created_at: i64,
    /// When its state became final.
    pub finished_at: Option<i64>,
    /// What a job that has succeeded reports.
    pub outcome: Option<String>,
    /// Its notices for the client.
    pub notices: Vec<String>,
    /// Why it has failed.
    pub error: Option<JobError>,
}

/// How far a job is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct JobProgress {
    /// What it is doing, or why it waits.
    pub status: String,
    /// The work done, in a unit of the job's choice.
    pub done: u64,
    /// An estimate of all work in that unit; 0 if there is none.
    pub total: u64,
}
