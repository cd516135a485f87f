//! [`LargeObjectStore`]: reads and writes large objects by statements on
//! [their tables](pontoon_catalog::large_objects), in the caller's transaction. It checks no privilege.
//!
//! Invariant: a transaction changes the pages of an object only while it holds the lock of the object's row. So at no
//! isolation level does it overwrite a page that it has not read, or leave pages without an object.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_base::privileges::Privileges;
use pontoon_catalog::desc::{CatalogSnapshot, FIRST_USER_OID};
use pontoon_catalog::large_objects::{LargeObjectDesc, ROLE_ARRAY};
use pontoon_catalog::locks::LockSet;
use pontoon_kv::LockMode;
use pontoon_types::acl::{Acl, AclItem, HeldPrivileges};
use pontoon_types::body::{Args, array_of};
use pontoon_types::{Datum, Oid};

use crate::run::Runner;

/// PostgreSQL's size of a page, from which the readers of `pg_largeobject` compute offsets.
const PAGE_BYTES: u64 = 2_048;
/// The size that an object can reach.
pub(super) const OBJECT_BYTES_MAX: u64 = i32::MAX as u64 * PAGE_BYTES;
/// The bytes that one statement reads or writes.
const BATCH_BYTES: u64 = 512 * PAGE_BYTES;

const OBJECTS: &str = "pg_toast.large_objects";
const PAGES: &str = "pg_toast.large_object_pages";

type Parameter = (Oid, Datum);

pub struct LargeObjectStore {
    runner: Runner,
    /// A catalog that has the tables. It may be newer than the transaction's, since they never change.
    catalog: Arc<CatalogSnapshot>,
    /// The transaction's.
    own_catalog: Arc<CatalogSnapshot>,
}

fn id(oid: Oid) -> Parameter {
    (Oid::OID, Datum::Oid(oid))
}

fn page_of(offset: u64) -> Datum {
    Datum::Int4(i32::try_from(offset / PAGE_BYTES).unwrap_or(i32::MAX))
}

fn index(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

fn missing(oid: Oid) -> SqlError {
    let message = format!("large object {} does not exist", oid.0);
    SqlError::new(SqlState::UNDEFINED_OBJECT, message)
}

/// The letters of privileges: the usable ones, a `*`, and the grantable ones.
fn held_text(held: HeldPrivileges) -> Datum {
    let letters = |all: Privileges| String::from_iter(all.each().map(|(_, letter, _)| letter));
    Datum::text(format!(
        "{}*{}",
        letters(held.usable),
        letters(held.grantable)
    ))
}

fn held_of(text: &str) -> HeldPrivileges {
    let named = |letters: &str| {
        let all = Privileges::ALL
            .each()
            .filter(|(_, own, _)| letters.contains(*own));
        all.fold(Privileges::NONE, |sum, (one, ..)| sum | one)
    };
    let (usable, grantable) = text.split_once('*').unwrap_or_default();
    HeldPrivileges {
        usable: named(usable),
        grantable: named(grantable),
    }
}

fn described(row: &[Datum]) -> Result<LargeObjectDesc, SqlError> {
    let mut acl = None;
    if !row.datum(2).is_null() {
        let (grantees, grantors) = (&row.array(2)?.items, &row.array(3)?.items);
        let (acl, held) = (acl.insert(Acl::default()), &row.array(4)?.items);
        for at in 0..held.len() {
            acl.grant(AclItem {
                grantee: grantees.oid(at)?,
                grantor: grantors.oid(at)?,
                held: held_of(held.text(at)?),
            });
        }
    }
    Ok(LargeObjectDesc {
        oid: row.oid(0)?,
        name: row.oid(0)?.0.to_string(),
        owner: row.oid(1)?,
        grants: acl.into(),
    })
}

/// The values of an object's row.
fn row_of(object: &LargeObjectDesc) -> Vec<Parameter> {
    let column = |ty, element, value: fn(&AclItem) -> Datum| {
        let items = object.grants.acl.as_ref().map(Acl::items);
        let array = items.map(|all| array_of(element, all.iter().map(value)));
        (ty, array.unwrap_or_default())
    };
    vec![
        id(object.oid),
        (Oid::REGROLE, Datum::Oid(object.owner)),
        column(ROLE_ARRAY, Oid::REGROLE, |own| Datum::Oid(own.grantee)),
        column(ROLE_ARRAY, Oid::REGROLE, |own| Datum::Oid(own.grantor)),
        column(Oid::TEXT_ARRAY, Oid::TEXT, |own| held_text(own.held)),
    ]
}

impl LargeObjectStore {
    /// `None` if `catalog` lacks the tables, and so has no large object.
    pub fn new(runner: &Runner, catalog: &Arc<CatalogSnapshot>) -> Option<Self> {
        catalog.has_large_objects().then(|| Self {
            runner: runner.clone(),
            catalog: Arc::clone(catalog),
            own_catalog: Arc::clone(catalog),
        })
    }

    /// That of a transaction whose own `catalog` may be older than the tables.
    pub fn of_transaction(runner: &Runner, catalog: &Arc<CatalogSnapshot>) -> Option<Self> {
        Self::new(runner, catalog)
            .or_else(|| Self::beside(runner, catalog, &runner.shared.catalog.latest()))
    }

    /// That of a transaction whose `own` catalog is older than the tables, which `newer` may have.
    pub(super) fn beside(
        runner: &Runner,
        own: &Arc<CatalogSnapshot>,
        newer: &Arc<CatalogSnapshot>,
    ) -> Option<Self> {
        Some(Self {
            own_catalog: Arc::clone(own),
            ..Self::new(runner, newer)?
        })
    }

    /// The store, or the error that an object is missing without one.
    pub fn required(store: Option<Self>, oid: Oid) -> Result<Self, SqlError> {
        store.ok_or_else(|| missing(oid))
    }

    async fn run(&self, sql: &str, values: Vec<Parameter>) -> Result<Vec<Vec<Datum>>, SqlError> {
        Box::pin(self.runner.query_with(&self.catalog, sql, values)).await
    }

    async fn find(&self, oid: Oid, clause: &str) -> Result<LargeObjectDesc, SqlError> {
        let sql = format!("SELECT * FROM {OBJECTS} WHERE id = $1 {clause}");
        let row = self.run(&sql, vec![id(oid)]).await?.pop();
        described(&row.ok_or_else(|| missing(oid))?)
    }

    pub(super) async fn object(&self, oid: Oid) -> Result<LargeObjectDesc, SqlError> {
        self.find(oid, "").await
    }

    /// Precedes every change of an object.
    pub async fn lock(&self, oid: Oid) -> Result<LargeObjectDesc, SqlError> {
        self.find(oid, "FOR UPDATE").await
    }

    /// The objects with these OIDs, or all.
    pub(super) async fn objects(
        &self,
        oids: Option<&[Oid]>,
    ) -> Result<Vec<LargeObjectDesc>, SqlError> {
        let rows = self.listed(OBJECTS, oids).await?;
        rows.iter().map(|row| described(row)).collect()
    }

    /// The rows of `pg_largeobject` for the objects with these OIDs, or for all.
    pub(super) async fn pages(&self, oids: Option<&[Oid]>) -> Result<Vec<Vec<Datum>>, SqlError> {
        self.listed(PAGES, oids).await
    }

    async fn listed(&self, table: &str, oids: Option<&[Oid]>) -> Result<Vec<Vec<Datum>>, SqlError> {
        let Some(oids) = oids else {
            return self
                .run(&format!("SELECT * FROM {table}"), Vec::new())
                .await;
        };
        let oids = array_of(Oid::OID, oids.iter().copied().map(Datum::Oid));
        let sql = format!("SELECT * FROM {table} WHERE id = ANY ($1)");
        self.run(&sql, vec![(Oid::OID_ARRAY, oids)]).await
    }

    /// The objects that one of these roles owns, or whose ACL names one. With `locks`, to be changed.
    pub async fn of_roles(
        &self,
        roles: &[Oid],
        locks: bool,
    ) -> Result<Vec<LargeObjectDesc>, SqlError> {
        let roles = array_of(Oid::REGROLE, roles.iter().copied().map(Datum::Oid));
        let sql = format!(
            "SELECT * FROM {OBJECTS} WHERE (owner || grantees || grantors)::oid[] && $1::oid[] {}",
            if locks { "FOR UPDATE" } else { "" }
        );
        let rows = self.run(&sql, vec![(ROLE_ARRAY, roles)]).await?;
        rows.iter().map(|row| described(row)).collect()
    }

    /// Keeps roles that an object is to name from being dropped.
    async fn use_roles(&self, roles: Vec<Oid>) -> Result<(), SqlError> {
        let (runner, locks) = (
            &self.runner,
            LockSet::of_roles(roles.clone(), LockMode::AccessShare),
        );
        if !Box::pin(runner.lock_objects(&locks, &self.catalog, runner.blocking())).await? {
            return Ok(());
        }
        let (_, newest) = runner.shared.refresh_catalog().await?;
        // The transaction's own new roles are in no committed catalog.
        let own = &self.own_catalog;
        let is_new =
            |role| own.roles.get(role).is_some() && own.committed().roles.get(role).is_none();
        let mut dropped = roles.into_iter().filter(|role| role.0 >= FIRST_USER_OID);
        match dropped.find(|role| newest.roles.get(*role).is_none() && !is_new(*role)) {
            Some(role) => {
                let message = format!("role {} was concurrently dropped", role.0);
                Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
            }
            None => Ok(()),
        }
    }

    /// Adds an empty object; false if its OID is taken.
    pub(super) async fn create(&self, oid: Oid, owner: Oid) -> Result<bool, SqlError> {
        self.use_roles(vec![owner]).await?;
        let sql =
            format!("INSERT INTO {OBJECTS} VALUES ($1, $2) ON CONFLICT DO NOTHING RETURNING id");
        let values = vec![id(oid), (Oid::REGROLE, Datum::Oid(owner))];
        Ok(!self.run(&sql, values).await?.is_empty())
    }

    /// Writes the owner and the grants of a locked object.
    pub async fn put(&self, object: &LargeObjectDesc) -> Result<(), SqlError> {
        let items = object.grants.acl.iter().flat_map(Acl::items);
        let named = items.flat_map(|item| [item.grantee, item.grantor]);
        self.use_roles(named.chain([object.owner]).collect())
            .await?;
        let sql = format!(
            "UPDATE {OBJECTS} SET (owner, grantees, grantors, held) = ($2, $3, $4, $5) WHERE id = $1"
        );
        self.run(&sql, row_of(object)).await.map(drop)
    }

    /// Removes a locked object.
    pub async fn remove(&self, oid: Oid) -> Result<(), SqlError> {
        for table in [PAGES, OBJECTS] {
            let sql = format!("DELETE FROM {table} WHERE id = $1");
            self.run(&sql, vec![id(oid)]).await?;
        }
        Ok(())
    }

    /// Makes a change of the pages conflict with those of other transactions, which lock the same row.
    async fn mark_changed(&self, oid: Oid) -> Result<(), SqlError> {
        let sql = format!("UPDATE {OBJECTS} SET owner = owner WHERE id = $1");
        self.run(&sql, vec![id(oid)]).await.map(drop)
    }

    pub(super) async fn size(&self, oid: Oid) -> Result<u64, SqlError> {
        let sql = format!(
            "SELECT page::int8 * {PAGE_BYTES} + length(data) FROM {PAGES} WHERE id = $1 ORDER BY page DESC LIMIT 1"
        );
        let last = self.run(&sql, vec![id(oid)]).await?.pop();
        last.map_or(Ok(0), |row| Ok(row.int(0)?.unsigned_abs()))
    }

    /// The bytes from `start` up to `end`, or up to the end of the object.
    pub(super) async fn read(&self, oid: Oid, start: u64, end: u64) -> Result<Vec<u8>, SqlError> {
        let end = end.min(self.size(oid).await?).max(start);
        let _reservation = memory_limit::reserve(index(end - start))?;
        let mut bytes = vec![0; index(end - start)];
        let sql =
            format!("SELECT page, data FROM {PAGES} WHERE id = $1 AND page BETWEEN $2 AND $3");
        for from in (start..end).step_by(index(BATCH_BYTES)) {
            let pages = [from, end.min(from + BATCH_BYTES) - 1].map(|at| (Oid::INT4, page_of(at)));
            for row in self.run(&sql, [&[id(oid)], &pages[..]].concat()).await? {
                let offset = row.int(0)?.unsigned_abs() * PAGE_BYTES;
                let data = row
                    .bytes(1)?
                    .iter()
                    .skip(index(start.saturating_sub(offset)));
                let places = bytes.iter_mut().skip(index(offset.saturating_sub(start)));
                places.zip(data).for_each(|(place, byte)| *place = *byte);
            }
        }
        Ok(bytes)
    }

    /// The stored bytes of the page that has the byte at `offset`.
    async fn page(&self, oid: Oid, offset: u64) -> Result<Vec<u8>, SqlError> {
        let sql = format!("SELECT data FROM {PAGES} WHERE id = $1 AND page = $2");
        let found = self.run(&sql, vec![id(oid), (Oid::INT4, page_of(offset))]);
        (found.await?.pop()).map_or(Ok(Vec::new()), |row| Ok(row.bytes(0)?.to_vec()))
    }

    /// Replaces the pages from the one at `offset` on.
    async fn put_pages(&self, oid: Oid, offset: u64, pages: Vec<Datum>) -> Result<(), SqlError> {
        let sql = format!(
            "INSERT INTO {PAGES} SELECT $1, $2 + (n - 1), data FROM unnest($3) WITH ORDINALITY AS given (data, n) \
             ON CONFLICT (id, page) DO UPDATE SET data = excluded.data"
        );
        let pages = (Oid::BYTEA_ARRAY, array_of(Oid::BYTEA, pages.into_iter()));
        let values = vec![id(oid), (Oid::INT4, page_of(offset)), pages];
        self.run(&sql, values).await.map(drop)
    }

    /// Writes bytes of a locked object.
    pub(super) async fn write(
        &self,
        oid: Oid,
        start: u64,
        mut bytes: &[u8],
    ) -> Result<(), SqlError> {
        self.mark_changed(oid).await?;
        let (mut first, mut offset, mut pages) = (start, start, Vec::new());
        while !bytes.is_empty() {
            let within = index(offset % PAGE_BYTES);
            let (part, rest) = bytes.split_at(bytes.len().min(index(PAGE_BYTES) - within));
            let mut page = match part.len() == index(PAGE_BYTES) {
                true => Vec::new(),
                false => self.page(oid, offset).await?,
            };
            page.resize(page.len().max(within + part.len()), 0);
            page.splice(within..within + part.len(), part.iter().copied());
            pages.push(Datum::Bytea(page.into()));
            (bytes, offset) = (rest, offset + part.len() as u64);
            if bytes.is_empty() || offset - first >= BATCH_BYTES {
                self.put_pages(oid, first, std::mem::take(&mut pages))
                    .await?;
                first = offset;
            }
        }
        Ok(())
    }

    /// Cuts or extends a locked object.
    pub(super) async fn truncate(&self, oid: Oid, size: u64) -> Result<(), SqlError> {
        self.mark_changed(oid).await?;
        let mut last = self.page(oid, size).await?;
        last.resize(index(size % PAGE_BYTES), 0);
        let sql = format!("DELETE FROM {PAGES} WHERE id = $1 AND page > $2");
        self.run(&sql, vec![id(oid), (Oid::INT4, page_of(size))])
            .await?;
        self.put_pages(oid, size, vec![Datum::Bytea(last.into())])
            .await
    }
}
