// The databases and their tables, or the one table that the address names.

import { Choice } from "../../parts/fields";
import { PageHeading, Tabs, useTab } from "../../parts/layout";
import { useSession } from "../../state/context";
import { hrefWith, navigate, useRoute } from "../../state/route";
import { Databases } from "./Databases";
import { DroppedTables } from "./DroppedTables";
import { TableList } from "./TableList";
import { TablePage } from "./TablePage";

const TABS = { tables: "Tables", dropped: "Dropped tables", databases: "Databases" };

export function DataPage() {
  const session = useSession();
  const { query } = useRoute();
  const tab = useTab(TABS);
  const database = query.get("database") ?? session.database;
  const [schema, name] = [query.get("schema") ?? "public", query.get("table")];
  if (name !== null) {
    return <TablePage key={JSON.stringify([database, schema, name])} database={database} schema={schema} name={name} />;
  }
  return (
    <>
      <PageHeading title="Data">
        <Choice
          label="Database"
          isInline
          value={database}
          choices={[...new Set([...session.databases, database])].map((one) => [one, one])}
          onChange={(chosen) => navigate(hrefWith({ database: chosen }))}
        />
      </PageHeading>
      <Tabs tabs={TABS} />
      {tab === "tables" && <TableList key={database} database={database} />}
      {tab === "dropped" && <DroppedTables key={database} database={database} />}
      {tab === "databases" && <Databases />}
    </>
  );
}
