// The statements of other clients.

import assert from "node:assert/strict";
import { SqlClient } from "../harness/client";
import { inspect } from "../harness/inspect";
import type { Scene } from "../harness/stage";

export async function statements({ stage, nodes, tab, sql }: Scene): Promise<void> {
  const [one, other] = [await SqlClient.connect(nodes[2].ports.sql), await SqlClient.connect(nodes[1].ports.sql)];

  await stage.test("the statement of another node's client is cancelled", async () => {
    const outcome = one.run("SELECT pg_sleep(302), 'a long report'").catch(String);
    await tab.open("statements");
    await tab.sees("postgres in postgres · n3 · checkout", tab.row("a long report"));
    assert.equal(await tab.row("pg_stat_activity").count(), 0);
    await inspect(tab, "loaded-running");
    await tab.button("Cancel", tab.row("a long report")).click();
    await inspect(tab, "loaded-cancel");
    await tab.confirm("Cancel the statement");
    assert.match(String(await outcome), /57014/);
    await tab.sees("No statement is running");
  });

  await stage.test("a wait shows its blocker, whose session can be ended", async () => {
    const [blocker] = await one.run("SELECT pg_backend_pid()");
    await one.run("BEGIN; UPDATE orders SET status = 'held' WHERE order_id = 7");
    const waiting = other.run("UPDATE orders SET status = 'paid' WHERE order_id = 7").catch(String);
    await tab.open("statements?tab=waiting");
    await tab.sees(`Session ${blocker} blocks 1 session`);
    await tab.sees(`waits for ${blocker}`, tab.page.locator(".plan ul"));
    await inspect(tab, "loaded-waiting");
    await tab.button("End session").click();
    await tab.confirm("End the session");
    assert.deepEqual(await waiting, []);
    assert.deepEqual(await sql.run("SELECT status FROM orders WHERE order_id = 7"), ["paid"]);
  });

  await stage.test("frequent and slow statements have their plans as trees", async () => {
    for (let id = 1; id <= 12; id += 1) {
      await sql.run(
        `SELECT name, sum(total) FROM orders JOIN customers USING (customer_id) 
        WHERE order_id < ${id} AND placed > date '2025-01-01' GROUP BY name`,
      );
    }
    await tab.open("statements?tab=slow");
    assert.equal(await tab.row("/* console */").count(), 0);
    await inspect(tab, "loaded-slow");
    await tab.open("statements?tab=frequent");
    await inspect(tab, "loaded-frequent");
    await tab.page.getByLabel("Filter by text").fill("order_id < $1");
    await tab.page.getByRole("cell", { name: "12", exact: true }).waitFor();
    await tab.row("order_id < $1").getByRole("button").click();
    await tab.sees("on orders", tab.dialog.locator(".plan ul"));
    await tab.sees("on customers", tab.dialog.locator(".plan ul"));
    await inspect(tab, "loaded-plan");
    await tab.confirm("Close");
    await tab.page.getByLabel("Filter by text").fill("/* console */");
    await tab.sees("No statement matches");
    await tab.page.getByLabel("Include the console's statements").check();
    await tab.sees("pg_stat_activity");
  });

  await stage.test("a conflicting statement is listed", async () => {
    await other.run("BEGIN; SELECT total FROM orders WHERE order_id = 9");
    await sql.run("UPDATE orders SET total = 1 WHERE order_id = 9");
    await assert.rejects(other.run("UPDATE orders SET total = total + 1 WHERE order_id = 9; COMMIT"), /40001/);
    await other.run("ROLLBACK");
    await tab.open("statements?tab=conflicting");
    assert.ok((await tab.cells()).some(([, , failures]) => failures === "1"));
    await inspect(tab, "loaded-conflicting");
  });

  await stage.test("the round trips and the commits of a statement are listed", async () => {
    for (const client of [sql, other]) await client.run("UPDATE orders SET total = 2 + 2 WHERE order_id = 9");
    await tab.open("statements?tab=trips");
    await tab.sees(/2 (single-range|linked|async)|1 linked, 1 async/, tab.row("total = $1 + $2"));
    await inspect(tab, "loaded-trips");
  });

  one.close();
  other.close();
}
