// The databases that the role may connect to, with their sizes.

import { select } from "../../api/sql";
import { RefreshButton } from "../../parts/fields";
import { Card } from "../../parts/layout";
import { Loaded } from "../../parts/states";
import { type Column, Table } from "../../parts/Table";
import { usePoll } from "../../state/poll";
import { href } from "../../state/route";
import { bytes } from "../../text/format";
import { Measured } from "./measures";

interface Database {
  name: string;
  owner: string;
}

const FROM = "FROM pg_catalog.pg_database WHERE datallowconn AND has_database_privilege(oid, 'CONNECT')";

async function loadSizes(signal: AbortSignal): Promise<Map<string, number>> {
  const sql = `SELECT datname AS name, pg_database_size(oid) AS size ${FROM}`;
  const rows = await select<{ name: string; size: string }>(sql, { signal, timeoutMs: 30_000 });
  return new Map(rows.map(({ name, size }) => [name, Number(size)]));
}

export function Databases() {
  const databases = usePoll(["databases"], (signal) =>
    select<Database>(`SELECT datname AS name, pg_get_userbyid(datdba) AS owner ${FROM}`, { signal }),
  );
  const sizes = usePoll(["database sizes"], loadSizes);
  const size = ({ name }: Database) => sizes.data?.get(name) ?? null;
  const columns: Column<Database>[] = [
    {
      title: "Name",
      kind: "wide",
      cell: ({ name }) => <a href={href("data", { database: name })}>{name}</a>,
      order: ({ name }) => name,
    },
    { title: "Owner", cell: ({ owner }) => owner },
    { title: "Size", kind: "figure", cell: (row) => <Measured by={sizes}>{bytes(size(row))}</Measured>, order: size },
  ];
  const refresh = <RefreshButton of={[databases, sizes]} />;
  return (
    <Card title="Databases" note="A size is that of one replica, with its history" actions={refresh}>
      <Loaded from={databases}>
        {(rows) => (
          <Table label="Databases" columns={columns} rows={rows} rowKey={({ name }) => name} sortedBy="Name" />
        )}
      </Loaded>
    </Card>
  );
}
