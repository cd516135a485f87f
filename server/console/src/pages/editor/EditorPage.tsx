// The SQL editor. The tab keeps the text until the logout.

import type { EditorView } from "@codemirror/view";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { FormDialog, openDialog } from "../../parts/Dialog";
import { Choice } from "../../parts/fields";
import { Icon } from "../../parts/Icon";
import { PageHeading } from "../../parts/layout";
import { PlanDialog } from "../../parts/Plan";
import { useSession } from "../../state/context";
import { refreshSession } from "../../state/login";
import { useStore } from "../../state/store";
import { count } from "../../text/format";
import { destructiveStatement } from "../../text/sql";
import { Outcome } from "./Outcome";
import { type Submission, cancelRun, run, startRun } from "./run";
import { chosenText, clearError, completeFrom, createEditor, showError } from "./view";

const [TEXT_KEY, DATABASE_KEY] = ["pontoon.editor.text", "pontoon.editor.database"];
const ROW_LIMITS = [1_000, 10_000, 100_000];
const KEPT_CHARACTERS_MAX = 1_000_000;
const DEMO_TEXT = `SELECT category, sum(quantity * price) AS value
FROM inventory
GROUP BY category
ORDER BY value DESC;`;

function submit(submission: Submission): void {
  if (submission.sql.trim() === "" || run.value.state === "running") return;
  const destructive = destructiveStatement(submission.sql);
  if (!destructive) return void startRun(submission);
  openDialog(
    <FormDialog
      title={`Run ${destructive}?`}
      verb="Run it"
      isDestructive
      action={async () => void startRun(submission)}
    >
      <p>This removes or overwrites data in the database {submission.database}.</p>
    </FormDialog>,
  );
}

function keepText(text: string): void {
  if (text.length <= KEPT_CHARACTERS_MAX) sessionStorage.setItem(TEXT_KEY, text);
}

export function EditorPage() {
  const session = useSession();
  const current = useStore(run);
  const [frame, view] = [useRef<HTMLDivElement>(null), useRef<EditorView | null>(null)];
  const [database, setDatabase] = useState(sessionStorage.getItem(DATABASE_KEY) ?? session.database);
  const [rowsMax, setRowsMax] = useState(1_000);
  const [errorPlace, setErrorPlace] = useState<string>();
  const onRun = useRef(() => {});
  onRun.current = () => view.current && submit({ ...chosenText(view.current), database, rowsMax });
  useLayoutEffect(() => {
    if (!frame.current) return;
    const text = sessionStorage.getItem(TEXT_KEY) ?? (session.is_demo ? DEMO_TEXT : "");
    const created = createEditor(frame.current, text, { onRun: () => onRun.current(), onChange: keepText });
    view.current = created;
    return () => created.destroy();
  }, []);
  useEffect(() => {
    sessionStorage.setItem(DATABASE_KEY, database);
    if (view.current) completeFrom(view.current, database);
  }, [database]);
  useLayoutEffect(() => {
    if (!view.current) return;
    clearError(view.current);
    const errorAt = current.state === "done" ? current.errorAt : undefined;
    setErrorPlace(errorAt === undefined ? undefined : showError(view.current, errorAt));
    if (current.state === "done" && current.answer.results.some(({ tag }) => /^(CREATE|ALTER|DROP|UNDROP)/.test(tag))) {
      completeFrom(view.current, database);
      void refreshSession();
    }
  }, [current]);
  const explain = () =>
    view.current && openDialog(<PlanDialog statement={chosenText(view.current).sql} database={database} />);
  const isRunning = current.state === "running";
  return (
    <>
      <PageHeading title="SQL editor">
        <Choice
          label="Database"
          isInline
          value={database}
          choices={[...new Set([...session.databases, database])].map((one) => [one, one])}
          onChange={setDatabase}
        />
        <Choice
          label="Rows at most"
          isInline
          value={String(rowsMax)}
          choices={ROW_LIMITS.map((limit) => [String(limit), count(limit)])}
          onChange={(limit) => setRowsMax(Number(limit))}
        />
      </PageHeading>
      <section class="card editor" aria-label="Editor">
        <div ref={frame} />
        <div class="actions">
          <button type="button" class="primary" aria-disabled={isRunning} onClick={() => onRun.current()}>
            <Icon name="play" /> Run
          </button>
          <button type="button" onClick={explain}>
            Show the plan
          </button>
          {isRunning && (
            <button type="button" class="danger" onClick={cancelRun}>
              <Icon name="stop" /> Cancel
            </button>
          )}
          <p class="note">
            <kbd>Ctrl</kbd> <kbd>Enter</kbd> runs the selection, or all. Each run has a session of its own.
          </p>
        </div>
      </section>
      <Outcome run={current} errorPlace={errorPlace} />
    </>
  );
}
