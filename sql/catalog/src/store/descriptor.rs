//! [`Descriptor`]: what the catalog needs to store, load and remove one kind of object of a database.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_kv::{ScanOptions, Span, Txn};
use pontoon_types::collation::CollationDesc;
use pontoon_types::{FunctionDesc, Oid, TypeDesc};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::image::CatalogImage;
use super::rows::{self, RowKind};
use crate::access::securable::DefaultAclDesc;
use crate::desc::{CatalogSnapshot, SchemaDesc, SequenceDesc, TableDesc};
use crate::replication::desc::ReplicationDesc;
use crate::types::extension::ExtensionDesc;

/// An object that is stored as one catalog row.
pub trait Descriptor: Serialize + DeserializeOwned {
    const KIND: RowKind;

    fn oid(&self) -> Oid;

    /// The schema that contains it; for an object outside schemas, itself.
    fn schema(&self) -> Oid;

    /// Sets the object with an OID in a snapshot; `None` removes it.
    fn set(snapshot: &mut CatalogSnapshot, oid: Oid, object: Option<Arc<Self>>);
}

/// Implements [`Descriptor`] and defines `load_all`. For each type, `rows` is its [`RowKind`], `add` and
/// `remove` change a [`CatalogSnapshot`], and `schema` its field that [`Descriptor::schema`] returns.
macro_rules! descriptors {
    ($($ty:ty { rows: $kind:ident, schema: $schema:ident, add: $add:expr, remove: $remove:expr })*) => {
        $(impl Descriptor for $ty {
            const KIND: RowKind = RowKind::$kind;

            fn oid(&self) -> Oid {
                self.oid
            }

            fn schema(&self) -> Oid {
                self.$schema
            }

            fn set(snapshot: &mut CatalogSnapshot, oid: Oid, object: Option<Arc<Self>>) {
                let add: fn(&mut CatalogSnapshot, Arc<Self>) = $add;
                let remove: fn(&mut CatalogSnapshot, Oid) = $remove;
                match object {
                    Some(object) => add(snapshot, object),
                    None => remove(snapshot, oid),
                }
            }
        })*

        /// Adds the stored objects of the snapshot's database.
        pub(crate) async fn load_all(snapshot: &mut CatalogSnapshot, txn: &Txn) -> Result<(), SqlError> {
            let database = snapshot.database;
            $(load::<$ty>(snapshot, txn, RowKind::$kind.span(database)).await?;)*
            Ok(())
        }

        /// [`load_all`] from an image.
        pub(super) fn add_all(snapshot: &mut CatalogSnapshot, image: &CatalogImage) -> Result<(), SqlError> {
            let database = snapshot.database;
            $(image.decode(RowKind::$kind.span(database), |oid, object| <$ty>::set(snapshot, oid, object))?;)*
            Ok(())
        }
    };
}

descriptors! {
    SchemaDesc {
        rows: Schema, schema: oid,
        add: |s, new| drop(s.schemas.insert(new.oid, Arc::new(Arc::unwrap_or_clone(new).with_initial_grants()))),
        remove: |s, oid| drop(s.schemas.remove(&oid))
    }
    TableDesc {
        rows: Table, schema: schema,
        add: CatalogSnapshot::add_table, remove: CatalogSnapshot::remove_relation
    }
    SequenceDesc {
        rows: Sequence, schema: schema,
        add: CatalogSnapshot::add_sequence, remove: CatalogSnapshot::remove_relation
    }
    TypeDesc {
        rows: Type, schema: schema,
        add: |s, new| drop(s.types.insert(new.oid, new)), remove: |s, oid| drop(s.types.remove(&oid))
    }
    CollationDesc {
        rows: Collation, schema: schema,
        add: |s, new| drop(s.collations.insert(new.oid, new)), remove: |s, oid| drop(s.collations.remove(&oid))
    }
    FunctionDesc {
        rows: Function, schema: schema,
        add: CatalogSnapshot::add_function, remove: CatalogSnapshot::remove_function
    }
    DefaultAclDesc {
        rows: DefaultAcl, schema: schema,
        add: |s, new| drop(s.default_acls.insert(new.oid, new)), remove: |s, oid| drop(s.default_acls.remove(&oid))
    }
    ReplicationDesc {
        rows: Replication, schema: oid,
        add: |s, new| drop(s.replication.insert(new.oid, new)), remove: |s, oid| drop(s.replication.remove(&oid))
    }
    ExtensionDesc {
        rows: Extension, schema: schema,
        add: |s, new| drop(s.extensions.insert(new.oid, new)), remove: |s, oid| drop(s.extensions.remove(&oid))
    }
}

/// Merges the stored descriptors of a span into a snapshot.
pub(crate) async fn load<D: Descriptor>(
    snapshot: &mut CatalogSnapshot,
    txn: &Txn,
    span: Span,
) -> Result<(), SqlError> {
    scan(txn, span, |oid, object| D::set(snapshot, oid, object)).await
}

/// Calls `store` for each descriptor of a span. A row that holds JSON `null` has none: this records the drop of
/// a built-in object, which exists without a row.
pub(crate) async fn scan<T: DeserializeOwned>(
    txn: &Txn,
    span: Span,
    mut store: impl FnMut(Oid, Option<Arc<T>>),
) -> Result<(), SqlError> {
    let prefix = span.start.len();
    let mut scan = txn.scan(span, ScanOptions::default());
    while let Some(batch) = scan.next_batch().await? {
        for (key, value) in batch.iter() {
            let oid = Oid(rows::decode_u32(key.get(prefix..).unwrap_or_default())?);
            store(oid, rows::decode::<Option<T>>(value)?.map(Arc::new));
        }
    }
    Ok(())
}
