//! The scalar functions that PostgreSQL 16 to 18 have added, except those that are a variant of an older body.

mod arrays;
mod identifiers;
mod input;
mod numbers;

use pontoon_types::body::Scalar;

pub(crate) use input::SET_FUNCTIONS;

pub(crate) fn scalars() -> Vec<Scalar> {
    [
        arrays::SCALARS,
        identifiers::SCALARS,
        input::SCALARS,
        numbers::SCALARS,
    ]
    .concat()
}
