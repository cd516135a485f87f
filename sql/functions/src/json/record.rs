//! `json_to_record`, `json_populate_record` and their families: turn JSON objects into rows, with the columns that
//! the query defines or the attributes of a composite type.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_base::stack::with_stack;
use pontoon_types::body::{Args, DatumResult};
use pontoon_types::defined::composite;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::json::parse::{Raw, RawKind, parse_raw};
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{ArrayValue, Datum, Oid, PgType, format_type, io};

use super::ops::member;

/// What PostgreSQL's errors call the conversion of a JSON value to a composite one.
const COMPOSITE_READER: &str = "populate_composite";

/// Implements `json_to_record`, `json_to_recordset` and their `jsonb` variants. After the JSON value, the
/// binder passes the name of the called function, and the name and type of each column.
pub(super) fn to_records(
    cx: &dyn EvalContext,
    args: &[Datum],
) -> Result<Vec<Vec<Datum>>, SqlError> {
    let [json, Datum::Text(function), columns @ ..] = args else {
        let message = "could not determine row type for result of json_to_recordset";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Call the function in the FROM clause using a column definition list."));
    };
    rows_of(cx, json, function, |object| {
        let row = columns.chunks(2).map(|column| {
            let key = column.text(0)?;
            let ty = PgType::new(column.oid(1)?);
            member(object, key).map_or(Ok(Datum::Null), |value| field(value, key, ty, cx))
        });
        row.collect()
    })
}

/// The fields of a record as a row. The further arguments are the types that a column definition list gives them.
pub(super) fn fields_of(cx: &dyn EvalContext, args: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
    let wanted = args.get(1..).unwrap_or_default();
    let Datum::Record(fields) = args.datum(0) else {
        return Ok(vec![vec![Datum::Null; wanted.len()]]);
    };
    let mismatch = |detail| {
        let message = "function return row and query-specified return row do not match";
        SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_detail(detail)
    };
    if fields.len() != wanted.len() {
        let (own, plural) = (fields.len(), if fields.len() == 1 { "" } else { "s" });
        return Err(mismatch(format!(
            "Returned row contains {own} attribute{plural}, but query expects {}.",
            wanted.len()
        )));
    }
    for (at, (ty, _)) in fields.iter().enumerate() {
        if *ty != wanted.oid(at)? && (*ty, wanted.oid(at)?) != (Oid::UNKNOWN, Oid::TEXT) {
            let [own, wanted] =
                [*ty, wanted.oid(at)?].map(|ty| format_type(PgType::new(ty), cx.types()));
            return Err(mismatch(format!(
                "Returned type {own} at ordinal position {}, but query expects {wanted}.",
                at + 1
            )));
        }
    }
    Ok(vec![
        fields.iter().map(|(_, value)| value.clone()).collect(),
    ])
}

/// Implements `json_populate_record`, `json_populate_recordset` and their `jsonb` variants, which `function`
/// names. The last argument is the type of the first.
pub(super) fn populate(
    cx: &dyn EvalContext,
    args: &[Datum],
    function: &str,
) -> Result<Vec<Vec<Datum>>, SqlError> {
    let (base, ty) = (args.datum(0), args.oid(args.len().saturating_sub(1))?);
    if let (Oid::RECORD, Datum::Record(fields)) = (ty, base) {
        return rows_of(cx, args.datum(1), function, |object| {
            let fields = (1..).zip(fields.iter()).map(|(number, (ty, old))| {
                let key = format!("f{number}");
                let new = member(object, &key).map(|own| field(own, &key, PgType::new(*ty), cx));
                Ok((*ty, new.transpose()?.unwrap_or_else(|| old.clone())))
            });
            Ok(vec![Datum::record(
                fields.collect::<Result<_, SqlError>>()?,
            )])
        });
    }
    if ty == Oid::RECORD {
        return Err(
            SqlError::unsupported(format!("{function} of a null record"))
                .with_hint("Cast the first argument to a composite type."),
        );
    }
    if !ty.is_composite() {
        let message = format!("first argument of {function} must be a row type");
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
    }
    if args.datum(1).is_null() && !function.ends_with("set") {
        return Ok(vec![vec![base.clone()]]);
    }
    let called = if function.ends_with("set") {
        function
    } else {
        COMPOSITE_READER
    };
    let rows = rows_of(cx, args.datum(1), called, |object| {
        Ok(vec![populated(object, base, ty, cx)?])
    })?;
    if composite::has_domain(ty, cx.types()) {
        cx.user_code()?.check_domains(&rows.concat(), ty)?;
    }
    Ok(rows)
}

/// [`populate`] for the functions that return one row.
pub(super) fn populate_one(cx: &dyn EvalContext, args: &[Datum], function: &str) -> DatumResult {
    Ok(populate(cx, args, function)?
        .concat()
        .pop()
        .unwrap_or_default())
}

/// The value of the composite type `ty` with the members of `object`, and otherwise the fields of `base`.
fn populated(object: &Raw<'_>, base: &Datum, ty: Oid, cx: &dyn EvalContext) -> DatumResult {
    composite::build(ty, cx.types(), |at, attribute| {
        let old = match base {
            Datum::Record(fields) => fields.get(at).map_or(&Datum::Null, |(_, value)| value),
            _ => &Datum::Null,
        };
        match member(object, &attribute.name) {
            Some(inner)
                if matches!(inner.kind, RawKind::Object(_)) && attribute.ty.oid.is_composite() =>
            {
                populated(inner, old, attribute.ty.oid, cx)
            }
            Some(value) => field(value, &attribute.name, attribute.ty, cx),
            None => Ok(old.clone()),
        }
    })
}

/// A row for the JSON object `json` or, if the name of the `function` ends in `set`, for each object of that array.
fn rows_of(
    cx: &dyn EvalContext,
    json: &Datum,
    function: &str,
    row_of: impl Fn(&Raw<'_>) -> Result<Vec<Datum>, SqlError>,
) -> Result<Vec<Vec<Datum>>, SqlError> {
    let is_set = function.ends_with("set");
    let json = parse_raw(json.as_str().unwrap_or(if is_set { "[]" } else { "{}" }))?;
    let refuse = |kind| {
        Err(invalid_parameter(format!(
            "cannot call {function} on {kind}"
        )))
    };
    let objects = match (&json.kind, is_set) {
        (RawKind::Array(items), true) => items.as_slice(),
        (RawKind::Object(_), false) => std::slice::from_ref(&json),
        (RawKind::Array(_), false) => return refuse("an array"),
        (RawKind::Object(_), true) => return refuse("an object"),
        _ => return refuse("a scalar"),
    };
    let mut rows = Vec::new();
    for object in objects {
        cx.check_cancelled()?;
        if !matches!(object.kind, RawKind::Object(_)) {
            return Err(invalid_parameter(format!(
                "argument of {function} must be an array of objects"
            )));
        }
        memory_limit::push_row(&mut rows, row_of(object)?)?;
    }
    Ok(rows)
}

/// Converts the member `key` of an object, or an element of that.
pub(super) fn field(value: &Raw<'_>, key: &str, ty: PgType, cx: &dyn EvalContext) -> DatumResult {
    let ty = ty.oid;
    match (&value.kind, registry().element_of(ty)) {
        (RawKind::Null, _) => Ok(Datum::Null),
        (RawKind::String(_), _) => io::input(input_text(value, ty), PgType::new(ty), cx),
        (RawKind::Object(_), _) if ty.is_composite() => populated(value, &Datum::Null, ty, cx),
        (kind, _) if ty.is_composite() => {
            let kind = if matches!(kind, RawKind::Array(_)) {
                "an array"
            } else {
                "a scalar"
            };
            Err(invalid_parameter(format!(
                "cannot call {COMPOSITE_READER} on {kind}"
            )))
        }
        (_, None) => io::input(value.text, PgType::new(ty), cx),
        (RawKind::Array(items), Some(element)) if element.is_composite() => {
            let items = items
                .iter()
                .map(|item| field(item, key, PgType::new(element), cx));
            let items = items.collect::<Result<_, _>>()?;
            Ok(Datum::Array(ArrayValue::vector(element, items).into()))
        }
        (RawKind::Array(_), Some(element)) => {
            // The first item at each depth decides the dimensions. Deeper arrays are elements.
            let (mut dimensions, mut inner, mut literal) = (0, Some(value), String::new());
            while let Some(RawKind::Array(items)) = inner.map(|own| &own.kind) {
                (dimensions, inner) = (dimensions + 1, items.first());
            }
            append_literal(value, (element, dimensions), &mut literal);
            if inner.is_none() && !literal.contains(['"', 'N']) {
                literal = "{}".to_owned();
            }
            io::input(&literal, PgType::new(ty), cx)
        }
        (_, Some(_)) => Err(SqlError::new(
            SqlState::INVALID_TEXT_REPRESENTATION,
            "expected JSON array",
        )
        .with_hint(format!("See the value of key \"{key}\"."))),
    }
}

/// The text for the input function of `ty`. A string loses its quotes unless `ty` is `json` or `jsonb`.
fn input_text<'a>(value: &'a Raw<'_>, ty: Oid) -> &'a str {
    match &value.kind {
        RawKind::String(text) if !matches!(ty, Oid::JSON | Oid::JSONB) => text,
        _ => value.text,
    }
}

/// Writes a JSON array, or a part of it, in the text format of SQL arrays.
fn append_literal(value: &Raw<'_>, (element, dimensions): (Oid, usize), out: &mut String) {
    match &value.kind {
        RawKind::Null => out.push_str("NULL"),
        RawKind::Array(items) if dimensions > 0 => {
            out.push('{');
            for (n, item) in items.iter().enumerate() {
                out.extend((n > 0).then_some(','));
                with_stack(|| append_literal(item, (element, dimensions - 1), out));
            }
            out.push('}');
        }
        _ => out.extend([
            "\"",
            &input_text(value, element)
                .replace('\\', "\\\\")
                .replace('"', "\\\""),
            "\"",
        ]),
    }
}
