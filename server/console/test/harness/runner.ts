// Runs tests one after the other, and counts them.

import { setTimeout as delay } from "node:timers/promises";

/** Generous, since a debug binary on a busy machine is slow. A passing test does not wait for it. */
export const WAIT_MS = 30_000;
const TEST_MS_MAX = 240_000;

export const tally = { passed: 0, failed: 0 };

/** Runs `body`, and returns whether it has passed. */
export async function record(name: string, body: () => Promise<void>): Promise<boolean> {
  const began = Date.now();
  const overdue = delay(TEST_MS_MAX, undefined, { ref: false }).then(() => Promise.reject(new Error("too slow")));
  try {
    await Promise.race([body(), overdue]);
    console.log(`ok    ${name} (${((Date.now() - began) / 1_000).toFixed(1)} s)`);
    tally.passed += 1;
    return true;
  } catch (error) {
    console.log(`FAIL  ${name}\n${(error instanceof Error ? error.stack : String(error))?.replace(/^/gm, "      ")}`);
    tally.failed += 1;
    return false;
  }
}

/** Waits until `holds` returns true. An exception counts as false. */
export async function eventually(what: string, holds: () => Promise<boolean>, waitMs = WAIT_MS): Promise<void> {
  let cause: unknown;
  for (const end = Date.now() + waitMs; Date.now() < end; await delay(100)) {
    try {
      if (await holds()) return;
    } catch (error) {
      cause = error;
    }
  }
  throw new Error(`after ${waitMs} ms it is not true that ${what}`, { cause });
}
