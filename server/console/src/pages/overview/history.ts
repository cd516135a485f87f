// Loads the samples of all nodes, and combines them into the series of the charts.

import { get } from "../../api/client";
import { FIGURES, type Figure, type History, type NodeHistory, type Samples } from "../../api/types";

/** The shortest axis, in samples. */
const SAMPLES_MIN = 15;

/** The samples of `node` from an earlier response, on the axis `times`. */
function realigned(node: NodeHistory, from: number[], times: number[]): NodeHistory {
  const indexes = new Map(from.map((time, index) => [time, index]));
  const moved = FIGURES.map((figure) => [figure, times.map((time) => node[figure][indexes.get(time) ?? -1] ?? null)]);
  return { ...node, ...Object.fromEntries(moved) };
}

/** A node that no longer answers keeps the samples that the console has seen. The axis begins at the first sample. */
export async function loadHistory(seconds: number, signal: AbortSignal, previous?: History): Promise<History> {
  const history = await get<History>(`/history?seconds=${seconds}`, { signal });
  const kept = previous?.nodes.filter(({ node }) => history.missing.includes(node)) ?? [];
  const nodes = [...history.nodes, ...kept.map((node) => realigned(node, previous?.times ?? [], history.times))];
  const first = history.times.findIndex((_, at) => nodes.some((node) => node.memory_bytes[at] != null));
  const times = history.times.slice(Math.max(0, Math.min(first, history.times.length - SAMPLES_MIN)));
  nodes.sort((one, other) => one.node - other.node);
  return { ...history, times, nodes: nodes.map((node) => realigned(node, history.times, times)) };
}

function combined(history: History, figure: Figure, combine: (values: number[]) => number): Samples {
  return history.times.map((_, at) => {
    const values = history.nodes.flatMap((node) => node[figure][at] ?? []);
    return values.length ? combine(values) : null;
  });
}

export function total(history: History, figure: Figure): Samples {
  return combined(history, figure, (values) => values.reduce((sum, value) => sum + value));
}

export function highest(history: History, figure: Figure): Samples {
  return combined(history, figure, (values) => Math.max(...values));
}

/** The newest sample may still be on its way. */
export function latest(samples: Samples): number | null {
  return samples.at(-1) ?? samples.at(-2) ?? null;
}
