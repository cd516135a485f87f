// Inspects what a tab shows: with axe-core in both themes, and for overflow on a narrow screen.

import assert from "node:assert/strict";
import { join } from "node:path";
import axe from "axe-core";
import { DESKTOP, type Tab } from "./browser";

const PHONE = { width: 390, height: 800 };

/** Each view of the console that has an address, by the name of its screenshot. */
export const PAGES = {
  overview: "overview",
  cluster: "cluster",
  running: "statements",
  tables: "data",
  editor: "sql",
  jobs: "jobs",
  events: "events",
};

export const FURTHER_VIEWS = {
  waiting: "statements?tab=waiting",
  slow: "statements?tab=slow",
  frequent: "statements?tab=frequent",
  conflicting: "statements?tab=conflicting",
  trips: "statements?tab=trips",
  dropped: "data?tab=dropped",
  databases: "data?tab=databases",
};

export const screenshots: { folder?: string } = {};

async function seriousFindings({ page }: Tab): Promise<string[]> {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  return page.evaluate(async () => {
    const engine = (window as unknown as { axe: typeof axe }).axe;
    const { violations } = await engine.run({ preload: false, resultTypes: ["violations"] });
    const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
    return serious.map(({ id, nodes: [first] }) => `${id}: ${first?.html.slice(0, 200)} ${first?.failureSummary}`);
  });
}

export async function shoot({ page }: Tab, name: string): Promise<void> {
  if (screenshots.folder) await page.screenshot({ path: join(screenshots.folder, `${name}.png`), fullPage: true });
}

function frames({ page }: Tab): Promise<unknown> {
  return page.evaluate(() => new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve))));
}

/** Asserts that the current view is accessible and fits a phone. */
export async function inspect(tab: Tab, name: string): Promise<void> {
  const { page } = tab;
  const findings = [];
  await page.mouse.move(0, 0);
  for (const colorScheme of ["dark", "light"] as const) {
    await page.emulateMedia({ colorScheme });
    await page.locator(`html[data-theme=${colorScheme}]`).waitFor();
    await shoot(tab, `${name}-${colorScheme}`);
    findings.push(...(await seriousFindings(tab)).map((finding) => `${colorScheme}: ${finding}`));
  }
  await page.setViewportSize(PHONE);
  await frames(tab);
  await shoot(tab, `${name}-narrow`);
  const width = await page.evaluate(() => document.documentElement.scrollWidth);
  if (width > PHONE.width) findings.push(`the page is ${width} pixels wide on a phone`);
  await page.setViewportSize(DESKTOP);
  assert.deepEqual(findings, [], `${name}: ${findings.join("\n")}`);
}

export async function inspectAll(tab: Tab, state: string, views: Record<string, string>): Promise<void> {
  for (const [name, address] of Object.entries(views)) {
    await tab.open(address);
    await tab.page.getByRole("heading", { level: 1 }).waitFor();
    await inspect(tab, `${state}-${name}`);
  }
}
