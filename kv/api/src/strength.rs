//! The strengths of row locks and the modes of object locks, with PostgreSQL's tables of their conflicts.
//!
//! Invariant: for any two there is a [union](LockStrength::union) that has exactly the conflicts of both. So a
//! holder has one strength for each key.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

/// Strength of a row lock, as in `SELECT ... FOR`. Those of rows compare by their conflicts. The variant order is
/// part of the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LockStrength {
    /// FOR KEY SHARE.
    KeyShare,
    /// FOR SHARE.
    Share,
    /// FOR NO KEY UPDATE, and writes that remove no key.
    NoKeyUpdate,
    /// Writes that remove a key.
    Update,
    /// The key stands for an object, such as a table.
    Object(LockMode),
    /// ON CONFLICT DO NOTHING, which waits only for [`Self::Update`].
    Presence,
    /// FOR UPDATE, which admits only [`Self::Presence`].
    Exclusive,
}

impl Ord for LockStrength {
    fn cmp(&self, other: &Self) -> Ordering {
        let rank = |strength: &Self| match *strength {
            Self::Presence => (0, None),
            Self::KeyShare => (1, None),
            Self::Share => (2, None),
            Self::NoKeyUpdate => (3, None),
            Self::Exclusive => (4, None),
            Self::Update => (5, None),
            Self::Object(mode) => (6, Some(mode)),
        };
        rank(self).cmp(&rank(other))
    }
}

impl PartialOrd for LockStrength {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Mode of a lock on an object, as in `LOCK TABLE`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum LockMode {
    /// The holder relies on the object's definition.
    AccessShare,
    /// It locks rows.
    RowShare,
    /// It writes rows.
    RowExclusive,
    /// It changes the definition in a way that does not concern writers.
    ShareUpdateExclusive,
    /// It excludes writers.
    Share,
    /// It excludes writers and other holders of this mode.
    ShareRowExclusive,
    /// It also excludes row locks.
    Exclusive,
    /// It excludes all other holders.
    AccessExclusive,
}

impl LockMode {
    /// Whether two transactions cannot hold these modes at once.
    pub fn conflicts_with(self, other: Self) -> bool {
        let stronger = self.max(other);
        match self.min(other) {
            Self::AccessShare => stronger == Self::AccessExclusive,
            Self::RowShare => stronger >= Self::Exclusive,
            Self::RowExclusive => stronger >= Self::Share,
            Self::Share => stronger != Self::Share,
            _ => true,
        }
    }

    /// The mode with the conflicts of both.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        match (self.min(other), self.max(other)) {
            (Self::RowExclusive | Self::ShareUpdateExclusive, Self::Share) => {
                Self::ShareRowExclusive
            }
            (_, stronger) => stronger,
        }
    }

    /// Whether it has all conflicts of `other`.
    pub fn covers(self, other: Self) -> bool {
        self.union(other) == self
    }

    /// Whether no other transaction writes rows while it is held.
    pub fn excludes_writers(self) -> bool {
        self.conflicts_with(Self::RowExclusive)
    }

    /// A row lock with at least its conflicts, for a cluster whose older nodes know no modes.
    pub fn as_row_lock(self) -> LockStrength {
        match self {
            Self::AccessShare | Self::RowShare | Self::RowExclusive => LockStrength::KeyShare,
            Self::ShareUpdateExclusive => LockStrength::NoKeyUpdate,
            _ => LockStrength::Update,
        }
    }
}

impl LockStrength {
    /// Its mode on the key of an object.
    pub fn mode(self) -> LockMode {
        match self {
            Self::Presence => LockMode::AccessShare,
            Self::KeyShare => LockMode::RowExclusive,
            Self::Share => LockMode::Share,
            Self::NoKeyUpdate => LockMode::ShareUpdateExclusive,
            Self::Exclusive => LockMode::Exclusive,
            Self::Update => LockMode::AccessExclusive,
            Self::Object(mode) => mode,
        }
    }

    /// A strength with at least its conflicts, for a cluster whose older nodes take FOR UPDATE for a removal.
    #[must_use]
    pub fn without_presence(self) -> Self {
        match self {
            Self::Presence => Self::KeyShare,
            Self::Exclusive => Self::Update,
            other => other,
        }
    }

    /// Whether two transactions cannot hold these strengths at once.
    pub fn conflicts_with(self, other: Self) -> bool {
        match (self.min(other), self.max(other)) {
            (weaker, Self::Object(mode)) => weaker.mode().conflicts_with(mode),
            (Self::Presence, stronger) => stronger == Self::Update,
            (_, Self::Exclusive | Self::Update)
            | (Self::Share | Self::NoKeyUpdate, Self::NoKeyUpdate) => true,
            _ => false,
        }
    }

    /// The strength with the conflicts of both.
    pub fn union(self, other: Self) -> Self {
        match self.max(other) {
            Self::Object(_) => Self::Object(self.mode().union(other.mode())),
            stronger => stronger,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LockMode::*;

    #[test]
    fn a_stronger_row_lock_has_all_conflicts_of_a_weaker_one() {
        use super::LockStrength::*;
        let table = [
            (Presence, ".....x"),
            (KeyShare, "....xx"),
            (Share, "...xxx"),
            (NoKeyUpdate, "..xxxx"),
            (Exclusive, ".xxxxx"),
            (Update, "xxxxxx"),
        ];
        assert!(table.is_sorted_by_key(|(strength, _)| *strength));
        for (a, conflicts) in table {
            for ((b, _), mark) in table.into_iter().zip(conflicts.chars()) {
                assert_eq!(a.conflicts_with(b), mark == 'x', "{a:?} {b:?}");
                assert!(mark == '.' || a.without_presence().conflicts_with(b.without_presence()));
            }
        }
    }

    #[test]
    fn modes_have_postgresqls_conflicts_and_exact_unions() {
        let table = [
            (AccessShare, ".......x"),
            (RowShare, "......xx"),
            (RowExclusive, "....xxxx"),
            (ShareUpdateExclusive, "...xxxxx"),
            (Share, "..xx.xxx"),
            (ShareRowExclusive, "..xxxxxx"),
            (Exclusive, ".xxxxxxx"),
            (AccessExclusive, "xxxxxxxx"),
        ];
        for (a, conflicts) in table {
            for ((b, _), mark) in table.into_iter().zip(conflicts.chars()) {
                assert_eq!(a.conflicts_with(b), mark == 'x', "{a:?} {b:?}");
                assert!(mark == '.' || a.as_row_lock().conflicts_with(b.as_row_lock()));
                for (c, _) in table {
                    let either = a.conflicts_with(c) || b.conflicts_with(c);
                    assert_eq!(a.union(b).conflicts_with(c), either, "{a:?} {b:?} {c:?}");
                }
            }
        }
    }
}
