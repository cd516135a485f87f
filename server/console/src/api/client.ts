// Sends requests to the API of the node that serves the page, and keeps the token. No other file calls `fetch`.

import type { ErrorBody } from "./types";

const TOKEN_KEY = "pontoon.token";
/** Longer than the time for which a node waits for an election. */
const WAIT_MS_DEFAULT = 20_000;

/** A failed request or statement. `status` is 0 if the node has not answered, and 200 for a statement. */
export class ApiError extends Error {
  constructor(
    readonly status: number,
    readonly body: ErrorBody,
  ) {
    super(body.message);
  }
}

export function asApiError(error: unknown): ApiError {
  if (error instanceof ApiError) return error;
  return new ApiError(200, { code: "", message: error instanceof Error ? error.message : String(error) });
}

/** The token is in localStorage, which other ports of the host cannot read, unlike a cookie. */
export const token = {
  key: TOKEN_KEY,
  read: () => localStorage.getItem(TOKEN_KEY),
  write: (value: string) => localStorage.setItem(TOKEN_KEY, value),
  remove: () => localStorage.removeItem(TOKEN_KEY),
};

/** Dispatches `refused` when the node no longer accepts the token. */
export const tokenEvents = new EventTarget();

export interface RequestOptions {
  signal?: AbortSignal;
  /** How long the node may take; null for no limit. */
  waitMs?: number | null;
}

async function send<T>(path: string, body: object | null, options: RequestOptions): Promise<T> {
  const { signal, waitMs = WAIT_MS_DEFAULT } = options;
  const signals = [signal, waitMs === null ? undefined : AbortSignal.timeout(waitMs)];
  const bearer = path === "/login" ? null : token.read();
  let response: Response;
  let text: string;
  try {
    response = await fetch(`/api/v1${path}`, {
      method: body ? "POST" : "GET",
      headers: {
        ...(bearer && { Authorization: `Bearer ${bearer}` }),
        ...(body && { "Content-Type": "application/json" }),
      },
      body: body && JSON.stringify(body),
      signal: AbortSignal.any(signals.filter((one) => one !== undefined)),
    });
    text = await response.text();
  } catch {
    signal?.throwIfAborted();
    throw new ApiError(0, { code: "08006", message: "the node does not answer" });
  }
  if (response.ok) return JSON.parse(text) as T;
  if (response.status === 401 && bearer && bearer === token.read()) tokenEvents.dispatchEvent(new Event("refused"));
  throw new ApiError(response.status, errorBody(response, text));
}

/** A proxy or a full listener may answer with a body that is not the API's. */
function errorBody(response: Response, text: string): ErrorBody {
  const unknown = { code: "", message: `the node has answered with status ${response.status}` };
  try {
    return (JSON.parse(text) as { error?: ErrorBody }).error ?? unknown;
  } catch {
    return unknown;
  }
}

export function get<T>(path: string, options: RequestOptions = {}): Promise<T> {
  return send(path, null, options);
}

export function post<T>(path: string, body: object = {}, options: RequestOptions = {}): Promise<T> {
  return send(path, body, options);
}
