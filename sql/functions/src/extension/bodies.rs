//! Finds the body of an extension's function.

use pontoon_types::body::{Scalar, SetReturning};
use pontoon_types::extension::Extension;
use pontoon_types::registry::{FunctionBody, SetBody};

use super::{
    citext, cube, distance, fuzzystrmatch, hstore, intarray, ltree, pgcrypto, tablefunc, trigram,
    unaccent, uuid_ossp,
};

/// The implementation of the extension's function with this name. All overloads share one implementation.
pub(crate) fn body(extension: &Extension, function: &str) -> Option<FunctionBody> {
    let (scalars, sets): (&[Scalar], &[SetReturning]) = match extension.name {
        "btree_gist" => (distance::SCALARS, &[]),
        "citext" => (citext::SCALARS, citext::SET_FUNCTIONS),
        "cube" => (cube::SCALARS, &[]),
        "earthdistance" => (cube::EARTH_SCALARS, &[]),
        "fuzzystrmatch" => (fuzzystrmatch::SCALARS, &[]),
        "hstore" => (hstore::SCALARS, hstore::SET_FUNCTIONS),
        "intarray" => (intarray::SCALARS, &[]),
        "ltree" => (ltree::SCALARS, &[]),
        "moddatetime" => (
            &[("moddatetime", crate::server::clause::outside_trigger)],
            &[],
        ),
        "pg_trgm" => (trigram::SCALARS, &[]),
        "pgcrypto" => (pgcrypto::SCALARS, super::pgp::SET_FUNCTIONS),
        "tablefunc" => (&[], tablefunc::SET_FUNCTIONS),
        "unaccent" => (unaccent::SCALARS, &[]),
        "uuid-ossp" => (uuid_ossp::SCALARS, &[]),
        _ => return None,
    };
    if let Some(&(_, rows, columns)) = sets.iter().find(|(name, ..)| *name == function) {
        let body = SetBody::Computed(rows);
        return Some(FunctionBody::Set { body, columns });
    }
    let &(_, eval) = scalars.iter().find(|(name, _)| *name == function)?;
    Some(FunctionBody::Scalar { eval, vector: None })
}
