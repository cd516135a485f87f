// The slowest and the most frequent statements, from `pg_stat_statements`.

import { useState } from "preact/hooks";
import { MARK, select } from "../../api/sql";
import { Filter, RefreshButton } from "../../parts/fields";
import { Bar, Card } from "../../parts/layout";
import { Empty, Loaded } from "../../parts/states";
import { type Column, Table } from "../../parts/Table";
import { usePoll } from "../../state/poll";
import { count, duration } from "../../text/format";
import { StatementText } from "./StatementText";

/** Each load gathers the statements of all nodes. */
export const TOTALS_EVERY_MS = 30_000;
export const TOTALS_MAX = 200;

const RANKINGS = {
  slow: { title: "Slowest statements", order: "mean_exec_time", column: "Mean" },
  frequent: { title: "Most frequent statements", order: "calls", column: "Calls" },
};

/** A statement without its constants, as one role has run it in one database. */
export interface Normalized {
  key: string;
  query: string | null;
  role: string | null;
  database: string | null;
}

type Total = Normalized & Record<"calls" | "rows" | "mean_ms" | "max_ms" | "total_ms", string>;

/** A query of `view` with the columns of `Normalized` and `figures`. `$1` includes the console's statements. */
export function normalizedQuery(view: string, figures: string, order: string): string {
  return `SELECT concat_ws('/', s.userid, s.dbid, s.queryid) AS key, s.query, r.rolname AS role,
      d.datname AS database, ${figures}
    FROM ${view} s LEFT JOIN pg_catalog.pg_roles r ON r.oid = s.userid
      LEFT JOIN pg_catalog.pg_database d ON d.oid = s.dbid
    WHERE s.queryid IS NOT NULL AND ($1::bool OR strpos(coalesce(s.query, ''), $2) = 0)
    ORDER BY ${order} DESC LIMIT ${TOTALS_MAX}`;
}

export const STATEMENT_COLUMN: Column<Normalized> = {
  title: "Statement",
  kind: "wide",
  cell: ({ query, database, role }) => (
    <>
      <StatementText query={query} database={database} />
      <p class="note">
        {role ?? "a dropped role"} in {database ?? "a dropped database"}
      </p>
    </>
  ),
};

function columnsOf(rows: Total[]): Column<Total>[] {
  const longest = Math.max(...rows.map((row) => Number(row.total_ms)));
  const figure = (title: string, field: keyof Total, format: (value: number) => string): Column<Total> => ({
    title,
    kind: "figure",
    cell: (row) => format(Number(row[field])),
    order: (row) => Number(row[field]),
  });
  const total = figure("Total", "total_ms", duration);
  return [
    STATEMENT_COLUMN,
    figure("Calls", "calls", count),
    figure("Rows", "rows", count),
    figure("Mean", "mean_ms", duration),
    figure("Longest", "max_ms", duration),
    {
      ...total,
      cell: (row) => (
        <>
          {total.cell(row)} <Bar share={Number(row.total_ms) / longest} />
        </>
      ),
    },
  ];
}

export function Totals({ ranking, showsOwn }: { ranking: keyof typeof RANKINGS; showsOwn: boolean }) {
  const { title, order, column } = RANKINGS[ranking];
  const [filter, setFilter] = useState("");
  const figures = "s.calls, s.rows, mean_exec_time AS mean_ms, max_exec_time AS max_ms, total_exec_time AS total_ms";
  const sql = normalizedQuery("pg_catalog.pg_stat_statements", figures, order);
  const totals = usePoll(
    ["totals", ranking, showsOwn],
    (signal) => select<Total>(sql, { parameters: [String(showsOwn), MARK], signal }),
    { everyMs: TOTALS_EVERY_MS },
  );
  const actions = (
    <>
      <Filter label="Filter by text" value={filter} onChange={setFilter} />
      <RefreshButton of={[totals]} />
    </>
  );
  return (
    <Card
      title={title}
      note={`The first ${TOTALS_MAX} since the nodes have started. Choose one for its plan.`}
      actions={actions}
    >
      <Loaded from={totals}>
        {(all) => {
          const rows = all.filter(({ query }) => query?.toLowerCase().includes(filter.toLowerCase()));
          if (rows.length === 0) return <Empty title={filter ? "No statement matches" : "No statement has run yet"} />;
          const columns = columnsOf(rows);
          return <Table label="Statements" columns={columns} rows={rows} rowKey={({ key }) => key} sortedBy={column} />;
        }}
      </Loaded>
    </Card>
  );
}
