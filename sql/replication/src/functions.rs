//! The SQL functions of slots, messages and publications. Those of slots take effect at once, as in PostgreSQL.

use std::sync::Arc;
use std::time::Duration;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_catalog::replication::record::message_event;
use pontoon_engine::catalog_view::valid_at;
use pontoon_engine::context::StatementContext;
use pontoon_kv::{Txn, TxnOptions};
use pontoon_parse::ddl::publication::ReplicationEnd;
use pontoon_pg_catalog::published_table_row;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, io};

use crate::lsn::Lsn;
use crate::node::Replication;
use crate::plugins::{Decoded, Decoder, Message, PluginOption};
use crate::session::SessionHolds;
use crate::slots::{NewSlot, check_replicates, lost};

type Rows = Result<Vec<Vec<Datum>>, SqlError>;

pub(crate) fn text(args: &[Datum], at: usize) -> Option<&str> {
    args.get(at)?.as_str()
}

fn flag(args: &[Datum], at: usize) -> Option<bool> {
    args.get(at)?.as_bool()
}

fn slot_name(args: &[Datum]) -> Result<&str, SqlError> {
    text(args, 0).ok_or_else(|| {
        SqlError::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "slot name must not be null",
        )
    })
}

/// Checks the role, and keeps the transaction from repeating the call.
fn before_using_slot(cx: &StatementContext) -> Result<(), SqlError> {
    check_replicates(&cx.catalog.rights(cx.current_role()))?;
    cx.shared.before_unrecorded_effect()
}

fn slot_row(name: &str, position: u64) -> Vec<Vec<Datum>> {
    vec![vec![Datum::text(name), Lsn(position).datum()]]
}

pub(crate) async fn create_slot(
    node: &Arc<Replication>,
    cx: &StatementContext,
    args: &[Datum],
) -> Rows {
    before_using_slot(cx)?;
    let new = NewSlot {
        name: slot_name(args)?,
        plugin: text(args, 1).unwrap_or_default(),
        is_temporary: flag(args, 2).unwrap_or(false),
    };
    Ok(slot_row(
        new.name,
        node.create_slot(&cx.shared, &new).await?.position,
    ))
}

pub(crate) async fn copy_slot(
    node: &Arc<Replication>,
    cx: &StatementContext,
    args: &[Datum],
) -> Rows {
    before_using_slot(cx)?;
    let (from, name) = (slot_name(args)?, text(args, 1).unwrap_or_default());
    let copying = node.copy_slot(&cx.shared, (from, name), (flag(args, 2), text(args, 3)));
    Ok(slot_row(name, copying.await?))
}

pub(crate) async fn drop_slot(
    node: &Arc<Replication>,
    cx: &StatementContext,
    args: &[Datum],
) -> Result<Datum, SqlError> {
    before_using_slot(cx)?;
    node.drop_slot(&cx.shared, slot_name(args)?, false)
        .await
        .map(|()| Datum::void())
}

pub(crate) async fn advance_slot(
    node: &Arc<Replication>,
    cx: &StatementContext,
    args: &[Datum],
) -> Rows {
    before_using_slot(cx)?;
    let asked = Lsn::of_datum(args.get(1)).filter(|asked| *asked > 0);
    let asked = asked.ok_or_else(|| {
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, "invalid target WAL LSN")
    })?;
    let mut held = node.acquire_slot(&cx.shared, slot_name(args)?).await?;
    let (confirmed, position) = (
        held.confirmed()?,
        asked.min(node.point(Duration::ZERO).await?.position),
    );
    if position < confirmed {
        let message = format!(
            "cannot advance replication slot to {}, minimum is {}",
            Lsn(position),
            Lsn(confirmed)
        );
        return Err(SqlError::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            message,
        ));
    }
    held.confirm(&cx.shared.engine, position).await?;
    Ok(slot_row(&held.slot.name, position))
}

/// The options after the third argument, one by one or as an array.
fn plugin_options(args: &[Datum]) -> Result<Vec<PluginOption>, SqlError> {
    let given = match args.get(3..).unwrap_or_default() {
        [array @ Datum::Array(_)] => array.elements(),
        others => others,
    };
    let invalid = |message| SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message);
    let texts: Option<Vec<_>> = given.iter().map(Datum::as_str).collect();
    match texts
        .ok_or_else(|| invalid("array must not contain nulls"))?
        .as_chunks()
    {
        (pairs, []) => Ok(pairs
            .iter()
            .map(|[name, value]| ((*name).to_owned(), Some((*value).to_owned())))
            .collect()),
        _ => Err(invalid("array must have even number of elements")),
    }
}

fn change_row(
    message: Message,
    is_binary: bool,
    cx: &StatementContext,
) -> Result<Vec<Datum>, SqlError> {
    memory_limit::track_retained(message.data.len() + 4 * size_of::<Datum>())?;
    let data = match is_binary {
        true => Datum::Bytea(message.data.into()),
        false => Datum::text(String::from_utf8_lossy_owned(message.data)),
    };
    let xid = io::input(&message.xid.to_string(), PgType::new(Oid::XID), cx)?;
    Ok(vec![Lsn(message.position).datum(), xid, data])
}

/// Whole transactions, up to the first that ends at the given position or has the given number of rows.
pub(crate) async fn slot_changes(
    node: &Arc<Replication>,
    cx: &StatementContext,
    (consumes, is_binary): (bool, bool),
    args: &[Datum],
) -> Rows {
    before_using_slot(cx)?;
    let options = plugin_options(args)?;
    let mut held = node.acquire_slot(&cx.shared, slot_name(args)?).await?;
    let consumer = (&*cx.shared, Arc::new(cx.clone()) as Arc<dyn EvalContext>);
    let mut decoder = Decoder::new(consumer, (&held.slot, held.confirmed()?), &options).await?;
    if decoder.is_binary() && !is_binary {
        let (plugin, verb) = (&held.slot.plugin, if consumes { "get" } else { "peek" });
        let message = format!(
            "logical decoding output plugin \"{plugin}\" produces binary output, but function \
             \"pg_logical_slot_{verb}_changes(name,pg_lsn,integer,text[])\" expects textual data"
        );
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let end = node.point(Duration::ZERO).await?.position;
    let last = Lsn::of_datum(args.get(1))
        .filter(|last| *last > 0)
        .unwrap_or(end);
    let rows_max = args
        .get(2)
        .and_then(Datum::as_i64)
        .filter(|rows| *rows != 0);
    let rows_max = rows_max.map_or(usize::MAX, |rows| usize::try_from(rows).unwrap_or(1));
    let (mut rows, mut messages) = (Vec::new(), Vec::new());
    while !(decoder.reader.is_between()
        && (decoder.reader.position >= last || rows.len() >= rows_max))
    {
        cx.interrupts.check()?;
        match decoder.step(end, &mut messages).await? {
            Decoded::Part => {}
            Decoded::All => break,
            Decoded::Trimmed => {
                return Err(lost(
                    &held.slot.name,
                    "it exceeded the maximum reserved size",
                ));
            }
        }
        for message in messages.drain(..) {
            rows.push(change_row(message, is_binary, cx)?);
        }
    }
    if consumes {
        held.confirm(&cx.shared.engine, decoder.reader.position)
            .await?;
    }
    Ok(rows)
}

/// The message has no position before its commit, so the result is the end of the log.
pub(crate) async fn emit_message(
    node: &Arc<Replication>,
    cx: &StatementContext,
    args: &[Datum],
) -> Result<Datum, SqlError> {
    let (engine, is_transactional) = (&cx.shared.engine, flag(args, 0) == Some(true));
    let content = match args.get(2) {
        Some(Datum::Bytea(bytes)) => &bytes[..],
        _ => text(args, 2).unwrap_or_default().as_bytes(),
    };
    let event = message_event(is_transactional, text(args, 1).unwrap_or_default(), content)?;
    let record = |txn: &Txn, catalog: &pontoon_catalog::desc::CatalogSnapshot| {
        txn.require_unchanged(&[catalog.recording_fence()], valid_at(txn, catalog));
        match catalog.recording().has_slots() {
            true => txn.record_change(catalog.database.0, &[], &event),
            false => Ok(()),
        }
    };
    if is_transactional {
        cx.check_writable("pg_logical_emit_message")?;
        record(cx.txn()?, &cx.catalog)?;
        let holds = SessionHolds::of(&cx.shared)?;
        let known = holds
            .message_position
            .lock()
            .filter(|(began, _)| *began == cx.transaction_time);
        let position = match known {
            Some((_, position)) => position,
            None => node.position(Duration::from_millis(100)).await?,
        };
        *holds.message_position.lock() = Some((cx.transaction_time, position));
        return Ok(Lsn(position).datum());
    }
    cx.shared.before_unrecorded_effect()?;
    let txn = engine.db.begin(TxnOptions::default()).await?;
    record(&txn, &*cx.shared.catalog.load(&txn).await?)?;
    if let Some(label) = SessionHolds::of(&cx.shared)?.label() {
        txn.label_changes(pontoon_catalog::store::rows::encode(&label)?);
    }
    txn.commit().await?;
    Ok(Lsn(node.position(Duration::ZERO).await?).datum())
}

pub(crate) fn publication_tables(cx: &StatementContext, args: &[Datum]) -> Rows {
    let desc = cx.catalog.replication_named(
        ReplicationEnd::Publication,
        text(args, 0).unwrap_or_default(),
    )?;
    let tables = desc
        .as_publication()
        .into_iter()
        .flat_map(|own| cx.catalog.published_tables((desc, own)));
    Ok(tables.map(published_table_row).collect())
}
