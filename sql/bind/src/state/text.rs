//! [`TextOrigin`]: where the SQL that is being bound comes from. That decides how its names resolve, and which
//! role needs the privileges for it.

use pontoon_catalog::stored_sql::defined_names::DefinedNames;
use pontoon_types::Oid;

/// Never changes: `Binder::in_text` replaces it for a part of the statement. The default is a client's statement.
///
/// Invariant: only stored SQL has `names`, and no text inherits them.
#[derive(Default)]
pub(crate) struct TextOrigin {
    depth: usize,
    role: Option<Oid>,
    is_stored: bool,
    is_bound_body: bool,
    names: Option<DefinedNames>,
}

impl TextOrigin {
    /// The number of views, policies and inlined functions around the text.
    pub(crate) fn depth(&self) -> usize {
        self.depth
    }

    /// The role that needs the privileges; `None` for the one that runs the statement.
    pub(crate) fn role(&self) -> Option<Oid> {
        self.role
    }

    /// Whether the text comes from the catalog with its names resolved: a view, a default or the like.
    pub(crate) fn is_stored(&self) -> bool {
        self.is_stored
    }

    /// Whether the text may name the variables of the statement's function.
    pub(crate) fn sees_variables(&self) -> bool {
        self.depth == 0 && (!self.is_stored || self.is_bound_body)
    }

    /// Within a stored query, what its names stand for.
    pub(crate) fn names(&self) -> Option<&DefinedNames> {
        self.names.as_ref()
    }

    /// Stored SQL in the place of this text.
    pub(crate) fn stored(&self, names: Option<&DefinedNames>) -> Self {
        Self {
            is_stored: true,
            is_bound_body: false,
            names: names.cloned(),
            ..*self
        }
    }

    /// The body of a function in the place of this text. Its names resolve as a client's do, unless they were
    /// bound when the function was created.
    pub(crate) fn body(&self, is_bound: bool) -> Self {
        Self {
            is_stored: is_bound,
            is_bound_body: is_bound,
            names: None,
            ..*self
        }
    }

    /// A text that this one expands.
    pub(crate) fn nested(&self, role: Option<Oid>) -> Self {
        Self {
            depth: self.depth + 1,
            role,
            names: None,
            ..*self
        }
    }
}
