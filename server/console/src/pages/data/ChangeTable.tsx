// Changed rows, with the old and the new value of each column that differs.

import type { Value } from "../../api/types";
import { Cell, gridPageRows } from "../../parts/Grid";
import { Badge, type Tone } from "../../parts/layout";
import { type Column, Table } from "../../parts/Table";
import { fieldsOf } from "../../text/json";
import type { TableStructure } from "./structure";

const TONES: Record<string, Tone> = { insert: "ok", update: "warning", delete: "critical", truncate: "critical" };

export interface RowChange {
  index: number;
  kind: string;
  before: Map<string, Value>;
  after: Map<string, Value>;
}

/** From the kind of a change, and its old and its new row as JSON. */
export function rowChange([kind, before, after]: Value[], index: number): RowChange {
  return { index, kind: kind ?? "", before: fieldsOf(before ?? "{}"), after: fieldsOf(after ?? "{}") };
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

export function ChangeTable({ table, changes }: { table: TableStructure; changes: RowChange[] }) {
  return (
    <Table
      label="Changed rows"
      columns={columnsOf(table, changes)}
      rows={changes}
      rowKey={({ index }) => index}
      pageRows={gridPageRows(table.columns.length + 1)}
    />
  );
}
