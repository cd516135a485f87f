//! The view `pontoon_internal.events`: the cluster's event log as it is now, oldest first.

use pontoon_kv::events::Event;
use pontoon_types::Datum;

use crate::row::{Row, number, text_or_null};

/// The view: `c` (pontoon_internal), name, OID, relkind; a tab; `name:type` of each column.
pub(crate) const COLUMNS: &str = "c events 15030 v\tevent_time:timestamptz node_id:int8 kind:text \
severity:text role_name:name message:text";

pub(crate) fn events(events: Vec<Event>) -> Vec<Row> {
    let row = |event: Event| {
        vec![
            Datum::Timestamptz(event.at_ms.cast_signed().saturating_mul(1_000)),
            number(event.node.0),
            Datum::text(event.kind),
            Datum::text(event.severity),
            text_or_null(event.role),
            Datum::text(event.message),
        ]
    };
    events.into_iter().map(row).collect()
}
