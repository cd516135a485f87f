// `scripts/console time LINK`: loads each page three times, each in a new document, and prints its milliseconds.
//
// A page is usable when it shows its lists, and complete when the sizes in them have arrived too.

import { LOADING, Tab, launchBrowser } from "./harness/browser";
import { FURTHER_VIEWS, PAGES } from "./harness/inspect";

const ROUNDS = 3;

type Times = [usable: number, complete: number];

const link = process.argv[2];
if (!link) throw new Error("give a link from `pontoon console`");
const browser = await launchBrowser();
const tab = await Tab.create(browser, new URL(link).origin);
const { page } = tab;

async function report(name: string, measure: () => Promise<Times>): Promise<void> {
  const rounds: Times[] = [];
  for (let round = 0; round < ROUNDS; round += 1) rounds.push(await measure());
  const column = (at: 0 | 1) => rounds.map((times) => times[at].toFixed(0).padStart(6)).join("");
  const failure = (await page.getByRole("alert").allInnerTexts()).join(" ");
  console.log(`${name.padEnd(12)}${column(0)}    ${column(1)}  ${failure}`.trimEnd());
  if (failure) process.exitCode = 1;
}

/** From the request for the document, so with the download and start of the script. */
async function load(address: string): Promise<Times> {
  const now = () => page.evaluate(() => performance.now());
  await page.goto("about:blank");
  await tab.open(address, LOADING);
  const usable = await now();
  await tab.settle();
  return [usable, await now()];
}

/** From the key to the first list of names. */
async function complete(): Promise<Times> {
  await load("sql");
  await tab.write("SELECT * FROM ");
  const began = performance.now();
  await page.keyboard.press("Control+Space");
  await page.getByRole("listbox").waitFor();
  const ms = performance.now() - began;
  return [ms, ms];
}

await tab.enter(link);
console.log(`${"page".padEnd(12)}${"usable, ms".padStart(18)}${"complete, ms".padStart(22)}`);
for (const [name, address] of Object.entries({ ...PAGES, ...FURTHER_VIEWS })) await report(name, () => load(address));
await tab.open("data");
const tables = page.locator("main tbody a");
const first = (await tables.count()) > 0 ? await tables.first().getAttribute("href") : null;
for (const view of first ? ["rows", "columns", "indexes"] : []) {
  await report(view, () => load(`${first?.slice("#/".length)}&tab=${view}`));
}
await report("completion", complete);
await browser.close();
