// The tables and views of a database. The list is loaded once, and filtered and paged in the browser.

import { useMemo, useState } from "preact/hooks";
import { type Relation, isStored, listRelations } from "../../api/catalog";
import { Filter, RefreshButton } from "../../parts/fields";
import { Card } from "../../parts/layout";
import { Empty, Loaded } from "../../parts/states";
import { type Column, Table } from "../../parts/Table";
import { usePoll } from "../../state/poll";
import { href } from "../../state/route";
import { UNKNOWN, bytes, counted, tableName } from "../../text/format";
import { Measured, measure, rowsText } from "./measures";

function Relations({ database, rows, loadedAt }: { database: string; rows: Relation[]; loadedAt?: number }) {
  const [page, setPage] = useState({ shown: [] as Relation[], isBySize: false });
  // Only the order by size needs the sizes of all tables.
  const wanted = useMemo(
    () => (page.isBySize ? [...rows] : [...page.shown]).sort((one, other) => Number(one.oid) - Number(other.oid)),
    [page, rows],
  );
  const measures = usePoll(
    wanted.length ? ["measures", database, wanted.map(({ oid }) => oid).join()] : null,
    (signal) => measure(database, wanted, signal),
    { reloadOn: String(loadedAt) },
  );
  const columns = useMemo((): Column<Relation>[] => {
    const measured = ({ oid }: Relation) => measures.data?.get(oid);
    const size = (table: Relation) => (isStored(table) ? bytes(measured(table)?.bytes) : UNKNOWN);
    const isWhole = wanted.length === rows.length;
    return [
      {
        title: "Name",
        kind: "wide",
        order: tableName,
        cell: (one) => <a href={href("data", { database, schema: one.schema, table: one.name })}>{tableName(one)}</a>,
      },
      { title: "Kind", cell: ({ kind }) => kind },
      {
        title: "Rows",
        kind: "figure",
        // An order that depended on the measures of one page would change that page.
        order: (table) => (isWhole ? measured(table)?.rows : null) ?? table.rows,
        cell: (table) => rowsText(table, measured(table)),
      },
      {
        title: "Size",
        kind: "figure",
        order: (table) => (isWhole ? measured(table)?.bytes : null) ?? null,
        cell: (table) => <Measured by={measures}>{size(table)}</Measured>,
      },
    ];
  }, [measures.data, measures.error, wanted.length === rows.length]);
  return (
    <Table
      label="Tables"
      columns={columns}
      rows={rows}
      rowKey={({ oid }) => oid}
      sortedBy="Name"
      onPage={(shown, sortedBy) => setPage({ shown, isBySize: sortedBy === "Size" })}
    />
  );
}

export function TableList({ database }: { database: string }) {
  const [filter, setFilter] = useState("");
  const relations = usePoll(["relations", database], (signal) => listRelations(database, signal));
  const rows = useMemo(
    () => relations.data?.filter((table) => tableName(table).toLowerCase().includes(filter.toLowerCase())) ?? [],
    [relations.data, filter],
  );
  const actions = (
    <>
      <Filter label="Filter by name" value={filter} onChange={setFilter} />
      <RefreshButton of={[relations]} />
    </>
  );
  const note = relations.data && counted(relations.data.length, "table or view", "tables and views");
  return (
    <Card title={`Tables of ${database}`} note={note} actions={actions}>
      <Loaded from={relations}>
        {(all) => {
          if (rows.length > 0) return <Relations database={database} rows={rows} loadedAt={relations.at} />;
          if (all.length > 0) return <Empty title="No table matches" />;
          return (
            <Empty title="This database has no tables">
              Create one in the <a href={href("sql")}>SQL editor</a>, or load a file with <code>pontoon import</code>.
            </Empty>
          );
        }}
      </Loaded>
    </Card>
  );
}
