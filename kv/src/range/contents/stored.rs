//! Estimates the storage size of a span in a replica.

use std::sync::Arc;

use pontoon_kv_api::StoredBytes;

use crate::concurrency::ReadSpan;
use crate::error::Error;
use crate::keys::Span;
use crate::range::contents::erase::version_spans;
use crate::range::replica::{Refusal, Replica};
use crate::storage::Space;

impl Replica {
    /// The storage size of a span of this range. Does not wake a quiescent range.
    pub(crate) async fn stored_bytes(&self, span: Span) -> Result<StoredBytes, Refusal> {
        if !self.state().serves_span(&ReadSpan::Range(span.clone())) {
            return Err(Refusal::NotServed);
        }
        let engine = Arc::clone(&self.state().engine);
        let measure = move || {
            let mut stored = StoredBytes::default();
            for (space, from, to) in version_spans(&span) {
                let bytes = engine.span_bytes(space, &from, &to)?;
                match space {
                    Space::History => stored.history += bytes,
                    // `version_spans` yields neither `Meta` nor `Intents`.
                    Space::Newest | Space::Meta | Space::Intents => stored.rows += bytes,
                }
            }
            Ok(stored)
        };
        let measured = self.runtime.blocking(measure).await;
        Ok(measured.unwrap_or(Err(Error::Cancelled))?)
    }
}
