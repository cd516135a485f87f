// The waits for locks, as trees: each session stands above those that it blocks.

import { Card } from "../../parts/layout";
import { Empty, Loaded } from "../../parts/states";
import { usePoll } from "../../state/poll";
import { counted, duration } from "../../text/format";
import { type Activity, SESSIONS_EVERY_MS, SessionState, StopButton, blockersOf, listWaits, origin } from "./sessions";
import { StatementText } from "./StatementText";

interface Blocker {
  session: Activity;
  blocked: Blocker[];
}

/** Each session appears once, also if it waits for several or is in a deadlock. */
function forest(sessions: Activity[]): Blocker[] {
  const unplaced = new Set(sessions);
  const grow = (session: Activity): Blocker => {
    unplaced.delete(session);
    const waiting = [...unplaced].filter((other) => blockersOf(other).includes(session.pid));
    waiting.forEach((other) => unplaced.delete(other));
    return { session, blocked: waiting.map(grow) };
  };
  const holders = sessions.filter((session) => blockersOf(session).length === 0);
  return [...holders, ...sessions].flatMap((session) => (unplaced.has(session) ? [grow(session)] : []));
}

function Branch({ blocker: { session, blocked }, onDone }: { blocker: Blocker; onDone: () => void }) {
  const blockers = blockersOf(session);
  const roles = [
    blockers.length > 0 && `waits for ${blockers.join(", ")}`,
    blocked.length > 0 && `blocks ${counted(blocked.length, "session")}`,
  ];
  return (
    <li>
      <div class="operator">
        <div class="operator-heading">
          <p>
            <strong>Session {session.pid}</strong> {roles.filter(Boolean).join(" and ")}
          </p>
          <div class="actions">
            <SessionState session={session} />
            <span class="note">for {duration(Math.max(0, Number(session.elapsed_ms)))}</span>
            <StopButton session={session} onDone={onDone} />
          </div>
        </div>
        <StatementText query={session.query} database={session.database} />
        <p class="note">{origin(session)}</p>
      </div>
      {blocked.length > 0 && (
        <ul>
          {blocked.map((one) => (
            <Branch key={one.session.pid} blocker={one} onDone={onDone} />
          ))}
        </ul>
      )}
    </li>
  );
}

export function Waits() {
  const waits = usePoll(["waits"], listWaits, { everyMs: SESSIONS_EVERY_MS });
  return (
    <Card title="Waits for locks" note="Each session stands above those that it blocks">
      <Loaded from={waits}>
        {(sessions) =>
          sessions.length === 0 ? (
            <Empty title="No session waits for another" />
          ) : (
            <ul class="plan padded">
              {forest(sessions).map((root) => (
                <Branch key={root.session.pid} blocker={root} onDone={waits.reload} />
              ))}
            </ul>
          )
        }
      </Loaded>
    </Card>
  );
}
