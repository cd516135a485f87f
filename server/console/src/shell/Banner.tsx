// Tells on every page that the node does not answer or lacks a majority, and how old the shown data is.

import type { Cluster } from "../api/types";
import { Age, Notice } from "../parts/states";
import { useBrowserTime, useCluster } from "../state/context";
import { nodeName, sentence } from "../text/format";

/** Links to the consoles of the other nodes that announce an address which a browser can open. */
function OtherConsoles({ cluster }: { cluster: Cluster }) {
  const others = cluster.nodes.filter(
    ({ node, state, admin_address }) =>
      node !== cluster.node && state !== "silent" && /^(?!0\.0\.0\.0|\[::\])[\w.:[\]-]+:\d+$/.test(admin_address),
  );
  if (others.length === 0) return null;
  return (
    <p>
      Every node has a console:
      {others.slice(0, 5).map(({ node, admin_address }) => (
        <span key={node}>
          {" "}
          <a href={`${location.protocol}//${admin_address}/console/`}>{nodeName(node)}</a>
        </span>
      ))}
    </p>
  );
}

/** `isBrief` leaves out the health sentence, for the page that has it. */
export function Banner({ isBrief }: { isBrief: boolean }) {
  const { data: cluster, at, error } = useCluster();
  const browserTime = useBrowserTime();
  if (!cluster || at === undefined) return null;
  const name = nodeName(cluster.node);
  if (error) {
    return (
      <Notice tone="critical">
        <p>
          <strong role="alert">{error.status === 0 ? `${name} does not answer.` : sentence(error.message)}</strong> Its
          last data is <Age at={at} /> old. The console keeps trying.
        </p>
        <OtherConsoles cluster={cluster} />
      </Notice>
    );
  }
  if (cluster.has_majority) return null;
  return (
    <Notice tone="warning">
      <p>
        <strong role="alert">The cluster has no majority.</strong> This is what {name} knows.{" "}
        {cluster.as_of === null ? (
          "It has not heard from a coordinator since its start."
        ) : (
          <>
            Its view of the other nodes is <Age at={browserTime(cluster.as_of)} /> old.
          </>
        )}
      </p>
      {!isBrief && <p>{sentence(cluster.sentence)}</p>}
    </Notice>
  );
}
