//! Reads of several keys in one request.
//!
//! The response covers a prefix of the keys, up to the first that fails; only a failure of the very first key
//! is an error. So a blocking intent costs one more request and does not discard earlier results.

use bytes::Bytes;

use super::replica::{Refusal, Replica};
use crate::timestamp::Timestamp;

impl Replica {
    /// [`Self::get`] for a prefix of `keys`: at least one key, if any, and no more once the values reach
    /// `bytes_max` bytes.
    pub async fn get_many(
        &self,
        keys: &[Bytes],
        at: Timestamp,
        bytes_max: usize,
    ) -> Result<Vec<Option<Bytes>>, Refusal> {
        let (mut values, mut bytes) = (Vec::with_capacity(keys.len()), 0);
        for key in keys {
            let value = match self.try_get(key, at) {
                Some(value) => value.map_err(Refusal::from),
                None => self.get(key, at).await,
            };
            match value {
                Ok(value) => {
                    bytes += value.as_ref().map_or(0, Bytes::len);
                    values.push(value);
                }
                Err(refusal) if values.is_empty() => return Err(refusal),
                Err(_) => break,
            }
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(values)
    }

    /// [`Self::last_written`] for a prefix of `keys`: at least one key, if any.
    pub async fn last_written_many(
        &self,
        keys: &[Bytes],
        upto: Timestamp,
    ) -> Result<Vec<Option<Timestamp>>, Refusal> {
        let mut found = Vec::with_capacity(keys.len());
        for key in keys {
            match self.last_written(key, upto).await {
                Ok(written) => found.push(written),
                Err(refusal) if found.is_empty() => return Err(refusal),
                Err(_) => break,
            }
        }
        Ok(found)
    }
}
