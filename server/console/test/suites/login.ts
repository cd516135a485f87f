// Logins, rights, and the shell around the pages.

import assert from "node:assert/strict";
import { inspect } from "../harness/inspect";
import type { Scene } from "../harness/stage";

const REFUSED = { mayBeRefused: true };

export async function login({ stage, nodes: [n1, n2], sql }: Scene): Promise<void> {
  await sql.run("CREATE ROLE ann LOGIN PASSWORD 'correct horse'; GRANT SELECT ON customers TO ann");

  const byPassword = async () => {
    const tab = await stage.newTab(n2.origin);
    const { keyboard } = tab.page;
    await tab.open("data");
    await tab.page.getByLabel("Role").fill("ann");
    await keyboard.press("Tab");
    await keyboard.type("wrong\n");
    await tab.sees("Password authentication failed");
    await inspect(tab, "login");
    await tab.page.getByLabel("Password").fill("correct horse");
    await keyboard.press("Enter");
    await tab.sees("Tables of postgres");
    await tab.page.reload();
    await tab.sees("Tables of postgres");
    await tab.run("SELECT current_user");
    assert.deepEqual(await tab.cells(), [["ann"]]);
    await tab.button("Log out").click();
    await tab.button("Log in").waitFor();
    assert.equal(await tab.page.evaluate(() => localStorage.length + sessionStorage.length), 0);
  };
  await stage.test("a password logs in, and a logout leaves nothing behind", byPassword, REFUSED);

  const byLink = async () => {
    const [link, first, second] = [await n1.link(), await stage.newTab(n1.origin), await stage.newTab(n1.origin)];
    await first.enter(link);
    assert.equal(first.page.url(), `${n1.origin}/console/#/overview`);
    await second.page.goto(link);
    await second.sees("The link has been used or has expired");
  };
  await stage.test("a link logs in once, and leaves the address", byLink, REFUSED);

  const withoutRights = async () => {
    const tab = await stage.newTab(n1.origin);
    await tab.enter(await n1.link("--role", "ann"));
    for (const address of ["jobs", "cluster", "overview"]) {
      await tab.open(address);
      await tab.sees("GRANT pg_monitor TO ann");
      assert.equal(await tab.page.locator("main button").count(), 0);
    }
    await inspect(tab, "denied");
    await tab.open("data?table=customers");
    await tab.sees("Edsger");
    await tab.open("data?table=orders");
    await tab.sees("Permission denied for table orders");
    await sql.run("ALTER ROLE ann NOLOGIN");
    await tab.button("Refresh").click();
    await tab.sees("The login has ended");
  };
  await stage.test("a role sees only what it may, until it loses its login", withoutRights, REFUSED);

  await stage.test("the keyboard reaches the pages, and the theme is kept", async () => {
    const tab = await stage.newTab(n1.origin);
    await tab.enter(await n1.link());
    for (const key of ["Tab", "Tab", "Tab", "Tab", "Enter"]) await tab.page.keyboard.press(key);
    await tab.page.getByRole("heading", { name: "Cluster", level: 1 }).waitFor();
    await tab.button("Use the dark theme").press("Enter");
    await tab.page.reload();
    assert.equal(await tab.page.locator("html").getAttribute("data-theme"), "dark");
  });

  await stage.test("a hidden tab sends no request", async () => {
    const tab = await stage.newTab(n1.origin);
    const { page } = tab;
    await page.clock.install();
    await tab.enter(await n1.link());
    await tab.settle();
    // Headless Chromium never hides a tab by itself.
    const hide = (value: boolean) =>
      page.evaluate((value) => {
        Object.defineProperty(document, "hidden", { value, configurable: true });
        document.dispatchEvent(new Event("visibilitychange"));
      }, value);
    await hide(true);
    const requests: string[] = [];
    page.on("request", (request) => requests.push(request.url()));
    await page.clock.runFor(120_000);
    await page.evaluate(() => fetch("/health").then(() => undefined));
    assert.deepEqual(requests, [`${n1.origin}/health`]);
    await Promise.all([page.waitForRequest("**/api/v1/cluster"), hide(false)]);
  });
}
