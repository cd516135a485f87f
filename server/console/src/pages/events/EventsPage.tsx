// The cluster's event log, newest first.

import type { EventLog } from "../../api/types";
import { Choice } from "../../parts/fields";
import { Card, PageHeading, Segments } from "../../parts/layout";
import { Empty, Loaded, NeedsMonitor, Notice } from "../../parts/states";
import { useSession } from "../../state/context";
import { usePoll } from "../../state/poll";
import { hrefWith, navigate, useRoute } from "../../state/route";
import { count, utcDateTime } from "../../text/format";
import { EVENTS_EVERY_MS, EventList, kindTitle, loadEvents } from "./EventList";

const SEVERITIES: [severity: string, title: string][] = [
  ["", "All"],
  ["warning", "Faults"],
];

function Log({ log: { events, as_of, is_stale, is_truncated } }: { log: EventLog }) {
  return (
    <>
      {is_stale && (
        <Notice tone="warning">
          The cluster does not answer. These are this node's own recent events
          {as_of !== null && `, and the log as of ${utcDateTime(as_of)}`}.
        </Notice>
      )}
      {events.length > 0 ? (
        <EventList label="List of events" events={events} />
      ) : (
        <Empty icon="events" title="There are no such events" />
      )}
      {is_truncated && (
        <p class="note">
          These are the newest {count(events.length)}. The view <code>pontoon_internal.events</code> has all.
        </p>
      )}
    </>
  );
}

export function EventsPage() {
  const { is_monitor } = useSession();
  const { query } = useRoute();
  const [kind, severity] = [query.get("kind") ?? "", query.get("severity") ?? ""];
  const log = usePoll(
    is_monitor ? ["events", kind, severity] : null,
    (signal) => loadEvents({ kind, severity }, signal),
    { everyMs: EVENTS_EVERY_MS },
  );
  const choose = (name: string) => (value: string) => navigate(hrefWith({ [name]: value || null }));
  const kinds = (log.data?.kinds ?? (kind ? [kind] : [])).map((name) => [name, kindTitle(name)] as const);
  const filters = (
    <>
      <Choice label="Kind" isInline value={kind} choices={[["", "any"], ...kinds]} onChange={choose("kind")} />
      <Segments label="Severity" choices={SEVERITIES} value={severity} onChange={choose("severity")} />
    </>
  );
  return (
    <>
      <PageHeading title="Events" />
      {is_monitor ? (
        <Card title="Event log" note="Faults, repairs and changes, newest first" actions={filters}>
          <Loaded from={log}>{(data) => <Log log={data} />}</Loaded>
        </Card>
      ) : (
        <NeedsMonitor what="the events of the cluster" />
      )}
    </>
  );
}
