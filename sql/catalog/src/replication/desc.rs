//! The descriptors of publications and subscriptions, and [`Recording`].

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_kv::{Key, keys};
use pontoon_parse::ddl::publication::ReplicationEnd;
use pontoon_types::Oid;
use serde::{Deserialize, Serialize};

use crate::desc::{CatalogSnapshot, IndexKind, RelationKind, TableDesc};
use crate::relations::temporary::TEMPORARY;

/// A publication or a subscription.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReplicationDesc {
    pub oid: Oid,
    pub name: String,
    pub owner: Oid,
    pub comment: Option<String>,
    pub definition: ReplicationDefinition,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ReplicationDefinition {
    Publication(Publication),
    Subscription(Subscription),
}

/// The kinds of changes that a publication has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PublishedActions {
    pub insert: bool,
    pub update: bool,
    pub delete: bool,
    pub truncate: bool,
}

/// The tables that a publication lists by name are in their own descriptors.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Publication {
    pub has_all_tables: bool,
    pub actions: PublishedActions,
    /// `publish_via_partition_root`.
    pub uses_root: bool,
    /// The OID of each row in `pg_publication_namespace`, and its schema, which may have been dropped.
    pub schemas: Vec<(Oid, Oid)>,
}

/// The entry of a table in a publication.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PublicationEntry {
    /// Its OID in `pg_publication_rel`.
    pub oid: Oid,
    pub publication: Oid,
    /// The attnums of its column list, ascending.
    pub columns: Option<Vec<i16>>,
    /// Its row filter, as stored SQL.
    pub filter: Option<String>,
}

/// The state of its tables and its progress are not in the catalog.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Subscription {
    /// It may hold a password.
    pub connection: String,
    pub publications: Vec<String>,
    pub slot: Option<String>,
    /// The replication origin that holds its progress.
    pub origin: String,
    /// The job that applies its changes; `None` while it is disabled.
    pub job: Option<u32>,
    pub is_binary: bool,
    /// `streaming`. Transactions are always applied after their commit.
    pub is_streaming: bool,
    pub disables_on_error: bool,
    /// `synchronous_commit`. Commits are always durable.
    pub synchronous_commit: String,
    /// The commit of the transaction to skip; 0 for none.
    pub skip_lsn: u64,
    /// Counts the changes of its list of tables.
    pub refreshes: u32,
}

impl std::fmt::Debug for Subscription {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Subscription({})", self.origin)
    }
}

impl ReplicationDesc {
    pub fn end(&self) -> ReplicationEnd {
        match self.definition {
            ReplicationDefinition::Publication(_) => ReplicationEnd::Publication,
            ReplicationDefinition::Subscription(_) => ReplicationEnd::Subscription,
        }
    }

    pub fn as_publication(&self) -> Option<&Publication> {
        match &self.definition {
            ReplicationDefinition::Publication(publication) => Some(publication),
            ReplicationDefinition::Subscription(_) => None,
        }
    }

    pub fn as_subscription(&self) -> Option<&Subscription> {
        match &self.definition {
            ReplicationDefinition::Subscription(subscription) => Some(subscription),
            ReplicationDefinition::Publication(_) => None,
        }
    }

    /// Its form in another database. A subscription is disabled there, and has neither the slot nor the progress of
    /// the original.
    #[must_use]
    pub fn copied_to(mut self, database: Oid) -> Self {
        if let ReplicationDefinition::Subscription(own) = &mut self.definition {
            (own.job, own.slot) = (None, None);
            own.origin = format!("pg_{}_{}", self.oid.0, database.0);
        }
        self
    }
}

impl Publication {
    pub fn has_schema(&self, schema: Oid) -> bool {
        self.schemas.iter().any(|(_, own)| *own == schema)
    }
}

/// The tables of a database whose writers record their changes.
///
/// Whatever covers a further table raises `generation`. A writer depends on the [fence](Self::fence_key) of the
/// generation that it has seen, and raising `enforced` writes the fences below it.
///
/// Invariant: a transaction that commits after `enforced` has become `n` has written under generation `n` or later.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Recording {
    /// The tables of all publications.
    pub has_published: bool,
    /// All permanent tables.
    pub has_all: bool,
    /// Tables that record whole old rows, as do their descendants.
    pub watched: BTreeSet<Oid>,
    pub generation: u32,
    pub enforced: u32,
}

impl Recording {
    pub fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a slot reads the database.
    pub fn has_slots(&self) -> bool {
        self.has_published || self.has_all
    }

    pub fn is_on(&self) -> bool {
        self.has_slots() || !self.watched.is_empty()
    }

    /// The row whose write fails the writers that keep one catalog for all their statements. They would not record what
    /// a changed publication has added.
    pub fn publications_key(database: Oid) -> Key {
        Self::fence_key(database, u32::MAX)
    }

    /// The row whose write fails the writers of a generation.
    pub fn fence_key(database: Oid, generation: u32) -> Key {
        let mut key = keys::catalog_prefix();
        key.push(b'w');
        key.extend(
            [database.0, generation]
                .into_iter()
                .flat_map(u32::to_be_bytes),
        );
        key.into()
    }
}

impl TableDesc {
    /// Whether a publication can have it.
    pub fn is_publishable(&self) -> bool {
        self.kind == RelationKind::Table
            && self.view.is_none()
            && self.schema != TEMPORARY
            && self.is_listed()
            && !self.tuning.is_unlogged
    }

    pub fn entry_in(&self, publication: Oid) -> Option<&PublicationEntry> {
        let mut entries = self.publications.iter();
        entries.find(|entry| entry.publication == publication)
    }

    /// `relreplident`.
    pub fn replica_identity(&self) -> char {
        self.tuning.replica_identity.unwrap_or('d')
    }

    /// The positions of the columns that identify a row for a subscriber; `None` if it has no replica identity.
    pub fn identity_columns(&self) -> Option<Vec<usize>> {
        let index = match self.replica_identity() {
            'f' => return Some(self.live_columns().map(|(at, _)| at).collect()),
            'd' => self.declared_primary_key()?,
            _ => (self.indexes.iter())
                .find(|own| Some(own.oid) == self.tuning.replica_identity_index)?,
        };
        (index.declared_kind() != IndexKind::Plain && !index.deferral.is_deferrable())
            .then(|| index.positions())
    }
}

impl CatalogSnapshot {
    /// What the writers of its database record.
    #[inline]
    pub fn recording(&self) -> &Recording {
        static UNUSED: Recording = Recording {
            has_published: false,
            has_all: false,
            watched: BTreeSet::new(),
            generation: 0,
            enforced: 0,
        };
        let database = self.databases.0.get(&self.database);
        database.map_or(&UNUSED, |database| &database.recording)
    }

    /// The rows on which a writer depends that has this snapshot for its whole transaction, or else for one statement.
    pub fn recording_fences(&self, is_kept: bool) -> Vec<Key> {
        let publications = is_kept.then(|| Recording::publications_key(self.database));
        [self.recording_fence()]
            .into_iter()
            .chain(publications)
            .collect()
    }

    /// The row on which the writers with this snapshot depend.
    pub fn recording_fence(&self) -> Key {
        Recording::fence_key(self.database, self.recording().generation)
    }

    pub fn publications(&self) -> impl Iterator<Item = (&ReplicationDesc, &Publication)> {
        let all = self.replication.values();
        all.filter_map(|own| Some((&**own, own.as_publication()?)))
    }

    pub fn subscriptions(&self) -> impl Iterator<Item = (&ReplicationDesc, &Subscription)> {
        let all = self.replication.values();
        all.filter_map(|own| Some((&**own, own.as_subscription()?)))
    }

    /// The publication or subscription of that name.
    ///
    /// # Errors
    /// `42704` if there is none.
    pub fn replication_named(
        &self,
        end: ReplicationEnd,
        name: &str,
    ) -> Result<&Arc<ReplicationDesc>, SqlError> {
        let mut all = self.replication.values();
        let found = all.find(|own| own.end() == end && own.name == name);
        found.ok_or_else(|| {
            let message = format!("{} \"{name}\" does not exist", end.name());
            SqlError::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    /// The table under whose name a publication has the changes of `table`, and how many levels it is above that.
    pub fn published_as<'a>(
        &'a self,
        (desc, publication): (&ReplicationDesc, &Publication),
        table: &'a TableDesc,
    ) -> Option<(usize, &'a TableDesc)> {
        let is_listed = |own: &TableDesc| {
            publication.has_all_tables
                || publication.has_schema(own.schema)
                || own.entry_in(desc.oid).is_some()
        };
        let ancestors = self.partition_ancestors(table).map(|own| &**own);
        let upwards = std::iter::once(table).chain(ancestors).enumerate();
        let topmost = upwards.filter(|(_, own)| is_listed(own)).last()?;
        if !table.is_publishable() {
            None
        } else if publication.uses_root {
            Some(topmost)
        } else {
            (!table.is_partitioned()).then_some((0, table))
        }
    }

    /// The tables under whose names a publication has changes, each with its entry if that restricts them.
    pub fn published_tables<'a>(
        &'a self,
        (desc, publication): (&'a ReplicationDesc, &'a Publication),
    ) -> impl Iterator<Item = (&'a TableDesc, Option<&'a PublicationEntry>)> {
        let tables = self.tables.values().map(|table| &**table);
        let is_named = move |table: &&TableDesc| {
            matches!(self.published_as((desc, publication), table), Some((0, _)))
        };
        tables.filter(is_named).map(move |table| {
            let entry = table.entry_in(desc.oid);
            (
                table,
                entry.filter(|_| !publication.has_schema(table.schema)),
            )
        })
    }
}
