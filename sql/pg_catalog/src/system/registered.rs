//! pg_type, pg_proc, pg_operator, pg_cast and pg_aggregate, from the registry of built-ins; user types
//! and pg_enum from the catalog.

use std::collections::HashMap;
use std::sync::LazyLock;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{CatalogSnapshot, INFORMATION_SCHEMA, PONTOON_INTERNAL};
use pontoon_catalog::listing::Listing;
use pontoon_catalog::types::standard_domains::STANDARD_DOMAINS;
use pontoon_catalog::types::type_scope::shown_sql;
use pontoon_catalog::virtual_tables::VIRTUAL_RELATIONS;
use pontoon_types::defined::domain::DomainDesc;
use pontoon_types::load::{SUPPORT_FUNCTIONS, extension_io};
use pontoon_types::registry::{
    CastMethod, EvalContext, Function, FunctionBody, Operator, TypeInfo, Volatility, registry,
};
use pontoon_types::{Datum, Oid, RANGE_TYPES, RangeType, TypeDefinition, record_columns};

use crate::collations::effective;
use crate::compositions;
use crate::row::*;

/// One line per type, from PostgreSQL 15's pg_type: oid; seven function OIDs (typinput, typoutput,
/// typreceive, typsend, typmodin, typmodout, typsubscript); typstorage; typcollation.
const TYPE_IO: &str = include_str!("type_io.tsv");

/// domain_in and domain_recv.
const DOMAIN_INPUT: [u32; 2] = [2597, 2598];

struct TypeIo {
    functions: [u32; 7],
    storage: &'static str,
    collation: u32,
}

static IO: LazyLock<HashMap<u32, TypeIo>> = LazyLock::new(|| {
    let parse = |line: &'static str| {
        let mut fields = line.split('\t');
        let oid = fields.next()?.parse().ok()?;
        let mut functions = [0; 7];
        for f in &mut functions {
            *f = fields.next()?.parse().ok()?;
        }
        let storage = fields.next()?;
        let collation = fields.next()?.parse().ok()?;
        Some((
            oid,
            TypeIo {
                functions,
                storage,
                collation,
            },
        ))
    };
    TYPE_IO.lines().filter_map(parse).collect()
});

type Rows = Result<Vec<Row>, SqlError>;

/// The OID of pg_type.
pub(crate) const PG_TYPE: u32 = 1247;

fn io_of(ty: Oid) -> Option<&'static TypeIo> {
    /// enum_in, enum_out, enum_recv and enum_send.
    const ENUM: TypeIo = TypeIo {
        functions: [3506, 3507, 3532, 3533, 0, 0, 0],
        storage: "p",
        collation: 0,
    };
    /// record_in, record_out, record_recv and record_send.
    const COMPOSITE: TypeIo = TypeIo {
        functions: [2290, 2291, 2402, 2403, 0, 0, 0],
        storage: "x",
        collation: 0,
    };
    match ty.underlying_user_type() {
        Some(_) if ty.is_composite() => Some(&COMPOSITE),
        Some(_) if ty.is_enum() => Some(&ENUM),
        Some(_) if let Some(types) = RangeType::of(ty) => {
            let [built_in, ..] = RANGE_TYPES;
            IO.get(
                &if ty == types.range {
                    built_in.range
                } else {
                    built_in.multirange
                }
                .0,
            )
        }
        // An array of a user type has the same generic array functions as oid[].
        Some(_) => IO.get(&Oid::OID_ARRAY.0),
        // `extension_io` has the functions of such a type.
        None if ty.extension().is_some() => IO.get(&match type_facts(ty)?.category {
            'A' => Oid::OID_ARRAY.0,
            'S' => Oid::TEXT.0,
            _ => Oid::BYTEA.0,
        }),
        None => IO.get(&ty.0),
    }
}

/// The pg_type entry of a type.
pub(crate) fn type_facts(ty: Oid) -> Option<TypeInfo> {
    registry().type_info(ty)
}

/// `typstorage` of a type.
pub(crate) fn storage_of(ty: Oid) -> &'static str {
    io_of(ty).map_or("p", |io| io.storage)
}

/// `typcollation` of a type.
pub(crate) fn collation_of(ty: Oid) -> u32 {
    io_of(ty).map_or(0, |io| io.collation)
}

pub(crate) fn pg_type(s: &CatalogSnapshot, listing: &Listing, cx: &dyn EvalContext) -> Rows {
    let built_in = registry().types().chain(registry().extension_types());
    let built_in = built_in.filter(|x| listing.has(x.oid, x.name));
    let of_catalogs = VIRTUAL_RELATIONS
        .values()
        .filter(|own| s.lists_schema(own.schema));
    let row_types = listing
        .tables(s)
        .into_iter()
        .filter_map(|table| table.row_type())
        .chain(of_catalogs.filter_map(|table| table.row_type()));
    let built_in = built_in.filter_map(|x| {
        Some(type_row(
            x,
            x.name,
            (s.schema_of_built_in(x.oid)?, Oid(10), NULL),
            None,
            cx,
        ))
    });
    let user = s
        .types
        .values()
        .map(AsRef::as_ref)
        .chain(&*STANDARD_DOMAINS)
        .chain(row_types)
        .flat_map(|ty| {
            let both = [
                (ty.oid, ty.name.clone()),
                (ty.oid.user_array(), s.array_name(ty)),
            ];
            let listed = both
                .into_iter()
                .filter(|(oid, name)| listing.has(*oid, name));
            listed.map(|(oid, name)| {
                let facts = match s.domain(oid) {
                    Some(domain) => TypeInfo {
                        oid,
                        kind: 'd',
                        preferred: false,
                        element: Oid::INVALID,
                        array: oid.user_array(),
                        ..type_facts(domain.base.oid)?
                    },
                    None => type_facts(oid)?,
                };
                let acl = crate::rights::grants::acl_array(
                    s,
                    ty.grants.acl.as_ref().filter(|_| oid == ty.oid),
                );
                Some(type_row(
                    &facts,
                    &name,
                    (ty.schema, ty.owner, acl),
                    s.domain(oid),
                    cx,
                ))
            })
        });
    Ok(built_in.chain(user.flatten()).collect())
}

pub(crate) fn pg_enum(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let rows = s.types.values().flat_map(|ty| {
        let values = match &ty.definition {
            TypeDefinition::Enum(values) => values.all(),
            _ => &[],
        };
        values.iter().map(|value| {
            vec![
                Datum::Oid(value.oid),
                Datum::Oid(ty.oid),
                Datum::Float4(value.sort_order),
                Datum::text(&*value.label),
            ]
        })
    });
    Ok(rows.collect())
}

fn type_row(
    x: &TypeInfo,
    name: &str,
    (schema, owner, acl): (Oid, Oid, Datum),
    domain: Option<&DomainDesc>,
    cx: &dyn EvalContext,
) -> Row {
    let stored_as = domain.map_or(x.oid, |domain| domain.base.oid);
    let (io, base) = (io_of(stored_as), domain.map(DomainDesc::declared_base));
    let default = domain.and_then(|domain| domain.default.as_deref());
    let [
        input,
        output,
        receive,
        send,
        modifier_in,
        modifier_out,
        subscript,
    ] = io.map_or([0; 7], |io| io.functions);
    let [input, output, receive, send] =
        extension_io(stored_as).map_or([input, output, receive, send], |all| all.map(|own| own.0));
    let [input, receive] = domain.map_or([input, receive], |_| DOMAIN_INPUT);
    vec![
        Datum::Oid(x.oid),
        Datum::text(name),
        Datum::Oid(schema),
        Datum::Oid(owner),
        Datum::Int2(x.len),
        Datum::Bool(x.by_value),
        Datum::text(x.kind.to_string()),
        Datum::text(x.category.to_string()),
        Datum::Bool(x.preferred),
        Datum::Bool(true),
        Datum::text(x.delimiter.to_string()),
        Datum::Oid(x.oid.relation_of_row_type().unwrap_or_default()),
        fixed_oid(subscript),
        Datum::Oid(x.element),
        Datum::Oid(x.array),
        fixed_oid(input),
        fixed_oid(output),
        fixed_oid(receive),
        fixed_oid(send),
        fixed_oid(modifier_in),
        fixed_oid(modifier_out),
        INVALID_OID,
        Datum::text(x.align.to_string()),
        Datum::text(storage_of(stored_as)),
        Datum::Bool(domain.is_some_and(|domain| domain.not_null)),
        base.map_or(INVALID_OID, |base| Datum::Oid(base.oid)),
        Datum::Int4(base.map_or(-1, |base| base.typmod)),
        Datum::Int4((domain.is_some() && x.category == 'A').into()),
        Datum::Oid(effective(
            stored_as,
            domain.and_then(|domain| domain.collation),
        )),
        text_or_null(default),
        text_or_null(default.map(|sql| shown_sql(sql, cx))),
        acl,
    ]
}

pub(crate) fn pg_proc(s: &CatalogSnapshot, listing: &Listing, _: &dyn EvalContext) -> Rows {
    Ok(listed_functions(s)
        .filter(|(f, _)| listing.has(f.oid, f.qualified().1))
        .map(|(f, schema)| function_row(f, schema))
        .chain(
            s.functions
                .values()
                .filter(|f| f.is_routine() && listing.has(f.oid, &f.name))
                .map(|f| crate::functions::pg_proc_row(s, f)),
        )
        .collect())
}

/// The built-in functions that the catalogs show, each with its schema.
pub(crate) fn listed_functions(
    s: &CatalogSnapshot,
) -> impl Iterator<Item = (&'static Function, Oid)> {
    let all = registry().functions().chain(&*SUPPORT_FUNCTIONS);
    all.filter_map(|f| {
        let schema = s.schema_of_built_in(f.oid)?;
        match f.qualified() {
            (Some(_), _) => s
                .lists_schema(PONTOON_INTERNAL)
                .then_some((f, PONTOON_INTERNAL)),
            (None, name) if name.starts_with("_pg_") => Some((f, INFORMATION_SCHEMA)),
            (None, _) => Some((f, schema)),
        }
    })
}

fn function_row(f: &'static Function, schema: Oid) -> Row {
    let args = f.parameter_types();
    let (kind, returns_set) = match &f.body {
        FunctionBody::Scalar { .. } => ("f", false),
        FunctionBody::Aggregate(_) => ("a", false),
        FunctionBody::Window { .. } => ("w", false),
        FunctionBody::Set { .. } => ("f", true),
    };
    let (all, modes, names) = output_arguments(f, &args);
    let name = f.qualified().1;
    vec![
        Datum::Oid(f.oid),
        Datum::text(name),
        Datum::Oid(schema),
        fixed_oid(10),
        fixed_oid(12),
        Datum::Float4(1.0),
        Datum::Float4(if returns_set { 1000.0 } else { 0.0 }),
        Datum::Oid(f.variadic.unwrap_or_default()),
        INVALID_OID,
        Datum::text(kind),
        Datum::Bool(false),
        Datum::Bool(false),
        Datum::Bool(f.strict),
        Datum::Bool(returns_set),
        Datum::text(match f.volatility {
            Volatility::Immutable => "i",
            Volatility::Stable => "s",
            Volatility::Volatile => "v",
        }),
        Datum::text("s"),
        count_int2(args.len()),
        Datum::Int2(i16::from(f.defaults)),
        Datum::Oid(f.result),
        vector(Oid::OID, args.into_iter().map(Datum::Oid).collect()),
        all,
        modes,
        names,
        NULL,
        NULL,
        Datum::text(name),
        NULL,
        NULL,
        NULL,
        NULL,
    ]
}

/// proallargtypes, proargmodes, proargnames of a function with several output columns or with
/// VARIADIC.
fn output_arguments(f: &Function, args: &[Oid]) -> (Datum, Datum, Datum) {
    let columns = match &f.body {
        FunctionBody::Set { columns, .. } if columns.len() > 1 => *columns,
        _ => record_columns(f.name),
    };
    if columns.is_empty() && f.variadic.is_none() {
        return (NULL, NULL, NULL);
    }
    let inputs = args.iter().map(|a| Datum::Oid(*a));
    let all = inputs
        .chain(columns.iter().map(|(_, ty)| Datum::Oid(*ty)))
        .collect();
    let last = args.len().saturating_sub(1);
    let mode = |i: usize| {
        if f.variadic.is_some() && i == last {
            "v"
        } else {
            "i"
        }
    };
    let modes = (0..args.len()).map(mode).chain(columns.iter().map(|_| "o"));
    let modes = array(Oid::CHAR, modes.map(Datum::text).collect());
    let names = args
        .iter()
        .map(|_| "")
        .chain(columns.iter().map(|(name, _)| *name));
    let names = if columns.is_empty() {
        NULL
    } else {
        array(Oid::TEXT, names.map(Datum::text).collect())
    };
    (array(Oid::OID, all), modes, names)
}

pub(crate) fn pg_operator(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    Ok(registry()
        .operators()
        .filter_map(|x| Some(operator_row(x, s.schema_of_built_in(x.oid)?)))
        .chain(
            s.non_routines
                .values()
                .filter_map(|own| compositions::operator_row(s, own)),
        )
        .collect())
}

fn operator_row(x: &'static Operator, schema: Oid) -> Row {
    let named = |name: Option<&'static str>, left: Oid, right: Oid| {
        let found = name.and_then(|name| {
            registry()
                .operators_named(name)
                .iter()
                .chain(registry().extension_operators_named(name))
                .find(|c| c.left == left && c.right == right)
        });
        found.map_or(INVALID_OID, |c| Datum::Oid(c.oid))
    };
    let equality = x.name == "=";
    vec![
        Datum::Oid(x.oid),
        Datum::text(x.name),
        Datum::Oid(schema),
        fixed_oid(10),
        Datum::text(if x.left == Oid::INVALID { "l" } else { "b" }),
        Datum::Bool(equality),
        Datum::Bool(equality),
        Datum::Oid(x.left),
        Datum::Oid(x.right),
        Datum::Oid(x.function.result),
        named(x.commutator, x.right, x.left),
        named(x.negator, x.left, x.right),
        Datum::Oid(x.function.oid),
        INVALID_OID,
        INVALID_OID,
    ]
}

pub(crate) fn pg_cast(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let exists = |ty| s.schema_of_built_in(ty).is_some();
    let casts = registry().casts().zip(10_000u32..);
    let rows = casts
        .filter(|(c, _)| exists(c.source) && exists(c.target))
        .map(|(c, oid)| {
            let (method, function) = match c.method {
                CastMethod::Function(f) => ("f", f.oid),
                CastMethod::Binary => ("b", Oid::INVALID),
                CastMethod::InOut => ("i", Oid::INVALID),
            };

            vec![
                fixed_oid(oid),
                Datum::Oid(c.source),
                Datum::Oid(c.target),
                Datum::Oid(function),
                Datum::text(c.context.letter()),
                Datum::text(method),
            ]
        });
    let defined = s
        .non_routines
        .values()
        .filter_map(|own| compositions::cast_row(own));
    Ok(rows.chain(defined).collect())
}

pub(crate) fn pg_aggregate(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let aggregates = registry().functions().filter(|f| {
        matches!(f.body, FunctionBody::Aggregate(_)) && s.schema_of_built_in(f.oid).is_some()
    });
    let row = |f: &'static Function| {
        let mut row = vec![Datum::Oid(f.oid), Datum::text("n"), Datum::Int2(0)];
        row.extend(std::iter::repeat_n(INVALID_OID, 8));
        row.extend([
            Datum::Bool(false),
            Datum::Bool(false),
            Datum::text("r"),
            Datum::text("r"),
            INVALID_OID,
            INVALID_OID,
            Datum::Int4(0),
            INVALID_OID,
            Datum::Int4(0),
            NULL,
            NULL,
        ]);
        row
    };
    let defined = s
        .functions
        .values()
        .filter_map(|own| compositions::aggregate_row(own));
    Ok(aggregates.map(row).chain(defined).collect())
}
