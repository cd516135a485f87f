// Splits a JSON object into its fields without parsing numbers, so that a bigint keeps its digits.

import type { Value } from "../api/types";

function valueOf(json: string): Value {
  if (json === "null") return null;
  return json.startsWith('"') ? (JSON.parse(json) as string) : json;
}

/** The text of each field. Of an object that is cut off, it has the complete fields. */
export function fieldsOf(object: string): Map<string, Value> {
  const fields = new Map<string, Value>();
  let [depth, key, start] = [0, "", -1];
  for (const { 0: token, index } of object.matchAll(/"(?:[^"\\]|\\.)*(?:"|\\?$)|[{}[\],:]/g)) {
    if (depth === 1 && start >= 0 && (token === "," || token === "}")) {
      fields.set(valueOf(key) ?? "", valueOf(object.slice(start, index).trim()));
      start = -1;
    } else if (depth === 1 && start < 0) {
      if (token === ":") start = index + 1;
      else key = token;
    }
    if (token === "{" || token === "[") depth += 1;
    if (token === "}" || token === "]") depth -= 1;
  }
  return fields;
}
