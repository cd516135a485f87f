// The frame around all pages. It polls the health of the cluster once for all of them.

import type { ComponentType } from "preact";
import { useEffect, useErrorBoundary, useRef } from "preact/hooks";
import { get } from "../api/client";
import type { Cluster, Session } from "../api/types";
import { ClusterPage } from "../pages/cluster/ClusterPage";
import { DataPage } from "../pages/data/DataPage";
import { EditorPage } from "../pages/editor/EditorPage";
import { EventsPage } from "../pages/events/EventsPage";
import { JobsPage } from "../pages/jobs/JobsPage";
import { OverviewPage } from "../pages/overview/OverviewPage";
import { ReplicationPage } from "../pages/replication/ReplicationPage";
import { StatementsPage } from "../pages/statements/StatementsPage";
import { DialogOutlet, closeDialog } from "../parts/Dialog";
import { Empty, ErrorNotice } from "../parts/states";
import { ToastOutlet } from "../parts/Toast";
import { ClusterContext, SessionContext } from "../state/context";
import { refreshSession } from "../state/login";
import { usePoll } from "../state/poll";
import { useRoute } from "../state/route";
import { Banner } from "./Banner";
import { type PageLink, Sidebar } from "./Sidebar";

/** A node counts as silent after 4 s, so the console shows it after about 6 s. */
const CLUSTER_EVERY_MS = 2_000;
const CLUSTER_WAIT_MS = 5_000;

const PAGES: (PageLink & { Page: ComponentType })[] = [
  { name: "overview", title: "Overview", Page: OverviewPage },
  { name: "cluster", title: "Cluster", Page: ClusterPage },
  { name: "statements", title: "Statements", Page: StatementsPage },
  { name: "data", title: "Data", Page: DataPage },
  { name: "sql", title: "SQL editor", Page: EditorPage },
  { name: "jobs", title: "Backups and jobs", Page: JobsPage },
  { name: "replication", title: "Replication", Page: ReplicationPage },
  { name: "events", title: "Events", Page: EventsPage },
];

function UnknownPage() {
  return <Empty title="There is no such page" />;
}

/** Keeps a fault in one page from ending the navigation. */
function Contained({ Page }: { Page: ComponentType }) {
  const [fault] = useErrorBoundary((error) => console.error(error));
  if (!fault) return <Page />;
  return <ErrorNotice error={{ code: "", message: "the console cannot show this page", detail: String(fault) }} />;
}

export function Shell({ session }: { session: Session }) {
  const { page } = useRoute();
  const main = useRef<HTMLElement>(null);
  const current = PAGES.find(({ name }) => name === page);
  const cluster = usePoll(
    session.is_monitor ? ["cluster"] : null,
    (signal) => get<Cluster>("/cluster", { signal, waitMs: CLUSTER_WAIT_MS }),
    { everyMs: CLUSTER_EVERY_MS, isSteady: true },
  );
  useEffect(() => {
    document.title = `${current?.title ?? "Unknown page"} · Pontoon`;
    scrollTo(0, 0);
    return closeDialog;
  }, [page]);
  // A restore or another client may have added a database, and a node that was starting may have become ready.
  useEffect(() => void refreshSession(), [page, cluster.data?.has_majority, cluster.error?.status]);
  return (
    <SessionContext.Provider value={session}>
      <ClusterContext.Provider value={cluster}>
        <button type="button" class="skip" onClick={() => main.current?.focus()}>
          Skip to the page
        </button>
        <div class="shell">
          <Sidebar pages={PAGES} current={page} />
          <main ref={main} tabIndex={-1}>
            <Banner isBrief={page === "overview"} />
            <Contained key={page} Page={current?.Page ?? UnknownPage} />
          </main>
        </div>
        <DialogOutlet />
        <ToastOutlet />
      </ClusterContext.Provider>
    </SessionContext.Provider>
  );
}
