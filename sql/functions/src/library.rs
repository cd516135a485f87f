//! Registers all bodies of this crate with the registry.

use std::collections::HashMap;
use std::sync::LazyLock;

use pontoon_types::body::{Scalar, SetReturning};
use pontoon_types::extension::Extension;
use pontoon_types::load::{BodyLibrary, FunctionRow};
use pontoon_types::registry::{FunctionBody, ScalarFn, SetBody, VectorFn};

use crate::kinds::{bit, enumeration, inet, lsn, macaddr, money, snapshot, tid};
use crate::{
    aggregate, arrays, binary, cast, collation_key, comparison, datetime, extension, formatting,
    geometry, hash, json, jsonpath, numbers, range, search, series, server, text, vector,
};

inventory::submit!(BodyLibrary { find });

fn find(row: &FunctionRow) -> Option<FunctionBody> {
    static BODIES: LazyLock<Bodies> = LazyLock::new(Bodies::new);
    match row.kind {
        'a' => aggregate::body(row.name, row.args)
            .or_else(|| range::aggregate(row.name))
            .map(FunctionBody::Aggregate),
        'w' => window(row.source).map(|native| FunctionBody::Window { native }),
        _ => BODIES.find(row),
    }
}

/// The implementations of pg_catalog's functions, by `prosrc`.
struct Bodies {
    scalars: HashMap<&'static str, ScalarFn>,
    sets: HashMap<&'static str, SetReturning>,
    /// Implementations on whole Arrow columns.
    vectors: HashMap<&'static str, VectorFn>,
}

impl Bodies {
    fn new() -> Self {
        let of_other_types = [
            inet::FUNCTIONS,
            macaddr::EUI48_FUNCTIONS,
            macaddr::EUI64_FUNCTIONS,
            jsonpath::SCALARS,
            bit::FUNCTIONS,
            money::FUNCTIONS,
            lsn::FUNCTIONS,
            tid::FUNCTIONS,
            snapshot::FUNCTIONS,
            geometry::FUNCTIONS,
        ];
        let scalars = scalars()
            .into_iter()
            .chain(text::scalars())
            .chain(of_other_types.concat())
            .chain(enumeration::SCALARS.iter().copied())
            .chain(search::scalars())
            .chain(hash::SCALARS.iter().copied())
            .chain(crate::record_image::SCALARS.iter().copied())
            .chain(aggregate::hypothetical::SCALARS.iter().copied())
            .chain(binary::SCALARS.iter().copied())
            .chain(json::OPERATOR_FUNCTIONS.iter().copied())
            .chain(json::STANDARD_FUNCTIONS.iter().copied())
            .chain(json::BUILD_FUNCTIONS.iter().copied());
        let sets = sets()
            .into_iter()
            .chain(text::sets())
            .chain(range::SET_FUNCTIONS.iter().copied())
            .chain(server::events::SET_FUNCTIONS.iter().copied())
            .chain(jsonpath::SET_FUNCTIONS.iter().copied())
            .chain(search::SET_FUNCTIONS.iter().copied())
            .chain(json::STANDARD_SET_FUNCTIONS.iter().copied())
            .chain(json::SET_FUNCTIONS.iter().copied());
        Self {
            scalars: scalars.collect(),
            sets: sets.map(|set| (set.0, set)).collect(),
            vectors: vector::VECTORS.into_iter().flatten().copied().collect(),
        }
    }

    /// The body of a function that is neither an aggregate nor a window function.
    fn find(&self, row: &FunctionRow) -> Option<FunctionBody> {
        let FunctionRow {
            oid,
            source,
            args,
            result,
            ..
        } = *row;
        let comparison = row
            .comparison
            .and_then(|meaning| comparison::comparison(meaning, args));
        if let (Some(extension), None) = (Extension::of(oid), comparison) {
            return extension::bodies::body(extension, source);
        }
        let set = self
            .sets
            .get(source)
            .map(|(_, rows, columns)| (SetBody::Computed(*rows), *columns));
        if let Some((body, columns)) = set.or_else(|| server::cluster::cluster(source)) {
            return Some(FunctionBody::Set { body, columns });
        }
        let eval = comparison
            .or_else(|| tid::returning_xid8(source, result))
            .or_else(|| snapshot::current(source, result))
            .or_else(|| self.scalars.get(source).copied())
            .or_else(|| range::scalar(source, result));
        Some(FunctionBody::Scalar {
            eval: eval.or_else(|| by_name_pattern(source))?,
            vector: self.vectors.get(source).copied(),
        })
    }
}

/// The scalar bodies on numbers, times, arrays and the session.
fn scalars() -> Vec<Scalar> {
    [
        aggregate::transition::SCALARS,
        &crate::later_versions::scalars(),
        crate::xml::SCALARS,
        crate::xml_build::SCALARS,
        server::access::SCALARS,
        server::advisory::SCALARS,
        server::replication::SCALARS,
        arrays::array::SCALARS,
        arrays::assignment::SCALARS,
        cast::SCALARS,
        server::clause::SCALARS,
        collation_key::SCALARS,
        comparison::SCALARS,
        datetime::functions::SCALARS,
        formatting::SCALARS,
        numbers::float::SCALARS,
        numbers::integer::SCALARS,
        server::large_object::SCALARS,
        server::notify::SCALARS,
        numbers::numeric::SCALARS,
        server::sequence::SCALARS,
        server::system::SCALARS,
        server::system_catalog::SCALARS,
    ]
    .concat()
}

/// The set-returning bodies on numbers, times, arrays and the session.
fn sets() -> Vec<SetReturning> {
    [
        server::access::SET_FUNCTIONS,
        server::notify::SET_FUNCTIONS,
        server::replication::SET_FUNCTIONS,
        server::sequence::SET_FUNCTIONS,
        series::SET_FUNCTIONS,
        snapshot::SET_FUNCTIONS,
        crate::later_versions::SET_FUNCTIONS,
        arrays::array_sets::SET_FUNCTIONS,
    ]
    .concat()
}

/// The executor's name for a window function.
fn window(prosrc: &str) -> Option<&'static str> {
    Some(match prosrc {
        "window_row_number" => "row_number",
        "window_rank" => "rank",
        "window_dense_rank" => "dense_rank",
        "window_percent_rank" => "percent_rank",
        "window_cume_dist" => "cume_dist",
        "window_ntile" => "ntile",
        "window_lag" | "window_lag_with_offset" | "window_lag_with_offset_and_default" => "lag",
        "window_lead" | "window_lead_with_offset" | "window_lead_with_offset_and_default" => "lead",
        "window_first_value" => "first_value",
        "window_last_value" => "last_value",
        "window_nth_value" => "nth_value",
        _ => return None,
    })
}

/// The body of `has_*_privilege` and of other functions whose variants are matched by name pattern.
fn by_name_pattern(prosrc: &str) -> Option<ScalarFn> {
    server::system_catalog::by_prefix(prosrc).or_else(|| server::counters::body(prosrc))
}
