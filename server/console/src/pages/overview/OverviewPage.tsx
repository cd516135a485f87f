// The first page: the health of the cluster, its main figures, and their charts over up to a day.

import { isUnheard } from "../../api/nodes";
import type { Cluster, History } from "../../api/types";
import { PageHeading, Segments, Tile } from "../../parts/layout";
import { Loaded, NeedsMonitor } from "../../parts/states";
import { useCluster, useSession } from "../../state/context";
import { usePoll } from "../../state/poll";
import { hrefWith, navigate, useRoute } from "../../state/route";
import { bytes, count, counted, duration, nodeName } from "../../text/format";
import { DemoPanel } from "../demo/DemoPanel";
import { RecentFaults } from "../events/RecentFaults";
import { Charts } from "./Charts";
import { Health } from "./Health";
import { highest, latest, loadHistory, total } from "./history";

const PERIODS: [seconds: number, title: string][] = [
  [120, "2 min"],
  [900, "15 min"],
  [3_600, "1 hour"],
  [21_600, "6 hours"],
  [86_400, "1 day"],
];

function Figures({ cluster, history }: { cluster: Cluster; history?: History }) {
  const { nodes } = cluster;
  const answering = nodes.filter((node) => node.state !== "silent" && !isUnheard(node, cluster));
  const free = answering.flatMap((node) => node.free_bytes ?? []);
  const sum = (figure: "statements_per_second" | "sessions") => history && latest(total(history, figure));
  const worst = (figure: "latency_p50_ms" | "latency_p99_ms") => history && latest(highest(history, figure));
  return (
    <dl class="tiles">
      <Tile
        label="Nodes answering"
        note={counted(
          nodes.reduce((all, node) => all + node.replicas, 0),
          "replica",
        )}
      >
        {answering.length} <small>of {nodes.length}</small>
      </Tile>
      <Tile label="Statements" note={`Open sessions: ${count(sum("sessions"))}`}>
        {count(sum("statements_per_second"))} <small>a second</small>
      </Tile>
      <Tile label="Median latency" note={`99th percentile: ${duration(worst("latency_p99_ms"))}`}>
        {duration(worst("latency_p50_ms"))}
      </Tile>
      <Tile
        label="Data of all replicas"
        note={free.length > 0 && `${bytes(Math.min(...free))} free on the fullest disk`}
      >
        {bytes(nodes.reduce((all, node) => all + node.data_bytes, 0))}
      </Tile>
    </dl>
  );
}

function Overview({ seconds }: { seconds: number }) {
  const cluster = useCluster();
  const history = usePoll<History>(["history", seconds], (signal, last) => loadHistory(seconds, signal, last), {
    everyMs: seconds <= 120 ? 2_000 : seconds <= 900 ? 6_000 : 60_000,
    isSteady: true,
  });
  const missing = history.data?.missing ?? [];
  return (
    <Loaded from={{ ...cluster, error: cluster.data ? undefined : cluster.error }}>
      {(data) => (
        <>
          <DemoPanel />
          <Health cluster={data} isStale={cluster.error !== undefined} />
          <Figures cluster={data} history={history.data} />
          <RecentFaults now={data.now} />
          <Loaded from={history}>{(samples) => <Charts history={samples} />}</Loaded>
          {missing.length > 0 && <p class="note">No new samples from {missing.map(nodeName).join(", ")}.</p>}
        </>
      )}
    </Loaded>
  );
}

export function OverviewPage() {
  const { is_monitor, is_demo } = useSession();
  const named = Number(useRoute().query.get("seconds"));
  const seconds = PERIODS.some(([period]) => period === named) ? named : is_demo ? 120 : 900;
  const choose = (period: number) => navigate(hrefWith({ seconds: String(period) }));
  return (
    <>
      <PageHeading title="Overview">
        {is_monitor && <Segments label="Period of the charts" choices={PERIODS} value={seconds} onChange={choose} />}
      </PageHeading>
      {is_monitor ? <Overview seconds={seconds} /> : <NeedsMonitor what="the health of the cluster" />}
    </>
  );
}
