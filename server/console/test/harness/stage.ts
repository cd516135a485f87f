// What a suite works with: the browser, its tabs, and the function that runs a test.

import assert from "node:assert/strict";
import type { Browser } from "playwright-core";
import { Tab } from "./browser";
import type { SqlClient } from "./client";
import { shoot } from "./inspect";
import type { ThreeNodes } from "./nodes";
import { record } from "./runner";

export class Stage {
  private readonly tabs: Tab[] = [];

  constructor(private readonly browser: Browser) {}

  /** A tab that a test opens is closed after that test. */
  async newTab(origin: string): Promise<Tab> {
    const tab = await Tab.create(this.browser, origin);
    this.tabs.push(tab);
    return tab;
  }

  /** Every test also fails on an outside request, an error of a script, or a violation of the page's policy. */
  async test(name: string, body: () => Promise<void>, { mayBeRefused = false } = {}): Promise<void> {
    const earlier = this.tabs.length;
    const takeFaults = () => this.tabs.flatMap((tab) => tab.takeFaults(mayBeRefused));
    const hasPassed = await record(name, async () => {
      await body();
      assert.deepEqual(takeFaults(), []);
    });
    const last = this.tabs.at(-1);
    if (!hasPassed && last) {
      console.log(
        `      The page shows: ${(await last.page.locator("body").innerText()).replace(/\s+/g, " ").slice(0, 1_500)}`,
      );
      console.log(takeFaults().join("\n"));
      await shoot(last, `failed-${name.replace(/\W+/g, "-")}`);
      await last.page.keyboard.press("Escape");
    }
    await this.closeTabs(earlier);
  }

  async closeTabs(from = 0): Promise<void> {
    for (const tab of this.tabs.splice(from)) await tab.page.context().close();
  }
}

/** Three nodes, a superuser's tab on the first, and a client of the second. */
export interface Scene {
  stage: Stage;
  nodes: ThreeNodes;
  tab: Tab;
  sql: SqlClient;
}
