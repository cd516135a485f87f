// Chooses an earlier time. The node resolves it once, so that all pages of rows and their changes share that time.

import { useEffect, useState } from "preact/hooks";
import { type ApiError, asApiError } from "../../api/client";
import { execute } from "../../api/sql";
import { ErrorNotice } from "../../parts/states";
import { hrefWith, navigate } from "../../state/route";

const PRESETS = [
  ["1 min ago", "-1 minute"],
  ["10 min ago", "-10 minutes"],
  ["1 hour ago", "-1 hour"],
] as const;

async function resolve(text: string): Promise<string | null> {
  if (text === "") return null;
  const time = text.startsWith("-") ? "now() + $1::interval" : "$1::timestamptz";
  const { rows } = await execute(`SELECT date_trunc('milliseconds', ${time})`, { parameters: [text] });
  return rows[0]?.[0] ?? null;
}

export function MomentForm({ label, moment }: { label: string; moment: string | null }) {
  const [text, setText] = useState(moment ?? "");
  const [error, setError] = useState<ApiError | null>(null);
  useEffect(() => setText(moment ?? ""), [moment]);
  const choose = async (chosen: string) => {
    try {
      navigate(hrefWith({ at: await resolve(chosen.trim()) }));
      setError(null);
    } catch (failure) {
      setError(asApiError(failure));
    }
  };
  const submit = (event: Event) => {
    event.preventDefault();
    void choose(text);
  };
  return (
    <form class="moment" onSubmit={submit}>
      <div class="actions">
        <label class="field inline">
          {label}
          <input
            value={text}
            placeholder="-5 minutes, or 2026-01-31 12:00+00"
            spellcheck={false}
            onInput={(event) => setText(event.currentTarget.value)}
          />
        </label>
        <button>Show</button>
        {PRESETS.map(([title, interval]) => (
          <button key={title} type="button" class="plain" onClick={() => choose(interval)}>
            {title}
          </button>
        ))}
        {moment !== null && (
          <button type="button" class="plain" onClick={() => choose("")}>
            Back to now
          </button>
        )}
      </div>
      {error && <ErrorNotice error={{ ...error.body, context: null }} />}
    </form>
  );
}
