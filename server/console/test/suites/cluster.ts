// Nodes and ranges of a healthy cluster.

import assert from "node:assert/strict";
import { inspect, inspectAll } from "../harness/inspect";
import { eventually } from "../harness/runner";
import type { Scene } from "../harness/stage";

export async function cluster({ stage, nodes, tab, sql }: Scene): Promise<void> {
  const { page } = tab;

  await stage.test("the hottest range is first, with its keys", async () => {
    for (const at of ["100", "200", "300"]) await nodes[0].command("range", "split", "--table", "orders", "--at", at);
    await tab.open("cluster");
    await eventually("the range that is read is first", async () => {
      for (let id = 110; id < 150; id += 1) await sql.run(`SELECT total FROM orders WHERE order_id = ${id}`);
      return /^orders \(100\) to orders \(200\)/.test((await tab.cells())[0]?.[1] ?? "");
    });
    await tab.sees("orders (100) to orders (200)", page.locator(".range-facts"));
    await page.getByRole("slider").press("ArrowRight");
    await tab.sees("orders (200) to orders (300)", page.locator(".range-facts"));
    await inspect(tab, "loaded-cluster");
    await inspectAll(tab, "loaded", { overview: "overview" });
  });

  await stage.test("a node is drained, decommissioned and recommissioned", async () => {
    const act = async (action: string, state: string) => {
      await tab.button(`${action} n3`).click();
      await tab.confirm(action);
      await tab.sees(state, tab.region("n3"));
    };
    const stored = () => sql.run("SELECT state FROM pontoon_internal.nodes WHERE node_id = 3");
    await tab.open("cluster");
    await act("Drain", "draining");
    await act("Recommission", "alive");
    await act("Decommission", "leaving");
    await eventually("SQL agrees", async () => (await stored())[0] === "leaving");
    await act("Recommission", "alive");
  });

  await stage.test("the command that adds a node is shown", async () => {
    await tab.open("cluster");
    await tab.button("Add a node").click();
    const command = await tab.dialog.getByRole("group", { name: "Command" }).innerText();
    assert.match(command, new RegExp(`^pontoon start .*--join 127.0.0.1:${nodes[0].ports.rpc} --join-token \\S+$`));
    await inspect(tab, "loaded-join");
    await tab.confirm("Close");
  });
}
