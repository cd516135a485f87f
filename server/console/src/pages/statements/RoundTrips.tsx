// The statements that wait for other nodes, and how their transactions commit.

import { MARK, select } from "../../api/sql";
import { RefreshButton } from "../../parts/fields";
import { Card } from "../../parts/layout";
import { Empty, Loaded } from "../../parts/states";
import { type Column, Table } from "../../parts/Table";
import { usePoll } from "../../state/poll";
import { count } from "../../text/format";
import { type Normalized, STATEMENT_COLUMN, TOTALS_EVERY_MS, normalizedQuery } from "./Totals";

const COMMITS = {
  single_range_commits: "single-range",
  linked_commits: "linked",
  async_commits: "async",
  two_phase_commits: "two-phase",
  large_commits: "large",
};

type Traffic = Normalized & Record<"calls" | "round_trips" | keyof typeof COMMITS, string>;

const KINDS = Object.keys(COMMITS) as (keyof typeof COMMITS)[];
const SQL = normalizedQuery("pontoon_internal.round_trips", `calls, round_trips, ${KINDS.join(", ")}`, "round_trips");

function perCall(row: Traffic): number {
  return Number(row.round_trips) / Number(row.calls);
}

function commitsOf(row: Traffic): string {
  const made = KINDS.filter((kind) => Number(row[kind]) > 0);
  return made.map((kind) => `${count(Number(row[kind]))} ${COMMITS[kind]}`).join(", ") || "none";
}

const COLUMNS: Column<Traffic>[] = [
  STATEMENT_COLUMN,
  { title: "Calls", kind: "figure", cell: (row) => count(Number(row.calls)), order: (row) => Number(row.calls) },
  { title: "Round trips a call", kind: "figure", cell: (row) => perCall(row).toFixed(1), order: perCall },
  { title: "Commits", cell: commitsOf },
];

export function RoundTrips({ showsOwn }: { showsOwn: boolean }) {
  const traffic = usePoll(
    ["round trips", showsOwn],
    (signal) => select<Traffic>(SQL, { parameters: [String(showsOwn), MARK], signal }),
    { everyMs: TOTALS_EVERY_MS },
  );
  return (
    <Card
      title="Round trips between nodes"
      note="A commit counts for the last statement of its transaction."
      actions={<RefreshButton of={[traffic]} />}
    >
      <Loaded from={traffic}>
        {(rows) =>
          rows.length === 0 ? (
            <Empty title="No statement has waited for another node" />
          ) : (
            <Table label="Statements" columns={COLUMNS} rows={rows} rowKey={({ key }) => key} />
          )
        }
      </Loaded>
    </Card>
  );
}
