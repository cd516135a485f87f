// A statement, command or value in full, with a button that copies it.

import { useState } from "preact/hooks";
import { Icon } from "./Icon";

export function Code({ text, label }: { text: string; label: string }) {
  const [outcome, setOutcome] = useState("Copy");
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      setOutcome("Copied");
    } catch {
      setOutcome("Select it to copy");
    }
  };
  return (
    <div class="code">
      <pre tabIndex={0} role="group" aria-label={label}>
        {text}
      </pre>
      <button type="button" class="small" aria-live="polite" onClick={copy}>
        <Icon name="copy" /> {outcome}
      </button>
    </div>
  );
}
