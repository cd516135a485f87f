// The frames that all pages share: headings, cards, tabs, figures, badges and bars.

import type { ComponentChildren } from "preact";
import { hrefWith, useRoute } from "../state/route";

export type Tone = "ok" | "warning" | "critical" | "info" | "neutral";

export function PageHeading({ title, children }: { title: ComponentChildren; children?: ComponentChildren }) {
  return (
    <div class="page-heading">
      <h1>{title}</h1>
      <div class="actions">{children}</div>
    </div>
  );
}

interface CardProps {
  title: string;
  note?: ComponentChildren;
  actions?: ComponentChildren;
  children: ComponentChildren;
}

export function Card({ title, note, actions, children }: CardProps) {
  return (
    <section class="card" aria-label={title}>
      <div class="card-heading">
        <div>
          <h2>{title}</h2>
          {note && <p class="note">{note}</p>}
        </div>
        {actions && <div class="actions">{actions}</div>}
      </div>
      {children}
    </section>
  );
}

/** The key of `tabs` that the address names; by default the first. */
export function useTab<Key extends string>(tabs: Record<Key, string>): Key {
  const keys = Object.keys(tabs) as [Key, ...Key[]];
  const named = useRoute().query.get("tab");
  return keys.find((key) => key === named) ?? keys[0];
}

/** Links to the views of a page. */
export function Tabs({ tabs }: { tabs: Record<string, string> }) {
  const current = useTab(tabs);
  return (
    <nav class="tabs" aria-label="Views">
      {Object.entries(tabs).map(([tab, title]) => (
        <a key={tab} href={hrefWith({ tab })} aria-current={tab === current && "page"}>
          {title}
        </a>
      ))}
    </nav>
  );
}

interface SegmentsProps<T> {
  label: string;
  choices: (readonly [T, string])[];
  value: T;
  onChange: (value: T) => void;
}

/** A row of buttons of which one is pressed. */
export function Segments<T>({ label, choices, value, onChange }: SegmentsProps<T>) {
  return (
    <div class="segments" role="group" aria-label={label}>
      {choices.map(([choice, title]) => (
        <button key={title} type="button" aria-pressed={choice === value} onClick={() => onChange(choice)}>
          {title}
        </button>
      ))}
    </div>
  );
}

export function Tile(props: { label: string; note?: ComponentChildren; children: ComponentChildren }) {
  return (
    <div class="tile">
      <dt>{props.label}</dt>
      <dd class="figure">{props.children}</dd>
      {props.note && <dd class="note">{props.note}</dd>}
    </div>
  );
}

export function Badge({ tone, children }: { tone: Tone; children: ComponentChildren }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

/** Repeats the figure beside it as a length. */
export function Bar({ share, tone = "info" }: { share: number; tone?: Tone }) {
  return (
    <span class={`bar ${tone}`} aria-hidden="true">
      <span style={{ width: `${Math.min(share || 0, 1) * 100}%` }} />
    </span>
  );
}
