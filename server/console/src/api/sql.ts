// Runs the console's own statements. Each is marked and has a time limit. It is prepared, so
// the node refuses a text that holds a second statement.

import { ApiError, post } from "./client";
import type { SqlAnswer, SqlResult, Value } from "./types";

/** Marks the console's statements in lists. It follows the first word, since a node drops a comment before that. */
export const MARK = "/* console */";
/** The editor takes a fourth request. That leaves two of the browser's six connections for the other routes. */
const RUNNING_MAX = 3;
const TIMEOUT_MS_DEFAULT = 10_000;
/** What a request may take beyond its statement, such as the wait for an election. */
const MARGIN_MS = 10_000;

export interface QueryOptions {
  database?: string;
  parameters?: Value[];
  rowsMax?: number;
  timeoutMs?: number;
  signal?: AbortSignal;
}

let running = 0;
const waiting: (() => void)[] = [];

async function inTurn<T>(work: () => Promise<T>): Promise<T> {
  if (running < RUNNING_MAX) running += 1;
  else await new Promise<void>((resolve) => waiting.push(resolve));
  try {
    return await work();
  } finally {
    const next = waiting.shift();
    if (next) next();
    else running -= 1;
  }
}

/** The result of one statement. Throws its error. */
export async function execute(sql: string, options: QueryOptions = {}): Promise<SqlResult> {
  const { database, parameters = [], rowsMax, timeoutMs = TIMEOUT_MS_DEFAULT, signal } = options;
  const marked = sql.replace(/^\w+/, `$& ${MARK}`);
  const body = { sql: marked, database, parameters, rows_max: rowsMax, timeout_ms: timeoutMs };
  const answer = await inTurn(() => post<SqlAnswer>("/sql", body, { signal, waitMs: timeoutMs + MARGIN_MS }));
  if (answer.error) throw new ApiError(200, answer.error);
  const [result] = answer.results;
  if (!result) throw new Error("the statement has no result");
  return result;
}

/** The rows of a query as objects. The fields of `Row` are its columns, with text or null as values. */
export async function select<Row>(sql: string, options: QueryOptions = {}): Promise<Row[]> {
  const { columns, rows } = await execute(sql, options);
  return rows.map((row) => Object.fromEntries((columns ?? []).map(({ name }, at) => [name, row[at]])) as Row);
}
