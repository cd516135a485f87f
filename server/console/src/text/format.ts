// Formats figures, sizes and times for people. The values of results never pass through here.

/** Stands for a figure that is not known. */
export const UNKNOWN = "–";

type Figure = number | null | undefined;

const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const COMPACT = new Intl.NumberFormat("en", { maximumSignificantDigits: 3, notation: "compact" });

export function count(value: Figure): string {
  return value == null ? UNKNOWN : WHOLE.format(value);
}

/** Three digits, as in 0.25, 17.5 or 12.3K. */
export function compact(value: Figure): string {
  return value == null ? UNKNOWN : COMPACT.format(value);
}

export function counted(value: number, noun: string, plural = `${noun}s`): string {
  return `${count(value)} ${value === 1 ? noun : plural}`;
}

export function bytes(value: Figure): string {
  if (value == null) return UNKNOWN;
  const units = ["B", "kB", "MB", "GB", "TB", "PB"];
  const power = Math.min(Math.floor(Math.log10(Math.max(value, 1)) / 3), units.length - 1);
  return `${SHORT.format(value / 1_000 ** power)} ${units[power]}`;
}

export function duration(ms: Figure): string {
  if (ms == null) return UNKNOWN;
  if (ms < 1_000) return `${SHORT.format(Math.round(ms * 100) / 100)} ms`;
  return ms < 60_000 ? `${SHORT.format(Math.round(ms / 100) / 10)} s` : age(ms);
}

/** A span in its largest whole unit. */
export function age(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1_000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7_200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.floor(seconds / 3_600)} h` : `${Math.floor(seconds / 86_400)} days`;
}

/** The date and time in the browser's zone, as in 2026-01-31 12:00:00. */
export function dateTime(ms: number): string {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return local.toISOString().slice(0, 19).replace("T", " ");
}

/** The date and time in UTC, as the nodes' logs have them, with that zone. */
export function utcDateTime(ms: number): string {
  return `${new Date(ms).toISOString().slice(0, 19).replace("T", " ")} UTC`;
}

/** Capitalizes a message of the server and ends it. One that begins with a node, such as n1, keeps its case. */
export function sentence(text: string): string {
  const begun = /^[a-z]+\b/.test(text) ? text.charAt(0).toUpperCase() + text.slice(1) : text;
  return /[.!?]$/.test(begun) ? begun : `${begun}.`;
}

export function nodeName(node: number | null): string {
  return node === null ? "this node" : `n${node}`;
}

/** The name of a table without the schema `public`. */
export function tableName(table: { schema: string; name: string }): string {
  return table.schema === "public" ? table.name : `${table.schema}.${table.name}`;
}
