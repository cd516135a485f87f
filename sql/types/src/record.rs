//! Rows as values: fields with their types, and either a composite type or the names of the columns, if known.

use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::array::ArrayValue;
use crate::datum::Datum;
use crate::defined::composite::attributes;
use crate::io::wire::with_blanks;
use crate::oid::Oid;
use crate::registry::EvalContext;
use crate::{PgType, UserTypes, io};

/// Names of the columns of a row.
pub type RowNames = Arc<[Arc<str>]>;

/// A field: its type and its value.
pub type Field = (Oid, Datum);

/// The type OID that marks the names field of a serialized record.
const NAMES: Oid = Oid(u32::MAX);

/// The type OID that marks the field with the composite type of a serialized record.
const TYPE: Oid = Oid(u32::MAX - 1);

/// Bytes after which a value is cut off in "Failing row contains", as in PostgreSQL.
const SHOWN_BYTES_MAX: usize = 64;

/// The fields of a row; none for NULL.
pub fn fields(row: &Datum) -> &[Field] {
    match row {
        Datum::Record(row) => row,
        _ => &[],
    }
}

/// The detail of an error about a row.
pub fn failing_row<'a>(
    row: impl Iterator<Item = (PgType, &'a Datum)>,
    eval: &dyn EvalContext,
) -> String {
    let shown = row.map(|(ty, value)| {
        if value.is_null() {
            return "null".to_owned();
        }
        let mut text = String::new();
        io::output(value, ty, eval, &mut text);
        if text.len() > SHOWN_BYTES_MAX {
            text.truncate(text.floor_char_boundary(SHOWN_BYTES_MAX));
            text.push_str("...");
        }
        text
    });
    format!(
        "Failing row contains ({}).",
        Vec::from_iter(shown).join(", ")
    )
}

/// A field with a value of the type `ty`. A field has no typmod, so a `char(n)` value carries its blank padding.
pub fn field(ty: PgType, value: Datum) -> Field {
    match ty.padded_width() {
        Some(width) => (ty.oid, with_blanks(&value, width)),
        None => (ty.oid, value),
    }
}

/// A row value; dereferences to the slice of its fields.
///
/// When serialized, its column names or its composite type are stored in an extra first field.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Vec<Field>", into = "Vec<Field>")]
pub struct RecordValue {
    names: Option<RowNames>,
    /// Its composite type, which has the names.
    ty: Option<Oid>,
    fields: Vec<Field>,
}

impl RecordValue {
    /// A row with a name for each field.
    pub fn named(fields: Vec<Field>, names: RowNames) -> Self {
        Self {
            names: Some(names),
            ty: None,
            fields,
        }
    }

    /// A value of a composite type.
    pub fn of_type(fields: Vec<Field>, ty: Oid) -> Self {
        Self {
            names: None,
            ty: Some(ty),
            fields,
        }
    }

    /// Its composite type, or else `record`.
    pub fn ty(&self) -> Oid {
        self.ty.unwrap_or(Oid::RECORD)
    }

    /// The name of a field: that of its column, else `f1`, `f2` and so on.
    pub fn name(&self, at: usize, types: &dyn UserTypes) -> Arc<str> {
        let known = match self.ty {
            Some(ty) => attributes(ty, types).and_then(|all| Some(&all.get(at)?.name)),
            None => self.names.as_ref().and_then(|names| names.get(at)),
        };
        known.map_or_else(|| format!("f{}", at + 1).into(), Arc::clone)
    }

    /// The extra first field of the serialized form.
    pub fn header(&self) -> Option<Field> {
        if let Some(ty) = self.ty {
            return Some((TYPE, Datum::Oid(ty)));
        }
        let names = self.names.as_ref()?.iter();
        let items = names.map(|n| Datum::Text(Arc::clone(n))).collect();
        let array = ArrayValue::vector(Oid::TEXT, items);
        Some((NAMES, Datum::Array(Arc::new(array))))
    }
}

impl Deref for RecordValue {
    type Target = [Field];

    fn deref(&self) -> &[Field] {
        &self.fields
    }
}

impl From<Vec<Field>> for RecordValue {
    fn from(mut fields: Vec<Field>) -> Self {
        if let Some(&(TYPE, Datum::Oid(ty))) = fields.first() {
            fields.remove(0);
            return Self::of_type(fields, ty);
        }
        let Some((NAMES, Datum::Array(names))) = fields.first() else {
            return Self {
                names: None,
                ty: None,
                fields,
            };
        };
        let text = |name: &Datum| -> Arc<str> { name.as_str().unwrap_or_default().into() };
        let names: RowNames = names.items.iter().map(text).collect();
        fields.remove(0);
        Self::named(fields, names)
    }
}

impl From<RecordValue> for Vec<Field> {
    fn from(record: RecordValue) -> Self {
        let header = record.header();
        header.into_iter().chain(record.fields).collect()
    }
}

/// The columns of a sequence.
pub const SEQUENCE_COLUMNS: &[(&str, Oid)] = &[
    ("last_value", Oid::INT8),
    ("log_cnt", Oid::INT8),
    ("is_called", Oid::BOOL),
];

/// The OUT parameters of a function that returns one row; none for any other function.
pub fn record_columns(function: &str) -> &'static [(&'static str, Oid)] {
    match function {
        "pg_identify_object" => &[
            ("type", Oid::TEXT),
            ("schema", Oid::TEXT),
            ("name", Oid::TEXT),
            ("identity", Oid::TEXT),
        ],
        "pg_sequence_parameters" => &[
            ("start_value", Oid::INT8),
            ("minimum_value", Oid::INT8),
            ("maximum_value", Oid::INT8),
            ("increment", Oid::INT8),
            ("cycle_option", Oid::BOOL),
            ("cache_size", Oid::INT8),
            ("data_type", Oid::OID),
        ],
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn column_names_survive_serialization() {
        let fields = vec![(Oid::INT4, Datum::Int4(1)), (Oid::TEXT, Datum::Null)];
        let named = RecordValue::named(fields.clone(), ["a".into(), "b".into()].into());
        for (record, names) in [(named, ["a", "b"]), (fields.into(), ["f1", "f2"])] {
            let written: Vec<Field> = record.into();
            let read = RecordValue::from(written);
            assert_eq!(read.len(), 2);
            assert_eq!(
                [0, 1].map(|at| read.name(at, &crate::NoUserTypes).to_string()),
                names
            );
        }
    }
}
