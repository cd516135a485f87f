// Interprets the states in the node's view of the cluster.

import type { Cluster, ClusterNode } from "./types";

/** Whether the state is only the stored one: the answering node has just started, and has no coordinator yet. */
export function isUnheard({ node, state }: ClusterNode, cluster: Cluster): boolean {
  return !cluster.has_majority && cluster.as_of === null && node !== cluster.node && state !== "silent";
}
