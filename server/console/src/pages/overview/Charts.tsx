// The charts of the overview.

import { useMemo } from "preact/hooks";
import type { Figure, History } from "../../api/types";
import { Chart, type Series } from "../../parts/Chart";
import { Card } from "../../parts/layout";
import { Empty } from "../../parts/states";
import { bytes, compact, duration, nodeName } from "../../text/format";
import { highest } from "./history";

function chartsOf(history: History) {
  const byNode = (figure: Figure): Series[] =>
    history.nodes.map((node) => ({ name: nodeName(node.node), values: node[figure], color: node.node - 1 }));
  const latency: Series[] = [
    { name: "median", values: highest(history, "latency_p50_ms"), color: 3 },
    { name: "99th percentile", values: highest(history, "latency_p99_ms"), color: 4 },
  ];
  return [
    { title: "Statements", note: "a second", series: byNode("statements_per_second"), format: compact },
    { title: "Latency", note: "on the slowest node", series: latency, format: duration },
    { title: "Errors", note: "a second", series: byNode("errors_per_second"), format: compact },
    { title: "Sessions", note: "open", series: byNode("sessions"), format: compact },
    { title: "Memory", note: "of the process", series: byNode("memory_bytes"), format: bytes },
    { title: "Disk", note: "taken by the store", series: byNode("data_bytes"), format: bytes },
  ];
}

export function Charts({ history }: { history: History }) {
  const x = useMemo(() => history.times.map((ms) => ms / 1_000), [history]);
  const charts = useMemo(() => chartsOf(history), [history]);
  if (history.nodes.every((node) => node.memory_bytes.every((value) => value === null))) {
    return (
      <div class="card">
        <Empty icon="overview" title="There are no samples yet">
          A node that serves takes one every {duration(history.step_ms)} for this period.
        </Empty>
      </div>
    );
  }
  return (
    <div class="charts">
      {charts.map(({ title, note, series, format }) => (
        <Card key={title} title={title} note={note}>
          <Chart label={`${title}, ${note}`} kind="time" x={x} series={series} format={format} height={132} />
        </Card>
      ))}
    </div>
  );
}
