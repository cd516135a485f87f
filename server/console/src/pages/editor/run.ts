// Runs the editor's statements. A run outlives its page, so that the other pages can watch it; a logout ends it.

import { asApiError, post } from "../../api/client";
import type { SqlAnswer } from "../../api/types";
import { login } from "../../state/login";
import { Store } from "../../state/store";

export type Run =
  | { state: "none" }
  | { state: "running"; began: number; controller: AbortController }
  | { state: "cancelled" }
  | { state: "done"; began: number; answer: SqlAnswer; /** The offset of the error in the editor. */ errorAt?: number };

export const run = new Store<Run>({ state: "none" });

export interface Submission {
  sql: string;
  /** The offset of `sql` in the editor. */
  from: number;
  database: string;
  rowsMax: number;
}

/** Converts a position in characters from 1 to an offset in UTF-16 units. */
function offsetOf(sql: string, position: number): number {
  return [...sql].slice(0, position - 1).join("").length;
}

function failed(failure: unknown): SqlAnswer {
  const { status, body } = asApiError(failure);
  const error = status === 0 ? { ...body, hint: "A statement that writes may have committed." } : body;
  return { results: [], notices: [], error, is_rolled_back: false, duration_ms: 0 };
}

export async function startRun({ sql, from, database, rowsMax }: Submission): Promise<void> {
  if (run.value.state === "running") return;
  const [controller, began] = [new AbortController(), Date.now()];
  run.set({ state: "running", began, controller });
  const body = { sql, database, rows_max: rowsMax };
  const answer = await post<SqlAnswer>("/sql", body, { signal: controller.signal, waitMs: null }).catch(failed);
  if (controller.signal.aborted) return;
  const position = answer.error?.position;
  run.set({ state: "done", began, answer, errorAt: position ? from + offsetOf(sql, position) : undefined });
}

/** Closes the request, upon which the node cancels the statement. */
export function cancelRun(): void {
  if (run.value.state !== "running") return;
  run.value.controller.abort();
  run.set({ state: "cancelled" });
}

login.subscribe(() => {
  if (login.value.state === "in") return;
  cancelRun();
  run.set({ state: "none" });
});
