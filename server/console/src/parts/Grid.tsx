// The rows of a result, exactly as the node has written them, and the buttons that download them.

import type { ResultColumn, SqlResult, Value } from "../api/types";
import { toCsv, toJson } from "../text/files";
import { NUMBERS } from "../text/types";
import { Code } from "./Code";
import { Dialog, openDialog } from "./Dialog";
import { Icon } from "./Icon";
import { Notice } from "./states";
import { Scroller } from "./Table";

const CELL_CHARACTERS = 80;
/** Bounds the document for a result with many columns. */
const PAGE_CELLS = 3_000;
const PAGE_ROWS = 100;

export function gridPageRows(columnCount: number): number {
  return Math.max(5, Math.min(PAGE_ROWS, Math.floor(PAGE_CELLS / columnCount)));
}

/** A long value is shortened, and opens in a dialog. `isCut` means that the node has sent only its beginning. */
export function Cell({ value, name, isCut }: { value: Value; name: string; isCut?: boolean }) {
  if (value === null) return <span class="null">NULL</span>;
  if (value.length <= CELL_CHARACTERS && !value.includes("\n")) return <>{value}</>;
  const open = () =>
    openDialog(
      <Dialog title={name} isWide>
        {isCut && <Notice tone="warning">The value is longer. The console shows its first 64 KiB.</Notice>}
        <Code text={value} label="Value" />
      </Dialog>,
    );
  return (
    <button type="button" class="link" title="Show the whole value" onClick={open}>
      {value.slice(0, CELL_CHARACTERS).replaceAll("\n", "↵")}
      {value.length > CELL_CHARACTERS && "…"}
    </button>
  );
}

interface GridProps {
  result: SqlResult;
  /** The rows to show; by default all. */
  from?: number;
  to?: number;
  /** The rows of the table before the first of `result`. */
  skipped?: number;
}

export function Grid({ result, from = 0, to, skipped = 0 }: GridProps) {
  const columns = result.columns ?? [];
  const cut = new Set(result.cut_cells.map(String));
  const kind = (column: ResultColumn) => (NUMBERS.has(column.type_oid) ? "figure" : "");
  return (
    <Scroller label="Rows">
      <table class="grid">
        <thead>
          <tr>
            <th scope="col" class="ordinal">
              <span class="unseen">Row</span>
            </th>
            {columns.map((column) => (
              <th scope="col" class={kind(column)}>
                {column.name}
              </th>
            ))}
            <td class="filler" />
          </tr>
        </thead>
        <tbody>
          {result.rows.slice(from, to).map((row, index) => (
            <tr>
              <th scope="row" class="ordinal">
                {skipped + from + index + 1}
              </th>
              {columns.map((column, at) => (
                <td class={kind(column)}>
                  <Cell value={row[at] ?? null} name={column.name} isCut={cut.has(`${from + index},${at}`)} />
                </td>
              ))}
              <td class="filler" />
            </tr>
          ))}
        </tbody>
      </table>
    </Scroller>
  );
}

function save(name: string, type: string, text: string): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([text], { type }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

export function Downloads({ result: { columns, rows } }: { result: SqlResult }) {
  const formats = [
    ["CSV", "result.csv", "text/csv", toCsv],
    ["JSON", "result.json", "application/json", toJson],
  ] as const;
  return (
    <>
      {formats.map(([title, name, type, write]) => (
        <button
          key={title}
          type="button"
          aria-label={`Download ${title}`}
          onClick={() => save(name, type, write(columns ?? [], rows))}
        >
          <Icon name="download" /> {title}
        </button>
      ))}
    </>
  );
}
