// Names, values and statements stay text, in pages and in downloads.

import assert from "node:assert/strict";
import type { Scene } from "../harness/stage";

const MARKUP = "<img src=x onerror=alert(1) id=injected>";
/** Also breaks a statement that quotes it wrongly. */
const NAME = `${MARKUP}"';\\&#%`;
const TABLE = `"${NAME.replaceAll('"', '""')}"`;
const SCRIPT = "</td><script>alert(2)</script>";

export async function text({ stage, tab, sql }: Scene): Promise<void> {
  const { page } = tab;
  const showsAsText = async (shown: string) => {
    await tab.sees(shown, page.locator("main"));
    assert.equal(await page.locator("#injected, body script").count(), 0);
  };
  await sql.run(`CREATE TABLE ${TABLE} (id bigint PRIMARY KEY, "=1+1" text, "${MARKUP}" numeric);
    INSERT INTO ${TABLE} VALUES
      (-9223372036854775807, '=HYPERLINK("x","y")', -0.10000000000000000001), (1, '${SCRIPT}', NULL),
      (2, '+1', 1), (3, '-1', 1), (4, '@SUM(A1)', 1), (5, E'\\t=2', 1),
      (6, E'a,=3\\n=4', 1), (9007199254740993, '', 1)`);

  await stage.test("markup in names, values and statements stays text", async () => {
    await tab.open("data");
    await tab.button("Refresh").click();
    await page.getByLabel("Filter by name").fill("<img");
    await showsAsText(NAME);
    await page.getByRole("link", { name: NAME }).click();
    await showsAsText(SCRIPT);
    for (const view of ["Columns", "Indexes"]) {
      await page.getByRole("link", { name: view }).click();
      await tab.settle();
      await showsAsText(view === "Columns" ? MARKUP : `CREATE UNIQUE INDEX "${MARKUP}`);
    }
    await tab.run(`SELECT '${MARKUP}'::int`);
    await showsAsText(`for type integer: "${MARKUP}"`);
    await tab.run(`SELECT '${SCRIPT}' AS name, 1 AS "${MARKUP}" FROM ${TABLE}`);
    await tab.button("Chart").click();
    await tab.sees(MARKUP, page.locator(".legend"));
    await tab.open("statements?tab=slow");
    await page.getByLabel("Filter by text").fill("AS name, ");
    await showsAsText(MARKUP);
    await tab.row(MARKUP).getByRole("button").click();
    await tab.sees(`on ${NAME}`, tab.dialog.locator(".plan"));
    await showsAsText(MARKUP);
    await tab.confirm("Close");
  });

  await stage.test("a bigint keeps its digits, and a download has no formula", async () => {
    await tab.run(`SELECT * FROM ${TABLE} ORDER BY id`);
    const cells = await tab.cells();
    assert.deepEqual(cells[0], ["-9223372036854775807", '=HYPERLINK("x","y")', "-0.10000000000000000001"]);
    assert.equal(cells[7]?.[0], "9007199254740993");
    assert.deepEqual((await tab.download("CSV")).split("\r\n"), [
      `"id","'=1+1","${MARKUP}"`,
      `-9223372036854775807,"'=HYPERLINK(""x"",""y"")",-0.10000000000000000001`,
      `1,"${SCRIPT}",`,
      `2,"'+1",1`,
      `3,"'-1",1`,
      `4,"'@SUM(A1)",1`,
      `5,"'\t=2",1`,
      `6,"a,=3\n=4",1`,
      `9007199254740993,"",1`,
      "",
    ]);
    const objects = JSON.parse(await tab.download("JSON"));
    assert.deepEqual(objects[1], { id: "1", "=1+1": SCRIPT, [MARKUP]: null });
    assert.deepEqual(objects[7], { id: "9007199254740993", "=1+1": "", [MARKUP]: "1" });
    await tab.run("SELECT 1 AS n, 'NaN'::float8 AS n, true AS yes");
    assert.deepEqual(JSON.parse(await tab.download("JSON")), [{ n: 1, n_2: "NaN", yes: true }]);
  });

  await stage.test("a name with quotes is undropped", async () => {
    await sql.run(`DROP TABLE ${TABLE}`);
    await tab.open("data?tab=dropped");
    await showsAsText(NAME);
    await tab.button("Undrop", tab.row(NAME)).click();
    await tab.confirm("Undrop");
    await showsAsText(SCRIPT);
    await sql.run(`DROP TABLE ${TABLE}`);
  });
}
