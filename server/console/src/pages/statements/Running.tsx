// The statements that run now, and the transactions that are left open.

import { Card } from "../../parts/layout";
import { Empty, Loaded } from "../../parts/states";
import { type Column, Table } from "../../parts/Table";
import { usePoll } from "../../state/poll";
import { duration } from "../../text/format";
import { type Activity, SESSIONS_EVERY_MS, SESSIONS_MAX, SessionState, StopButton, listBusy, origin } from "./sessions";
import { StatementText } from "./StatementText";

export function Running({ showsOwn }: { showsOwn: boolean }) {
  const busy = usePoll(["busy", showsOwn], (signal) => listBusy(showsOwn, signal), { everyMs: SESSIONS_EVERY_MS });
  const elapsed = (session: Activity) => Math.max(0, Number(session.elapsed_ms));
  const columns: Column<Activity>[] = [
    {
      title: "Statement",
      kind: "wide",
      cell: (session) => (
        <>
          <StatementText query={session.query} database={session.database} />
          <p class="note">{origin(session)}</p>
        </>
      ),
    },
    { title: "Session", cell: ({ pid }) => pid, order: ({ pid }) => pid },
    { title: "State", cell: (session) => <SessionState session={session} /> },
    { title: "For", kind: "figure", cell: (session) => duration(elapsed(session)), order: elapsed },
    { title: "Actions", kind: "buttons", cell: (session) => <StopButton session={session} onDone={busy.reload} /> },
  ];
  const isCut = busy.data?.length === SESSIONS_MAX;
  return (
    <Card title="Running now" note={isCut ? `The oldest ${SESSIONS_MAX}` : "On all nodes, with open transactions"}>
      <Loaded from={busy}>
        {(rows) =>
          rows.length === 0 ? (
            <Empty title="No statement is running">Short statements are easier to see under Frequent.</Empty>
          ) : (
            <Table label="Running statements" columns={columns} rows={rows} rowKey={({ pid }) => pid} sortedBy="For" />
          )
        }
      </Loaded>
    </Card>
  );
}
