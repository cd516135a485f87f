//! The functions by which an event trigger asks about its command.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::SetReturning;
use pontoon_types::defined::user_function::EventRows;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

type Rows = Result<Vec<Vec<Datum>>, SqlError>;

fn misplaced(message: &'static str) -> SqlError {
    SqlError::new(SqlState::EVENT_TRIGGER_PROTOCOL_VIOLATED, message)
}

fn commands(cx: &dyn EvalContext, _: &[Datum]) -> Rows {
    match cx.user_code()?.event_rows().as_deref() {
        Some(EventRows::Commands(rows)) => Ok(rows.clone()),
        Some(EventRows::Dropped(_)) => Ok(Vec::new()),
        None => Err(misplaced(
            "pg_event_trigger_ddl_commands() can only be called in an event trigger function",
        )),
    }
}

fn dropped_objects(cx: &dyn EvalContext, _: &[Datum]) -> Rows {
    match cx.user_code()?.event_rows().as_deref() {
        Some(EventRows::Dropped(rows)) => Ok(rows.clone()),
        _ => Err(misplaced(
            "pg_event_trigger_dropped_objects() can only be called in a sql_drop event trigger function",
        )),
    }
}

pub(crate) const SET_FUNCTIONS: &[SetReturning] = &[
    (
        "pg_event_trigger_ddl_commands",
        commands,
        &[
            ("classid", Oid::OID),
            ("objid", Oid::OID),
            ("objsubid", Oid::INT4),
            ("command_tag", Oid::TEXT),
            ("object_type", Oid::TEXT),
            ("schema_name", Oid::TEXT),
            ("object_identity", Oid::TEXT),
            ("in_extension", Oid::BOOL),
            ("command", Oid::TEXT),
        ],
    ),
    (
        "pg_event_trigger_dropped_objects",
        dropped_objects,
        &[
            ("classid", Oid::OID),
            ("objid", Oid::OID),
            ("objsubid", Oid::INT4),
            ("original", Oid::BOOL),
            ("normal", Oid::BOOL),
            ("is_temporary", Oid::BOOL),
            ("object_type", Oid::TEXT),
            ("schema_name", Oid::TEXT),
            ("object_name", Oid::TEXT),
            ("object_identity", Oid::TEXT),
            ("address_names", Oid::TEXT_ARRAY),
            ("address_args", Oid::TEXT_ARRAY),
        ],
    ),
];
