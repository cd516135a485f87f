// A list with sortable columns, of which the document holds one page at a time.

import type { ComponentChildren } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { count } from "../text/format";

const PAGE_ROWS = 25;
const COLLATOR = new Intl.Collator("en", { numeric: true });

export interface Column<Row> {
  title: string;
  cell: (row: Row) => ComponentChildren;
  /** Makes the column sortable. Figures sort from the largest. */
  order?: (row: Row) => number | string | null;
  /** `figure` aligns right, `wide` takes the spare width and comes first on a phone, `buttons` hides the title. */
  kind?: "figure" | "wide" | "buttons";
}

interface Sort {
  title: string;
  isReversed: boolean;
}

interface TableProps<Row> {
  label: string;
  columns: Column<Row>[];
  rows: Row[];
  rowKey: (row: Row) => string | number;
  /** The title of the column that orders the rows at first. */
  sortedBy?: string;
  pageRows?: number;
  /** Gets the rows of the page and the title of the ordering column, whenever they change. */
  onPage?: (rows: Row[], sortedBy: string | undefined) => void;
}

function sorted<Row>(rows: Row[], column: Column<Row> | undefined, isReversed: boolean): Row[] {
  const order = column?.order;
  if (!order) return rows;
  const keyed = rows.map((row) => ({ row, key: order(row) ?? -1 }));
  keyed.sort(({ key: one }, { key: other }) =>
    typeof one === "string" ? COLLATOR.compare(one, String(other)) : Number(other) - one,
  );
  return (isReversed ? keyed.reverse() : keyed).map(({ row }) => row);
}

/** Scrolls sideways on a narrow screen, also by keyboard. */
export function Scroller({ label, children }: { label: string; children: ComponentChildren }) {
  return (
    <div class="scroller" role="group" aria-label={label} tabIndex={0}>
      {children}
    </div>
  );
}

interface PagerProps {
  page: number;
  pageRows: number;
  /** The rows up to the end of the list, or else up to one beyond this page. */
  total: number;
  isTotalKnown?: boolean;
  onChange: (page: number) => void;
}

export function Pager({ page, pageRows, total, isTotalKnown = true, onChange }: PagerProps) {
  if (total <= pageRows && page === 0) return null;
  const end = Math.min((page + 1) * pageRows, total);
  return (
    <div class="pager">
      <span aria-live="polite">
        {count(page * pageRows + 1)}–{count(end)} {isTotalKnown && `of ${count(total)}`}
      </span>
      <button type="button" class="small" disabled={page === 0} onClick={() => onChange(page - 1)}>
        Previous
      </button>
      <button type="button" class="small" disabled={end === total} onClick={() => onChange(page + 1)}>
        Next
      </button>
    </div>
  );
}

function Heading<Row>({ column, sort, onSort }: { column: Column<Row>; sort: Sort; onSort: (sort: Sort) => void }) {
  const { title, kind, order } = column;
  const isSorted = sort.title === title;
  const direction = (kind === "figure") === sort.isReversed ? "ascending" : "descending";
  return (
    <th scope="col" class={kind} aria-sort={isSorted ? direction : undefined}>
      {order ? (
        <button type="button" onClick={() => onSort({ title, isReversed: isSorted && !sort.isReversed })}>
          {title}
        </button>
      ) : (
        <span class={kind === "buttons" ? "unseen" : ""}>{title}</span>
      )}
    </th>
  );
}

export function Table<Row>({ label, columns, rows, rowKey, sortedBy, pageRows = PAGE_ROWS, onPage }: TableProps<Row>) {
  const [sort, setSort] = useState<Sort>({ title: sortedBy ?? "", isReversed: false });
  const [wantedPage, setPage] = useState(0);
  const column = columns.find(({ title }) => title === sort.title);
  const ordered = useMemo(() => sorted(rows, column, sort.isReversed), [rows, column?.order, sort]);
  const page = Math.max(0, Math.min(wantedPage, Math.ceil(rows.length / pageRows) - 1));
  const shown = ordered.slice(page * pageRows, (page + 1) * pageRows);
  useEffect(() => onPage?.(shown, column?.title), [shown.map(rowKey).join(), column?.title]);
  const onSort = (next: Sort) => {
    setSort(next);
    setPage(0);
  };
  return (
    <>
      <Scroller label={label}>
        <table class={columns.some(({ kind }) => kind === "wide") ? "list" : ""}>
          <thead>
            <tr>
              {columns.map((one) => (
                <Heading column={one} sort={sort} onSort={onSort} />
              ))}
            </tr>
          </thead>
          <tbody>
            {shown.map((row) => (
              <tr key={rowKey(row)}>
                {columns.map(({ title, kind, cell }) => (
                  <td class={kind} data-title={title}>
                    {cell(row)}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </Scroller>
      <Pager page={page} pageRows={pageRows} total={rows.length} onChange={setPage} />
    </>
  );
}
