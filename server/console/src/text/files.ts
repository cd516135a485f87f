// Writes a result as CSV or JSON. No value passes through a JavaScript number, and none becomes a formula.

import type { ResultColumn, Value } from "../api/types";
import { BOOLEAN, FINITE_NUMBER, NUMBERS, SMALL_NUMBERS } from "./types";

/** The beginnings that make a spreadsheet evaluate a cell. */
const FORMULA = /^(?:[\t\r\n]|\s*[=+\-@＝＋－＠])/;

/** Text is always quoted, so NULL differs from an empty string, and no separator within it begins a cell. */
function csvText(text: string): string {
  return `"${FORMULA.test(text) ? "'" : ""}${text.replaceAll('"', '""')}"`;
}

function csvValue(value: Value, type: number): string {
  if (value === null) return "";
  return NUMBERS.has(type) && FINITE_NUMBER.test(value) ? value : csvText(value);
}

export function toCsv(columns: ResultColumn[], rows: Value[][]): string {
  const lines = rows.map((row) => columns.map((column, at) => csvValue(row[at] ?? null, column.type_oid)));
  return [columns.map(({ name }) => csvText(name)), ...lines].map((line) => `${line.join(",")}\r\n`).join("");
}

/** A bigint or numeric is a string, since most readers of JSON round large numbers. */
function jsonValue(value: Value, type: number): string {
  if (value !== null && type === BOOLEAN) return String(value === "t");
  return value !== null && SMALL_NUMBERS.has(type) && FINITE_NUMBER.test(value) ? value : JSON.stringify(value);
}

/** The names of the columns, with a number after each repeated one. */
function distinctNames(columns: ResultColumn[]): string[] {
  const taken = new Set<string>();
  return columns.map(({ name }) => {
    let chosen = name;
    for (let number = 2; taken.has(chosen); number += 1) chosen = `${name}_${number}`;
    taken.add(chosen);
    return chosen;
  });
}

export function toJson(columns: ResultColumn[], rows: Value[][]): string {
  const keys = distinctNames(columns).map((name) => JSON.stringify(name));
  const object = (row: Value[]) =>
    columns.map((column, at) => `${keys[at]}: ${jsonValue(row[at] ?? null, column.type_oid)}`).join(", ");
  return `[${rows.map((row) => `\n  {${object(row)}}`).join(",")}\n]\n`;
}
