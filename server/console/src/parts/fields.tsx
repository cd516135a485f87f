// Labelled controls of forms and toolbars.

import type { InputHTMLAttributes } from "preact";
import { useId } from "preact/hooks";
import type { Polled } from "../state/poll";
import { Icon } from "./Icon";

interface ControlProps<T> {
  label: string;
  value: T;
  onChange: (value: T) => void;
}

type InputProps = Pick<InputHTMLAttributes, "required" | "placeholder" | "autocomplete" | "autofocus">;

export function Field({
  label,
  value,
  onChange,
  hint,
  type,
  ...input
}: ControlProps<string> & InputProps & { hint?: string; type?: "password" }) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <input
        id={id}
        value={value}
        spellcheck={false}
        autocapitalize="off"
        aria-describedby={hint && `${id}-hint`}
        onInput={(event) => onChange(event.currentTarget.value)}
        {...(type ? { type, ...input } : input)}
      />
      {hint && (
        <p id={`${id}-hint`} class="note">
          {hint}
        </p>
      )}
    </div>
  );
}

type ChoiceProps = ControlProps<string> & { choices: (readonly [value: string, title: string])[]; isInline?: boolean };

export function Choice({ label, value, onChange, choices, isInline }: ChoiceProps) {
  const id = useId();
  return (
    <div class={isInline ? "field inline" : "field"}>
      <label for={id}>{label}</label>
      <select id={id} value={value} onChange={(event) => onChange(event.currentTarget.value)}>
        {choices.map(([choice, title]) => (
          <option key={choice} value={choice}>
            {title}
          </option>
        ))}
      </select>
    </div>
  );
}

export function Checkbox({ label, value, onChange }: ControlProps<boolean>) {
  return (
    <label class="checkbox">
      <input type="checkbox" checked={value} onChange={(event) => onChange(event.currentTarget.checked)} />
      {label}
    </label>
  );
}

export function Filter({ label, value, onChange }: ControlProps<string>) {
  return (
    <input
      type="search"
      aria-label={label}
      placeholder={label}
      value={value}
      onInput={(event) => onChange(event.currentTarget.value)}
    />
  );
}

export function RefreshButton({ of }: { of: Polled<unknown>[] }) {
  const isLoading = of.some((one) => one.isLoading);
  return (
    <button type="button" aria-busy={isLoading} onClick={() => of.forEach((one) => one.reload())}>
      {isLoading ? <span class="spinner" /> : <Icon name="refresh" />} Refresh
    </button>
  );
}
