// The browser tests: `scripts/console test [--shots DIR] [WORD]`. The suites share one cluster, in their order.

import { mkdirSync } from "node:fs";
import { parseArgs } from "node:util";
import { launchBrowser } from "./harness/browser";
import { SqlClient } from "./harness/client";
import { screenshots } from "./harness/inspect";
import { startCluster } from "./harness/nodes";
import { eventually, record, tally } from "./harness/runner";
import { type Scene, Stage } from "./harness/stage";
import { backups } from "./suites/backups";
import { cluster } from "./suites/cluster";
import { data } from "./suites/data";
import { demo } from "./suites/demo";
import { editor } from "./suites/editor";
import { empty } from "./suites/empty";
import { events } from "./suites/events";
import { failures } from "./suites/failures";
import { login } from "./suites/login";
import { replication } from "./suites/replication";
import { createShop } from "./suites/shop";
import { statements } from "./suites/statements";
import { text } from "./suites/text";

const { values, positionals } = parseArgs({ options: { shots: { type: "string" } }, allowPositionals: true });
const isChosen = (name: string) => positionals.length === 0 || positionals.some((word) => name.includes(word));
const SUITES = { events, login, editor, statements, data, text, backups, replication, cluster, failures };

async function onCluster(stage: Stage): Promise<void> {
  const nodes = await startCluster();
  const sql = await SqlClient.connect(nodes[1].ports.sql);
  const unsettled = "SELECT count(*) FROM pontoon_internal.ranges WHERE NOT settled OR cardinality(replicas) < 3";
  await eventually("every range has three replicas", async () => (await sql.run(unsettled))[0] === "0", 90_000);
  const scene: Scene = { stage, nodes, sql, tab: await stage.newTab(nodes[0].origin) };
  await scene.tab.enter(await nodes[0].link());
  if (isChosen("empty")) await empty(scene);
  await createShop(sql);
  for (const [name, suite] of Object.entries(SUITES)) if (isChosen(name)) await suite(scene);
  await stage.closeTabs();
  sql.close();
  await Promise.all(nodes.map((node) => node.kill()));
}

if (values.shots) mkdirSync((screenshots.folder = values.shots), { recursive: true });
try {
  const browser = await launchBrowser();
  const stage = new Stage(browser);
  if (["empty", ...Object.keys(SUITES)].some(isChosen)) await onCluster(stage);
  if (isChosen("demo")) await demo(stage);
  await browser.close();
} catch (error) {
  await record("setting up", () => Promise.reject(error));
}
console.log(`console: ${tally.passed} passed, ${tally.failed} failed`);
process.exit(tally.failed === 0 && tally.passed > 0 ? 0 : 1);
