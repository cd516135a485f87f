//! pg_extension, the views of available extensions, and the *members* of installed ones: the objects, such as
//! types and functions, that belong to them.
//!
//! pg_dump omits the members of extensions. Those of `pontoon` are the schema pontoon_internal, its views and
//! its functions.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{CatalogSnapshot, PONTOON_INTERNAL};
use pontoon_catalog::types::extension::{
    ExtensionDesc, PLPGSQL_EXTENSION, PONTOON_EXTENSION, all_extensions,
};
use pontoon_types::extension::Extension;
use pontoon_types::load::SUPPORT_FUNCTIONS;
use pontoon_types::order::opclass::OperatorClass;
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{Datum, Oid};

use crate::constraints::PG_NAMESPACE;
use crate::functions::PG_PROC;
use crate::relations::PG_CLASS;
use crate::row::*;
use crate::system::access_methods::{PG_OPCLASS, PG_OPFAMILY};
use crate::system::built_in::{PG_LANGUAGE, PLPGSQL, PLPGSQL_HANDLERS};
use crate::system::registered::PG_TYPE;
use crate::tables::TABLES;

/// Oid of pg_extension.
pub(crate) const PG_EXTENSION: u32 = 3079;
pub(crate) const PG_OPERATOR: u32 = 2617;
const SCHEMA: &str = "pontoon_internal";

type Rows = Result<Vec<Row>, SqlError>;

pub(crate) fn pg_extension(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |(extension, installed): (&Extension, ExtensionDesc)| {
        vec![
            Datum::Oid(extension.oid),
            Datum::text(extension.name),
            Datum::Oid(installed.owner),
            Datum::Oid(installed.schema),
            Datum::Bool(!extension.is_built_in()),
            Datum::text(extension.version),
            NULL,
            NULL,
        ]
    };
    Ok(s.installed_extensions().map(row).collect())
}

pub(crate) fn pg_available_extensions(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |extension: &Extension| {
        vec![
            Datum::text(extension.name),
            Datum::text(extension.version),
            text_or_null(s.has_extension(extension.oid).then_some(extension.version)),
            Datum::text(extension.comment),
        ]
    };
    Ok(all_extensions().map(row).collect())
}

pub(crate) fn pg_available_extension_versions(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |extension: &Extension| {
        let is_optional = !extension.is_built_in();
        let mut row = vec![Datum::text(extension.name), Datum::text(extension.version)];
        // installed, superuser, trusted, relocatable
        row.extend(
            [
                s.has_extension(extension.oid),
                true,
                is_optional,
                is_optional,
            ]
            .map(Datum::Bool),
        );
        row.extend([NULL, NULL, Datum::text(extension.comment)]);
        row
    };
    Ok(all_extensions().map(row).collect())
}

/// Catalog OID, object OID and extension of each member of an installed extension.
pub(crate) fn members(s: &CatalogSnapshot) -> impl Iterator<Item = (u32, Oid, Oid)> {
    let views = TABLES.iter().filter(|view| view.schema == SCHEMA);
    let functions = registry()
        .functions()
        .filter(|f| f.qualified().0 == Some(SCHEMA));
    let of_pontoon = views
        .map(|view| (PG_CLASS, view.oid))
        .chain(functions.map(|function| (PG_PROC, function.oid)))
        .chain([(PG_NAMESPACE, PONTOON_INTERNAL)])
        .filter(|_| s.has_extension(PONTOON_EXTENSION))
        .map(|(class, oid)| (class, oid, PONTOON_EXTENSION));
    let built_in = registry()
        .extension_types()
        .map(|ty| (PG_TYPE, ty.oid))
        .chain(
            OperatorClass::all()
                .iter()
                .flat_map(|class| [(PG_OPCLASS, class.oid), (PG_OPFAMILY, class.family)]),
        )
        .chain(
            registry()
                .functions()
                .chain(&*SUPPORT_FUNCTIONS)
                .map(|function| (PG_PROC, function.oid)),
        )
        .chain(
            registry()
                .operators()
                .map(|operator| (PG_OPERATOR, operator.oid)),
        );
    let of_others = built_in
        .filter_map(|(class, oid)| Some((class, oid, s.extensions.get(&oid.extension()?)?.oid)));
    let of_language = PLPGSQL_HANDLERS
        .map(|oid| (PG_PROC, oid))
        .into_iter()
        .chain([(PG_LANGUAGE, PLPGSQL.0)]);
    of_language
        .map(|(class, oid)| (class, Oid(oid), PLPGSQL_EXTENSION))
        .chain(of_pontoon)
        .chain(of_others)
        .chain(
            s.extensions
                .values()
                .filter_map(|own| Some((PG_TYPE, own.domain?, own.oid))),
        )
}
