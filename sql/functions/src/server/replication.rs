//! The functions of logical replication, and `pontoon_watch`. Each passes its arguments to the node's host of it.

use pontoon_base::error::SqlError;
use pontoon_types::body::{DatumResult, Scalar, SetReturning};
use pontoon_types::context::replication::{OriginCall, ReplicationCall as Call};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

type Columns = &'static [(&'static str, Oid)];

const SLOT: Columns = &[("slot_name", Oid::NAME), ("lsn", Oid::PG_LSN)];
const ADVANCED: Columns = &[("slot_name", Oid::NAME), ("end_lsn", Oid::PG_LSN)];
const CHANGES: Columns = &[("lsn", Oid::PG_LSN), ("xid", Oid::XID), ("data", Oid::TEXT)];
const BINARY_CHANGES: Columns = &[
    ("lsn", Oid::PG_LSN),
    ("xid", Oid::XID),
    ("data", Oid::BYTEA),
];
const PUBLISHED: Columns = &[
    ("relid", Oid::OID),
    ("attrs", Oid::INT2VECTOR),
    ("qual", Oid::PG_NODE_TREE),
];
const ORIGIN_STATUS: Columns = &[
    ("local_id", Oid::OID),
    ("external_id", Oid::TEXT),
    ("remote_lsn", Oid::PG_LSN),
    ("local_lsn", Oid::PG_LSN),
];
const WATCHED: Columns = &[
    ("position", Oid::TEXT),
    ("change", Oid::TEXT),
    ("old", Oid::JSONB),
    ("new", Oid::JSONB),
    ("commit_lsn", Oid::PG_LSN),
    ("commit_time", Oid::TIMESTAMPTZ),
];

fn rows(cx: &dyn EvalContext, call: Call, args: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
    cx.cluster()?.replication(call, args)
}

fn value(cx: &dyn EvalContext, call: Call, args: &[Datum]) -> DatumResult {
    let mut values = rows(cx, call, args)?.into_iter().flatten();
    Ok(values.next().unwrap_or_default())
}

fn origin(cx: &dyn EvalContext, call: OriginCall, args: &[Datum]) -> DatumResult {
    value(cx, Call::Origin(call), args)
}

const fn changes(consumes: bool, is_binary: bool) -> Call {
    Call::SlotChanges {
        consumes,
        is_binary,
    }
}

/// Implementations by `pg_proc.prosrc`.
#[rustfmt::skip]
pub(crate) const SCALARS: &[Scalar] = &[
    ("pg_current_wal_lsn", |cx, a| value(cx, Call::CurrentPosition, a)),
    ("pg_current_wal_insert_lsn", |cx, a| value(cx, Call::CurrentPosition, a)),
    ("pg_current_wal_flush_lsn", |cx, a| value(cx, Call::CurrentPosition, a)),
    ("pg_drop_replication_slot", |cx, a| value(cx, Call::DropSlot, a)),
    ("pg_logical_emit_message_text", |cx, a| value(cx, Call::EmitMessage, a)),
    ("pg_logical_emit_message_bytea", |cx, a| value(cx, Call::EmitMessage, a)),
    ("pg_replication_origin_create", |cx, a| origin(cx, OriginCall::Create, a)),
    ("pg_replication_origin_drop", |cx, a| origin(cx, OriginCall::Drop, a)),
    ("pg_replication_origin_oid", |cx, a| origin(cx, OriginCall::Oid, a)),
    ("pg_replication_origin_advance", |cx, a| origin(cx, OriginCall::Advance, a)),
    ("pg_replication_origin_progress", |cx, a| origin(cx, OriginCall::Progress, a)),
    ("pg_replication_origin_session_setup", |cx, a| origin(cx, OriginCall::SessionSetup, a)),
    ("pg_replication_origin_session_reset", |cx, a| origin(cx, OriginCall::SessionReset, a)),
    ("pg_replication_origin_session_is_setup", |cx, a| origin(cx, OriginCall::SessionIsSetup, a)),
    ("pg_replication_origin_session_progress", |cx, a| origin(cx, OriginCall::SessionProgress, a)),
    ("pg_replication_origin_xact_setup", |cx, a| origin(cx, OriginCall::XactSetup, a)),
    ("pg_replication_origin_xact_reset", |cx, a| origin(cx, OriginCall::XactReset, a)),
];

#[rustfmt::skip]
pub(crate) const SET_FUNCTIONS: &[SetReturning] = &[
    ("pg_create_logical_replication_slot", |cx, a| rows(cx, Call::CreateSlot, a), SLOT),
    ("pg_copy_logical_replication_slot_a", |cx, a| rows(cx, Call::CopySlot, a), SLOT),
    ("pg_copy_logical_replication_slot_b", |cx, a| rows(cx, Call::CopySlot, a), SLOT),
    ("pg_copy_logical_replication_slot_c", |cx, a| rows(cx, Call::CopySlot, a), SLOT),
    ("pg_replication_slot_advance", |cx, a| rows(cx, Call::AdvanceSlot, a), ADVANCED),
    ("pg_logical_slot_get_changes", |cx, a| rows(cx, changes(true, false), a), CHANGES),
    ("pg_logical_slot_peek_changes", |cx, a| rows(cx, changes(false, false), a), CHANGES),
    ("pg_logical_slot_get_binary_changes", |cx, a| rows(cx, changes(true, true), a), BINARY_CHANGES),
    ("pg_logical_slot_peek_binary_changes", |cx, a| rows(cx, changes(false, true), a), BINARY_CHANGES),
    ("pg_get_publication_tables", |cx, a| rows(cx, Call::PublicationTables, a), PUBLISHED),
    ("pg_show_replication_origin_status", |cx, a| rows(cx, Call::View("pg_replication_origin_status"), a), ORIGIN_STATUS),
    ("pontoon_watch_rows", |cx, a| rows(cx, Call::Watch, a), WATCHED),
];
