// One table: its rows now or at an earlier time, its past and live changes, its columns and its indexes.

import { isStored } from "../../api/catalog";
import { PageHeading, Tabs, useTab } from "../../parts/layout";
import { Empty, Loaded } from "../../parts/states";
import { usePoll } from "../../state/poll";
import { href, useRoute } from "../../state/route";
import { bytes, counted, tableName } from "../../text/format";
import { Changes } from "./Changes";
import { LiveChanges } from "./LiveChanges";
import { measure, rowsText } from "./measures";
import { Rows } from "./Rows";
import { Columns, Indexes, type TableStructure, loadStructure } from "./structure";

const TABS = { rows: "Rows", changes: "Changes", live: "Live", columns: "Columns", indexes: "Indexes" };

function Summary({ table }: { table: TableStructure }) {
  const { data } = usePoll(["measures", table.database, table.oid], (signal) =>
    measure(table.database, [table], signal),
  );
  const measured = data?.get(table.oid);
  const rows = measured?.rows ?? table.rows;
  const facts = [
    table.kind,
    counted(table.columns.length, "column"),
    rows !== null && `${rowsText(table, measured)} ${rows === 1 ? "row" : "rows"}`,
    measured && isStored(table) && bytes(measured.bytes),
  ];
  return <p class="note">{facts.filter(Boolean).join(" · ")}</p>;
}

function Views({ table }: { table: TableStructure }) {
  const offered: Record<string, boolean> = { changes: isStored(table), live: table.kind.endsWith("table") };
  const tabs = Object.fromEntries(Object.entries(TABS).filter(([key]) => offered[key] ?? true));
  const tab = useTab(tabs);
  const moment = useRoute().query.get("at");
  return (
    <>
      <Tabs tabs={tabs} />
      {tab === "rows" && <Rows table={table} moment={moment} />}
      {tab === "changes" && <Changes table={table} moment={moment} />}
      {tab === "live" && <LiveChanges table={table} />}
      {tab === "columns" && <Columns table={table} />}
      {tab === "indexes" && <Indexes table={table} />}
    </>
  );
}

export function TablePage({ database, schema, name }: { database: string; schema: string; name: string }) {
  const structure = usePoll(["table", database, schema, name], (signal) =>
    loadStructure(database, schema, name, signal),
  );
  const title = (
    <>
      <a href={href("data", { database })}>{database}</a> <span class="separator">/</span> {tableName({ schema, name })}
    </>
  );
  return (
    <>
      <PageHeading title={title}>{structure.data && <Summary table={structure.data} />}</PageHeading>
      <Loaded from={structure}>
        {(table) =>
          table === null ? (
            <Empty title="There is no such table">
              It may be among the <a href={href("data", { database, tab: "dropped" })}>dropped tables</a>.
            </Empty>
          ) : (
            <Views table={table} />
          )
        }
      </Loaded>
    </>
  );
}
