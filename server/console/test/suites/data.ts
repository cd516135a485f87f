// Tables, their past, and undrop.

import assert from "node:assert/strict";
import { inspect, inspectAll } from "../harness/inspect";
import { eventually } from "../harness/runner";
import type { Scene } from "../harness/stage";

export async function data({ stage, tab, sql }: Scene): Promise<void> {
  const { page } = tab;

  await stage.test("a table shows its size, rows, columns and indexes", async () => {
    await tab.open("data");
    await tab.sees(/^\d[\d.]* k?B$/, tab.row("customers"));
    await tab.sees(/^4$/, tab.row("customers"));
    await inspect(tab, "loaded-tables");
    await page.getByRole("link", { name: "orders" }).click();
    await tab.button("Next").click();
    await tab.sees("51–100");
    assert.equal((await tab.cells())[0]?.[0], "51");
    await inspect(tab, "loaded-rows");
    await tab.open("data?table=orders&tab=columns");
    assert.deepEqual((await tab.cells())[4], ["status", "text", "not null", "'open'::text"]);
    await inspect(tab, "loaded-columns");
    await tab.open("data?table=orders&tab=indexes");
    await tab.sees("USING btree (customer_id)", tab.row("orders_by_customer"));
    await inspect(tab, "loaded-indexes");
    await inspectAll(tab, "loaded", { databases: "data?tab=databases" });
    await tab.sees(/^\d[\d.]* [kM]B$/, tab.row(/^postgres/));
  });

  await stage.test("a table is shown as it was, with what has changed since", async () => {
    await sql.run(`CREATE TABLE accounts (id bigint PRIMARY KEY, owner text, balance bigint);
      INSERT INTO accounts VALUES (1, 'Ada', 9007199254740993), (2, 'Grace', 20), (3, 'Edsger', 30)`);
    const readable = async () => {
      const [moment = ""] = await sql.run("SELECT clock_timestamp()");
      await sql.run(`SELECT FROM accounts AS OF SYSTEM TIME '${moment}'`);
      return moment;
    };
    // Commit timestamps may be ahead of the clock.
    await eventually("the table exists by the clock", async () => Boolean(await readable()));
    const moment = await readable();
    await sql.run(`SELECT pg_sleep(0.01); UPDATE accounts SET balance = balance + 2 WHERE id = 1;
      DELETE FROM accounts WHERE id = 2; INSERT INTO accounts VALUES (4, 'a "b", {c}', NULL)`);
    await tab.open("data?table=accounts");
    assert.deepEqual(
      (await tab.cells()).map(([id]) => id),
      ["1", "3", "4"],
    );
    await page.getByLabel("As of").fill(moment);
    await page.keyboard.press("Enter");
    await tab.sees("Grace");
    assert.deepEqual((await tab.cells())[0], ["1", "Ada", "9007199254740993"]);
    await page.getByRole("link", { name: "What has changed since?" }).click();
    await tab.sees("3 changed rows");
    assert.deepEqual(await tab.cells(), [
      ["update", "1", "Ada", "9007199254740993 9007199254740995"],
      ["delete", "2", "Grace", "20"],
      ["insert", "4", 'a "b", {c}', "NULL"],
    ]);
    await inspect(tab, "loaded-changes");
    await sql.run("ALTER TABLE accounts DROP COLUMN owner; ALTER TABLE accounts RENAME id TO account_id");
    await page.reload();
    await page.getByRole("link", { name: "Rows" }).click();
    await tab.sees("Grace", page.locator(".grid"));
  });

  await stage.test("a dropped table is brought back", async () => {
    await sql.run("CREATE TABLE invoices AS SELECT n, 'invoice ' || n AS title FROM generate_series(1, 3) n");
    await sql.run("DROP TABLE invoices");
    await tab.open("data?tab=dropped");
    await tab.row("invoices").waitFor();
    await inspect(tab, "loaded-dropped");
    await tab.button("Undrop", tab.row("invoices")).click();
    await tab.confirm("Undrop");
    await tab.sees("invoice 3");
    assert.deepEqual(await sql.run("SELECT count(*) FROM invoices"), ["3"]);
  });

  await stage.test("many tables are paged, filtered and ordered by size", async () => {
    await sql.run(Array.from({ length: 30 }, (_, n) => `CREATE TABLE batch_${n} (id int PRIMARY KEY)`).join(";"));
    await tab.open("data");
    await tab.sees(/^1–25 of 3\d$/);
    assert.equal(await tab.row("orders").count(), 0);
    await tab.button("Size").click();
    await eventually("the largest is first", async () => (await tab.cells())[0]?.[0] === "orders");
    await page.getByLabel("Filter by name").fill("batch_29");
    await eventually("one table matches", async () => (await tab.cells()).length === 1);
  });
}
