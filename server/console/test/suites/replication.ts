// Live changes of a table, and slots and subscriptions with their lag.

import assert from "node:assert/strict";
import { inspect } from "../harness/inspect";
import type { Scene } from "../harness/stage";

export async function replication({ stage, tab, sql, nodes }: Scene): Promise<void> {
  await sql.run("CREATE TABLE parcels (id int PRIMARY KEY, state text)");

  await stage.test("a table shows its changes as they commit, and none while it is paused", async () => {
    await tab.open("data?table=parcels&tab=live");
    await tab.sees("Waiting for changes");
    await sql.run("INSERT INTO parcels VALUES (1, '<b>packed</b>')");
    await tab.sees("<b>packed</b>");
    await tab.button("Pause").click();
    await sql.run("UPDATE parcels SET state = 'sent'");
    await inspect(tab, "live");
    assert.equal(await tab.page.locator("ins").count(), 0);
    await tab.button("Resume").click();
    await tab.sees("2 changes so far.");
    assert.equal(await tab.page.locator("ins").innerText(), "sent");
  });

  await stage.test("a slot shows its lag, and a subscription why it has stopped", async () => {
    await sql.run("CREATE PUBLICATION parcels FOR TABLE parcels");
    await sql.run("SELECT pg_create_logical_replication_slot('search_index', 'pgoutput')");
    await sql.run("INSERT INTO parcels SELECT generate_series(2, 200), repeat('x', 100)");
    // The copy of a table into itself meets its own keys.
    await sql.run(`CREATE SUBSCRIPTION mirror CONNECTION 'port=${nodes[0].ports.sql}' PUBLICATION parcels`);
    await tab.open("replication");
    await tab.sees(/Key \(id\)=\(1\) already exists/);
    assert.match(await tab.page.getByRole("row", { name: /search_index/ }).innerText(), /idle[^]*\b2\d(\.\d)? kB/);
    await inspect(tab, "replication");
    await sql.run("DROP SUBSCRIPTION mirror");
    await sql.run("SELECT pg_drop_replication_slot('search_index')");
    await tab.sees("There are no slots");
  });

  await sql.run("DROP TABLE parcels; DROP PUBLICATION IF EXISTS parcels");
}
