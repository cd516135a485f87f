//! Measures tables, indexes and databases in the store.

use futures::StreamExt;
use pontoon_base::error::SqlError;
use pontoon_catalog::desc::RelationKind;
use pontoon_kv::{Span, StoredBytes, keys};
use pontoon_types::context::stored::StoredObject;

use crate::node::Engine;

/// The spans whose sizes are requested together.
const MEASURED_AT_ONCE: usize = 16;

impl Engine {
    /// The current storage size of an object, regardless of the caller's snapshot.
    pub(crate) async fn stored_bytes(&self, object: StoredObject) -> Result<StoredBytes, SqlError> {
        let mut sum = StoredBytes::default();
        let spans = futures::stream::iter(self.spans_of(object).await?);
        let mut sizes = spans
            .map(|span| self.db.node().router.stored_bytes(span))
            .buffer_unordered(MEASURED_AT_ONCE);
        while let Some(size) = sizes.next().await {
            sum += size?;
        }
        Ok(sum)
    }

    async fn spans_of(&self, object: StoredObject) -> Result<Vec<Span>, SqlError> {
        let tables = Span::prefix(&[keys::TABLE]);
        Ok(match object {
            StoredObject::Index { storage, id } => vec![keys::index_span(storage, id)],
            StoredObject::Database(database) => {
                let txn = self.begin_reading().await?;
                let catalog = self.catalogs.of(database).load(&txn).await?;
                let tables = catalog
                    .tables
                    .values()
                    .filter(|object| object.kind == RelationKind::Table);
                tables
                    .map(|table| keys::table_span(table.storage))
                    .collect()
            }
            StoredObject::Dropped => self.dropped_spans().await?,
            StoredObject::Tables => vec![tables],
            StoredObject::Catalog => vec![Span {
                start: keys::user_span().start,
                end: tables.start,
            }],
        })
    }
}
