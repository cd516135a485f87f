//! Kernels: the most common functions on whole Arrow columns. All propagate NULL and raise the same errors as the
//! bodies on datums. A kernel declines the arguments that it has no quick way for.
//!
//! `machine` has the integers and floats, and `operands` the access to a kernel's arguments.

mod datetime;
mod machine;
mod numeric;
mod operands;
mod text;

use pontoon_types::body::Vector;

/// The kernels by the `pg_proc.prosrc` of the function that each implements.
pub(crate) const VECTORS: [&[Vector]; 4] = [
    datetime::VECTORS,
    machine::VECTORS,
    numeric::VECTORS,
    text::VECTORS,
];
