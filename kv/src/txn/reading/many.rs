//! Multi-key reads of values and of last commit timestamps. Keys that this node cannot read without waiting
//! are batched by range and requested concurrently.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};

use crate::error::Error;
use crate::keys::{Key, Value};
use crate::range::Refusal;
use crate::routing::Deadline;
use crate::routing::{Route, unexpected_response};
use crate::timestamp::Timestamp;
use crate::txn::transaction::Txn;
use crate::txn::writing::private::private_index;

/// Maximum keys per request.
const KEYS_MAX: usize = 512;
/// Maximum requests in flight.
const REQUESTS_MAX: usize = 8;

/// The result of a read of several keys, in their order.
pub(in crate::txn) struct ReadValues {
    /// The read timestamp.
    pub(in crate::txn) at: Timestamp,
    pub(in crate::txn) is_own_write: Vec<bool>,
    pub(in crate::txn) values: Vec<Option<Value>>,
}

impl Txn {
    /// Reads several keys; the values come in the order asked.
    pub async fn multi_get(&self, keys: &[Key]) -> Result<Vec<Option<Value>>, Error> {
        let read = self.read_unrecorded(keys).await?;
        self.note_gets(keys, &read.is_own_write, read.at);
        Ok(read.values)
    }

    /// Reads several keys without adding them to the read set.
    pub(in crate::txn) fn read_unrecorded<'a>(
        &'a self,
        keys: &'a [Key],
    ) -> BoxFuture<'a, Result<ReadValues, Error>> {
        Box::pin(async move {
            let (read_at, own_writes, mut values) = self.known_values(keys)?;
            let (mut pending, mut replica) = (Vec::new(), None);
            for (index, (key, value)) in keys.iter().zip(&mut values).enumerate() {
                if value.is_none() {
                    match self.try_get_local(key, read_at, &mut replica) {
                        Some(stored) => *value = Some(stored?),
                        None => pending.push(index),
                    }
                }
            }
            if !pending.is_empty() {
                let request = |route: Route, keys: Vec<Key>, deadline: Arc<Deadline>| {
                    async move {
                        let txn_context = self.txn_context();
                        self.prepare_follower_read(&route, read_at, &deadline).await;
                        let values = txn_context
                            .router
                            .get_many(&route, keys.clone(), (read_at, Some(self)), &deadline)
                            .await?;
                        self.note_values(&keys, &values);
                        Ok(values)
                    }
                    .boxed()
                };
                for (index, value) in self.request_many(keys, pending, read_at, request).await? {
                    if let Some(slot) = values.get_mut(index) {
                        *slot = Some(value);
                    }
                }
            }
            Ok(ReadValues {
                at: read_at,
                is_own_write: own_writes,
                values: values.into_iter().map(Option::flatten).collect(),
            })
        })
    }

    /// The commit timestamp of a key's newest version.
    pub async fn written_at(&self, key: &Key) -> Result<Option<Timestamp>, Error> {
        let written = self.last_written(std::slice::from_ref(key)).await?;
        Ok(written.into_iter().next().flatten())
    }

    /// Those of `keys` that a commit has written after what the handle `snapshot` reads, in key order. They do not
    /// count as read.
    pub async fn written_after(
        &self,
        snapshot: &Self,
        mut keys: Vec<Key>,
    ) -> Result<Vec<Key>, Error> {
        let read = snapshot.read_at(&snapshot.inner.state.lock());
        keys.retain(|key| private_index(key).is_none());
        keys.sort_unstable();
        keys.dedup();
        let mut written = self.last_written(&keys).await?.into_iter();
        keys.retain(|_| written.next().flatten() > Some(read));
        Ok(keys)
    }

    /// When keys were last written, once every commit that is under way on them is applied.
    pub(in crate::txn) fn last_written<'a>(
        &'a self,
        keys: &'a [Key],
    ) -> BoxFuture<'a, Result<Vec<Option<Timestamp>>, Error>> {
        Box::pin(async move {
            let first = keys.first().filter(|_| keys.is_sorted());
            let replica = first.and_then(|first| self.txn_context().router.ranges.at(first));
            if let Some(written) = replica.and_then(|replica| replica.try_last_written_of(keys)) {
                return written;
            }
            let (mut found, mut pending) = (Vec::with_capacity(keys.len()), Vec::new());
            for (index, key) in keys.iter().enumerate() {
                let replica = self.txn_context().router.ranges.at(key);
                let written = replica.and_then(|replica| replica.try_last_written(key));
                if written.is_none() {
                    pending.push(index);
                }
                found.push(written.transpose()?.flatten());
            }
            if pending.is_empty() {
                return Ok(found);
            }
            let request = |route: Route, keys: Vec<Key>, deadline: Arc<Deadline>| {
                async move {
                    let txn_context = self.txn_context();
                    txn_context
                        .router
                        .last_written(&route, keys, Timestamp::MAX, &deadline)
                        .await
                }
                .boxed()
            };
            for (index, written) in self
                .request_many(keys, pending, Timestamp::MAX, request)
                .await?
            {
                if let Some(slot) = found.get_mut(index) {
                    *slot = written;
                }
            }
            Ok(found)
        })
    }

    /// Requests the `keys` at the indexes in `pending` from their ranges, waiting for the intents that may
    /// commit at or before `upto`. Returns each index with its result, in any order.
    async fn request_many<'a, T: Send>(
        &'a self,
        keys: &'a [Key],
        mut pending: Vec<usize>,
        upto: Timestamp,
        request: impl Fn(Route, Vec<Key>, Arc<Deadline>) -> BoxFuture<'a, Result<Vec<T>, Refusal>>
        + Copy
        + Send
        + Sync
        + 'a,
    ) -> Result<Vec<(usize, T)>, Error> {
        pending.sort_by_key(|index| keys.get(*index));
        let mut batches: Vec<(Option<Route>, Vec<usize>)> = Vec::new();
        for index in pending {
            let Some(key) = keys.get(index) else {
                continue;
            };
            let fits = |(route, batch): &(Option<Route>, Vec<usize>)| {
                let is_in_range = route
                    .as_ref()
                    .is_some_and(|route| route.span().contains(key));
                is_in_range && batch.len() < KEYS_MAX
            };
            match batches.last_mut().filter(|last| fits(last)) {
                Some((_, batch)) => batch.push(index),
                None => batches.push((self.txn_context().router.route(key).ok(), vec![index])),
            }
        }
        let requests = batches
            .into_iter()
            .map(|(_, batch)| self.request_batch(keys, batch, upto, request).boxed());
        let answers: Vec<Vec<(usize, T)>> = stream::iter(requests)
            .buffer_unordered(REQUESTS_MAX)
            .try_collect()
            .await?;
        Ok(answers.into_iter().flatten().collect())
    }

    /// Requests sorted keys until all have a result: each response covers a prefix, and the range may change
    /// between requests.
    async fn request_batch<'a, T: Send>(
        &'a self,
        keys: &'a [Key],
        batch: Vec<usize>,
        upto: Timestamp,
        request: impl Fn(Route, Vec<Key>, Arc<Deadline>) -> BoxFuture<'a, Result<Vec<T>, Refusal>>
        + Copy
        + Send
        + Sync
        + 'a,
    ) -> Result<Vec<(usize, T)>, Error> {
        let mut answered = Vec::with_capacity(batch.len());
        while let Some(pending) = batch
            .get(answered.len()..)
            .filter(|pending| !pending.is_empty())
        {
            let wanted: Vec<&Key> = pending
                .iter()
                .filter_map(|index| keys.get(*index))
                .collect();
            let router = &self.txn_context().router;
            let deadline = Arc::new(router.deadline());
            let attempt = || async {
                let Some(first) = wanted.first() else {
                    return Ok(Vec::new());
                };
                let route = router.route(first)?;
                let span = route.span();
                let here = wanted.iter().take_while(|key| span.contains(key));
                let here: Vec<Key> = here.map(|key| (*key).clone()).collect();
                request(route, here, Arc::clone(&deadline)).await
            };
            let answers = router.retry_past_intents(upto, &deadline, attempt).await?;
            if answers.is_empty() || answers.len() > pending.len() {
                return Err(crate::range::into_error(unexpected_response()));
            }
            answered.extend(pending.iter().copied().zip(answers));
        }
        Ok(answered)
    }
}
