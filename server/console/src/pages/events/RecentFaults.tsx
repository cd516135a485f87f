// The last faults of the day, which the health of the cluster no longer shows once they are over.

import { Card } from "../../parts/layout";
import { usePoll } from "../../state/poll";
import { href } from "../../state/route";
import { EVENTS_EVERY_MS, EventList, loadEvents } from "./EventList";

const DAY_MS = 86_400_000;

export function RecentFaults({ now }: { now: number }) {
  const log = usePoll(["recent faults"], (signal) => loadEvents({ severity: "warning", limit: "3" }, signal), {
    everyMs: EVENTS_EVERY_MS,
  });
  const recent = log.data?.events.filter(({ at }) => now - at < DAY_MS) ?? [];
  if (recent.length === 0) return null;
  return (
    <Card title="Recent faults" actions={<a href={href("events")}>All events</a>}>
      <EventList label="List of recent faults" events={recent} />
    </Card>
  );
}
