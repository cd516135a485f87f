//! The state of a [`Binder`](crate::Binder), one struct for each concern. None of them knows the binder.
//!
//! * `ids`: allocates ids. `parameters`: their inferred types. `columns`: what is known about a column id.
//! * `text`: where the SQL that is being bound comes from. `uses`: what the statement depends on.
//! * `recording`: what is noted about a definition in order to store or print it.
//!
//! State that belongs to one subject is in that subject's file, as `CteScope` and `OpenRequirements` are.

pub(crate) mod columns;
pub(crate) mod ids;
pub(crate) mod parameters;
pub(crate) mod recording;
pub(crate) mod text;
pub(crate) mod uses;
