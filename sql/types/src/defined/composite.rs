//! Composite types: the row type of a table, of a view, or of `CREATE TYPE ... AS (...)`. Their input in the text
//! and the binary format; the output is that of any record.
//!
//! A value is a record that names its type. It has a field for each attribute that the type has now, so a change
//! of the attributes rewrites the stored values ([`reshaped`]).

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};

use super::user::{TypeDefinition, UserTypes};
use crate::array::ArrayValue;
use crate::body::DatumResult;
use crate::datum::Datum;
use crate::oid::{Oid, PgType};
use crate::record::RecordValue;
use crate::registry::EvalContext;
use crate::{format_type, io, typmod};

/// An attribute of a composite type.
#[derive(Clone, Debug, PartialEq)]
pub struct Attribute {
    pub name: Arc<str>,
    /// The type of its values.
    pub ty: PgType,
    /// Its domain, or else the OID of `ty`.
    pub declared: Oid,
}

/// The attributes of a composite type; `None` for another type, or one that is dropped.
pub fn attributes(ty: Oid, types: &dyn UserTypes) -> Option<&[Attribute]> {
    match &types.user_type(ty)?.definition {
        TypeDefinition::Composite(attributes) => Some(attributes),
        _ => None,
    }
}

/// Whether a value of the type, or a part of one, has to satisfy a domain.
pub fn has_domain(ty: Oid, types: &dyn UserTypes) -> bool {
    let desc = ty.underlying_user_type().and_then(|ty| types.user_type(ty));
    match desc.map(|desc| &desc.definition) {
        Some(TypeDefinition::Domain(_)) => true,
        Some(TypeDefinition::Composite(all)) => all.iter().any(|a| has_domain(a.declared, types)),
        Some(TypeDefinition::Enum(_) | TypeDefinition::Range(_) | TypeDefinition::Multirange)
        | None => false,
    }
}

/// A value of the type `ty` whose fields `value_of` supplies. Applies the attributes' type modifiers.
pub fn build(
    ty: Oid,
    types: &dyn UserTypes,
    mut value_of: impl FnMut(usize, &Attribute) -> DatumResult,
) -> DatumResult {
    let all = attributes(ty, types).ok_or_else(|| {
        let message = format!("type with OID {} does not exist", ty.0);
        SqlError::new(SqlState::UNDEFINED_OBJECT, message)
    })?;
    let fields = all.iter().enumerate().map(|(at, attribute)| {
        let value = typmod::apply(value_of(at, attribute)?, attribute.ty, false)?;
        Ok(crate::record::field(attribute.ty, value))
    });
    let fields = fields.collect::<Result<_, SqlError>>()?;
    Ok(Datum::Record(Arc::new(RecordValue::of_type(fields, ty))))
}

fn malformed(text: &str, detail: &'static str) -> SqlError {
    let message = format!("malformed record literal: \"{text}\"");
    SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message).with_detail(detail)
}

/// Takes the text of a field from `rest`, up to the comma or parenthesis after it. The inner `None` is NULL, the
/// outer one the end of the input.
fn take_field(rest: &mut &str) -> Option<Option<String>> {
    let (mut field, mut is_quoted) = (String::new(), false);
    let mut chars = rest.char_indices().peekable();
    loop {
        match chars.next()? {
            (at, ',' | ')') if !is_quoted => {
                *rest = rest.get(at..)?;
                return Some((at > 0).then_some(field));
            }
            (_, '\\') => field.push(chars.next()?.1),
            (_, '"') if is_quoted && chars.next_if(|(_, c)| *c == '"').is_some() => field.push('"'),
            (_, '"') => is_quoted = !is_quoted,
            (_, other) => field.push(other),
        }
    }
}

/// Reads the text format, `(1,"a b",)`.
pub(crate) fn input(text: &str, ty: Oid, cx: &dyn EvalContext) -> DatumResult {
    let is_space = |c: char| c.is_ascii_whitespace() || c == '\x0b';
    let mut rest = (text.trim_start_matches(is_space).strip_prefix('('))
        .ok_or_else(|| malformed(text, "Missing left parenthesis."))?;
    let value = build(ty, cx.types(), |at, attribute| {
        if at > 0 {
            rest = (rest.strip_prefix(',')).ok_or_else(|| malformed(text, "Too few columns."))?;
        }
        match take_field(&mut rest).ok_or_else(|| malformed(text, "Unexpected end of input."))? {
            Some(field) => io::input(&field, attribute.ty, cx),
            None => Ok(Datum::Null),
        }
    })?;
    match rest.strip_prefix(')') {
        None => Err(malformed(text, "Too many columns.")),
        Some(junk) if junk.chars().all(is_space) => Ok(value),
        Some(_) => Err(malformed(text, "Junk after right parenthesis.")),
    }
}

fn take_bytes<'a>(rest: &mut &'a [u8], count: usize) -> Result<&'a [u8], SqlError> {
    rest.split_off(..count).ok_or_else(|| {
        let message = "insufficient data left in message";
        SqlError::new(SqlState::INVALID_BINARY_REPRESENTATION, message)
    })
}

fn take_int(rest: &mut &[u8]) -> Result<i32, SqlError> {
    let bytes = take_bytes(rest, 4)?.first_chunk().copied();
    Ok(i32::from_be_bytes(bytes.unwrap_or_default()))
}

/// Reads the binary format: the number of fields, then the type, length and bytes of each.
pub(crate) fn receive(mut rest: &[u8], ty: Oid, cx: &dyn EvalContext) -> DatumResult {
    let mismatch = |message| SqlError::new(SqlState::DATATYPE_MISMATCH, message);
    let (sent, expected) = (
        take_int(&mut rest)?,
        attributes(ty, cx.types()).map_or(0, <[_]>::len),
    );
    if usize::try_from(sent) != Ok(expected) {
        return Err(mismatch(format!(
            "wrong number of columns: {sent}, expected {expected}"
        )));
    }
    let value = build(ty, cx.types(), |at, attribute| {
        let sent = Oid(take_int(&mut rest)?.cast_unsigned());
        if sent != attribute.ty.oid && sent.contradicts(attribute.declared) {
            let [sent, expected] = [sent, attribute.declared]
                .map(|ty| format!("{} ({})", ty.0, format_type(PgType::new(ty), cx.types())));
            return Err(mismatch(format!(
                "binary data has type {sent} instead of expected {expected} in record column {}",
                at + 1
            )));
        }
        match take_int(&mut rest)? {
            -1 => Ok(Datum::Null),
            length => {
                let bytes = take_bytes(&mut rest, usize::try_from(length).unwrap_or(usize::MAX))?;
                io::receive(bytes, attribute.ty.oid, cx)
            }
        }
    })?;
    match rest.is_empty() {
        true => Ok(value),
        false => Err(SqlError::new(
            SqlState::INVALID_BINARY_REPRESENTATION,
            "incorrect binary data format",
        )),
    }
}

/// How the attributes of a composite type change.
pub struct Reshaping {
    pub ty: Oid,
    /// For each new attribute: its type, and its position among the old ones unless it is added.
    pub fields: Vec<(Oid, Option<usize>)>,
}

/// `value` with all records of the changed type within it converted.
pub fn reshaped(value: &Datum, change: &Reshaping) -> Datum {
    match value {
        Datum::Array(array) => Datum::Array(Arc::new(ArrayValue {
            element: array.element,
            dims: array.dims.clone(),
            items: Vec::from_iter(array.items.iter().map(|item| reshaped(item, change))),
        })),
        Datum::Record(record) => {
            let old = |at: &Option<usize>| Some(record.get((*at)?)?.1.clone());
            let fields = match record.ty() == change.ty {
                true => (change.fields.iter())
                    .map(|(ty, at)| (*ty, old(at).unwrap_or_default()))
                    .collect(),
                false => (record.iter())
                    .map(|(ty, field)| (*ty, reshaped(field, change)))
                    .collect(),
            };
            Datum::Record(Arc::new(RecordValue::of_type(fields, record.ty())))
        }
        other => other.clone(),
    }
}
