//! Replication origins: a writer names the server whose changes it applies, and stores its position there with its rows.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::access::rights::denied;
use pontoon_engine::context::StatementContext;
use pontoon_kv::{Key, Txn};
use pontoon_types::context::replication::OriginCall;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use crate::functions::text;
use crate::lsn::Lsn;
use crate::node::Replication;
use crate::session::{OriginLabel, SessionHolds};
use crate::state::{self, Origin, OriginProgress, StateRow};

/// As in PostgreSQL 18.
const NAME_BYTES_MAX: usize = 512;

fn not_ready(message: &'static str) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

async fn named(txn: &Txn, name: &str) -> Result<Origin, SqlError> {
    state::get(txn, name).await?.ok_or_else(|| {
        SqlError::new(
            SqlState::UNDEFINED_OBJECT,
            format!("replication origin \"{name}\" does not exist"),
        )
    })
}

/// Has `txn` create an origin with the lowest free id.
pub(crate) async fn create(txn: &Txn, name: &str) -> Result<Origin, SqlError> {
    if name.len() > NAME_BYTES_MAX {
        return Err(SqlError::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            "replication origin name is too long",
        )
        .with_detail(format!(
            "Replication origin names must be no longer than {NAME_BYTES_MAX} bytes."
        )));
    }
    let all: Vec<Origin> = state::all(txn, &[]).await?;
    if all.iter().any(|origin| origin.name == name) {
        let message =
            "duplicate key value violates unique constraint \"pg_replication_origin_roname_index\"";
        return Err(SqlError::new(SqlState::UNIQUE_VIOLATION, message)
            .with_detail(format!("Key (roname)=({name}) already exists.")));
    }
    // Concurrent creations conflict at any isolation level, so no id is taken twice.
    txn.delete(Origin::key_of(&[0]))?;
    let taken = BTreeSet::from_iter(all.iter().map(|origin| origin.id));
    let id = (1..u16::MAX).find(|id| !taken.contains(id));
    let id = id.ok_or_else(|| {
        SqlError::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            "could not find free replication origin ID",
        )
    })?;
    let origin = Origin {
        name: name.to_owned(),
        id,
        holder: None,
    };
    origin.put(txn).map(|()| origin)
}

/// The keys of an origin and of its progress.
pub(crate) fn keys(name: &str) -> [Key; 2] {
    [
        Origin::key_of(name.as_bytes()),
        OriginProgress::key_of(name.as_bytes()),
    ]
}

/// The position up to which an origin's changes are applied; 0 if none are.
pub(crate) async fn progress(txn: &Txn, name: &str) -> Result<u64, SqlError> {
    Ok(state::get(txn, name)
        .await?
        .map_or(0, |own: OriginProgress| own.remote_lsn))
}

/// The origin of that name, unless a session has set it up.
async fn unused(node: &Replication, txn: &Txn, name: &str) -> Result<Origin, SqlError> {
    let origin = named(txn, name).await?;
    match node.active_pid(origin.holder).await {
        Some(pid) => {
            let message = format!(
                "replication origin with ID {} is already active for PID {pid}",
                origin.id
            );
            Err(SqlError::new(SqlState::OBJECT_IN_USE, message))
        }
        None => Ok(origin),
    }
}

async fn set_up(
    node: &Arc<Replication>,
    cx: &StatementContext,
    name: &str,
) -> Result<(), SqlError> {
    let holds = SessionHolds::of(&cx.shared)?;
    if holds.label().is_some() {
        return Err(not_ready(
            "cannot setup replication origin when one is already setup",
        ));
    }
    cx.shared.before_unrecorded_effect()?;
    let token = node.token(cx.shared.pid)?;
    let holder = Some(token.holder);
    let take = |txn: Txn| async move {
        let origin = Origin {
            holder,
            ..unused(node, &txn, name).await?
        };
        origin.put(&txn).map(|()| origin.id)
    };
    // The session's own transaction may have created the origin.
    let id = match cx.txn()?.written_value(&Origin::key_of(name.as_bytes()))? {
        Some(_) => take(cx.txn()?.clone()).await?,
        None => state::update(&cx.shared.engine, take).await?,
    };
    let label = OriginLabel {
        name: name.to_owned(),
        id,
        remote_lsn: 0,
        time: None,
    };
    *holds.origin.lock() = Some((label, token));
    Ok(())
}

/// A function that concerns the origin of the session.
async fn of_session(
    cx: &StatementContext,
    call: OriginCall,
    args: &[Datum],
) -> Result<Datum, SqlError> {
    let holds = SessionHolds::of(&cx.shared)?;
    let label = match (holds.label(), call) {
        (label, OriginCall::SessionIsSetup) => return Ok(Datum::Bool(label.is_some())),
        (None, OriginCall::XactReset) => return Ok(Datum::void()),
        (label, _) => label.ok_or_else(|| not_ready("no replication origin is configured"))?,
    };
    match call {
        OriginCall::SessionProgress => return current_progress(cx, &label.name).await,
        OriginCall::SessionReset => {
            cx.shared.before_unrecorded_effect()?;
            *holds.origin.lock() = None;
        }
        _ => {
            if let Some((label, _)) = &mut *holds.origin.lock() {
                label.remote_lsn = Lsn::of_datum(args.first()).unwrap_or(0);
                label.time = match args.get(1) {
                    Some(Datum::Timestamptz(time)) => {
                        Some(*time).filter(|time| (0..i64::MAX).contains(time))
                    }
                    _ => None,
                };
            }
        }
    }
    Ok(Datum::void())
}

/// As in PostgreSQL, the progress is not that of the transaction's snapshot.
async fn current_progress(cx: &StatementContext, name: &str) -> Result<Datum, SqlError> {
    cx.shared.prevent_replay();
    let own = cx
        .txn()?
        .written_value(&OriginProgress::key_of(name.as_bytes()))?;
    let txn = match own {
        Some(_) => cx.txn()?.clone(),
        None => cx.shared.engine.begin_reading().await?,
    };
    let position = Some(progress(&txn, name).await?).filter(|position| *position > 0);
    Ok(position.map_or(Datum::Null, |position| Lsn(position).datum()))
}

fn function_name(call: OriginCall) -> &'static str {
    match call {
        OriginCall::Create => "pg_replication_origin_create",
        OriginCall::Drop => "pg_replication_origin_drop",
        OriginCall::Oid => "pg_replication_origin_oid",
        OriginCall::Advance => "pg_replication_origin_advance",
        OriginCall::Progress => "pg_replication_origin_progress",
        OriginCall::SessionSetup => "pg_replication_origin_session_setup",
        OriginCall::SessionReset => "pg_replication_origin_session_reset",
        OriginCall::SessionIsSetup => "pg_replication_origin_session_is_setup",
        OriginCall::SessionProgress => "pg_replication_origin_session_progress",
        OriginCall::XactSetup => "pg_replication_origin_xact_setup",
        OriginCall::XactReset => "pg_replication_origin_xact_reset",
    }
}

pub(crate) async fn call(
    node: &Arc<Replication>,
    cx: &StatementContext,
    call: OriginCall,
    args: &[Datum],
) -> Result<Datum, SqlError> {
    let (function, name, txn) = (
        function_name(call),
        text(args, 0).unwrap_or_default(),
        cx.txn()?,
    );
    if !cx.catalog.rights(cx.current_role()).is_superuser() {
        return Err(denied(format!("permission denied for function {function}")));
    }
    cx.shared.engine.require_change_stream()?;
    if matches!(
        call,
        OriginCall::Create | OriginCall::Drop | OriginCall::Advance
    ) {
        cx.check_writable(function)?;
    }
    let oid_of = |origin: Origin| Datum::Oid(Oid(origin.id.into()));
    match call {
        OriginCall::Create if name.starts_with("pg_") => {
            let message = format!("replication origin name \"{name}\" is reserved");
            return Err(SqlError::new(SqlState::RESERVED_NAME, message)
                .with_detail("Origin names starting with \"pg_\" are reserved."));
        }
        OriginCall::Create => return create(txn, name).await.map(oid_of),
        OriginCall::Oid => return Ok(state::get(txn, name).await?.map_or(Datum::Null, oid_of)),
        OriginCall::Progress => return current_progress(cx, &named(txn, name).await?.name).await,
        OriginCall::Drop => keys(&unused(node, txn, name).await?.name)
            .into_iter()
            .try_for_each(|key| txn.delete(key))?,
        OriginCall::Advance => {
            let (name, remote_lsn) = (
                unused(node, txn, name).await?.name,
                Lsn::of_datum(args.get(1)).unwrap_or(0),
            );
            OriginProgress { name, remote_lsn }.put(txn)?;
        }
        OriginCall::SessionSetup => set_up(node, cx, name).await?,
        _ => return of_session(cx, call, args).await,
    }
    Ok(Datum::void())
}
