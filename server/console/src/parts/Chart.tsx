// A chart of lines or bars. uPlot draws it, and the legend states the values under the pointer, or else the last ones.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import type { Samples } from "../api/types";
import { useStore } from "../state/store";
import { theme } from "../state/theme";
import { useWidth } from "../state/width";
import { compact, dateTime } from "../text/format";

const COLOR_COUNT = 8;
const FONT = "11px Inter, system-ui, sans-serif";
const TIME_STEPS = [1, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800, 3_600, 7_200, 14_400, 21_600, 43_200];

export interface Series {
  name: string;
  values: Samples;
  /** The number of a colour of the theme. */
  color: number;
}

interface ChartProps {
  label: string;
  /** Ascending. For `time`, seconds since 1970; for `bars`, the indexes of `categories`. */
  x: number[];
  kind: "time" | "line" | "bars";
  categories?: string[];
  series: Series[];
  format: (value: number | null | undefined) => string;
  height: number;
}

function colorVariable(color: number): string {
  return `--series-${color % COLOR_COUNT}`;
}

function timeTick(seconds: number, stepSeconds: number): string {
  const text = dateTime(seconds * 1_000);
  if (stepSeconds >= 86_400) return text.slice(0, 10);
  return text.slice(11, stepSeconds < 60 ? 19 : 16);
}

/** The bars of several series stand side by side within their category. */
function barPaths(index: number, count: number): uPlot.Series.PathBuilder | undefined {
  const width = 0.7 / count;
  const x0 = { unit: 1, values: (plot: uPlot) => Array.from(plot.data[0], (x) => x - 0.35 + index * width) } as const;
  return uPlot.paths.bars?.({ disp: { x0, size: { unit: 1, values: () => [width] } } });
}

/** The area below a line. It is fainter where several overlap. */
function fading({ ctx, bbox }: uPlot, color: string, seriesCount: number): CanvasGradient {
  const gradient = ctx.createLinearGradient(0, bbox.top, 0, bbox.top + bbox.height);
  gradient.addColorStop(0, `${color}${seriesCount > 2 ? "1c" : "38"}`);
  gradient.addColorStop(1, `${color}00`);
  return gradient;
}

function xAxis({ kind, categories, x }: ChartProps): uPlot.Axis {
  if (kind === "line") return { values: (_, ticks) => ticks.map(String) };
  if (kind === "bars") {
    const incrs = [1, 2, 5, 10, 20, 50, 100, 200, 500];
    return { incrs, space: 84, values: (_, ticks) => ticks.map((tick) => categories?.[tick]?.slice(0, 14) ?? "") };
  }
  const isShort = (x.at(-1) ?? 0) - (x[0] ?? 0) <= 86_400;
  const values: uPlot.Axis.Values = (_, ticks, _axis, _space, step) => ticks.map((tick) => timeTick(tick, step));
  return { space: 76, values, ...(isShort && { incrs: TIME_STEPS }) };
}

function plotOptions(props: ChartProps, width: number, onCursor: (index: number | null) => void): uPlot.Options {
  const style = getComputedStyle(document.documentElement);
  const themed = (name: string) => style.getPropertyValue(name).trim();
  const axis = { stroke: themed("--muted"), font: FONT, ticks: { show: false } };
  const isBars = props.kind === "bars";
  const series = props.series.map(({ color }, index): uPlot.Series => {
    const stroke = themed(colorVariable(color));
    if (isBars) return { fill: stroke, width: 0, paths: barPaths(index, props.series.length), points: { show: false } };
    return {
      stroke,
      width: 1.75,
      fill: (plot) => fading(plot, stroke, props.series.length),
      points: { show: false, filter: lonePoints, size: 4 },
    };
  });
  return {
    width,
    height: props.height,
    padding: [8, 22, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, points: { show: !isBars && undefined } },
    scales: {
      x: { time: props.kind === "time", ...(isBars && { range: (_, min, max) => [min - 0.6, max + 0.6] }) },
      y: { range: (_, min, max) => [Math.min(0, min * 1.1), max > 0 ? max * 1.15 : 1] },
    },
    axes: [
      { ...axis, size: 26, grid: { show: false }, ...xAxis(props) },
      {
        ...axis,
        size: 58,
        // The axis of a chart of zeros ends at 1, and needs no ticks in between.
        space: (_, _axis, _min, max, height) => (max === 1 ? height * 0.6 : 22),
        grid: { stroke: themed("--line"), width: 1 },
        values: (_, ticks) => ticks.map((tick) => (tick === 0 ? "0" : props.format(tick))),
      },
    ],
    series: [{}, ...series],
    hooks: { setCursor: [(plot) => onCursor(plot.cursor.idx ?? null)] },
  };
}

/** The samples without a neighbour, which a line does not show. */
function lonePoints(plot: uPlot, series: number): number[] {
  const values = Array.from<number | null | undefined>(plot.data[series] ?? []);
  return [...values.keys()].filter((at) => values[at] != null && values[at - 1] == null && values[at + 1] == null);
}

export function Chart(props: ChartProps) {
  const { label, x, kind, categories, series, format, height } = props;
  const [frame, plot] = [useRef<HTMLDivElement>(null), useRef<uPlot | null>(null)];
  const [cursor, setCursor] = useState<number | null>(null);
  const width = useWidth(frame);
  const data: uPlot.AlignedData = [x, ...series.map(({ values }) => values)];
  const shape = JSON.stringify([useStore(theme), kind, categories, series.map(({ name, color }) => [name, color])]);
  useLayoutEffect(() => {
    if (!frame.current || width === 0) return;
    const created = new uPlot(plotOptions(props, width, setCursor), data, frame.current);
    plot.current = created;
    return () => created.destroy();
  }, [shape, width]);
  useLayoutEffect(() => plot.current?.setData(data), [x, series]);
  const at = cursor === null ? undefined : x[cursor];
  const position = at !== undefined && (kind === "time" ? dateTime(at * 1_000) : (categories?.[at] ?? compact(at)));
  // The newest sample of a node may still be on its way.
  const shown = (values: Samples) => (cursor === null ? (values.at(-1) ?? values.at(-2)) : values[cursor]);
  return (
    <div class="chart">
      <div ref={frame} class="plot" role="img" aria-label={label} style={{ height: `${height}px` }} />
      <ul class="legend">
        {series.map(({ name, values, color }) => (
          <li>
            <span class="swatch" style={{ background: `var(${colorVariable(color)})` }} />
            {name} {(cursor !== null || kind === "time") && <strong>{format(shown(values))}</strong>}
          </li>
        ))}
        {position && <li class="position">{position}</li>}
      </ul>
    </div>
  );
}
