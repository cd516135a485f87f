//! Serializes a field of a descriptor for the catalog (JSON) and omits it between nodes.
//!
//! Plan fragments carry their table's descriptor in an encoding without field names, so a node of an older
//! release could not decode an added field. Fields that fragments do not need are therefore omitted, and the
//! receiver sees their default.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Writes the field, or nothing between nodes.
pub fn serialize<T: Serialize, S: Serializer>(field: &T, to: S) -> Result<S::Ok, S::Error> {
    match to.is_human_readable() {
        true => field.serialize(to),
        false => to.serialize_unit(),
    }
}

/// Reads what [`serialize`] has written.
pub fn deserialize<'de, T, D>(from: D) -> Result<T, D::Error>
where
    T: Deserialize<'de> + Default,
    D: Deserializer<'de>,
{
    match from.is_human_readable() {
        true => T::deserialize(from),
        false => <()>::deserialize(from).map(|()| T::default()),
    }
}
