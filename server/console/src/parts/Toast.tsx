// The short message that reports the outcome of an action, also to a screen reader.

import { Store, useStore } from "../state/store";
import { sentence } from "../text/format";
import { Icon } from "./Icon";

const SHOWN_MS = 6_000;

const toast = new Store<{ text: string; tone: "ok" | "critical" } | null>(null);

export function announce(text: string, tone: "ok" | "critical" = "ok"): void {
  const own = { text: sentence(text), tone };
  toast.set(own);
  setTimeout(() => toast.value === own && toast.set(null), SHOWN_MS);
}

export function ToastOutlet() {
  const shown = useStore(toast);
  return (
    <div role="status">
      {shown && (
        <p class={`toast ${shown.tone}`}>
          <Icon name={shown.tone} />
          {shown.text}
        </p>
      )}
    </div>
  );
}
