//! Serializes a field of a descriptor for the catalog (JSON) and omits it between nodes.
//!
//! Plan fragments carry their table's descriptor in an encoding without field names, so a node of an older
//! release could not decode an added field. Fields that fragments do not need are therefore omitted, and the
//! receiver sees their default.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(crate) fn serialize<T: Serialize, S: Serializer>(field: &T, to: S) -> Result<S::Ok, S::Error> {
    match to.is_human_readable() {
        true => field.serialize(to),
        false => to.serialize_unit(),
    }
}

pub(crate) fn deserialize<'de, T, D>(from: D) -> Result<T, D::Error>
where
    T: Deserialize<'de> + Default,
    D: Deserializer<'de>,
{
    match from.is_human_readable() {
        true => T::deserialize(from),
        false => <()>::deserialize(from).map(|()| T::default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    struct Sample(u8, #[serde(with = "super")] u8);

    #[test]
    fn the_field_is_serialized_in_json_and_skipped_in_postcard() {
        assert_eq!(serde_json::to_string(&Sample(1, 2)).unwrap(), "[1,2]");
        assert_eq!(postcard::to_vec(&Sample(1, 2)).unwrap(), [1]);
        assert_eq!(postcard::from_bytes(&[1]), Ok(Sample(1, 0)));
    }
}
