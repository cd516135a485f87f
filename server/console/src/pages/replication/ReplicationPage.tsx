// The slots of the cluster and the subscriptions of one database, each with its lag.

import { select } from "../../api/sql";
import { Choice } from "../../parts/fields";
import { Badge, Card, PageHeading } from "../../parts/layout";
import { Empty, Loaded, NeedsMonitor } from "../../parts/states";
import { type Column, Table } from "../../parts/Table";
import { useSession } from "../../state/context";
import { usePoll } from "../../state/poll";
import { hrefWith, navigate, useRoute } from "../../state/route";
import { UNKNOWN, age, bytes, count, sentence } from "../../text/format";

const EVERY_MS = 2_000;

type Slot = Record<"name" | "plugin" | "database", string> & Record<"state" | "consumer" | "lag" | "room", string | null>;
type Subscription = Record<"name" | "tables" | "ready" | "errors", string> & Record<"status" | "lag_ms", string | null>;

const SLOTS = `SELECT s.slot_name AS name, s.plugin, s.database,
    CASE WHEN s.wal_status = 'lost' THEN 'lost' WHEN s.active THEN 'active' END AS state,
    r.application_name AS consumer, s.safe_wal_size AS room,
    CASE WHEN s.wal_status <> 'lost' THEN greatest(pg_current_wal_lsn() - s.confirmed_flush_lsn, 0) END AS lag
  FROM pg_catalog.pg_replication_slots s LEFT JOIN pg_catalog.pg_stat_replication r ON r.pid = s.active_pid`;

const SUBSCRIPTIONS = `SELECT s.subname AS name, e.apply_error_count + e.sync_error_count AS errors,
    (SELECT count(*) FROM pg_catalog.pg_subscription_rel WHERE srsubid = s.oid) AS tables,
    (SELECT count(*) FROM pg_catalog.pg_subscription_rel WHERE srsubid = s.oid AND srsubstate <> 'i') AS ready,
    CASE WHEN s.subenabled THEN coalesce((SELECT max(status) FROM pontoon_internal.jobs
      WHERE description = 'apply subscription ' || s.subname || ' in ' || current_database()
        AND state = 'running'), 'starting') END AS status,
    extract(epoch FROM clock_timestamp() - w.latest_end_time) * 1000 AS lag_ms
  FROM pg_catalog.pg_subscription s JOIN pg_catalog.pg_stat_subscription w ON w.subid = s.oid
    JOIN pg_catalog.pg_stat_subscription_stats e ON e.subid = s.oid`;

const figure = (text: string | null) => (text === null ? null : Number(text));

function SlotState({ slot: { state } }: { slot: Slot }) {
  if (state === null) return <Badge tone="neutral">idle</Badge>;
  return <Badge tone={state === "lost" ? "critical" : "ok"}>{state}</Badge>;
}

function SubscriptionState({ subscription: { status } }: { subscription: Subscription }) {
  if (status === null) return <Badge tone="neutral">disabled</Badge>;
  return status.startsWith("stopped") ? <Badge tone="critical">stopped</Badge> : <Badge tone="ok">running</Badge>;
}

const SLOT_COLUMNS: Column<Slot>[] = [
  { title: "Slot", kind: "wide", cell: ({ name }) => name, order: ({ name }) => name },
  { title: "State", cell: (slot) => <SlotState slot={slot} /> },
  { title: "Database", cell: ({ database }) => database, order: ({ database }) => database },
  { title: "Plugin", cell: ({ plugin }) => plugin },
  { title: "Consumer", cell: ({ consumer }) => consumer || UNKNOWN },
  { title: "Lag", kind: "figure", cell: ({ lag }) => bytes(figure(lag)), order: ({ lag }) => figure(lag) },
  { title: "Room until lost", kind: "figure", cell: ({ room }) => bytes(figure(room)) },
];

const SUBSCRIPTION_COLUMNS: Column<Subscription>[] = [
  { title: "Subscription", cell: ({ name }) => name, order: ({ name }) => name },
  { title: "State", cell: (subscription) => <SubscriptionState subscription={subscription} /> },
  { title: "Status", kind: "wide", cell: ({ status }) => (status ? sentence(status) : UNKNOWN) },
  { title: "Tables copied", kind: "figure", cell: (own) => `${count(Number(own.ready))} of ${count(Number(own.tables))}` },
  {
    title: "Last caught up",
    kind: "figure",
    cell: ({ lag_ms }) => (lag_ms === null ? UNKNOWN : `${age(Math.max(Number(lag_ms), 0))} ago`),
    order: ({ lag_ms }) => figure(lag_ms),
  },
  { title: "Errors", kind: "figure", cell: ({ errors }) => count(Number(errors)) },
];

function Slots() {
  const slots = usePoll(["slots"], (signal) => select<Slot>(SLOTS, { signal }), { everyMs: EVERY_MS });
  return (
    <Card title="Slots" note="A slot keeps the changes that its consumer has not confirmed.">
      <Loaded from={slots}>
        {(rows) =>
          rows.length === 0 ? (
            <Empty title="There are no slots" />
          ) : (
            <Table label="List of slots" columns={SLOT_COLUMNS} rows={rows} rowKey={({ name }) => name} sortedBy="Slot" />
          )
        }
      </Loaded>
    </Card>
  );
}

function Subscriptions() {
  const session = useSession();
  const database = useRoute().query.get("database") ?? session.database;
  const subscriptions = usePoll(
    ["subscriptions", database],
    (signal) => select<Subscription>(SUBSCRIPTIONS, { database, signal }),
    { everyMs: EVERY_MS },
  );
  const choice = (
    <Choice
      label="Database"
      isInline
      value={database}
      choices={[...new Set([...session.databases, database])].map((one) => [one, one])}
      onChange={(chosen) => navigate(hrefWith({ database: chosen }))}
    />
  );
  return (
    <Card title="Subscriptions" actions={choice}>
      <Loaded from={subscriptions}>
        {(rows) =>
          rows.length === 0 ? (
            <Empty title="This database has no subscriptions" />
          ) : (
            <Table label="List of subscriptions" columns={SUBSCRIPTION_COLUMNS} rows={rows} rowKey={({ name }) => name} />
          )
        }
      </Loaded>
    </Card>
  );
}

export function ReplicationPage() {
  const { is_monitor } = useSession();
  return (
    <>
      <PageHeading title="Replication" />
      {is_monitor ? <Slots /> : <NeedsMonitor what="slots and subscriptions" />}
      {is_monitor && <Subscriptions />}
    </>
  );
}
