// Drives a tab of Chromium, and records what no page may do: an outside request, a script error, a policy violation.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { type Browser, type Locator, type Page, chromium } from "playwright-core";
import { WAIT_MS } from "./runner";

export const DESKTOP = { width: 1440, height: 900 };

/** Matches what stands for the content of a view. */
export const LOADING = ".state[aria-busy=true]";
/** Also matches a reload, and a figure that arrives after its row. */
const BUSY = "[aria-busy=true], .pending";

export function launchBrowser(): Promise<Browser> {
  return chromium.launch({ executablePath: process.env.PONTOON_CHROMIUM, handleSIGINT: false, handleSIGTERM: false });
}

export class Tab {
  /** The faults since the last `takeFaults`. */
  private faults: string[] = [];

  private constructor(
    readonly page: Page,
    readonly origin: string,
  ) {}

  /** A tab with its own storage, so it has no login. */
  static async create(browser: Browser, origin: string): Promise<Tab> {
    const context = await browser.newContext({ viewport: DESKTOP, timezoneId: "UTC", reducedMotion: "reduce" });
    context.setDefaultTimeout(WAIT_MS);
    const tab = new Tab(await context.newPage(), origin);
    context.on("request", (request) => {
      if (new URL(request.url()).origin !== origin) tab.faults.push(`a request to ${request.url()}`);
    });
    tab.page.on("pageerror", (error) => tab.faults.push(`an exception: ${error.stack}`));
    tab.page.on("console", (message) => message.type() === "error" && tab.faults.push(message.text()));
    tab.page.on("dialog", (dialog) => {
      tab.faults.push(`a script has opened a dialog: ${dialog.message()}`);
      void dialog.dismiss();
    });
    const dist = process.env.PONTOON_CONSOLE_DIST;
    if (dist) {
      // The node's response keeps its headers, and so its policy.
      await context.route(`${origin}/console/*`, async (route) => {
        const file = new URL(route.request().url()).pathname.slice("/console/".length) || "index.html";
        await route.fulfill({ response: await route.fetch(), body: readFileSync(join(dist, file)) });
      });
    }
    return tab;
  }

  /** The browser reports a refused or unanswered request as an error, which `mayBeRefused` leaves out. */
  takeFaults(mayBeRefused: boolean): string[] {
    return this.faults.splice(0).filter((fault) => !(mayBeRefused && fault.startsWith("Failed to load resource")));
  }

  /** Opens a one-time link. */
  async enter(link: string): Promise<void> {
    await this.page.goto(link);
    await this.page.getByRole("navigation", { name: "Pages" }).waitFor();
  }

  /** Shows a page, such as `data?table=orders`, and waits for its data. */
  async open(address: string, busy = BUSY): Promise<void> {
    await this.page.goto(`${this.origin}/console/#/${address}`);
    await this.settle(busy);
  }

  /** Waits until nothing has been loading for three frames. */
  async settle(busy = BUSY): Promise<void> {
    await this.page.evaluate(
      async ({ busy, waitMs }) => {
        const end = Date.now() + waitMs;
        for (let calm = 0; calm < 3;) {
          if (Date.now() > end) throw new Error("the page is still loading");
          await new Promise(requestAnimationFrame);
          calm = document.querySelector("main") && !document.querySelector(busy) ? calm + 1 : 0;
        }
      },
      { busy, waitMs: WAIT_MS },
    );
  }

  button(name: string, within: Page | Locator = this.page): Locator {
    return within.getByRole("button", { name, exact: true });
  }

  region(name: string): Locator {
    return this.page.getByRole("region", { name, exact: true });
  }

  row(text: string | RegExp): Locator {
    return this.page.getByRole("row").filter({ hasText: text });
  }

  get dialog(): Locator {
    return this.page.getByRole("dialog");
  }

  /** Presses a button of the dialog, and waits until that has closed. */
  async confirm(verb: string): Promise<void> {
    await this.button(verb, this.dialog).click();
    await this.dialog.waitFor({ state: "detached" });
  }

  async sees(text: string | RegExp, within: Page | Locator = this.page): Promise<void> {
    await within.getByText(text).first().waitFor();
  }

  /** The texts of the cells in the page's table, by row. */
  cells(): Promise<string[][]> {
    const texts = (rows: Element[]) =>
      rows.map((row) => [...row.querySelectorAll("td:not(.filler)")].map((cell) => cell.textContent.trim()));
    return this.page.locator("main tbody tr").evaluateAll(texts);
  }

  /** Replaces the text of the editor. */
  async write(sql: string): Promise<void> {
    await this.page.getByRole("textbox", { name: "SQL" }).focus();
    await this.page.keyboard.press("Control+a");
    await this.page.keyboard.press("Delete");
    await this.page.keyboard.insertText(sql);
  }

  /** Runs a text in the editor, and waits for its outcome. */
  async run(sql: string): Promise<void> {
    await this.open("sql");
    await this.write(sql);
    await this.page.keyboard.press("Control+Enter");
    await this.settle();
  }

  async download(format: string): Promise<string> {
    const [file] = await Promise.all([this.page.waitForEvent("download"), this.button(`Download ${format}`).click()]);
    return readFileSync(await file.path(), "utf8");
  }
}
