// The sizes and row counts of tables. They are loaded after the names, and only for the tables that are shown.

import type { ComponentChildren } from "preact";
import { type Relation, isStored } from "../../api/catalog";
import { execute, select } from "../../api/sql";
import type { Polled } from "../../state/poll";
import { UNKNOWN, count } from "../../text/format";
import { qualified } from "../../text/sql";

/** A table is counted only if it is this small. The others show the estimate of their statistics. */
const COUNTED_BYTES_MAX = 256_000;
const COUNTED_TABLES_MAX = 25;
const COUNT_TIMEOUT_MS = 2_000;

export interface Measure {
  bytes: number | null;
  /** Exact. */
  rows?: number;
}

interface SizeRow {
  oid: string;
  size: string | null;
  /** Not if the count would run the code of a policy. */
  is_countable: string | null;
}

/** Counts nothing if a table is locked or has gone. */
async function countRows(database: string, tables: Relation[], signal: AbortSignal) {
  if (tables.length === 0) return [];
  const counts = tables.map((table) => `(SELECT count(*) FROM ${qualified(table)})`);
  const counting = execute(`SELECT ${counts.join(", ")}`, { database, signal, timeoutMs: COUNT_TIMEOUT_MS });
  return counting.then(
    ({ rows }) => rows[0] ?? [],
    () => [],
  );
}

/** The measures by OID. */
export async function measure(database: string, tables: Relation[], signal: AbortSignal) {
  const sizes = await select<SizeRow>(
    `SELECT oid, pg_total_relation_size(oid) AS size, 
       has_table_privilege(oid, 'SELECT') AND NOT row_security_active(oid) AS is_countable
     FROM unnest($1::oid[]) AS shown (oid)`,
    { database, parameters: [`{${tables.map(({ oid }) => oid)}}`], rowsMax: tables.length, timeoutMs: 60_000, signal },
  );
  const measures = new Map<string, Measure>(sizes.map(({ oid, size }) => [oid, { bytes: size ? Number(size) : null }]));
  const isSmall = ({ size, is_countable }: SizeRow) => is_countable === "t" && Number(size) <= COUNTED_BYTES_MAX;
  const small = new Set(sizes.filter(isSmall).map(({ oid }) => oid));
  const counted = tables.filter((table) => isStored(table) && small.has(table.oid)).slice(0, COUNTED_TABLES_MAX);
  const counts = await countRows(database, counted, signal);
  counted.forEach(({ oid }, at) => {
    const [known, rows] = [measures.get(oid), counts[at]];
    if (known && rows) known.rows = Number(rows);
  });
  return measures;
}

export function rowsText(table: Relation, measured: Measure | undefined): string {
  if (measured?.rows !== undefined) return count(measured.rows);
  return table.rows === null ? UNKNOWN : `≈ ${count(table.rows)}`;
}

/** A figure that arrives after its row. */
export function Measured({ by, children }: { by: Polled<unknown>; children: ComponentChildren }) {
  if (by.data !== undefined) return <>{children}</>;
  return by.error ? <span title={by.error.message}>{UNKNOWN}</span> : <span class="pending">…</span>;
}
