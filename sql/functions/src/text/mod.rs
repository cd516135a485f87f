//! Functions on text and bytes, pattern matching, regular expressions.
//!
//! `regexp_functions` has the `regexp_*` SQL functions. `pattern` has LIKE, SIMILAR TO and the `~` operators.
//! `basic` has length, substring, concatenation and the like; `bytes` has bytea, encodings, digests, quoting.

pub(crate) mod basic;
pub(crate) mod bytes;
pub(crate) mod case;
mod format;
mod pad;
pub(crate) mod pattern;
mod regexp_functions;
mod split;

use pontoon_types::body::{Scalar, SetReturning};

/// The implementations of this module's scalar functions.
pub(crate) fn scalars() -> Vec<Scalar> {
    [
        basic::SCALARS,
        bytes::SCALARS,
        case::SCALARS,
        format::SCALARS,
        regexp_functions::SCALARS,
        split::SCALARS,
        pad::SCALARS,
        pattern::SCALARS,
    ]
    .concat()
}

/// The implementations of this module's set-returning functions.
pub(crate) fn sets() -> Vec<SetReturning> {
    [regexp_functions::SET_FUNCTIONS, split::SET_FUNCTIONS].concat()
}
