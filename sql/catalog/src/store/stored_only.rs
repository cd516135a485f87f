//! The attribute of descriptor fields that are stored, but omitted from the plans sent to other nodes.

pub(crate) use pontoon_types::defined::stored_only::{deserialize, serialize};

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    struct Sample(u8, #[serde(with = "super")] u8);

    #[test]
    fn the_field_is_serialized_in_json_and_skipped_in_postcard() {
        assert_eq!(serde_json::to_string(&Sample(1, 2)).unwrap(), "[1,2]");
        assert_eq!(postcard::to_vec(&Sample(1, 2)).unwrap(), [1]);
        assert_eq!(postcard::from_bytes(&[1]), Ok(Sample(1, 0)));
    }
}
