//! The catalog of a session's temporary objects.
//!
//! Their descriptors and rows are session-local keys ([`pontoon_kv::PrivateRows`]), so they follow
//! transactions and savepoints, are invisible to other sessions, and end with the session. A statement sees
//! them merged into the snapshot of its database.

use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_kv::{FIRST_PRIVATE_TABLE_ID, Key, Span, Txn, keys};
use pontoon_parse::TEMPORARY_SCHEMA_NAME;
use pontoon_types::acl::POSTGRES_ROLE;
use pontoon_types::{FunctionDesc, Oid};

use crate::desc::{CatalogSnapshot, SchemaDesc, SequenceDesc, TableDesc};
use crate::store::descriptor::load;
use crate::store::rows::{self, RowKind};

/// OID of the temporary schema, the same in every session.
pub const TEMPORARY: Oid = Oid(15_998);

/// The storage id (the table id in keys) for a new object in this schema, made from a newly allocated OID.
/// Ids from `FIRST_PRIVATE_TABLE_ID` on are session-local.
pub fn storage_id(schema: Oid, number: Oid) -> u32 {
    match schema {
        TEMPORARY => FIRST_PRIVATE_TABLE_ID | number.0,
        _ => number.0,
    }
}

/// Key of the version row, which every DDL on a temporary object updates. The temporary catalog is stored
/// under the table id `FIRST_PRIVATE_TABLE_ID` itself: this row as index 0, descriptors as one index per kind.
pub fn version_key() -> Key {
    keys::table_prefix(FIRST_PRIVATE_TABLE_ID, 0).into()
}

fn prefix(kind: RowKind) -> Vec<u8> {
    keys::table_prefix(FIRST_PRIVATE_TABLE_ID, kind.byte().into())
}

/// The row of one object.
pub fn key(kind: RowKind, oid: Oid) -> Key {
    [&prefix(kind)[..], &oid.0.to_be_bytes()].concat().into()
}

/// Adds the temporary schema, which exists once it has had an object.
pub fn add_schema(snapshot: &mut CatalogSnapshot) {
    let schema = SchemaDesc {
        oid: TEMPORARY,
        name: TEMPORARY_SCHEMA_NAME.to_owned(),
        owner: POSTGRES_ROLE,
        comment: None,
        grants: None.into(),
    };
    snapshot.schemas.insert(TEMPORARY, Arc::new(schema));
}

/// The version of the temporary objects that a transaction sees; 0 until the first is created.
pub async fn version(txn: &Txn) -> Result<u64, SqlError> {
    let stored = txn.get(&version_key()).await?;
    stored.map_or(Ok(0), |bytes| rows::decode_u64(&bytes))
}

/// A copy of `base` with its temporary objects replaced by those that the transaction sees.
pub fn merged<'a>(
    base: &'a CatalogSnapshot,
    txn: &'a Txn,
) -> BoxFuture<'a, Result<CatalogSnapshot, SqlError>> {
    Box::pin(async move {
        let mut snapshot = base.clone();
        snapshot.temporary_version = version(txn).await?;
        if base.schemas.contains_key(&TEMPORARY) {
            let own = base
                .names
                .iter()
                .filter(|((schema, _), _)| *schema == TEMPORARY);
            own.for_each(|(_, oid)| snapshot.remove_relation(*oid));
            for function in base
                .functions
                .values()
                .filter(|own| own.schema == TEMPORARY)
            {
                snapshot.remove_function(function.oid);
            }
        }
        let span = |kind| Span::prefix(&prefix(kind));
        load::<TableDesc>(&mut snapshot, txn, span(RowKind::Table)).await?;
        load::<SequenceDesc>(&mut snapshot, txn, span(RowKind::Sequence)).await?;
        load::<FunctionDesc>(&mut snapshot, txn, span(RowKind::Function)).await?;
        add_schema(&mut snapshot);
        Ok(snapshot)
    })
}
