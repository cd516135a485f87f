// The bodies of the HTTP API, as docs/reference/api.md describes them. Times are milliseconds since 1970.

export interface ErrorBody {
  code: string;
  message: string;
  detail?: string | null;
  hint?: string | null;
  /** Counts the characters of the statement from 1. */
  position?: number | null;
  context?: string | null;
}

export interface Session {
  role: string;
  is_superuser: boolean;
  is_monitor: boolean;
  database: string;
  databases: string[];
  node: number | null;
  version: string;
  is_demo: boolean;
}

/** PostgreSQL's text of a value. */
export type Value = string | null;

export interface ResultColumn {
  name: string;
  type_oid: number;
}

export interface SqlResult {
  columns: ResultColumn[] | null;
  rows: Value[][];
  tag: string;
  is_truncated: boolean;
  cut_cells: [row: number, column: number][];
}

export interface SqlAnswer {
  results: SqlResult[];
  notices: { severity: string; message: string }[];
  error: ErrorBody | null;
  is_rolled_back: boolean;
  duration_ms: number;
}

export type Status = "ok" | "warning" | "critical";

export interface Check {
  name: string;
  status: Status;
  finding: string;
  remedy: string | null;
}

export interface ClusterNode {
  node: number;
  state: "alive" | "silent" | "draining" | "leaving";
  is_leaving: boolean;
  silent_since: number | null;
  is_coordinator: boolean;
  roles: string;
  locality: string;
  version: string;
  rpc_address: string;
  sql_address: string;
  admin_address: string;
  replicas: number;
  leads: number;
  data_bytes: number;
  disk_bytes: number | null;
  free_bytes: number | null;
}

export interface Cluster {
  node: number;
  now: number;
  status: Status;
  sentence: string;
  advice: string | null;
  has_majority: boolean;
  as_of: number | null;
  checks: Check[];
  backup: {
    restorable_until: number | null;
    verified_at: number | null;
    schedules: { job: number; restorable_until: number | null; error: string | null }[];
  };
  nodes: ClusterNode[];
}

export interface KeyRange {
  range: number;
  start: string;
  end: string;
  tables: string[];
  table_count: number;
  leader: number | null;
  voters: number[];
  learners: number[];
  bytes: number | null;
  requests_per_second: number | null;
  is_available: boolean;
  stuck: string | null;
}

export interface RangeList {
  as_of: number | null;
  is_stale: boolean;
  ranges: KeyRange[];
}

export interface ClusterEvent {
  at: number;
  node: number;
  kind: string;
  severity: string;
  role: string | null;
  message: string;
}

export interface EventLog {
  as_of: number | null;
  is_stale: boolean;
  is_truncated: boolean;
  kinds: string[];
  events: ClusterEvent[];
}

export const FIGURES = [
  "statements_per_second",
  "errors_per_second",
  "latency_p50_ms",
  "latency_p99_ms",
  "sessions",
  "memory_bytes",
  "data_bytes",
  "free_bytes",
] as const;

export type Figure = (typeof FIGURES)[number];
export type Samples = (number | null)[];
export type NodeHistory = { node: number } & Record<Figure, Samples>;

export interface History {
  step_ms: number;
  times: number[];
  missing: number[];
  nodes: NodeHistory[];
}

export interface Demo {
  is_loading: boolean;
  commits: number;
  failures: number;
  nodes: { node: number; is_running: boolean; can_stop: boolean }[];
}
