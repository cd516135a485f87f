// The buttons of `pontoon demo`, which start a load and stop or start a node. Other clusters show nothing here.

import { useState } from "preact/hooks";
import { asApiError, get, post } from "../../api/client";
import type { Demo } from "../../api/types";
import { FormDialog, openDialog } from "../../parts/Dialog";
import { Icon } from "../../parts/Icon";
import { announce } from "../../parts/Toast";
import { useCluster, useSession } from "../../state/context";
import { usePoll } from "../../state/poll";
import { counted, nodeName } from "../../text/format";

function keepsMajority(demo: Demo, stopped: number): boolean {
  return (demo.nodes.filter(({ is_running }) => is_running).length - stopped) * 2 > demo.nodes.length;
}

function nextStep(demo: Demo): string {
  if (!keepsMajority(demo, 0)) return "Without a majority nothing commits. Start a node, and the cluster resumes.";
  if (!demo.is_loading) return "Start a load, then stop a node.";
  if (demo.nodes.every(({ is_running }) => is_running)) return "Now stop a node. The others take over its ranges.";
  return "The load goes on without the node. Start it again, and it catches up.";
}

export function DemoPanel() {
  const { is_demo, is_superuser } = useSession();
  const cluster = useCluster();
  const [isBusy, setBusy] = useState(false);
  const polled = usePoll(is_demo && is_superuser ? ["demo"] : null, (signal) => get<Demo>("/demo", { signal }), {
    everyMs: 1_500,
    isSteady: true,
  });
  const demo = polled.data;
  if (!demo) return null;
  const send = async (path: string, body: object) => {
    if (isBusy) return;
    setBusy(true);
    await post(path, body, { waitMs: 60_000 }).catch((error) => announce(asApiError(error).message, "critical"));
    setBusy(false);
    polled.reload();
    cluster.reload();
  };
  const switchNode = (node: number, is_running: boolean) => {
    const action = () => send(`/demo/nodes/${node}`, { is_running });
    if (is_running || keepsMajority(demo, 1)) return void action();
    openDialog(
      <FormDialog title={`Stop ${nodeName(node)} too?`} verb="Stop it" isDestructive action={action}>
        <p>The cluster loses its majority, and runs no statement until a node is started again. No data is lost.</p>
      </FormDialog>,
    );
  };
  return (
    <section class="card demo" aria-label="Demo">
      <div>
        <h2>Watch a failover</h2>
        <p>{nextStep(demo)}</p>
      </div>
      {demo.commits + demo.failures > 0 && (
        <p class="demo-counts">
          <strong>{counted(demo.commits, "commit")}</strong> {counted(demo.failures, "failure")}
        </p>
      )}
      <div class="actions">
        <button
          type="button"
          class={demo.is_loading ? "" : "primary"}
          aria-disabled={isBusy}
          onClick={() => send("/demo/load", { is_loading: !demo.is_loading })}
        >
          <Icon name={demo.is_loading ? "stop" : "play"} /> {demo.is_loading ? "Stop the load" : "Start a load"}
        </button>
        {demo.nodes
          .filter(({ can_stop, is_running }) => can_stop || !is_running)
          .map(({ node, is_running }) => (
            <button
              key={node}
              type="button"
              class={is_running ? "" : "primary"}
              aria-disabled={isBusy}
              onClick={() => switchNode(node, !is_running)}
            >
              <Icon name={is_running ? "stop" : "play"} /> {is_running ? "Stop" : "Start"} {nodeName(node)}
            </button>
          ))}
      </div>
    </section>
  );
}
