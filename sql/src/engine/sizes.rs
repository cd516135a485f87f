//! Measures tables, indexes and databases in the store.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::RelationKind;
use pontoon_catalog::table::key::PRIMARY;
use pontoon_kv::{Span, StoredBytes, keys};
use pontoon_types::context::stored::StoredObject;

use crate::engine::node::Engine;

impl Engine {
    /// The current storage size of an object, regardless of the caller's snapshot.
    pub(crate) async fn stored_bytes(&self, object: StoredObject) -> Result<StoredBytes, SqlError> {
        let mut sum = StoredBytes::default();
        for span in self.spans_of(object).await? {
            sum += self.db.node().router.stored_bytes(span).await?;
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
                let spans = tables.flat_map(|table| {
                    let ids = table
                        .indexes
                        .iter()
                        .map(|index| index.id)
                        .filter(|id| *id != PRIMARY);
                    ids.chain([PRIMARY])
                        .map(|id| keys::index_span(table.storage, id))
                });
                spans.collect()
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
