// Loads and shows the columns and indexes of a table.

import { type Relation, type TableColumn, findRelation, listColumns } from "../../api/catalog";
import { select } from "../../api/sql";
import { Badge, Card } from "../../parts/layout";
import { Empty, Loaded } from "../../parts/states";
import { type Column, Table } from "../../parts/Table";
import { usePoll } from "../../state/poll";
import { bytes } from "../../text/format";

export interface TableStructure extends Relation {
  database: string;
  columns: TableColumn[];
  /** The names of the primary key's columns, in its order. */
  key: string[];
}

interface Index {
  name: string;
  definition: string;
  is_primary: "t" | "f";
  is_valid: "t" | "f";
  size: string;
}

/** Null if there is no such table. */
export async function loadStructure(database: string, schema: string, name: string, signal: AbortSignal) {
  const relation = await findRelation(database, schema, name, signal);
  if (!relation) return null;
  const [columns, [primary]] = await Promise.all([
    listColumns(database, relation.oid, signal),
    select<{ numbers: string }>(
      `SELECT array_to_string(conkey, ',') AS numbers FROM pg_catalog.pg_constraint
       WHERE conrelid = $1::oid AND contype = 'p'`,
      { database, parameters: [relation.oid], signal },
    ),
  ]);
  const named = (number: string) => columns.find((column) => column.number === number)?.name ?? [];
  return { ...relation, database, columns, key: primary?.numbers.split(",").flatMap(named) ?? [] };
}

export function Columns({ table }: { table: TableStructure }) {
  const columns: Column<TableColumn>[] = [
    {
      title: "Name",
      cell: ({ name }) => (
        <>
          {name} {table.key.includes(name) && <Badge tone="info">key</Badge>}
        </>
      ),
    },
    { title: "Type", cell: ({ type }) => <code>{type}</code> },
    { title: "Null", cell: ({ is_required }) => (is_required === "t" ? "not null" : "allowed") },
    { title: "Default", kind: "wide", cell: (column) => <code>{column.default}</code> },
  ];
  return (
    <Card title="Columns">
      <Table
        label="List of columns"
        columns={columns}
        rows={table.columns}
        rowKey={({ name }) => name}
        pageRows={100}
      />
    </Card>
  );
}

const INDEX_COLUMNS: Column<Index>[] = [
  {
    title: "Name",
    cell: (index) => (
      <>
        {index.name} {index.is_primary === "t" && <Badge tone="info">key</Badge>}
        {index.is_valid === "f" && <Badge tone="warning">not ready</Badge>}
      </>
    ),
  },
  { title: "Definition", kind: "wide", cell: ({ definition }) => <code>{definition}</code> },
  {
    title: "Size",
    kind: "figure",
    cell: (one) => (one.is_primary === "t" ? "holds the rows" : bytes(Number(one.size))),
  },
];

export function Indexes({ table: { database, oid } }: { table: TableStructure }) {
  const indexes = usePoll(["indexes", database, oid], (signal) =>
    select<Index>(
      `SELECT indexrelid::regclass AS name, pg_get_indexdef(indexrelid) AS definition, indisprimary AS is_primary,
         indisvalid AS is_valid, pg_relation_size(indexrelid) AS size
       FROM pg_catalog.pg_index WHERE indrelid = $1::oid ORDER BY indisprimary DESC, indexrelid`,
      { database, parameters: [oid], signal },
    ),
  );
  return (
    <Card title="Indexes">
      <Loaded from={indexes}>
        {(rows) =>
          rows.length === 0 ? (
            <Empty title="There is no index" />
          ) : (
            <Table label="List of indexes" columns={INDEX_COLUMNS} rows={rows} rowKey={({ name }) => name} />
          )
        }
      </Loaded>
    </Card>
  );
}
