//! The stored rows of consumers. They lie beside the log, so no backup has them, and all values are catalog rows.
//!
//! ```text
//! 'j'                                          rewritten by each new consumer
//! 's' ‖ name                                   slot
//! 'w' ‖ database (4) ‖ table (4)               watched table
//! 'o' ‖ name                                   replication origin
//! 'p' ‖ name                                   its progress
//! 't' ‖ database (4) ‖ subscription (4) ‖ table (4)   state of a subscribed table
//! 'e' ‖ database (4) ‖ subscription (4)        errors of a subscription
//! ```

use pontoon_base::error::SqlError;
use pontoon_catalog::store::rows;
use pontoon_engine::Engine;
use pontoon_engine::jobs::is_transient;
use pontoon_kv::keys::stream::StreamPart;
use pontoon_kv::{Key, ScanOptions, Span, Timestamp, Txn, TxnOptions};
use pontoon_types::Oid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Attempts of a transaction on these rows.
const ATTEMPTS_MAX: u32 = 50;

/// A session or a job that has a slot or an origin to itself, for as long as its node knows the token.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Holder {
    pub(crate) node: u64,
    pub(crate) pid: i32,
    pub(crate) token: u64,
}

/// A kind of rows.
pub(crate) trait StateRow: Serialize + DeserializeOwned + Send + Sync {
    const TAG: u8;

    /// What tells it from the other rows of its kind.
    fn id(&self) -> Vec<u8>;

    fn key_of(id: &[u8]) -> Key {
        StreamPart::Consumers.key(&[&[Self::TAG], id].concat())
    }

    fn put(&self, txn: &Txn) -> Result<(), SqlError> {
        Ok(txn.put(Self::key_of(&self.id()), rows::encode(self)?)?)
    }

    fn delete(&self, txn: &Txn) -> Result<(), SqlError> {
        Ok(txn.delete(Self::key_of(&self.id()))?)
    }
}

pub(crate) async fn get<T: StateRow>(
    txn: &Txn,
    id: impl AsRef<[u8]>,
) -> Result<Option<T>, SqlError> {
    let key = T::key_of(id.as_ref());
    txn.get(&key)
        .await?
        .as_deref()
        .map(rows::decode)
        .transpose()
}

/// The rows of a kind whose ids begin with `prefix`.
pub(crate) async fn all<T: StateRow>(txn: &Txn, prefix: &[u8]) -> Result<Vec<T>, SqlError> {
    let mut scan = txn.scan(Span::prefix(&T::key_of(prefix)), ScanOptions::default());
    let mut all = Vec::new();
    while let Some(batch) = scan.next_batch().await? {
        for (_, row) in batch.iter() {
            all.push(rows::decode(row)?);
        }
    }
    Ok(all)
}

/// The id of a row that OIDs identify.
pub(crate) fn id_of(oids: &[Oid]) -> Vec<u8> {
    oids.iter().flat_map(|oid| oid.0.to_be_bytes()).collect()
}

macro_rules! state_rows {
    ($($ty:ty: $tag:literal, |$row:ident| $id:expr;)*) => {
        $(impl StateRow for $ty {
            const TAG: u8 = $tag;

            fn id(&self) -> Vec<u8> {
                let $row = self;
                $id
            }
        })*
    };
}

state_rows! {
    Arrival: b'j', |_arrival| Vec::new();
    Slot: b's', |slot| slot.name.clone().into_bytes();
    WatchedTable: b'w', |watched| id_of(&[watched.database, watched.table]);
    Origin: b'o', |origin| origin.name.clone().into_bytes();
    OriginProgress: b'p', |progress| progress.name.clone().into_bytes();
    SubscribedTable: b't', |own| id_of(&[own.database, own.subscription, own.table]);
    SubscriptionErrors: b'e', |own| id_of(&[own.database, own.subscription]);
}

/// A transaction that gives consumers less reads this row, and one that adds a consumer writes it. So the first need
/// not validate the rows of slots, which change all the time.
#[derive(Serialize, Deserialize)]
pub(crate) struct Arrival;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Slot {
    pub(crate) name: String,
    pub(crate) plugin: String,
    pub(crate) database: Oid,
    pub(crate) is_temporary: bool,
    /// The transactions that commit from this position on are still to be confirmed. `None` while it is being created.
    pub(crate) confirmed: Option<u64>,
    /// Why it has lost its changes.
    pub(crate) loss: Option<String>,
    /// Its last holder.
    pub(crate) holder: Option<Holder>,
}

impl Slot {
    /// Whether it ends with its holder.
    pub(crate) fn needs_holder(&self) -> bool {
        self.is_temporary || self.confirmed.is_none()
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct WatchedTable {
    pub(crate) database: Oid,
    pub(crate) table: Oid,
    /// From which timestamp and position on the log has all its changes; `None` until that is so.
    pub(crate) since: Option<(Timestamp, u64)>,
    /// Encrypts the keys in the positions of its watches.
    pub(crate) secret: [u8; 32],
    pub(crate) last_used: Timestamp,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) name: String,
    pub(crate) id: u16,
    /// The last session that has set it up.
    pub(crate) holder: Option<Holder>,
}

/// Written by the transactions that apply an origin's changes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct OriginProgress {
    pub(crate) name: String,
    pub(crate) remote_lsn: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SubscribedTable {
    pub(crate) database: Oid,
    pub(crate) subscription: Oid,
    pub(crate) table: Oid,
    /// Its rows have the transactions that commit before this position. `None` until they are copied.
    pub(crate) copied_at: Option<u64>,
    /// The stream has passed that position.
    pub(crate) is_ready: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SubscriptionErrors {
    pub(crate) database: Oid,
    pub(crate) subscription: Oid,
    pub(crate) of_apply: u64,
    pub(crate) of_copy: u64,
    /// The text of the last one, which is in the event log already.
    pub(crate) last: String,
}

/// Runs and commits a serializable transaction, again after a conflict. `work` must bear being repeated after it has
/// committed.
pub(crate) async fn update<T, F>(engine: &Engine, work: impl Fn(Txn) -> F) -> Result<T, SqlError>
where
    F: Future<Output = Result<T, SqlError>>,
{
    let mut attempts = 1;
    loop {
        let txn = engine.db.begin(TxnOptions::default()).await?;
        let attempt = async {
            let result = work(txn.clone()).await?;
            txn.commit().await?;
            Ok(result)
        };
        match Box::pin(attempt).await {
            Err(error) if may_retry(&error, attempts) => attempts += 1,
            outcome => return outcome,
        }
    }
}

/// Whether a transaction is repeated after this many attempts. An unavailable range has had its time already.
pub(crate) fn may_retry(error: &SqlError, attempts: u32) -> bool {
    let is_unavailable = error.state == pontoon_base::error::SqlState::CANNOT_CONNECT_NOW;
    attempts < ATTEMPTS_MAX
        && (pontoon_exec::is_rerun(error) || (is_transient(error) && !is_unavailable))
}
