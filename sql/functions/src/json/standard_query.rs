//! JSON_EXISTS, JSON_QUERY, JSON_VALUE, and the rows of JSON_TABLE.
//!
//! ON ERROR takes the errors that a silent path suppresses, and those of the conversion to the result's type.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_base::stack::with_stack;
use pontoon_types::body::{Args, DatumResult, SetReturning};
use pontoon_types::defined::composite;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::json::{Json, compare_object_keys, parse_raw, parse_value};
use pontoon_types::jsonpath::item::Item;
use pontoon_types::jsonpath::moment::Moment;
use pontoon_types::jsonpath::parser::parse;
use pontoon_types::jsonpath::tree::JsonPath;
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{Datum, Oid, PgType, format_type, io, typmod};

use super::build::datum_to_value;
use super::record::field;
use super::standard::read_as;
use crate::jsonpath::{Evaluated, Halt, Sink, with_evaluator};

/// The object of the variables, from their names and values in turn. The first of a name counts.
fn variables(pairs: &[Datum], cx: &dyn EvalContext) -> Result<Item, SqlError> {
    let mut members = Vec::new();
    for [name, value] in pairs.as_chunks().0 {
        let item = match value {
            Datum::Array(_)
            | Datum::Record(_)
            | Datum::Interval(_)
            | Datum::Bytea(_)
            | Datum::Uuid(_)
            | Datum::Other(_) => {
                let name = format_type(PgType::new(io::type_of(value)), cx.types());
                return Err(invalid_parameter(format!(
                    "could not convert value of type {name} to jsonpath"
                )));
            }
            _ if let Some(moment) = Moment::of(value, cx) => Item::Moment(moment),
            other => Item::of(datum_to_value(other, cx)?, 1, false),
        };
        members.push((name.as_str().unwrap_or_default().to_owned(), item));
    }
    members.sort_by(|(one, _), (other, _)| compare_object_keys(one, other));
    members.dedup_by(|(one, _), (other, _)| one == other);
    Ok(Item::Object(members.into(), 0))
}

fn results(
    cx: &dyn EvalContext,
    path: &JsonPath,
    root: &Item,
    variables: &Item,
) -> Evaluated<Vec<Item>> {
    with_evaluator(
        cx,
        path,
        (root, Some(variables)),
        true,
        |evaluator, path, scope| {
            let mut items = Vec::new();
            evaluator.evaluate(path, scope, &mut Sink::All(&mut items))?;
            Ok(items)
        },
    )
}

/// An error of a conversion, which ON ERROR takes if it is about the data.
fn of_conversion(error: SqlError) -> Halt {
    match error.state.0.starts_with(b"22") {
        true => Halt::Mismatch(error),
        false => Halt::Error(error),
    }
}

/// One evaluation of a query.
struct JsonQuery<'a> {
    cx: &'a dyn EvalContext,
    clauses: &'a str,
    ty: PgType,
    /// The name of its column in JSON_TABLE, or nothing.
    column: &'a str,
}

impl JsonQuery<'_> {
    /// The query for a message.
    fn place(&self, form: &str) -> String {
        match self.column {
            "" => format!("in {form}"),
            column => format!("for column \"{column}\""),
        }
    }

    fn of_truth(&self, truth: bool) -> DatumResult {
        match self.ty.oid {
            Oid::BOOL => Ok(Datum::Bool(truth)),
            Oid::INT4 => Ok(Datum::Int4(truth.into())),
            _ => read_as(&truth.to_string(), self.ty, self.cx),
        }
    }

    fn of_document(&self, item: &Item) -> DatumResult {
        let (ty, text) = (self.ty, item.to_json().to_text());
        match item {
            Item::String(text) if self.clauses.contains("OMIT QUOTES") => {
                read_as(text, ty, self.cx)
            }
            _ if matches!(ty.oid, Oid::JSON | Oid::JSONB) => Ok(Datum::Json(text.into())),
            _ if ty.oid.is_composite() || registry().element_of(ty.oid).is_some() => {
                let value = field(&parse_raw(&text)?, self.column, ty, self.cx)?;
                if composite::has_domain(ty.oid, self.cx.types()) {
                    self.cx
                        .user_code()?
                        .check_domains(std::slice::from_ref(&value), ty.oid)?;
                }
                typmod::apply(value, ty, false)
            }
            _ => read_as(&text, ty, self.cx),
        }
    }

    fn document(&self, items: Vec<Item>) -> Evaluated<Datum> {
        let item = match items.as_slice() {
            [one] if !self.clauses.contains("UNCONDITIONAL") => one,
            _ if self.clauses.contains("CONDITIONAL") => &Item::Array(items.into()),
            _ => {
                let place = self.place("JSON_QUERY");
                let message = format!(
                    "JSON path expression {place} must return single item when no wrapper is requested"
                );
                return Err(Halt::Mismatch(
                    SqlError::new(SqlState::MORE_THAN_ONE_SQL_JSON_ITEM, message).with_hint(
                        "Use the WITH WRAPPER clause to wrap SQL/JSON items into an array.",
                    ),
                ));
            }
        };
        self.of_document(item).map_err(of_conversion)
    }

    fn scalar(&self, items: &[Item]) -> Evaluated<Datum> {
        let misfit = |state| {
            let place = self.place("JSON_VALUE");
            let message = format!("JSON path expression {place} must return single scalar item");
            Err(Halt::Mismatch(SqlError::new(state, message)))
        };
        let text = match items {
            [Item::Null] => return Ok(Datum::Null),
            [Item::Array(_) | Item::Object(..)] => {
                return misfit(SqlState::SQL_JSON_SCALAR_REQUIRED);
            }
            [one] if matches!(self.ty.oid, Oid::JSON | Oid::JSONB) => one.to_json().to_text(),
            [Item::Bool(truth)] => (if *truth { "t" } else { "f" }).to_owned(),
            [Item::Number(number)] => number.to_string(),
            [Item::String(text)] => text.to_string(),
            [Item::Moment(moment)] => {
                let value = moment.datum(false, self.cx);
                io::to_text(&value, io::type_of(&value), self.cx)
            }
            _ => return misfit(SqlState::MORE_THAN_ONE_SQL_JSON_ITEM),
        };
        read_as(&text, self.ty, self.cx).map_err(of_conversion)
    }

    /// The result by the clause for an event; `error` is that of the behavior ERROR.
    fn upon(&self, event: &str, default: &Datum, error: SqlError) -> DatumResult {
        let mut clauses = self.clauses.split(',');
        match clauses.find_map(|clause| clause.strip_suffix(event)) {
            Some("ERROR") => Err(error),
            Some("DEFAULT") => Ok(default.clone()),
            Some("TRUE") => self.of_truth(true),
            Some("EMPTY ARRAY") => self.of_document(&Item::of(Json::Array(Vec::new()), 0, false)),
            Some("EMPTY OBJECT") => self.of_document(&Item::of(Json::Object(Vec::new()), 0, false)),
            _ => Ok(Datum::Null),
        }
    }
}

/// Evaluates a query, whose document is not NULL.
pub(super) fn query(
    cx: &dyn EvalContext,
    (form, clauses): (&str, &str),
    ty: PgType,
    a: &[Datum],
) -> DatumResult {
    if a.datum(1).is_null() {
        return Ok(Datum::Null);
    }
    let query = JsonQuery {
        cx,
        clauses,
        ty,
        column: a.text(4)?,
    };
    let text = a.stored_text(1)?;
    let (path, variables) = (parse(text)?, variables(a.get(5..).unwrap_or_default(), cx)?);
    let root = Item::of(parse_value(a.text(0)?)?, 0, text.contains(".keyvalue()"));
    let evaluated = match form {
        "JSON_EXISTS" => with_evaluator(
            cx,
            &path,
            (&root, Some(&variables)),
            true,
            |evaluator, path, scope| {
                query
                    .of_truth(evaluator.exists(path, scope)?)
                    .map_err(of_conversion)
            },
        ),
        _ => match results(cx, &path, &root, &variables) {
            Ok(items) if items.is_empty() => {
                let of_column = match query.column {
                    "" => String::new(),
                    column => format!(" of column \"{column}\""),
                };
                let message = format!("no SQL/JSON item found for specified path{of_column}");
                return query.upon(
                    " ON EMPTY",
                    a.datum(2),
                    SqlError::new(SqlState::NO_SQL_JSON_ITEM, message),
                );
            }
            Ok(items) if form == "JSON_QUERY" => query.document(items),
            Ok(items) => query.scalar(&items),
            Err(halt) => Err(halt),
        },
    };
    match evaluated {
        Err(Halt::Mismatch(_)) if form == "JSON_EXISTS" && !clauses.ends_with(" ON ERROR") => {
            query.of_truth(false)
        }
        Err(Halt::Mismatch(error)) => query.upon(" ON ERROR", a.datum(3), error),
        other => other.map_err(Halt::into_error),
    }
}

/// Joins the items of the paths of a JSON_TABLE.
struct PathJoin<'a> {
    cx: &'a dyn EvalContext,
    /// Each path with the indexes of those nested in it.
    paths: Vec<(JsonPath, Vec<usize>)>,
    variables: Item,
    raises: bool,
    /// The item and the number of each path so far, and the values of the variables.
    row: Vec<Datum>,
    rows: Vec<Vec<Datum>>,
}

impl PathJoin<'_> {
    fn set(&mut self, at: usize, values: [Datum; 2]) {
        for (place, value) in self.row.iter_mut().skip(2 * at).zip(values) {
            *place = value;
        }
    }

    /// Adds the rows of a path below an item. An item without nested rows has one of its own.
    fn expand(&mut self, at: usize, parent: &Item) -> Result<(), SqlError> {
        let Some((path, nested)) = self.paths.get(at) else {
            return Ok(());
        };
        let items = match results(self.cx, path, parent, &self.variables) {
            Err(Halt::Mismatch(_)) if !self.raises => Vec::new(),
            items => items.map_err(Halt::into_error)?,
        };
        let nested = nested.clone();
        for (number, item) in (1..).zip(&items) {
            self.cx.check_cancelled()?;
            let (text, before) = (item.to_json().to_text(), self.rows.len());
            memory_limit::track_retained(text.len())?;
            self.set(at, [Datum::Json(text.into()), Datum::Int4(number)]);
            for child in &nested {
                with_stack(|| self.expand(*child, item))?;
            }
            if self.rows.len() == before {
                memory_limit::push_row(&mut self.rows, self.row.clone())?;
            }
        }
        self.set(at, [Datum::Null, Datum::Null]);
        Ok(())
    }
}

/// The arguments are the document, whether errors are raised, the count of paths, each path with the index of its
/// parent, and the variables.
fn table(cx: &dyn EvalContext, a: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
    let Some(document) = a.datum(0).as_str() else {
        return Ok(Vec::new());
    };
    let index = |args: &[Datum], at| {
        args.int(at)
            .map(|own| usize::try_from(own).unwrap_or_default())
    };
    let rest = a.get(3..).unwrap_or_default();
    let (written, pairs) = rest.split_at_checked(2 * index(a, 2)?).unwrap_or_default();
    let (mut paths, mut with_ids) = (Vec::<(JsonPath, Vec<usize>)>::new(), false);
    for (at, own) in written.chunks(2).enumerate() {
        if let Some((_, nested)) = paths.get_mut(index(own, 1)?) {
            nested.push(at);
        }
        with_ids |= own.stored_text(0)?.contains(".keyvalue()");
        paths.push((parse(own.stored_text(0)?)?, Vec::new()));
    }
    let mut row = vec![Datum::Null; written.len()];
    row.extend(pairs.iter().skip(1).step_by(2).cloned());
    let mut join = PathJoin {
        cx,
        paths,
        variables: variables(pairs, cx)?,
        raises: a.bool(1)?,
        row,
        rows: Vec::new(),
    };
    join.expand(0, &Item::of(parse_value(document)?, 0, with_ids))?;
    Ok(join.rows)
}

pub(crate) const SET_FUNCTIONS: &[SetReturning] = &[("pontoon_json_table", table, &[])];
