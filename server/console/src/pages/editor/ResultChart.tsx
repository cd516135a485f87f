// A result as a chart: lines over a time or a number, and bars over any other column.

import { useMemo, useState } from "preact/hooks";
import type { SqlResult, Value } from "../../api/types";
import { Chart } from "../../parts/Chart";
import { Choice } from "../../parts/fields";
import { Empty } from "../../parts/states";
import { compact } from "../../text/format";
import { NUMBERS, TIMES } from "../../text/types";

const BARS_MAX = 200;
const SERIES_MAX = 8;
/** The choice of all columns of numbers. */
const ALL = "all";

function finite(value: number): number | null {
  return Number.isFinite(value) ? value : null;
}

function toNumber(value: Value | undefined): number | null {
  return value == null ? null : finite(Number(value));
}

/** A date or time without a zone counts as the browser's, in which the axis shows it. */
function toSeconds(value: Value | undefined): number | null {
  if (value == null) return null;
  const iso = value.includes(" ") ? value.replace(" ", "T").replace(/([+-]\d\d)$/, "$1:00") : `${value}T00:00`;
  return finite(Date.parse(iso) / 1_000);
}

function plotted({ columns, rows }: SqlResult, across: number, drawn: number[]) {
  const type = columns?.[across]?.type_oid ?? 0;
  const kind = TIMES.has(type) ? "time" : NUMBERS.has(type) ? "line" : "bars";
  const position = (row: Value[], at: number) =>
    kind === "bars" ? at : (kind === "time" ? toSeconds : toNumber)(row[across]);
  const points = (kind === "bars" ? rows.slice(0, BARS_MAX) : rows)
    .map((row, at) => ({ row, x: position(row, at) }))
    .filter((point): point is { row: Value[]; x: number } => point.x !== null)
    .sort((one, other) => one.x - other.x);
  return {
    kind,
    x: points.map(({ x }) => x),
    categories: kind === "bars" ? points.map(({ row }) => row[across] ?? "NULL") : undefined,
    series: drawn.map((column, color) => ({
      name: columns?.[column]?.name ?? "",
      values: points.map(({ row }) => toNumber(row[column])),
      color,
    })),
  } as const;
}

export function ResultChart({ result }: { result: SqlResult }) {
  const columns = (result.columns ?? []).map((column, at) => ({ ...column, at }));
  const [across, setAcross] = useState(0);
  const [chosen, setChosen] = useState(ALL);
  const numeric = columns.filter(({ type_oid, at }) => NUMBERS.has(type_oid) && at !== across);
  const single = numeric.filter(({ at }) => String(at) === chosen);
  const drawn = (single.length ? single : numeric.slice(0, SERIES_MAX)).map(({ at }) => at);
  const chart = useMemo(() => plotted(result, across, drawn), [result, across, chosen]);
  const choices = (listed: typeof columns) => listed.map(({ name, at }) => [String(at), name] as const);
  return (
    <>
      <div class="actions moment">
        <Choice
          label="Across"
          isInline
          value={String(across)}
          choices={choices(columns)}
          onChange={(at) => setAcross(Number(at))}
        />
        <Choice
          label="Values"
          isInline
          value={single.length ? chosen : ALL}
          choices={[[ALL, "all numbers"], ...choices(numeric)]}
          onChange={setChosen}
        />
        {chart.kind === "bars" && result.rows.length > BARS_MAX && <p class="note">The first {BARS_MAX} rows</p>}
      </div>
      {drawn.length === 0 || chart.x.length === 0 ? (
        <Empty title="There is nothing to draw">A chart needs rows, a column to go across, and one of numbers.</Empty>
      ) : (
        <Chart key={across} label="Chart of the result" {...chart} format={compact} height={320} />
      )}
    </>
  );
}
