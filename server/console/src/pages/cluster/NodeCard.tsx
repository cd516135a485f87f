// One node: its state, what it holds, and the buttons that drain or remove it.

import { isUnheard } from "../../api/nodes";
import type { ClusterNode } from "../../api/types";
import { openDialog } from "../../parts/Dialog";
import { Badge, Bar, type Tone } from "../../parts/layout";
import { Age } from "../../parts/states";
import { useBrowserTime, useCluster, useSession } from "../../state/context";
import { bytes, count, nodeName } from "../../text/format";
import { type NodeAction, NodeActionDialog } from "./dialogs";

const TONES: Record<ClusterNode["state"], Tone> = {
  alive: "ok",
  silent: "critical",
  draining: "warning",
  leaving: "warning",
};

const ACTIONS: Record<ClusterNode["state"], NodeAction[]> = {
  alive: ["Drain", "Decommission"],
  silent: ["Decommission"],
  draining: ["Recommission", "Decommission"],
  leaving: ["Recommission"],
};

function Disk({ node: { disk_bytes, free_bytes } }: { node: ClusterNode }) {
  if (disk_bytes === null || free_bytes === null) return null;
  const used = 1 - free_bytes / disk_bytes;
  return (
    <p class="disk note">
      <Bar share={used} tone={used > 0.9 ? "critical" : "info"} />
      {bytes(free_bytes)} of {bytes(disk_bytes)} free
    </p>
  );
}

function NodeState({ node }: { node: ClusterNode }) {
  const { data: cluster, error } = useCluster();
  const browserTime = useBrowserTime();
  if (cluster && isUnheard(node, cluster)) return <Badge tone="neutral">unknown</Badge>;
  return (
    <Badge tone={error ? "neutral" : TONES[node.state]}>
      {error && "was "}
      {node.state}
      {node.silent_since !== null && (
        <>
          {" for "}
          <Age at={browserTime(node.silent_since)} />
        </>
      )}
    </Badge>
  );
}

export function NodeCard({ node }: { node: ClusterNode }) {
  const { is_superuser } = useSession();
  const cluster = useCluster();

  const name = nodeName(node.node);
  const figures = { Replicas: count(node.replicas), Leads: count(node.leads), Data: bytes(node.data_bytes) };
  const facts = [
    node.sql_address && `SQL ${node.sql_address}`,
    node.roles.replace(",", " and "),
    node.locality,
    node.version,
  ];
  return (
    <section class={`card node ${node.state}`} aria-label={name}>
      <div class="node-heading">
        <h2>{name}</h2>
        <NodeState node={node} />
        {node.is_leaving && node.state !== "leaving" && <Badge tone="warning">leaving</Badge>}
        {node.is_coordinator && node.state !== "silent" && cluster.data?.has_majority && (
          <Badge tone="info">coordinator</Badge>
        )}
      </div>
      <p class="note">{facts.filter(Boolean).join(" · ")}</p>
      <dl class="node-figures">
        {Object.entries(figures).map(([label, figure]) => (
          <div key={label}>
            <dt>{label}</dt>
            <dd>{figure}</dd>
          </div>
        ))}
      </dl>
      <Disk node={node} />
      {is_superuser && (
        <div class="actions">
          {ACTIONS[node.is_leaving ? "leaving" : node.state].map((action) => (
            <button
              key={action}
              type="button"
              class="small"
              aria-label={`${action} ${name}`}
              disabled={!cluster.data?.has_majority}
              onClick={() => openDialog(<NodeActionDialog action={action} node={node.node} />)}
            >
              {action}
            </button>
          ))}
        </div>
      )}
    </section>
  );
}
