// The health of the cluster in one sentence, and the checks with their remedies.

import type { Check, Cluster } from "../../api/types";
import { Icon } from "../../parts/Icon";
import { sentence } from "../../text/format";

const STATUS_WORDS = { ok: "passed", warning: "warning", critical: "critical" };

function CheckItem({ check, advice }: { check: Check; advice: string | null }) {
  return (
    <li class={check.status}>
      <p class="check-name">
        <Icon name={check.status} /> {check.name}
        <span class="unseen">: {STATUS_WORDS[check.status]}</span>
      </p>
      <p>{sentence(check.finding)}</p>
      {check.remedy && <p class="note">{check.remedy === advice ? "See the advice above." : check.remedy}</p>}
    </li>
  );
}

/** `isStale` takes the colour from a verdict that the node no longer confirms. */
export function Health({ cluster, isStale }: { cluster: Cluster; isStale: boolean }) {
  // The sentence covers nodes, ranges and disks, so a check of backups alone does not colour it.
  const status = cluster.advice === null && cluster.has_majority ? "ok" : cluster.status;
  return (
    <section class={`card health ${isStale ? "is-stale" : ""}`} aria-label="Health">
      <div class={`verdict ${status}`}>
        <Icon name={isStale ? "info" : status} />
        <div>
          <h2 aria-live="polite">
            {isStale && "Last known: "}
            {sentence(cluster.sentence)}
          </h2>
          {cluster.advice && <p>{cluster.advice}</p>}
        </div>
      </div>
      <ul class="checks" aria-label="Checks">
        {cluster.checks.map((check) => (
          <CheckItem key={check.name} check={check} advice={cluster.advice} />
        ))}
      </ul>
    </section>
  );
}
