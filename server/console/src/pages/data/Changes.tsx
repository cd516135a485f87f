// The rows of a table that differ from an earlier time, by `pontoon_diff`.

import { execute } from "../../api/sql";
import { RefreshButton } from "../../parts/fields";
import { Card } from "../../parts/layout";
import { Empty, Loaded } from "../../parts/states";
import { usePoll } from "../../state/poll";
import { count, counted } from "../../text/format";
import { ChangeTable, rowChange } from "./ChangeTable";
import { MomentForm } from "./MomentForm";
import type { TableStructure } from "./structure";

const CHANGES_MAX = 1_000;
/** The comparison reads the table twice. */
const DIFF_TIMEOUT_MS = 60_000;

async function loadChanges({ database, oid }: TableStructure, moment: string, signal: AbortSignal) {
  const { rows, is_truncated, cut_cells } = await execute(
    "SELECT change, old, new FROM pontoon_diff($1::oid::regclass, $2::timestamptz)",
    { database, parameters: [oid, moment], rowsMax: CHANGES_MAX, timeoutMs: DIFF_TIMEOUT_MS, signal },
  );
  const changes = rows.map(rowChange);
  const notes = [
    is_truncated ? `The first ${count(CHANGES_MAX)} changed rows.` : `${counted(rows.length, "changed row")}.`,
    cut_cells.length > 0 && "Of a row over 64 KiB, some values are left out.",
  ];
  return { changes, note: notes.filter(Boolean).join(" ") };
}

export function Changes({ table, moment }: { table: TableStructure; moment: string | null }) {
  const diff = usePoll(moment === null ? null : ["diff", table.database, table.oid, moment], (signal) =>
    loadChanges(table, moment ?? "", signal),
  );
  return (
    <Card
      title={moment === null ? "Changes" : `Changes since ${moment}`}
      note={diff.data?.note}
      actions={moment !== null && <RefreshButton of={[diff]} />}
    >
      <MomentForm label="Since" moment={moment} />
      {moment === null ? (
        <Empty icon="statements" title="Choose an earlier time">
          The console compares the table with that time. This reads all its rows twice.
        </Empty>
      ) : (
        <Loaded from={diff}>
          {({ changes }) =>
            changes.length === 0 ? (
              <Empty title="No row has changed" />
            ) : (
              <ChangeTable table={table} changes={changes} />
            )
          }
        </Loaded>
      )}
    </Card>
  );
}
