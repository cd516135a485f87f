// The changes of a table as they commit, by `pontoon_watch`.

import { useState } from "preact/hooks";
import { execute } from "../../api/sql";
import type { Value } from "../../api/types";
import { Icon } from "../../parts/Icon";
import { Card } from "../../parts/layout";
import { Empty, Loaded } from "../../parts/states";
import { usePoll } from "../../state/poll";
import { count, counted } from "../../text/format";
import { ChangeTable, type RowChange, rowChange } from "./ChangeTable";
import type { TableStructure } from "./structure";

const SHOWN_MAX = 500;
const PAGE_ROWS = 1_000;
const EVERY_MS = 1_000;
/** The first call waits for the table's writers. */
const TIMEOUT_MS = 60_000;

interface Watch {
  position: Value;
  /** The newest first. */
  changes: RowChange[];
  total: number;
  isBehind: boolean;
}

/** A call does not wait for changes, so it holds none of the console's few connections. */
async function advance({ database, oid }: TableStructure, signal: AbortSignal, last?: Watch): Promise<Watch> {
  const { rows } = await execute(
    `SELECT change, old, new, position
     FROM pontoon_watch($1::oid::regclass, after => $2, wait => '0', max_rows => ${PAGE_ROWS})`,
    { database, parameters: [oid, last?.position ?? null], rowsMax: PAGE_ROWS + 1, timeoutMs: TIMEOUT_MS, signal },
  );
  const seen = last?.total ?? 0;
  const fresh = rows.filter(([kind]) => kind !== "position").map((row, at) => rowChange(row, seen + at));
  return {
    position: rows.at(-1)?.[3] ?? null,
    changes: [...fresh.toReversed(), ...(last?.changes ?? [])].slice(0, SHOWN_MAX),
    total: seen + fresh.length,
    isBehind: fresh.length >= PAGE_ROWS,
  };
}

function noteOf({ total, isBehind }: Watch): string {
  const shown = total > SHOWN_MAX ? `; the newest ${count(SHOWN_MAX)} are shown` : "";
  return `${counted(total, "change")} so far${shown}.${isBehind ? " More are waiting." : ""}`;
}

export function LiveChanges({ table }: { table: TableStructure }) {
  // Each visit begins a new watch, since the position of an earlier one may have expired.
  const [began] = useState(Date.now);
  const [isPaused, setPaused] = useState(false);
  const watch = usePoll<Watch>(
    ["watch", table.database, table.oid, began],
    (signal, last) => (isPaused && last ? Promise.resolve(last) : advance(table, signal, last)),
    { everyMs: (last) => (last?.isBehind && !isPaused ? 0 : EVERY_MS), isSteady: true, reloadOn: String(isPaused) },
  );
  const toggle = (
    <button type="button" onClick={() => setPaused(!isPaused)}>
      <Icon name={isPaused ? "play" : "stop"} /> {isPaused ? "Resume" : "Pause"}
    </button>
  );
  return (
    <Card title="Live changes" note={watch.data && noteOf(watch.data)} actions={toggle}>
      <Loaded from={watch}>
        {({ changes }) =>
          changes.length === 0 ? (
            <Empty icon="overview" title="Waiting for changes">
              Each row that a transaction commits from now on appears here.
            </Empty>
          ) : (
            <ChangeTable table={table} changes={changes} />
          )
        }
      </Loaded>
    </Card>
  );
}
