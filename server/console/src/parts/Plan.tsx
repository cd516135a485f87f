// A plan as a tree of operators, each with its conditions and its share of the cost.

import { type PlanNode, fetchPlan, hasPlan } from "../api/plan";
import { usePoll } from "../state/poll";
import { counted, duration } from "../text/format";
import { Code } from "./Code";
import { Dialog } from "./Dialog";
import { Bar } from "./layout";
import { Empty, Loaded } from "./states";

/** The properties that the heading of an operator has, or that say little. */
const OMITTED = /^(Node Type|Plans?\b.*|Actual .*|.* Cost|(Relation|Index|Subplan) Name|Alias|Operation|Parent .*)$/;

const USUAL: unknown[] = [false, "Forward", "Inner"];

function figure(node: PlanNode, name: string): number | undefined {
  const value = node[name];
  return typeof value === "number" ? value : undefined;
}

function inputsOf(node: PlanNode): PlanNode[] {
  return Array.isArray(node.Plans) ? node.Plans : [];
}

/** The cost of an operator without that of its inputs. */
function ownCost(node: PlanNode): number {
  const total = (one: PlanNode) => figure(one, "Total Cost") ?? 0;
  return Math.max(
    0,
    inputsOf(node).reduce((rest, input) => rest - total(input), total(node)),
  );
}

function summedCost(node: PlanNode): number {
  return inputsOf(node).reduce((sum, input) => sum + summedCost(input), ownCost(node));
}

function Operator({ node, allCost }: { node: PlanNode; allCost: number }) {
  const text = (name: string) => (typeof node[name] === "string" ? node[name] : "");
  const details = Object.entries(node).filter(([name, value]) => !OMITTED.test(name) && !USUAL.includes(value));
  const [rows, actualRows] = [figure(node, "Plan Rows"), figure(node, "Actual Rows")];
  const share = allCost > 0 ? ownCost(node) / allCost : 0;
  return (
    <li>
      <div class="operator">
        <div class="operator-heading">
          <p>
            {text("Subplan Name") && `${text("Subplan Name")}: `}
            <strong>{text("Node Type") === "ModifyTable" ? text("Operation") : text("Node Type")}</strong>
            {text("Relation Name") && ` on ${text("Relation Name")}`}
            {text("Index Name") && ` using ${text("Index Name")}`}
          </p>
          <p class="note">
            {rows !== undefined && `about ${counted(rows, "row")}`}
            {actualRows !== undefined && `, in fact ${actualRows} in ${duration(figure(node, "Actual Total Time"))}`}
            {allCost > 0 && ` · ${Math.round(share * 100)} % of the cost`}
            {allCost > 0 && <Bar share={share} />}
          </p>
        </div>
        {details.map(([name, value]) => (
          <p key={name} class="note">
            {name}: <code>{[value].flat().map(detailText).join(", ")}</code>
          </p>
        ))}
      </div>
      {inputsOf(node).length > 0 && (
        <ul>
          {inputsOf(node).map((input) => (
            <Operator node={input} allCost={allCost} />
          ))}
        </ul>
      )}
    </li>
  );
}

function detailText(value: unknown): string {
  return typeof value === "string" ? value : JSON.stringify(value);
}

export function PlanTree({ root }: { root: PlanNode }) {
  return (
    <ul class="plan" aria-label="Plan">
      <Operator node={root} allCost={summedCost(root)} />
    </ul>
  );
}

/** A statement in full, with the plan that it gets now under the rights of the console's role. */
export function PlanDialog({ statement, database }: { statement: string; database: string }) {
  const isPlanned = hasPlan(statement);
  const plan = usePoll(isPlanned ? ["plan", database, statement] : null, (signal) =>
    fetchPlan(statement, database, signal),
  );
  return (
    <Dialog title="Statement and plan" isWide>
      <Code text={statement} label="Statement" />
      {isPlanned ? (
        <Loaded from={plan}>
          {(root) => (
            <>
              <PlanTree root={root} />
              <p class="note">The plan that it gets now in {database}, from estimates. The statement has not run.</p>
            </>
          )}
        </Loaded>
      ) : (
        <Empty icon="info" title="This kind of statement has no plan" />
      )}
      {plan.error?.body.code.startsWith("42") && /\$\d/.test(statement) && (
        <p class="note">
          Some plans need the constants, such as that of GROUP BY 1, or the search path of the client. Copy the
          statement to the SQL editor, and fill them in.
        </p>
      )}
    </Dialog>
  );
}
