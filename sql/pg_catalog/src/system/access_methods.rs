//! pg_am, pg_opclass, pg_opfamily, pg_amop, pg_amproc and pg_range.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{CatalogSnapshot, PG_CATALOG};
use pontoon_types::load::{cataloged_function, number, rows};
use pontoon_types::order::opclass::{IndexMethod, OperatorClass};
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{Datum, Oid, RANGE_TYPES, RangeType, TypeDefinition};

use crate::row::*;

pub(crate) const PG_OPCLASS: u32 = 2616;
pub(crate) const PG_OPFAMILY: u32 = 2753;

/// OID, name, handler and `amtype` of each access method that a statement can name.
pub(crate) const ACCESS_METHODS: [(u32, &str, u32, &str); 7] = [
    (2, "heap", 3, "t"),
    (403, "btree", 330, "i"),
    (405, "hash", 331, "i"),
    (783, "gist", 332, "i"),
    (2742, "gin", 333, "i"),
    (4000, "spgist", 334, "i"),
    (3580, "brin", 335, "i"),
];

/// oid, name: the b-tree operator families of pg_catalog.
const OPFAMILY_TSV: &str = include_str!("opfamily.tsv");

type Rows = Result<Vec<Row>, SqlError>;

/// The b-tree operator class that an index on a column of that type uses.
pub(crate) fn default_opclass(ty: Oid) -> Oid {
    OperatorClass::default_for(IndexMethod::Btree, ty).map_or(Oid::INVALID, |class| class.oid)
}

pub(crate) fn pg_am(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let rows = ACCESS_METHODS.map(|(oid, name, handler, kind)| {
        vec![
            fixed_oid(oid),
            Datum::text(name),
            fixed_oid(handler),
            Datum::text(kind),
        ]
    });
    Ok(rows.into())
}

/// The columns that pg_opclass and pg_opfamily share.
fn named_row(oid: Oid, method: IndexMethod, name: &str, schema: Oid) -> Row {
    vec![
        Datum::Oid(oid),
        Datum::Oid(method.oid()),
        Datum::text(name),
        Datum::Oid(schema),
        fixed_oid(10),
    ]
}

/// The operator classes that are built in or belong to an installed extension, each with its `named_row`.
fn installed_classes(s: &CatalogSnapshot) -> impl Iterator<Item = (&'static OperatorClass, Row)> {
    let classes = OperatorClass::all().iter();
    classes.filter_map(|c| {
        Some((
            c,
            named_row(c.oid, c.method, c.name, s.schema_of_built_in(c.oid)?),
        ))
    })
}

pub(crate) fn pg_opclass(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let rows = installed_classes(s).map(|(c, mut row)| {
        row.extend([
            Datum::Oid(c.family),
            Datum::Oid(c.input),
            Datum::Bool(c.is_default),
            Datum::Oid(c.stored_type),
        ]);
        row
    });
    Ok(rows.collect())
}

pub(crate) fn pg_opfamily(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let b_trees = rows(OPFAMILY_TSV)
        .map(|[oid, name]| named_row(number(oid), IndexMethod::Btree, name, PG_CATALOG));
    let others =
        installed_classes(s).filter_map(|(class, row)| (class.family == class.oid).then_some(row));
    Ok(b_trees.chain(others).collect())
}

/// The start of a row of pg_amop or pg_amproc, if its family and its types exist.
fn member_row([oid, family, left, right, position]: [&str; 5]) -> Option<Row> {
    rows(OPFAMILY_TSV).find(|[own, _]| *own == family)?;
    registry().type_info(number(left))?;
    registry().type_info(number(right))?;
    let mut row = Vec::from([oid, family, left, right].map(number).map(Datum::Oid));
    row.push(Datum::Int2(position.parse().ok()?));
    Some(row)
}

/// The operators of the b-tree families of pg_catalog.
pub(crate) fn pg_amop(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let all = rows::<6>(include_str!("amop.tsv")).filter_map(|[start @ .., operator]| {
        let (mut row, operator) = (member_row(start)?, registry().operator(number(operator))?);
        row.push(Datum::text("s"));
        row.extend([operator.oid, IndexMethod::Btree.oid(), Oid::INVALID].map(Datum::Oid));
        Some(row)
    });
    Ok(all.collect())
}

/// Their support functions, as far as pg_proc has them.
pub(crate) fn pg_amproc(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let all = rows::<6>(include_str!("amproc.tsv")).filter_map(|[start @ .., function]| {
        let (mut row, function) = (member_row(start)?, cataloged_function(number(function))?);
        row.push(Datum::Oid(function.oid));
        Some(row)
    });
    Ok(all.collect())
}

pub(crate) fn pg_range(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let defined = s.types.values().filter_map(|ty| match &ty.definition {
        TypeDefinition::Range(own) => Some((RangeType::of(ty.oid)?, own.collation, own.difference)),
        _ => None,
    });
    let all = RANGE_TYPES
        .into_iter()
        .map(|ty| (ty, None, None))
        .chain(defined);
    Ok(Vec::from_iter(all.map(|(ty, collation, difference)| {
        let (class, difference) = (default_opclass(ty.subtype), difference.unwrap_or_default());
        let collation = crate::collations::effective(ty.subtype, collation);
        [
            ty.range,
            ty.subtype,
            ty.multirange,
            collation,
            class,
            Oid::INVALID,
            difference,
        ]
        .map(Datum::Oid)
        .into()
    })))
}
