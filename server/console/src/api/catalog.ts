// Reads tables and columns from the catalog, for the data pages and the editor's completion.

import { execute, select } from "./sql";

const RELATIONS_MAX = 100_000;
const KINDS: Record<string, string> = { r: "table", p: "partitioned table", v: "view", m: "materialized view" };

export interface Relation {
  oid: string;
  schema: string;
  name: string;
  kind: string;
  /** The estimate of the last sample; null if there is none. */
  rows: number | null;
}

export interface TableColumn {
  number: string;
  name: string;
  type: string;
  is_required: "t" | "f";
  default: string | null;
}

/** A view and a partitioned table have no rows of their own, and so neither a size nor changes. */
export function isStored({ kind }: Relation): boolean {
  return kind === KINDS.r || kind === KINDS.m;
}

async function relationsWhere(condition: string, parameters: string[], database: string, signal?: AbortSignal) {
  const { rows } = await execute(
    `SELECT c.oid, n.nspname, c.relname, c.relkind, c.reltuples
     FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
     WHERE c.relkind IN ('r', 'p', 'v', 'm') AND c.relpersistence <> 't' AND ${condition}`,
    { database, parameters, signal, rowsMax: RELATIONS_MAX, timeoutMs: 30_000 },
  );
  return (rows as [string, string, string, string, string][]).map(([oid, schema, name, kind, count]): Relation => ({
    oid,
    schema,
    name,
    kind: KINDS[kind] ?? kind,
    rows: Number(count) < 0 || kind === "v" ? null : Number(count),
  }));
}

/** The tables and views outside the system's schemas. */
export function listRelations(database: string, signal?: AbortSignal): Promise<Relation[]> {
  const condition = "n.nspname NOT IN ('pg_catalog', 'information_schema', 'pontoon_internal')";
  return relationsWhere(condition, [], database, signal);
}

export async function findRelation(database: string, schema: string, name: string, signal?: AbortSignal) {
  const [relation] = await relationsWhere("n.nspname = $1 AND c.relname = $2", [schema, name], database, signal);
  return relation ?? null;
}

export function listColumns(database: string, oid: string, signal?: AbortSignal): Promise<TableColumn[]> {
  return select(
    `SELECT a.attnum AS number, a.attname AS name, format_type(a.atttypid, a.atttypmod) AS type,
       a.attnotnull AS is_required, pg_get_expr(d.adbin, d.adrelid) AS default
     FROM pg_catalog.pg_attribute a
       LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = $1::oid AND d.adnum = a.attnum
     WHERE a.attrelid = $1::oid AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum`,
    { database, parameters: [oid], rowsMax: 1_600, signal },
  );
}
