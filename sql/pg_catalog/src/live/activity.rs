//! pg_stat_activity, pg_stat_ssl and pg_stat_gssapi: the sessions of all nodes.

use num_bigint::BigInt;
use pontoon_base::error::SqlError;
use pontoon_catalog::advisory::decode_key;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_kv::concurrency::LockInfo;
use pontoon_types::context::backend::{Backend, BackendState};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, io};

use crate::row::*;

/// What stands for the statement of another role.
pub(crate) const HIDDEN_QUERY: &str = "<insufficient privilege>";
/// The columns from `datid` to `application_name`, which every role sees.
const PUBLIC_COLUMNS: usize = 7;

pub(crate) fn pg_stat_activity(
    locks: &[LockInfo],
    catalog: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    let time = |micros: Option<i64>| micros.map_or(NULL, Datum::Timestamptz);
    let rights = catalog.rights(cx.current_role());
    let row = |backend: Backend| {
        let role = backend.role;
        let (state, wait) = state_and_wait(&backend, locks);
        let database = catalog.databases.0.get(&backend.database);
        let ((address, port), activity) = (backend.client, backend.activity);
        let mut row = vec![
            Datum::Oid(backend.database),
            database.map_or(NULL, |database| Datum::text(database.name.as_str())),
            Datum::Int4(backend.pid),
            NULL,
            Datum::Oid(role),
            text_or_null(rights.roles().get(role).map(|role| role.name.as_str())),
            Datum::text(backend.application),
            io::input(&address, PgType::new(Oid::INET), cx).unwrap_or(NULL),
            NULL,
            Datum::Int4(i32::from(port)),
            time(Some(backend.started)),
            time(activity.transaction_started),
            time(activity.query_started),
            time(Some(activity.state_changed)),
            text_or_null(wait.map(|(kind, _)| kind)),
            text_or_null(wait.map(|(_, event)| event)),
            Datum::text(state),
            NULL,
            NULL,
            NULL,
        ];
        if rights.may_watch(role) {
            row.extend([Datum::text(activity.query), Datum::text("client backend")]);
        } else {
            row.iter_mut()
                .skip(PUBLIC_COLUMNS)
                .for_each(|value| *value = NULL);
            row.extend([Datum::text(HIDDEN_QUERY), NULL]);
        }
        row
    };
    Ok(cx.cluster()?.backends()?.into_iter().map(row).collect())
}

/// The columns of pg_stat_ssl.
const SSL_COLUMNS: usize = 8;

/// The sessions that the current role may watch.
pub(crate) fn pg_stat_ssl(
    catalog: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    let rights = catalog.rights(cx.current_role());
    let row = |backend: Backend| {
        let mut row = vec![
            Datum::Int4(backend.pid),
            Datum::Bool(backend.encryption.is_some()),
        ];
        if let Some(tls) = backend.encryption {
            row.extend([
                Datum::text(tls.version),
                Datum::text(tls.cipher),
                Datum::Int4(tls.bits),
            ]);
            if let Some(certificate) = tls.certificate {
                let serial = BigInt::from_signed_bytes_be(&certificate.serial).to_string();
                let serial = io::input(&serial, PgType::new(Oid::NUMERIC), cx)?;
                row.extend([
                    Datum::text(certificate.subject),
                    serial,
                    Datum::text(certificate.issuer),
                ]);
            }
        }
        row.resize(SSL_COLUMNS, NULL);
        Ok(row)
    };
    let backends = cx.cluster()?.backends()?.into_iter();
    backends
        .filter(|backend| rights.may_watch(backend.role))
        .map(row)
        .collect()
}

/// The sessions that the current role may watch. None uses GSSAPI.
pub(crate) fn pg_stat_gssapi(
    catalog: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    let (rights, no) = (catalog.rights(cx.current_role()), Datum::Bool(false));
    let watched = cx
        .cluster()?
        .backends()?
        .into_iter()
        .filter(|backend| rights.may_watch(backend.role));
    Ok(watched
        .map(|backend| vec![Datum::Int4(backend.pid), no.clone(), NULL, no.clone()])
        .collect())
}

/// The type and the name of a wait event.
type Wait = (&'static str, &'static str);

/// The `state` column and the wait event. `decode_key` accepts only the keys of advisory locks, which also
/// implement LOCK TABLE. Any other lock is a row lock, which PostgreSQL reports as a wait for the holder's
/// transaction id.
fn state_and_wait(backend: &Backend, locks: &[LockInfo]) -> (&'static str, Option<Wait>) {
    let client = Some(("Client", "ClientRead"));
    match backend.activity.state {
        BackendState::Idle => ("idle", client),
        BackendState::IdleInTransaction => ("idle in transaction", client),
        BackendState::IdleInFailedTransaction => ("idle in transaction (aborted)", client),
        BackendState::Sleeping => ("active", Some(("Timeout", "PgSleep"))),
        BackendState::Active => {
            let is_awaited = |lock: &&LockInfo| !lock.granted && lock.owner.session == backend.pid;
            let event = locks
                .iter()
                .find(is_awaited)
                .map(|lock| match decode_key(&lock.key) {
                    Some((lock, _)) if lock.table().is_some() => "relation",
                    Some(_) => "advisory",
                    None => "transactionid",
                });
            ("active", event.map(|event| ("Lock", event)))
        }
    }
}
