//! [`FunctionDesc`]: a user-defined function. Its body is one SQL query, which the binder expands in each call.

use serde::{Deserialize, Serialize};

use super::acl::Grants;
use super::format_type::without_typmod;
use super::oid::Oid;
use super::user::UserTypes;
use crate::parse::keywords::quoted;

/// The COST of a function that declares none.
pub(crate) const DEFAULT_COST: f32 = 100.0;

/// A function in `LANGUAGE sql`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FunctionDesc {
    pub(crate) oid: Oid,
    pub(crate) name: String,
    pub(crate) schema: Oid,
    pub(crate) owner: Oid,
    pub(crate) comment: Option<String>,
    pub(crate) grants: Grants,
    /// The types of the parameters. Like `result`, they can be domains.
    pub(crate) parameter_types: Vec<Oid>,
    /// The name of each parameter; empty if it has none.
    pub(crate) parameter_names: Vec<String>,
    pub(crate) result: Oid,
    /// The query as it was written. Its names resolve by the caller's search path.
    pub(crate) body: String,
    /// provolatile.
    pub(crate) volatility: char,
    /// proparallel.
    pub(crate) parallel: char,
    pub(crate) is_strict: bool,
    pub(crate) is_leakproof: bool,
    pub(crate) cost: f32,
}

impl FunctionDesc {
    /// The user-defined types and extensions without which it cannot exist.
    pub(crate) fn required_types(&self) -> impl Iterator<Item = Oid> {
        let types = self.parameter_types.iter().chain([&self.result]);
        types.filter_map(|ty| ty.defining_object())
    }

    /// Its name as SQL, after its schema unless the name alone finds it.
    pub(crate) fn visible_name(&self, scope: &dyn UserTypes) -> String {
        let parts = scope
            .function_qualifier(self)
            .into_iter()
            .chain([&*self.name]);
        Vec::from_iter(parts.map(quoted)).join(".")
    }

    /// Its text as `regprocedure`.
    pub(crate) fn signature(&self, scope: &dyn UserTypes) -> String {
        let types = self
            .parameter_types
            .iter()
            .map(|ty| without_typmod(*ty, scope));
        format!(
            "{}({})",
            self.visible_name(scope),
            Vec::from_iter(types).join(",")
        )
    }
}
