// The nodes, the picture of their replicas, and the ranges by load.

import { get } from "../../api/client";
import type { Cluster, RangeList } from "../../api/types";
import { openDialog } from "../../parts/Dialog";
import { Icon } from "../../parts/Icon";
import { Card, PageHeading } from "../../parts/layout";
import { Age, Loaded, NeedsMonitor } from "../../parts/states";
import { useBrowserTime, useCluster, useSession } from "../../state/context";
import { usePoll } from "../../state/poll";
import { counted } from "../../text/format";
import { DemoPanel } from "../demo/DemoPanel";
import { JoinDialog } from "./dialogs";
import { NodeCard } from "./NodeCard";
import { RangeMap } from "./RangeMap";
import { RangeTable } from "./RangeTable";

/** A long list costs the node more, so it is fetched less often. */
function rangesEveryMs(list: RangeList | undefined): number {
  return 2_000 + 10 * (list?.ranges.length ?? 0);
}

function StaleRanges({ list }: { list: RangeList }) {
  const browserTime = useBrowserTime();
  if (!list.is_stale) return null;
  return (
    <p class="stale">
      <Icon name="warning" />
      {list.as_of === null ? (
        "No coordinator answers. These are the ranges in this node's routing table, without leaders and load."
      ) : (
        <span>
          No coordinator answers. These ranges are <Age at={browserTime(list.as_of)} /> old.
        </span>
      )}
    </p>
  );
}

function Ranges({ cluster }: { cluster: Cluster }) {
  const states = cluster.nodes.map(({ state }) => state).join();
  const list = usePoll(["ranges"], (signal) => get<RangeList>("/ranges", { signal }), {
    everyMs: rangesEveryMs,
    reloadOn: states,
  });
  const ranges = list.data?.ranges;
  return (
    <>
      <Card title="Replicas" note={ranges && `${counted(ranges.length, "range")} in key order`}>
        <Loaded from={list}>
          {(data) => (
            <>
              <StaleRanges list={data} />
              <RangeMap nodes={cluster.nodes} ranges={data.ranges} />
            </>
          )}
        </Loaded>
      </Card>
      {ranges && <RangeTable ranges={ranges} />}
    </>
  );
}

export function ClusterPage() {
  const { is_monitor, is_superuser } = useSession();
  const cluster = useCluster();
  return (
    <>
      <PageHeading title="Cluster">
        {is_superuser && (
          <button
            type="button"
            class="primary"
            disabled={cluster.data?.has_majority === false}
            onClick={() => openDialog(<JoinDialog />)}
          >
            <Icon name="plus" /> Add a node
          </button>
        )}
      </PageHeading>
      {is_monitor ? (
        <Loaded from={{ ...cluster, error: cluster.data ? undefined : cluster.error }}>
          {(data) => (
            <>
              <DemoPanel />
              <div class="nodes">
                {data.nodes.map((node) => (
                  <NodeCard key={node.node} node={node} />
                ))}
              </div>
              <Ranges cluster={data} />
            </>
          )}
        </Loaded>
      ) : (
        <NeedsMonitor what="nodes and ranges" />
      )}
    </>
  );
}
