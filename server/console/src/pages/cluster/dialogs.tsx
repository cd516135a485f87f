// The dialogs that drain, remove and add a node.

import { useEffect, useState } from "preact/hooks";
import { asApiError, post } from "../../api/client";
import { Code } from "../../parts/Code";
import { Dialog, FormDialog } from "../../parts/Dialog";
import { ErrorNotice, Loading, Notice } from "../../parts/states";
import { useCluster } from "../../state/context";
import type { Snapshot } from "../../state/poll";
import { counted, dateTime, nodeName } from "../../text/format";

const EFFECTS = {
  Drain:
    "It hands the ranges that it leads to other nodes, and can then be stopped without a pause. It keeps its data.",
  Decommission:
    "Its replicas move to other nodes. It is then removed for good, and can return only with an empty directory.",
  Recommission: "This ends a drain or a decommission, so that it gets replicas and leads ranges again.",
};

/** The replicas of a range by default. */
const REPLICAS = 3;

export type NodeAction = keyof typeof EFFECTS;

export function NodeActionDialog({ action, node }: { action: NodeAction; node: number }) {
  const cluster = useCluster();
  const name = nodeName(node);
  const others = cluster.data?.nodes.filter(
    (other) => other.node !== node && other.state !== "leaving" && other.roles.includes("data"),
  );
  const act = async () => {
    const { leads = 0 } = await post<{ leads?: number }>(`/nodes/${node}/${action.toLowerCase()}`);
    cluster.reload();
    if (action !== "Drain") return `${name} is ${action === "Decommission" ? "leaving" : "recommissioned"}`;
    return leads === 0 ? `${name} is drained` : `${name} still leads ${counted(leads, "range")}`;
  };
  return (
    <FormDialog title={`${action} ${name}?`} verb={action} isDestructive={action === "Decommission"} action={act}>
      <p>{EFFECTS[action]}</p>
      {action === "Decommission" && others && others.length < REPLICAS && (
        <Notice tone="warning">
          The cluster would keep {counted(others.length, "node")} with data. Replicas without another place stay on{" "}
          {name} until a node is added.
        </Notice>
      )}
    </FormDialog>
  );
}

interface JoinCommand {
  command: string;
  expires_at: number | null;
}

/** Each opening asks for a new token, and nothing keeps it. */
export function JoinDialog() {
  const [{ data, error }, setAnswer] = useState<Snapshot<JoinCommand>>({});
  useEffect(() => {
    post<JoinCommand>("/join-command").then(
      (command) => setAnswer({ data: command }),
      (failure) => setAnswer({ error: asApiError(failure) }),
    );
  }, []);
  return (
    <Dialog title="Add a node" isWide>
      {error && <ErrorNotice error={error.body} />}
      {!error && !data && <Loading />}
      {data && (
        <>
          <p>Run this for the new node, with its own addresses. Replicas move to it by themselves.</p>
          <Code text={data.command} label="Command" />
          {data.expires_at !== null && (
            <p class="note">The token is a secret. It admits one node, until {dateTime(data.expires_at)}.</p>
          )}
        </>
      )}
    </Dialog>
  );
}
