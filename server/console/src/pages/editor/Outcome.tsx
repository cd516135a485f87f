// What a run of the editor has given: its error, its notices, and each result as a table, chart or plan.

import { useMemo, useState } from "preact/hooks";
import { parsePlan } from "../../api/plan";
import type { SqlAnswer, SqlResult } from "../../api/types";
import { Choice } from "../../parts/fields";
import { Downloads, Grid, gridPageRows } from "../../parts/Grid";
import { Card, Segments } from "../../parts/layout";
import { PlanTree } from "../../parts/Plan";
import { Age, Empty, ErrorNotice, Notice } from "../../parts/states";
import { Pager } from "../../parts/Table";
import { count, counted, duration } from "../../text/format";
import { ResultChart } from "./ResultChart";
import type { Run } from "./run";

const NOTICES_MAX = 100;

type Form = "table" | "chart" | "plan";

function omissions({ is_truncated, cut_cells, rows }: SqlResult): string {
  const rowsLeftOut = is_truncated ? `Only the first ${count(rows.length)} rows are shown and downloaded. ` : "";
  return rowsLeftOut + (cut_cells.length > 0 ? `${counted(cut_cells.length, "value")} cut at 64 KiB.` : "");
}

function RowsResult({ result, took }: { result: SqlResult; took: string }) {
  const plan = useMemo(
    () => (result.columns?.[0]?.name === "QUERY PLAN" ? parsePlan(result.rows[0]?.[0] ?? "") : null),
    [result],
  );
  const [form, setForm] = useState<Form>(plan ? "plan" : "table");
  const [page, setPage] = useState(0);
  const pageRows = gridPageRows(result.columns?.length ?? 1);
  const forms: [Form, string][] = [["table", "Table"], plan ? ["plan", "Plan"] : ["chart", "Chart"]];
  const actions = (
    <>
      <Segments label="Form of the result" choices={forms} value={form} onChange={setForm} />
      <Downloads result={result} />
    </>
  );
  return (
    <Card
      title="Result"
      note={<span role="status">{`${counted(result.rows.length, "row")} · ${took}`}</span>}
      actions={actions}
    >
      {omissions(result) && <p class="stale">{omissions(result)}</p>}
      {form === "table" && (
        <>
          <Grid result={result} from={page * pageRows} to={(page + 1) * pageRows} />
          <Pager page={page} pageRows={pageRows} total={result.rows.length} onChange={setPage} />
        </>
      )}
      {form === "chart" && <ResultChart result={result} />}
      {form === "plan" && plan && (
        <div class="padded">
          <PlanTree root={plan} />
        </div>
      )}
    </Card>
  );
}

function Answer({ answer, errorPlace }: { answer: SqlAnswer; errorPlace?: string }) {
  const { results, notices, error, is_rolled_back } = answer;
  const lastWithRows = results.findLastIndex(({ columns }) => columns !== null);
  const [index, setIndex] = useState(lastWithRows >= 0 ? lastWithRows : results.length - 1);
  const [result, took] = [results[index], duration(answer.duration_ms)];
  return (
    <>
      {error && (
        <ErrorNotice error={error}>
          {errorPlace && <p>At {errorPlace}.</p>}
          {results.some(({ tag }) => !tag.startsWith("SELECT")) && (
            <p>Changes since the last COMMIT of this run are rolled back.</p>
          )}
        </ErrorNotice>
      )}
      {is_rolled_back && !error && (
        <Notice tone="warning">The transaction was still open, and is rolled back. End the text with COMMIT.</Notice>
      )}
      {notices.length > 0 && (
        <Notice tone="info">
          {notices.slice(0, NOTICES_MAX).map(({ severity, message }) => (
            <p>{`${severity}: ${message}`}</p>
          ))}
          {notices.length > NOTICES_MAX && <p>And {count(notices.length - NOTICES_MAX)} more.</p>}
        </Notice>
      )}
      {results.length > 1 && (
        <Choice
          label="Statement"
          isInline
          value={String(index)}
          choices={results.map(({ tag }, at) => [String(at), `${at + 1} of ${results.length}: ${tag}`])}
          onChange={(chosen) => setIndex(Number(chosen))}
        />
      )}
      {result?.columns && <RowsResult key={index} result={result} took={took} />}
      {!result?.columns && !error && (
        <Notice tone="ok">
          <p role="status">
            <strong>{result?.tag ?? "No statement"}</strong> · {took}
          </p>
        </Notice>
      )}
    </>
  );
}

export function Outcome({ run, errorPlace }: { run: Run; errorPlace?: string }) {
  switch (run.state) {
    case "none":
      return (
        <Empty icon="sql" title="Results appear here">
          Names complete as they are typed, and with <kbd>Ctrl</kbd> <kbd>Space</kbd>.
        </Empty>
      );
    case "running":
      return (
        <div class="state" aria-busy="true">
          <span class="spinner" />
          <p>
            Running for <Age at={run.began} />
          </p>
        </div>
      );
    case "cancelled":
      return (
        <Notice tone="warning">
          <p role="status">The run is cancelled. What it has already committed remains.</p>
        </Notice>
      );
    case "done":
      return <Answer key={run.began} answer={run.answer} errorPlace={errorPlace} />;
  }
}
