// The buttons of `pontoon demo --nodes 3`.

import assert from "node:assert/strict";
import { inspect, screenshots, shoot } from "../harness/inspect";
import { TestNode } from "../harness/nodes";
import { eventually } from "../harness/runner";
import type { Stage } from "../harness/stage";

const LINK = /http:\S+#link=\S+/;
/** How long the load runs before a screenshot, so that the charts have something to show. */
const PICTURE_MS = 20_000;

export async function demo(stage: Stage): Promise<void> {
  const node = await TestNode.create("demo");
  node.launch("demo", "--nodes", "3");

  await stage.test("the demo's load goes on while a node is stopped and started", async () => {
    await eventually("the demo prints a link", async () => LINK.test(node.output()), 90_000);
    const tab = await stage.newTab(node.origin);
    const commits = async () => Number((await tab.page.locator(".demo-counts strong").innerText()).replace(/\D/g, ""));
    const goesOn = async () => {
      const before = await commits();
      await eventually("the load commits", async () => (await commits()) > before + 20);
      if (screenshots.folder) await tab.page.waitForTimeout(PICTURE_MS);
    };
    await tab.enter(LINK.exec(node.output())?.[0] ?? "");
    await tab.button("Start a load").click();
    await goesOn();
    await inspect(tab, "demo-overview");
    assert.equal(await tab.button("Stop n1").count(), 0);
    await tab.button("Stop n3").click();
    await tab.sees(/^n3 has not answered/, tab.region("Health"));
    await goesOn();
    await shoot(tab, "demo-failover");
    await tab.open("cluster");
    await shoot(tab, "demo-cluster");
    await tab.button("Stop n2").click();
    await tab.sees("loses its majority", tab.dialog);
    await tab.confirm("Not now");
    await tab.button("Start n3").click();
    await tab.sees("alive", tab.region("n3"));
    await tab.button("Stop the load").click();
    await tab.button("Start a load").waitFor();
    await tab.open("sql");
    await tab.button("Run").click();
    await tab.sees("crockery");
  });

  await node.kill();
}
