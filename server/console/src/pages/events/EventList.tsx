// A list of events, and the request for one.

import { get } from "../../api/client";
import type { ClusterEvent, EventLog } from "../../api/types";
import { Badge, type Tone } from "../../parts/layout";
import { type Column, Table } from "../../parts/Table";
import { nodeName, sentence, utcDateTime } from "../../text/format";

export const EVENTS_EVERY_MS = 3_000;

const TONES: Record<string, Tone> = { warning: "warning", error: "critical" };

export function loadEvents(query: Record<string, string>, signal: AbortSignal): Promise<EventLog> {
  const given = Object.entries(query).filter(([, value]) => value !== "");
  return get<EventLog>(`/events?${new URLSearchParams(given)}`, { signal });
}

/** A kind as words, as in "node lost". */
export function kindTitle(kind: string): string {
  return kind.replaceAll("_", " ");
}

const COLUMNS: Column<ClusterEvent>[] = [
  { title: "Time", cell: ({ at }) => <time dateTime={new Date(at).toISOString()}>{utcDateTime(at)}</time> },
  { title: "Kind", cell: ({ kind, severity }) => <Badge tone={TONES[severity] ?? "neutral"}>{kindTitle(kind)}</Badge> },
  {
    title: "Event",
    kind: "wide",
    cell: ({ message, role }) => (
      <>
        {sentence(message)}
        {role !== null && <p class="note">By {role}</p>}
      </>
    ),
  },
  { title: "Recorded by", cell: ({ node }) => nodeName(node) },
];

export function EventList({ label, events }: { label: string; events: ClusterEvent[] }) {
  const rows = events.map((event, position) => ({ ...event, position }));
  return <Table<(typeof rows)[number]> label={label} columns={COLUMNS} rows={rows} rowKey={(row) => row.position} />;
}
