// The list of ranges with their key spans, the hottest first.

import { useMemo, useState } from "preact/hooks";
import type { KeyRange } from "../../api/types";
import { Filter } from "../../parts/fields";
import { Badge, Bar, Card } from "../../parts/layout";
import { Empty } from "../../parts/states";
import { type Column, Table } from "../../parts/Table";
import { UNKNOWN, bytes, count, nodeName } from "../../text/format";

const METADATA_RANGE = 1;

export function tablesText({ range, tables, table_count }: KeyRange): string {
  if (range === METADATA_RANGE && table_count === 0) return "the cluster's metadata";
  return tables.join(", ") + (table_count > tables.length ? ` and ${count(table_count - tables.length)} more` : "");
}

export function KeySpan({ range }: { range: KeyRange }) {
  return (
    <span class="key-span">
      <code>{range.start}</code> <span class="note">to</span> <code>{range.end}</code>
    </span>
  );
}

/** Nothing for a range that is in order. */
export function RangeState({ range }: { range: KeyRange }) {
  if (!range.is_available) return <Badge tone="critical">no majority</Badge>;
  return range.stuck ? <Badge tone="warning">stuck</Badge> : null;
}

function columnsOf(peak: number): Column<KeyRange>[] {
  return [
    { title: "Range", cell: ({ range }) => range, order: ({ range }) => String(range) },
    {
      title: "Keys",
      kind: "wide",
      cell: (range) => (
        <>
          <KeySpan range={range} /> <RangeState range={range} />
          <p class="note">{range.stuck ?? tablesText(range)}</p>
        </>
      ),
    },
    { title: "Leader", cell: ({ leader }) => (leader === null ? UNKNOWN : nodeName(leader)) },
    {
      title: "Replicas",
      cell: ({ voters }) =>
        [...voters]
          .sort((a, b) => a - b)
          .map(nodeName)
          .join(" "),
    },
    { title: "Size", kind: "figure", cell: (range) => bytes(range.bytes), order: (range) => range.bytes },
    {
      title: "Requests a second",
      kind: "figure",
      order: (range) => range.requests_per_second,
      cell: ({ requests_per_second: load }) => (
        <>
          {count(load)} <Bar share={(load ?? 0) / peak} tone="warning" />
        </>
      ),
    },
  ];
}

export function RangeTable({ ranges }: { ranges: KeyRange[] }) {
  const [filter, setFilter] = useState("");
  const columns = useMemo(() => columnsOf(Math.max(...ranges.map((one) => one.requests_per_second ?? 0))), [ranges]);
  const rows = useMemo(() => {
    const texts = (one: KeyRange) => [one.start, one.end, ...one.tables].join("\n").toLowerCase();
    return ranges.filter((one) => String(one.range) === filter || texts(one).includes(filter.toLowerCase()));
  }, [ranges, filter]);
  return (
    <Card
      title="Hottest ranges"
      actions={<Filter label="Filter by table or key" value={filter} onChange={setFilter} />}
    >
      {rows.length === 0 ? (
        <Empty title="No range matches" />
      ) : (
        <Table
          key={filter}
          label="Ranges"
          columns={columns}
          rows={rows}
          rowKey={({ range }) => range}
          sortedBy="Requests a second"
          pageRows={10}
        />
      )}
    </Card>
  );
}
