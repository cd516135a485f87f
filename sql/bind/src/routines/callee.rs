//! [`Callee`]: the function of an aggregate, a window call or a call in FROM.

use std::sync::Arc;

use pontoon_types::defined::user_function::UserCallee;
use pontoon_types::io::serialize;
use pontoon_types::registry::{Effect, Function, Meaning, Volatility};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A built-in or user-defined function.
#[derive(Clone, Debug, PartialEq)]
pub enum Callee {
    /// One of the registry.
    BuiltIn(&'static Function),
    /// One that the session runs.
    User(Arc<UserCallee>),
}

impl Callee {
    /// The function, unless it is a user's.
    pub fn built_in(&self) -> Option<&'static Function> {
        match self {
            Self::BuiltIn(function) => Some(function),
            Self::User(_) => None,
        }
    }

    /// Its unqualified name.
    pub fn name(&self) -> &str {
        match self {
            Self::BuiltIn(function) => function.name,
            Self::User(callee) => &callee.name,
        }
    }

    /// What it is recognised as.
    pub fn meaning(&self) -> Meaning {
        self.built_in().map_or(Meaning::Other, Function::meaning)
    }

    /// Whether the order of its calls among others matters.
    pub fn effect(&self) -> Effect {
        match self {
            Self::BuiltIn(function) => function.properties.effect,
            Self::User(callee) => callee.effect(),
        }
    }

    /// Whether repeating, skipping or moving a call is observable.
    pub fn is_volatile(&self) -> bool {
        let volatility = match self {
            Self::BuiltIn(function) => function.volatility,
            Self::User(callee) => callee.volatility,
        };
        volatility == Volatility::Volatile
    }
}

/// Only built-in functions go to other nodes.
impl Serialize for Callee {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::BuiltIn(function) => serialize::function::serialize(function, to),
            Self::User(_) => Err(S::Error::custom("a user's function stays in its session")),
        }
    }
}

impl<'de> Deserialize<'de> for Callee {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        serialize::function::deserialize(from).map(Self::BuiltIn)
    }
}
