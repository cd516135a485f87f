//! The rows of the catalogs and views that the catalog alone does not give. They show the present, and all nodes.

use std::time::Duration;

use pontoon_base::error::SqlError;
use pontoon_catalog::access::rights::Rights;
use pontoon_engine::context::StatementContext;
use pontoon_exec::peers::BackendsRequest;
use pontoon_kv::Txn;
use pontoon_types::array::ArrayValue;
use pontoon_types::datum::Interval;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, io};

use crate::lsn::Lsn;
use crate::node::{Activity, Question, Replication, SenderStatus};
use crate::state::{self, Origin, Slot, SubscribedTable, SubscriptionErrors};
use crate::{origins, upkeep};

type Rows = Result<Vec<Vec<Datum>>, SqlError>;
const NULL: Datum = Datum::Null;

fn lsn(position: Option<u64>) -> Datum {
    position.map_or(NULL, |position| Lsn(position).datum())
}

fn time(micros: Option<i64>) -> Datum {
    micros.map_or(NULL, Datum::Timestamptz)
}

fn count(number: u64) -> Datum {
    Datum::Int8(i64::try_from(number).unwrap_or(i64::MAX))
}

pub(crate) async fn rows(node: &Replication, cx: &StatementContext, view: &str) -> Rows {
    let rights = cx.catalog.rights(cx.current_role());
    if view == "pg_subscription" {
        return Ok(subscriptions(node, cx, &rights));
    }
    if cx.shared.engine.require_change_stream().is_err() {
        return Ok(Vec::new());
    }
    // The statements of these two write them, so a transaction sees its own.
    let own = cx.txn()?.unvalidated();
    cx.shared.prevent_replay();
    match view {
        "pg_replication_origin" => {
            let row =
                |origin: Origin| vec![Datum::Oid(Oid(origin.id.into())), Datum::text(origin.name)];
            Ok(state::all(&own, &[]).await?.into_iter().map(row).collect())
        }
        "pg_subscription_rel" => subscribed_tables(cx, &own).await,
        "pg_replication_slots" => slots(node, cx).await,
        "pg_stat_replication" => senders(node, cx, &rights).await,
        "pg_stat_subscription" => Ok(workers(node, cx).await),
        "pg_stat_subscription_stats" => errors(cx).await,
        "pg_replication_origin_status" if rights.is_superuser() || rights.is_monitor() => {
            origin_status(cx).await
        }
        _ => Err(pontoon_catalog::access::rights::denied(format!(
            "permission denied for view {view}"
        ))),
    }
}

/// Only a superuser sees the connection string, and no role its password.
fn subscriptions(
    node: &Replication,
    cx: &StatementContext,
    rights: &Rights<'_>,
) -> Vec<Vec<Datum>> {
    let mut rows = Vec::new();
    for (desc, own) in cx.catalog.subscriptions() {
        let connection = node
            .connector
            .shown(&own.connection)
            .ok()
            .filter(|_| rights.is_superuser());
        let publications = own.publications.iter().map(|name| Datum::text(&**name));
        rows.push(vec![
            Datum::Oid(desc.oid),
            Datum::Oid(cx.catalog.database),
            lsn(Some(own.skip_lsn)),
            Datum::text(&*desc.name),
            Datum::Oid(desc.owner),
            Datum::Bool(own.job.is_some()),
            Datum::Bool(own.is_binary),
            Datum::Bool(own.is_streaming),
            Datum::text("d"),
            Datum::Bool(own.disables_on_error),
            connection.map_or(NULL, Datum::text),
            own.slot.as_deref().map_or(NULL, Datum::text),
            Datum::text(&*own.synchronous_commit),
            Datum::Array(ArrayValue::vector(Oid::TEXT, publications.collect()).into()),
        ]);
    }
    rows
}

async fn subscribed_tables(cx: &StatementContext, txn: &Txn) -> Rows {
    let mut all: Vec<SubscribedTable> =
        state::all(txn, &state::id_of(&[cx.catalog.database])).await?;
    all.retain(|own| cx.catalog.tables.contains_key(&own.table));
    let row = |own: SubscribedTable| {
        let state = match own.copied_at {
            None => "i",
            Some(_) if own.is_ready => "r",
            Some(_) => "s",
        };
        let position = lsn(own.copied_at.filter(|position| *position > 0));
        vec![
            Datum::Oid(own.subscription),
            Datum::Oid(own.table),
            Datum::text(state),
            position,
        ]
    };
    Ok(all.into_iter().map(row).collect())
}

async fn slots(node: &Replication, cx: &StatementContext) -> Rows {
    let engine = &cx.shared.engine;
    let txn = engine.begin_reading().await?;
    let (all, mut rows) = (state::all::<Slot>(&txn, &[]).await?, Vec::new());
    if all.is_empty() {
        return Ok(rows);
    }
    let (databases, lag_max) = (
        engine.catalogs.shared(&txn).await?.databases,
        upkeep::lag_max(engine, &txn).await?,
    );
    let end = node.position(Duration::from_secs(1)).await?;
    for slot in all {
        if !node.exists(&slot, &txn).await? {
            continue;
        }
        let pid = node.active_pid(slot.holder).await;
        let restart = slot.confirmed.filter(|_| slot.loss.is_none());
        let room =
            restart.map(|restart| count(lag_max.saturating_sub(end.saturating_sub(restart))));
        let status = slot.confirmed.map(|_| {
            if slot.loss.is_some() {
                "lost"
            } else {
                "reserved"
            }
        });
        rows.push(vec![
            Datum::text(slot.name),
            Datum::text(slot.plugin),
            Datum::text("logical"),
            Datum::Oid(slot.database),
            databases
                .0
                .get(&slot.database)
                .map_or(NULL, |own| Datum::text(&*own.name)),
            Datum::Bool(slot.is_temporary),
            Datum::Bool(pid.is_some()),
            pid.map_or(NULL, Datum::Int4),
            NULL,
            NULL,
            lsn(restart),
            lsn(slot.confirmed),
            status.map_or(NULL, Datum::text),
            room.unwrap_or_default(),
            Datum::Bool(false),
        ]);
    }
    Ok(rows)
}

async fn activities(node: &Replication) -> impl Iterator<Item = Activity> {
    node.ask_all::<Vec<Activity>>(&Question::Activities)
        .await
        .into_iter()
        .flatten()
}

/// The columns of `pg_stat_replication` from `state` on.
fn sender_columns(status: &SenderStatus) -> Vec<Datum> {
    let lag = |micros: Option<i64>| {
        micros.map_or(NULL, |micros| {
            Datum::Interval(Interval {
                months: 0,
                days: 0,
                micros,
            })
        })
    };
    let mut row = vec![
        Datum::text(if status.has_caught_up {
            "streaming"
        } else {
            "catchup"
        }),
        lsn(Some(status.sent)),
    ];
    row.extend(
        status
            .reported
            .map(|position| lsn(Some(position).filter(|position| *position > 0))),
    );
    row.extend(status.lags.map(lag));
    row.extend([
        Datum::Int4(0),
        Datum::text("async"),
        time(status.reply_time),
    ]);
    row
}

async fn senders(node: &Replication, cx: &StatementContext, rights: &Rights<'_>) -> Rows {
    let (activities, mut rows) = (Vec::from_iter(activities(node).await), Vec::new());
    if !activities
        .iter()
        .any(|own| matches!(own, Activity::Sender(_)))
    {
        return Ok(rows);
    }
    for backend in cx.shared.backends(BackendsRequest::default()).await {
        let Some(status) = activities.iter().find_map(|own| match own {
            Activity::Sender(status) if status.pid == backend.pid => Some(status),
            _ => None,
        }) else {
            continue;
        };
        let (address, port) = &backend.client;
        let mut row = vec![
            Datum::Int4(backend.pid),
            Datum::Oid(backend.role),
            Datum::text(backend.user),
            Datum::text(backend.application),
        ];
        if rights.may_watch(backend.role) {
            let address = io::input(address, PgType::new(Oid::INET), cx).unwrap_or_default();
            row.extend([
                address,
                NULL,
                Datum::Int4((*port).into()),
                time(Some(backend.started)),
                NULL,
            ]);
        }
        row.resize(9, NULL);
        let is_shown = rights.is_superuser() || rights.is_monitor();
        row.extend(
            sender_columns(status)
                .into_iter()
                .map(|value| if is_shown { value } else { NULL }),
        );
        rows.push(row);
    }
    Ok(rows)
}

async fn workers(node: &Replication, cx: &StatementContext) -> Vec<Vec<Datum>> {
    if cx.catalog.subscriptions().next().is_none() {
        return Vec::new();
    }
    let (activities, mut rows) = (Vec::from_iter(activities(node).await), Vec::new());
    for (desc, _) in cx.catalog.subscriptions() {
        let mut row = vec![Datum::Oid(desc.oid), Datum::text(&*desc.name)];
        let status = activities.iter().find_map(|own| match own {
            Activity::Worker(status) if status.subscription == (cx.catalog.database, desc.oid) => {
                Some(status)
            }
            _ => None,
        });
        if let Some(status) = status {
            let ((sent, arrived), (end, end_time)) =
                (status.last_message.unzip(), status.latest_end.unzip());
            row.extend([
                Datum::Int4(status.pid),
                status.table.map_or(NULL, Datum::Oid),
                lsn(status.received),
            ]);
            row.extend([time(sent), time(arrived), lsn(end), time(end_time)]);
        }
        row.resize(9, NULL);
        rows.push(row);
    }
    rows
}

async fn errors(cx: &StatementContext) -> Rows {
    let (txn, mut rows) = (cx.shared.engine.begin_reading().await?, Vec::new());
    for (desc, _) in cx.catalog.subscriptions() {
        let errors: Option<SubscriptionErrors> =
            state::get(&txn, state::id_of(&[cx.catalog.database, desc.oid])).await?;
        let (of_apply, of_copy) = errors.map_or((0, 0), |own| (own.of_apply, own.of_copy));
        rows.push(vec![
            Datum::Oid(desc.oid),
            Datum::text(&*desc.name),
            count(of_apply),
            count(of_copy),
            NULL,
        ]);
    }
    Ok(rows)
}

async fn origin_status(cx: &StatementContext) -> Rows {
    let (txn, mut rows) = (cx.shared.engine.begin_reading().await?, Vec::new());
    for origin in state::all::<Origin>(&txn, &[]).await? {
        let remote = lsn(Some(origins::progress(&txn, &origin.name).await?));
        rows.push(vec![
            Datum::Oid(Oid(origin.id.into())),
            Datum::text(origin.name),
            remote,
            lsn(Some(0)),
        ]);
    }
    Ok(rows)
}
