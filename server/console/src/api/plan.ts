// Fetches the plan of a statement without running it.
//
// Invariant: the text follows a closed list of options without ANALYZE, and is sent as a single prepared statement.

import { withoutLiterals } from "../text/sql";
import { execute } from "./sql";

/** An operator of `EXPLAIN (FORMAT JSON)`. */
export interface PlanNode {
  "Node Type": string;
  Plans?: PlanNode[];
  [property: string]: unknown;
}

export function hasPlan(statement: string): boolean {
  return /^[\s(]*(select|insert|update|delete|merge|with|values|table)\b/i.test(withoutLiterals(statement));
}

/** The root of a plan in JSON; null if the text is something else. */
export function parsePlan(text: string): PlanNode | null {
  try {
    const root = (JSON.parse(text) as { Plan?: PlanNode }[])[0]?.Plan;
    return typeof root?.["Node Type"] === "string" ? root : null;
  } catch {
    return null;
  }
}

/** A constant such as `interval '1 day'` is `interval $1` in a normalized statement, which is not valid SQL. */
const TYPED_PARAMETER =
  /\b(interval|date|time(?:stamp)?(?:tz| with(?:out)? time zone)?|jsonb?|uuid|numeric)\s+(\$\d+)/gi;

export async function fetchPlan(statement: string, database: string, signal: AbortSignal): Promise<PlanNode> {
  const valid = statement.replace(TYPED_PARAMETER, "$2::$1");
  const { rows } = await execute(`EXPLAIN (GENERIC_PLAN, FORMAT JSON) ${valid}`, { database, signal });
  const plan = parsePlan(rows[0]?.[0] ?? "");
  if (!plan) throw new Error("the plan is too large to show");
  return plan;
}
