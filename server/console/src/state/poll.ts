// Loads data for a component, and optionally repeats that. A hidden tab sends nothing.
//
// A failure keeps the last data with its time, so that a page can show what it knows and how old that is.

import { useEffect, useMemo, useState } from "preact/hooks";
import { type ApiError, asApiError } from "../api/client";

/** How many results outlive their component. */
const REMEMBERED_MAX = 30;
/** The pause after a slow load is this multiple of its time, up to `SLOWDOWN_MAX` times the interval. */
const IDLE_FACTOR = 50;
const SLOWDOWN_MAX = 4;
const RETRY_MS = 3_000;
/** No answer, too many requests, and no majority. */
const PASSING_CODES = ["08006", "53300", "57P03"];

export interface Snapshot<T> {
  data?: T;
  /** When `data` has arrived, by the browser's clock. */
  at?: number;
  /** The failure of the last load. */
  error?: ApiError;
}

export interface Polled<T> extends Snapshot<T> {
  /** The first load since the mount or since `reload` is under way, so `data` may be from an earlier visit. */
  isLoading: boolean;
  reload: () => void;
}

export interface PollOptions<T> {
  /** The pause between loads. Without it, a load is repeated only while the node or the majority is missing. */
  everyMs?: number | ((data: T | undefined) => number);
  /** The pause does not grow after a slow load. */
  isSteady?: boolean;
  /** A change of this value loads at once, and keeps the data until then. */
  reloadOn?: string;
}

const remembered = new Map<string, Snapshot<unknown>>();

function remember(key: string, snapshot: Snapshot<unknown>): void {
  remembered.delete(key);
  remembered.set(key, snapshot);
  for (const oldest of [...remembered.keys()].slice(0, -REMEMBERED_MAX)) remembered.delete(oldest);
}

export function forgetPolled(): void {
  remembered.clear();
}

function pauseMs<T>({ data, error }: Snapshot<T>, tookMs: number, options: PollOptions<T>): number | null {
  const everyMs = typeof options.everyMs === "function" ? options.everyMs(data) : options.everyMs;
  if (error && PASSING_CODES.includes(error.body.code)) return Math.min(everyMs ?? RETRY_MS, RETRY_MS);
  if (everyMs === undefined || error?.body.code === "42501") return null;
  return options.isSteady ? everyMs : Math.min(Math.max(everyMs, tookMs * IDLE_FACTOR), everyMs * SLOWDOWN_MAX);
}

/** Resolves after `ms`, once the tab is visible; never after an abort. */
function pause(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const wake = () => {
      if (signal.aborted) return;
      if (document.hidden) document.addEventListener("visibilitychange", wake, { once: true, signal });
      else resolve();
    };
    setTimeout(wake, ms);
  });
}

/** `key` lists everything that `load` depends on; null loads nothing. Leaving the page aborts the load. */
export function usePoll<T>(
  key: unknown[] | null,
  load: (signal: AbortSignal, previous: T | undefined) => Promise<T>,
  options: PollOptions<T> = {},
): Polled<T> {
  const name = JSON.stringify(key);
  const held = useMemo(() => ({ snapshot: (remembered.get(name) ?? {}) as Snapshot<T> }), [name]);
  const [round, setRound] = useState(0);
  const [loaded, setLoaded] = useState<{ name: string; round: number }>();
  useEffect(() => {
    if (!key) return;
    const controller = new AbortController();
    const { signal } = controller;
    void (async () => {
      for (;;) {
        const began = performance.now();
        const snapshot: Snapshot<T> = await load(signal, held.snapshot.data).then(
          (data) => ({ data, at: Date.now() }),
          (error) => ({ ...held.snapshot, error: asApiError(error) }),
        );
        if (signal.aborted) return;
        if (!snapshot.error) remember(name, snapshot);
        held.snapshot = snapshot;
        setLoaded({ name, round });
        const ms = pauseMs(snapshot, performance.now() - began, options);
        if (ms === null) return;
        await pause(ms, signal);
      }
    })();
    return () => controller.abort();
  }, [name, round, options.reloadOn]);
  const isLoading = key !== null && (loaded?.name !== name || loaded.round !== round);
  return { ...held.snapshot, isLoading, reload: () => setRound((last) => last + 1) };
}
