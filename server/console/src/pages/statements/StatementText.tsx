// The beginning of a statement, as a button that opens its whole text and its plan.

import { openDialog } from "../../parts/Dialog";
import { PlanDialog } from "../../parts/Plan";

const SHOWN_CHARACTERS = 300;

export function StatementText({ query, database }: { query: string | null; database: string | null }) {
  if (!query) return <span class="null">no text</span>;
  const shown = query.slice(0, SHOWN_CHARACTERS);
  if (database === null) return <code>{shown}</code>;
  const open = () => openDialog(<PlanDialog statement={query} database={database} />);
  return (
    <button type="button" class="link statement" title="Show the statement and its plan" onClick={open}>
      {shown}
    </button>
  );
}
