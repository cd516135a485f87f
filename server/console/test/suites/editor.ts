// The SQL editor.

import assert from "node:assert/strict";
import { inspect, shoot } from "../harness/inspect";
import { eventually } from "../harness/runner";
import type { Scene } from "../harness/stage";

export async function editor({ stage, tab, sql }: Scene): Promise<void> {
  const { page } = tab;

  await stage.test("a query gives a table and a chart", async () => {
    await tab.run(`SELECT name, count(*) AS orders, round(avg(total)) AS mean
FROM orders JOIN customers USING (customer_id)
GROUP BY name ORDER BY name;`);
    const expected = await sql.run(
      "SELECT name, count(*), round(avg(total)) FROM orders JOIN customers USING (customer_id) GROUP BY 1 ORDER BY 1",
    );
    assert.deepEqual(
      (await tab.cells()).map((row) => row.join("|")),
      expected,
    );
    await inspect(tab, "loaded-editor");
    await tab.button("Chart").click();
    await page.locator(".plot").hover({ position: { x: 250, y: 200 } });
    await tab.sees(`orders ${expected[0]?.split("|")[1]}`, page.locator(".legend"));
    await inspect(tab, "loaded-chart");
  });

  await stage.test("a long result is paged, and says that it is cut", async () => {
    await tab.run("SELECT date '2026-01-01' + n AS day, n * n AS square FROM generate_series(1, 1500) n");
    await tab.sees("Only the first 1,000 rows");
    await tab.button("Next").click();
    await tab.sees("101–200 of 1,000");
    assert.deepEqual((await tab.cells())[0], ["2026-04-12", "10201"]);
    await tab.button("Chart").click();
    await tab.sees("square 1M", page.locator(".legend"));
    await shoot(tab, "loaded-time-chart");
  });

  await stage.test("an error is marked at its position", async () => {
    await tab.run("SELECT '🙂🙂';\nSELECT '🙂', nmae FROM customers");
    await tab.sees('Column "nmae" does not exist');
    await tab.sees("At line 2, column 13.");
    assert.equal(await page.locator(".cm-error").innerText(), "nmae");
    await inspect(tab, "loaded-error");
  });

  await stage.test("tables and columns complete from the schema", async () => {
    const choose = async (typed: string, name: string) => {
      await page.keyboard.type(typed);
      await page.getByRole("option", { name }).click();
    };
    await tab.open("sql");
    await tab.write("SELECT * FROM ");
    await choose("custo", "customers");
    await choose(" c WHERE c.", "city");
    assert.equal(await page.getByRole("textbox").innerText(), "SELECT * FROM customers c WHERE c.city");
    await page.keyboard.type(" = c");
    await page.getByRole("option", { name: "customer_id" }).waitFor();
    await shoot(tab, "loaded-completion");
  });

  await stage.test("Cancel ends the editor's statement on the node", async () => {
    const running = "SELECT count(*) FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(301)'";
    await tab.open("sql");
    await tab.write("SELECT pg_sleep(301)");
    await tab.button("Run").click();
    await eventually("it runs", async () => (await sql.run(running))[0] === "1");
    await tab.button("Cancel").click();
    await tab.sees("The run is cancelled");
    await eventually("it has ended", async () => (await sql.run(running))[0] === "0");
  });

  await stage.test("a destructive statement asks first", async () => {
    await sql.run("CREATE TABLE scrap AS SELECT 1 AS n");
    await tab.run("DELETE FROM scrap -- WHERE n = 2");
    await tab.sees("Run DELETE without WHERE?");
    await page.keyboard.press("Enter");
    await tab.dialog.waitFor({ state: "detached" });
    assert.deepEqual(await sql.run("SELECT n FROM scrap"), ["1"]);
    await tab.button("Run").click();
    await tab.confirm("Run it");
    await tab.sees("DELETE 1");
  });

  await stage.test("a plan runs neither its statement nor a second one", async () => {
    const plan = async (text: string, expected: string) => {
      await tab.write(text);
      await tab.button("Show the plan").click();
      await tab.sees(expected, tab.dialog);
      await tab.confirm("Close");
    };
    await tab.open("sql");
    await plan("DELETE FROM customers", "Delete on customers");
    await plan("SELECT 1; DELETE FROM customers", "multiple commands");
    await plan("ANALYZE DELETE FROM customers", "has no plan");
    assert.deepEqual(await sql.run("SELECT count(*) FROM customers"), ["4"]);
  });
}
