//! [`Item`]: a value that a path reads or yields. Its parts are shared, so that an accessor copies nothing.

use std::rc::Rc;

use pontoon_base::stack::with_stack;

use super::moment::Moment;
use crate::json::{Json, compare_object_keys};
use crate::numeric::Numeric;

/// The distance between the bases of the object ids of two consecutive documents.
const IDS_PER_DOCUMENT: i64 = 10_000_000_000;

#[derive(Clone)]
pub enum Item {
    Null,
    Bool(bool),
    Number(Numeric),
    String(Rc<str>),
    /// A date, time or timestamp: the result of `.datetime()`.
    Moment(Moment),
    Array(Rc<[Item]>),
    /// The members in the order of jsonb, and the id that `.keyvalue()` reports.
    Object(Rc<[(String, Item)]>, i64),
}

/// Assigns the ids of objects. As in PostgreSQL, an id is the object's byte offset in the stored form that
/// PostgreSQL has for the document, plus a base that differs between documents.
struct IdCounter {
    offset: i64,
    /// False if the path reports no id; then numbers are not measured.
    is_exact: bool,
}

impl IdCounter {
    /// Counts a part that starts at a multiple of four bytes, and returns its offset.
    fn aligned(&mut self, bytes: usize) -> i64 {
        let start = (self.offset + 3) / 4 * 4;
        self.offset = start + bytes as i64;
        start
    }

    fn item(&mut self, value: Json) -> Item {
        match value {
            Json::Null => Item::Null,
            Json::Bool(truth) => Item::Bool(truth),
            Json::Number(number) => {
                if self.is_exact {
                    self.aligned(stored_bytes(&number));
                }
                Item::Number(number)
            }
            Json::String(text) => {
                self.offset += text.len() as i64;
                Item::String(text.into())
            }
            Json::Array(items) => {
                self.aligned(4 + 4 * items.len());
                with_stack(|| Item::Array(items.into_iter().map(|v| self.item(v)).collect()))
            }
            Json::Object(pairs) => {
                let keys: usize = pairs.iter().map(|(key, _)| key.len()).sum();
                let id = self.aligned(4 + 8 * pairs.len() + keys);
                let pairs = pairs.into_iter().map(|(key, v)| (key, self.item(v)));
                with_stack(|| Item::Object(pairs.collect(), id))
            }
        }
    }
}

/// The size of a number in PostgreSQL's stored jsonb: a length word, a header that is shorter for a small
/// weight and scale, and the digits of the binary format.
fn stored_bytes(number: &Numeric) -> usize {
    let mut sent = Vec::new();
    number.send(&mut sent);
    let [_, _, high, low, _, _, _, _, digits @ ..] = sent.as_slice() else {
        return 0;
    };
    let is_short = (-64..64).contains(&i16::from_be_bytes([*high, *low])) && number.scale() < 64;
    digits.len() + if is_short { 6 } else { 8 }
}

impl Item {
    /// Converts a document. `number` tells the documents of one evaluation apart and selects the base of the
    /// object ids, which are valid only if `with_ids` is set.
    pub fn of(document: Json, number: i64, with_ids: bool) -> Self {
        let mut ids = IdCounter {
            offset: number.saturating_mul(IDS_PER_DOCUMENT).min(i64::MAX / 2),
            is_exact: with_ids,
        };
        ids.item(document)
    }

    pub fn to_json(&self) -> Json {
        match self {
            Self::Null => Json::Null,
            Self::Bool(truth) => Json::Bool(*truth),
            Self::Number(number) => Json::Number(number.clone()),
            Self::String(text) => Json::String(text.to_string()),
            Self::Moment(moment) => Json::String(moment.to_text()),
            Self::Array(items) => {
                with_stack(|| Json::Array(items.iter().map(Self::to_json).collect()))
            }
            Self::Object(pairs, _) => {
                let pairs = pairs.iter().map(|(key, v)| (key.clone(), v.to_json()));
                with_stack(|| Json::Object(pairs.collect()))
            }
        }
    }

    pub fn member(&self, key: &str) -> Option<&Self> {
        let Self::Object(pairs, _) = self else {
            return None;
        };
        let index = pairs.binary_search_by(|(known, _)| compare_object_keys(known, key));
        pairs.get(index.ok()?).map(|(_, value)| value)
    }

    /// The elements of an array or the values of an object.
    pub fn children(&self) -> impl Iterator<Item = &Self> {
        let (items, pairs): (&[Self], &[(String, Self)]) = match self {
            Self::Array(items) => (items, &[]),
            Self::Object(pairs, _) => (&[], pairs),
            _ => (&[], &[]),
        };
        items.iter().chain(pairs.iter().map(|(_, value)| value))
    }

    /// The elements of an array, or another item as the only one.
    pub fn elements(&self) -> &[Self] {
        match self {
            Self::Array(items) => items,
            other => std::slice::from_ref(other),
        }
    }

    pub fn is_array(&self) -> bool {
        matches!(self, Self::Array(_))
    }

    /// The result of `.type()`.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "boolean",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Moment(moment) => moment.type_name(),
            Self::Array(_) => "array",
            Self::Object(..) => "object",
        }
    }
}
