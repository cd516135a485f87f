// The rows of a table in key order, a page at a time, now or at an earlier time.

import { useEffect, useState } from "preact/hooks";
import { isStored } from "../../api/catalog";
import { asApiError } from "../../api/client";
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
const UNDEFINED_COLUMN = "42703";

/** The time is in the text, so the statement has the columns of that time. The key may have had other names. */
async function loadRows(table: TableStructure, moment: string | null, limit: string, signal: AbortSignal) {
  const source = `SELECT * FROM ${qualified(table)} ${moment === null ? "" : `AS OF SYSTEM TIME ${literal(moment)}`}`;
  const order = table.key.length === 0 ? "" : `ORDER BY ${table.key.map(identifier).join(", ")}`;
  const options = { database: table.database, signal };
  try {
    return await execute(`${source} ${order} ${limit}`, options);
  } catch (error) {
    if (asApiError(error).body.code !== UNDEFINED_COLUMN) throw error;
    return execute(`${source} ${limit}`, options);
  }
}

export function Rows({ table, moment }: { table: TableStructure; moment: string | null }) {
  const [page, setPage] = useState(0);
  useEffect(() => setPage(0), [moment]);
  const pageRows = Math.min(PAGE_ROWS_MAX, gridPageRows(table.columns.length));
  const rows = usePoll(["rows", table.database, table.oid, moment, page], (signal) =>
    loadRows(table, moment, `LIMIT ${pageRows + 1} OFFSET ${page * pageRows}`, signal),
  );
  const note = moment !== null && isStored(table) && <a href={hrefWith({ tab: "changes" })}>What has changed since?</a>;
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
