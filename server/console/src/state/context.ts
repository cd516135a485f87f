// What the shell loads for all pages: the session, and the node's view of the cluster.

import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Cluster, Session } from "../api/types";
import type { Polled } from "./poll";

export const SessionContext = createContext<Session | null>(null);
export const ClusterContext = createContext<Polled<Cluster>>({ isLoading: false, reload: () => undefined });

export function useSession(): Session {
  const session = useContext(SessionContext);
  if (!session) throw new Error("a page is shown without a login");
  return session;
}

/** Has no data for a role without `pg_monitor`. */
export function useCluster(): Polled<Cluster> {
  return useContext(ClusterContext);
}

/** Converts a time of the node to the browser's clock, so that an age is right where the clocks differ. */
export function useBrowserTime(): (nodeMs: number) => number {
  const { data, at } = useCluster();
  return (nodeMs) => (data && at ? nodeMs - data.now + at : nodeMs);
}
