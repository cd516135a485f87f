//! [`StoredBytes`]: the storage size of a span.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

/// The estimated bytes that the keys of a span occupy in the storage engine of one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StoredBytes {
    /// Their newest versions.
    pub rows: u64,
    /// The versions that were replaced or deleted.
    pub history: u64,
}

impl StoredBytes {
    /// Both together.
    pub fn total(self) -> u64 {
        self.rows + self.history
    }
}

impl AddAssign for StoredBytes {
    fn add_assign(&mut self, other: Self) {
        self.rows += other.rows;
        self.history += other.history;
    }
}
