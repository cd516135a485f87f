//! The functions of large objects. Their descriptors are part of the [state](crate::state) that a retry rewinds, and end
//! with the transaction.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::large_objects::LargeObjectDesc;
use pontoon_kv::Txn;
use pontoon_types::acl::Acl;
use pontoon_types::body::array_of;
use pontoon_types::context::eval::EvalContext;
use pontoon_types::context::large_object::LargeObjectCall;
use pontoon_types::{Datum, Oid};

use super::store::{LargeObjectStore, OBJECT_BYTES_MAX};
use crate::cancel::wait_blocking;
use crate::context::StatementContext;

/// The flags of `lo_open`.
const INV_WRITE: i32 = 0x20000;
const INV_READ: i32 = 0x40000;
/// The longest `bytea`.
const READ_BYTES_MAX: u64 = (1 << 30) - 5;
/// New objects get random OIDs from this range, so that nodes need no agreement and writes spread over the ranges.
/// Drivers read an OID into a signed integer.
const DRAWN_OIDS: std::ops::Range<u32> = 1 << 24..1 << 31;

/// A descriptor.
#[derive(Clone)]
struct OpenObject {
    oid: Oid,
    position: u64,
    /// Set unless it may write. As in PostgreSQL, it then reads the object as it was when it was opened.
    snapshot: Option<Txn>,
}

/// The descriptors of a transaction, by their numbers. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct OpenObjects(Option<Arc<Vec<Option<OpenObject>>>>);

impl OpenObjects {
    fn all(&self) -> impl Iterator<Item = Option<&OpenObject>> {
        self.0.iter().flat_map(|all| all.iter().map(Option::as_ref))
    }

    fn set(&mut self, number: usize, open: Option<OpenObject>) {
        let all = Arc::make_mut(self.0.get_or_insert_default());
        all.resize(all.len().max(number + 1), None);
        all.splice(number..=number, [open]);
    }
}

/// The snapshots of two attempts of a transaction differ.
impl PartialEq for OpenObjects {
    fn eq(&self, other: &Self) -> bool {
        let shown = |own: Option<&OpenObject>| own.map(|own| (own.oid, own.position));
        self.all().map(shown).eq(other.all().map(shown))
    }
}

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// An offset or a size. `what` names it in the error.
fn checked(bytes: i64, what: &str) -> Result<u64, SqlError> {
    let valid = u64::try_from(bytes)
        .ok()
        .filter(|own| *own <= OBJECT_BYTES_MAX);
    valid.ok_or_else(|| invalid(format!("invalid large object {what}: {bytes}")))
}

impl StatementContext {
    /// The rows of a function or a catalog of large objects.
    pub(crate) fn call_large_object(
        &self,
        call: LargeObjectCall<'_>,
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        let txn = self.txn()?;
        txn.require_fresh_start()?;
        let running = async {
            match call {
                LargeObjectCall::Objects(oids) => self.metadata(oids).await,
                LargeObjectCall::Pages(oids) => match self.store(None)? {
                    Some(store) => store.pages(oids).await,
                    None => Ok(Vec::new()),
                },
                _ => Ok(vec![vec![self.function_value(call).await?]]),
            }
        };
        txn.with_nested_statements(|| wait_blocking(self.interrupts.run(Box::pin(running))))
    }

    async fn function_value(&self, call: LargeObjectCall<'_>) -> Result<Datum, SqlError> {
        use LargeObjectCall as Call;
        let position = |own: u64| Datum::Int8(own.cast_signed());
        Ok(match call {
            Call::Create(function, wanted) => Datum::Oid(self.create(function, wanted).await?),
            Call::Unlink(oid) => {
                let store = self.writing_store("lo_unlink", oid).await?;
                let object = Securable::LargeObject(store.lock(oid).await?.into());
                self.catalog
                    .rights(self.current_role())
                    .check_owner(&object)?;
                store.remove(oid).await?;
                let open = &mut self.shared.state().large_objects;
                let is_own = |own: Option<&OpenObject>| own.is_some_and(|own| own.oid == oid);
                while let Some(number) = { open.all().position(is_own) } {
                    open.set(number, None);
                }
                Datum::Null
            }
            Call::Get(oid, offset, length) => {
                let store = LargeObjectStore::required(self.store(None)?, oid)?;
                self.check_large_object(store.object(oid).await?, Privileges::SELECT)?;
                Self::bytes(&store, oid, checked(offset, "seek offset")?, length).await?
            }
            Call::Put(oid, offset, bytes) => {
                let store = self.writing_store("lo_put", oid).await?;
                let object = store.lock(oid).await?;
                self.check_large_object(object.clone(), Privileges::SELECT)?;
                self.check_large_object(object, Privileges::UPDATE)?;
                Self::put(&store, oid, checked(offset, "seek offset")?, bytes).await?;
                Datum::Null
            }
            Call::Open(oid, flags) => Datum::Int4(self.open(oid, flags).await?),
            Call::Close(number) => {
                self.moved(number, self.descriptor(number).map(|_| None)?);
                Datum::Null
            }
            Call::Read(number, length) => {
                let mut open = self.descriptor(number)?;
                let store =
                    LargeObjectStore::required(self.store(open.snapshot.as_ref())?, open.oid)?;
                let bytes = Self::bytes(&store, open.oid, open.position, length).await?;
                if let Datum::Bytea(read) = &bytes {
                    open.position += read.len() as u64;
                }
                self.moved(number, Some(open));
                bytes
            }
            Call::Write(number, bytes) => {
                let (mut open, store) = self.written("lowrite", number).await?;
                Self::put(&store, open.oid, open.position, bytes).await?;
                open.position += bytes.len() as u64;
                self.moved(number, Some(open));
                Datum::Null
            }
            Call::Seek(number, offset, whence) => {
                position(self.seek(number, offset, whence).await?)
            }
            Call::Truncate(number, size) => {
                let (open, store) = self.written("lo_truncate", number).await?;
                store
                    .truncate(open.oid, checked(size, "truncation target")?)
                    .await?;
                Datum::Null
            }
            Call::Objects(_) | Call::Pages(_) => {
                return Err(SqlError::internal("rows for a value"));
            }
        })
    }

    fn store(&self, snapshot: Option<&Txn>) -> Result<Option<LargeObjectStore>, SqlError> {
        let mut runner = self.runner()?;
        runner.txn = snapshot.cloned().unwrap_or(runner.txn);
        Ok(LargeObjectStore::of_transaction(&runner, &self.catalog))
    }

    /// The store for a `function` that changes the object `oid`; for 0, one that adds an object.
    async fn writing_store(&self, function: &str, oid: Oid) -> Result<LargeObjectStore, SqlError> {
        self.check_writable(function)?;
        let functions = self.functions.as_deref();
        let functions = functions.ok_or_else(crate::services::no_functions)?;
        functions.check_may_write(function)?;
        let mut store = self.store(None)?;
        if store.is_none() && oid == Oid::INVALID {
            store = LargeObjectStore::beside(
                &self.runner()?,
                &self.catalog,
                &functions.add_large_object_tables(self).await?,
            );
        }
        LargeObjectStore::required(store, oid)
    }

    fn check_large_object(
        &self,
        object: LargeObjectDesc,
        needed: Privileges,
    ) -> Result<(), SqlError> {
        let rights = self.catalog.rights(self.current_role());
        rights.check(&Securable::LargeObject(object.into()), needed)
    }

    async fn create(&self, function: &str, wanted: Oid) -> Result<Oid, SqlError> {
        let (store, owner) = (
            self.writing_store(function, Oid::INVALID).await?,
            self.current_role(),
        );
        loop {
            let oid = match wanted {
                Oid::INVALID => self.shared.drawn_once(|| rand::random_range(DRAWN_OIDS))?,
                wanted => wanted,
            };
            if store.create(oid, owner).await? {
                return Ok(oid);
            } else if oid == wanted {
                let index = "pg_largeobject_metadata_oid_index";
                let message = format!("duplicate key value violates unique constraint \"{index}\"");
                return Err(SqlError::new(SqlState::UNIQUE_VIOLATION, message)
                    .with_detail(format!("Key (oid)=({}) already exists.", oid.0))
                    .with_constraint("pg_catalog", "pg_largeobject_metadata", index));
            }
        }
    }

    async fn open(&self, oid: Oid, flags: i32) -> Result<i32, SqlError> {
        let may_write = flags & INV_WRITE != 0;
        if flags & (INV_READ | INV_WRITE) == 0 {
            return Err(invalid(format!(
                "invalid flags for opening a large object: {flags}"
            )));
        }
        let store = LargeObjectStore::required(self.store(None)?, oid)?;
        let object = store.object(oid).await?;
        self.check_large_object(object.clone(), Privileges::SELECT)?;
        if may_write {
            self.check_large_object(object, Privileges::UPDATE)?;
        }
        let txn = self.txn()?;
        let snapshot = (!may_write).then(|| txn.with_snapshot());
        let open = &mut self.shared.state().large_objects;
        let number = open.all().take_while(Option::is_some).count();
        let position = 0;
        open.set(
            number,
            Some(OpenObject {
                oid,
                position,
                snapshot,
            }),
        );
        i32::try_from(number).map_err(SqlError::internal)
    }

    fn descriptor(&self, number: i32) -> Result<OpenObject, SqlError> {
        let open = &self.shared.state().large_objects;
        let found = usize::try_from(number)
            .ok()
            .and_then(|at| open.all().nth(at)?);
        found.cloned().ok_or_else(|| {
            let message = format!("invalid large-object descriptor: {number}");
            SqlError::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    fn moved(&self, number: i32, to: Option<OpenObject>) {
        let number = number.unsigned_abs() as usize;
        self.shared.state().large_objects.set(number, to);
    }

    /// A descriptor whose object is locked to be changed.
    async fn written(
        &self,
        function: &str,
        number: i32,
    ) -> Result<(OpenObject, LargeObjectStore), SqlError> {
        let open = self.descriptor(number)?;
        if open.snapshot.is_some() {
            let message = format!("large object descriptor {number} was not opened for writing");
            return Err(SqlError::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                message,
            ));
        }
        let store = self.writing_store(function, open.oid).await?;
        store.lock(open.oid).await?;
        Ok((open, store))
    }

    async fn seek(&self, number: i32, offset: i64, whence: i32) -> Result<u64, SqlError> {
        let mut open = self.descriptor(number)?;
        let base = match whence {
            0 => 0,
            1 => open.position,
            2 => {
                let store = self.store(open.snapshot.as_ref())?;
                LargeObjectStore::required(store, open.oid)?
                    .size(open.oid)
                    .await?
            }
            _ => return Err(invalid(format!("invalid whence setting: {whence}"))),
        };
        let position = checked(offset.saturating_add_unsigned(base), "seek offset")?;
        open.position = position;
        self.moved(number, Some(open));
        Ok(position)
    }

    async fn bytes(
        store: &LargeObjectStore,
        oid: Oid,
        start: u64,
        length: u64,
    ) -> Result<Datum, SqlError> {
        if length > READ_BYTES_MAX && store.size(oid).await?.saturating_sub(start) > READ_BYTES_MAX
        {
            let message = "large object read request is too large";
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let bytes = store.read(oid, start, start.saturating_add(length)).await?;
        Ok(Datum::Bytea(bytes.into()))
    }

    async fn put(
        store: &LargeObjectStore,
        oid: Oid,
        start: u64,
        bytes: &[u8],
    ) -> Result<(), SqlError> {
        if start + bytes.len() as u64 > OBJECT_BYTES_MAX {
            let message = format!("invalid large object write request size: {}", bytes.len());
            return Err(invalid(message));
        }
        store.write(oid, start, bytes).await
    }

    /// The rows of `pg_largeobject_metadata`.
    async fn metadata(&self, oids: Option<&[Oid]>) -> Result<Vec<Vec<Datum>>, SqlError> {
        let Some(store) = self.store(None)? else {
            return Ok(Vec::new());
        };
        let shown = |acl: Acl| {
            let name_of = |role| self.catalog.roles.name_of(role);
            let items = acl.items().iter().map(|own| Datum::text(own.text(name_of)));
            array_of(Oid::ACLITEM, items)
        };
        let row = |own: LargeObjectDesc| {
            let acl = own.grants.acl.map(shown).unwrap_or_default();
            vec![Datum::Oid(own.oid), Datum::Oid(own.owner), acl]
        };
        Ok(store.objects(oids).await?.into_iter().map(row).collect())
    }
}
