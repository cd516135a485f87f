//! The rows of user-defined aggregates, operators, casts, event triggers and statistics objects.

use pontoon_base::error::SqlError;
use pontoon_base::keywords::quoted;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_types::defined::composition::{
    Composition, Conversion, Fold, OperatorDesc, StatisticsDesc,
};
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{Datum, FunctionDesc, Oid, io};

use crate::extension::PG_OPERATOR;
use crate::functions::PG_PROC;
use crate::row::*;

/// The OID of pg_cast.
const PG_CAST: u32 = 2605;
pub(crate) const PG_EVENT_TRIGGER: u32 = 3466;
const PG_STATISTIC_EXT: u32 = 3381;

/// The OID of the catalog that lists a descriptor.
pub(crate) fn class_of_function(function: &FunctionDesc) -> u32 {
    match function.composition {
        Some(Composition::Operator(_)) => PG_OPERATOR,
        Some(Composition::Cast(_)) => PG_CAST,
        Some(Composition::EventTrigger(_)) => PG_EVENT_TRIGGER,
        Some(Composition::Statistics(_)) => PG_STATISTIC_EXT,
        Some(Composition::SearchConfiguration(_)) => crate::system::text_search::PG_TS_CONFIG,
        Some(Composition::SearchDictionary(_)) => crate::system::text_search::PG_TS_DICT,
        Some(Composition::Aggregate(_)) | None => PG_PROC,
    }
}

fn oid_or_zero(oid: Option<Oid>) -> Datum {
    Datum::Oid(oid.unwrap_or_default())
}

pub(crate) fn aggregate_row(function: &FunctionDesc) -> Option<Row> {
    let own = function.as_aggregate()?;
    let absent = (
        Fold {
            finish_modifies: 'r',
            ..Fold::default()
        },
        Oid::INVALID,
    );
    let (plain, (moving, inverse)) = (&own.fold, own.moving.as_ref().unwrap_or(&absent));
    let both = [plain, moving];
    let mut row = vec![Datum::Oid(function.oid), Datum::text("n"), Datum::Int2(0)];
    row.extend([Some(plain.step), plain.finish, own.combine, None, None].map(oid_or_zero));
    row.extend([Some(moving.step), Some(*inverse), moving.finish].map(oid_or_zero));
    row.extend(both.map(|fold| Datum::Bool(fold.finish_takes_inputs)));
    row.extend(both.map(|fold| Datum::text(fold.finish_modifies.to_string())));
    row.push(oid_or_zero(own.sort_operator));
    row.extend(
        both.iter()
            .flat_map(|fold| [Datum::Oid(fold.state), Datum::Int4(fold.state_bytes)]),
    );
    row.extend(both.map(|fold| text_or_null(fold.initial.as_deref())));
    Some(row)
}

/// The commutator or the negator of an operator: the one with these `operands` that it names, or that names it.
fn partner(
    s: &CatalogSnapshot,
    function: &FunctionDesc,
    operands: [Oid; 2],
    link: fn(&OperatorDesc) -> Option<&str>,
) -> Datum {
    let named = function.as_operator().and_then(link);
    let defined = s.non_routines.values().find(|other| {
        let is_linked = |own| named == Some(&other.name) || link(own) == Some(&function.name);
        other.operands() == operands
            && other.schema == function.schema
            && other.as_operator().is_some_and(is_linked)
    });
    let built_in = || {
        registry()
            .operators_named(named?)
            .iter()
            .find(|own| [own.left, own.right] == operands)
    };
    oid_or_zero(defined.map(|own| own.oid).or_else(|| Some(built_in()?.oid)))
}

pub(crate) fn operator_row(s: &CatalogSnapshot, function: &FunctionDesc) -> Option<Row> {
    let (own, [left, right]) = (function.as_operator()?, function.operands());
    let mut row = vec![Datum::Oid(function.oid), Datum::text(&*function.name)];
    row.extend([function.schema, function.owner].map(Datum::Oid));
    row.push(Datum::text(if left == Oid::INVALID { "l" } else { "b" }));
    row.extend([own.merges, own.hashes].map(Datum::Bool));
    row.extend([left, right, function.result].map(Datum::Oid));
    row.push(partner(s, function, [right, left], |own| {
        own.commutator.as_deref()
    }));
    row.push(partner(s, function, [left, right], |own| {
        own.negator.as_deref()
    }));
    row.extend([Datum::Oid(own.function), INVALID_OID, INVALID_OID]);
    Some(row)
}

pub(crate) fn cast_row(function: &FunctionDesc) -> Option<Row> {
    let own = function.as_cast()?;
    let (method, called) = match own.conversion {
        Conversion::Function(oid) => ("f", oid),
        Conversion::Binary => ("b", Oid::INVALID),
        Conversion::InOut => ("i", Oid::INVALID),
    };
    let oids = [
        function.oid,
        *function.parameter_types.first()?,
        function.result,
        called,
    ]
    .map(Datum::Oid);
    Some(
        oids.into_iter()
            .chain([own.context.letter(), method].map(Datum::text))
            .collect(),
    )
}

pub(crate) fn pg_event_trigger(
    s: &CatalogSnapshot,
    _: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    let rows = s.non_routines.values().filter_map(|desc| {
        let own = desc.as_event_trigger()?;
        let tags = Vec::from_iter(own.tags.iter().map(|tag| Datum::text(&**tag)));
        Some(vec![
            Datum::Oid(desc.oid),
            Datum::text(&*desc.name),
            Datum::text(&*own.event),
            Datum::Oid(desc.owner),
            Datum::Oid(own.function),
            Datum::text(own.mode.to_string()),
            if tags.is_empty() {
                NULL
            } else {
                array(Oid::TEXT, tags)
            },
        ])
    });
    Ok(rows.collect())
}

pub(crate) fn pg_statistic_ext(
    s: &CatalogSnapshot,
    _: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    let rows = s.non_routines.values().filter_map(|desc| {
        let own = desc
            .as_statistics()
            .filter(|own| s.sampled_columns(own).is_some())?;
        let kinds = own.kinds.chars().map(|kind| Datum::text(kind.to_string()));
        Some(vec![
            Datum::Oid(desc.oid),
            Datum::Oid(own.table),
            Datum::text(&*desc.name),
            Datum::Oid(desc.schema),
            Datum::Oid(desc.owner),
            Datum::Int4(own.target.unwrap_or(-1)),
            vector(
                Oid::INT2,
                own.columns.iter().copied().map(Datum::Int2).collect(),
            ),
            array(Oid::CHAR, kinds.collect()),
            NULL,
        ])
    });
    Ok(rows.collect())
}

/// `pg_get_statisticsobjdef_columns`.
pub(crate) fn statistics_columns(s: &CatalogSnapshot, oid: Oid) -> Option<String> {
    let columns = s.sampled_columns(s.non_routines.get(&oid)?.as_statistics()?)?;
    Some(Vec::from_iter(columns.iter().map(|(_, own)| quoted(&own.name))).join(", "))
}

/// `pg_get_statisticsobjdef`.
pub(crate) fn statistics_definition(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    oid: Oid,
) -> Option<String> {
    let (desc, columns) = (s.non_routines.get(&oid)?, statistics_columns(s, oid)?);
    let own = desc.as_statistics()?;
    let table = io::to_text(&Datum::Oid(own.table), Oid::REGCLASS, cx);
    let kinds = StatisticsDesc::KINDS
        .iter()
        .filter(|(_, letter)| own.kinds.contains(*letter));
    let kinds = Vec::from_iter(kinds.map(|(name, _)| *name));
    let kinds = if kinds.len() < StatisticsDesc::KINDS.len() {
        format!(" ({})", kinds.join(", "))
    } else {
        String::new()
    };
    let name = [&s.schemas.get(&desc.schema)?.name, &desc.name]
        .map(|own| quoted(own))
        .join(".");
    Some(format!(
        "CREATE STATISTICS {name}{kinds} ON {columns} FROM {table}"
    ))
}
