// The dropped tables of a database, and the button that brings one back.

import { useMemo, useState } from "preact/hooks";
import { execute, select } from "../../api/sql";
import { FormDialog, openDialog } from "../../parts/Dialog";
import { Filter, RefreshButton } from "../../parts/fields";
import { Icon } from "../../parts/Icon";
import { Card } from "../../parts/layout";
import { Empty, Loaded } from "../../parts/states";
import { type Column, Table } from "../../parts/Table";
import { usePoll } from "../../state/poll";
import { href, navigate } from "../../state/route";
import { dateTime, tableName } from "../../text/format";
import { qualified } from "../../text/sql";

/** UNDROP copies the rows. */
const UNDROP_TIMEOUT_MS = 3_600_000;

interface DroppedTable {
  schema: string;
  name: string;
  dropped_ms: string;
}

function UndropDialog({ database, table }: { database: string; table: DroppedTable }) {
  const undrop = async () => {
    await execute(`UNDROP TABLE ${qualified(table)}`, { database, timeoutMs: UNDROP_TIMEOUT_MS });
    navigate(href("data", { database, schema: table.schema, table: table.name }));
    return `the table ${tableName(table)} is back`;
  };
  return (
    <FormDialog title={`Undrop ${tableName(table)}?`} verb="Undrop" action={undrop}>
      <p>
        The table returns with the rows, indexes and rights that it had at its last drop. Its foreign keys return as not
        validated, and views on it do not return.
      </p>
    </FormDialog>
  );
}

export function DroppedTables({ database }: { database: string }) {
  const [filter, setFilter] = useState("");
  const dropped = usePoll(["dropped", database], (signal) =>
    select<DroppedTable>(
      `SELECT schema_name AS schema, table_name AS name, extract(epoch FROM dropped_at) * 1000 AS dropped_ms
       FROM pontoon_internal.dropped_tables ORDER BY dropped_at DESC`,
      { database, signal, rowsMax: 20_000 },
    ),
  );
  const rows = useMemo(
    () => dropped.data?.filter((table) => tableName(table).toLowerCase().includes(filter.toLowerCase())) ?? [],
    [dropped.data, filter],
  );
  const columns: Column<DroppedTable>[] = [
    { title: "Name", kind: "wide", cell: tableName, order: tableName },
    { title: "Dropped", cell: (table) => dateTime(Number(table.dropped_ms)) },
    {
      title: "Actions",
      kind: "buttons",
      cell: (table) => (
        <button
          type="button"
          class="small"
          onClick={() => openDialog(<UndropDialog database={database} table={table} />)}
        >
          <Icon name="undo" /> Undrop
        </button>
      ),
    },
  ];
  const actions = (
    <>
      <Filter label="Filter by name" value={filter} onChange={setFilter} />
      <RefreshButton of={[dropped]} />
    </>
  );
  return (
    <Card title={`Dropped from ${database}`} note="A dropped table can be brought back for a day" actions={actions}>
      <Loaded from={dropped}>
        {(all) =>
          rows.length === 0 ? (
            <Empty title={all.length === 0 ? "No table has been dropped" : "No table matches"} />
          ) : (
            <Table
              label="Dropped tables"
              columns={columns}
              rows={rows}
              rowKey={(one) => qualified(one) + one.dropped_ms}
            />
          )
        }
      </Loaded>
    </Card>
  );
}
