//! The privileges of GRANT, and the classes of objects to which they apply.

use std::ops::{BitAnd, BitOr, Sub};

use serde::{Deserialize, Serialize};

/// Letter and name of each privilege, in the order of their bits.
const SPELLINGS: [(char, &str); 15] = [
    ('a', "INSERT"),
    ('r', "SELECT"),
    ('w', "UPDATE"),
    ('d', "DELETE"),
    ('D', "TRUNCATE"),
    ('x', "REFERENCES"),
    ('t', "TRIGGER"),
    ('X', "EXECUTE"),
    ('U', "USAGE"),
    ('C', "CREATE"),
    ('T', "TEMPORARY"),
    ('c', "CONNECT"),
    ('s', "SET"),
    ('A', "ALTER SYSTEM"),
    ('m', "MAINTAIN"),
];

/// A set of privileges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Privileges(u16);

impl Privileges {
    pub const NONE: Self = Self(0);
    pub const INSERT: Self = Self(1);
    pub const SELECT: Self = Self(1 << 1);
    pub const UPDATE: Self = Self(1 << 2);
    pub const DELETE: Self = Self(1 << 3);
    pub const TRUNCATE: Self = Self(1 << 4);
    pub const REFERENCES: Self = Self(1 << 5);
    pub const TRIGGER: Self = Self(1 << 6);
    pub const EXECUTE: Self = Self(1 << 7);
    pub const USAGE: Self = Self(1 << 8);
    pub const CREATE: Self = Self(1 << 9);
    pub const TEMPORARY: Self = Self(1 << 10);
    pub const CONNECT: Self = Self(1 << 11);
    /// SET and ALTER SYSTEM.
    pub const OF_PARAMETER: Self = Self(3 << 12);
    /// Of PostgreSQL 17. Only its name grants it, so that other lists are as in PostgreSQL 15.
    pub const MAINTAIN: Self = Self(1 << 14);
    pub const ALL: Self = Self(u16::MAX);

    /// The privilege of that name, in any case.
    pub fn named(name: &str) -> Option<Self> {
        if name.eq_ignore_ascii_case("temp") {
            return Some(Self::TEMPORARY);
        }
        let found = Self::ALL
            .each()
            .find(|(.., own)| own.eq_ignore_ascii_case(name));
        found.map(|(one, ..)| one)
    }

    /// Each privilege of the set, with its letter and name.
    pub fn each(self) -> impl Iterator<Item = (Self, char, &'static str)> {
        let all = (0..).zip(SPELLINGS);
        all.map(|(bit, (letter, name))| (Self(1 << bit), letter, name))
            .filter(move |(one, ..)| self.has_any(*one))
    }

    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn has_any(self, of: Self) -> bool {
        !(self & of).is_empty()
    }
}

impl BitOr for Privileges {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        self.with(other)
    }
}

impl BitAnd for Privileges {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for Privileges {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl AclClass {
    /// The privileges that apply to the class.
    pub fn privileges(self) -> Privileges {
        use Privileges as P;
        match self {
            Self::Relation => Self::Column.privileges() | P::DELETE | P::TRUNCATE | P::TRIGGER,
            Self::Column => P::INSERT | P::SELECT | P::UPDATE | P::REFERENCES,
            Self::Sequence => P::SELECT | P::UPDATE | P::USAGE,
            Self::LargeObject => P::SELECT | P::UPDATE,
            Self::Function => P::EXECUTE,
            Self::Type => P::USAGE,
            Self::Schema => P::USAGE | P::CREATE,
            Self::Database => P::CREATE | P::TEMPORARY | P::CONNECT,
        }
    }

    /// The privileges that a statement can name for the class.
    pub fn nameable(self) -> Privileges {
        match self {
            Self::Relation => self.privileges() | Privileges::MAINTAIN,
            _ => self.privileges(),
        }
    }

    /// The privileges of the class that a GRANT or a REVOKE of `listed` changes. ALL may exclude MAINTAIN.
    pub fn changed_by(self, listed: Privileges, all_has_maintain: bool) -> Privileges {
        match listed == Privileges::ALL && !all_has_maintain {
            true => self.privileges(),
            false => listed & self.nameable(),
        }
    }

    /// What PUBLIC and the owner may do with an object on which nothing was granted or revoked.
    pub fn initial_privileges(self) -> [Privileges; 2] {
        let all = self.privileges();
        match self {
            Self::Relation | Self::Sequence | Self::Schema | Self::LargeObject => {
                [Privileges::NONE, all]
            }
            Self::Function | Self::Type => [all, all],
            Self::Database => [all - Privileges::CREATE, all],
            Self::Column => [Privileges::NONE; 2],
        }
    }

    /// Its name in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Relation => "relation",
            Self::Sequence => "sequence",
            Self::Function => "function",
            Self::Type => "type",
            Self::Schema => "schema",
            Self::Database => "database",
            Self::Column => "column",
            Self::LargeObject => "large object",
        }
    }
}

/// A class of objects that have the same privileges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclClass {
    /// Tables and views.
    Relation,
    /// Sequences.
    Sequence,
    /// Functions.
    Function,
    /// Types and domains.
    Type,
    /// Schemas.
    Schema,
    /// Databases.
    Database,
    /// The columns of tables and views.
    Column,
    /// Large objects.
    LargeObject,
}
