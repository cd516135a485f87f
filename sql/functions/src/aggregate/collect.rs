//! string_agg, array_agg, json(b)_agg, json(b)_object_agg.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::catch_interrupt;
use pontoon_base::memory_limit::{self, Buffer};
use pontoon_types::array::ArrayValue;
use pontoon_types::datum::Datum;
use pontoon_types::json::{Json, quote};
use pontoon_types::oid::{Oid, PgType};
use pontoon_types::registry::{AggregateImpl, AggregateState, EvalContext};

use super::State;
use crate::json::{append_datum, check_unique_keys, datum_to_value, key_text};

/// The result to build from the collected rows.
#[derive(Clone, Copy)]
enum ResultKind {
    Text,
    Bytes,
    /// With the type of the aggregate's argument.
    Array(Oid),
    Json,
    Jsonb,
    JsonObject,
    JsonbObject,
}

/// Keeps the rows; the partial state is the rows as an array of records.
struct Collect {
    /// The aggregate's arguments for each input row.
    rows: Vec<Vec<Datum>>,
    into: ResultKind,
    /// Memory of the values in `rows`.
    bytes: usize,
    /// JSON leaves out the rows whose value is NULL.
    omits_null: bool,
    has_unique_keys: bool,
}

impl AggregateState for Collect {
    fn update(&mut self, args: &[Datum]) -> Result<(), SqlError> {
        let skip = matches!(self.into, ResultKind::Text | ResultKind::Bytes)
            && args.first().is_none_or(Datum::is_null);
        if matches!(self.into, ResultKind::JsonObject | ResultKind::JsonbObject)
            && args.first().is_none_or(Datum::is_null)
        {
            return Err(SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                "field name must not be null",
            ));
        }
        if !skip {
            let bytes = args.iter().map(Datum::memory).sum::<usize>();
            self.bytes += bytes;
            memory_limit::track_retained(bytes)?;
            memory_limit::push_row(&mut self.rows, args.to_vec())?;
        }
        Ok(())
    }
    fn merge(&mut self, partial: &[Datum]) -> Result<(), SqlError> {
        if let [Datum::Array(rows)] = partial {
            for row in &rows.items {
                if let Datum::Record(fields) = row {
                    self.update(&fields.iter().map(|(_, v)| v.clone()).collect::<Vec<_>>())?;
                }
            }
        }
        Ok(())
    }
    fn partial(&self) -> Result<Vec<Datum>, SqlError> {
        let rows = self
            .rows
            .iter()
            .map(|row| Datum::record(row.iter().map(|v| (Oid::INVALID, v.clone())).collect()))
            .collect();
        Ok(vec![Datum::Array(Arc::new(ArrayValue::vector(
            Oid::RECORD,
            rows,
        )))])
    }
    fn finish(&self, cx: &dyn EvalContext) -> Result<Datum, SqlError> {
        if self.rows.is_empty() {
            return Ok(Datum::Null);
        }
        let value = |row: &Vec<Datum>, i: usize| row.get(i).cloned().unwrap_or_default();
        if self.has_unique_keys {
            let keys = self.rows.iter().filter_map(|row| row.first());
            check_unique_keys(keys, matches!(self.into, ResultKind::JsonbObject), cx)?;
        }
        let is_omitted =
            |row: &Vec<Datum>| self.omits_null && row.last().is_none_or(Datum::is_null);
        let kept = || self.rows.iter().filter(|row| !is_omitted(row));
        Ok(match self.into {
            ResultKind::Text => {
                let mut out = Buffer::default();
                for (i, row) in self.rows.iter().enumerate() {
                    if i > 0 {
                        out.push(value(row, 1).as_str().unwrap_or(""))?;
                    }
                    out.push(value(row, 0).as_str().unwrap_or(""))?;
                }
                Datum::Text(out.finish()?)
            }
            ResultKind::Bytes => {
                let _reservation = memory_limit::reserve(self.bytes)?;
                let mut out = Vec::new();
                for (i, row) in self.rows.iter().enumerate() {
                    if let (true, Datum::Bytea(v)) = (i > 0, value(row, 1)) {
                        out.extend_from_slice(&v);
                    }
                    if let Datum::Bytea(v) = value(row, 0) {
                        out.extend_from_slice(&v);
                    }
                }
                Datum::Bytea(out.into())
            }
            ResultKind::Array(element) => {
                let _reservation = memory_limit::reserve(self.rows.len() * size_of::<Datum>())?;
                let items: Vec<Datum> = self.rows.iter().map(|row| value(row, 0)).collect();
                Datum::Array(Arc::new(ArrayValue::collected(element, items)?))
            }
            ResultKind::Json => {
                let mut out = Buffer::default();
                out.push("[")?;
                for (i, row) in kept().enumerate() {
                    let value = value(row, 0);
                    if i > 0 {
                        out.push(", ")?;
                        if matches!(value, Datum::Array(_) | Datum::Record(_)) {
                            out.push("\n ")?;
                        }
                    }
                    out.write(|out| append_datum(&value, cx, out))?;
                }
                out.push("]")?;
                Datum::Json(out.finish()?)
            }
            ResultKind::Jsonb => {
                // Memory for one copy of the values and two of their text.
                let _reservation = memory_limit::reserve(self.bytes * 3)?;
                let items = kept()
                    .map(|row| datum_to_value(&value(row, 0), cx))
                    .collect::<Result<_, _>>()?;
                let value = Json::Array(items);
                Datum::Json(catch_interrupt(|| value.to_text())?.into())
            }
            ResultKind::JsonObject => {
                let mut out = Buffer::default();
                out.push("{ ")?;
                for (i, row) in kept().enumerate() {
                    if i > 0 {
                        out.push(", ")?;
                    }
                    let key = key_text(&value(row, 0), cx)?;
                    out.write(|out| quote(&key, out))?;
                    out.push(" : ")?;
                    out.write(|out| append_datum(&value(row, 1), cx, out))?;
                }
                out.push(" }")?;
                Datum::Json(out.finish()?)
            }
            ResultKind::JsonbObject => {
                let pair = |row: &Vec<Datum>| -> Result<_, SqlError> {
                    let key = key_text(&value(row, 0), cx)?;
                    Ok((key, datum_to_value(&value(row, 1), cx)?))
                };
                let _reservation = memory_limit::reserve(self.bytes * 3)?;
                let pairs = kept().map(pair).collect::<Result<_, SqlError>>()?;
                let value = Json::object(pairs);
                Datum::Json(catch_interrupt(|| value.to_text())?.into())
            }
        })
    }
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.bytes
    }
}

fn collect(into: ResultKind) -> State {
    Box::new(Collect {
        rows: Vec::new(),
        into,
        bytes: 0,
        omits_null: false,
        has_unique_keys: false,
    })
}
fn string_agg(_: &[PgType]) -> State {
    collect(ResultKind::Text)
}
fn bytes_agg(_: &[PgType]) -> State {
    collect(ResultKind::Bytes)
}
fn array_agg(args: &[PgType]) -> State {
    collect(ResultKind::Array(args.first().map_or(Oid::TEXT, |t| t.oid)))
}
fn json_state<const IS_JSONB: bool, const OMITS_NULL: bool, const HAS_UNIQUE_KEYS: bool>(
    args: &[PgType],
) -> State {
    Box::new(Collect {
        rows: Vec::new(),
        into: match (args.len(), IS_JSONB) {
            (2, true) => ResultKind::JsonbObject,
            (2, false) => ResultKind::JsonObject,
            (_, true) => ResultKind::Jsonb,
            (_, false) => ResultKind::Json,
        },
        bytes: 0,
        omits_null: OMITS_NULL,
        has_unique_keys: HAS_UNIQUE_KEYS,
    })
}

/// `json_agg`, `json_object_agg` and their variants. The internal ones return `jsonb` for a value of that type.
fn json_aggregate(name: &str, args: &[Oid]) -> Option<fn(&[PgType]) -> State> {
    let (family, variant) = name.split_once("_agg")?;
    let is_jsonb = match family.trim_end_matches("_object") {
        "json" => false,
        "jsonb" => true,
        "pontoon_json" => args.last() == Some(&Oid::JSONB),
        _ => return None,
    };
    Some(
        match (
            is_jsonb,
            variant.contains("strict"),
            variant.contains("unique"),
        ) {
            (false, false, false) => json_state::<false, false, false>,
            (false, false, true) => json_state::<false, false, true>,
            (false, true, false) => json_state::<false, true, false>,
            (false, true, true) => json_state::<false, true, true>,
            (true, false, false) => json_state::<true, false, false>,
            (true, false, true) => json_state::<true, false, true>,
            (true, true, false) => json_state::<true, true, false>,
            (true, true, true) => json_state::<true, true, true>,
        },
    )
}

/// The implementation of the aggregate `name`; `None` if this file has none for the call.
pub(super) fn body(name: &str, args: &[Oid]) -> Option<AggregateImpl> {
    let start: fn(&[PgType]) -> State = match (name, args) {
        ("string_agg", [Oid::BYTEA, _]) => bytes_agg,
        // Without a second argument the delimiter is empty.
        ("string_agg" | "xmlagg", _) => string_agg,
        ("array_agg", _) => array_agg,
        _ => json_aggregate(name, args)?,
    };
    Some(AggregateImpl {
        start,
        partial: &[Oid::RECORD_ARRAY],
        strict: false,
        native: None,
    })
}
