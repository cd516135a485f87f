// What a page shows in place of its data, or above it: the loading, empty, denied, failed and stale states.

import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { ApiError } from "../api/client";
import type { ErrorBody } from "../api/types";
import { useCluster, useSession } from "../state/context";
import type { Polled } from "../state/poll";
import { age, dateTime, sentence } from "../text/format";
import { Icon, type IconName } from "./Icon";
import type { Tone } from "./layout";

/** The time since `at`, which it keeps current. */
export function Age({ at }: { at: number }) {
  const [, setTick] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => document.hidden || setTick((tick) => tick + 1), 1_000);
    return () => clearInterval(timer);
  }, []);
  return (
    <time dateTime={new Date(at).toISOString()} title={dateTime(at)}>
      {age(Date.now() - at)}
    </time>
  );
}

export function Loading({ text = "Loading…" }: { text?: string }) {
  return (
    <div class="state" role="status" aria-busy="true">
      <span class="spinner" />
      <p>{text}</p>
    </div>
  );
}

export function Empty(props: { title: string; icon?: IconName; children?: ComponentChildren }) {
  return (
    <div class="state">
      <Icon name={props.icon ?? "empty"} />
      <p class="state-title">{props.title}</p>
      {props.children && <div>{props.children}</div>}
    </div>
  );
}

export function Notice({ tone, children }: { tone: Exclude<Tone, "neutral">; children: ComponentChildren }) {
  return (
    <div class={`notice ${tone}`}>
      <Icon name={tone} />
      <div>{children}</div>
    </div>
  );
}

export function ErrorNotice({ error, children }: { error: ErrorBody; children?: ComponentChildren }) {
  return (
    <Notice tone="critical">
      <p role="alert">
        <strong>{sentence(error.message)}</strong> {error.code && <code class="sqlstate">{error.code}</code>}
      </p>
      {[error.detail, error.hint, error.context].map((line) => line && <p key={line}>{line}</p>)}
      {children}
    </Notice>
  );
}

/** Stands for a view that needs `pg_monitor`. */
export function NeedsMonitor({ what }: { what: string }) {
  const { role } = useSession();
  return (
    <div class="card">
      <Empty icon="lock" title={`This role cannot see ${what}`}>
        <p>
          A superuser can allow it with <code>GRANT pg_monitor TO {role}</code>.
        </p>
        <p>
          The <a href="#/data">data</a> and the <a href="#/sql">SQL editor</a> work with the rights that the role has.
        </p>
      </Empty>
    </div>
  );
}

/** Names a failure that passes by itself. */
function outage({ status, body }: ApiError): string | null {
  if (status === 0) return "The node does not answer";
  return body.code === "57P03" ? "The cluster cannot answer at the moment" : null;
}

function Failure({ error, retry }: { error: ApiError; retry: () => void }) {
  const hasBanner = useCluster().data?.has_majority === false;
  const isExplained = error.status === 0 || (outage(error) !== null && hasBanner);
  const title = outage(error) ?? (error.body.code === "42501" ? "This role lacks a right" : "This cannot be shown");
  return (
    <Empty icon={error.body.code === "42501" ? "lock" : "warning"} title={title}>
      {!isExplained && <p role="alert">{sentence(error.message)}</p>}
      {!isExplained && error.body.hint && <p>{error.body.hint}</p>}
      {outage(error) && <p role="alert">This view loads as soon as it can.</p>}
      <button type="button" onClick={retry}>
        Try again
      </button>
    </Empty>
  );
}

/** Says that the data of a view is from before its last failure. */
export function Staleness({ of: { error, at } }: { of: Polled<unknown> }) {
  if (!error || at === undefined) return null;
  return (
    <p class="stale">
      <Icon name="warning" />
      <span>
        {sentence(outage(error) ?? error.message)} This is <Age at={at} /> old.
      </span>
    </p>
  );
}

/** Renders `children` with the data, or the state that stands for it. */
export function Loaded<T>({ from, children }: { from: Polled<T>; children: (data: T) => ComponentChildren }) {
  if (from.data === undefined) return from.error ? <Failure error={from.error} retry={from.reload} /> : <Loading />;
  return (
    <>
      <Staleness of={from} />
      {children(from.data)}
    </>
  );
}
