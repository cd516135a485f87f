// A cluster without tables.

import assert from "node:assert/strict";
import { FURTHER_VIEWS, PAGES, inspectAll } from "../harness/inspect";
import { eventually } from "../harness/runner";
import type { Scene } from "../harness/stage";

export async function empty({ stage, tab }: Scene): Promise<void> {
  await stage.test("the pages of an empty cluster say what is missing", async () => {
    const expected = {
      overview: "SCHEDULE BACKUP",
      statements: "No statement is running",
      "statements?tab=waiting": "No session waits for another",
      data: "This database has no tables",
      "data?tab=dropped": "No table has been dropped",
      jobs: "There are no jobs",
    };
    for (const [address, text] of Object.entries(expected)) {
      await tab.open(address);
      await tab.sees(text);
    }
    await tab.open("overview");
    assert.equal(await tab.region("Demo").count(), 0);
    // A new node has no sample for its first seconds.
    await eventually("the charts are drawn", async () => (await tab.page.locator(".plot canvas").count()) === 6);
  });

  await stage.test("the pages of an empty cluster are accessible", async () => {
    const { waiting, conflicting, trips, dropped } = FURTHER_VIEWS;
    await inspectAll(tab, "empty", { ...PAGES, waiting, conflicting, trips, dropped });
  });
}
