// The rows of a table in key order, a page at a time, now or at an earlier time.

import { useEffect, useState } from "preact/hooks";
import { execute } from "../../api/sql";
import { RefreshButton } from "../../parts/fields";
import { Grid, gridPageRows } from "../../parts/Grid";
import { Card } from "../../parts/layout";
import { Empty, Loaded } from "../../parts/states";
import { Pager } from "../../parts/Table";
import { usePoll } from "../../state/poll";
import { hrefWith } from "../../state/route";
import { identifier, literal, qualified } from "../../text/sql";
import { MomentForm } from "./MomentForm";
import type { TableStructure } from "./structure";

const PAGE_ROWS_MAX = 50;

export function Rows({ table, moment }: { table: TableStructure; moment: string | null }) {
  const [page, setPage] = useState(0);
  useEffect(() => setPage(0), [moment]);
  const pageRows = Math.min(PAGE_ROWS_MAX, gridPageRows(table.columns.length));
  const sql = [
    `SELECT * FROM ${qualified(table)}`,
    moment === null ? "" : `AS OF SYSTEM TIME ${literal(moment)}`,
    table.key.length === 0 ? "" : `ORDER BY ${table.key.map(identifier).join(", ")}`,
    `LIMIT ${pageRows + 1} OFFSET ${page * pageRows}`,
  ].join(" ");
  const rows = usePoll(["rows", table.database, sql], (signal) => execute(sql, { database: table.database, signal }));
  const note = moment !== null && <a href={hrefWith({ tab: "changes" })}>What has changed since?</a>;
  return (
    <Card
      title={moment === null ? "Rows now" : `Rows as of ${moment}`}
      note={note}
      actions={<RefreshButton of={[rows]} />}
    >
      <MomentForm label="As of" moment={moment} />
      <Loaded from={rows}>
        {(result) => (
          <>
            {result.rows.length === 0 ? (
              <Empty title={moment === null ? "There are no rows" : "There were no rows"} />
            ) : (
              <Grid result={result} to={pageRows} skipped={page * pageRows} />
            )}
            <Pager
              page={page}
              pageRows={pageRows}
              total={page * pageRows + result.rows.length}
              isTotalKnown={result.rows.length <= pageRows}
              onChange={setPage}
            />
          </>
        )}
      </Loaded>
    </Card>
  );
}
