// The rows of a table that differ from an earlier time, by `pontoon_diff`.

import { execute } from "../../api/sql";
import type { Value } from "../../api/types";
import { RefreshButton } from "../../parts/fields";
import { Cell, gridPageRows } from "../../parts/Grid";
import { Badge, Card, type Tone } from "../../parts/layout";
import { Empty, Loaded } from "../../parts/states";
import { type Column, Table } from "../../parts/Table";
import { usePoll } from "../../state/poll";
import { count, counted } from "../../text/format";
import { fieldsOf } from "../../text/json";
import { MomentForm } from "./MomentForm";
import type { TableStructure } from "./structure";

const CHANGES_MAX = 1_000;
/** The comparison reads the table twice. */
const DIFF_TIMEOUT_MS = 60_000;
const TONES: Record<string, Tone> = { insert: "ok", update: "warning", delete: "critical" };

interface RowChange {
  index: number;
  kind: string;
  before: Map<string, Value>;
  after: Map<string, Value>;
}

async function loadChanges({ database, oid }: TableStructure, moment: string, signal: AbortSignal) {
  const { rows, is_truncated, cut_cells } = await execute(
    "SELECT change, old, new FROM pontoon_diff($1::oid::regclass, $2::timestamptz)",
    { database, parameters: [oid, moment], rowsMax: CHANGES_MAX, timeoutMs: DIFF_TIMEOUT_MS, signal },
  );
  const changes = rows.map(([kind, before, after], index): RowChange => ({
    index,
    kind: kind ?? "",
    before: fieldsOf(before ?? "{}"),
    after: fieldsOf(after ?? "{}"),
  }));
  const notes = [
    is_truncated ? `The first ${count(CHANGES_MAX)} changed rows.` : `${counted(rows.length, "changed row")}.`,
    cut_cells.length > 0 && "Of a row over 64 KiB, some values are left out.",
  ];
  return { changes, note: notes.filter(Boolean).join(" ") };
}

function ChangedValue({ change: { kind, before, after }, name }: { change: RowChange; name: string }) {
  const [old, now] = [before.get(name), after.get(name)];
  const cell = (value: Value | undefined) => value !== undefined && <Cell value={value} name={name} />;
  if (kind !== "update" || old === now) return <span class="value">{cell(kind === "delete" ? old : now)}</span>;
  return (
    <span class="value">
      {old !== undefined && <del>{cell(old)}</del>} {now !== undefined && <ins>{cell(now)}</ins>}
    </span>
  );
}

/** The table's columns, followed by those that it has lost. */
function columnsOf(table: TableStructure, changes: RowChange[]): Column<RowChange>[] {
  const earlier = changes.find(({ before }) => before.size > 0)?.before.keys() ?? [];
  const names = new Set([...table.columns.map(({ name }) => name), ...earlier]);
  return [
    { title: "Change", cell: ({ kind }) => <Badge tone={TONES[kind] ?? "neutral"}>{kind}</Badge> },
    ...[...names].map((name) => ({ title: name, cell: (row: RowChange) => <ChangedValue change={row} name={name} /> })),
  ];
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
              <Table
                label="Changed rows"
                columns={columnsOf(table, changes)}
                rows={changes}
                rowKey={({ index }) => index}
                pageRows={gridPageRows(table.columns.length + 1)}
              />
            )
          }
        </Loaded>
      )}
    </Card>
  );
}
