// The event log.

import assert from "node:assert/strict";
import { inspect } from "../harness/inspect";
import type { Scene } from "../harness/stage";

export async function events({ stage, tab, sql }: Scene): Promise<void> {
  await stage.test("the log shows joins, and a new role as text", async () => {
    await tab.open("events");
    await tab.sees(/^n3 at .* has joined the cluster/);
    await sql.run(`CREATE ROLE "<b>bold</b>" LOGIN PASSWORD 'not shown'`);
    await tab.sees('Role "<b>bold</b>" is created: LOGIN, new password.');
    await inspect(tab, "events");
    await sql.run(`DROP ROLE "<b>bold</b>"`);
  });

  await stage.test("the log is filtered by kind and by severity", async () => {
    await tab.open("events");
    await tab.page.getByLabel("Kind").selectOption("node_joined");
    await tab.page.getByText("is created").first().waitFor({ state: "detached" });
    await tab.sees(/^n2 at .* has joined the cluster/);
    assert.equal(await tab.region("Event log").locator("tbody tr").count(), 2);
    await tab.button("Faults").click();
    await tab.sees("There are no such events");
  });
}
