// `scripts/console time LINK`: loads each page anew, and prints the milliseconds until it has all its data.

import { Tab, launchBrowser } from "./harness/browser";
import { FURTHER_VIEWS, PAGES } from "./harness/inspect";

const ROUNDS = 3;

const link = process.argv[2];
if (!link) throw new Error("give a link from `pontoon console`");
const browser = await launchBrowser();
const tab = await Tab.create(browser, new URL(link).origin);
const { page } = tab;

async function report(name: string, measure: () => Promise<number>): Promise<void> {
  const times = [];
  for (let round = 0; round < ROUNDS; round += 1) times.push(Math.round(await measure()));
  const failure = (await page.getByRole("alert").allInnerTexts()).join(" ");
  console.log(name.padEnd(14), ...times.map((ms) => `${ms} ms`.padStart(9)), failure);
  if (failure) process.exitCode = 1;
}

/** From the request for the document, so with the download and start of the script. */
async function load(address: string): Promise<number> {
  await page.goto("about:blank");
  await tab.open(address);
  return page.evaluate(() => performance.now());
}

async function complete(): Promise<number> {
  await page.goto("about:blank");
  await tab.open("sql");
  await tab.write("SELECT * FROM ");
  const began = performance.now();
  await page.keyboard.press("Control+Space");
  await page.getByRole("listbox").waitFor();
  return performance.now() - began;
}

await tab.enter(link);
for (const [name, address] of Object.entries({ ...PAGES, ...FURTHER_VIEWS })) await report(name, () => load(address));
await tab.open("data");
const tables = page.locator("main tbody a");
const first = (await tables.count()) > 0 ? await tables.first().getAttribute("href") : null;
for (const view of first ? ["rows", "columns", "indexes"] : []) {
  await report(view, () => load(`${first?.slice("#/".length)}&tab=${view}`));
}
await report("completion", complete);
await browser.close();
