// The statements whose transactions have conflicted with others.

import { MARK, select } from "../../api/sql";
import { RefreshButton } from "../../parts/fields";
import { Card } from "../../parts/layout";
import { Empty, Loaded } from "../../parts/states";
import { type Column, Table } from "../../parts/Table";
import { usePoll } from "../../state/poll";
import { count } from "../../text/format";
import { type Normalized, STATEMENT_COLUMN, TOTALS_EVERY_MS, normalizedQuery } from "./Totals";

type Conflict = Normalized & Record<"retries" | "failures", string>;

const SQL = normalizedQuery("pontoon_internal.conflicts", "s.retries, s.failures", "s.retries + s.failures");

const COLUMNS: Column<Conflict>[] = [
  STATEMENT_COLUMN,
  { title: "Retries", kind: "figure", cell: (row) => count(Number(row.retries)), order: (row) => Number(row.retries) },
  {
    title: "Failures",
    kind: "figure",
    cell: (row) => count(Number(row.failures)),
    order: (row) => Number(row.failures),
  },
];

export function Conflicts({ showsOwn }: { showsOwn: boolean }) {
  const conflicts = usePoll(
    ["conflicts", showsOwn],
    (signal) => select<Conflict>(SQL, { parameters: [String(showsOwn), MARK], signal }),
    { everyMs: TOTALS_EVERY_MS },
  );
  return (
    <Card
      title="Conflicting statements"
      note="A retry is a conflict that the node has resolved. After a failure the client must repeat its transaction."
      actions={<RefreshButton of={[conflicts]} />}
    >
      <Loaded from={conflicts}>
        {(rows) =>
          rows.length === 0 ? (
            <Empty title="No statement has had a conflict" />
          ) : (
            <Table label="Statements" columns={COLUMNS} rows={rows} rowKey={({ key }) => key} />
          )
        }
      </Loaded>
    </Card>
  );
}
