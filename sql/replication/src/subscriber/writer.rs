//! [`Writer`]: runs the changes of a publisher as prepared statements.
//!
//! Changes wait in a queue, so that they [share statements](super::queue), and so that a cluster fetches the rows
//! of many statements in one round of requests.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_kv::EventKind;
use pontoon_plan::result::Outcome;

use super::message::{Relation, Tuple, malformed};
use super::queue::{Queued, statements_of};
use super::target::{Shape, Target, check_columns, local_table};
use super::worker::Worker;
use crate::lsn::Lsn;

/// The queue is run at this many changes, or bytes.
const QUEUED_MAX: usize = 4_096;
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// For how many statements a cluster fetches the rows at once.
const PREFETCHED_MAX: usize = 256;
/// Number of statements at which all are closed.
const STATEMENTS_MAX: usize = 1_024;
/// The most tables that a publisher may describe.
const RELATIONS_MAX: usize = 1 << 17;

/// An error, and the commit of the publisher's transaction that has caused it.
pub(super) type Failure = (SqlError, u64);

#[derive(Default)]
pub(super) struct Writer {
    relations: HashMap<u32, Relation>,
    /// The catalog that `targets` and `statements` are made for.
    catalog: Arc<CatalogSnapshot>,
    /// With the position from which a table takes changes; `None` for one that is not subscribed.
    targets: HashMap<u32, Option<(Arc<Target>, u64)>>,
    statements: HashMap<Shape, Arc<str>>,
    queue: Vec<Queued>,
    queued_bytes: usize,
    /// The tables of which it has reported a missing row.
    reported: BTreeSet<u32>,
}

fn verb(kind: u8) -> &'static str {
    match kind {
        b'I' => "INSERT",
        b'U' => "UPDATE",
        b'D' => "DELETE",
        _ => "TRUNCATE",
    }
}

/// Says in an error which change has caused it, and how to go on.
fn in_change(
    error: SqlError,
    (kind, relation, commit): (u8, &Relation, u64),
    row: Option<String>,
) -> Failure {
    let (verb, Relation { schema, name, .. }) = (verb(kind), relation);
    let row = row.map_or_else(String::new, |row| format!(", row {row},"));
    let context = format!(
        "during {verb} of \"{schema}.{name}\"{row} in the transaction finished at {}",
        Lsn(commit)
    );
    (error.called_from(context), commit)
}

impl Writer {
    fn close_statements(&mut self, worker: &mut Worker<'_>) {
        self.statements
            .drain()
            .for_each(|(_, name)| worker.session.close_statement(&name));
    }

    /// Takes the catalog of a new local transaction.
    pub(super) fn use_catalog(&mut self, catalog: Arc<CatalogSnapshot>, worker: &mut Worker<'_>) {
        if catalog.version != self.catalog.version {
            self.targets.clear();
            self.close_statements(worker);
        }
        self.catalog = catalog;
    }

    pub(super) async fn describe(
        &mut self,
        relation: Relation,
        worker: &mut Worker<'_>,
        commit: u64,
    ) -> Result<(), Failure> {
        if self
            .relations
            .get(&relation.id)
            .is_some_and(|known| *known != relation)
        {
            self.flush(worker).await?;
            self.targets.remove(&relation.id);
            self.close_statements(worker);
        }
        self.relations.insert(relation.id, relation);
        match self.relations.len() > RELATIONS_MAX {
            true => Err((malformed("it has described too many tables"), commit)),
            false => Ok(()),
        }
    }

    /// The table for a change, unless it is not subscribed or its copy has the change.
    fn target(
        &mut self,
        (kind, id, commit): (u8, u32, u64),
        worker: &Worker<'_>,
    ) -> Result<Option<Arc<Target>>, Failure> {
        if !self.targets.contains_key(&id) {
            let relation = self.relations.get(&id).ok_or_else(|| {
                (
                    malformed("it changes a table that it has not described"),
                    commit,
                )
            })?;
            let failed = |error| in_change(error, (kind, relation, commit), None);
            let table = local_table(relation, &self.catalog).map_err(failed)?;
            let since = worker.tables.get(&table.oid).and_then(|own| own.copied_at);
            if since.is_some() {
                check_columns(&table, relation.columns.iter().map(|(name, _)| name))
                    .map_err(failed)?;
            }
            self.targets.insert(
                id,
                since.map(|since| {
                    (
                        Arc::new(Target {
                            relation: relation.clone(),
                            table,
                        }),
                        since,
                    )
                }),
            );
        }
        let known = self.targets.get(&id).and_then(Option::as_ref);
        Ok(known
            .filter(|(_, since)| commit >= *since)
            .map(|(target, _)| Arc::clone(target)))
    }

    pub(super) async fn change(
        &mut self,
        (kind, relation, commit): (u8, u32, u64),
        [old, new]: [Option<Tuple>; 2],
        worker: &mut Worker<'_>,
    ) -> Result<(), Failure> {
        let Some(target) = self.target((kind, relation, commit), worker)? else {
            return Ok(());
        };
        let statement = target.statement(kind, old, new);
        let (shape, parameters) =
            statement.map_err(|error| in_change(error, (kind, &target.relation, commit), None))?;
        self.queued_bytes += parameters
            .iter()
            .flat_map(|own| &own.bytes)
            .map(bytes::Bytes::len)
            .sum::<usize>();
        self.queue.push(Queued {
            target,
            shape,
            parameters,
            commit,
        });
        match self.queue.len() >= QUEUED_MAX || self.queued_bytes >= QUEUED_BYTES_MAX {
            true => Box::pin(self.flush(worker)).await,
            false => Ok(()),
        }
    }

    pub(super) async fn truncate(
        &mut self,
        (relations, restarts_identity): (&[u32], bool),
        commit: u64,
        worker: &mut Worker<'_>,
    ) -> Result<(), Failure> {
        self.flush(worker).await?;
        let mut targets = Vec::new();
        for relation in relations {
            targets.extend(self.target((b'T', *relation, commit), worker)?);
        }
        let Some(first) = targets.first() else {
            return Ok(());
        };
        let tables = Vec::from_iter(targets.iter().map(|target| target.only())).join(", ");
        let sql = format!(
            "TRUNCATE {tables}{}",
            if restarts_identity {
                " RESTART IDENTITY"
            } else {
                ""
            }
        );
        worker
            .run(&sql)
            .await
            .map(drop)
            .map_err(|error| in_change(error, (b'T', &first.relation, commit), None))
    }

    async fn prepared(
        &mut self,
        queued: &Queued,
        worker: &mut Worker<'_>,
    ) -> Result<Arc<str>, SqlError> {
        if let Some(name) = self.statements.get(&queued.shape) {
            return Ok(Arc::clone(name));
        }
        let name: Arc<str> = format!("apply {}", self.statements.len()).into();
        let sql = queued
            .target
            .sql(&queued.shape, &*worker.session.output_context())?;
        Box::pin(worker.session.prepare(&name, &sql, &[])).await?;
        self.statements
            .insert(queued.shape.clone(), Arc::clone(&name));
        Ok(name)
    }

    /// Runs the queue.
    pub(super) async fn flush(&mut self, worker: &mut Worker<'_>) -> Result<(), Failure> {
        let queue = statements_of(std::mem::take(&mut self.queue), &self.catalog);
        self.queued_bytes = 0;
        if self.statements.len() >= STATEMENTS_MAX {
            self.close_statements(worker);
        }
        let failed = |error, queued: &Queued| {
            let Queued {
                target,
                shape,
                parameters,
                commit,
            } = queued;
            in_change(
                error,
                (shape.kind, &target.relation, *commit),
                (shape.rows == 1).then(|| target.row_text(shape, parameters)),
            )
        };
        let mut statements = Vec::with_capacity(queue.len());
        for queued in &queue {
            statements.push((
                self.prepared(queued, worker)
                    .await
                    .map_err(|error| failed(error, queued))?,
                queued,
            ));
        }
        let mut rest = statements.iter();
        while let Some((name, queued)) = rest.next() {
            let session = &mut worker.session;
            let running = async {
                session
                    .bind("", name, queued.parameters.clone(), &[])
                    .await?;
                if session.wants_prefetch() {
                    session.queue_prefetch(
                        "",
                        rest.clone()
                            .take(PREFETCHED_MAX)
                            .map(|(name, queued)| (&**name, queued.parameters.clone())),
                    );
                }
                session.execute("", usize::MAX, false).await
            };
            let outcome = running.await.map_err(|error| failed(error, queued))?;
            if matches!(outcome, Outcome::Done(tag) if tag.rows == Some(0))
                && queued.shape.kind != b'I'
            {
                self.report_missing(queued, worker);
            }
        }
        worker.session.take_messages();
        Ok(())
    }

    /// As in PostgreSQL, the change of a missing row is skipped. The first of each table is an event.
    fn report_missing(&mut self, queued: &Queued, worker: &Worker<'_>) {
        let Queued {
            target,
            shape,
            parameters,
            ..
        } = queued;
        if self.reported.insert(shape.relation) {
            let message = format!(
                "subscription \"{}\" has skipped the {} of row {}, which \"{}.{}\" lacks; the table differs from the publisher's",
                worker.desc.name,
                verb(shape.kind),
                target.row_text(shape, parameters),
                target.relation.schema,
                target.relation.name,
            );
            worker
                .job
                .engine
                .db
                .record_event(EventKind::ReplicationFault, message);
        }
    }
}
