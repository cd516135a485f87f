// The bad day: a dead node, a lost majority, and the loss of the console's own node.

import assert from "node:assert/strict";
import { PAGES, inspect, inspectAll, shoot } from "../harness/inspect";
import type { Scene } from "../harness/stage";

const NOTICE_MS_MAX = 10_000;
const REFUSED = { mayBeRefused: true };

export async function failures({ stage, nodes: [n1, n2, n3], tab, sql }: Scene): Promise<void> {
  await sql.run("CREATE ROLE operator LOGIN PASSWORD 'on call' IN ROLE pg_monitor");

  await stage.test("a killed node is shown within 10 s", async () => {
    await tab.open("data");
    await tab.open("cluster");
    await tab.sees("alive", tab.region("n3"));
    const killedAt = Date.now();
    await n3.kill();
    await tab.sees("silent", tab.region("n3"));
    const tookMs = Date.now() - killedAt;
    assert.ok(tookMs <= NOTICE_MS_MAX, `it took ${tookMs} ms`);
    await tab.sees("on a silent node");
    await shoot(tab, "degraded-cluster");
    await tab.open("overview");
    await tab.sees(/^n3 has not answered/, tab.region("Health"));
    await inspect(tab, "degraded-overview");
  });

  const agedData = async () => {
    await n2.kill();
    await tab.sees("The cluster has no majority");
    await tab.sees(/n2 and n3 have not answered/, tab.region("Health"));
    await tab.open("cluster");
    await tab.sees(/These ranges are \d+ s old/);
    await tab.open("data");
    await tab.sees(/This is \d+ s old/);
    assert.ok((await tab.cells()).length > 0);
  };
  await stage.test("without a majority the pages keep their data, with its age", agedData, REFUSED);

  const getIn = async () => {
    const [byPassword, byLink] = [await stage.newTab(n1.origin), await stage.newTab(n1.origin)];
    await byPassword.open("overview");
    await byPassword.page.getByLabel("Role").fill("operator");
    await byPassword.page.getByLabel("Password").fill("on call");
    await byPassword.button("Log in").click();
    await byPassword.sees(/Its view of the other nodes is \d+ s old/);
    await byLink.enter(await n1.link());
    await byLink.sees(/Its view of the other nodes is \d+ s old/);
    await byLink.run("SELECT * FROM orders");
    await byLink.sees("57P03");
    await inspectAll(byLink, "broken", PAGES);
  };
  await stage.test("without a majority a password and a link still log in", getIn, REFUSED);

  const ownNode = async () => {
    await tab.open("overview");
    n1.signal("SIGSTOP");
    await tab.sees(/n1 does not answer\. Its last data is \d+ s old/);
    await inspect(tab, "unanswered-overview");
    n1.signal("SIGCONT");
    n2.start();
    await tab.page
      .getByText(/does not answer|has no majority/)
      .first()
      .waitFor({ state: "detached", timeout: 90_000 });
    await tab.open("data?table=customers");
    await tab.sees("Edsger");
    await tab.open("overview");
    await tab.sees(/^n1 reaches no majority/, tab.region("Recent faults"));
    await shoot(tab, "recovered-overview");
    await tab.open("events");
    await tab.sees(/^n1 reaches a majority again/);
    await tab.sees(/^n3 at .* is lost/);
    await shoot(tab, "recovered-events");
  };
  await stage.test("the pages show that their node hangs, and recover", ownNode, REFUSED);

  const restarted = async () => {
    await Promise.all([n1.kill(), n2.kill()]);
    await tab.sees("n1 does not answer");
    n1.start();
    await tab.sees("The login has ended");
    await tab.enter(await n1.link());
    await tab.sees("The cluster has no majority");
    await shoot(tab, "restarted-overview");
    await tab.open("cluster");
    await tab.sees("in this node's routing table");
    await shoot(tab, "restarted-cluster");
    await tab.open("data");
    await tab.sees("The cluster cannot answer at the moment");
  };
  await stage.test("a link logs in to a node that has started without a majority", restarted, REFUSED);
}
