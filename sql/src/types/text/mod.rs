//! Functions on text and bytes, pattern matching, regular expressions.
//!
//! `regex` is the regular expression engine, `regex_cache` caches compiled patterns and parses flags, and
//! `regexp_functions` has the `regexp_*` SQL functions. `pattern` has LIKE, SIMILAR TO and the `~` operators.
//! `basic` has length, substring, concatenation and the like; `bytes` has bytea, encodings, digests, quoting.

mod basic;
mod bytes;
pub(super) mod case;
mod format;
mod pad;
mod pattern;
mod regex;
mod regex_cache;
mod regexp_functions;
pub(super) mod sha;
mod split;

use super::body::{Scalar, SetReturning};

pub(super) use case::lower;
pub(super) use regex_cache::regex_matches;

/// The implementations of this module's scalar functions.
pub(super) fn scalars() -> Vec<Scalar> {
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
pub(super) fn sets() -> Vec<SetReturning> {
    [regexp_functions::SET_FUNCTIONS, split::SET_FUNCTIONS].concat()
}
