// The statements of all nodes: those that run, those that wait, and the totals of those that have run.

import { useState } from "preact/hooks";
import { Checkbox } from "../../parts/fields";
import { PageHeading, Tabs, useTab } from "../../parts/layout";
import { Notice } from "../../parts/states";
import { useSession } from "../../state/context";
import { Conflicts } from "./Conflicts";
import { RoundTrips } from "./RoundTrips";
import { Running } from "./Running";
import { Totals } from "./Totals";
import { Waits } from "./Waits";

const TABS = {
  running: "Running",
  waiting: "Waiting",
  slow: "Slow",
  frequent: "Frequent",
  conflicting: "Conflicting",
  trips: "Round trips",
};

export function StatementsPage() {
  const tab = useTab(TABS);
  const { is_monitor } = useSession();
  const [showsOwn, setShowsOwn] = useState(false);
  return (
    <>
      <PageHeading title="Statements">
        <Checkbox label="Include the console's statements" value={showsOwn} onChange={setShowsOwn} />
      </PageHeading>
      <Tabs tabs={TABS} />
      {!is_monitor && <Notice tone="info">Without pg_monitor, a role sees only its own statements.</Notice>}
      {tab === "running" && <Running showsOwn={showsOwn} />}
      {tab === "waiting" && <Waits />}
      {(tab === "slow" || tab === "frequent") && <Totals key={tab} ranking={tab} showsOwn={showsOwn} />}
      {tab === "conflicting" && <Conflicts showsOwn={showsOwn} />}
      {tab === "trips" && <RoundTrips showsOwn={showsOwn} />}
    </>
  );
}
