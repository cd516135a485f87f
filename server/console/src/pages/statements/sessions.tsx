// Reads the sessions that are not idle, and cancels or ends one.

import { MARK, select } from "../../api/sql";
import { Code } from "../../parts/Code";
import { FormDialog, openDialog } from "../../parts/Dialog";
import { Badge } from "../../parts/layout";
import { nodeName } from "../../text/format";

export const SESSIONS_MAX = 500;
export const SESSIONS_EVERY_MS = 2_000;
/** A pid divided by this is the number of its node. */
const PIDS_PER_NODE = 1_000_000;

export interface Activity {
  pid: string;
  role: string | null;
  database: string;
  application: string;
  state: string;
  wait_type: string | null;
  query: string;
  query_start: string | null;
  backend_start: string;
  elapsed_ms: string | null;
  /** The pids that hold what the session waits for, separated by commas. */
  blockers: string | null;
}

const COLUMNS = `pid, usename AS role, datname AS database, application_name AS application, state,
  wait_event_type AS wait_type, left(query, 8192) AS query, query_start, backend_start,
  extract(epoch FROM clock_timestamp() - CASE WHEN state = 'active' THEN query_start ELSE state_change END) * 1000
    AS elapsed_ms,
  CASE WHEN wait_event_type = 'Lock' THEN array_to_string(pg_blocking_pids(pid), ',') END AS blockers`;

/** The sessions that run a statement or have a transaction open, the oldest first. */
export function listBusy(showsOwn: boolean, signal: AbortSignal): Promise<Activity[]> {
  return select(
    `SELECT ${COLUMNS} FROM pg_catalog.pg_stat_activity
     WHERE state <> 'idle' AND ($1::bool OR NOT (application_name = 'pontoon console' AND strpos(query, $2) > 0))
     ORDER BY query_start LIMIT ${SESSIONS_MAX}`,
    { parameters: [String(showsOwn), MARK], signal },
  );
}

export function blockersOf(session: Activity): string[] {
  return session.blockers ? session.blockers.split(",") : [];
}

/** The sessions that wait for a lock, and those that block them. An idle session can hold an advisory lock. */
export async function listWaits(signal: AbortSignal): Promise<Activity[]> {
  const from = `SELECT ${COLUMNS} FROM pg_catalog.pg_stat_activity`;
  const waiting = await select<Activity>(
    `${from} WHERE wait_event_type = 'Lock' ORDER BY query_start LIMIT ${SESSIONS_MAX}`,
    { signal },
  );
  const known = new Set(waiting.map(({ pid }) => pid));
  const others = [...new Set(waiting.flatMap(blockersOf))].filter((pid) => !known.has(pid));
  if (others.length === 0) return waiting;
  const parameters = [`{${others.join()}}`];
  return [...(await select<Activity>(`${from} WHERE pid = ANY ($1::int[])`, { parameters, signal })), ...waiting];
}

export function origin({ pid, role, database, application }: Activity): string {
  const node = nodeName(Math.floor(Number(pid) / PIDS_PER_NODE));
  return [`${role ?? "a dropped role"} in ${database}`, node, application].filter(Boolean).join(" · ");
}

export function SessionState({ session }: { session: Activity }) {
  if (session.wait_type === "Lock") return <Badge tone="warning">waiting</Badge>;
  return <Badge tone={session.state === "active" ? "ok" : "neutral"}>{session.state ?? "hidden"}</Badge>;
}

/** The start time keeps the signal from a later statement, or from a later session with the same pid. */
async function signalSession(session: Activity, isCancel: boolean): Promise<string> {
  const [call, condition, start] = isCancel
    ? ["pg_cancel_backend", "state = 'active' AND query_start", session.query_start]
    : ["pg_terminate_backend", "backend_start", session.backend_start];
  const [row] = await select<{ done: string }>(
    `SELECT ${call}(pid) AS done FROM pg_catalog.pg_stat_activity
     WHERE pid = $1::int AND ${condition} = $2::timestamptz`,
    { parameters: [session.pid, start] },
  );
  if (row?.done !== "t") return `the ${isCancel ? "statement" : "session"} had already ended`;
  return isCancel ? "the statement is cancelled" : "the session has ended";
}

/** Cancels the statement of an active session, and ends a session that has none. */
export function StopButton({ session, onDone }: { session: Activity; onDone: () => void }) {
  const isCancel = session.state === "active";
  const verb = isCancel ? "Cancel the statement" : "End the session";
  const ask = () =>
    openDialog(
      <FormDialog
        title={`${verb}?`}
        verb={verb}
        isDestructive
        action={() => signalSession(session, isCancel).finally(onDone)}
      >
        <p>
          Session {session.pid} ({origin(session)}){" "}
          {isCancel ? "gets an error, and its transaction fails." : "is disconnected, and its transaction rolls back."}
        </p>
        <Code text={session.query} label="Statement" />
      </FormDialog>,
    );
  return (
    <button type="button" class="small" onClick={ask}>
      {isCancel ? "Cancel" : "End session"}
    </button>
  );
}
