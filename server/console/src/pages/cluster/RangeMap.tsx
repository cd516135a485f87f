// The picture of the cluster: a column for each range in key order, a row for each node, and the load above them.
//
// All cells of one kind are a single path, so the size of the document does not depend on the number of ranges.

import { useMemo, useRef, useState } from "preact/hooks";
import type { ClusterNode, KeyRange } from "../../api/types";
import { useWidth } from "../../state/width";
import { bytes, counted, nodeName } from "../../text/format";
import { KeySpan, RangeState, tablesText } from "./RangeTable";

const LABEL_WIDTH = 44;
const LOAD_HEIGHT = 44;
const ROW_HEIGHT = 28;
const ROW_GAP = 4;
/** From this width a column has room for the number of its range. */
const NUMBERED_WIDTH = 30;

const KINDS = {
  load: "load",
  leader: "leader",
  follower: "follower",
  learner: "catching up",
  stranded: "no majority",
  lost: "on a silent node",
};

type Kind = keyof typeof KINDS;

function replicaKind(range: KeyRange, { node, state }: ClusterNode): Kind | null {
  if (!range.voters.includes(node) && !range.learners.includes(node)) return null;
  if (state === "silent") return "lost";
  if (!range.is_available) return "stranded";
  if (range.learners.includes(node)) return "learner";
  return range.leader === node ? "leader" : "follower";
}

function box(x: number, y: number, width: number, height: number): string {
  const r = width > 12 && height > 8 ? 4 : 0;
  if (r === 0) return `M${x} ${y}h${width}v${height}h${-width}z`;
  const [w, h] = [width - 2 * r, height - 2 * r];
  const corner = (dx: number, dy: number) => `a${r} ${r} 0 0 1 ${dx * r} ${dy * r}`;
  return `M${x + r} ${y}h${w}${corner(1, 1)}v${h}${corner(-1, 1)}h${-w}${corner(-1, -1)}v${-h}${corner(1, -1)}z`;
}

function rowTop(row: number): number {
  return LOAD_HEIGHT + 2 * ROW_GAP + row * (ROW_HEIGHT + ROW_GAP);
}

function paths(nodes: ClusterNode[], ranges: KeyRange[], step: number): Map<Kind, string> {
  const all = new Map<Kind, string>();
  const add = (kind: Kind | null, path: string) => kind && all.set(kind, (all.get(kind) ?? "") + path);
  const width = step - (step > 16 ? 4 : step > 4 ? 1 : 0);
  const peak = Math.max(1, ...ranges.map((range) => range.requests_per_second ?? 0));
  ranges.forEach((range, column) => {
    const x = LABEL_WIDTH + column * step;
    const height = Math.max(1, ((range.requests_per_second ?? 0) / peak) * LOAD_HEIGHT);
    add("load", box(x, LOAD_HEIGHT - height, Math.max(width, 2), height));
    nodes.forEach((node, row) => add(replicaKind(range, node), box(x, rowTop(row), width, ROW_HEIGHT)));
  });
  return all;
}

function hottest(ranges: KeyRange[]): number {
  const loads = ranges.map((range) => range.requests_per_second ?? 0);
  return loads.indexOf(Math.max(...loads));
}

function RangeFacts({ range }: { range: KeyRange }) {
  return (
    <p class="range-facts">
      <strong>Range {range.range}</strong> <KeySpan range={range} /> <RangeState range={range} />
      <span class="note">
        {[
          tablesText(range),
          range.bytes !== null && bytes(range.bytes),
          range.requests_per_second !== null && `${counted(range.requests_per_second, "request")} a second`,
          range.leader !== null && `led by ${nodeName(range.leader)}`,
        ]
          .filter(Boolean)
          .join(" · ")}
      </span>
    </p>
  );
}

export function RangeMap({ nodes, ranges }: { nodes: ClusterNode[]; ranges: KeyRange[] }) {
  const frame = useRef<HTMLDivElement>(null);
  const width = useWidth(frame);
  const [chosenRange, setChosenRange] = useState<number>();
  const step = Math.max(0, width - LABEL_WIDTH) / Math.max(1, ranges.length);
  const drawn = useMemo(() => paths(nodes, ranges, step), [nodes, ranges, step]);
  const found = ranges.findIndex(({ range }) => range === chosenRange);
  const column = found >= 0 ? found : hottest(ranges);
  const chosen = ranges[column];
  const choose = (at: number) => setChosenRange(ranges[Math.max(0, Math.min(at, ranges.length - 1))]?.range);
  const point = (event: PointerEvent) =>
    choose(Math.floor((event.clientX - (frame.current?.getBoundingClientRect().left ?? 0) - LABEL_WIDTH) / step));
  const press = (event: KeyboardEvent) => {
    const moves = { ArrowLeft: -1, ArrowRight: 1, PageUp: 20, PageDown: -20, Home: -Infinity, End: Infinity };
    if (!(event.key in moves)) return;
    event.preventDefault();
    choose(column + moves[event.key as keyof typeof moves]);
  };
  const bottom = rowTop(nodes.length);
  const isNumbered = step >= NUMBERED_WIDTH;
  return (
    <div class="range-map">
      <div
        ref={frame}
        role="slider"
        tabIndex={0}
        aria-label="Range in the picture of replicas"
        aria-valuemin={1}
        aria-valuemax={ranges.length}
        aria-valuenow={column + 1}
        aria-valuetext={chosen && `range ${chosen.range}, from ${chosen.start}`}
        onPointerMove={point}
        onPointerDown={point}
        onKeyDown={press}
      >
        <svg width="100%" height={bottom + (isNumbered ? 18 : 0)} aria-hidden="true">
          <text y={LOAD_HEIGHT - 2}>load</text>
          {nodes.map(({ node }, row) => (
            <text class="row-name" y={rowTop(row) + 19}>
              {nodeName(node)}
            </text>
          ))}
          {[...drawn].map(([kind, path]) => (
            <path key={kind} class={kind} d={path} />
          ))}
          {chosen && ranges.length > 1 && (
            <rect
              class="chosen"
              x={LABEL_WIDTH + column * step - 2}
              width={step + (step > 16 ? 0 : 3)}
              y={-3}
              height={bottom + 2}
              rx={step > 16 ? 6 : 1}
            />
          )}

          {isNumbered &&
            ranges.map(({ range }, at) => (
              <text x={LABEL_WIDTH + (at + 0.5) * step - 2} y={bottom + 13} text-anchor="middle">
                {range}
              </text>
            ))}
        </svg>
      </div>
      <ul class="legend">
        {(Object.keys(KINDS) as Kind[])
          .filter((kind) => drawn.has(kind))
          .map((kind) => (
            <li key={kind}>
              <span class={`swatch ${kind}`} /> {KINDS[kind]}
            </li>
          ))}
      </ul>
      {chosen && <RangeFacts range={chosen} />}
    </div>
  );
}
