//! [`Descriptor`]: what the catalog needs to store, load and remove one kind of object of a database.

use std::collections::BTreeMap;
use std::sync::Arc;

use pontoon_kv::{ScanOptions, Span, Txn};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::desc::{CatalogSnapshot, SchemaDesc, SequenceDesc, TableDesc};
use super::extension::ExtensionDesc;
use super::rows::{self, RowKind};
use crate::error::SqlError;
use crate::types::{Oid, TypeDesc};

/// An object that is stored as one catalog row.
pub(crate) trait Descriptor: Serialize + DeserializeOwned {
    const KIND: RowKind;

    fn oid(&self) -> Oid;

    /// The schema that contains it; for a schema, itself.
    fn schema(&self) -> Oid;

    /// The objects of this kind in a snapshot.
    fn all_in(snapshot: &mut CatalogSnapshot) -> &mut BTreeMap<Oid, Arc<Self>>;
}

/// Implements [`Descriptor`] and defines `load_all`. For each type, `rows` is its [`RowKind`], `snapshot` its
/// map in [`CatalogSnapshot`], and `schema` its field that [`Descriptor::schema`] returns.
macro_rules! descriptors {
    ($($ty:ty { rows: $kind:ident, snapshot: $field:ident, schema: $schema:ident })*) => {
        $(impl Descriptor for $ty {
            const KIND: RowKind = RowKind::$kind;

            fn oid(&self) -> Oid {
                self.oid
            }

            fn schema(&self) -> Oid {
                self.$schema
            }

            fn all_in(snapshot: &mut CatalogSnapshot) -> &mut BTreeMap<Oid, Arc<Self>> {
                &mut snapshot.$field
            }
        })*

        /// Adds the stored objects of the snapshot's database.
        pub(super) async fn load_all(snapshot: &mut CatalogSnapshot, txn: &Txn) -> Result<(), SqlError> {
            $(scan_into(&mut snapshot.$field, txn, RowKind::$kind.span(snapshot.database)).await?;)*
            Ok(())
        }
    };
}

descriptors! {
    SchemaDesc { rows: Schema, snapshot: schemas, schema: oid }
    TableDesc { rows: Table, snapshot: tables, schema: schema }
    SequenceDesc { rows: Sequence, snapshot: sequences, schema: schema }
    TypeDesc { rows: Type, snapshot: types, schema: schema }
    ExtensionDesc { rows: Extension, snapshot: extensions, schema: schema }
}

/// Merges the stored descriptors of a span into `objects`. A row that holds JSON `null` removes its object:
/// this records the drop of a built-in object, which exists without a row.
pub(super) async fn scan_into<T: DeserializeOwned>(
    objects: &mut BTreeMap<Oid, Arc<T>>,
    txn: &Txn,
    span: Span,
) -> Result<(), SqlError> {
    let prefix = span.start.len();
    let mut scan = txn.scan(span, ScanOptions::default());
    while let Some(batch) = scan.next_batch().await? {
        for (key, value) in batch.iter() {
            let oid = Oid(rows::decode_u32(key.get(prefix..).unwrap_or_default())?);
            match rows::decode(value)? {
                Some(object) => objects.insert(oid, Arc::new(object)),
                None => objects.remove(&oid),
            };
        }
    }
    Ok(())
}
